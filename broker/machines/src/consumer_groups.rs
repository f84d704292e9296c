//! The group coordinator: members of consumer groups, their assignments and committed offsets, as a pure state
//! machine. It does what Kafka's does for one partition of `__consumer_offsets`.
//!
//! [`Groups`] is a [`Machine`] over one partition of an internal, key-compacted topic: a runtime drives it.
//!
//! # What is visible when
//!
//! Nothing is told that may still be lost; what waits for a commit waits in here (`log`), with a deadline.
//!
//! * A committed offset is visible to OffsetFetch once its record is applied, and is acknowledged then.
//! * A classic group's members and sessions live in the leader's memory only. A generation becomes stable, and
//!   SyncGroup is answered, once the record with its assignment is applied. Generations without one die with the
//!   leader (Kafka's rule): members get `ILLEGAL_GENERATION` or `UNKNOWN_MEMBER_ID` and join again.
//! * A group of the new protocol is planned ahead: records are made from the state as it will be once all that is
//!   appended is committed, and every answer waits for everything appended before it.
//!
//! A deposed leader that has not noticed may answer OffsetFetch from its own state until its followers' silence deposes it, as
//! Kafka's do; it can commit nothing in that time.
//!
//! # Where it differs from Kafka
//!
//! * A request that a later one of the same member supersedes is answered (`REBALANCE_IN_PROGRESS`); Kafka drops it.
//! * Offsets expire in groups without members only; Kafka also lets those go that a live group's members no longer
//!   subscribe to. An emptied group of the new protocol keeps its offsets for the whole retention from then on.
//! * What a regular expression matches is told in the answer to the heartbeat that brings it; Kafka looks in the
//!   background, and tells it with a later one. If topics are named beside a new expression, these come first, as there.
//!   Topics that come in a burst are followed at once and then after two heartbeat intervals; in Kafka, after ten
//!   seconds. The syntax is that of Rust's `regex` for ASCII; Kafka's is RE2/J's. Internal topics are matched like
//!   others, as in Kafka.
//! * Of partitions that nobody has, the uniform assignor gives each to whoever has least; Kafka's fills member after
//!   member. Where all read the same topics, shares differ by one at most, and a member keeps its first partitions, in
//!   both.
//! * Racks are kept and shown, and do not decide assignments.
//! * What has no bound in Kafka has one here ([`limits`]).
//!
//! A group changes its protocol while its members live, as in Kafka from 4.0 on: it becomes one of the new protocol when a
//! consumer of that joins, in which members of the classic one go on; and a classic one when the last of the others goes
//! ([`limits::MigrationPolicy`]). So consumers change it by a rolling restart, and change it back by another one.
//!
//! A commit may cross a heartbeat: in an older epoch it is taken for partitions that the member has had since then, as in
//! Kafka from 4.3 on (KIP-1251). A leader reads that from the log; records of earlier versions do not say it, and the
//! commit is refused then (`STALE_MEMBER_EPOCH`).
//!
//! As in Kafka, a member of the new protocol whose answer was lost must not carry out what an *earlier* answer told
//! it: it heartbeats with everything it owns, and is told anew.
//!
//! In reading order: [`types`] (requests, answers), [`record`] with [`codec`] (what is written), `store` (what
//! committed records say) with `committed`, `log` (what is under way), `classic`, `consumer` with `assignor`, `expressions` with
//! `expression`, `offsets`, `admin`, `expiry`, `refused`, `checks`, [`limits`].

pub mod codec;
pub mod limits;
pub mod record;
pub mod types;

mod admin;
mod assignor;
mod checks;
mod classic;
mod committed;
mod consumer;
mod expiry;
mod expression;
mod expressions;
mod held;
mod leading;
mod log;
mod names;
mod offsets;
mod refused;
mod snapshot;
mod store;
mod subscription;

#[cfg(test)]
mod testing;

pub use names::coordinator_partition;
pub use snapshot::Cursor;
pub use subscription::assignment_of;

use crate::machine::{Expiry, KeyValue, Machine, StatePart, TopicFacts};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use consumer::{Topics, TopicsChange};
use leading::{Lead, Leading};
use limits::GroupsConfig;
use log::{After, Turn};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;
use record::GroupRecord;
use store::Store;
use types::{Answer, GroupError, GroupOutput, GroupRequest};

