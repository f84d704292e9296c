//! This broker's replica of a Raft group. It connects the group to the partition or controller that uses it: for each
//! event, it carries out Raft's outputs and passes the relevant ones on in order.

use crate::controller::Controller;
use crate::deadlines::earliest;
use crate::group::context::Context;
use crate::group::outputs::{KindNotice, Received};
use crate::group::{Group, ReplayError, Turn};
use crate::kind::GroupKind;
use crate::partition::Partition;
use crate::peers::Peers;
use crate::types::{
    ControllerCommand, Effect, FailureCause, OpenedGroup, RebuildStep, ReceivedEntries,
    RepairOrder, ReplicaDescription, ReplicaFate, ShardAlarm, SideMessage,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::entry::EntryInfo;
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Offset};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{Alarm, Input, LogStart, Message, Output, ReplicateOutcome, Replicated};

/// A Raft group on this broker, together with its partition or controller state.
#[derive(Debug)]
pub(crate) struct Replica {
    pub group: Group,
    pub kind: GroupKind,
}

impl Replica {
    /// Runs `ask` on the partition and processes Raft's outputs. Returns false if this group is not a partition.
    pub fn with_partition<P>(
        &mut self,
        turn: &mut Turn<'_, P>,
        ask: impl FnOnce(&mut Partition, &mut Context<'_, '_, P>),
    ) -> bool {
        let Some(partition) = self.kind.partition_mut() else {
            return false;
        };
        ask(partition, &mut Context::new(&mut self.group, turn));
        self.settle(turn);
        true
    }

    /// Runs `ask` on the controller and processes Raft's outputs. Returns false if this is not the metadata group.
    pub fn with_controller<P>(
        &mut self,
        turn: &mut Turn<'_, P>,
        ask: impl FnOnce(&mut Controller, &mut Context<'_, '_, P>),
    ) -> bool {
        let Some(controller) = self.kind.controller_mut() else {
            return false;
        };
        ask(controller, &mut Context::new(&mut self.group, turn));
        self.settle(turn);
        true
    }

    /// Runs `tell` on the group's partition or controller, and processes any entries that it proposed.
    pub fn with_kind<P, R>(
        &mut self,
        turn: &mut Turn<'_, P>,
        tell: impl FnOnce(&mut GroupKind, &mut Context<'_, '_, P>) -> R,
    ) -> R {
        let told = tell(&mut self.kind, &mut Context::new(&mut self.group, turn));
        if !turn.outputs.is_empty() || self.group.has_unprocessed() {
            self.settle(turn);
        }
        told
    }

    /// Feeds Raft an input that carries no entries.
    pub fn step<P>(&mut self, input: Input<'_>, turn: &mut Turn<'_, P>) {
        if self.group.step(input, turn) {
            self.settle(turn);
        }
    }

    /// Handles a peer's Raft message and its entries. The transport has verified the sender and the checksums.
    pub fn message<P>(
        &mut self,
        from: NodeId,
        message: Message,
        entries: ReceivedEntries,
        payload: Option<P>,
        turn: &mut Turn<'_, P>,
    ) {
        if self.group.is_from_later_epoch(message.term()) || self.group.was_recovered_without(from)
        {
            return;
        }

        let belongs = entries.iter().all(|entry| self.kind.accepts(&entry.body));
        let foreign = ShardAlarm::Unexpected(
            "another broker sent a log entry of a type that is not valid in this replica's log",
        );
        let checked = if belongs {
            self.group.check_entries(&entries, payload.is_some())
        } else {
            Err(foreign)
        };
        if let Err(alarm) = checked {
            Context::new(&mut self.group, turn).alarm(alarm);
            return;
        }

        if self.group.message(from, message, &entries, turn) {
            let mut received = payload
                .filter(|_| !entries.is_empty())
                .map(|payload| Received { entries, payload });
            self.process_outputs(&mut received, turn);
        }
    }

