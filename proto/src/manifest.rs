//! A partition's manifest: the list of its objects in the bucket (docs/internals/tiering.md).

mod codec;

pub use codec::{decode_rows, encode_rows};

use crate::ids::{ClusterId, Offset, ProducerId, Term};
use crate::limits::{MANIFEST_ROWS_MAX, PRODUCERS_KEPT};
use crate::record_time::age_origin;
use crate::time::Timestamp;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

/// The uploaded part of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub revision: Revision,
    /// The log start offset when the manifest was last logged as a whole.
    pub start_offset: Offset,
    /// The offset below which replicas may delete their own copies. Invariant: the rows cover the log below it.
    pub local_start: Offset,
    /// Invariant: each row starts where the previous one ends.
    pub rows: Vec<Row>,
    pub frontier: Frontier,
}

/// The position of a manifest in its partition's history. Every change of the rows has a higher one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The term of the leader that made the change. It keeps revisions ascending across an unsafe recovery.
    pub term: Term,
    pub number: u64,
}

/// The state from which the next upload continues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    /// The first offset of each transaction that is open at the end of the rows.
    pub open: Vec<(ProducerId, Offset)>,
    /// The offset below which the rows hold compacted records. A cut below it is no state that ever existed.
    pub compacted_up_to: Offset,
}

/// An object of batches, or a page that lists many such objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// The footer of an object of batches, or a whole page.
    pub index: Chunk,
    pub from: Offset,
    pub up_to: Offset,
    /// The last stable offset of a log that ends at `up_to`.
    pub stable: Offset,
    /// The term of the last batch.
    pub last_term: Term,
    /// The greatest timestamp of a record, or `i64::MIN` if there is no record.
    pub max_timestamp: Timestamp,
    pub uploaded_at: Timestamp,
    /// The total size of the batches.
    pub batch_bytes: u64,
    /// Whether a marker in this range aborts a transaction.
    pub has_aborts: bool,
    /// Since feature level 17. Without it, `max_timestamp` may come from wrong batch headers.
    pub times: Option<RowTimes>,
}

/// The facts that the uploader found by reading the timestamps of a row's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowTimes {
    /// The time from which the youngest record's age is counted, or `i64::MIN` if there is no record.
    pub age_origin: Timestamp,
    /// Whether the max timestamp in a batch's header is wrong. Those of the row and its blocks are right.
    pub has_wrong_header: bool,
}

/// A part of an object that is read and verified as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Chunk {
    pub object: ObjectId,
    pub position: u32,
    pub bytes: u32,
    /// The CRC-32 of the bytes.
    pub checksum: u32,
}

/// The name of an object among those of its partition. No name is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId {
    /// The cluster that uploaded the object. A restored cluster starts with its predecessor's objects.
    pub cluster: ClusterId,
    /// The only revision in which the object can join the manifest. For a stored manifest, that manifest's revision.
    pub revision: Revision,
    pub nonce: u64,
    pub kind: ObjectKind,
}

/// The contents of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    Batches,
    Page,
    Manifest,
}

/// The body of [`Command::Manifest`](crate::command::Command::Manifest).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ManifestChange {
    /// The whole manifest. The log needs no earlier change once this one is committed.
    Snapshot(Arc<Manifest>),
    Splice(Splice),
    /// Raises [`Manifest::local_start`].
    LocalStart(Offset),
}

/// A replacement of consecutive rows, possibly none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splice {
    /// The new revision, whose number must directly follow the manifest's.
    pub revision: Revision,
    pub replaced: Range<usize>,
    pub rows: Vec<Row>,
    pub frontier: Frontier,
}

impl Manifest {
    /// Returns the offsets that the rows cover, if there are rows.
    #[must_use]
    pub fn offsets(&self) -> Option<Range<Offset>> {
        Some(self.rows.first()?.from..self.rows.last()?.up_to)
    }

    /// Returns the offset below which all records, and the outcomes of their transactions, are uploaded.
    #[must_use]
    pub fn stable(&self) -> Offset {
        self.rows.last().map_or(Offset::ZERO, |row| row.stable)
    }

    /// Returns the size of the uploaded batches within `offsets`. A row that lies partly within counts in proportion.
    #[must_use]
    pub fn bytes_within(&self, offsets: &Range<Offset>) -> u64 {
        self.rows.iter().map(|row| row.bytes_within(offsets)).sum()
    }

    /// Returns the manifest after a splice, or `None` if the splice does not apply or would leave a hole.
    #[must_use]
    pub fn spliced(&self, splice: &Splice) -> Option<Self> {
        self.rows.get(splice.replaced.clone())?;
        let rows = [
            &self.rows[..splice.replaced.start],
            &splice.rows,
            &self.rows[splice.replaced.end..],
        ]
        .concat();

        let is_next = self.revision.number.checked_add(1) == Some(splice.revision.number);
        let is_bounded =
            rows.len() <= MANIFEST_ROWS_MAX && splice.frontier.open.len() <= PRODUCERS_KEPT;
        let is_valid = is_next && is_bounded && are_consecutive(&rows);

        is_valid.then(|| Self {
            revision: splice.revision,
            rows,
            frontier: splice.frontier.clone(),
            ..*self
        })
    }
}

impl Row {
    /// Returns the time from which retention counts the row's age, or `i64::MIN` if it has no record.
    #[must_use]
    pub fn age_origin(&self) -> Timestamp {
        match self.times {
            Some(times) => times.age_origin,
            None if self.max_timestamp == Timestamp(i64::MIN) => self.max_timestamp,
            // A wrong header may hide a record that was new at the upload.
            None => age_origin(self.max_timestamp, self.uploaded_at).max(self.uploaded_at),
        }
    }

    /// Returns whether the row stands for many rows, which its object lists.
    #[must_use]
    pub fn is_page(&self) -> bool {
        self.index.object.kind == ObjectKind::Page
    }

    /// Returns the row's share of [`Manifest::bytes_within`].
    #[must_use]
    pub fn bytes_within(&self, offsets: &Range<Offset>) -> u64 {
        let within = self
            .up_to
            .min(offsets.end)
            .0
            .saturating_sub(self.from.max(offsets.start).0);
        let all = self.up_to.0.saturating_sub(self.from.0).max(1);

        u64::try_from(u128::from(self.batch_bytes) * u128::from(within) / u128::from(all))
            .unwrap_or(self.batch_bytes)
    }
}

fn are_consecutive(rows: &[Row]) -> bool {
    rows.iter().all(|row| row.from < row.up_to)
        && rows.windows(2).all(|pair| pair[0].up_to == pair[1].from)
}
