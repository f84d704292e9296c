//! The fixtures of the executor's tests: a simulated disk, and an environment that records every call.

use super::*;
use crate::payload::{OutReply, SendOutcome};
use crate::payload::{PeerBody, PeerMessage};
use bytes::{Bytes, BytesMut};
use raftline_proto::transactions::Isolation;
use raftline_raft::types::Role;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{
    ControllerCommand, FailureCause, FetchRequest, LogRead, OpenedGroup, ServedBy, ShardAlarm,
};
use std::sync::Arc;

/// The group that most tests use.
pub const GROUP: GroupId = GroupId(7);

/// The follower that receives replicated entries.
pub const PEER: NodeId = NodeId(2);

/// An environment that records the executor's calls.
#[derive(Default)]
pub struct World {
    pub sent: Vec<PeerMessage>,
    pub replies: Vec<(RequestId, OutReply)>,
    pub rounds: Vec<SyncRound<SimDisk>>,
    pub allocations: Vec<(GroupId, Allocation<SimDisk>)>,
    pub failed: Vec<GroupId>,
    pub deleted: Vec<GroupId>,
    pub reports: Vec<ControllerCommand>,
    pub syncs_failed: usize,
    pub peers_are_busy: bool,
    pub opens_elsewhere: bool,
    pub opens: Vec<OpenJob<SimDisk>>,
    pub reads_elsewhere: bool,
    pub reads: Vec<ReadJob<SimDisk>>,
    pub compactions: Vec<CompactionJob<SimDisk>>,
    pub removes_elsewhere: bool,
    pub never_frees: bool,
    pub next_overlap: Option<Monotonic>,
    pub removals: Vec<FileWork<SimDisk>>,
}

impl Environment<SimDisk> for World {
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        assert_eq!(to, PEER);
        if self.peers_are_busy {
            return SendOutcome::Busy;
        }
        self.sent.push(message);
        SendOutcome::Sent
    }

    fn reply(&mut self, request: RequestId, reply: OutReply) {
        self.replies.push((request, reply));
    }

    fn start_sync(&mut self, round: SyncRound<SimDisk>) {
        self.rounds.push(round);
    }

    fn next_overlap(&self) -> Option<Monotonic> {
        self.next_overlap
    }

    fn report(&mut self, command: ControllerCommand) {
        self.reports.push(command);
    }

    fn open_log(&mut self, job: OpenJob<SimDisk>) -> Option<OpenJob<SimDisk>> {
        if !self.opens_elsewhere {
            return Some(job);
        }
        self.opens.push(job);
        None
    }

    fn read(&mut self, job: ReadJob<SimDisk>) -> Option<ReadJob<SimDisk>> {
        if !self.reads_elsewhere {
            return Some(job);
        }
        self.reads.push(job);
        None
    }

    fn compact(&mut self, job: CompactionJob<SimDisk>) {
        self.compactions.push(job);
    }

    fn work_on_files(&mut self, work: FileWork<SimDisk>) -> Option<FileWork<SimDisk>> {
        if !self.removes_elsewhere {
            return Some(work);
        }
        self.removals.push(work);
        None
    }

    fn free(&mut self, trash: trash::Trash<SimDisk>) -> Option<trash::Trash<SimDisk>> {
        (!self.never_frees).then_some(trash)
    }

    fn sync_failed(&mut self, _: &io::Error) {
        self.syncs_failed += 1;
    }

    fn allocate(&mut self, group: GroupId, allocation: Allocation<SimDisk>) {
        self.allocations.push((group, allocation));
    }

    fn publish_image(&mut self, _: Arc<MetadataImage>) {}

    fn leader_changed(&mut self, _: GroupId, _: Term, _: Option<NodeId>, _: Role) {}

    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm) {
        panic!("group {group}: {alarm:?}");
    }

    fn group_failed(&mut self, group: GroupId, _: FailureCause, _: &str) {
        self.failed.push(group);
    }

    fn group_deleted(&mut self, group: GroupId) {
        self.deleted.push(group);
    }

    fn drained(&mut self) {}
}

/// A simulated machine with one executor.
pub struct Machine {
    pub disk: SimDisk,
    pub executor: Executor<SimDisk>,
    pub world: World,
    pub effects: Vec<Effect<Payload>>,
    pub now: Now,
    /// The index and offset of the next entry of [`GROUP`].
    pub next: (Index, Offset),
}

