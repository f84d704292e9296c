//! The console's views of brokers, partitions, configs, schemas, users and ACLs. Each shows only resources that the viewer
//! may describe.

use super::protobuf_json;
use super::{ViewQuery, ViewResult, Viewer, VisibleTotal, list_view, listing, not_found};
use raftline_admin::changes::access::acl_text;
use raftline_collections::CollectOrdered;
use raftline_config::security::AclMode;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::{NodeId, SchemaId};
use raftline_services::admission::subjects::subject_resource;
use raftline_services::inquiry::documents::ReplicaLogState;
use raftline_services::inquiry::{Inquiry, json_text};
use raftline_services::schemas::settings::compatibility;
use raftline_services::schemas::{self, Deleted, WhichVersion};
use raftline_shard::topic_configs::{CONFIG_KEYS, ValidValues, effective};
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeSet;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct PartitionRow<'a> {
    partition: usize,
    leader: Option<u32>,
    term: Option<u64>,
    start: Option<u64>,
    end: Option<u64>,
    /// The last stable offset.
    stable: Option<u64>,
    replicas: Vec<ReplicaCell<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ReplicaCell<'a> {
    node: u32,
    up: bool,
    in_sync: bool,
    witness: bool,
    #[cfg_attr(test, ts(type = "ReplicaLogState | null"))]
    log: Option<&'a ReplicaLogState>,
}

