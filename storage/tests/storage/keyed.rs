//! Generates logs of keyed records, and provides a naive reference implementation of compaction.

use crate::common::{GROUP, Random};
use bytes::Bytes;
use raftline_proto::batch::compact::emptied;
use raftline_proto::batch::{
    BatchHeader, BatchView, Builder, Codec, HEADER_BYTES, append_time_stamped, stamped,
};
use raftline_proto::entry::{EntryHeader, EntryKind, ProducerBatch};
use raftline_proto::ids::{EntryId, Index, Offset, ProducerId, Term};
use raftline_proto::time::Timestamp;
use raftline_storage::{CompactionRule, Disk, Log};
use rand::RngExt;
use std::collections::BTreeMap;

/// A decoded record, as a consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    pub time: Timestamp,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

/// A decoded entry. A batch is reduced to its records, so that recompression does not affect equality.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    pub id: EntryId,
    pub kind: EntryKind,
    pub base_offset: Offset,
    pub record_count: u32,
    /// The batch's records. `None` for an unreadable batch or another kind of entry, which is compared by `payload`
    /// instead.
    pub records: Option<Vec<Record>>,
    pub producer: Option<ProducerBatch>,
    pub payload: Bytes,
}

/// A log's uncompacted entries, in order.
#[derive(Clone, Debug, Default)]
pub struct Raw {
    pub entries: Vec<(EntryHeader, Bytes)>,
    next_offset: Offset,
    term: u64,
    sequences: BTreeMap<u64, u32>,
}

impl Raw {
    pub fn new() -> Self {
        Self {
            term: 1,
            ..Self::default()
        }
    }

    /// Adds up to `count` random entries: mostly small batches in all codecs, with few distinct keys.
    pub fn grow(&mut self, rng: &mut Random, count: usize) {
        for _ in 0..count {
            match rng.random_range(0..40) {
                0 => self.term += 1,
                1 => self.push(EntryKind::NoOp, 0, Bytes::new()),
                2 => self.push(
                    EntryKind::Membership,
                    0,
                    Bytes::from_static(b"a membership"),
                ),
                3 => self.push(EntryKind::Command, 0, Bytes::from_static(b"a command")),
                4 => self.push_unreadable(rng.random()),
                5 => {
                    // A gap, as sent by a leader that has compacted further.
                    let taken = rng.random_range(0..5);
                    self.push(EntryKind::Gap, taken, Bytes::new());
                }
                _ => self.push_batch(rng),
            }
        }
    }

    /// Adds one record for each key in `0..keys`, in batches of 50.
    pub fn write_keys(&mut self, keys: u32) {
        for first in (0..keys).step_by(50) {
            let mut builder = Builder::new(Codec::None);
            let up_to = keys.min(first + 50);
            for key in first..up_to {
                builder
                    .push(Timestamp(0), Some(&key.to_le_bytes()), Some(b"v"), &[])
                    .unwrap();
            }

            self.push_stamped(&builder.build(), up_to - first);
        }
    }

    fn push_batch(&mut self, rng: &mut Random) {
        let codecs = [
            Codec::None,
            Codec::None,
            Codec::Gzip,
            Codec::Snappy,
            Codec::Lz4,
            Codec::Zstd,
        ];
        let mut builder = Builder::new(codecs[rng.random_range(0..codecs.len())]);
        let count = rng.random_range(1..8);

        for _ in 0..count {
            let key = match rng.random_range(0..60) {
                0 => None,
                1 => Some(vec![b'k'; 3000]),
                2 => Some(Vec::new()),
                _ => Some(format!("key {}", rng.random_range(0..30)).into_bytes()),
            };

            let value = (rng.random_range(0..4) > 0)
                .then(|| vec![b'v'; rng.random_range(0..60)])
                .map(|value| [&value[..], &self.entries.len().to_le_bytes()].concat());
            let time = Timestamp(rng.random_range(0..10_000));
            builder
                .push(time, key.as_deref(), value.as_deref(), &[])
                .unwrap();
        }

        if rng.random_range(0..3) > 0 {
            let id = rng.random_range(0..5);
            let sequence = self.sequences.entry(id).or_default();
            builder.set_producer(ProducerBatch {
                id: ProducerId(id),
                epoch: 0,
                base_sequence: *sequence,
            });
            *sequence += count;
        }

        self.push_stamped(&builder.build(), count);
    }