    /// Handles a non-Raft message from another replica.
    pub fn side_message<P>(
        &mut self,
        from: NodeId,
        message: SideMessage,
        payload: Option<P>,
        turn: &mut Turn<'_, P>,
    ) {
        match message {
            SideMessage::ReadIndex { ticket } => self.group.on_read_index(from, ticket, turn),
            SideMessage::HasReaders => self.group.on_follower_reads(turn.now.monotonic),
            SideMessage::ReadIndexReply { ticket, commit } => {
                self.group.on_read_index_reply(ticket, commit);
                self.group.on_majority_confirmed(ticket, turn);
            }
            SideMessage::FetchRange(range) => turn.effects.push(Effect::Repair {
                group: self.group.id,
                order: RepairOrder::Serve { to: from, range },
            }),
            SideMessage::Range(range) => self.group.on_range(range, payload, turn),
            SideMessage::Reopened
                if self.group.has_member(from) && turn.peers.reaches(from, self.group.id) =>
            {
                self.step(Input::PeerReset { node: from }, turn)
            }
            SideMessage::Reopened => {}
            SideMessage::Chunk(chunk) => self.group.on_chunk(from, chunk, payload, turn),
            SideMessage::Stored { chunk, bytes } => self.group.on_stored(from, chunk, bytes),
            SideMessage::Install { term, range } => {
                if let Some(manifest) =
                    payload.filter(|_| self.group.may_install(from, term, range))
                {
                    self.with_kind(turn, GroupKind::answer_readers);
                    self.with_kind(turn, GroupKind::refuse_all);
                    self.group.install(range, manifest, turn);
                }
            }
        }
    }

    /// Steps down as the leader, without choosing a successor.
    pub fn resign<P>(&mut self, turn: &mut Turn<'_, P>) {
        self.group.resign(turn);
        self.settle(turn);
    }

    /// Returns the partition's preferred leader, if this replica is the leader but another replica is the preferred
    /// one. The metadata group has no preferred leader.
    pub fn displaced_leader(&self) -> Option<NodeId> {
        match self.kind {
            GroupKind::Partition(_) => self.group.displaced_leader(),
            GroupKind::Controller(_) => None,
        }
    }

    /// Starts a leadership transfer, and returns whether one is in progress.
    pub fn hand_over<P>(&mut self, to: Option<NodeId>, turn: &mut Turn<'_, P>) -> bool {
        if self.group.leading.is_none() {
            return false;
        }

        let to = to.or_else(|| self.serving_successor(turn.peers));
        self.step(Input::Transfer { to }, turn);
        self.group.is_transferring()
    }

    /// Chooses an in-sync follower whose state machine runs, if another follower's machine is stopped. Raft compares
    /// only logs, so it could choose the stopped one.
    fn serving_successor(&self, peers: &Peers) -> Option<NodeId> {
        let status = self.group.status()?;
        let followers = status.voting_followers();
        let is_stopped = |node: NodeId| peers.is_machine_stopped(node, self.group.id);
        if !followers.iter().any(|follower| is_stopped(follower.node)) {
            return None;
        }

        followers
            .iter()
            .filter(|follower| follower.alive && !self.group.is_witness(follower.node))
            .filter(|follower| {
                follower.matched >= status.commit || self.kind.is_in_sync(follower.node)
            })
            .filter(|follower| !is_stopped(follower.node))
            .max_by_key(|follower| {
                (
                    peers.can_lead(follower.node, self.group.id),
                    follower.matched,
                )
            })
            .map(|follower| follower.node)
    }

    /// Finishes a batch of events: advances reassignments, reads and the copying of segment files, and sends the
    /// accumulated messages.
    pub fn end_turn<P>(&mut self, turn: &mut Turn<'_, P>) {
        self.group.follow_recovery(turn);
        if let GroupKind::Partition(partition) = &self.kind {
            let place = (partition.topic, partition.index);
            self.group
                .request_verification(place, &partition.settings, turn);
        }

        // The shard updates the metadata group's desired members only after this call. Without this check:
        // 1. A broker restarts with an old commit index, and so with an old list of voters.
        // 2. It is elected, and commits the rest of its log in one turn.
        // 3. In that turn, it starts to change the voters back to the old list.
        let is_outdated = self
            .kind
            .image()
            .is_some_and(|image| self.group.wants_outdated_members(image));

        if !is_outdated
            && let Some((voters, term, assignment_epoch)) = self.group.pursue_membership(turn)
            && let Some((id, index)) = self.kind.partition()
        {
            let report = ControllerCommand::SettlePartition {
                id,
                index,
                voters,
                term,
                end: self.group.tail.end_offset(),
                assignment_epoch,
            };
            turn.effects.push(Effect::Report(Box::new(report)));
        }

        self.group.confirm_reads(turn);
        self.group.flush(turn);
        self.pace(turn);
        self.ship(turn);
        self.settle(turn);
        self.group.answer_reads(turn);
        self.with_kind(turn, GroupKind::end_turn);

        if let Some(assignment_epoch) = self.group.take_corruption_report()
            && let Some((id, index)) = self.kind.partition()
        {
            let report = RebuildStep {
                id,
                index,
                node: self.group.node,
                assignment_epoch,
                fate: ReplicaFate::Damaged,
            };

            turn.effects
                .push(Effect::Report(Box::new(ControllerCommand::ReportReplica(
                    report,
                ))));
        }
    }

