//! A topic partition's state and its handling of log and leadership events. Requests are handled in submodules such as
//! `produce.rs` and `fetch.rs`.

pub(crate) mod adding_replicas;
pub(crate) mod catch_up;
pub(crate) mod compaction;
pub(crate) mod copies;
pub(crate) mod delete_records;
pub(crate) mod fetch;
pub(crate) mod in_sync;
pub(crate) mod machine_snapshots;
pub(crate) mod marks;
pub(crate) mod offset_queries;
pub(crate) mod produce;
pub(crate) mod producer_expiry;
pub(crate) mod producer_snapshots;
pub(crate) mod producers;
pub(crate) mod record_ages;
pub(crate) mod retention;
pub(crate) mod tier_retention;
pub(crate) mod tiers;
pub(crate) mod tombstone_horizon;
pub(crate) mod tombstone_times;
pub(crate) mod transaction_index;
pub(crate) mod transactions;

use crate::deadlines::earliest;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::parked_requests::Parking;
use crate::group::tail::{TailBody, TailEntry};
use crate::topic_configs::Settings;
use crate::types::{DeleteError, DiskSpace, Effect, FetchError, ProduceError};
use adding_replicas::AddingReplica;
use alloc::boxed::Box;
use alloc::vec::Vec;
use catch_up::CatchUp;
use compaction::Compaction;
use copies::Copies;
use fetch::ParkedFetches;
use in_sync::InSync;
use machine_snapshots::MachineSnapshots;
use offset_queries::ParkedQueries;
use produce::Receipt;
use producer_expiry::ProducerExpiry;
use producers::Producers;
use raftline_proto::ids::{Index, NodeId, PartitionIndex, TopicId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::LogStart;
use retention::RetentionState;
use tiers::Uploads;
use transaction_index::TransactionIndex;

/// A partition's state, apart from its log and its Raft state.
#[derive(Debug)]
pub(crate) struct Partition {
    pub topic: TopicId,
    pub index: PartitionIndex,
    pub settings: Settings,
    /// Whether the brokers keep their own state in the topic.
    pub is_internal: bool,
    pub producers: Producers,
    pub transactions: TransactionIndex,
    pub producer_expiry: ProducerExpiry,
    /// The part of the shard's count of idempotent producers that stands for this partition.
    pub counted_producers: usize,
    /// The produce requests that wait for their batch to commit.
    pub quorum: Parking<Receipt>,
    /// The produce requests that wait until a majority has their batch in memory.
    pub memory: Parking<Receipt>,
    /// The produce requests that wait for the leader's own fsync.
    pub leader: Parking<Receipt>,
    /// The last entry that a majority holds in memory. Maintained only while leading.
    pub received: Index,
    pub fetches: ParkedFetches,
    /// Offset queries and fetches that wait for a majority to confirm that this replica still leads.
    pub queries: ParkedQueries,
    /// Record deletions that wait for the commit.
    pub deletions: Parking<()>,
    /// The total bytes of all batches committed since the replica started. Each waiting fetch stores the total at which
    /// enough bytes will be available, and is served when this count reaches it.
    pub committed_bytes: u64,
    pub retention: RetentionState,
    pub compaction: Compaction,
    pub adding_replicas: Box<[AddingReplica]>,
    pub in_sync: InSync,
    pub catch_up: CatchUp,
    pub machine_snapshots: MachineSnapshots,
    pub copies: Copies,
    pub uploads: Uploads,
}

impl Partition {
    pub fn new(topic: TopicId, index: PartitionIndex, settings: Settings) -> Self {
        Self {
            topic,
            index,
            settings,
            is_internal: false,
            producers: Producers::default(),
            transactions: TransactionIndex::default(),
            producer_expiry: ProducerExpiry::default(),
            counted_producers: 0,
            quorum: Parking::default(),
            memory: Parking::default(),
            leader: Parking::default(),
            received: Index::ZERO,
            fetches: ParkedFetches::default(),
            queries: ParkedQueries::default(),
            deletions: Parking::default(),
            committed_bytes: 0,
            retention: RetentionState::default(),
            compaction: Compaction::default(),
            adding_replicas: Box::default(),
            in_sync: InSync::default(),
            catch_up: CatchUp::default(),
            machine_snapshots: MachineSnapshots::default(),
            copies: Copies::default(),
            uploads: Uploads::default(),
        }
    }

    /// Tracks the producer state of an entry that was appended, by this replica or by the leader.
    pub fn appended(&mut self, entry: &TailEntry) {
        match &entry.body {
            TailBody::Data(info) => self.producers.appended(entry.id, entry.base_offset, info),
            TailBody::Command(command) => self.producer_snapshot_appended(entry, command),
            TailBody::Plain | TailBody::Metadata(_) | TailBody::Snapshot(_) => {}
        }
    }

    /// Reverts the producer state of a truncated entry.
    pub fn dropped(&mut self, entry: &TailEntry) {
        match &entry.body {
            TailBody::Data(info) => self.producers.dropped(entry.id, info),
            TailBody::Command(_) => {
                self.producers.commands_dropped(entry.id.index);
                self.copies.dropped(entry.id.index);
                self.uploads.dropped(entry.id.index);
            }
            TailBody::Plain | TailBody::Metadata(_) | TailBody::Snapshot(_) => {}
        }
    }

    /// Applies a committed entry and answers the requests that waited for it. Called exactly once per entry, in log
    /// order.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        match &entry.body {
            TailBody::Command(command) => {
                self.apply_command((entry.id, entry.base_offset), command, context)
            }
            TailBody::Data(info) => {
                if let Some(change) = self.producers.committed(entry.id, entry.base_offset, info)
                    && let Some(stamp) = info.producer
                {
                    self.transactions.apply(
                        stamp.id,
                        entry.base_offset,
                        change,
                        context.now().monotonic,
                    );
                }

                self.committed_bytes += u64::from(info.batch_bytes);
                if self.settings.compaction_lag_ms_min > 0 {
                    self.note_batch_age(entry, info, context);
                }
            }
            TailBody::Plain | TailBody::Metadata(_) | TailBody::Snapshot(_) => {}
        }

        if self.parked_writes() > 0
            && let Ok((status, tail, effects)) = context.read_access()
        {
            self.acknowledge(entry.id, &status, effects);
            self.acknowledge_deletions(entry.id, (tail.start_offset(), status.leader()), effects);
            self.acknowledge_copies(entry.id.index, tail, effects);
            self.acknowledge_tier_requests(entry.id.index, context);
        }
    }

    /// Wakes waiting fetches and queries, after the newly committed entries have been applied.
    pub fn commit_moved<P>(&mut self, context: &mut Context<'_, '_, P>) {
        self.wake_fetches(context);
        self.answer_queries(context);
    }

    /// Initialises the leader's state when this replica becomes the leader.
    pub fn leads(&mut self) {
        self.received = Index::ZERO;
        self.forget_rounds();
        self.catch_up = CatchUp::default();
        self.producer_expiry.check_soon();
        self.compaction.check_soon();
        self.retention.check_soon();
    }

    /// Fails all waiting requests when this replica steps down.
    pub fn follows<P>(&mut self, leader: Option<NodeId>, context: &mut Context<'_, '_, P>) {
        self.received = Index::ZERO;
        let term = context.term();
        let effects = context.effects();
        self.refuse_produces(&ProduceError::LeadershipLost { leader }, effects);
        self.refuse_deletions_from(
            Index::ZERO,
            &DeleteError::LeadershipLost { leader },
            effects,
        );

        let why = FetchError::NotLeader { leader, term };
        self.refuse_fetches(&why, effects);
        self.refuse_queries(&why, effects);
    }

    /// Fails the waiting produce requests because the topic was deleted. Their batches will never be read.
    pub fn refuse_writers<P>(&mut self, context: &mut Context<'_, '_, P>) {
        self.refuse_produces(&ProduceError::UnknownGroup, context.effects());
    }

    /// Fails all waiting requests because the replica is being taken offline or removed. The other replicas may still
    /// commit the entries that this replica appended.
    pub fn refuse_all<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.refuse_produces(&ProduceError::LeadershipLost { leader: None }, effects);
        self.refuse_fetches(&FetchError::UnknownGroup, effects);
        self.refuse_queries(&FetchError::UnknownGroup, effects);
        self.refuse_deletions_from(Index::ZERO, &DeleteError::UnknownGroup, effects);
    }

    /// Fails the requests that wait for entries at index `lost` or later, because this leader could not write those
    /// entries to disk.
    pub fn refused_by_disk<P>(&mut self, lost: Index, context: &mut Context<'_, '_, P>) {
        let why = match context.admission().disk {
            DiskSpace::Low {
                free_bytes,
                reserve_bytes,
            } => ProduceError::DiskFull {
                free_bytes,
                reserve_bytes,
            },
            DiskSpace::Enough => ProduceError::Busy,
        };

        self.refuse_produces_from(lost, &why, context.effects());
        self.refuse_deletions_from(lost, &DeleteError::Busy, context.effects());
    }

    /// Handles a log that was discarded and restarts at `start`. `applied` is the last entry applied from the old log.
    pub fn reset(&mut self, start: LogStart, applied: Index) {
        self.compaction.reset();
        self.machine_snapshots.reset();
        if applied < start.previous.index {
            self.producers.clear();
            self.copies.reset();
            self.uploads.reset();
            self.transactions = TransactionIndex::default();
        }
    }

    /// Applies the topic's configs, and returns whether they changed.
    pub fn configure(&mut self, settings: Settings) -> bool {
        if self.settings == settings {
            return false;
        }
        self.settings = settings;
        // New limits can make records eligible for removal even though nothing was written.
        self.retention.check_soon();
        self.compaction.check_soon();
        true
    }

    /// Answers the requests whose deadline has passed.
    pub fn time_out<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let now = context.now().monotonic;
        self.time_out_produces(now, context.effects());
        self.time_out_deletions(now, context.effects());
        if let Ok((status, tail, effects)) = context.read_access() {
            self.time_out_fetches(now, &status, tail, effects);
            self.time_out_queries(now, &status, effects);
        }
    }

    /// Returns when the next request times out or a failed compaction is retried.
    pub fn deadline(&self, group: &Group) -> Option<Monotonic> {
        let compaction = group
            .status()
            .and_then(|status| self.compaction.deadline(status.durable));
        earliest([self.first_deadline(), compaction])
    }

    /// Frees the buffers that were kept for the next batch.
    pub fn free_unused(&mut self) {
        self.producers.free_unused();
        [&mut self.quorum, &mut self.memory, &mut self.leader]
            .into_iter()
            .for_each(Parking::free_unused);
        self.deletions.free_unused();
        self.copies.requests.free_unused();
        self.uploads.requests.free_unused();
    }

    /// Returns the number of waiting produces, record deletions and requests of links and uploads.
    pub fn parked_writes(&self) -> usize {
        self.parked_produces()
            + self.deletions.len()
            + self.copies.requests.len()
            + self.uploads.requests.len()
    }

    /// Returns the number of waiting produces, over all durability levels.
    pub fn parked_produces(&self) -> usize {
        self.quorum.len() + self.memory.len() + self.leader.len()
    }

    /// Returns the total size of the collections of waiting requests, for leak checks.
    pub fn footprint(&self) -> usize {
        let produces = [&self.quorum, &self.memory, &self.leader];
        let produces: usize = produces.into_iter().map(Parking::footprint).sum();
        let waiting =
            self.deletions.footprint() + self.fetches.footprint() + self.queries.footprint();
        produces
            + waiting
            + self.machine_snapshots.footprint()
            + self.copies.requests.footprint()
            + self.uploads.requests.footprint()
    }

    /// Returns the earliest deadline of any waiting request.
    fn first_deadline(&self) -> Option<Monotonic> {
        earliest([
            self.quorum.first_deadline(),
            self.memory.first_deadline(),
            self.leader.first_deadline(),
            self.fetches.first_deadline(),
            self.queries.first_deadline(),
            self.deletions.first_deadline(),
            self.copies.requests.first_deadline(),
            self.uploads.requests.first_deadline(),
        ])
    }
}
