//! Consumer group members that behave like those of client libraries. They join, accept an assignment, resume from the
//! committed offsets, and commit their progress. Each uses either the classic protocol or KIP-848.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, CommitOffset, ConsumerHeartbeat, GroupError, GroupProtocol, GroupRequest,
    GroupResponse, Heartbeat, JoinGroup, Joined, LeaveGroup, LeavingMember, MemberIdRule,
    OffsetCommit, OffsetFetch, SyncGroup, TopicPartition,
};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::plan::Grouping;
use crate::random::Odds;

/// The rebalance mechanism that a member uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The classic protocol, in which one member leads the group and computes the assignment.
    Classic,
    /// The coordinator computes the assignment (KIP-848).
    Consumer,
}

/// A client in a consumer group that subscribes to one topic.
#[derive(Debug)]
pub struct Member {
    protocol: Protocol,
    grouping: Grouping,
    name: u64,
    /// The number of times that this member has started.
    lives: u64,
    id: String,
    /// The member epoch or the group's generation, or `None` while it is not in the group.
    epoch: Option<i32>,
    held: BTreeSet<i32>,
    /// An assignment that was received but not yet applied.
    pending_assignment: Option<BTreeSet<i32>>,
    /// The read position in each assigned partition.
    positions: BTreeMap<i32, i64>,
    /// True if the next heartbeat must carry the member's full state, because the member does not know what the
    /// coordinator has received.
    needs_full_heartbeat: bool,
    /// True if the next heartbeat must report the owned partitions, because an assignment was applied.
    reports: bool,
    /// The assignments that the member will send in its next SyncGroup request, if one is due.
    sync: Option<Vec<(String, Vec<u8>)>>,
    coordinator: Option<NodeId>,
    in_flight: Option<PendingGroupRequest>,
    next_tag: u64,
    act_at: Monotonic,
    /// The number of successful responses since the faults stopped.
    successes: u32,
    is_done: bool,
}

/// The request that is in flight, and its deadline.
#[derive(Clone, Copy, Debug)]
struct PendingGroupRequest {
    tag: u64,
    until: Monotonic,
}

impl Member {
    /// Creates member number `name`, which joins at `now`.
    #[must_use]
    pub fn new(protocol: Protocol, grouping: Grouping, name: u64, now: Monotonic) -> Self {
        let mut member = Self {
            protocol,
            grouping,
            name,
            lives: 0,
            id: String::new(),
            epoch: None,
            held: BTreeSet::new(),
            pending_assignment: None,
            positions: BTreeMap::new(),
            needs_full_heartbeat: true,
            reports: false,
            sync: None,
            coordinator: None,
            in_flight: None,
            next_tag: 0,
            act_at: now,
            successes: 0,
            is_done: false,
        };

        member.restart();
        member
    }

    /// Returns whether the member has finished: it received successful responses after the faults stopped, and then
    /// left the group.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Formats the member's state for a failure report.
    #[must_use]
    pub fn describe(&self) -> String {
        let id = &self.id;
        let epoch = self.epoch;
        let held = &self.held;
        format!(
            "member {id} of {} has epoch {epoch:?} and partitions {held:?}",
            self.group()
        )
    }

    fn group(&self) -> String {
        format!("{:?}", self.protocol).to_lowercase()
    }

    /// Simulates a restart of the consumer's process. It forgets its membership without sending a request to leave the
    /// group.
    fn restart(&mut self) {
        self.lives += 1;
        self.id = match self.protocol {
            Protocol::Classic => String::new(),
            Protocol::Consumer => format!("member-{}-{}", self.name, self.lives),
        };
        self.reset_membership();
    }

