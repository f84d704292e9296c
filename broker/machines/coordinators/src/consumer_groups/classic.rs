//! A group that uses the classic protocol, as held in memory by its coordinator.
//!
//! Members, sessions and a rebalance in progress are not replicated. The group is written to the log with its
//! *assignment*: the group leader's SyncGroup creates a record, and all SyncGroup responses wait for its commit. A
//! generation without an assignment is lost on failover, and its members must rejoin, as in Kafka.
//!
//! Suggested reading order: this file (the state), `join` (JoinGroup), `rebalance` (starting a generation), `sync`
//! (SyncGroup, Heartbeat, LeaveGroup), `view` (descriptions and checks), `convert` (migration to and from KIP-848).

mod convert;
mod join;
mod rebalance;
mod sync;
mod view;

pub(super) use convert::MigratedMember;

use super::record::{ClassicMemberValue, ClassicValue, GroupRecord};
use super::types::GroupProtocol;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::types::RequestId;

/// The members, generation and rebalance state of one classic group.
///
/// Invariant: between calls, the state is `Empty` exactly if there are no members.
#[derive(Debug)]
pub(super) struct ClassicGroup {
    id: String,
    state: ClassicState,
    generation: i32,
    /// The protocol type, such as `consumer`. `None` until the first member joins.
    protocol_type: Option<String>,
    /// The selected protocol. `None` unless the current generation has members.
    protocol: Option<String>,
    leader: Option<String>,
    members: BTreeMap<String, Member>,
    /// Member ids by instance id. Invariant: contains exactly the static members.
    instances: BTreeMap<String, String>,
    /// Member ids issued with `MEMBER_ID_REQUIRED` and not used yet, with the time at which each expires.
    pending: BTreeMap<String, Monotonic>,
    /// The time at which members that have not sent SyncGroup are removed.
    sync_deadline: Option<Monotonic>,
    /// Whether the log has a record of this group, committed or not.
    recorded: bool,
    state_timestamp: Timestamp,
}

/// Kafka's states of a classic group, except `Dead`: a dead group is removed from memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClassicState {
    Empty,
    /// The group is waiting for its members to send JoinGroup.
    PreparingRebalance(JoinPhase),
    /// All members have joined, and the group is waiting for the leader's assignment.
    CompletingRebalance(AssignmentProgress),
    /// The assignment is committed and available to all members.
    Stable,
}

/// The timing of the join phase of a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct JoinPhase {
    deadline: Monotonic,
    /// Set if the group was empty when this rebalance began. The rebalance then waits for more members to join
    /// (`group.initial.rebalance.delay.ms`).
    initial: Option<InitialDelay>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InitialDelay {
    /// The total time by which the initial rebalance delay may still be extended while members keep joining.
    remaining: Duration,
    /// Whether a member has joined since the initial rebalance delay was last started or extended.
    member_added: bool,
}

/// Whether the assignment from the group's leader is still awaited, or is being written to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AssignmentProgress {
    Awaited,
    /// The assignment is appended but not yet committed.
    Storing,
}

/// A member's settings from its last JoinGroup, its assignment, and its waiting requests.
#[derive(Debug)]
struct Member {
    instance_id: Option<String>,
    client_id: String,
    client_host: String,
    session_timeout: Duration,
    rebalance_timeout: Duration,
    protocols: Vec<GroupProtocol>,
    assignment: Vec<u8>,
    /// The time at which the member's session expires. `None` while the member waits for a JoinGroup or SyncGroup
    /// response, because the session does not run then. A new member's first JoinGroup is the exception, and has a
    /// deadline.
    session: Option<Monotonic>,
    joining: Option<RequestId>,
    syncing: Option<RequestId>,
    /// True until the member has become part of a generation. It cannot send heartbeats before that.
    is_new: bool,
    /// True if the member is in the current generation and has not sent SyncGroup yet.
    owes_sync: bool,
}

impl ClassicGroup {
    /// Creates a group with no members and no record.
    pub fn new(id: String, now: Timestamp) -> Self {
        Self {
            id,
            state: ClassicState::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            instances: BTreeMap::new(),
            pending: BTreeMap::new(),
            sync_deadline: None,
            recorded: false,
            state_timestamp: now,
        }
    }

    /// Restores a group from its record. All sessions restart at `now`.
    pub fn load(id: &str, value: &ClassicValue, now: Monotonic) -> Self {
        let mut group = Self::new(id.to_owned(), value.state_timestamp);
        group.generation = value.generation;
        group.protocol_type = Some(value.protocol_type.clone());
        group.protocol.clone_from(&value.protocol);
        group.leader.clone_from(&value.leader);
        group.recorded = true;

        let protocol = value.protocol.clone().unwrap_or_default();
        for member in &value.members {
            let session_timeout = Duration::from_millis(u64::from(member.session_timeout_ms));
            let subscription = GroupProtocol {
                name: protocol.clone(),
                metadata: member.subscription.clone(),
            };

            if let Some(instance_id) = &member.instance_id {
                group
                    .instances
                    .insert(instance_id.clone(), member.member_id.clone());
            }

            let loaded = Member {
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout,
                rebalance_timeout: Duration::from_millis(u64::from(member.rebalance_timeout_ms)),
                protocols: vec![subscription],
                assignment: member.assignment.clone(),
                session: Some(now + session_timeout),
                joining: None,
                syncing: None,
                is_new: false,
                owes_sync: false,
            };

            group.members.insert(member.member_id.clone(), loaded);
        }

        if !group.members.is_empty() {
            group.state = ClassicState::Stable;
        }
        group
    }

