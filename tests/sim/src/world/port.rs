//! The simulated environment of the executor, which performs a shard's I/O. Messages enter the network immediately, and
//! all output is queued for `World` to handle.

use std::io;
use std::sync::Arc;

use raftline_executor::payload::{OutReply, PeerBody, PeerMessage, SendOutcome};
use raftline_executor::trash::Trash;
use raftline_executor::{CompactionJob, Environment, FileWork, ReadJob, SyncRound};
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{Message, Role};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{ControllerCommand, FailureCause, RequestId, ShardAlarm};
use raftline_storage::{Allocation, SimDisk};

use crate::network::{Delivery, Network, StreamClass};

/// The simulated network and background threads, as a shard's executor sees them during one call.
pub struct Port<'a> {
    pub from: NodeId,
    /// The current virtual time.
    pub now: Monotonic,
    /// The time from which a batch of fsyncs may overlap the running ones, by the process's clock.
    pub next_overlap: Option<Monotonic>,
    pub network: &'a mut Network,
    /// The executor's output, in order.
    pub out: Vec<Out>,
}

/// One action that a shard's executor requested from the simulator.
pub enum Out {
    /// A message to a peer, with the outcome that the network chose.
    Message(NodeId, PeerMessage, Delivery),
    /// A reply to a request.
    Reply(RequestId, OutReply),
    /// A batch of fsyncs to run.
    Round(SyncRound<SimDisk>),
    /// A request to preallocate a segment file in the background.
    Allocate(GroupId, Allocation<SimDisk>),
    /// A compaction to run.
    Compact(CompactionJob<SimDisk>),
    /// Files to rename or remove.
    Files(Box<FileWork<SimDisk>>),
    Free(Trash<SimDisk>),
    Read(ReadJob<SimDisk>),
    /// New metadata that the node has applied.
    Image(Arc<MetadataImage>),
    /// A change of leader or role.
    Leader {
        group: GroupId,
        term: Term,
        leader: Option<NodeId>,
        /// The role of this replica.
        role: Role,
    },
    /// A command for the controller.
    Report(ControllerCommand),
    /// A broken invariant.
    Alarm(GroupId, ShardAlarm),
    /// A replica went offline, for the given reason.
    Failed(GroupId, FailureCause, String),
    /// An fsync failed, so the process must exit.
    SyncFailed(String),
    /// A corrupt log was repaired or discarded.
    Repaired(GroupId),
    Readmitted(GroupId),
    /// Segment files copied from the leader have replaced a log.
    Installed(GroupId),
    /// A replica was deleted.
    Deleted(GroupId),
    /// The shard has finished shutting down.
    Drained,
}

impl Environment<SimDisk> for Port<'_> {
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        let (class, bytes) = class_and_size(&message);
        let fate = self.network.send(self.now, self.from, to, class, bytes);
        let outcome = if fate == Delivery::Busy {
            SendOutcome::Busy
        } else {
            SendOutcome::Sent
        };
        self.out.push(Out::Message(to, message, fate));
        outcome
    }

    fn reply(&mut self, request: RequestId, reply: OutReply) {
        self.out.push(Out::Reply(request, reply));
    }

    fn start_sync(&mut self, round: SyncRound<SimDisk>) {
        self.out.push(Out::Round(round));
    }

    fn next_overlap(&self) -> Option<Monotonic> {
        self.next_overlap
    }

    fn sync_failed(&mut self, error: &io::Error) {
        self.out.push(Out::SyncFailed(error.to_string()));
    }

    fn allocate(&mut self, group: GroupId, allocation: Allocation<SimDisk>) {
        self.out.push(Out::Allocate(group, allocation));
    }

    fn read(&mut self, job: ReadJob<SimDisk>) -> Option<ReadJob<SimDisk>> {
        self.out.push(Out::Read(job));
        None
    }

    fn work_on_files(&mut self, work: FileWork<SimDisk>) -> Option<FileWork<SimDisk>> {
        self.out.push(Out::Files(Box::new(work)));
        None
    }

    fn free(&mut self, trash: Trash<SimDisk>) -> Option<Trash<SimDisk>> {
        self.out.push(Out::Free(trash));
        None
    }

    fn compact(&mut self, job: CompactionJob<SimDisk>) {
        self.out.push(Out::Compact(job));
    }

    fn publish_image(&mut self, image: Arc<MetadataImage>) {
        self.out.push(Out::Image(image));
    }

    fn leader_changed(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, role: Role) {
        self.out.push(Out::Leader {
            group,
            term,
            leader,
            role,
        });
    }

    fn report(&mut self, command: ControllerCommand) {
        self.out.push(Out::Report(command));
    }

    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm) {
        self.out.push(Out::Alarm(group, alarm));
    }

    fn group_failed(&mut self, group: GroupId, cause: FailureCause, reason: &str) {
        self.out.push(Out::Failed(group, cause, reason.to_owned()));
    }

    fn segments_installed(&mut self, group: GroupId, _: Index) {
        self.out.push(Out::Installed(group));
    }

    fn group_repaired(&mut self, group: GroupId) {
        self.out.push(Out::Repaired(group));
    }

    fn group_readmitted(&mut self, group: GroupId) {
        self.out.push(Out::Readmitted(group));
    }

    fn group_deleted(&mut self, group: GroupId) {
        self.out.push(Out::Deleted(group));
    }

    fn drained(&mut self) {
        self.out.push(Out::Drained);
    }
}

/// Returns the stream (control or bulk) on which a message travels, and its size, as the real transport would choose
/// them.
fn class_and_size(message: &PeerMessage) -> (StreamClass, u64) {
    const ENVELOPE_BYTES: u64 = 40;

    let class = match &message.body {
        PeerBody::Raft {
            message: Message::Append { .. } | Message::Reset { .. },
            ..
        } => StreamClass::Bulk,
        PeerBody::Side { entries, .. } if !entries.is_empty() => StreamClass::Bulk,
        PeerBody::Raft { .. }
        | PeerBody::Side { .. }
        | PeerBody::Alive(_)
        | PeerBody::Leads(_)
        | PeerBody::Closed { .. }
        | PeerBody::Applied(_) => StreamClass::Control,
    };

    (class, message.entry_bytes() + ENVELOPE_BYTES)
}