    fn reset_membership(&mut self) {
        self.epoch = None;
        self.held.clear();
        self.positions.clear();
        self.pending_assignment = None;
        self.sync = None;
        self.needs_full_heartbeat = true;
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.is_done {
            return;
        }

        if self
            .in_flight
            .is_some_and(|under_way| under_way.until <= around.now)
        {
            self.in_flight = None;
            self.coordinator = None;
            self.discard_uncertain_state();
        }

        if self.in_flight.is_none() && self.act_at <= around.now {
            if !around.faults_ended && around.rng.hit(Odds::percent(1)) {
                self.restart();
            }

            let patience = around.timeout + self.extra_timeout();
            let request = self.request(around);
            let to = around.node_or_any(self.coordinator);
            self.coordinator = Some(to);
            self.next_tag += 1;

            let until = around.now + patience;
            self.in_flight = Some(PendingGroupRequest {
                tag: self.next_tag,
                until,
            });

            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask: Request::Group(Box::new(request)),
            });
        }

        output.wake_at(
            self.in_flight
                .map_or(self.act_at, |under_way| under_way.until),
        );
    }

    /// Returns the time to add to the request timeout for a request that the coordinator holds until all members have
    /// joined or expired.
    fn extra_timeout(&self) -> Duration {
        match self.protocol {
            Protocol::Classic if self.epoch.is_none() || self.sync.is_some() => {
                self.grouping.session * 2
            }
            Protocol::Classic | Protocol::Consumer => Duration::ZERO,
        }
    }

    /// Discards the member's state that may be wrong because a response was lost.
    fn discard_uncertain_state(&mut self) {
        self.pending_assignment = None;
        self.needs_full_heartbeat = true;
        if self.sync.is_some() {
            self.reset_membership();
        }
    }

    fn request(&mut self, around: &mut ClientEnv<'_>) -> GroupRequest {
        if let Some(told) = self.pending_assignment.take() {
            self.positions
                .retain(|partition, _| told.contains(partition));
            self.held = told;
            self.reports = true;
        }

        let Some(epoch) = self.epoch else {
            return self.join(around);
        };

        if let Some(assignments) = self.sync.clone() {
            return GroupRequest::Sync(SyncGroup {
                group: self.group(),
                member_id: self.id.clone(),
                instance_id: None,
                generation: epoch,
                protocol_type: None,
                protocol: None,
                assignments,
            });
        }

        if around.faults_ended && self.successes >= SUCCESSES_TO_FINISH {
            return self.leave();
        }

        let unread = self
            .held
            .iter()
            .find(|partition| !self.positions.contains_key(partition))
            .copied();

        match unread {
            Some(partition) => self.fetch(epoch, partition),
            None if around.rng.coin() => self
                .commit(epoch, around)
                .unwrap_or_else(|| self.heartbeat(epoch)),
            None => self.heartbeat(epoch),
        }
    }

    fn join(&mut self, around: &mut ClientEnv<'_>) -> GroupRequest {
        let millis = |span: Duration| i32::try_from(span.as_millis()).expect("a short time");
        match self.protocol {
            Protocol::Consumer => self.heartbeat(0),
            Protocol::Classic => GroupRequest::Join(JoinGroup {
                group: self.group(),
                member_id: self.id.clone(),
                instance_id: None,
                client_id: format!("client-{}", self.name),
                client_host: "/10.0.0.9".to_owned(),
                session_timeout_ms: millis(self.grouping.session),
                rebalance_timeout_ms: millis(self.grouping.session),
                protocol_type: "consumer".to_owned(),
                protocols: vec![GroupProtocol {
                    name: "range".to_owned(),
                    metadata: vec![0; 10],
                }],
                member_id_rule: MemberIdRule::Required,
                can_skip_assignment: false,
                fresh_id: u128::from(around.rng.any()),
            }),
        }
    }

    fn heartbeat(&mut self, epoch: i32) -> GroupRequest {
        let group = self.group();
        let member_id = self.id.clone();
        if self.protocol == Protocol::Classic {
            let instance_id = None;
            let generation = epoch;
            return GroupRequest::Heartbeat(Heartbeat {
                group,
                member_id,
                instance_id,
                generation,
            });
        }

        let says_all = std::mem::take(&mut self.needs_full_heartbeat) || epoch == 0;
        let reports = std::mem::take(&mut self.reports) || says_all;
        let owned = (!self.held.is_empty()).then(|| (TOPIC.to_owned(), self.held.clone()));
        let rebalance_ms = i32::try_from(self.grouping.session.as_millis()).expect("a short time");

        GroupRequest::ConsumerHeartbeat(ConsumerHeartbeat {
            group,
            member_id,
            member_epoch: epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: if says_all { rebalance_ms } else { -1 },
            subscribed_topics: says_all.then(|| vec![TOPIC.to_owned()]),
            subscribed_regex: None,
            topic_filter: None,
            server_assignor: None,
            owned: reports.then(|| owned.into_iter().collect::<Assignment>()),
            client_id: format!("client-{}", self.name),
            client_host: "/10.0.0.9".to_owned(),
            fresh_id: 0,
        })
    }

    fn leave(&mut self) -> GroupRequest {
        if self.protocol == Protocol::Consumer {
            self.held.clear();
            return self.heartbeat(-1);
        }

        let members = vec![LeavingMember {
            member_id: self.id.clone(),
            instance_id: None,
        }];

        GroupRequest::Leave(LeaveGroup {
            group: self.group(),
            members,
        })
    }

    fn fetch(&self, epoch: i32, partition: i32) -> GroupRequest {
        let is_checked = self.protocol == Protocol::Consumer;
        GroupRequest::OffsetFetch(OffsetFetch {
            group: self.group(),
            member_id: is_checked.then(|| self.id.clone()),
            member_epoch: if is_checked { epoch } else { -1 },
            partitions: Some(vec![TopicPartition {
                topic: TOPIC.to_owned(),
                partition,
            }]),
            require_stable: false,
        })
    }

    /// Advances the position in a random partition, and builds the request that commits it.
    fn commit(&mut self, epoch: i32, around: &mut ClientEnv<'_>) -> Option<GroupRequest> {
        let partitions: Vec<i32> = self.positions.keys().copied().collect();
        let partition = *around.rng.pick(&partitions)?;
        let position = self.positions.get_mut(&partition)?;
        *position += i64::from(around.rng.coin()) + 1;
        if let Some(ends) = &around.group_ends {
            let end = ends.get(usize::try_from(partition).ok()?)?;
            *position = (*position).min(*end);
        }

        let commit = CommitOffset {
            topic_partition: TopicPartition {
                topic: TOPIC.to_owned(),
                partition,
            },
            offset: *position,
            leader_epoch: -1,
            metadata: String::new(),
        };

        Some(GroupRequest::OffsetCommit(OffsetCommit {
            group: self.group(),
            member_id: self.id.clone(),
            instance_id: None,
            generation: epoch,
            retention_ms: None,
            offsets: vec![commit],
        }))
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        answer: Option<Answer>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if self.in_flight.is_none_or(|under_way| under_way.tag != tag) {
            return;
        }

        self.in_flight = None;
        self.act_at = around.now + around.rng.around(self.grouping.heartbeats);
        match answer {
            Some(Ok(response)) => {
                self.successes += u32::from(around.faults_ended);
                self.take(response, around);
            }
            Some(Err(error)) => self.on_error(error, around, output),
            None => {
                self.coordinator = None;
                self.discard_uncertain_state();
            }
        }

        if !self.is_done {
            output.wake_at(self.act_at);
        }
    }

    fn take(&mut self, response: GroupResponse, around: &ClientEnv<'_>) {
        match response {
            GroupResponse::ConsumerHeartbeat(answer) => {
                if answer.member_epoch < 0 {
                    self.is_done = true;
                    return;
                }
                self.epoch = Some(answer.member_epoch);
                if let Some(assignment) = answer.assignment {
                    self.pending_assignment =
                        Some(assignment.get(TOPIC).cloned().unwrap_or_default());
                }
            }
            GroupResponse::Joined(joined) => {
                self.epoch = Some(joined.generation);
                self.sync = Some(self.assign(&joined));
                self.act_at = around.now;
            }
            GroupResponse::Synced(synced) => {
                self.sync = None;
                self.held = synced
                    .assignment
                    .iter()
                    .map(|partition| i32::from(*partition))
                    .collect();
                self.positions.clear();
            }
            GroupResponse::Offsets(offsets) => {
                let found = offsets
                    .iter()
                    .map(|found| (found.topic_partition.partition, found.offset.max(0)));
                self.positions.extend(found);
            }
            GroupResponse::Left(_) => self.is_done = true,
            GroupResponse::Partitions(outcomes) => {
                if outcomes.iter().any(|outcome| outcome.error.is_some()) {
                    self.discard_uncertain_state();
                }
            }
            GroupResponse::Done
            | GroupResponse::Described(_)
            | GroupResponse::Listed(_)
            | GroupResponse::PendingProducers(_)
            | GroupResponse::ConsumerDescribed(_) => {}
        }
    }

    /// Assigns each partition to one member if this member is the leader. Otherwise returns an empty list.
    fn assign(&self, joined: &Joined) -> Vec<(String, Vec<u8>)> {
        let members = if joined.leader == self.id {
            &joined.members[..]
        } else {
            &[]
        };
        let part = |nth: usize| {
            let own = (0..self.grouping.partitions)
                .filter(|partition| *partition as usize % members.len() == nth);
            own.map(|partition| u8::try_from(partition).expect("few partitions"))
                .collect()
        };

        members
            .iter()
            .enumerate()
            .map(|(nth, member)| (member.member_id.clone(), part(nth)))
            .collect()
    }

    fn on_error(
        &mut self,
        error: GroupError,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        match error {
            GroupError::MemberIdRequired { member_id } => {
                self.id = member_id;
                self.act_at = around.now;
            }
            GroupError::NotCoordinator => {
                self.coordinator = None;
                self.act_at = around.backoff();
                self.discard_uncertain_state();
            }
            GroupError::CoordinatorNotAvailable | GroupError::CoordinatorLoadInProgress => {
                self.discard_uncertain_state()
            }
            // The member must send its full state first.
            GroupError::StaleMemberEpoch => self.needs_full_heartbeat = true,
            GroupError::UnknownMemberId
            | GroupError::FencedMemberEpoch
            | GroupError::IllegalGeneration
            | GroupError::RebalanceInProgress => {
                if error == GroupError::UnknownMemberId && self.protocol == Protocol::Classic {
                    self.id.clear();
                }
                self.reset_membership();
            }
            _ => output.violation = Some(format!("{} is told: {error}", self.describe())),
        }
    }
}

/// The topic to which all members subscribe.
pub const TOPIC: &str = "topic-1";

/// The number of successful responses that a member must receive after the faults stop, before it leaves its group.
const SUCCESSES_TO_FINISH: u32 = 6;
