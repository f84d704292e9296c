//! The observations of the replicated counter.

use raftline_applications::messages::{Answer, Request};
use raftline_applications::record::LogRecord;
use raftline_proto::ids::Offset;
use raftline_shard::types::RequestId;

use super::Life;
use crate::counter::Tally;

/// An observation of a counter's replica or client.
#[derive(Clone, Copy, Debug)]
pub enum CounterFact<'a> {
    /// A leader sent a batch to its log. `content` is the batch's hash.
    Appended {
        content: u64,
        records: &'a [LogRecord],
    },
    /// A client's request reached a node.
    Asked(RequestId, &'a Request),
    Answered(RequestId, &'a Answer),
    /// A replica claims that `tally` is the result of the records below `applied`.
    State {
        life: Life,
        applied: Offset,
        tally: Option<Tally>,
    },
    /// A replica stopped, or reported a problem, for this reason.
    Failed(&'a str),
}
