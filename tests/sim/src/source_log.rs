//! The partition of another cluster that a link copies. Its batches are drawn in advance, and appear as time passes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use raftline_proto::batch::compact::{self, Left};
use raftline_proto::batch::{self, BatchHeader, BatchView, Builder, Codec, marker};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{Offset, ProducerId, Term};
use raftline_proto::links::Cutover;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{Marker, Outcome, Producer, Serial};

use crate::node::WALL_START;
use crate::plan::{LinkLoad, Plan};
use crate::random::{Odds, Random};

/// All batches that the source has or will have.
#[derive(Debug, Default)]
pub struct SourceLog {
    /// The log start offset, which is at first inside the first batch.
    pub start: Offset,
    pub batches: Vec<SourceBatch>,
}

/// One batch of the source.
#[derive(Debug)]
pub struct SourceBatch {
    pub header: BatchHeader,
    /// The bytes that the copy must hold, apart from the base offset and the leader epoch.
    pub expected: Bytes,
    served: Bytes,
    written_at: Monotonic,
}

impl SourceLog {
    /// Draws the log. Before a promotion, its producers end their transactions and stop.
    #[must_use]
    pub fn draw(plan: &Plan, load: LinkLoad) -> Self {
        let mut rng = Random::from_seed(plan.seed ^ 0x50c5);
        let first = Offset(rng.between(1 << 32, 1 << 35));
        let mut writer = Writer {
            rng,
            keys: plan.upkeep.keys.max(2),
            now: Monotonic::ZERO,
            end: first,
            epoch: Term(1000),
            sequences: BTreeMap::new(),
            open: BTreeSet::new(),
            batches: Vec::new(),
        };

        let stops_at = match load.cutover {
            Cutover::Promotion => load.cutover_at,
            Cutover::Failover => load.cutover_at + plan.safety,
        };

        writer.write_records(Some(ProducerId(1)), 3);
        while writer.now < stops_at {
            writer.write_any(plan.load.pause);
        }
        while let Some(id) = writer.open.pop_first() {
            writer.write_marker(id);
        }

        Self {
            start: first + 1,
            batches: writer.batches,
        }
    }

    /// Returns the offset after the last batch that the source will ever have.
    #[must_use]
    pub fn final_end(&self) -> Offset {
        self.high_watermark(Monotonic(u64::MAX))
    }

    /// Returns the offset after the last batch that exists at `now`.
    #[must_use]
    pub fn high_watermark(&self, now: Monotonic) -> Offset {
        self.written(now)
            .last()
            .map_or(self.start, |batch| batch.header.next_offset())
    }

    /// Returns up to `count` batches, starting with the first one that ends after `from`.
    #[must_use]
    pub fn read(&self, from: Offset, count: usize, now: Monotonic) -> Bytes {
        let written = self.written(now);
        let first = written.partition_point(|batch| batch.header.next_offset() <= from);

        let mut records = Vec::new();
        for batch in written[first..].iter().take(count) {
            records.extend_from_slice(&batch.served);
        }

        records.into()
    }

    /// Returns the offset at which the leader epoch after `epoch` begins.
    #[must_use]
    pub fn epoch_end(&self, epoch: u32) -> Offset {
        self.batches
            .iter()
            .find(|batch| batch.header.leader_epoch > epoch.cast_signed())
            .map_or(self.final_end(), |batch| batch.header.base_offset)
    }

    fn written(&self, now: Monotonic) -> &[SourceBatch] {
        &self.batches[..self
            .batches
            .partition_point(|batch| batch.written_at <= now)]
    }
}

/// The source's producers. Those with even ids are transactional.
struct Writer {
    rng: Random,
    keys: u64,
    now: Monotonic,
    end: Offset,
    epoch: Term,
    sequences: BTreeMap<ProducerId, u32>,
    open: BTreeSet<ProducerId>,
    batches: Vec<SourceBatch>,
}

impl Writer {
    fn write_any(&mut self, pause: Duration) {
        self.now = self.now + self.rng.around(pause);

        let missing = match self.rng.between(1, 30) {
            1 => self.rng.between(1 << 20, 1 << 33),
            2 | 3 => self.rng.between(1, 20),
            _ => 0,
        };
        self.end = Offset(self.end.0 + missing);
        if self.rng.hit(Odds::percent(3)) {
            self.epoch = self.epoch.next();
        }

        // Producer 1 writes only the first batch, so a local producer's first batch can pass for its duplicate.
        let id = ProducerId(self.rng.between(2, 4));
        if self.rng.hit(Odds::percent(35)) && self.open.remove(&id) {
            return self.write_marker(id);
        }

        let producer = self.rng.hit(Odds::percent(80)).then_some(id);
        let count = u32::try_from(self.rng.between(1, 6)).expect("few");
        self.write_records(producer, count);
    }

    fn write_records(&mut self, producer: Option<ProducerId>, count: u32) {
        let mut builder = Builder::new(Codec::None);
        if let Some(id) = producer {
            let sequence = self.sequences.entry(id).or_default();
            builder.set_producer(ProducerBatch {
                id,
                epoch: 0,
                base_sequence: *sequence,
            });
            *sequence += count;

            if id.0.is_multiple_of(2) {
                builder.set_transactional();
                self.open.insert(id);
            }
        }

        for _ in 0..count {
            let key = format!("key-{}", self.rng.between(1, self.keys));
            let value = format!("{:.<100}", self.rng.any());
            let value = self.rng.hit(Odds::percent(80)).then_some(value.as_bytes());
            builder
                .push(self.timestamp(), Some(key.as_bytes()), value, &[])
                .expect("a small record fits");
        }

        let mut bytes = builder.build();
        if self.rng.hit(Odds::percent(20)) {
            bytes = thinned(bytes, self.rng.between(0, count.into()));
        }

        self.push(&bytes, bytes.clone());
    }

    fn write_marker(&mut self, id: ProducerId) {
        let outcome = if self.rng.coin() {
            Outcome::Commit
        } else {
            Outcome::Abort
        };

        let [served, expected] = [Serial(7), Serial::NONE].map(|serial| {
            let ending = Marker {
                outcome,
                serial,
                coordinator_epoch: 5,
            };
            marker::build(Producer { id, epoch: 0 }, ending, self.timestamp()).0
        });
        self.push(&served, expected);
    }

    fn push(&mut self, bytes: &Bytes, expected: Bytes) {
        let served = Bytes::from(batch::stamped(bytes, self.end, self.epoch).concat());
        let header = BatchHeader::decode(&served).expect("a batch just built");

        self.end = header.next_offset();
        self.batches.push(SourceBatch {
            header,
            expected,
            served,
            written_at: self.now,
        });
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp(WALL_START + (self.now.0 / 1000).cast_signed())
    }
}

/// Removes all but the first `kept` records, as the source's compaction may.
fn thinned(bytes: Bytes, kept: u64) -> Bytes {
    let view = BatchView::open(&bytes).expect("a batch just built");

    match compact::rewritten(&view, |record| record.offset.0 < kept).expect("a batch just built") {
        Left::Everything => bytes,
        Left::Some(rest) => rest,
        Left::Nothing => compact::emptied(view.header()),
    }
}
