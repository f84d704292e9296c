//! The appends of one log that the next journal write makes durable, as one record.

use crate::segment::SegmentHeader;
use bytes::Bytes;
use raftline_proto::ids::{GroupId, Position};

/// Contiguous appends to one segment. Their bytes are shared with the log's tail.
pub(crate) struct Appends {
    pub(crate) group: GroupId,
    pub(crate) sequence: u64,
    /// The segment's base position in the log.
    pub(crate) base_position: Position,
    /// The file offset of the first byte.
    pub(crate) at: u64,
    /// The file offset after the last byte.
    pub(crate) end: u64,
    /// The appends before `latest`. Usually there are none, and the vector then needs no memory.
    earlier: Vec<Bytes>,
    latest: Bytes,
}

impl Appends {
    /// Starts with the complete entries `bytes`, which were appended at file offset `at`.
    fn new(header: &SegmentHeader, at: u64, bytes: Bytes) -> Self {
        let SegmentHeader {
            group,
            sequence,
            base_position,
            ..
        } = *header;

        Self {
            group,
            sequence,
            base_position,
            at,
            end: at + bytes.len() as u64,
            earlier: Vec::new(),
            latest: bytes,
        }
    }

    /// Adds the complete entries that directly follow.
    fn push(&mut self, bytes: Bytes) {
        self.end += bytes.len() as u64;
        self.earlier
            .push(std::mem::replace(&mut self.latest, bytes));
    }

    /// Returns the entries of the last append.
    pub(crate) const fn latest(&self) -> &Bytes {
        &self.latest
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &Bytes> {
        self.earlier.iter().chain([&self.latest])
    }
}

/// A log's appends since its last requested fsync, if they are small and contiguous. A busy log reuses the allocation,
/// and an idle log frees it.
#[derive(Default)]
pub(crate) struct PendingAppends(Option<Box<Option<Appends>>>);

impl PendingAppends {
    pub(crate) fn get(&self) -> Option<&Appends> {
        self.0.as_deref()?.as_ref()
    }

    pub(crate) fn take(&mut self) -> Option<Appends> {
        self.0.as_deref_mut()?.take()
    }

    /// Keeps the entries appended at file offset `at`. Without a `copy`, the next fsync cannot use the journal.
    pub(crate) fn note(&mut self, header: &SegmentHeader, at: u64, copy: Option<Bytes>) {
        let Some(copy) = copy else {
            self.0 = None;
            return;
        };

        match &mut **self.0.get_or_insert_default() {
            Some(appends) if (appends.sequence, appends.end) == (header.sequence, at) => {
                appends.push(copy)
            }
            slot => *slot = Some(Appends::new(header, at, copy)),
        }
    }

    pub(crate) fn shrink(&mut self) {
        self.0.take_if(|slot| slot.is_none());
    }
}
