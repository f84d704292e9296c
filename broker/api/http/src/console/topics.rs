//! The console's topic list, and the summary of a topic.

use super::{ViewQuery, ViewResult, Viewer, VisibleTotal, list_view, order_by_cached_key};
use crate::json::HttpError;
use crate::limits::USAGE_AGE_MAX;
use raftline_admin::inspection::usage::TopicUsage;
use raftline_collections::Order;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::json_text;
use raftline_services::partitions::Writable;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::tiers::is_tiered;
use raftline_shard::topic_configs::{ConfigKey, effective};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The usage of all topics by name, and when it was measured.
pub(super) type UsageCache =
    tokio::sync::Mutex<Option<(Monotonic, Arc<BTreeMap<String, TopicUsage>>)>>;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicRow {
    name: String,
    partitions: usize,
    replication: usize,
    records: Option<u64>,
    size: Option<u64>,
    rate: Option<f64>,
    /// Null only if the viewer may not describe the configs.
    cleanup: Option<String>,
    leaderless: usize,
    under_replicated: usize,
    traits: TopicTraits,
}

/// The ways in which a topic differs from a plain one.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicTraits {
    /// False if the viewer may not describe the configs.
    tiered: bool,
    table: bool,
    /// The link that copies the topic.
    link: Option<String>,
    restoring: bool,
    /// Whether a restore has created the topic, and is complete.
    restored: bool,
    /// The reason why clients cannot write to the topic.
    read_only: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicSummary {
    id: String,
    partitions: usize,
    replication: usize,
    records: Option<u64>,
    size: Option<u64>,
    rate: Option<f64>,
    /// Null only if the viewer may not describe the configs.
    cleanup: Option<String>,
    retention_ms: Option<String>,
    remote_size: Option<u64>,
    may_read: bool,
    may_write: bool,
    may_add_partitions: bool,
    may_delete_records: bool,
    may_delete: bool,
    traits: TopicTraits,
}

/// Lists the visible topics. As in Kafka, sizes and rates need permission to describe the cluster. The sort uses only
/// values that the viewer may see, so that the order reveals nothing.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let usage = usage(viewer).await;
    let image = broker.view.image();
    let sees_sizes = viewer.may(Operation::Describe, Resource::CLUSTER);
    let records = |topic: &TopicImage| usage.get(&topic.name).map(|it| it.records);
    let measured = |topic: &TopicImage| usage.get(&topic.name).filter(|_| sees_sizes);

    let mut all: Vec<_> = image
        .topics
        .iter()
        .filter(|it| {
            it.name.contains(&query.filter) && broker.admission.may_see_topic(context, &it.name)
        })
        .collect();
    all.order_by_key(|topic| &topic.name);

    match query.sort.trim_start_matches('-') {
        "" | "name" => {}
        "partitions" => all.order_by_key(|topic| topic.partitions.len()),
        "replication" => all.order_by_key(|topic| topic.replication()),
        "records" => order_by_cached_key(&mut all, |topic| records(topic)),
        "size" => order_by_cached_key(&mut all, |topic| measured(topic).map(|it| it.bytes)),
        // Non-negative floats sort like their bits.
        "rate" => order_by_cached_key(&mut all, |topic| {
            measured(topic).map(|it| it.rate.to_bits())
        }),
        "cleanup" => order_by_cached_key(&mut all, |topic| config(viewer, topic, "cleanup.policy")),
        _ => {
            return Err(HttpError::malformed(
                "the parameter `sort` must be name, partitions, replication, records, size, rate or cleanup, with an \
                 optional leading minus sign",
            ));
        }
    }

    if query.sort.starts_with('-') {
        all.reverse();
    }
    all.order_by_key(|topic| topic.name.starts_with("__"));

    let (total, shown) = query.window(all);
    let mut rows = Vec::new();
    let mut seen = 0;
    for topic in shown {
        let counts = viewer
            .admin
            .inspection
            .count_partitions(&[topic], &mut seen)
            .await;

        rows.push(TopicRow {
            name: topic.name.clone(),
            partitions: topic.partitions.len(),
            replication: topic.replication(),
            leaderless: counts.leaderless,
            under_replicated: counts.under_replicated,
            records: records(topic),
            size: measured(topic).map(|it| it.bytes),
            rate: measured(topic).map(|it| it.rate),
            cleanup: config(viewer, topic, "cleanup.policy"),
            traits: traits(viewer, topic),
        });
    }

    let may_hide = viewer.may_miss_rows(|| {
        image
            .topics
            .iter()
            .any(|topic| !broker.admission.may_see_topic(context, &topic.name))
    });

    Ok(list_view(rows, VisibleTotal { total, may_hide }))
}

