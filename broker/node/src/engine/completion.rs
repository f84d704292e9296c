//! The messages that reach a shard's thread outside its bounded queue: results of background work, and control requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::Event;
use raftline_storage::{Allocation, Listing, RealDisk, Suspect};
use tokio::sync::oneshot;

use crate::engine::executor::{CompactionDone, FileWorkDone, OpenedLog, ReadDone, SyncRound};
use crate::engine::payload::Payload;
use crate::engine::readmission::Readmitted;

/// What is never refused at a shard's inbox.
pub(crate) enum Completion {
    /// Something happened that must not be lost.
    Event(Box<Event<Payload>>),
    /// A sync round came to its end.
    Synced { round: SyncRound<RealDisk>, result: io::Result<()> },
    /// An allocation was run.
    Allocated { group: GroupId, allocation: Allocation<RealDisk>, result: io::Result<()> },
    /// A log was opened, or not.
    Opened(Box<OpenedLog<RealDisk>>),
    /// Another thread has read from a log.
    Read(Box<ReadDone>),
    /// A compaction came to its end.
    Compacted(Box<CompactionDone<RealDisk>>),
    /// Files were renamed and removed.
    FilesDone(Box<FileWorkDone<RealDisk>>),
    /// A place that a log of this shard has to examine.
    Suspect(Suspect),
    /// The same, with the verdict of `Executor::examine` sent back.
    Examine(Suspect, oneshot::Sender<bool>),
    /// The files that the logs of all shards have.
    Listed(Arc<Listing>),
    /// Other brokers have told their terms.
    Readmitted(Readmitted),
    /// Somebody looks at the metrics.
    Measure(oneshot::Sender<ShardSizes>),
    /// Sync, flush and end.
    Stop,
}

/// What only a shard's own thread can tell, in bytes.
#[derive(Debug)]
pub(crate) struct ShardSizes {
    pub(crate) logs: Vec<(GroupId, u64)>,
    /// Sent to each peer, and not acknowledged.
    pub(crate) in_flight: BTreeMap<NodeId, u64>,
    /// Read for clients that have not taken it yet, by all shards.
    pub(crate) read_and_held: u64,
}
