//! Keeps large answers while their readers fetch them page by page.
//!
//! An answer refers to the table's own entries, so it copies no key or value, and no later write or compaction changes
//! it. It does keep replaced entries allocated, so a reader that is too slow for the table's writes loses its answer.

use super::limits::{PAGE_BYTES, PAGED_IDLE_TIME, PAGED_STALL_TIME};
use super::pieces::Piece;
use super::store::{TableStore, hash};
use super::{Outcome, TableAnswer, TableError};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::table::{Page, PageRequest, PagedAnswer};
use raftline_proto::time::{Monotonic, Now};

/// The paged answers of one replica.
#[derive(Debug, Default)]
pub(super) struct PagedAnswers {
    /// Oldest first.
    answers: Vec<KeptAnswer>,
    /// The limit on the answers' own memory, and also on the replaced entries. One answer may exceed it.
    bytes_max: u64,
    opened: i64,
}

#[derive(Debug)]
struct KeptAnswer {
    pieces: Vec<Piece>,
    encoded_bytes: u64,
    /// The memory of the pieces, and of the entries that had left the table when the answer was built.
    own_bytes: u64,
    /// The cost of the other entries.
    shared_bytes: u64,
    /// The value of [`TableStore::retired_bytes`] when the answer was built.
    retired_before: u64,
    /// The id of each reader, and the time of its last request.
    readers: BTreeMap<i64, Monotonic>,
}

impl PagedAnswers {
    /// Keeps an answer for a new reader. Identical answers are stored once.
    pub fn open(
        &mut self,
        now: Now,
        pieces: Vec<Piece>,
        revision: i64,
        store: &TableStore,
    ) -> Result<PagedAnswer, TableError> {
        let index = match self.answers.iter().position(|kept| kept.pieces == pieces) {
            Some(index) => index,
            None => self.admit(now.monotonic, KeptAnswer::new(pieces, store))?,
        };

        // The clocks distinguish this id from those of other replicas and of earlier processes.
        self.opened += 1;
        let time = hash(&now.monotonic.0.to_le_bytes(), now.wall.0);
        let id = hash(&time.to_le_bytes(), self.opened);

        let answer = &mut self.answers[index];
        answer.readers.insert(id, now.monotonic);
        Ok(PagedAnswer {
            id,
            revision,
            bytes: answer.encoded_bytes,
            leader: None,
        })
    }

    /// Returns a page, or `Unavailable` if this replica does not hold the answer.
    pub fn read(
        &mut self,
        now: Monotonic,
        request: &PageRequest,
        reserved_bytes: Option<u64>,
    ) -> TableAnswer {
        let answer = self
            .answers
            .iter_mut()
            .find(|answer| answer.readers.contains_key(&request.id))
            .ok_or(TableError::Unavailable)?;

        if request.is_release {
            answer.readers.remove(&request.id);
            self.answers.retain(|answer| !answer.readers.is_empty());
            return Ok(Outcome::Page(Page::default()));
        }

        answer.readers.insert(request.id, now);
        Ok(answer.page(request.position, reserved_bytes))
    }

    /// Returns an upper estimate of the memory that only the answers keep allocated.
    pub fn bytes(&self, store: &TableStore) -> u64 {
        self.own_bytes() + self.replaced_bytes(store)
    }

    /// Drops the oldest answers until the replaced entries fit `bytes_max`, or the size of the largest answer.
    pub fn trim(&mut self, store: &TableStore, bytes_max: u64) {
        self.bytes_max = bytes_max;

        let sizes = self.answers.iter().map(|answer| answer.shared_bytes);
        let allowed = sizes.fold(bytes_max, u64::max);
        while self.replaced_bytes(store) > allowed {
            self.answers.remove(0);
        }
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        let times = self
            .answers
            .iter()
            .flat_map(|answer| answer.readers.values());
        times.min().map(|last| *last + PAGED_IDLE_TIME)
    }

    /// Drops the readers that have requested no page for the time `idle`.
    pub fn drop_idle(&mut self, now: Monotonic, idle: Duration) {
        for answer in &mut self.answers {
            answer.readers.retain(|_, last| now < *last + idle);
        }
        self.answers.retain(|answer| !answer.readers.is_empty());
    }

    pub fn clear(&mut self) {
        self.answers.clear();
    }

    fn admit(&mut self, now: Monotonic, answer: KeptAnswer) -> Result<usize, TableError> {
        if !self.has_space_for(&answer) {
            self.drop_idle(now, PAGED_STALL_TIME);
        }
        if !self.has_space_for(&answer) {
            return Err(TableError::ResponseMemoryFull);
        }

        self.answers.push(answer);
        Ok(self.answers.len() - 1)
    }

    /// Leaves out the largest answer, so that any answer is possible and none keeps all others out.
    fn has_space_for(&self, answer: &KeptAnswer) -> bool {
        let sizes = self.answers.iter().map(|kept| kept.own_bytes);
        let largest = sizes.fold(answer.own_bytes, u64::max);
        self.own_bytes() + answer.own_bytes - largest <= self.bytes_max
    }

    fn own_bytes(&self) -> u64 {
        self.answers.iter().map(|answer| answer.own_bytes).sum()
    }

    fn replaced_bytes(&self, store: &TableStore) -> u64 {
        let Some(oldest) = self.answers.first() else {
            return 0;
        };

        let shared: u64 = self.answers.iter().map(|answer| answer.shared_bytes).sum();
        shared.min(store.retired_bytes() - oldest.retired_before)
    }
}

impl KeptAnswer {
    fn new(mut pieces: Vec<Piece>, store: &TableStore) -> Self {
        pieces.shrink_to_fit();

        let mut encoded_bytes = 0;
        let mut own_bytes = size_of_val(pieces.as_slice()) as u64;
        let mut shared_bytes = 0;
        for piece in &pieces {
            encoded_bytes += piece.encoded_bytes();
            if piece.is_change() {
                own_bytes += piece.cost();
            } else {
                shared_bytes += piece.cost();
            }
        }

        Self {
            pieces,
            encoded_bytes,
            own_bytes,
            shared_bytes,
            retired_before: store.retired_bytes(),
            readers: BTreeMap::new(),
        }
    }

    fn page(&self, position: u64, reserved_bytes: Option<u64>) -> Outcome {
        let first = usize::try_from(position).unwrap_or(usize::MAX);
        let rest = self.pieces.get(first..).unwrap_or_default();

        let mut count = 0;
        let mut bytes = 0;
        for size in rest.iter().map(Piece::encoded_bytes) {
            if bytes > 0 && bytes + size > PAGE_BYTES {
                break;
            }
            count += 1;
            bytes += size;
        }

        if reserved_bytes.is_some_and(|reserved| bytes > reserved) {
            return Outcome::NeededBytes(bytes);
        }

        let mut encoded = Vec::with_capacity(usize::try_from(bytes).unwrap_or_default());
        for piece in &rest[..count] {
            piece.encode(&mut encoded);
        }

        Outcome::Page(Page {
            encoded: encoded.into(),
            next: position + count as u64,
        })
    }
}
