//! The messages that reach a shard's thread outside its bounded queue: results of background work, and control requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::Event;
use raftline_storage::{Allocation, RealDisk, SegmentListing, Suspect};
use tokio::sync::oneshot;

use crate::threads::cold_reads::ColdRead;
use raftline_executor::payload::Payload;
use raftline_executor::readmission::Readmitted;
use raftline_executor::{CompactionDone, FileWorkDone, OpenedLog, ReadDone, SyncRound};

/// A message to a shard, such as the result of background work, that is accepted even if the shard's event queue is
/// full.
pub enum Completion {
    /// An event that must not be lost.
    Event(Box<Event<Payload>>),
    /// A batch of fsyncs has finished.
    Synced {
        round: SyncRound<RealDisk>,
        result: io::Result<()>,
    },
    /// A preallocation has finished.
    Allocated {
        group: GroupId,
        allocation: Allocation<RealDisk>,
        result: io::Result<()>,
    },
    /// An attempt to open a log has finished.
    Opened(Box<OpenedLog<RealDisk>>),
    /// A reader thread has finished a read.
    Read(Box<ReadDone>, Option<ColdRead>),
    /// A compaction has finished.
    Compacted(Box<CompactionDone<RealDisk>>),
    /// A batch of file operations has finished.
    FilesDone(Box<FileWorkDone<RealDisk>>),
    /// A position at which the background checksum scan found no valid entry. The shard must check whether the log is
    /// corrupt there.
    Suspect(Suspect),
    /// A request to check a log position for corruption, with a channel that receives the result of
    /// `Executor::examine`.
    Examine(Suspect, oneshot::Sender<bool>),
    /// A listing of the log files of all shards.
    Listed(Arc<SegmentListing>),
    /// The rebuilt Raft state of replicas whose saved term and vote were lost. Enough other brokers have reported their
    /// terms, so these replicas may start again.
    Readmitted(Readmitted),
    /// A request for the shard's sizes, for the metrics.
    Measure(oneshot::Sender<ShardSizes>),
    /// A request for the bytes of each log, which is several times cheaper than `Measure`.
    MeasureLogs(oneshot::Sender<Vec<(GroupId, u64)>>),
    /// A request to fsync, flush and exit.
    Stop,
}

/// The sizes and times that only a shard's own thread can measure.
#[derive(Debug)]
pub struct ShardSizes {
    /// The bytes of each log.
    pub logs: Vec<(GroupId, u64)>,
    /// The logs that have a timestamp more than a century ahead.
    pub far_future_logs: Vec<GroupId>,
    /// Since when the oldest open transaction of each led partition has been open.
    pub oldest_transactions: Vec<(GroupId, raftline_proto::time::Monotonic)>,
    /// Bytes sent to each peer and not yet acknowledged.
    pub in_flight: BTreeMap<NodeId, u64>,
    /// Bytes that all shards have read from logs for clients, and that the clients have not received yet.
    pub read_and_held: u64,
}
