//! The environment in which a shard's executor (its I/O layer) runs in production.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use raftline_proto::ids::{GroupId, Index, NodeId, Offset, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{Alarm, Role};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{
    ControllerCommand, CopyCheck, Event, FailureCause, RemovalReason, RequestId, ShardAlarm,
};
use raftline_storage::{Allocation, RealDisk};

use super::ShardLinks;
use super::round_timer::RoundTimer;
use crate::limits;
use crate::telemetry::recovery_log::log_recoveries;
use crate::threads::cold_reads::ColdReadPacer;
use crate::threads::handle::Shards;
use crate::threads::sinks::TurnReplies;
use crate::view::GroupLeader;
use raftline_common::clock::Clock;
use raftline_executor::fetch_budget::FetchShare;
use raftline_executor::payload::{OutReply, Payload, PeerMessage, PeerSender, SendOutcome};
use raftline_executor::trash::Trash;
use raftline_executor::{CompactionJob, Environment, FileWork, OpenJob, ReadJob, SyncRound};

/// The `tracing` target of the two log lines that mark the start and end of a partition's downtime in a leadership
/// transfer. A separate target lets these lines be enabled alone: logging every role change would take as long as the
/// transfer being measured.
const HAND_OVER_TARGET: &str = "raftline_broker::hand_over";

/// The threads, channels and shared state through which a shard's executor reaches the rest of a running broker.
pub(super) struct ShardEnvironment<S: PeerSender> {
    pub(super) links: ShardLinks,
    pub(super) peers: S,
    clock: Clock,
    replies: TurnReplies,
    pub(super) cold_reads: ColdReadPacer<(RequestId, OutReply)>,
    /// The fetch whose response must be delayed, while the executor handles its read from disk.
    pub(super) paced_fetch: Option<RequestId>,
    /// A batch of fsyncs that the shard's thread runs itself, instead of passing it to the shared fsync threads. Its
    /// result goes to `own_inbox`.
    pub(super) own_round: Option<SyncRound<RealDisk>>,
    pub(super) own_inbox: Arc<Shards>,
    rounds: RoundTimer,
    /// True if a leadership changed in this iteration of the event loop.
    leaders_changed: bool,
}

impl<S: PeerSender> ShardEnvironment<S> {
    pub(super) fn new(links: ShardLinks, peers: S, clock: Clock) -> Self {
        Self {
            own_inbox: Arc::new(links.shards.clone()),
            own_round: None,
            links,
            peers,
            clock,
            replies: TurnReplies::default(),
            cold_reads: ColdReadPacer::new(),
            paced_fetch: None,
            rounds: RoundTimer::default(),
            leaders_changed: false,
        }
    }

    /// Records the end of a batch of fsyncs.
    pub(super) fn synced(&mut self, round: &SyncRound<RealDisk>) {
        self.rounds.end(&self.links, round, self.clock.monotonic());
    }

    /// Sends the queued messages and responses, and the delayed ones that are due at `now`.
    pub(super) fn flush(&mut self, now: Monotonic) {
        self.peers.flush_unhurried(now);
        self.peers.flush();
        while let Some((request, reply)) = self.cold_reads.pop_due(now) {
            self.replies.push(request, reply);
        }
        if std::mem::take(&mut self.leaders_changed) {
            self.links.view.changed();
        }
        self.replies
            .send(self.links.shards.sinks(), self.links.shard);
    }
}

