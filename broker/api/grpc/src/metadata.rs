//! The Metadata and DescribeTopic handlers. They answer from this broker's copy of the cluster metadata, and from the
//! partition leaders that it knows of.

use super::consistency::await_consistency;
use super::{Broker, errors, find_topic};
use raftline_admin::inspection::metadata;
use raftline_admin::table::Call;
use raftline_collections::Order;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::{
    ConfigEntry, DescribeTopicReply, DescribeTopicRequest, Error, MetadataReply, MetadataRequest,
    TopicInfo,
};
use raftline_proto::ids::GroupId;
use raftline_services::request::RequestContext;
use raftline_shard::controller::topic_names::check_topic_name;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{CONFIG_KEYS, effective};
use std::collections::HashSet;
use tonic::Status;

/// Serves a Metadata request. Missing topics are created first, if the client asks for that and is allowed to.
pub(crate) async fn metadata(
    broker: &Broker,
    context: &RequestContext,
    request: MetadataRequest,
) -> Result<MetadataReply, Status> {
    broker.view.current().await;
    let freshness =
        await_consistency(broker, GroupId::METADATA, request.consistency).await.map_err(|_| {
            Status::unavailable(
                "this broker could not confirm with the metadata quorum that its metadata is current. Try \
     again or use another broker. To accept metadata that may be stale, request CONSISTENCY_LOCAL",
            )
        })?;

    let applied = broker.view.image().applied.0;
    let mut topics = Vec::new();
    if request.topics.is_empty() {
        topics.extend(
            broker
                .view
                .image()
                .topics
                .iter()
                .filter(|topic| broker.admission.may_see_topic(context, &topic.name))
                .map(|topic| topic_info(broker, context, topic)),
        );

        topics.order_by(|left, right| left.name.cmp(&right.name));
    }

    let mut seen = HashSet::new();
    let names = request.topics.iter().filter(|name| seen.insert(*name));
    let items = names.map(|name| {
        broker.lists.item(name, async move {
            tokio::task::coop::consume_budget().await;
            let found = named_topic(broker, context, name, request.auto_create).await;
            found.unwrap_or_else(|error| TopicInfo {
                name: name.clone(),
                error: Some(error),
                ..TopicInfo::default()
            })
        })
    });
    topics.extend(broker.lists.run(items).collect().await);

    Ok(MetadataReply {
        applied,
        freshness: freshness.into(),
        ..metadata::cluster(broker, topics)
    })
}

async fn named_topic(
    broker: &Broker,
    context: &RequestContext,
    name: &str,
    auto_create: bool,
) -> Result<TopicInfo, Error> {
    if check_topic_name(name).is_ok() {
        broker
            .admission
            .require(context, Operation::Describe, Resource::topic(name))
            .map_err(errors::not_authorized)?;
    }

    let found = broker
        .cluster
        .find_or_create(&broker.admission, context, name, auto_create)
        .await;
    found
        .map(|topic| topic_info(broker, context, &topic))
        .map_err(|why| errors::no_topic(name, why))
}

/// Describes a topic and each of its configs, with the default value and documentation.
pub(crate) async fn describe_topic(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DescribeTopicRequest,
) -> DescribeTopicReply {
    let topic = match find_topic(broker, &request.name) {
        Ok(topic) => topic,
        Err(error) => {
            return DescribeTopicReply {
                error: Some(error),
                ..DescribeTopicReply::default()
            };
        }
    };
    let is_shown = shown_configs(broker, context, &topic);
    let configs = CONFIG_KEYS
        .iter()
        .filter(|key| is_shown(key.name))
        .map(|key| ConfigEntry {
            name: key.name.to_owned(),
            value: effective(key, &topic.configs, topic.replication()),
            default_value: broker.cluster.reset_value(&topic, key),
            is_default: !topic.has_own_config(key.name),
            documentation: key.documentation.to_owned(),
        });

    DescribeTopicReply {
        topic: Some(topic_info(broker, context, &topic)),
        configs: configs.collect(),
        link: topic.linked_by().map(str::to_owned),
        error: None,
    }
}

fn topic_info(broker: &Broker, context: &RequestContext, topic: &TopicImage) -> TopicInfo {
    let mut configs = topic.configs.clone();
    let is_shown = shown_configs(broker, context, topic);
    configs.retain(|name, _| is_shown(name));

    TopicInfo {
        configs,
        ..metadata::topic(broker, topic)
    }
}

/// Returns a filter for the configs that the client may see. Without `DescribeConfigs`, that is only
/// `max.message.bytes`, which every producer needs.
fn shown_configs(
    broker: &Broker,
    context: &RequestContext,
    topic: &TopicImage,
) -> impl Fn(&str) -> bool {
    let shows_all = broker.admission.may(
        context,
        Operation::DescribeConfigs,
        Resource::topic(&topic.name),
    );
    move |name| shows_all || name == "max.message.bytes"
}
