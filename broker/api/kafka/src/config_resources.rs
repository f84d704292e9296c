//! ListConfigResources (KIP-1142).

use super::call::Call;
use super::configs::{BROKER, BROKER_LOGGER, GROUP, TOPIC};
use super::listener::{ListenerState, text};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::list_config_resources_response::ConfigResource;
use raftline_kafka::kafka_protocol::messages::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};

/// Kafka's config resource type for client metrics. Raftline has no such configs, so none are listed.
const CLIENT_METRICS: i8 = 16;

/// Lists the topics, the brokers and the groups that have configs. An empty list of resource types asks for all types. Version 0 of
/// the request asks only for client metrics.
pub(crate) async fn list(
    listener: &ListenerState,
    call: &Call,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let response = ListConfigResourcesResponse::default();
    let types = request.resource_types;
    if !types
        .iter()
        .all(|kind| [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP].contains(kind))
    {
        return response.with_error_code(ErrorCode::UnsupportedVersion.code());
    }

    let is_wanted = |kind| call.version() > 0 && (types.is_empty() || types.contains(&kind));
    let resource = |kind, name: &str| {
        ConfigResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
    };

    let image = listener.broker.view.image();
    let mut resources = Vec::new();
    if is_wanted(TOPIC) {
        let shown = image.topics.iter().filter(|topic| {
            listener
                .broker
                .admission
                .may_see_topic(&call.context, &topic.name)
        });
        resources.extend(shown.map(|topic| resource(TOPIC, &topic.name)));
    }

    for kind in [BROKER, BROKER_LOGGER]
        .into_iter()
        .filter(|kind| is_wanted(*kind))
    {
        resources.extend(
            image
                .brokers
                .keys()
                .map(|node| resource(kind, &node.to_string())),
        );
    }

    if is_wanted(GROUP) {
        resources.extend(
            image
                .group_configs
                .keys()
                .map(|group| resource(GROUP, group)),
        );
    }

    response.with_config_resources(resources)
}
