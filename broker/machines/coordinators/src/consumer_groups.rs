//! The group coordinator as a pure state machine: consumer group members, their assignments and their committed
//! offsets. It does the work of Kafka's group coordinator for one partition of `__consumer_offsets`.
//!
//! [`Groups`] is a [`Machine`] over one partition of that compacted topic, and a runtime drives it. It supports the
//! classic protocol and the consumer protocol of KIP-848.
//!
//! # Visibility
//!
//! No response reveals a write that could still be lost. Responses wait for the commit in `pending_log`, with a deadline.
//!
//! - An offset commit is acknowledged, and visible to OffsetFetch, once its record is applied.
//! - A classic group's members and sessions exist only in the leader's memory. A generation becomes stable, and
//!   SyncGroup is answered, once the record with its assignment is applied. As in Kafka, a generation without an
//!   assignment is lost on failover: its members get `ILLEGAL_GENERATION` or `UNKNOWN_MEMBER_ID` and rejoin.
//! - A KIP-848 group's state already includes its uncommitted records. New records are planned from that state, and
//!   every response waits until all earlier records are committed.
//!
//! A deposed leader can commit nothing. It cannot return stale offsets either, because the runtime confirms the
//! leadership before it passes on an OffsetFetch.
//!
//! # Differences from Kafka
//!
//! - A request superseded by a later one from the same member gets `REBALANCE_IN_PROGRESS`. Kafka drops it.
//! - An offset is kept for the full retention period after its group stops subscribing to the topic, and after a
//!   KIP-848 group becomes empty. Kafka counts from the commit in both cases.
//! - A regular expression is matched during the heartbeat that sets it; Kafka matches in the background and reports the
//!   result later. Topics named together with a new expression are assigned first, as in Kafka. A burst of new topics is
//!   picked up immediately and again after two heartbeat intervals; Kafka waits ten seconds. The syntax is that of Rust's
//!   `regex` crate for ASCII, while Kafka uses RE2/J. Internal topics can match, as in Kafka.
//! - The uniform assignor gives each unowned partition to the least loaded member; Kafka's fills one member after
//!   another. In both, members with equal subscriptions differ by at most one partition and keep their first partitions.
//! - Racks are stored and reported, but do not affect assignments.
//! - State that is unbounded in Kafka is bounded here ([`limits`]).
//!
//! As in Kafka 4.0 and later, a group can change protocol while it has members. It becomes a KIP-848 group when a
//! KIP-848 consumer joins, and its classic members remain. It becomes classic again when the last KIP-848 member leaves
//! ([`limits::MigrationPolicy`]). A rolling restart of the consumers therefore migrates in either direction.
//!
//! An offset commit may race with a heartbeat. As in Kafka 4.3 and later (KIP-1251), a commit with an older epoch is
//! accepted for partitions that the member has owned since that epoch. Records from older Raftline versions lack this
//! information, so the commit then fails with `STALE_MEMBER_EPOCH`.
//!
//! As in Kafka, a KIP-848 member that lost a response must not act on an *earlier* one. It sends a heartbeat with all
//! its partitions and receives its assignment again.
//!
//! Suggested reading order: [`types`] (requests and responses), [`record`] and [`codec`] (the log format), `store` and
//! `committed_offsets` (committed state), `pending_log` (uncommitted records), `classic`, `consumer` and `assignor`, `expression_cache` and
//! `expression`, `offsets`, `transactional` and `pending_offsets`, `admin`, `expiry`, `rollback`, `setbacks`, `validation`, [`limits`].

pub mod codec;
pub mod limits;
pub mod record;
pub mod types;

mod admin;
mod assignor;
mod classic;
mod committed_offsets;
mod consumer;
mod expiry;
pub mod expression;
mod expression_cache;
mod held_heartbeats;
mod leader;
mod linked_offsets;
mod names;
mod offsets;
mod pending_log;
mod pending_offsets;
mod rollback;
mod setbacks;
mod snapshot;
mod store;
mod subscription;
mod transactional;
mod validation;

#[cfg(test)]
mod testing;

