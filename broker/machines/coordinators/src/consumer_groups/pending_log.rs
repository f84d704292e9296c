//! Tracks the leader's uncommitted records, and the responses that wait for their commit.
//!
//! A position counts the records appended since this leadership began. Records are applied in append order, so one
//! comparison shows whether everything up to a position is committed.

use super::committed_offsets::CommittedOffsets;
use super::limits::GroupsConfig;
use super::pending_offsets::PendingOffsets;
use super::record::{Assignment, GroupRecord};
use super::store::{OffsetKey, Store};
use super::types::{Answer, GroupError, GroupOutput, GroupResponse};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_machines::limits::APPEND_BYTES;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// The time, configuration and output queues that a group uses during one call.
pub(super) struct CallContext<'a> {
    pub now: Now,
    pub config: &'a GroupsConfig,
    pub log: &'a mut PendingLog,
    pub outputs: &'a mut Vec<GroupOutput>,
}

/// The records that the leader has appended but that are not yet committed, and the responses that wait for their
/// commit.
#[derive(Debug, Default)]
pub(super) struct PendingLog {
    appended: u64,
    /// The number of records appended since this replica became the leader that have been applied or discarded.
    /// Invariant: at most `appended`.
    applied: u64,
    /// The actions that wait for a commit. Invariant: sorted by log position, and therefore also by deadline.
    withheld: VecDeque<CommitWaiter>,
    /// The offsets that have uncommitted records, by group. Invariant: no inner map is empty.
    offsets: BTreeMap<String, BTreeMap<OffsetKey, PendingOffset>>,
    /// The number of uncommitted records of each group, excluding offset commits. Invariant: no count is zero.
    groups: BTreeMap<String, u64>,
    /// The pending offsets of transactions, as they will be once all records are committed.
    pub transactional: PendingOffsets,
    /// The position after the last record of a pending offset.
    transactional_through: u64,
    /// Whether discarded records of pending offsets may still commit. The next commit rules that out.
    pub is_uncertain: bool,
}

/// A summary of the uncommitted records that were dropped after a rejected append.
#[derive(Debug)]
pub(super) struct DiscardedRecords {
    /// The groups whose uncommitted offset records were dropped.
    pub offsets: BTreeSet<String>,
    /// The groups whose uncommitted membership or assignment records were dropped.
    pub groups: BTreeSet<String>,
    /// Whether records of pending offsets were dropped.
    pub has_transactional: bool,
    /// All actions that were waiting for a commit.
    pub withheld: Vec<CommitAction>,
}

#[derive(Debug)]
struct CommitWaiter {
    position: u64,
    deadline: Monotonic,
    after: CommitAction,
}

/// An action that runs once all earlier records are committed.
#[derive(Debug)]
pub(super) enum CommitAction {
    /// Sends the response to a request about `group`.
    Respond {
        request: RequestId,
        group: String,
        response: GroupResponse,
    },
    /// Completes SyncGroup for a generation of a classic group.
    Synced { group: String, generation: i32 },
}

/// A summary of the uncommitted records for one group's offset on one partition.
#[derive(Clone, Copy, Debug)]
struct PendingOffset {
    count: u32,
    /// Whether this offset's newest uncommitted record is a value rather than a tombstone.
    last_is_value: bool,
}

impl CallContext<'_> {
    /// Sends the result immediately, without waiting for a commit.
    pub fn respond(&mut self, request: RequestId, answer: Answer) {
        self.outputs.push(GroupOutput::Respond { request, answer });
    }

    /// Fails the request immediately.
    pub fn refuse(&mut self, request: RequestId, error: GroupError) {
        self.respond(request, Err(error));
    }

    /// Appends the records as one atomic batch. Does nothing if there are none.
    pub fn append(&mut self, records: Vec<GroupRecord>) {
        if records.is_empty() {
            return;
        }
        self.log.track(&records);
        self.outputs.push(GroupOutput::Append { records });
    }

    /// Appends records that need not commit atomically. They are split into batches so small that the log never rejects
    /// one for its size.
    pub fn append_each(&mut self, records: Vec<GroupRecord>) {
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        for record in records {
            batch_bytes += record_bytes(&record);
            batch.push(record);
            if batch_bytes >= APPEND_BYTES {
                self.append(core::mem::take(&mut batch));
                batch_bytes = 0;
            }
        }

        self.append(batch);
    }

    /// Schedules an action for when all records appended so far are committed.
    pub fn after_commit(&mut self, after: CommitAction) {
        let deadline = self.now.monotonic + self.config.commit_timeout;
        let position = self.log.appended;
        self.log.withheld.push_back(CommitWaiter {
            position,
            deadline,
            after,
        });
    }

    /// Responds once all records appended so far are committed, which may be immediately. This ensures that clients
    /// never see state that could still be lost.
    pub fn respond_committed(&mut self, request: RequestId, group: &str, response: GroupResponse) {
        if self.log.applied == self.log.appended {
            self.respond(request, Ok(response));
        } else {
            self.after_commit(CommitAction::Respond {
                request,
                group: String::from(group),
                response,
            });
        }
    }
}

