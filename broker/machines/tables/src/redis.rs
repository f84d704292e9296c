//! One region of a Redis table as a pure state machine. A table that is not sharded has a single region.
//! `docs/internals/redis.md` explains the design.
//!
//! Every replica holds the region in memory, and answers reads. The leader executes commands against its state, and logs
//! the resulting keys and elements. The two rules of [`crate::tables`] keep its answers linearizable.
//!
//! Suggested reading order: `cell`, `sorted_cells`, `store` and `record` (the data); `database`, [`commands`] and
//! `execution` (one request); `leader` and `watches` (writes); `removals` and `upkeep` (large removals, expiry and
//! garbage); `change_list`, `transfer` and [`split`] (splits); `feeds` and `waiters` (pub/sub and blocking);
//! `notifications` and `trackers` (keyspace notifications and clients' caches); `time_shares` and [`limits`].

pub mod commands;
pub mod dump;
pub mod limits;
pub mod split;

mod cell;
mod change_list;
mod database;
mod execution;
mod expiries;
mod feeds;
mod leader;
mod notifications;
mod record;
mod removals;
mod script_cache;
mod setbacks;
mod slot_traffic;
mod sorted_cells;
mod store;
mod stream_cells;
mod stream_index;
mod time_shares;
mod trackers;
mod transfer;
mod upkeep;
mod waiters;
mod watches;

pub use cell::{first_position, slot_of_cursor};
pub use execution::{TRANSACTION_END, fixed_reply, transaction_start};
pub use raftline_proto::redis::region_reply::Outcome;
pub use raftline_proto::redis::region_request::Operation;
pub use record::RegionRecord;
pub use script_cache::ScriptCache;
pub use time_shares::{TimeShares, user_id};

use crate::tables::limits::{COMMAND_WEIGHT_BYTES, is_nearly_full};
use crate::tables::memory::MemoryShare;
use crate::tables::{MemoryBudget, TableError};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use change_list::ChangeList;
use commands::Publications;
use core::ops::Range;
use core::sync::atomic::AtomicUsize;
use database::Database;
use feeds::Feeds;
use leader::{Proof, RegionLeader};
use raftline_machines::footprint::Footprint;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Freshness, Integrity, LoadError, Machine, Output, State,
};
use raftline_proto::batch::Record;
use raftline_proto::ids::{PartitionIndex, Term};
use raftline_proto::redis::{DatabaseSize, Slots, Usage};
use raftline_proto::resp::script::{ScriptDigest, ScriptEngine};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::topic_configs::notifications::NotificationFlags;
use raftline_shard::topic_configs::regions::RegionMap;
use raftline_shard::topic_configs::tables::{TableKind, quota_bytes};
use raftline_shard::types::RequestId;
use record::RegionUpdate;
use removals::Removals;
use setbacks::Setbacks;
use trackers::Trackers;
use transfer::SplitRestart;

/// The result of an [`Operation`]. It is never `Ok(Outcome::Error)`, which exists for forwarding.
pub type RegionAnswer = Result<Outcome, TableError>;

type RegionOutputs = Vec<Output<RegionAnswer, RegionRecord>>;

/// The region that has a table's channels. It always owns slot 0, so commands without a key are sent to it.
pub const CHANNELS_PARTITION: PartitionIndex = PartitionIndex(0);

/// One replica of a region.
#[derive(Debug)]
pub struct Region {
    partition: PartitionIndex,
    db: Database,
    integrity: Integrity,
    /// The slots that the metadata routes to this region. They can be out of date, so only the slots in the region's
    /// own log decide which commands it accepts.
    routed: Option<Range<u16>>,
    setbacks: Setbacks,
    quota_bytes: u64,
    memory: MemoryShare,
    changes: ChangeList,
    removals: Removals,
    page_bytes: u64,
    /// `None` in a build without Lua, and while a script runs.
    engine: Option<Box<dyn ScriptEngine>>,
    scripts: ScriptCache<ScriptDigest>,
    time_shares: Option<Arc<dyn TimeShares>>,
    /// The memory of the keys that the broker's regions track for clients.
    tracked_bytes: Arc<AtomicUsize>,
    /// Whether a script of the current request tried to write without permission.
    has_denied_write: bool,
    /// The messages of the current step.
    step_publications: Publications,
    /// The messages of the current request's completed steps.
    publications: Publications,
    /// Empty unless this replica leads.
    feeds: Feeds,
    /// `Some` exactly while this replica leads.
    leader: Option<RegionLeader>,
}

/// Returns the consistency that an operation needs.
#[must_use]
pub const fn freshness(operation: &Operation) -> Freshness {
    match operation {
        Operation::Commands(commands) if !commands.needs_leader => Freshness::ReplicaLinearizable,
        Operation::Usage(usage) if usage.linearizable => Freshness::ReplicaLinearizable,
        Operation::Usage(_) => Freshness::ReplicaLocal,
        Operation::Commands(_)
        | Operation::Export(_)
        | Operation::Import(_)
        | Operation::Poll(_)
        | Operation::Update(_) => Freshness::Local,
    }
}