    /// Returns whether the group can be dropped from memory: it has no members, no issued but unused member ids, and no
    /// record in the log.
    pub fn is_forgettable(&self) -> bool {
        self.state == ClassicState::Empty && self.pending.is_empty() && !self.recorded
    }

    /// Returns whether the group has no members, and no member ids that were issued but not used yet.
    pub fn is_empty(&self) -> bool {
        self.state == ClassicState::Empty && self.pending.is_empty()
    }

    /// Returns whether the group has no members, so that it may be deleted or replaced by a KIP-848 group.
    pub fn is_deletable(&self) -> bool {
        self.state == ClassicState::Empty
    }

    /// Returns the tombstone that deletes the group's record, if it has one.
    pub fn tombstone(&self) -> Option<GroupRecord> {
        self.recorded.then(|| GroupRecord::Classic {
            group: self.id.clone(),
            value: None,
        })
    }

    /// Returns the time of the last state change, for offset retention. `None` if the group never had members.
    pub fn state_timestamp(&self) -> Option<Timestamp> {
        self.protocol_type.as_ref().map(|_| self.state_timestamp)
    }

    /// Returns the earliest time at which `tick` has work to do.
    pub fn deadline(&self) -> Option<Monotonic> {
        let joining = match self.state {
            ClassicState::PreparingRebalance(joining) => Some(joining.deadline),
            ClassicState::Empty | ClassicState::CompletingRebalance(_) | ClassicState::Stable => {
                None
            }
        };

        let sessions = self.members.values().filter_map(|member| member.session);
        sessions
            .chain(self.pending.values().copied())
            .chain(joining)
            .chain(self.sync_deadline)
            .min()
    }

    /// Removes and returns all waiting JoinGroup and SyncGroup requests. The caller must respond to them.
    pub fn take_waiting(&mut self) -> Vec<RequestId> {
        let waiting = |member: &mut Member| [member.joining.take(), member.syncing.take()];
        self.members
            .values_mut()
            .flat_map(waiting)
            .flatten()
            .collect()
    }

    /// Builds the group's record with the current assignments.
    fn record(&self) -> GroupRecord {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let member = |(member_id, member): (&String, &Member)| ClassicMemberValue {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            session_timeout_ms: millis(member.session_timeout),
            rebalance_timeout_ms: millis(member.rebalance_timeout),
            subscription: member.subscription(protocol).to_owned(),
            assignment: member.assignment.clone(),
        };

        let value = ClassicValue {
            generation: self.generation,
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_timestamp: self.state_timestamp,
            members: self.members.iter().map(member).collect(),
        };

        GroupRecord::Classic {
            group: self.id.clone(),
            value: Some(value),
        }
    }
}

impl Member {
    /// Returns the member's metadata for `protocol`, or an empty slice if it does not offer that protocol.
    fn subscription(&self, protocol: &str) -> &[u8] {
        let found = self
            .protocols
            .iter()
            .find(|offered| offered.name == protocol);
        found.map_or(&[], |offered| offered.metadata.as_slice())
    }

    /// Returns an upper bound on the member's size in the group's record, excluding its assignment.
    fn bytes(&self) -> usize {
        let names = [
            Some(&self.client_id),
            Some(&self.client_host),
            self.instance_id.as_ref(),
        ];
        member_bytes(names, &self.protocols)
    }

    /// Restarts the session timeout, unless one of the member's requests is waiting.
    fn renew_session(&mut self, now: Monotonic) {
        if self.joining.is_none() && self.syncing.is_none() {
            self.session = Some(now + self.session_timeout);
        }
    }
}

/// Returns an upper bound on a member's size in the group's record. `names` are the client id, host and instance id.
/// Their lengths count twice, because the member id repeats the client id or the instance id.
fn member_bytes(names: [Option<&String>; 3], protocols: &[GroupProtocol]) -> usize {
    let names: usize = names.into_iter().flatten().map(String::len).sum();
    let said: usize = protocols
        .iter()
        .map(|protocol| protocol.name.len() + protocol.metadata.len())
        .sum();
    2 * names + said + MEMBER_BYTES_MIN
}

/// A member's fixed overhead: size prefixes, timeouts, and the UUID in its id.
const MEMBER_BYTES_MIN: usize = 64;

fn millis(span: Duration) -> u32 {
    u32::try_from(span.as_millis()).unwrap_or(u32::MAX)
}
