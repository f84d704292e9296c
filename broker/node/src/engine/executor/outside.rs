//! What an executor needs of the world: sockets, threads and the node around it.

use std::io;
use std::sync::Arc;

use raftline_proto::command::TrimReason;
use raftline_proto::ids::{GroupId, Index, NodeId, Offset, Term};
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{CoordinatorCommand, CopyCheck, Event, RequestId, ShardAlarm};
use raftline_storage::{Allocation, Disk};

use super::compacting::CompactionJob;
use super::fetching::ReadJob;
use super::filing::FileWork;
use super::opening::OpenJob;
use super::round::SyncRound;
use super::trash::Trash;
use crate::engine::fetch_budget::FetchShare;
use crate::engine::payload::{OutReply, Payload, PeerMessage, SendOutcome};

/// The world around an executor: threads and sockets in production, one event heap in the simulator. Nothing here
/// blocks.
pub trait Outside<D: Disk> {
    /// Hands a message to the transport.
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome;

    /// The same for one that may wait a moment for another to the same peer.
    fn send_unhurried(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.send(to, message)
    }

    /// Answers a client.
    fn reply(&mut self, request: RequestId, reply: OutReply);

    /// `None` unless the fetch is a part of an answer that may be full without it.
    fn fetch_share(&self, _request: RequestId) -> Option<FetchShare> {
        None
    }

    /// Runs the round on other threads ([`SyncRound::run`], or its parts side by side). At most one is in flight;
    /// it comes back through [`super::Executor::sync_done`].
    fn start_sync(&mut self, round: SyncRound<D>);

    /// Whether a journal may be made: no version that knows of none will start on this disk again.
    fn may_journal(&self) -> bool;

    /// Opens a log on another thread ([`OpenJob::run`]); it comes back through [`super::Executor::log_opened`]. Giving
    /// the job back, as a world without threads does, has it run at once.
    fn open_log(&mut self, job: OpenJob<D>) -> Option<OpenJob<D>> {
        Some(job)
    }

    /// Reads from a log on another thread ([`ReadJob::run`]); it comes back through [`super::Executor::read_done`]. Giving the
    /// job back has it run at once.
    fn read(&mut self, job: ReadJob<D>) -> Option<ReadJob<D>> {
        Some(job)
    }

    /// Runs a compaction on another thread ([`CompactionJob::run`]); it comes back through
    /// [`super::Executor::compaction_done`]. At most one of this shard's is under way; worlds with several shards run one
    /// at a time all the same, for the sake of disk and memory.
    fn compact(&mut self, job: CompactionJob<D>);

    /// Writes and renames files on another thread ([`FileWork::run`]); it comes back through
    /// [`super::Executor::files_done`]. Giving the job back, as a world without threads does, has it run at once.
    fn work_on_files(&mut self, work: FileWork<D>) -> Option<FileWork<D>> {
        Some(work)
    }

    /// Frees on another thread, at any time or never: a start finds what is left. Giving it back has it freed at once.
    fn free(&mut self, trash: Trash<D>) -> Option<Trash<D>> {
        Some(trash)
    }

    /// A sync failed: what it covered may be gone from the page cache without ever having reached the disk, so
    /// nothing that this process says about it can be trusted any more. Production aborts the process
    /// here. If this returns, the executor performs nothing ever after.
    fn sync_failed(&mut self, error: &io::Error);

    /// Runs the allocation on another thread; it comes back through [`super::Executor::allocated`].
    fn allocate(&mut self, group: GroupId, allocation: Allocation<D>);

    /// The metadata changed: for the node's readers and its other shards.
    fn publish_image(&mut self, image: Arc<MetadataImage>);

    /// What this node knows of a group's leader changed.
    fn leader_changed(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, role: Role);

    /// This node has committed its first entry as the leader of a term. For people.
    fn first_commit(&mut self, _group: GroupId, _term: Term) {}

    /// This node is stopping, and has begun to hand the group over. For people.
    fn handing_over(&mut self, _group: GroupId) {}

    /// Something that cannot happen did: for the operator.
    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm);

    /// A group's storage failed; its replica stays closed. For the operator.
    fn group_failed(&mut self, group: GroupId, reason: &str);

    /// Before [`Outside::group_failed`], if that is for lost bytes: the replica may heal.
    fn group_damaged(&mut self, _group: GroupId) {}

    /// A damaged log is about to be opened again.
    fn group_repaired(&mut self, _group: GroupId) {}

    /// A log that failed to open is readable now, and its replica is about to be opened.
    fn group_reopened(&mut self, _group: GroupId) {}

    /// A replica that had lost its votes is about to be opened.
    fn group_readmitted(&mut self, _group: GroupId) {}

    /// Shipped segments with the entries through this one have replaced a log.
    fn segments_installed(&mut self, _group: GroupId, _through: Index) {}

    /// The shard has closed its replica of the group: after [`Outside::group_failed`], or for what it found itself. For
    /// those who tell clients and peers about the group.
    fn replica_closed(&mut self, _group: GroupId, _reason: &str) {}

    /// This node leads the group in this term, and these replicas are in sync now. For those who tell clients.
    fn in_sync(&mut self, _group: GroupId, _term: Term, _nodes: Vec<NodeId>) {}

    /// This node leads the group, and these others lack so many of its entries. For people.
    fn behind(&mut self, _group: GroupId, _nodes: Vec<(NodeId, u64)>) {}

    /// The coordinator is to decide this, and is asked until it has.
    fn report(&mut self, command: CoordinatorCommand);

    /// Starts verifying the copies, and later submits [`Event::CopiesVerified`]. An environment without other brokers returns that event at once.
    fn verify_copies(&mut self, check: CopyCheck) -> Option<Event<Payload>> {
        Some(Event::CopiesVerified { group: check.group, assignment: check.assignment })
    }

    /// A log let go of its oldest records: these offsets, the second of them the first that is left, and so many bytes.
    fn let_go(
        &mut self,
        _group: GroupId,
        _offsets: (Offset, Offset),
        _bytes: u64,
        _reason: Option<TrimReason>,
    ) {
    }

    /// A group was deleted here.
    fn group_deleted(&mut self, group: GroupId);

    /// The shard is drained.
    fn drained(&mut self);
}