/// Returns whether an operation may be sent again although it may have been executed.
#[must_use]
pub const fn is_repeatable(operation: &Operation) -> bool {
    !matches!(operation, Operation::Commands(commands) if commands.needs_leader)
}

/// Converts a range of slots to its message.
#[must_use]
pub fn slots_message(slots: &Range<u16>) -> Slots {
    Slots {
        from: slots.start.into(),
        up_to: slots.end.into(),
    }
}

impl Region {
    /// Creates an empty replica, whose memory counts against `memory`.
    #[must_use]
    pub fn new(partition: PartitionIndex, memory: Arc<MemoryBudget>) -> Self {
        Self {
            partition,
            db: Database::default(),
            integrity: Integrity::Exact,
            routed: None,
            setbacks: Setbacks::default(),
            quota_bytes: quota_bytes(&BTreeMap::new()),
            memory: MemoryShare::new(memory),
            changes: ChangeList::default(),
            removals: Removals::default(),
            page_bytes: limits::PAGE_BYTES,
            engine: None,
            scripts: ScriptCache::new(limits::SCRIPT_CACHE_BYTES),
            time_shares: None,
            tracked_bytes: Arc::default(),
            has_denied_write: false,
            step_publications: Publications::default(),
            publications: Publications::default(),
            feeds: Feeds::default(),
            leader: None,
        }
    }

    /// Lets the region run scripts.
    #[must_use]
    pub fn with_engine(self, engine: Box<dyn ScriptEngine>) -> Self {
        Self {
            engine: Some(engine),
            ..self
        }
    }

    /// Limits each user to a share of the broker's time.
    #[must_use]
    pub fn with_time_shares(self, shares: Arc<dyn TimeShares>) -> Self {
        Self {
            time_shares: Some(shares),
            ..self
        }
    }

    /// Shares [`limits::BROKER_TRACKED_BYTES`] with the other regions that have this counter.
    #[must_use]
    pub fn with_tracked_bytes(self, tracked_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            tracked_bytes,
            ..self
        }
    }

    /// Replaces [`limits::PAGE_BYTES`], so that the copy of a small region takes many steps.
    #[must_use]
    pub fn with_page_bytes(self, page_bytes: u64) -> Self {
        Self { page_bytes, ..self }
    }

    /// Returns the region's size. On the leader, it includes the planned changes.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let store = &self.db.store;
        let size = |(number, keys, expiring_keys): (u8, usize, usize)| DatabaseSize {
            number: number.into(),
            keys: keys as u64,
            expiring_keys: expiring_keys as u64,
        };
        let databases: Vec<_> = store.database_sizes().into_iter().map(size).collect();

        Usage {
            keys: databases.iter().map(|database| database.keys).sum(),
            databases,
            expiring_keys: store.expiries().len() as u64,
            bytes: store.bytes(),
            quota_bytes: self.quota_bytes,
            middle_slot: store.middle_slot().map(u32::from),
            has_garbage: store.has_flushed_keys() || store.has_foreign_cells(),
            lua_bytes: self
                .engine
                .as_ref()
                .map_or(0, |engine| engine.memory_bytes() as u64),
        }
    }

    /// Returns whether the region holds elements of deleted collections.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        self.db.store.orphans().next().is_some()
    }

    /// Returns the work of all commands since the log was loaded, in the units of [`limits::REQUEST_WORK`].
    #[must_use]
    pub fn work(&self) -> u64 {
        self.db.work.total()
    }

    /// Returns a checksum of all keys and elements.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.db.store.digest()
    }

    /// Appends the changes of a request, and sends its answer and its messages when they are safe to show.
    fn complete(
        &mut self,
        now: Now,
        (id, answer): (RequestId, RegionAnswer),
        is_confirmed: bool,
        outputs: &mut RegionOutputs,
    ) {
        self.db.store.select(0);

        let proof = match self.append_changes(now, outputs) {
            true => Proof::OwnCommit,
            false if is_confirmed => Proof::Confirmed,
            false => Proof::Missing,
        };

        outputs.extend(self.db.split_restart.take().map(|cause| match cause {
            SplitRestart::CopyMismatch => Output::Anomaly(cause.notice()),
            SplitRestart::TooSlow => Output::Notice(cause.notice()),
        }));

        let publications = core::mem::take(&mut self.publications);
        match &mut self.leader {
            Some(leader) if answer.is_ok() => {
                for (feed, publication) in publications.for_feeds {
                    self.feeds.publish(feed, leader.last_planned(), publication);
                }
                leader.respond(id, answer, proof, outputs);
            }
            _ => outputs.push(Output::Respond {
                request: id,
                answer,
            }),
        }
    }

    fn deliver_events(&mut self, now: Now, outputs: &mut RegionOutputs) {
        if let Some(leader) = &self.leader {
            self.feeds.hold_invalidations(leader.last_planned());
            self.feeds
                .deliver(now.monotonic, leader.settled(), &self.db.store, outputs);
        }
    }

    /// Appends the changes that the database has collected. Returns false if there were none.
    fn append_changes(&mut self, now: Now, outputs: &mut RegionOutputs) -> bool {
        let Some((leader, mut changes)) = self
            .leader
            .as_mut()
            .and_then(|it| Some((it, self.db.seal()?)))
        else {
            return false;
        };

        let events = core::mem::take(&mut changes.events);
        self.feeds.note_changes(&mut changes, &self.db.store);
        for list in removals::extract_lists(&mut changes) {
            outputs.push(Output::Append {
                records: leader.plan(list),
            });
        }
        outputs.push(Output::Append {
            records: leader.plan(changes),
        });

        if let Some(flags) = self.db.notifications {
            self.feeds.notify(leader.last_planned(), &events, flags);
        }

        self.account_memory();
        self.schedule_upkeep(now);
        true
    }

    fn drop_planned_changes(&mut self, abort: Abort, outputs: &mut RegionOutputs) {
        if let Some(leader) = &mut self.leader {
            leader.abort(abort, &mut self.db, outputs);
        }
        self.account_memory();
    }

    fn account_memory(&mut self) {
        let retained_bytes = self.leader.as_ref().map_or(0, RegionLeader::retained_bytes);
        self.memory.set(
            self.db.store.bytes(),
            self.db.store.index_bytes() + self.removals.bytes() + retained_bytes,
            self.changes.bytes(),
        );
    }
}