/// All groups of one coordinator partition.
#[derive(Debug)]
pub struct Groups {
    config: GroupsConfig,
    /// What committed records say: equal on replicas that applied the same ones.
    store: Store,
    /// `None` until it was told of them.
    topics: Option<Topics>,
    /// `Some` exactly while this replica leads.
    lead: Option<Lead>,
    /// Keys in an earlier version's layout that the log has records of.
    earlier: BTreeSet<Vec<u8>>,
}

impl Groups {
    /// A replica that has applied nothing and does not lead.
    #[must_use]
    pub fn new(config: GroupsConfig) -> Self {
        Self { config, store: Store::default(), topics: None, lead: None, earlier: BTreeSet::new() }
    }

    /// The committed state as records, one a key: what a snapshot holds, and what compaction may leave of the log. A
    /// new replica that applies them is as this one.
    pub fn records(&self) -> impl Iterator<Item = GroupRecord> + '_ {
        self.store.records()
    }

    /// Whether both have the same committed state.
    #[must_use]
    pub fn same_state(&self, other: &Self) -> bool {
        self.store == other.store
    }

    /// A topic's id; `None` of one that is not known (any more).
    fn topic_id(&self, name: &str) -> Option<u128> {
        self.topics.as_ref()?.get(name).map(|topic| topic.id)
    }

    fn leading<'a>(&'a mut self, now: Now, outputs: &'a mut Vec<GroupOutput>) -> Option<Leading<'a>> {
        let lead = self.lead.as_mut()?;
        let turn = Turn { now, config: &self.config, log: &mut lead.log, outputs };
        let topics = self.topics.as_ref();
        let (groups, expressions) = (&mut lead.groups, &mut lead.expressions);
        Some(Leading { store: &self.store, topics, groups, expressions, turn })
    }
}

impl Machine for Groups {
    type Request = GroupRequest;
    type Answer = Answer;
    type Record = GroupRecord;
    type Cursor = Cursor;

    fn load(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let unknown = |error: codec::RecordError| error.to_string();
        if !codec::earlier::is_earlier(key) {
            match codec::committed(key, value).map_err(unknown)? {
                Some((group, topic, partition, value)) => self.store.commit(group, topic, partition, value),
                None => self.store.apply(&GroupRecord::decode(key, value).map_err(unknown)?),
            }
            return Ok(());
        }
        for record in codec::earlier::decode(key, value).map_err(unknown)? {
            self.store.apply(&record);
        }
        if value.is_some() {
            self.earlier.insert(key.to_vec());
        } else {
            self.earlier.remove(key);
        }
        Ok(())
    }

    fn snapshot(&self, after: Option<&Cursor>, bytes_max: usize) -> StatePart<Cursor> {
        self.packed(after, bytes_max)
    }

    fn restore(&mut self, part: &[u8]) -> Result<u64, String> {
        self.unpack(part)
    }

    fn rewritten(&mut self) -> Vec<Vec<KeyValue>> {
        let keys = core::mem::take(&mut self.earlier);
        if keys.is_empty() {
            return Vec::new();
        }
        codec::earlier::moved(self.store.records(), &keys, &|topic| self.topic_id(topic))
    }

    fn encode(&self, record: &GroupRecord) -> KeyValue {
        record.encode(&|topic| self.topic_id(topic))
    }

    fn loading() -> Answer {
        Err(GroupError::CoordinatorLoadInProgress)
    }

    /// A committed record. Records of one key hold in log order, whatever else was compacted away. On the leader,
    /// requests that waited for it are answered.
    fn apply(&mut self, now: Now, record: &GroupRecord, outputs: &mut Vec<GroupOutput>) {
        self.store.apply(record);
        let Some(lead) = &mut self.lead else { return };
        if !lead.log.applied(record) {
            return;
        }
        while let Some(after) = lead.log.take_ready() {
            match after {
                After::Respond { request, group: _, response } => {
                    outputs.push(GroupOutput::Respond { request, answer: Ok(response) });
                }
                After::Synced { group, generation } => {
                    let turn = &mut Turn { now, config: &self.config, log: &mut lead.log, outputs };
                    if let Some(group) = lead.groups.classic(&group) {
                        group.synced(generation, turn);
                    }
                    lead.groups.rearm(&group);
                }
            }
        }
    }