    /// Throttles this leader's replication to lagging followers. Followers that are being sent whole segment files get
    /// no single entries, and the others are subject to a rate limit that protects the commit latency.
    fn pace<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(status) = self.group.status().filter(|status| status.leads()) else {
            return;
        };

        if let Some(partition) = self.kind.partition_mut() {
            partition.update_pacer(turn.pacer, &status, turn.now.monotonic);
        }
        if turn.outputs.is_empty() {
            return;
        }

        let mut outputs = core::mem::take(turn.outputs);
        let mut held = Vec::new();
        outputs.retain_mut(|output| {
            let Output::Replicate {
                to,
                term,
                from,
                up_to,
                ref mut bytes_max,
                ..
            } = *output
            else {
                return true;
            };

            let granted = if from == up_to {
                Some(0)
            } else {
                self.grant(to, from, turn)
            };

            match granted {
                Some(granted) => *bytes_max = granted.min(*bytes_max),
                None => held.push(Replicated {
                    to,
                    term,
                    from,
                    up_to: from,
                    bytes: 0,
                    outcome: ReplicateOutcome::Busy,
                }),
            }

            granted.is_some()
        });

        *turn.outputs = outputs;
        for replicated in held {
            self.group.step(Input::Replicated(replicated), turn);
        }
    }

    /// Returns how many bytes of entries may be sent to a follower now, or `None` if it must wait.
    fn grant<P>(&mut self, to: NodeId, from: Index, turn: &mut Turn<'_, P>) -> Option<u64> {
        let compacted = self.kind.compacted_through();
        let may_send = |partition: &mut Partition| {
            partition.may_send(to, from, &mut Context::new(&mut self.group, turn))
        };
        if !self.kind.partition_mut().is_none_or(may_send) || self.group.ships(to, from, compacted)
        {
            None
        } else if self.is_paced(to) {
            turn.pacer.grant(turn.now.monotonic)
        } else {
            Some(u64::MAX)
        }
    }

    fn is_paced(&self, node: NodeId) -> bool {
        matches!((&self.kind, self.group.status()), (GroupKind::Partition(partition), Some(status)) if partition.is_paced(node, &status))
    }

    fn ship<P>(&mut self, turn: &mut Turn<'_, P>) {
        if self.group.shipment_targets().next().is_none() {
            return;
        }

        let paced: Vec<NodeId> = self
            .group
            .shipment_targets()
            .filter(|node| self.is_paced(*node))
            .collect();
        let compacted = self.kind.compacted_through();
        for (to, bytes) in self.group.ship(&paced, compacted, turn) {
            if let Some(partition) = self.kind.partition_mut() {
                partition.catch_up.sent(to, bytes, turn.now.monotonic);
            }
        }
    }

    /// Handles the executor's result of sending entries to a follower.
    pub fn replicated<P>(&mut self, replicated: Replicated, turn: &mut Turn<'_, P>) {
        if let (Some(partition), Some(status)) = (self.kind.partition_mut(), self.group.status())
            && partition.is_paced(replicated.to, &status)
            && replicated.bytes > 0
        {
            turn.pacer.spend(replicated.bytes);
            partition
                .catch_up
                .sent(replicated.to, replicated.bytes, turn.now.monotonic);
        }
        self.step(Input::Replicated(replicated), turn);
    }

    /// Runs Raft's timers and the repair timers, and answers expired requests.
    pub fn tick<P>(&mut self, turn: &mut Turn<'_, P>) {
        self.step(Input::Tick, turn);
        self.group.announce_step_down(turn);
        self.group.tick_repair(turn);

        self.with_kind(turn, GroupKind::tick);
    }

    /// Returns when this replica next needs a tick.
    pub fn deadline(&self) -> Option<Monotonic> {
        earliest([self.group.deadline(), self.kind.deadline(&self.group)])
    }

    /// Describes the replica for operators.
    pub fn describe(&self) -> ReplicaDescription {
        self.kind.describe(&self.group)
    }

    /// Processes stored log entries in order while the replica starts. Entries through `commit_hint`, an index that is
    /// known to be committed, are applied immediately.
    pub fn replay<P>(&mut self, entries: &[EntryInfo], commit_hint: Index, turn: &mut Turn<'_, P>) {
        for entry in entries {
            if !self.group.replaying(entry) {
                return;
            }

            if entry.header.id.index <= commit_hint {
                self.group.tail.skip_to(&entry.header);
            }

            if let Err(error) = self.group.tail.push(entry) {
                self.fail(error.into(), turn);
                return;
            }

            self.notify_appended();
            self.apply(commit_hint, turn);
        }
    }

    /// Starts taking part in Raft, once the replica has processed all stored entries of its log.
    pub fn opened<P>(&mut self, found: OpenedGroup, turn: &mut Turn<'_, P>) {
        let memberships = match self.group.replayed(&found) {
            Ok(memberships) => memberships,
            Err(ReplayError::Closed) => return,
            Err(ReplayError::Twice) => {
                let alarm = ShardAlarm::Unexpected(
                    "a running replica was told to start a second time, and \
                    ignored that",
                );
                Context::new(&mut self.group, turn).alarm(alarm);
                return;
            }
            Err(ReplayError::Wrong(why)) => {
                self.close(FailureCause::Other, why, turn);
                return;
            }
        };

        // The hint may be beyond the end of a log that lost its tail. It is never below the applied index.
        let commit_hint = found.commit_hint.min(found.last.index);
        self.apply(commit_hint, turn);
        self.group.open(found, memberships, commit_hint, turn);
        self.with_kind(turn, GroupKind::opened);

        let own = self.group.node;
        let group = self.group.id;
        let peers = turn.peers;
        let reached = |node: &NodeId| *node != own && peers.reaches(*node, group);
        for node in peers.alive().iter().copied().filter(reached) {
            self.step(Input::PeerUp { node }, turn);
        }
    }

    /// Handles the completed removal of old segments, after which the log begins at `start`.
    pub fn trimmed<P>(&mut self, start: LogStart, turn: &mut Turn<'_, P>) {
        self.group.tail.trimmed(start);
        self.step(Input::Trimmed { start }, turn);
        self.with_kind(turn, GroupKind::trimmed);
    }

    /// Forgets the entries after `last`, which could not be written to disk. The log now ends at `next_offset`.
    pub fn append_failed<P>(&mut self, last: EntryId, next_offset: Offset, turn: &mut Turn<'_, P>) {
        if self.group.status().is_none() {
            return;
        }
        for entry in self.group.roll_back(last, next_offset) {
            self.kind.dropped(&entry);
        }
        self.kind
            .refused_by_disk(last.index.next(), &mut Context::new(&mut self.group, turn));
        self.step(Input::AppendFailed { last }, turn);
    }

    /// Takes the replica offline after a storage error or a broken invariant.
    pub fn close<P>(&mut self, cause: FailureCause, reason: &str, turn: &mut Turn<'_, P>) {
        if self.group.is_closed() {
            return;
        }
        let led = self.group.leading;
        self.stop_leading(None, turn);
        self.kind
            .refuse_all(&mut Context::new(&mut self.group, turn));
        self.group.close(cause, reason, led, turn);
    }

    fn fail<P>(&mut self, alarm: ShardAlarm, turn: &mut Turn<'_, P>) {
        let reason = alloc::format!("{alarm}");
        let is_lost = matches!(alarm, ShardAlarm::Raft(Alarm::Lost { .. }));
        let cause = if is_lost {
            FailureCause::Damage
        } else {
            FailureCause::Other
        };
        Context::new(&mut self.group, turn).alarm(alarm);
        self.close(cause, &reason, turn);
    }

    /// Processes Raft's outputs and new entries, if there are any, and acknowledges the writes that are now durable enough.
    #[inline]
    fn settle<P>(&mut self, turn: &mut Turn<'_, P>) {
        if turn.outputs.is_empty() && !self.group.has_unprocessed() {
            self.kind.settled(&mut Context::new(&mut self.group, turn));
        } else {
            self.process_outputs(&mut None, turn);
        }
    }

    /// Processes Raft's outputs and notifies the partition or controller, until no output is left. `received` holds the
    /// entries of the message that caused them.
    fn process_outputs<P>(&mut self, received: &mut Option<Received<P>>, turn: &mut Turn<'_, P>) {
        loop {
            self.notify_appended();
            if let Some(alarm) = self.group.take_failure() {
                self.fail(alarm, turn);
            }

            let mut outputs = core::mem::take(turn.outputs);
            let mut is_elected = false;
            for output in outputs.drain(..) {
                if self.group.is_closed() {
                    break;
                }
                is_elected |= self.carry_out(output, received, turn);
            }

            // Put the buffer back, to reuse its capacity.
            core::mem::swap(&mut outputs, turn.outputs);
            if !outputs.is_empty() {
                turn.outputs.append(&mut outputs);
            }
            self.kind.settled(&mut Context::new(&mut self.group, turn));
            if is_elected {
                self.kind.elected(&mut Context::new(&mut self.group, turn));
            }

            if turn.outputs.is_empty() && !self.group.has_unprocessed() {
                return;
            }
        }
    }

    /// Carries out one output, and returns whether it made this replica the leader.
    fn carry_out<P>(
        &mut self,
        output: Output,
        received: &mut Option<Received<P>>,
        turn: &mut Turn<'_, P>,
    ) -> bool {
        let news = self.group.carry_out(output, received, turn);
        self.notify_appended();
        match news {
            KindNotice::None => {}
            KindNotice::Dropped(entries) => {
                entries.iter().for_each(|entry| self.kind.dropped(entry))
            }
            KindNotice::Reset(start, membership) => self.reset(start, membership, turn),
            KindNotice::Committed(through) => {
                self.apply(through, turn);
                self.kind
                    .commit_moved(&mut Context::new(&mut self.group, turn));
            }
            KindNotice::Received(through) => self.kind.received(through),
            KindNotice::Confirmed(through) => {
                self.kind
                    .confirmed(through, &mut Context::new(&mut self.group, turn));
            }
            KindNotice::Leadership { leader, leads } => {
                self.stop_leading(leader, turn);
                self.group.leading = leads;
                if leads.is_some() {
                    self.kind.leads(&self.group.tail);
                    return true;
                }
            }
            KindNotice::Failed(alarm) => self.fail(alarm, turn),
        }

        false
    }

    /// Passes the newly appended entries to the partition or controller.
    #[inline]
    fn notify_appended(&mut self) {
        if !self.group.tail.has_unseen() {
            return;
        }

        for entry in self.group.tail.take_unseen() {
            self.kind.appended(entry);
        }
    }

    /// Applies the pending entries through the committed index `through`.
    fn apply<P>(&mut self, through: Index, turn: &mut Turn<'_, P>) {
        while let Some(entry) = self.group.tail.pop_committed(through) {
            self.kind
                .committed(&entry, &mut Context::new(&mut self.group, turn));
        }
    }

    fn reset<P>(
        &mut self,
        start: LogStart,
        membership: Option<Box<Membership>>,
        turn: &mut Turn<'_, P>,
    ) {
        let applied = self.group.tail.applied();
        for entry in self.group.reset(start, membership, turn) {
            self.kind.dropped(&entry);
        }
        self.kind.reset(start, applied);
    }

    /// Fails the requests that need a leader, if this replica was leading.
    fn stop_leading<P>(&mut self, leader: Option<NodeId>, turn: &mut Turn<'_, P>) {
        if self.group.leading.take().is_some() {
            self.kind
                .follows(leader, &mut Context::new(&mut self.group, turn));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{ShardConfig, Timings};
    use crate::group::WriteAdmission;
    use crate::peers::Peers;
    use crate::topic_configs::Settings;
    use crate::types::Precondition;
    use crate::types::{
        ControllerCommand, ControllerError, DiskSpace, Durability, Effect, LogConfig, ProduceError,
        ProduceRequest, Reply, RequestId,
    };
    use alloc::boxed::Box;
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use alloc::vec::Vec;
    use raftline_proto::entry::BatchInfo;
    use raftline_proto::ids::{GroupId, HardState, PartitionIndex, Term, TopicId};
    use raftline_proto::time::{Now, Timestamp};
    use raftline_proto::transactions::BatchRole;

    const NODE: NodeId = NodeId(1);
    const REQUEST: RequestId = RequestId(1);

    /// Runs `act` on the newly elected leader of a single-replica group. The replica's own record of the log's end is
    /// made to disagree with Raft's, so any proposal takes the replica offline. Returns the replica and the effects.
    fn with_diverged_tail(
        id: GroupId,
        kind: GroupKind,
        act: impl FnOnce(&mut Replica, &mut Turn<'_, ()>),
    ) -> (Replica, Vec<Effect<()>>) {
        let config = ShardConfig::alone(NODE);
        let peers = Peers::new(NODE);
        let mut outputs = Vec::new();
        let mut effects = Vec::new();
        let mut turn = Turn {
            now: Now::default(),
            config: &config,
            admission: WriteAdmission {
                disk: DiskSpace::Enough,
                draining: false,
                has_too_many_producers: false,
                feature_level: crate::limits::FEATURE_LEVEL_MAX,
                has_stale_metadata: false,
                may_clean_up: true,
            },
            peers: &peers,
            outputs: &mut outputs,
            effects: &mut effects,
            pacer: &mut crate::pacer::Pacer::default(),
        };

        let log_config = LogConfig {
            segment_bytes: 4096,
            segment_ms: 1000,
            checks_headers: true,
        };
        let mut replica = Replica {
            group: Group::new(id, NODE, vec![NODE], log_config),
            kind,
        };
        replica.opened(OpenedGroup::default(), &mut turn);
        replica.step(Input::Tick, &mut turn);

        let hard_state = HardState {
            term: Term(1),
            voted_for: Some(NODE),
            ..HardState::default()
        };
        replica.step(Input::HardStateDurable { hard_state }, &mut turn);
        assert_eq!(replica.group.leading, Some(Term(1)));

        let start = LogStart {
            previous: EntryId::new(Term(1), Index(10)),
            offset: Offset::ZERO,
        };
        replica.group.tail.begin(start);
        turn.effects.clear();
        act(&mut replica, &mut turn);
        assert!(replica.group.is_closed());
        assert!(
            !effects
                .iter()
                .any(|effect| matches!(effect, Effect::Append { .. })),
            "{effects:?}"
        );

        (replica, effects)
    }

    fn replies(effects: &[Effect<()>]) -> Vec<&Reply> {
        let reply = |effect| {
            let &Effect::Reply {
                request: REQUEST,
                ref reply,
            } = effect
            else {
                return None;
            };
            Some(reply)
        };

        effects.iter().filter_map(reply).collect()
    }

    /// The produce request must get an error that lets the client retry on another broker, because nothing was written.
    #[test]
    fn a_produce_that_closes_the_group_is_answered() {
        for durability in [
            Durability::Quorum,
            Durability::Memory,
            Durability::Leader,
            Durability::None,
        ] {
            let batch = BatchInfo {
                batch_bytes: 100,
                record_count: 1,
                base_timestamp: Timestamp(0),
                max_timestamp: Timestamp(0),
                producer: None,
                role: BatchRole::Plain,
            };

            let deadline = Monotonic(1_000_000);
            let request = REQUEST;
            let group = GroupId(1);
            let in_term = None;
            let produce = ProduceRequest {
                request,
                group,
                batch,
                durability,
                in_term,
                deadline,
                precondition: Precondition::None,
            };

            let settings = Settings::of(&BTreeMap::new());
            let partition = Partition::new(TopicId(1), PartitionIndex(0), settings);
            let (_, effects) = with_diverged_tail(
                group,
                GroupKind::Partition(Box::new(partition)),
                |replica, turn| {
                    replica.with_partition(turn, |partition, context| {
                        partition.produce(produce, (), context)
                    });
                },
            );

            let refused = ProduceError::NotLeader {
                leader: None,
                term: Term(1),
            };
            assert_eq!(
                replies(&effects),
                [&Reply::Produced(Err(refused))],
                "{durability:?}"
            );
        }
    }

    #[test]
    fn a_command_that_closes_the_group_is_answered() {
        let kind = GroupKind::Controller(Box::default());
        let (replica, effects) = with_diverged_tail(GroupId::METADATA, kind, |replica, turn| {
            replica.with_controller(turn, |controller, context| {
                let command = ControllerCommand::AllocateProducerIds;
                controller.handle_command(REQUEST, &command, Monotonic(1_000_000), context);
            });
        });

        let refused = ControllerError::NotLeader { leader: None };
        assert_eq!(replies(&effects), [&Reply::Controller(Err(refused))]);
        assert_eq!(
            replica.deadline(),
            Some(Monotonic::ZERO + Timings::default().election_min)
        );
    }
}