pub use names::coordinator_partition;
pub use snapshot::Cursor;
pub use subscription::assignment_of;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use consumer::{Topics, TopicsChange};
use leader::{LeaderContext, LeaderState};
use limits::GroupsConfig;
use pending_log::{CallContext, CommitAction};
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Integrity, KeyValue, LoadError, Machine, State, StatePart,
    TopicSummary,
};
use raftline_proto::batch::{Headers, Record};
use raftline_proto::ids::Term;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;
use record::GroupRecord;
use store::Store;
use types::{Answer, GroupError, GroupOutput, GroupRequest};

/// The group coordinator for all consumer groups that map to one partition of `__consumer_offsets`.
#[derive(Debug)]
pub struct Groups {
    config: GroupsConfig,
    /// The state built from committed records. It is equal on all replicas that have applied the same records.
    store: Store,
    /// The cluster's topics. `None` until the first call of `topics_changed`.
    topics: Option<Topics>,
    history: LogHistory,
    /// The state that only the partition's leader keeps. `Some` exactly while this replica leads.
    lead: Option<LeaderState>,
    /// The record keys in Raftline's legacy format that are still in the log and not yet deleted by a tombstone.
    legacy_keys: BTreeSet<Vec<u8>>,
    /// `None` until the log has been loaded to its end once. Compaction that overtakes this replica afterwards may
    /// remove a tombstone for a key that the replica holds.
    integrity: Option<Integrity>,
}

impl Groups {
    /// Creates a group coordinator that has no state and is not yet the partition's leader.
    #[must_use]
    pub fn new(config: GroupsConfig) -> Self {
        let (store, legacy_keys) = Default::default();
        Self {
            config,
            store,
            topics: None,
            history: LogHistory::default(),
            lead: None,
            legacy_keys,
            integrity: None,
        }
    }

    /// Returns the committed state as one record per key, like a fully compacted log. Applying these records to a new
    /// coordinator reproduces the state.
    pub fn records(&self) -> impl Iterator<Item = GroupRecord> + '_ {
        self.store.records()
    }

    /// Returns whether both coordinators have equal committed state.
    #[must_use]
    pub fn same_state(&self, other: &Self) -> bool {
        self.store == other.store
    }

    /// Applies a committed record, given as its key, value and headers in the log.
    fn load_encoded(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        headers: Headers<'_>,
    ) -> Result<(), LoadError> {
        if !codec::old_formats::is_old(key) {
            match codec::decode_offset_commit(key, value)? {
                Some((group, topic, partition, value)) => {
                    let value = codec::with_headers(value, headers);
                    self.store.commit(group, topic, partition, value);
                }
                None => self.store.apply(&GroupRecord::decode(key, value)?),
            }
            return Ok(());
        }

        for record in codec::old_formats::decode(key, value)? {
            self.store.apply(&record);
        }

        if value.is_some() {
            self.legacy_keys.insert(key.to_vec());
        } else {
            self.legacy_keys.remove(key);
        }
        Ok(())
    }

    fn key_and_value(&self, record: &GroupRecord) -> KeyValue {
        record.encode(&|topic| self.topic_id(topic))
    }

    /// Returns the topic's id, or `None` if the topic is unknown or deleted.
    fn topic_id(&self, name: &str) -> Option<u128> {
        self.topics.as_ref()?.get(name).map(|topic| topic.id)
    }

    fn leader_context<'a>(
        &'a mut self,
        now: Now,
        outputs: &'a mut Vec<GroupOutput>,
    ) -> Option<LeaderContext<'a>> {
        let lead = self.lead.as_mut()?;
        let turn = CallContext {
            now,
            config: &self.config,
            log: &mut lead.log,
            outputs,
        };

        let topics = self.topics.as_ref();
        let groups = &mut lead.groups;
        let expressions = &mut lead.expressions;
        let markers = &mut lead.markers;

        Some(LeaderContext {
            store: &self.store,
            topics,
            history: &self.history,
            groups,
            expressions,
            markers,
            expiry_cursor: &mut lead.expiry_cursor,
            turn,
        })
    }
}

