//! The permissions of changes. Making one needs those of the equivalent Kafka request. A preview needs either those, or
//! the permission to describe the resource.

use super::Mode;
use crate::table::Call;
use raftline_proto::access::Operation::{
    self, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write,
};
use raftline_proto::access::Resource;
use raftline_proto::management::Selection;
use raftline_proto::management::change::Kind;
use raftline_services::admission::permissions::Denial;

/// Checks the resources that a change names.
pub(super) fn check(call: Call<'_>, mode: Mode, kind: &Kind) -> Result<(), Denial> {
    let Call {
        broker, context, ..
    } = call;
    let admission = &broker.admission;
    let need = |operation, resource| require(call, mode, operation, resource);
    let need_topics = |operation, selections: &[Selection]| {
        let mut topics = selections.iter().flat_map(|selection| &selection.topics);
        topics.try_for_each(|name| require(call, mode, operation, Resource::topic(name)))
    };
    let is_previewed =
        |resource| mode == Mode::Preview && admission.may(context, Describe, resource);

    match kind {
        Kind::CreateTopic(it) if is_previewed(Resource::topic(&it.name)) => Ok(()),
        Kind::CreateTopic(it) => admission.require_create(context, &it.name),
        Kind::DeleteTopic(it) if is_previewed(Resource::topic(&it.name)) => Ok(()),
        Kind::DeleteTopic(it) => admission.require_delete(context, &it.name),
        Kind::AlterTopic(it) => need(AlterConfigs, Resource::topic(&it.name)),
        Kind::AddPartitions(it) => need(Alter, Resource::topic(&it.name)),
        Kind::DeleteRecords(it) => need_topics(Delete, &it.selections),
        Kind::ResetOffsets(it) => {
            need(Read, Resource::group(&it.group))?;
            need_topics(Read, &it.selections)
        }
        Kind::DeleteGroup(it) => {
            need(Delete, Resource::group(&it.group))?;
            it.topic
                .iter()
                .try_for_each(|topic| need(Read, Resource::topic(topic)))
        }
        Kind::AlterGroup(it) => need(AlterConfigs, Resource::group(&it.name)),
        Kind::CreateAcl(_) | Kind::DeleteAcl(_) => need(Alter, Resource::CLUSTER),
        Kind::SetQuota(_) => need(AlterConfigs, Resource::CLUSTER),
        Kind::CreateUser(_) | Kind::SetPassword(_) | Kind::DeleteUser(_) => {
            need(Alter, Resource::CLUSTER)
        }
        Kind::AbortTransaction(id) => need(Write, Resource::transactional_id(id)),
    }
}

/// Checks the operation of a change on one resource. Every such operation implies the one that a preview needs.
pub(super) fn require(
    call: Call<'_>,
    mode: Mode,
    operation: Operation,
    resource: Resource<'_>,
) -> Result<(), Denial> {
    let needed = match (mode, operation) {
        (Mode::Execution, _) => operation,
        (Mode::Preview, AlterConfigs) => DescribeConfigs,
        (Mode::Preview, _) => Describe,
    };

    call.broker
        .admission
        .require(call.context, needed, resource)
}