/// Summarises one topic, with the actions that the viewer may take on it.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Describe, &query.name)?;
    let usage = usage(viewer).await;
    let usage = usage.get(&topic.name);
    let measured = usage.filter(|_| viewer.may(Operation::Describe, Resource::CLUSTER));
    let may = |operation| viewer.may(operation, Resource::topic(&topic.name));
    let is_writable = Writable::of(&topic).is_ok();
    let may_delete = may(Operation::Delete) || viewer.may(Operation::Delete, Resource::CLUSTER);

    Ok(json_text(&TopicSummary {
        id: topic.id.to_string(),
        partitions: topic.partitions.len(),
        replication: topic.replication(),
        records: usage.map(|it| it.records),
        size: measured.map(|it| it.bytes),
        rate: measured.map(|it| it.rate),
        cleanup: config(viewer, &topic, "cleanup.policy"),
        retention_ms: config(viewer, &topic, "retention.ms"),
        remote_size: measured.map(|it| it.remote_bytes),
        may_read: may(Operation::Read),
        may_write: is_writable && may(Operation::Write),
        may_add_partitions: is_writable && may(Operation::Alter),
        may_delete_records: is_writable && may(Operation::Delete),
        may_delete: may_delete
            && (is_writable || is_table(&topic.configs) || machine_of(&topic.configs).is_some()),
        traits: traits(viewer, &topic),
    }))
}

fn traits(viewer: &Viewer, topic: &TopicImage) -> TopicTraits {
    let sees_configs = viewer.may(Operation::DescribeConfigs, Resource::topic(&topic.name));

    TopicTraits {
        tiered: sees_configs && is_tiered(&topic.configs),
        table: is_table(&topic.configs),
        link: topic.linked_by().map(str::to_owned),
        restoring: topic.running_restore().is_some(),
        restored: topic.running_restore().is_none()
            && topic
                .link
                .as_ref()
                .is_some_and(|link| link.restore.is_some()),
        read_only: Writable::of(topic).err().map(|reason| reason.to_string()),
    }
}

fn config(viewer: &Viewer, topic: &TopicImage, name: &str) -> Option<String> {
    let key = ConfigKey::find(name)
        .filter(|_| viewer.may(Operation::DescribeConfigs, Resource::topic(&topic.name)))?;
    Some(effective(key, &topic.configs, topic.replication()))
}

/// Sums the usage that all brokers report. All viewers share the result, because measuring visits every partition.
async fn usage(
    Viewer {
        broker, console, ..
    }: &Viewer,
) -> Arc<BTreeMap<String, TopicUsage>> {
    let mut cache = console.usage.lock().await;
    if let Some((_, known)) = cache
        .as_ref()
        .filter(|(at, _)| broker.clock.monotonic().since(*at) < USAGE_AGE_MAX)
    {
        return Arc::clone(known);
    }

    let totals = raftline_admin::inspection::usage::of_cluster(broker).await;
    Arc::clone(&cache.insert((broker.clock.monotonic(), Arc::new(totals))).1)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<TopicRow>();
    types.add::<TopicSummary>();
}