impl Machine {
    pub fn new() -> Self {
        let disk = SimDisk::new();
        disk.create_dir_all(Path::new("/data")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        Self::on(disk)
    }

    fn on(disk: SimDisk) -> Self {
        Self::on_shard(disk, 0)
    }

    pub fn on_shard(disk: SimDisk, shard: u32) -> Self {
        disk.create_dir_all(Path::new("/data")).unwrap();
        let executor =
            Executor::new(disk.clone(), Path::new("/data"), shard, Incarnation(1)).unwrap();
        Self {
            disk,
            executor,
            world: World::default(),
            effects: Vec::new(),
            now: Now::default(),
            next: (Index(1), Offset(0)),
        }
    }

    /// Starts a new process on the disk after a power cut.
    pub fn after_power_cut(&self, seed: u64) -> Self {
        Self::on(self.disk.crash(seed))
    }

    /// Starts a new process on the disk after a `kill -9`.
    pub fn after_kill(&self) -> Self {
        Self::on(self.disk.kill())
    }

    /// Opens and replays a group's log, and returns its entries and recovered state.
    pub fn open(&mut self, group: GroupId) -> (Vec<EntryInfo>, OpenedGroup) {
        self.effects.push(open_effect(group));
        let mut found = Vec::new();
        loop {
            for answer in self.turn() {
                match answer {
                    Event::Replay { entries, .. } => found.extend(entries),
                    Event::Opened { recovered, .. } => return (found, *recovered),
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    /// Queues one append per element of `batches`, which gives the batch's number of records.
    pub fn append(&mut self, term: u64, batches: &[u32]) {
        let (index, offset) = self.next;
        self.append_from(index.0, offset, term, batches);
    }

    pub fn append_from(&mut self, index: u64, offset: Offset, term: u64, batches: &[u32]) {
        self.next = self.order(GROUP, (Index(index), offset), term, batches);
    }

    pub fn append_to(&mut self, group: GroupId, term: u64, batches: &[u32]) {
        self.order(group, (Index(1), Offset(0)), term, batches);
    }

    /// Queues an append at `index`, for a log whose batches all have one record.
    pub fn append_to_at(&mut self, group: GroupId, index: u64, term: u64) {
        self.order(group, (Index(index), Offset(index - 1)), term, &[1]);
    }

    pub fn order(
        &mut self,
        group: GroupId,
        (mut index, mut offset): (Index, Offset),
        term: u64,
        batches: &[u32],
    ) -> (Index, Offset) {
        for records in batches {
            let batch = batch_of(*records);
            let body = EntryBody::Data(batch::validate(&batch).unwrap());
            let entry = EntryInfo::new(group, EntryId::new(Term(term), index), offset, body);
            index = index.next();
            offset = entry.header.next_offset();
            self.effects.push(Effect::Append {
                entry,
                payload: Some(Payload::Batch(batch)),
            });
        }

        (index, offset)
    }

    pub fn accept(&mut self, run: &[EntryInfo], skip: usize, bytes: &Bytes) {
        let skipped: u64 = run[..skip]
            .iter()
            .map(|entry| entry.header.entry_bytes())
            .sum();
        let entries: Vec<EntryHeader> = run[skip..].iter().map(|entry| entry.header).collect();
        let payload = Payload::Entries(bytes.clone());

        self.effects.push(Effect::Accept {
            group: GROUP,
            entries: entries.into(),
            skip_bytes: skipped,
            payload,
        });
    }

    /// Accepts a repeated append without new entries.
    pub fn accept_again(&mut self, run: &[EntryInfo], skip: usize, bytes: &Bytes) {
        self.accept(run, skip, bytes);
        self.turn();
    }

    /// Performs the queued effects, ends the turn, and returns the answers.
    pub fn turn(&mut self) -> Vec<Event<Payload>> {
        let mut answers = Vec::new();
        self.executor
            .perform(&mut self.effects, &mut self.world, &mut answers);
        self.executor
            .end_turn(self.now, &mut self.world, &mut answers);
        answers
    }

    /// Runs the pending batch of fsyncs, and returns the resulting events.
    pub fn finish_sync(&mut self) -> Vec<Event<Payload>> {
        let mut answers = Vec::new();
        let round = self.world.rounds.pop().expect("a round is in flight");
        let result = round.run();
        self.executor
            .sync_done(round, &result, &mut self.world, &mut answers);
        answers
    }

    pub fn wait_for_deadline(&mut self) {
        let deadline = self.executor.deadline().expect("there is a deadline");
        self.now.monotonic = self.now.monotonic.max(deadline);
    }

    /// Replicates entries without ending the turn. Returns the outcome, the end of the sent range, and the sent bytes.
    pub fn replicate(
        &mut self,
        from: u64,
        up_to: u64,
        bytes_max: u64,
        term: u64,
    ) -> (ReplicateOutcome, u64, Bytes) {
        self.effects.push(replicate_effect(
            (Index(from), Index(up_to)),
            bytes_max,
            Term(term),
        ));

        let mut answers = Vec::new();
        self.executor
            .perform(&mut self.effects, &mut self.world, &mut answers);

        let outcome = answers.iter().find_map(|answer| match answer {
            Event::Replicated { replicated, .. } => Some((replicated.outcome, replicated.up_to)),
            _ => None,
        });
        let (outcome, up_to) = outcome.unwrap_or_else(|| panic!("{answers:?}"));

        let mut all = BytesMut::new();
        if let Some(PeerMessage {
            body: PeerBody::Raft { entries, .. },
            ..
        }) = self.world.sent.pop()
        {
            for part in entries.iter() {
                all.extend_from_slice(part);
            }
        }

        (outcome, up_to.0, all.freeze())
    }

    /// Fetches, and returns the batches and whether the read was too short.
    pub fn read(
        &mut self,
        from: u64,
        up_to: u64,
        bytes_min: u64,
        bytes_max: u64,
    ) -> (Vec<Bytes>, bool) {
        self.effects
            .push(read_effect(from, up_to, bytes_min, bytes_max));
        let mut answers = Vec::new();
        self.executor
            .perform(&mut self.effects, &mut self.world, &mut answers);

        let short = matches!(answers[..], [Event::ReadShort { .. }]);
        match self.world.replies.pop() {
            Some((_, OutReply::Fetched(fetched))) => {
                assert_eq!(fetched.high_watermark, Offset(up_to));
                (fetched.batches, short)
            }
            None => (Vec::new(), short),
            Some(other) => panic!("{other:?}"),
        }
    }
}

pub fn open_effect(group: GroupId) -> Effect<Payload> {
    Effect::Open {
        group,
        config: LogConfig {
            segment_bytes: 64 << 20,
            segment_ms: i64::MAX,
            checks_headers: true,
        },
    }
}

/// Returns the effect that sends a range of entries to [`PEER`].
pub fn replicate_effect(
    (from, up_to): (Index, Index),
    bytes_max: u64,
    term: Term,
) -> Effect<Payload> {
    let message = Message::Append {
        term,
        previous: EntryId::ZERO,
        commit: Index::ZERO,
        ack: AckWanted::Durable,
        round: Round(0),
    };

    Effect::Replicate {
        group: GROUP,
        to: PEER,
        from,
        up_to,
        bytes_max,
        message,
        headers_only: false,
        urgency: Urgency::Now,
    }
}

pub fn read_effect(from: u64, up_to: u64, bytes_min: u64, bytes_max: u64) -> Effect<Payload> {
    let request = RequestId(1);
    let deadline = Monotonic::ZERO;
    let from = Offset(from);
    let fetch = FetchRequest {
        request,
        group: GROUP,
        from,
        bytes_min,
        bytes_max,
        deadline,
        served_by: ServedBy::Leader,
        known_term: None,
        known_offsets: None,
        isolation: Isolation::ReadUncommitted,
    };

    let up_to = Offset(up_to);
    let aborted = Box::default();
    Effect::Read(LogRead {
        is_tiered: false,
        fetch,
        up_to,
        force: false,
        start_offset: Offset::ZERO,
        high_watermark: up_to,
        last_stable_offset: up_to,
        aborted,
    })
}

/// Builds a batch with the given number of records.
pub fn batch_of(records: u32) -> Bytes {
    let mut builder = Builder::new(Codec::None);
    for number in 0..records {
        let value = vec![b'v'; 100];
        builder
            .push(Timestamp(i64::from(number)), None, Some(&value), &[])
            .unwrap();
    }
    builder.build()
}
