//! The interface through which an executor reaches sockets, threads and the rest of the broker.

use std::io;
use std::sync::Arc;

use raftline_proto::ids::{GroupId, Index, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{
    ControllerCommand, CopyCheck, Event, FailureCause, RemovalReason, RequestId, ShardAlarm,
};
use raftline_storage::{Allocation, Disk};

use super::compaction::CompactionJob;
use super::fetches::ReadJob;
use super::file_ops::FileWork;
use super::log_recovery::OpenJob;
use super::sync_round::SyncRound;
use super::trash::Trash;
use crate::fetch_budget::FetchShare;
use crate::payload::{OutReply, Payload, PeerMessage, SendOutcome};

/// The interface through which the executor (a shard's I/O layer) sends messages and starts background jobs. Production
/// implements it with threads and sockets, and the simulator with an event queue. No method blocks.
pub trait Environment<D: Disk> {
    /// Hands a message to the transport.
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome;

    /// Sends a message that may wait briefly to share a write with another message to the same peer.
    fn send_unhurried(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.send(to, message)
    }

    /// Sends the response to a client's request.
    fn reply(&mut self, request: RequestId, reply: OutReply);

    /// Returns this partition's share of the fetch response's byte limit, if other partitions of the same response
    /// compete for that limit.
    fn fetch_share(&self, _request: RequestId) -> Option<FetchShare> {
        None
    }

    /// Runs a batch of fsyncs on other threads, with [`SyncRound::run`] or as parallel parts, and passes the result to
    /// [`super::Executor::sync_done`]. Unless [`Environment::next_overlap`] allows more, one batch runs at a time.
    fn start_sync(&mut self, round: SyncRound<D>);

    /// Returns the time from which a batch of fsyncs may start beside the running ones, or `None` if batches must not
    /// overlap on this disk.
    fn next_overlap(&self) -> Option<Monotonic> {
        None
    }

    /// Runs [`OpenJob::run`] on another thread, and passes the result to [`super::Executor::log_opened`]. An
    /// environment without threads returns the job, and the executor runs it at once.
    fn open_log(&mut self, job: OpenJob<D>) -> Option<OpenJob<D>> {
        Some(job)
    }

    /// Runs [`ReadJob::run`] on another thread, and passes the result to [`super::Executor::read_done`]. An environment
    /// without threads returns the job, and the executor runs it at once.
    fn read(&mut self, job: ReadJob<D>) -> Option<ReadJob<D>> {
        Some(job)
    }

    /// Runs [`CompactionJob::run`] on another thread, and passes the result to [`super::Executor::compaction_done`].
    /// Each shard has at most one job. To limit disk and memory use, an environment with several shards still runs one
    /// job at a time.
    fn compact(&mut self, job: CompactionJob<D>);

    /// Runs [`FileWork::run`] on another thread, and passes the result to [`super::Executor::files_done`]. An
    /// environment without threads returns the job, and the executor runs it at once.
    fn work_on_files(&mut self, work: FileWork<D>) -> Option<FileWork<D>> {
        Some(work)
    }

    /// Deletes obsolete files on another thread. This may happen late or never, because the next startup finds any that
    /// remain. An environment without threads returns them, and the executor deletes them at once.
    fn free(&mut self, trash: Trash<D>) -> Option<Trash<D>> {
        Some(trash)
    }

    /// Reports a failed fsync. The data may have left the page cache without reaching the disk, so this process can no
    /// longer know what is durable. Production aborts the process here. If the call returns, the executor performs no
    /// further effect.
    fn sync_failed(&mut self, error: &io::Error);

    /// Runs the preallocation on another thread, and passes the result to [`super::Executor::allocated`].
    fn allocate(&mut self, group: GroupId, allocation: Allocation<D>);

    /// Publishes the new cluster metadata to the broker's APIs and to the other shards.
    fn publish_image(&mut self, image: Arc<MetadataImage>);

    /// Reports a change of a group's term, leader or local role.
    fn leader_changed(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, role: Role);

    /// Reports, for logging, that this replica has committed its first entry as the leader of `term`.
    fn first_commit(&mut self, _group: GroupId, _term: Term) {}

    /// Reports, for logging, that this stopping broker has started to transfer the group's leadership.
    fn handing_over(&mut self, _group: GroupId) {}

    /// Reports a violated invariant to the operator.
    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm);

    /// Reports to the operator that a replica has been taken offline after a storage error.
    fn group_failed(&mut self, group: GroupId, cause: FailureCause, reason: &str);

    /// Reports that a replica's log lost data, and is eligible for automatic repair. Called before
    /// [`Environment::group_failed`].
    fn group_damaged(&mut self, _group: GroupId) {}

    /// Reports that a repaired log is about to be reopened.
    fn group_repaired(&mut self, _group: GroupId) {}

    /// Reports that a log which failed to open is readable now, and that its replica is about to be opened.
    fn group_reopened(&mut self, _group: GroupId) {}

    /// Reports that a replica whose saved term and vote were lost may safely rejoin its Raft group, and is about to
    /// start.
    fn group_readmitted(&mut self, _group: GroupId) {}

    /// Reports that a log was replaced by segment files copied from the leader, which hold the entries through the
    /// given index.
    fn segments_installed(&mut self, _group: GroupId, _through: Index) {}

    /// Reports that the shard has taken a replica offline, either after [`Environment::group_failed`] or for a fault
    /// that the shard found itself. This call makes the failure visible to clients and peers.
    fn replica_closed(&mut self, _group: GroupId, _reason: &str) {}

    /// Reports the in-sync replicas of a group that this broker leads, for metadata responses.
    fn in_sync(&mut self, _group: GroupId, _term: Term, _nodes: Vec<NodeId>) {}

    /// Reports each follower's lag in entries, for the metrics of a group that this broker leads.
    fn behind(&mut self, _group: GroupId, _nodes: Vec<(NodeId, u64)>) {}

    /// Submits a command to the controller. The command is repeated until the controller has decided it.
    fn report(&mut self, command: ControllerCommand);

    /// Starts a checksum scan of the replicas that will remain after a partition's replication factor is lowered, and
    /// later submits the result as [`Event::CopiesVerified`]. An implementation that has no other brokers to ask
    /// returns that event immediately.
    fn verify_copies(&mut self, check: CopyCheck) -> Option<Event<Payload>> {
        Some(Event::CopiesVerified {
            group: check.group,
            assignment: check.assignment,
        })
    }

    /// Reports that a log has deleted its oldest records. The offsets are the old and the new log start.
    fn log_trimmed(
        &mut self,
        _group: GroupId,
        _offsets: (Offset, Offset),
        _bytes: u64,
        _reason: RemovalReason,
    ) {
    }

    /// Reports that a group's replica was deleted from this broker.
    fn group_deleted(&mut self, group: GroupId);

    /// Reports that the shard has finished its part of a graceful shutdown.
    fn drained(&mut self);
}