impl<S: PeerSender> Environment<RealDisk> for ShardEnvironment<S> {
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.peers.send(to, message)
    }

    fn send_unhurried(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.peers
            .send_by(self.clock.after(limits::UNHURRIED_WAIT_MAX), to, message)
    }

    fn reply(&mut self, request: RequestId, reply: OutReply) {
        if let OutReply::Shard(reply) = &reply {
            self.links.view.counts.refusals.count(reply);
        } else if let OutReply::Fetched(found) = &reply {
            self.links.view.counts.fetched_bytes.add(found.bytes());
        }
        if self.paced_fetch == Some(request) {
            self.cold_reads.delay((request, reply));
        } else {
            self.replies.push(request, reply);
        }
    }

    fn fetch_share(&self, request: RequestId) -> Option<FetchShare> {
        self.links
            .shards
            .sinks()
            .fetch_share(self.links.shard, request)
    }

    fn start_sync(&mut self, round: SyncRound<RealDisk>) {
        self.rounds
            .begin(&self.links, &round, self.clock.monotonic());

        if round.is_exclusive() && round.is_one_sync() {
            self.own_round = Some(round);
        } else {
            self.links.pool.submit(self.links.shard, round);
        }
    }

    fn next_overlap(&self) -> Option<Monotonic> {
        self.rounds.next_overlap
    }

    fn open_log(&mut self, job: OpenJob<RealDisk>) -> Option<OpenJob<RealDisk>> {
        self.links.openers.submit([(self.links.shard, job)]);
        None
    }

    fn read(&mut self, job: ReadJob<RealDisk>) -> Option<ReadJob<RealDisk>> {
        self.links.view.counts.deferred_reads.add(1);
        self.links.readers.submit([(self.links.shard, job)]);
        None
    }

    fn work_on_files(&mut self, work: FileWork<RealDisk>) -> Option<FileWork<RealDisk>> {
        self.links.file_workers.submit([(self.links.shard, work)]);
        None
    }

    fn free(&mut self, trash: Trash<RealDisk>) -> Option<Trash<RealDisk>> {
        self.links.trash.send(trash).err().map(|unsent| unsent.0)
    }

    fn compact(&mut self, job: CompactionJob<RealDisk>) {
        let compactor = if job.is_internal() {
            &self.links.internal_compactor
        } else {
            &self.links.compactor
        };
        compactor.submit([(self.links.shard, job)]);
    }

    fn report(&mut self, command: ControllerCommand) {
        self.links.view.reports.add(command);
    }

    fn verify_copies(&mut self, check: CopyCheck) -> Option<Event<Payload>> {
        self.links.view.copy_checks.add(check);
        None
    }

    fn sync_failed(&mut self, error: &io::Error) {
        tracing::error!(
            %error,
            "an fsync failed: the broker stops at once because the disk's contents are unknown. Check the \
             disk. After a restart, the broker rereads its logs and fetches missing entries from the other \
             brokers"
        );
        std::process::abort();
    }

    fn allocate(&mut self, group: GroupId, allocation: Allocation<RealDisk>) {
        self.links
            .allocations
            .submit(self.links.shard, group, allocation);
    }

    fn publish_image(&mut self, image: Arc<MetadataImage>) {
        self.links
            .shards
            .broadcast_except(self.links.shard, || Event::Image(Arc::clone(&image)));

        let before = self.links.view.image();
        if image.applied < before.applied {
            // Clients already see a newer image, which came from another broker.
            return;
        }

        for id in image.topics.changed_since(&before.topics) {
            if let (Some(gone), None) = (before.topics.get(id), image.topics.get(id)) {
                tracing::info!(
                    topic = gone.name,
                    partitions = gone.partitions.len(),
                    "topic deleted"
                );
            }
        }

        log_recoveries(&before, &image);
        self.links.view.set_image(image);
    }

    fn leader_changed(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, role: Role) {
        let known = self.links.view.leader(group).and_then(|known| known.leader);
        match leader {
            Some(leader) if known != Some(leader) => {
                let partition = || self.links.view.name_of(group);
                tracing::debug!(partition = partition(), %term, %leader, "leader changed");
                self.links
                    .view
                    .note_new_leader(group, leader, self.clock.monotonic());
            }
            Some(_) | None => {
                let partition = || self.links.view.name_of(group);
                tracing::debug!(
                    partition = partition(),
                    %term,
                    leader = %leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
                    ?role,
                    "a replica's Raft role or term changed"
                );
            }
        }

        let counts = &self.links.view.counts;
        match leader {
            Some(_) => drop(counts.leaderless.lock().remove(&group)),
            None => drop(
                counts
                    .leaderless
                    .lock()
                    .entry(group)
                    .or_insert((self.clock.monotonic(), known)),
            ),
        }

        match role {
            Role::Candidate => counts.elections.add(1),
            Role::Leader => counts.leaderships_won.add(1),
            Role::Follower | Role::PreCandidate => {}
        }

        self.links
            .view
            .set_leader(group, GroupLeader { term, leader, role });
        self.leaders_changed = true;
    }

    fn handing_over(&mut self, group: GroupId) {
        tracing::debug!(target: HAND_OVER_TARGET, partition = self.links.view.name_of(group), "handing over");
    }

    fn first_commit(&mut self, group: GroupId, term: Term) {
        tracing::debug!(
            target: HAND_OVER_TARGET, partition = self.links.view.name_of(group), %term,
            "this broker now serves the partition, after its first commit as leader"
        );
    }

    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm) {
        let partition = self.links.view.name_of(group);
        let event_type = if matches!(alarm, ShardAlarm::Raft(Alarm::Torn { .. })) {
            "log_tail_lost"
        } else {
            "alarm"
        };

        if matches!(alarm, ShardAlarm::RecordIgnored { .. }) {
            // The reason may mention a topic's partition, whereas the field names the log that holds the change.
            tracing::error!(
                event_type,
                partition,
                "alarm: while applying the metadata log, {alarm}"
            );
        } else {
            tracing::error!(event_type, partition, "alarm: {alarm}");
        }
        self.links.view.note_alarm(group, &alarm);
    }

    fn group_failed(&mut self, group: GroupId, _: FailureCause, reason: &str) {
        let partition = self.links.view.name_of(group);
        tracing::error!(
            event_type = "replica_closed",
            partition,
            reason,
            "replica closed: this broker took its replica offline"
        );
        self.links.view.set_failed(group, reason.to_owned());
    }

    fn group_damaged(&mut self, group: GroupId) {
        self.links
            .view
            .were_metadata_damaged
            .fetch_or(group == GroupId::METADATA, Ordering::Relaxed);
    }

    fn segments_installed(&mut self, group: GroupId, through: Index) {
        tracing::info!(
            event_type = "segments_installed",
            partition = self.links.view.name_of(group),
            %through,
            "the replica copied the leader's segment files to catch up, through log entry {through}"
        );
    }

    fn group_repaired(&mut self, group: GroupId) {
        let partition = self.links.view.name_of(group);
        tracing::info!(
            event_type = "replica_repaired",
            partition,
            "replica repaired: the damaged data was replaced from other replicas"
        );
        self.links.view.set_repaired(group);
    }

    fn group_reopened(&mut self, group: GroupId) {
        tracing::info!(
            partition = self.links.view.name_of(group),
            "a replica that was offline after a storage error is back online"
        );
        self.links.view.set_repaired(group);
    }

    fn group_readmitted(&mut self, group: GroupId) {
        tracing::info!(
            partition = self.links.view.name_of(group),
            "replica readmitted: the replica is back online. It was offline while this broker rebuilt a \
             lost Raft state file (terms and votes)"
        );
        self.links.view.set_repaired(group);
    }

    fn replica_closed(&mut self, group: GroupId, reason: &str) {
        self.links.view.set_closed(group, reason.to_owned());
    }

    fn in_sync(&mut self, group: GroupId, term: Term, nodes: Vec<NodeId>) {
        tracing::debug!(partition = self.links.view.name_of(group), %term,
            nodes = %nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(","),
            "the in-sync replicas changed");
        self.links.view.set_in_sync(group, term, nodes);
        self.leaders_changed = true;
    }

    fn behind(&mut self, group: GroupId, nodes: Vec<(NodeId, u64)>) {
        self.links.view.counts.set_behind(group, nodes);
    }

    fn log_trimmed(
        &mut self,
        group: GroupId,
        (from, up_to): (Offset, Offset),
        bytes: u64,
        reason: RemovalReason,
    ) {
        let partition = self.links.view.name_of(group);
        match reason {
            RemovalReason::Deleted(reason) => {
                tracing::info!(partition, %from, %up_to, bytes, %reason,
                    "deleted old records")
            }
            RemovalReason::Uploaded => {
                tracing::info!(partition, %from, %up_to, bytes,
                    "removed the local copy of uploaded records")
            }
            RemovalReason::Snapshot => tracing::info!(
                partition,
                bytes,
                "deleted old log entries that a snapshot has replaced"
            ),
        }
    }

    fn group_deleted(&mut self, group: GroupId) {
        // The topic's name is gone by now. It was logged when the topic was deleted.
        tracing::debug!(%group, "deleted the replica in groups/{group} of the data directory, because its \
            topic was deleted");
        self.links.view.remove_group(group);
        // A leader that is moved away may be deleted before it hears of its successor.
        self.leaders_changed = true;
        self.links.view.counts.leaderless.lock().remove(&group);
        self.links.view.counts.set_behind(group, Vec::new());
    }

    fn drained(&mut self) {
        // The receiver may have stopped waiting.
        let _ = self.links.drained.send(self.links.shard);
    }
}