    /// This replica leads now. Every member's session begins anew; groups of the new protocol whose topics changed
    /// since their last epoch get another one.
    ///
    /// # Panics
    /// If it leads already.
    fn lead(&mut self, now: Now, outputs: &mut Vec<GroupOutput>) {
        assert!(self.lead.is_none(), "a leader begins to lead");
        self.lead = Some(Lead::load(&self.store, &self.config, now));
        if let Some(leading) = self.leading(now, outputs) {
            leading.follow_topics(TopicsChange::Came);
        }
    }

    /// Until it was told of topics the new protocol is refused as "loading". Offsets of topics that go while this
    /// replica leads go with them (a topic made again has another id, and its offsets begin anew).
    fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicFacts>>,
        outputs: &mut Vec<GroupOutput>,
    ) {
        let mut is_news = self.topics.is_none();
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
        if let Some(mut leading) = self.leading(now, outputs) {
            let change = if gone.is_empty() { TopicsChange::Came } else { TopicsChange::Went };
            if change == TopicsChange::Went {
                leading.forget_topics(&gone);
            }
            leading.follow_topics(change);
        }
    }

    /// This replica leads no more, or cannot append: everybody who waits is told `NOT_COORDINATOR`.
    fn resign(&mut self, outputs: &mut Vec<GroupOutput>) {
        let Some(mut lead) = self.lead.take() else { return };
        let withheld = lead.log.take_all().into_iter().filter_map(|after| match after {
            After::Respond { request, .. } => Some(request),
            After::Synced { .. } => None,
        });
        for request in withheld.chain(lead.groups.take_waiting()) {
            outputs.push(GroupOutput::Respond { request, answer: Err(GroupError::NotCoordinator) });
        }
    }

    fn handle(&mut self, now: Now, id: RequestId, request: GroupRequest, outputs: &mut Vec<GroupOutput>) {
        let Some(lead) = &mut self.lead else {
            outputs.push(GroupOutput::Respond { request: id, answer: Err(GroupError::NotCoordinator) });
            return;
        };
        let checked = checks::check(&request, &self.config).and_then(|()| {
            let full = lead.log.withheld() >= limits::WITHHELD_MAX;
            if full { Err(GroupError::CoordinatorLoadInProgress) } else { Ok(()) }
        });
        if let Err(error) = checked {
            outputs.push(GroupOutput::Respond { request: id, answer: Err(error) });
            return;
        }
        if let Some(leading) = self.leading(now, outputs) {
            leading.handle(id, request);
        }
    }

    fn refused(&mut self, now: Now, outputs: &mut Vec<GroupOutput>) {
        self.go_on_without(now, outputs);
    }

    /// Due may be sessions, rebalances, answers that wait for too long, offsets that are too old.
    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Vec<GroupOutput>) {
        let Some(lead) = &mut self.lead else { return };
        while let Some(after) = lead.log.take_overdue(now.monotonic) {
            match after {
                After::Respond { request, .. } => {
                    let answer = Err(GroupError::CoordinatorNotAvailable);
                    outputs.push(GroupOutput::Respond { request, answer });
                }
                After::Synced { group, generation } => {
                    let turn = &mut Turn { now, config: &self.config, log: &mut lead.log, outputs };
                    if let Some(group) = lead.groups.classic(&group) {
                        group.sync_failed(generation, turn);
                    }
                    lead.groups.rearm(&group);
                }
            }
        }
        let cleans_up = lead.cleanup_at <= now.monotonic;
        let Some(mut leading) = self.leading(now, outputs) else { return };
        leading.tick_groups();
        if cleans_up {
            let more = expiry == Expiry::Allowed && leading.expire();
            let next = if more { EXPIRY_PAUSE } else { self.config.offsets_check_interval };
            if let Some(lead) = &mut self.lead {
                lead.cleanup_at = now.monotonic + next;
            }
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let lead = self.lead.as_ref()?;
        let idle = lead.groups.is_empty() && self.store.offsets.is_empty();
        let cleanup = (!idle).then_some(lead.cleanup_at);
        lead.log.deadline().into_iter().chain(lead.groups.deadline()).chain(cleanup).min()
    }
}

/// Between two steps of an expiry that has more to do than one append may hold.
const EXPIRY_PAUSE: core::time::Duration = core::time::Duration::from_secs(1);