impl State for Region {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        let record = RegionRecord::decode(record)?;
        self.changes.push(&record);
        match record.0 {
            RegionUpdate::Change(change) => {
                let before = self.db.store.bytes();
                self.db.store.apply(&change);
                if self.db.store.bytes() > before {
                    self.account_memory();
                    self.memory.check_replica()?;
                }
            }
            RegionUpdate::Removal(id, step) => self.commit_removal_step(id, &step),
            RegionUpdate::Summary(summary) => {
                let is_exact = summary.digest == self.digest();
                self.integrity = if is_exact {
                    Integrity::Exact
                } else {
                    Integrity::Broken
                };
                self.db.set_summary(summary);
            }
        }

        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::unreadable("unexpected snapshot in the log"))
    }

    fn note_gap(&mut self) {
        self.integrity = Integrity::Incomplete;
        self.changes.note_gap();
    }

    fn caught_up(&mut self) -> Integrity {
        self.integrity
    }

    fn salvage(&mut self) {
        self.salvage_summary();
    }

    fn clear(&mut self) {
        let before = core::mem::take(&mut self.db);
        self.db.is_sharded = before.is_sharded;
        self.db.notifications = before.notifications;

        self.integrity = Integrity::Exact;
        self.changes.clear();
        self.removals = Removals::default();
    }
}

impl Machine for Region {
    type Request = Operation;
    type Answer = RegionAnswer;
    type Record = RegionRecord;
    type Cursor = ();

    const FOLLOWERS_ANSWER: bool = true;

    fn lead(&mut self, now: Now, term: Term, outputs: &mut RegionOutputs) {
        self.db.reseed(&[
            self.partition.0.into(),
            term.0,
            now.monotonic.0,
            now.wall.get().cast_unsigned(),
        ]);
        let trackers = Trackers::new(Arc::clone(&self.tracked_bytes));
        self.feeds = Feeds::new(self.db.random_below(usize::MAX) as u64, trackers);
        self.leader = Some(RegionLeader::new(self.db.store.summary.clone()));
        self.follow_metadata();
        self.append_changes(now, outputs);
        self.schedule_upkeep(now);
    }