    /// Adds a batch with a valid checksum in which no record, or only the first of two, is readable.
    fn push_unreadable(&mut self, at_all: bool) {
        let mut builder = Builder::new(Codec::None);
        for key in [b"key 1", b"key 2"] {
            builder
                .push(Timestamp(3), Some(key), Some(b"value"), &[])
                .unwrap();
        }

        let mut batch = builder.build().to_vec();
        if at_all {
            // Corrupt the second record's offset delta. Both record sizes are one-byte varints.
            let second = HEADER_BYTES + 1 + usize::from(batch[HEADER_BYTES] / 2);
            batch[second + 3] = 20;
        } else {
            batch[22] = Codec::Gzip as u8;
        }

        // Stamping recomputes the checksum.
        self.push_stamped(&append_time_stamped(batch.into(), Timestamp(3)), 2);
    }

    fn push_stamped(&mut self, batch: &Bytes, count: u32) {
        let parts = stamped(batch, self.next_offset, Term(self.term));
        let payload = Bytes::from([&parts[0][..], &parts[1][..]].concat());
        self.push(EntryKind::Data, count, payload);
    }

    fn push(&mut self, kind: EntryKind, record_count: u32, payload: Bytes) {
        let header = EntryHeader {
            group: GROUP,
            id: EntryId::new(Term(self.term), Index(self.entries.len() as u64 + 1)),
            kind,
            base_offset: self.next_offset,
            record_count,
            payload_bytes: u32::try_from(payload.len()).unwrap(),
        };
        self.next_offset = header.next_offset();
        self.entries.push((header, payload));
    }

    /// Removes the entries from `from` onwards. Their replacements get a later term.
    pub fn truncate(&mut self, from: Index) {
        self.entries.retain(|(header, _)| header.id.index < from);
        self.next_offset = self.offset_after(self.last());
        self.term += 1;
    }

    /// Appends the entries that the log does not hold yet.
    pub fn append_to<D: Disk>(&self, log: &mut Log<D>, rng: &mut Random) {
        let held = usize::try_from(log.last().index.0).unwrap();
        for (header, payload) in &self.entries[held..] {
            log.append(*header, [payload.clone(), Bytes::new()]);
            if rng.random_range(0..4) == 0 {
                log.write().unwrap();
            }
        }
        log.write().unwrap();
    }

