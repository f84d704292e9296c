//! The queue in which one partition's records accumulate into batches. `Producer::send` fills it, and the sender task
//! drains it.

use super::Ticket;
use super::batch::OpenBatch;
use super::ticket::Observers;
use super::ticket::Settler;
use crate::clock;
use crate::config::ProducerConfig;
use crate::record::Record;
use crate::wire::Durability;
use parking_lot::Mutex;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A batch in a partition's queue. It either still accepts records, or is full and waits for the sender task.
#[derive(Debug)]
pub(crate) struct QueuedBatch {
    pub(crate) batch: OpenBatch,
    pub(crate) settler: Settler,
    pub(crate) durability: Durability,
    /// When the first record was queued.
    pub(crate) since: Instant,
}

/// The records of one partition that the sender task has not yet taken for sending.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionIndex,
    /// The index of this partition's send state (its lane) in the sender task's list.
    pub(crate) lane: usize,
    /// True while a leader is known, so that keyless records may go to this partition.
    pub(crate) usable: AtomicBool,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    closed: VecDeque<QueuedBatch>,
    open: Option<QueuedBatch>,
    /// True if the sender already knows that the queue is not empty, so further records need not wake it.
    noticed: bool,
}

/// The size limits and other inputs that [`Queue::push`] needs in order to add a record.
#[derive(Debug)]
pub(crate) struct PushParams<'a> {
    pub(crate) durability: Durability,
    pub(crate) config: &'a ProducerConfig,
    /// The size limit of a batch.
    pub(crate) batch_bytes: usize,
    /// An upper bound on the record's encoded size.
    pub(crate) record_bytes: usize,
    /// The bytes that the record counts against the producer's limit on in-flight bytes.
    pub(crate) charged_bytes: usize,
    pub(crate) budget: &'a Arc<Semaphore>,
    pub(crate) timestamp: Timestamp,
}

/// Whether adding a record requires waking the sender task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wake {
    Sender,
    Nobody,
}

impl Queue {
    pub(crate) fn new(topic: Arc<str>, partition: PartitionIndex, lane: usize) -> Self {
        Self {
            topic,
            partition,
            lane,
            usable: AtomicBool::new(true),
            state: Mutex::default(),
        }
    }

    /// Adds a record to the open batch, or to a new batch if it does not fit.
    ///
    /// # Panics
    /// If the record fits in no batch. The caller must check its size and header count.
    pub(crate) fn push(&self, record: &Record, terms: &PushParams<'_>) -> (Ticket, Wake) {
        let mut state = self.state.lock();
        let fits = |open: &QueuedBatch| {
            open.durability == terms.durability
                && open.batch.fits(terms.record_bytes, terms.batch_bytes)
        };

        let mut index = None;
        if let Some(open) = state.open.as_mut().filter(|open| fits(open)) {
            // This fails only if the timestamps are too far apart for one batch.
            index = open.batch.push(record, terms.timestamp);
        }

        let index = index.unwrap_or_else(|| {
            let full = state.open.take();
            state.closed.extend(full);
            let mut batch =
                OpenBatch::new(terms.config.compression).at_level(terms.config.compression_level);
            let index = batch
                .push(record, terms.timestamp)
                .expect("the record's size and headers were checked");
            let since = clock::monotonic();
            let observers = Observers {
                topic: self.topic.clone(),
                since,
                interceptors: terms.config.interceptors.clone(),
            };
            let settler = Settler::new(self.partition, terms.budget.clone()).observed_by(observers);

            state.open = Some(QueuedBatch {
                batch,
                settler,
                durability: terms.durability,
                since,
            });
            index
        });

        let open = state.open.as_mut().expect("opened above if there was none");
        let ticket = open.settler.ticket(index, terms.charged_bytes);
        let wake = if std::mem::replace(&mut state.noticed, true) {
            Wake::Nobody
        } else {
            Wake::Sender
        };
        (ticket, wake)
    }

    /// Removes and returns the batches that accept no more records. Also removes the batch that is still filling, if
    /// `take_open` returns true for the time of its first record. If that batch stays, its time is returned too.
    pub(crate) fn take(
        &self,
        take_open: impl FnOnce(Instant) -> bool,
    ) -> (Vec<QueuedBatch>, Option<Instant>) {
        let mut state = self.state.lock();
        let mut taken: Vec<QueuedBatch> = state.closed.drain(..).collect();
        if state
            .open
            .as_ref()
            .is_some_and(|open| take_open(open.since))
        {
            taken.extend(state.open.take());
        }

        let left = state.open.as_ref().map(|open| open.since);
        state.noticed = left.is_some();
        (taken, left)
    }

    /// Ends the batch that is still accepting records, so that a flush does not have to wait for the linger time.
    pub(crate) fn close_open(&self) {
        let mut state = self.state.lock();
        let open = state.open.take();
        state.closed.extend(open);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.open.is_none() && state.closed.is_empty()
    }

    pub(crate) fn note_usable(&self, usable: bool) {
        self.usable.store(usable, Ordering::Relaxed);
    }
}