    fn resign(&mut self, abort: Abort, outputs: &mut RegionOutputs) {
        self.drop_planned_changes(abort, outputs);
        self.feeds.close(&self.db.store, outputs);
        self.leader = None;
    }

    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        operation: Operation,
        outputs: &mut RegionOutputs,
    ) {
        self.db.now = now.wall.get();

        let is_confirmed = freshness(&operation) != Freshness::Local;
        let is_refused = self
            .leader
            .as_ref()
            .map_or(!is_confirmed, RegionLeader::is_overloaded);
        let answer = match operation {
            Operation::Poll(poll) if self.leader.is_some() => {
                self.feeds.poll(now.monotonic, id, &poll, outputs);
                None
            }
            Operation::Update(update) if self.leader.is_some() => {
                let answer = self.feeds.update(&update, &self.db.store);
                outputs.push(Output::Respond {
                    request: id,
                    answer,
                });
                None
            }
            Operation::Poll(_) | Operation::Update(_) => Some(Err(TableError::Unavailable)),
            _ if is_refused || self.awaits_repair() => Some(Err(TableError::Unavailable)),
            Operation::Commands(commands) => Some(self.execute_within_share(now, &commands)),
            Operation::Usage(_) => Some(Ok(Outcome::Usage(self.usage()))),
            Operation::Export(export) => Some(self.export(now, &export).map(Outcome::Page)),
            Operation::Import(import) => Some(self.import(import.page).map(Outcome::Progress)),
        };

        if let Some(answer) = answer {
            self.complete(now, (id, answer), is_confirmed, outputs);
        }
        self.deliver_events(now, outputs);
    }

    fn encode(&self, record: &RegionRecord) -> EncodedRecord {
        record.encode()
    }

    fn is_summary(record: &RegionRecord) -> bool {
        matches!(record.0, RegionUpdate::Summary(_))
    }

    fn apply(&mut self, now: Now, record: &RegionRecord, outputs: &mut RegionOutputs) {
        self.changes.push(record);

        match &record.0 {
            RegionUpdate::Change(_) => {}
            RegionUpdate::Removal(id, step) => {
                self.commit_removal_step(*id, step);
                self.schedule_upkeep(now);
            }
            RegionUpdate::Summary(summary) => {
                if let Some(leader) = &mut self.leader {
                    leader.commit(summary, outputs);
                }
                self.deliver_events(now, outputs);
            }
        }
    }

    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut RegionOutputs) {
        self.drop_planned_changes(abort, outputs);
        if let Some(leader) = &mut self.leader {
            leader.upkeep_at = Some(now.monotonic + limits::UPKEEP_RETRY);
        }

        self.feeds.abort(abort, &self.db.store, outputs);
        self.deliver_events(now, outputs);
    }

    fn state_changed(&mut self, _: &mut RegionOutputs) {
        self.account_memory();
    }

    fn tick(&mut self, now: Now, _: Expiry, outputs: &mut RegionOutputs) {
        self.db.now = now.wall.get();
        self.run_upkeep();
        self.append_changes(now, outputs);
        self.schedule_upkeep(now);
        self.deliver_events(now, outputs);
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        let upkeep_at = self.leader.as_ref()?.upkeep_at;
        upkeep_at.into_iter().chain(self.feeds.deadline()).min()
    }

    /// Notes the setbacks after which the leader must check the region's slots and keys; see `setbacks`.
    fn history_changed(&mut self, _: Now, history: &LogHistory, _: &mut RegionOutputs) {
        self.setbacks.note(history);
        if self.awaits_repair()
            && let Some(leader) = &mut self.leader
        {
            leader.upkeep_at = Some(Monotonic::ZERO);
        }
    }

    fn configure(&mut self, configs: &BTreeMap<String, String>) {
        let map = RegionMap::of(configs);
        let routed = map.slots_of(self.partition);
        if let Some(leader) = self.leader.as_mut().filter(|_| routed != self.routed) {
            leader.upkeep_at = Some(Monotonic::ZERO);
        }
        self.routed = routed;
        self.db.is_sharded = TableKind::of(configs) == Some(TableKind::ShardedRedis);
        self.quota_bytes = quota_bytes(configs);

        let flags = NotificationFlags::of(configs);
        self.db.notifications = flags.is_enabled().then_some(flags);

        self.changes.track(
            map.split_of(self.partition)
                .map(|split| split.slots.clone()),
        );
    }

    fn footprint(&self) -> Footprint {
        Footprint {
            memory_bytes: self.memory.content_bytes(),
            slots: self
                .leader
                .as_ref()
                .and_then(|leader| leader.traffic.spread(&self.db.store.owned())),
        }
    }

    fn served_bytes(answer: &RegionAnswer) -> u64 {
        match answer {
            Ok(Outcome::Replies(answer)) => {
                answer.ends.len() as u64 * COMMAND_WEIGHT_BYTES + answer.replies.len() as u64
            }
            Ok(events @ Outcome::Events(_)) => events.encoded_len() as u64,
            Ok(_) | Err(_) => 0,
        }
    }

    fn is_nearly_full(&self) -> bool {
        is_nearly_full(self.db.store.bytes(), self.quota_bytes)
    }

    fn unconfirmed_answer(answer: RegionAnswer) -> RegionAnswer {
        match answer {
            Ok(Outcome::Replies(replies)) if replies.has_published => {
                Err(TableError::OutcomeUnknown)
            }
            _ => Err(TableError::Unavailable),
        }
    }

    fn loading_answer() -> RegionAnswer {
        Err(TableError::Unavailable)
    }

    fn not_leader_answer() -> RegionAnswer {
        Err(TableError::Unavailable)
    }
}
