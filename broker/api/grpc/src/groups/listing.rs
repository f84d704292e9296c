//! Lists the consumer groups of all group coordinators.

use crate::errors;
use raftline_coordinators::consumer_groups::types::{GroupListing, ListGroups};
use raftline_proto::api::{
    ConsumerGroupInfo, Error, ErrorCode, ListConsumerGroupsReply, ListConsumerGroupsRequest,
};
use raftline_proto::ids::NodeId;
use raftline_services::broker::Broker;
use raftline_services::limits::GROUP_FILTERS_MAX;
use raftline_services::request::RequestContext;

pub(crate) async fn list(
    broker: &Broker,
    context: &RequestContext,
    request: ListConsumerGroupsRequest,
) -> ListConsumerGroupsReply {
    let ListConsumerGroupsRequest { states, types } = request;
    if states.len() + types.len() > GROUP_FILTERS_MAX {
        let text = format!(
            "the request names more than {GROUP_FILTERS_MAX} states and types: name each only once"
        );
        return ListConsumerGroupsReply {
            error: Some(errors::error(ErrorCode::LimitExceeded, text)),
            ..ListConsumerGroupsReply::default()
        };
    }

    let asked = ListGroups { states, types };
    let found = broker
        .group_router
        .list_groups(&asked, context.deadline)
        .await;

    let groups = found
        .groups
        .into_values()
        .filter(|(found, _)| broker.admission.may_see_group(context, &found.group))
        .map(|(group, coordinator)| info(group, coordinator));

    ListConsumerGroupsReply {
        groups: groups.collect(),
        partitions: found.partitions.into_iter().collect(),
        error: (found.missing > 0).then(|| no_group_coordinators(found.missing)),
    }
}

/// Converts a group's summary for a list or describe reply.
pub(super) fn info(listing: GroupListing, coordinator: NodeId) -> ConsumerGroupInfo {
    ConsumerGroupInfo {
        group: listing.group,
        state: listing.state,
        r#type: listing.group_type.name().to_owned(),
        protocol_type: listing.protocol_type,
        coordinator_node: coordinator.0,
    }
}

fn no_group_coordinators(missing: usize) -> Error {
    errors::error(
        ErrorCode::NotCoordinator,
        format!(
            "no coordinator is available for some groups ({missing} of the partitions of \
             __consumer_offsets). Check `raftline cluster health`, then try again"
        ),
    )
}
