//! The operations of the service `Management` (`management.proto`).

use crate::changes::{self, imports};
use crate::lag::report;
use raftline_proto::management as pb;

crate::operations! {
    service pb::management_server::SERVICE_NAME;

    PlanChanges(ChangesRequest) -> ChangesReply: Describe, InFunction, AnyBroker, changes::plan;
    ApplyChanges(ChangesRequest) -> ChangesReply: Alter, InFunction, AnyBroker, changes::apply;
    DescribeLag(DescribeLagRequest) -> DescribeLagReply: Describe, InFunction, AnyBroker, report::describe;
    CheckTimestamp(CheckTimestampRequest) -> CheckTimestampReply:
        Describe, InFunction, AnyBroker, imports::check_timestamp;
}