impl State for Groups {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        self.load_encoded(record.key.unwrap_or_default(), record.value, record.headers)
    }

    fn restore(&mut self, part: &[u8]) -> Result<u64, LoadError> {
        self.load_snapshot_part(part)
    }

    fn note_gap(&mut self) {
        self.integrity = self.integrity.map(|_| Integrity::Broken);
    }

    fn caught_up(&mut self) -> Integrity {
        *self.integrity.get_or_insert(Integrity::Exact)
    }

    /// Changes nothing, because a log that was loaded from its start always counts as correct.
    fn salvage(&mut self) {}

    fn clear(&mut self) {
        (self.store, self.legacy_keys, self.integrity) = Default::default();
    }
}

impl Machine for Groups {
    type Request = GroupRequest;
    type Answer = Answer;
    type Record = GroupRecord;
    type Cursor = Cursor;

    fn snapshot(&self, after: Option<&Cursor>, bytes_max: usize) -> Option<StatePart<Cursor>> {
        Some(self.encode_snapshot_part(after, bytes_max))
    }

    fn take_rewrites(&mut self) -> Vec<Vec<KeyValue>> {
        let keys = core::mem::take(&mut self.legacy_keys);
        if keys.is_empty() {
            return Vec::new();
        }
        codec::old_formats::rewrite_batches(self.store.records(), &keys, &|topic| {
            self.topic_id(topic)
        })
    }

    fn encode(&self, record: &GroupRecord) -> EncodedRecord {
        let (key, value) = self.key_and_value(record);
        EncodedRecord {
            key,
            value,
            headers: codec::headers(record),
        }
    }

    fn loading_answer() -> Answer {
        Err(GroupError::CoordinatorLoadInProgress)
    }

    fn not_leader_answer() -> Answer {
        Err(GroupError::NotCoordinator)
    }

    /// Applies a committed record. On the leader, this also completes the requests that waited for it.
    fn apply(&mut self, now: Now, record: &GroupRecord, outputs: &mut Vec<GroupOutput>) {
        self.store.apply(record);
        let Some(lead) = &mut self.lead else { return };
        if !lead.log.applied(record) {
            return;
        }

        while let Some(after) = lead.log.take_ready() {
            match after {
                CommitAction::Respond {
                    request,
                    group: _,
                    response,
                } => {
                    outputs.push(GroupOutput::Respond {
                        request,
                        answer: Ok(response),
                    });
                }
                CommitAction::Synced { group, generation } => {
                    let turn = &mut CallContext {
                        now,
                        config: &self.config,
                        log: &mut lead.log,
                        outputs,
                    };
                    if let Some(group) = lead.groups.classic(&group) {
                        group.complete_sync(generation, turn);
                    }

                    lead.groups.rearm(&group);
                }
            }
        }
    }

    /// Restarts every member's session, and bumps the epoch of KIP-848 groups whose topics have changed.
    ///
    /// # Panics
    /// If this replica already leads.
    fn lead(&mut self, now: Now, _: Term, outputs: &mut Vec<GroupOutput>) {
        assert!(self.lead.is_none(), "the coordinator is already the leader");
        self.lead = Some(LeaderState::load(&self.store, &self.config, now));
        if let Some(leading) = self.leader_context(now, outputs) {
            leading.follow_topics(TopicsChange::Added);
        }
        self.begin_review(now, outputs);
    }

    /// Corrects the offsets of partitions that were set back or recreated; see `setbacks`. A setback of this log needs
    /// no action: the groups repeat records, and members that the coordinator has forgotten join again.
    fn history_changed(&mut self, now: Now, history: &LogHistory, outputs: &mut Vec<GroupOutput>) {
        let before = core::mem::replace(&mut self.history, history.clone());
        if self.lead.is_some() && history.has_losses_since(&before) {
            self.begin_review(now, outputs);
        }
    }