    pub fn last(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    /// Returns the offset after the last record at or below the entry `index`.
    pub fn offset_after(&self, index: Index) -> Offset {
        let nth = usize::try_from(index.0).unwrap();
        nth.checked_sub(1)
            .map_or(Offset::ZERO, |nth| self.entries[nth].0.next_offset())
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.entries
            .iter()
            .map(|(header, payload)| see(header, payload))
            .collect()
    }

    /// Returns the entries that compaction should produce.
    pub fn compacted(&self, rule: &CompactionRule) -> Vec<Seen> {
        let raw = self.seen();
        let below = || raw.iter().filter(|entry| entry.id.index <= rule.through);
        let mut last_of_key: BTreeMap<&[u8], Offset> = BTreeMap::new();
        let mut last_batch = None;

        for entry in below() {
            for record in entry.records.iter().flatten() {
                if let Some(key) = &record.key {
                    last_of_key.insert(key, record.offset);
                }
            }
            if entry.kind == EntryKind::Data {
                last_batch = Some(entry.id.index);
            }
        }

        let stays = |record: &&Record| {
            let Some(key) = &record.key else { return true };
            let is_old_tombstone = record.value.is_none() && record.offset < rule.tombstones_before;
            last_of_key[&key[..]] == record.offset && !is_old_tombstone
        };
        let judged = |entry: &Seen| {
            let mut entry = entry.clone();
            let index = entry.id.index;
            let gone = match (&entry.records, entry.kind) {
                _ if index > rule.through => false,
                (Some(records), EntryKind::Data) => {
                    let left: Vec<Record> = records.iter().filter(stays).cloned().collect();
                    let gone = left.is_empty() && last_batch != Some(index);
                    entry.records = Some(left);
                    gone
                }
                (_, EntryKind::NoOp | EntryKind::Command | EntryKind::Gap) => true,
                (
                    _,
                    EntryKind::Data
                    | EntryKind::Membership
                    | EntryKind::Metadata
                    | EntryKind::Snapshot,
                ) => false,
            };

            if gone {
                entry = Seen {
                    kind: EntryKind::Gap,
                    records: None,
                    producer: None,
                    payload: Bytes::new(),
                    ..entry
                };
            }

            entry
        };

        raw.iter().map(judged).collect()
    }
}

pub fn see(header: &EntryHeader, payload: &Bytes) -> Seen {
    let view = (header.kind == EntryKind::Data)
        .then(|| BatchView::open(payload).ok())
        .flatten();
    let records = view.as_ref().and_then(records_in);
    let producer = BatchHeader::decode(payload)
        .ok()
        .and_then(|batch| batch.producer);

    Seen {
        id: header.id,
        kind: header.kind,
        base_offset: header.base_offset,
        record_count: header.record_count,
        producer: producer.filter(|_| header.kind == EntryKind::Data),
        payload: if records.is_some() {
            Bytes::new()
        } else {
            payload.clone()
        },
        records,
    }
}

fn records_in(view: &BatchView) -> Option<Vec<Record>> {
    let record = |record: raftline_proto::batch::Record<'_>| Record {
        offset: record.offset,
        time: record.timestamp,
        key: record.key.map(<[u8]>::to_vec),
        value: record.value.map(<[u8]>::to_vec),
    };
    view.records().map(|found| found.ok().map(record)).collect()
}

/// Returns a log's entries in decoded form.
pub fn seen<D: Disk>(log: &Log<D>) -> Vec<Seen> {
    let entries = log.replay(Index::ZERO).map(Result::unwrap);
    entries
        .map(|(header, payload)| see(&header, &payload))
        .collect()
}

/// Returns all batches from the one that holds `from`, reading `bytes_max` at a time.
pub fn batches_from<D: Disk>(log: &Log<D>, from: Offset, bytes_max: u64) -> Vec<Bytes> {
    let mut batches = Vec::new();
    let mut from = from;
    loop {
        let read = log
            .read_batches(from, log.next_offset(), bytes_max)
            .unwrap()
            .batches;
        let Some(last) = read.last() else {
            return batches;
        };

        assert!(last.len() >= HEADER_BYTES);
        from = BatchHeader::decode(last).unwrap().next_offset();
        batches.extend(read);
    }
}

/// Returns whether the batch has no records and is in Kafka's format for an emptied batch.
pub fn is_empty(batch: &[u8]) -> bool {
    BatchHeader::decode(batch)
        .is_ok_and(|header| header.record_count == 0 && emptied(&header) == batch)
}

/// Runs and installs every step of a job, and returns the number of steps, or `None` if one failed.
pub fn run_steps<D: Disk>(log: &mut Log<D>, job: raftline_storage::Compaction<D>) -> Option<usize> {
    let mut next = Some(job);
    let mut steps = 0;

    while let Some(job) = next {
        let mut done = job.run().ok()?;
        while let Some(install) = log.next_install(&mut done).ok()? {
            let result = install.run();
            log.finish_install(install, result).ok()?;
        }

        drop(log.take_unlinked());
        next = done.take_rest();
        steps += 1;
    }

    Some(steps)
}

/// Runs and installs a compaction, and asserts that it reached `rule`.
pub fn compact<D: Disk>(log: &mut Log<D>, rule: CompactionRule) {
    let Some(job) = log.compaction(rule).unwrap() else {
        return;
    };
    let done = job.run().unwrap();
    let facts = log.install_all(done).unwrap();
    assert_eq!(
        (facts.clean_through, facts.tombstones_before),
        (rule.through, rule.tombstones_before)
    );
}