/// A list's length, and whether the viewer may change its rows.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct AlterableList {
    total: usize,
    may_alter: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicConfig {
    name: &'static str,
    value: String,
    documentation: &'static str,
    source: &'static str,
    default: String,
    /// False if the documentation says that the config is only accepted for compatibility.
    has_effect: bool,
    choices: Vec<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SubjectRow {
    name: String,
    version: u32,
    id: u32,
    language: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SubjectVersion {
    version: u32,
    id: u32,
    language: String,
    text: String,
    versions: Vec<u32>,
    /// Null only if the viewer may not describe the configs.
    compatibility: Option<&'static str>,
    references: Vec<SubjectReference>,
    may_write: bool,
    may_delete: bool,
    may_configure: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SubjectReference {
    name: String,
    subject: String,
    version: u32,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct UserRow {
    name: String,
    mechanisms: Vec<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct AclSummary {
    total: usize,
    enforced: bool,
}

pub(super) async fn overview(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    Ok(viewer.admin.overview(&viewer.context).await)
}

/// Lists a topic's partitions. Users that may describe the cluster see the state that each replica reports. Other users
/// see only the offsets that ListOffsets would return.
pub(super) async fn partitions(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let broker = &viewer.broker;
    let topic = viewer.topic(Operation::Describe, &query.name)?;
    let (total, shown) = query.window(topic.partitions.iter().enumerate());
    let nodes: BTreeSet<NodeId> = shown
        .iter()
        .flat_map(|(_, record)| record.replicas.clone())
        .collect_set();

    let groups: Vec<_> = shown.iter().map(|(_, record)| record.group.0).collect();
    let inquiry = Inquiry::Replicas(groups.clone());
    let told = viewer
        .console
        .replicas
        .get(
            broker.clock.monotonic(),
            groups,
            broker.forwarder.inquire_all(nodes, &inquiry),
        )
        .await;

    let liveness = broker.liveness.snapshot();
    let sees_logs = viewer.may(Operation::Describe, Resource::CLUSTER);
    let rows = shown.iter().enumerate().map(|(nth, &(partition, record))| {
        let log = |node: NodeId| told.get(&node)?.as_ref().ok()?.get(nth)?.as_ref();
        let (leader, in_sync) = broker.liveness.leader_and_in_sync(&liveness, record);
        let replicas = record
            .replicas
            .iter()
            .copied()
            .chain(record.awaited())
            .map(|node| ReplicaCell {
                node: node.0,
                up: liveness.is_up(node),
                in_sync: in_sync.contains(&node),
                witness: record.witnesses().contains(&node),
                log: log(node).filter(|_| sees_logs),
            });

        let (start, end, stable) = match leader.and_then(log) {
            Some(ReplicaLogState::Open {
                start, end, stable, ..
            }) => (Some(*start), Some(*end), *stable),
            Some(ReplicaLogState::Closed { .. }) | None => (None, None, None),
        };

        let term = broker.view.leader(record.group).map(|it| it.term.0);
        PartitionRow {
            partition,
            leader: leader.map(NodeId::get),
            term,
            start,
            end,
            stable,
            replicas: replicas.collect(),
        }
    });

    Ok(list_view(
        rows,
        AlterableList {
            total,
            may_alter: viewer.may(Operation::Alter, Resource::CLUSTER),
        },
    ))
}

pub(super) async fn topic_configs(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::DescribeConfigs, &query.name)?;
    let rows = CONFIG_KEYS.iter().map(|key| TopicConfig {
        name: key.name,
        value: effective(key, &topic.configs, topic.replication()),
        documentation: key.documentation,
        source: if topic.has_own_config(key.name) {
            "set for the topic"
        } else {
            "default"
        },
        default: viewer.broker.cluster.reset_value(&topic, key),
        has_effect: !key.documentation.contains("no effect"),
        choices: match key.values {
            ValidValues::Words(words) => words.to_vec(),
            _ => Vec::new(),
        },
    });

    Ok(list_view(
        rows,
        AlterableList {
            total: CONFIG_KEYS.len(),
            may_alter: viewer.may(Operation::AlterConfigs, Resource::topic(&topic.name)),
        },
    ))
}

pub(super) async fn subjects(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let known = &broker.view.image().schemas;
    let live = known
        .subjects("")
        .filter(|(_, subject)| subject.versions.values().any(|it| !it.is_deleted));
    let (total, shown) = query.window(live.filter(|(name, _)| {
        name.contains(&query.filter) && broker.admission.may_see_subject(context, name)
    }));
    let rows = shown
        .into_iter()
        .flat_map(|(name, _)| schemas::find(known, name, WhichVersion::Latest, Deleted::Excluded));
    let rows = rows.map(|it| SubjectRow {
        name: it.subject,
        version: it.version,
        id: it.id.0,
        language: it.schema.language.clone(),
    });

    let may_hide = viewer.may_miss_rows(|| {
        known
            .subjects("")
            .any(|(name, _)| !broker.admission.may_see_subject(context, name))
    });

    Ok(list_view(rows, VisibleTotal { total, may_hide }))
}

pub(super) async fn subject(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let known = &viewer.broker.view.image().schemas;
    let name = &query.name;
    viewer.broker.admission.require(
        &viewer.context,
        Operation::Describe,
        subject_resource(name),
    )?;

    let version = query.number.map_or(WhichVersion::Latest, |it| {
        WhichVersion::Number(it.try_into().unwrap_or(u32::MAX))
    });
    let found = schemas::find(known, name, version, Deleted::Excluded)?;

    Ok(json_text(&SubjectVersion {
        version: found.version,
        id: found.id.0,
        language: found.schema.language.clone(),
        text: found.schema.text.clone(),
        versions: schemas::versions(known, name, Deleted::Excluded)?
            .into_keys()
            .collect(),
        compatibility: viewer
            .may(Operation::DescribeConfigs, subject_resource(name))
            .then(|| compatibility(known, name).name()),
        references: found
            .schema
            .references
            .iter()
            .map(|it| SubjectReference {
                name: it.name.clone(),
                subject: it.subject.clone(),
                version: it.version,
            })
            .collect(),
        may_write: viewer.may(Operation::Write, subject_resource(name)),
        may_delete: viewer.may(Operation::Delete, subject_resource(name)),
        may_configure: viewer.may(Operation::AlterConfigs, subject_resource(name)),
    }))
}

pub(super) async fn schema(
    Viewer {
        broker, context, ..
    }: &Viewer,
    query: &ViewQuery,
) -> ViewResult {
    let id = query.number.and_then(|id| id.try_into().ok()).map(SchemaId).ok_or_else(|| {
        not_found(
            "no schema was found, because the query parameter `number` is missing or is not a schema id. \
             For schema 42, use number=42",
        )
    })?;
    broker.admission.require_schema(context, [("", id)])?;
    let (definition, used) = broker.schemas.decoder_definition(id).await?;
    broker.admission.require_references(context, &used)?;
    Ok(definition)
}

pub(super) async fn users(Viewer { broker, .. }: &Viewer, query: &ViewQuery) -> ViewResult {
    let image = broker.view.image();

    // The credentials are ordered by user.
    let mut users: Vec<(&str, Vec<&str>)> = Vec::new();
    for (user, mechanism) in image
        .access
        .credentials
        .keys()
        .filter(|(user, _)| user.contains(&query.filter))
    {
        let user: &str = user;
        match users.last_mut() {
            Some((last, mechanisms)) if *last == user => mechanisms.push(mechanism.name()),
            _ => users.push((user, vec![mechanism.name()])),
        }
    }

    let (total, shown) = query.window(users);
    let rows = shown.into_iter().map(|(name, mechanisms)| UserRow {
        name: name.to_owned(),
        mechanisms,
    });
    Ok(listing(rows, total))
}

pub(super) async fn acls(Viewer { broker, .. }: &Viewer, query: &ViewQuery) -> ViewResult {
    let image = broker.view.image();
    let (total, shown) = query.window(image.access.acls.iter().filter(|it| {
        it.principal.contains(&query.filter) || it.pattern.name.contains(&query.filter)
    }));
    let rows = shown.into_iter().map(|acl| {
        RawValue::from_string(protobuf_json::render("AclText", &acl_text(acl))).expect("it is JSON")
    });

    Ok(list_view(
        rows,
        AclSummary {
            total,
            enforced: broker.security.config.acls == AclMode::Enforce,
        },
    ))
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<PartitionRow<'static>>();
    types.add::<AlterableList>();
    types.add::<TopicConfig>();
    types.add::<SubjectRow>();
    types.add::<SubjectVersion>();
    types.add::<UserRow>();
    types.add::<AclSummary>();
}