impl PendingLog {
    /// Creates the state of a leader that has appended nothing yet.
    pub fn new(store: &Store) -> Self {
        Self {
            transactional: store.transactional.clone(),
            ..Self::default()
        }
    }

    /// Returns the number of actions that wait for a commit.
    pub fn withheld(&self) -> usize {
        self.withheld.len()
    }

    /// Returns the time at which the oldest action that waits for a commit times out.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.withheld.front().map(|withheld| withheld.deadline)
    }

    /// Marks the oldest pending record as committed. Returns false if this leader has no pending records.
    pub fn applied(&mut self, record: &GroupRecord) -> bool {
        if self.applied == self.appended {
            return false;
        }

        self.applied += 1;
        self.is_uncertain = false;
        if let GroupRecord::Offset {
            group,
            topic,
            partition,
            value: _,
        } = record
        {
            self.offset_applied(group, &(topic.clone(), *partition));
        } else if !matches!(record, GroupRecord::PendingOffset { .. })
            && let Some(count) = self.groups.get_mut(record.group())
        {
            *count -= 1;
            if *count == 0 {
                self.groups.remove(record.group());
            }
        }

        true
    }

    /// Discards all uncommitted records, and returns a summary of them with the actions that waited for their commit.
    pub fn refuse(&mut self, store: &Store) -> DiscardedRecords {
        let has_transactional = self.transactional_through > self.applied;
        if has_transactional {
            self.transactional.clone_from(&store.transactional);
        }
        self.applied = self.appended;

        DiscardedRecords {
            has_transactional,
            offsets: core::mem::take(&mut self.offsets).into_keys().collect_set(),
            groups: core::mem::take(&mut self.groups).into_keys().collect_set(),
            withheld: self.take_all().into(),
        }
    }

    /// Removes and returns the oldest waiting action, if the records that it waits for are committed.
    pub fn take_ready(&mut self) -> Option<CommitAction> {
        if self.withheld.front()?.position > self.applied {
            return None;
        }
        self.withheld.pop_front().map(|withheld| withheld.after)
    }

    /// Removes and returns the oldest action that waits for a commit, if its deadline has passed.
    pub fn take_overdue(&mut self, now: Monotonic) -> Option<CommitAction> {
        if self.withheld.front()?.deadline > now {
            return None;
        }
        self.withheld.pop_front().map(|withheld| withheld.after)
    }

    /// Removes and returns all actions that wait for a commit.
    pub fn take_all(&mut self) -> VecDeque<CommitAction> {
        core::mem::take(&mut self.withheld)
            .into_iter()
            .map(|withheld| withheld.after)
            .collect()
    }

    /// Returns whether this offset has an uncommitted record.
    pub fn is_pending(&self, group: &str, key: &OffsetKey) -> bool {
        self.offsets
            .get(group)
            .is_some_and(|offsets| offsets.contains_key(key))
    }

    /// Returns the offsets that a group will have once all pending records are committed.
    pub fn planned_offsets(&self, store: &Store, group: &str) -> BTreeSet<OffsetKey> {
        let mut keys: BTreeSet<OffsetKey> = store
            .offsets
            .get(group)
            .map(|offsets| offsets.iter().map(|(key, _)| key).collect_set())
            .unwrap_or_default();

        for (key, under_way) in self.offsets.get(group).into_iter().flatten() {
            if under_way.last_is_value {
                keys.insert(key.clone());
            } else {
                keys.remove(key);
            }
        }

        keys
    }

    /// Returns whether a group will have this offset once all pending records are committed.
    pub fn has_planned_offset(&self, store: &Store, group: &str, key: &OffsetKey) -> bool {
        match self.offsets.get(group).and_then(|offsets| offsets.get(key)) {
            Some(under_way) => under_way.last_is_value,
            None => store.offset(group, key).is_some(),
        }
    }

    /// Returns whether a group will have any offset once all pending records are committed.
    pub fn has_planned_offsets(&self, store: &Store, group: &str) -> bool {
        if self.offsets.contains_key(group) {
            return !self.planned_offsets(store, group).is_empty();
        }
        store.offsets.contains_key(group)
    }

    /// Returns an upper bound on the number of offsets that a group will have once all pending records are committed.
    pub fn planned_offsets_max(&self, store: &Store, group: &str) -> usize {
        let committed = store.offsets.get(group).map_or(0, CommittedOffsets::len);
        committed + self.offsets.get(group).map_or(0, BTreeMap::len)
    }

    /// Returns the number of groups that have uncommitted offsets.
    pub fn groups_len(&self) -> usize {
        self.offsets.len()
    }

    /// Returns the groups that have uncommitted offsets.
    pub fn groups(&self) -> impl Iterator<Item = &String> {
        self.offsets.keys()
    }

    fn track(&mut self, records: &[GroupRecord]) {
        for record in records {
            self.appended += 1;
            if let GroupRecord::Offset {
                group,
                topic,
                partition,
                value,
            } = record
            {
                let offsets = self.offsets.entry(group.clone()).or_default();
                let fresh = PendingOffset {
                    count: 0,
                    last_is_value: false,
                };
                let under_way = offsets.entry((topic.clone(), *partition)).or_insert(fresh);
                under_way.count += 1;
                under_way.last_is_value = value.is_some();
            } else if let GroupRecord::PendingOffset { key, value } = record {
                self.transactional.apply(key, value.as_ref());
                self.transactional_through = self.appended;
            } else {
                *self.groups.entry(String::from(record.group())).or_default() += 1;
            }
        }
    }

    fn offset_applied(&mut self, group: &str, key: &OffsetKey) {
        let Some(offsets) = self.offsets.get_mut(group) else {
            return;
        };

        if let Some(under_way) = offsets.get_mut(key) {
            under_way.count -= 1;
            if under_way.count == 0 {
                offsets.remove(key);
            }
        }

        if offsets.is_empty() {
            self.offsets.remove(group);
        }
    }
}

