//! Finds the records that a later record with the same key supersedes. The first of three methods that works is used:
//!
//! 1. A table in memory holds the last offset of each key in the uncompacted part. The compacted part has each key at
//!    most once, so its records are the latest unless the table has their key.
//! 2. If those keys do not fit, one scan sorts all key hashes into the buckets of a [`Spill`] file. Each bucket then
//!    fills a table of its own, which marks the superseded records in a bitmap.
//! 3. If the disk has no space for that file or returns it damaged, the log is scanned once per table instead.

use super::job::InputReader;
use super::keys::{ALL_KEYS, KeyHash, KeyTable};
use super::space::SpaceFloor;
use super::spill::Spill;
use super::survey::{KeyedRecord, Survey};
use super::{InputSegment, TempFiles};
use crate::disk::Disk;
use crate::error::CompactionError;
use raftline_proto::batch::Record;
use raftline_proto::ids::Index;
use std::ops::{ControlFlow, RangeInclusive};

/// The set of superseded records.
pub(super) enum Superseded {
    /// The records below their key's offset in this table.
    BelowLast(KeyTable),
    /// The records with these ordinals.
    Marked(Bitmap),
}

impl Superseded {
    /// Returns whether the set holds `record`, which has this `key` and `ordinal`.
    pub(super) fn contains(
        &self,
        survey: &Survey,
        key: &[u8],
        record: &Record<'_>,
        ordinal: u64,
    ) -> bool {
        match self {
            Self::BelowLast(table) => table.last_of(survey.hashes.of(key)) > Some(record.offset.0),
            Self::Marked(bitmap) => bitmap.contains(ordinal),
        }
    }
}

/// The search for one compaction's superseded records.
pub(super) struct Search<'a, D: Disk> {
    pub(super) reader: &'a InputReader<'a, D>,
    pub(super) files: &'a TempFiles<D>,
    pub(super) survey: &'a Survey,
    pub(super) inputs: &'a [InputSegment],
    pub(super) floor: SpaceFloor,
}

impl<D: Disk> Search<'_, D> {
    /// Returns the superseded records of a log that is already compacted through `clean_through`.
    pub(super) fn run(&self, clean_through: Index) -> Result<Superseded, CompactionError> {
        if let Some(table) = self.last_offsets(clean_through)? {
            return Ok(Superseded::BelowLast(table));
        }

        let bitmap = match self.mark_from_spill()? {
            Some(bitmap) => bitmap,
            None => self.mark_from_log()?,
        };
        Ok(Superseded::Marked(bitmap))
    }

    /// Returns the last offset of each key after the entry `after`, or `None` if the keys do not fit in memory.
    fn last_offsets(&self, after: Index) -> Result<Option<KeyTable>, CompactionError> {
        let mut table = KeyTable::new(&ALL_KEYS, self.memory_bytes_max());
        let mut fits = true;

        self.scan(after, |records| {
            for record in records {
                table.insert(record.hash, record.offset.0);
            }

            fits = table.rest_of(&ALL_KEYS).is_none();
            continue_if(fits)
        })?;

        Ok(fits.then_some(table))
    }

    /// Returns `None` if the spill file cannot be written or read back. The file is removed in any case, before the
    /// rewrite needs its space.
    fn mark_from_spill(&self) -> Result<Option<Bitmap>, CompactionError> {
        let Ok(mut spill) = Spill::create(self.files, self.memory_bytes_max(), self.floor) else {
            return Ok(None);
        };

        let mut written = Ok(());
        self.scan(Index::ZERO, |records| {
            written = records
                .iter()
                .try_for_each(|record| spill.push(record.hash, record.ordinal));
            continue_if(written.is_ok())
        })?;
        if written.and_then(|()| spill.flush()).is_err() {
            return Ok(None);
        }

        let mut bitmap = Bitmap::default();
        for bucket in 0..spill.bucket_count() {
            self.reader.check_cancelled()?;

            let share = spill.share(bucket);
            let marked = self.mark(share, &mut bitmap, |visit| spill.read(bucket, visit));
            if marked.is_err() {
                return Ok(None);
            }
        }

        Ok(Some(bitmap))
    }

    fn mark_from_log(&self) -> Result<Bitmap, CompactionError> {
        let mut bitmap = Bitmap::default();

        self.mark(ALL_KEYS, &mut bitmap, |visit| {
            self.scan(Index::ZERO, |records| {
                for record in records {
                    visit(record.hash, record.ordinal);
                }
                ControlFlow::Continue(())
            })
        })?;

        Ok(bitmap)
    }

    /// Marks the superseded records of the keys in `share`. `read` must visit the hash and ordinal of those keys'
    /// records in log order. It is called once for each table that the keys fill.
    fn mark<E>(
        &self,
        share: RangeInclusive<u64>,
        bitmap: &mut Bitmap,
        read: impl Fn(&mut dyn FnMut(KeyHash, u64)) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut rest = Some(share);

        while let Some(share) = rest {
            let mut table = KeyTable::new(&share, self.memory_bytes_max());
            read(&mut |hash, ordinal| {
                if let Some(previous) = table.insert(hash, ordinal) {
                    bitmap.insert(previous);
                }
            })?;

            rest = table.rest_of(&share);
        }

        Ok(())
    }

    fn scan(
        &self,
        after: Index,
        mut visit: impl FnMut(&[KeyedRecord]) -> ControlFlow<()>,
    ) -> Result<(), CompactionError> {
        self.survey
            .for_each_batch(self.reader, self.inputs, after, &mut visit)
    }

    fn memory_bytes_max(&self) -> u64 {
        self.survey.rule.memory_bytes_max
    }
}

/// A set of ordinals. It takes one bit for each stored record up to the last one in the set.
#[derive(Default)]
pub(super) struct Bitmap(Vec<u64>);

impl Bitmap {
    fn insert(&mut self, ordinal: u64) {
        let (word, bit) = Self::place(ordinal);
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }

        self.0[word] |= bit;
    }

    fn contains(&self, ordinal: u64) -> bool {
        let (word, bit) = Self::place(ordinal);
        self.0.get(word).is_some_and(|bits| bits & bit != 0)
    }

    fn place(ordinal: u64) -> (usize, u64) {
        let word = usize::try_from(ordinal / 64).expect("a log has fewer records than addresses");
        (word, 1 << (ordinal % 64))
    }
}

const fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}
