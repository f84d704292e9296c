//! The observations of a share group, which reads one partition.

use std::time::Duration;

use raftline_coordinators::shares::queue::AcquiredRange;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::RequestId;

use crate::clients::share_consumer::ShareCall;

/// An event of the share group. Times are virtual.
#[derive(Clone, Debug)]
pub enum ShareFact<'a> {
    /// A consumer's request reached a queue.
    Arrived {
        request: RequestId,
        call: &'a ShareCall,
        at: Monotonic,
        source: ShareSource,
    },
    /// The broker responded with these records, and with the outcome of the acknowledgements.
    Answered {
        request: RequestId,
        is_acknowledged: bool,
        acquired: &'a [AcquiredRange],
    },
    /// The dead letter of the record at this offset was committed.
    DeadLettered(u64),
}

/// The partition that the group reads, and its configs.
#[derive(Clone, Copy, Debug)]
pub struct ShareSource {
    pub group: GroupId,
    pub isolation: Isolation,
    pub backoff: Duration,
}