/// Estimates a record's encoded size, for splitting a list of records into batches. The value of a classic group's
/// record is not counted, because such lists never contain one.
fn record_bytes(record: &GroupRecord) -> usize {
    let value = match record {
        GroupRecord::Offset { topic, value, .. } => {
            topic.len() + value.as_ref().map_or(0, |value| value.metadata.len())
        }
        GroupRecord::PendingOffset { key, value } => {
            key.topic.len()
                + value
                    .as_ref()
                    .map_or(0, |value| value.offset.metadata.len())
        }
        GroupRecord::ConsumerMember { value, .. } => {
            let topics = value.iter().flat_map(|member| &member.subscribed_topics);
            let classic = value.iter().flat_map(|member| &member.classic);
            let protocols = classic.flat_map(|classic| &classic.protocols);
            let said: usize = protocols
                .map(|said| said.name.len() + said.metadata.len() + 6)
                .sum();
            said + topics.map(|topic| topic.len() + 2).sum::<usize>()
        }
        GroupRecord::ConsumerTarget { value, .. } => value.as_ref().map_or(0, assignment_bytes),
        GroupRecord::ConsumerCurrent { value, .. } => value.as_ref().map_or(0, |current| {
            assignment_bytes(&current.assigned) + assignment_bytes(&current.revoking)
        }),
        GroupRecord::Classic { .. }
        | GroupRecord::Consumer { .. }
        | GroupRecord::ConsumerTargetEpoch { .. } => 0,
    };

    RECORD_BYTES_MIN + record.group().len() + value
}

fn assignment_bytes(assignment: &Assignment) -> usize {
    // Each topic has an id, a name and size prefixes. Each partition has a number and an assignment epoch.
    assignment
        .iter()
        .map(|(topic, partitions)| topic.len() + 32 + 8 * partitions.len())
        .sum()
}

const RECORD_BYTES_MIN: usize = 48;