    /// Updates the known topics. KIP-848 requests fail with `COORDINATOR_LOAD_IN_PROGRESS` before the first call. The
    /// leader deletes the offsets of deleted topics, including a topic that was recreated with a new id.
    fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicSummary>>,
        outputs: &mut Vec<GroupOutput>,
    ) {
        let is_first = self.topics.is_none();
        let mut is_news = is_first;
        let topics = self.topics.get_or_insert_default();
        let mut gone = BTreeSet::new();
        for (name, topic) in changed {
            let earlier = match topic {
                Some(topic) => topics.insert(name.clone(), topic),
                None => topics.remove(&name),
            };
            is_news |= earlier != topic;
            if earlier.is_some_and(|earlier| topic.is_none_or(|topic| topic.id != earlier.id)) {
                gone.insert(name);
            }
        }

        if !is_news {
            return;
        }

        if let Some(lead) = &mut self.lead {
            lead.expressions.forget_matches();
        }

        if let Some(mut leading) = self.leader_context(now, outputs) {
            let change = if gone.is_empty() {
                TopicsChange::Added
            } else {
                TopicsChange::Deleted
            };
            if change == TopicsChange::Deleted {
                leading.delete_topic_offsets(&gone);
            }
            leading.follow_topics(change);
        }

        if is_first {
            self.continue_review(now, outputs);
        }
    }

    /// Drops the leader state, and fails every waiting request with `NOT_COORDINATOR`.
    fn resign(&mut self, _: Abort, outputs: &mut Vec<GroupOutput>) {
        let Some(mut lead) = self.lead.take() else {
            return;
        };

        let withheld = lead
            .log
            .take_all()
            .into_iter()
            .filter_map(|after| match after {
                CommitAction::Respond { request, .. } => Some(request),
                CommitAction::Synced { .. } => None,
            });

        for request in withheld.chain(lead.groups.take_waiting()) {
            outputs.push(GroupOutput::Respond {
                request,
                answer: Err(GroupError::NotCoordinator),
            });
        }
    }

    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        request: GroupRequest,
        outputs: &mut Vec<GroupOutput>,
    ) {
        let Some(lead) = &mut self.lead else {
            outputs.push(GroupOutput::Respond {
                request: id,
                answer: Err(GroupError::NotCoordinator),
            });
            return;
        };

        let checked = validation::check(&request, &self.config).and_then(|()| {
            let full = lead.log.withheld() >= limits::COMMIT_WAITERS_MAX;
            if full {
                Err(GroupError::CoordinatorLoadInProgress)
            } else {
                Ok(())
            }
        });
        if let Err(error) = checked {
            outputs.push(GroupOutput::Respond {
                request: id,
                answer: Err(error),
            });
            return;
        }

        if let Some(leading) = self.leader_context(now, outputs) {
            leading.handle(id, request);
        }
    }

    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut Vec<GroupOutput>) {
        self.discard_uncommitted(now, abort, outputs);
        self.postpone_review(now);
    }

    /// Handles commit timeouts, session and rebalance timeouts, and offset expiry.
    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Vec<GroupOutput>) {
        self.tick_review(now, outputs);

        let Some(lead) = &mut self.lead else { return };

        while let Some(after) = lead.log.take_overdue(now.monotonic) {
            match after {
                CommitAction::Respond { request, .. } => {
                    let answer = Err(GroupError::CoordinatorNotAvailable);
                    outputs.push(GroupOutput::Respond { request, answer });
                }
                CommitAction::Synced { group, generation } => {
                    let turn = &mut CallContext {
                        now,
                        config: &self.config,
                        log: &mut lead.log,
                        outputs,
                    };
                    if let Some(group) = lead.groups.classic(&group) {
                        group.sync_failed(generation, turn);
                    }

                    lead.groups.rearm(&group);
                }
            }
        }

        let cleans_up = lead.cleanup_at <= now.monotonic;
        let Some(mut leading) = self.leader_context(now, outputs) else {
            return;
        };

        leading.tick_groups();
        if cleans_up {
            let more = expiry == Expiry::Allowed && leading.expire();
            let next = if more {
                EXPIRY_PAUSE
            } else {
                self.config.offsets_check_interval
            };
            if let Some(lead) = &mut self.lead {
                lead.cleanup_at = now.monotonic + next;
            }
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let lead = self.lead.as_ref()?;
        let idle = lead.groups.is_empty() && self.store.offsets.is_empty();
        let cleanup = (!idle).then_some(lead.cleanup_at);
        lead.log
            .deadline()
            .into_iter()
            .chain(lead.groups.deadline())
            .chain(cleanup)
            .chain(lead.review.map(|review| review.at))
            .min()
    }
}

/// The delay before expired offsets are deleted again, if the previous pass stopped at one of its limits.
const EXPIRY_PAUSE: core::time::Duration = core::time::Duration::from_secs(1);
