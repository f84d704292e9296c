//! The request with which a link appends another cluster's batches to a partition.

use super::RequestId;
use alloc::vec::Vec;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_proto::link_state::LinkState;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Producer;

/// A conditional append to a linked partition. The leader appends as many of the steps as it has capacity for, in
/// order. It replies with a [`CopyPosition`] once its whole log is committed, so a request without steps is a query.
#[derive(Clone, Debug)]
pub struct CopyRequest<P> {
    pub request: RequestId,
    pub group: GroupId,
    /// The request fails unless this replica leads in this term.
    pub in_term: Term,
    /// The generation of the topic's link, which the leader's metadata must have too.
    pub generation: u32,
    /// No step is appended unless the log ends at this offset.
    pub expected_end: Offset,
    /// No step is appended unless this is the last state in the log.
    pub expected_state: Option<LinkState>,
    pub steps: Vec<CopyStep<P>>,
    pub deadline: Monotonic,
}

/// One change to a linked partition.
#[derive(Clone, Debug)]
pub enum CopyStep<P> {
    /// Appends a batch, without the checks that a producer's batch must pass.
    Batch(BatchInfo, P),
    /// Advances the log's end to this offset.
    GapUpTo(Offset),
    State(LinkState),
    /// Deletes the records below this offset. It must be the first step, because it takes a snapshot of the producers.
    TrimTo(Offset),
    /// Forgets all producers, and their open transactions.
    ForgetProducers,
}

/// The committed state of a linked partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyPosition {
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub last_stable_offset: Offset,
    pub state: Option<LinkState>,
    /// The producers that have an open transaction.
    pub open: Vec<Producer>,
}

impl<P> CopyRequest<P> {
    /// Returns the summaries of the batches among the steps.
    pub fn batches(&self) -> impl Iterator<Item = &BatchInfo> {
        self.steps.iter().filter_map(|step| match step {
            CopyStep::Batch(info, _) => Some(info),
            CopyStep::GapUpTo(_)
            | CopyStep::State(_)
            | CopyStep::TrimTo(_)
            | CopyStep::ForgetProducers => None,
        })
    }

    /// Returns the total size of the batches.
    #[must_use]
    pub fn batch_bytes(&self) -> usize {
        self.batches().map(|info| info.batch_bytes as usize).sum()
    }
}
