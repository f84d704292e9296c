//! Reads replicas' logs and summarises their entries. The observations that the checkers receive are built from these
//! summaries.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftline_executor::payload::FetchedBatches;
use raftline_proto::batch::{self, BatchHeader, BatchView, STAMP_BYTES};
use raftline_proto::command::Command;
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, Offset, Term};
use raftline_proto::transactions::BatchRole;
use raftline_storage::{Log, SimDisk};

use crate::facts::{CommandFact, Digest, Life, RecordFact, Rule, ServedBatch};
use crate::trace::mix;

/// The simulator's copy of a replica's log summary, and of the replica's state that it has already reported to the
/// checkers.
#[derive(Clone, Debug)]
pub struct View {
    pub life: Life,
    /// The id of the entry that precedes the first of `entries`.
    pub start: EntryId,
    pub entries: Vec<Digest>,
    /// The last index reported as committed.
    pub commit: Index,
    /// The highest term for which this replica's election was reported to the checkers.
    pub elected: Term,
    /// Whether the replica was the leader when last observed.
    pub leads: bool,
    /// The last two memberships observed, newest first.
    pub memberships: [Membership; 2],
}

impl View {
    /// Creates an empty summary of a log whose first entry follows `start`.
    #[must_use]
    pub fn new(life: Life, start: EntryId) -> Self {
        Self {
            life,
            start,
            entries: Vec::new(),
            commit: start.index,
            elected: Term::ZERO,
            leads: false,
            memberships: Default::default(),
        }
    }

    /// Returns the id of the last entry, or `start` if there is none.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, Digest::id)
    }

    /// Returns the entry at `index`, if the simulator has read it from the log.
    #[must_use]
    pub fn get(&self, index: Index) -> Option<&Digest> {
        self.entries.get(self.place(index)?)
    }

    /// Returns the entries in `from..up_to` that the simulator has read from the log.
    #[must_use]
    pub fn range(&self, from: Index, up_to: Index) -> &[Digest] {
        let place = |index: Index| {
            usize::try_from(index.since(self.start.index.next()))
                .expect("few entries")
                .min(self.entries.len())
        };
        self.entries.get(place(from)..place(up_to)).unwrap_or(&[])
    }

    /// Removes the entries at and after `from`.
    pub fn truncate(&mut self, from: Index) {
        if let Some(place) = self.place(from) {
            self.entries.truncate(place);
        }
    }

    /// Reads the log's new entries, and returns their number.
    pub fn refresh(&mut self, log: &Log<SimDisk>) -> Result<usize, String> {
        // Follow a trim or a reset.
        let (start, _) = log.start();
        if start.index > self.last().index {
            *self = Self {
                life: self.life,
                elected: self.elected,
                ..Self::new(self.life, start)
            };
        } else if start.index > self.start.index {
            let dropped =
                usize::try_from(start.index.since(self.start.index)).expect("few entries");
            self.entries.drain(..dropped);
            self.start = start;
        }

        let last = log.last();
        while self.last().index > last.index {
            self.entries.pop();
        }

        let before = self.entries.len();
        let mut from = self.last().index.next();
        while from <= last.index {
            let read = log
                .read_entries(from, last.index.next(), u64::MAX)
                .map_err(|error| error.to_string())?;
            for part in read.parts {
                self.entries.extend(digests(&part)?);
            }
            from = read.up_to;
        }

        if self.last() != last {
            return Err(format!(
                "the log says that it ends at {last}, its entries end at {}",
                self.last()
            ));
        }

        Ok(self.entries.len() - before)
    }

    fn place(&self, index: Index) -> Option<usize> {
        let place = usize::try_from(index.0.checked_sub(self.start.index.0 + 1)?).ok()?;
        (place < self.entries.len()).then_some(place)
    }
}

/// The simulator's summary of the log of each running replica, by node and Raft group.
pub type Views = BTreeMap<(NodeId, GroupId), View>;

/// Summarises a sequence of complete, encoded entries.
pub fn digests(bytes: &[u8]) -> Result<Vec<Digest>, String> {
    let mut rest = bytes;
    let mut digests = Vec::new();
    while !rest.is_empty() {
        let header = EntryHeader::decode(rest).map_err(|error| error.to_string())?;
        let size = usize::try_from(header.entry_bytes()).expect("entries are small");
        let (entry, after) = rest.split_at_checked(size).ok_or("an entry is cut short")?;
        digests.push(digest(header, entry)?);
        rest = after;
    }
    Ok(digests)
}

/// Verifies and summarises one encoded entry.
pub fn digest(header: EntryHeader, entry: &[u8]) -> Result<Digest, String> {
    EntryHeader::verify(entry).map_err(|error| error.to_string())?;
    let payload = &entry[HEADER_BYTES..];
    let (content, producer, role, records, newest) = match header.kind {
        EntryKind::Data => {
            let batch = BatchHeader::decode(payload).map_err(|error| error.to_string())?;
            let role = match (
                batch.attributes.is_control(),
                batch.attributes.is_transactional(),
            ) {
                (true, _) => BatchRole::Marker(
                    batch::marker::decode(&batch, payload).map_err(|error| error.to_string())?,
                ),
                (false, true) => BatchRole::Transactional,
                (false, false) => BatchRole::Plain,
            };

            (
                content_of(payload),
                batch.producer,
                role,
                batch.record_count,
                (batch.record_count > 0).then_some(batch.max_timestamp),
            )
        }
        EntryKind::NoOp
        | EntryKind::Membership
        | EntryKind::Metadata
        | EntryKind::Command
        | EntryKind::Gap
        | EntryKind::Snapshot => (0, None, BatchRole::Plain, 0, None),
    };

    let (rule, told) = match header.kind {
        EntryKind::Command => match Command::decode(payload).map_err(|error| error.to_string())? {
            Command::Compact {
                through,
                tombstones_before,
                ..
            } => (
                Some(Rule {
                    through,
                    tombstones_before,
                }),
                None,
            ),
            Command::TrimTo { offset, .. } => (None, Some(CommandFact::DeleteBelow(offset))),
            Command::Producers { .. } => (None, Some(CommandFact::Producers)),
            Command::LinkState(state) => (None, Some(CommandFact::Link(*state))),
            Command::ForgetProducers { .. }
            | Command::MachineSnapshot { .. }
            | Command::Manifest(_) => (None, None),
        },
        _ => (None, None),
    };

    Ok(Digest {
        header,
        bytes: hash(entry),
        content,
        producer,
        role,
        records,
        newest,
        rule,
        told,
    })
}

/// Hashes a batch without the fields that the leader sets, so that the result matches the producer's original.
#[must_use]
pub fn content_of(batch: &[u8]) -> u64 {
    hash(batch.get(STAMP_BYTES..).unwrap_or(&[]))
}

/// Verifies and summarises the batches of a fetch response.
pub fn served(fetched: &FetchedBatches) -> Result<Vec<ServedBatch>, String> {
    let mut served = Vec::new();
    for part in &fetched.batches {
        let mut rest: Bytes = part.clone();
        while let Some(next) = batch::next(&rest) {
            let one = next.map_err(|error| error.to_string())?;
            batch::check_crc(&one).map_err(|error| error.to_string())?;
            let header = BatchHeader::decode(&one).map_err(|error| error.to_string())?;
            served.push(ServedBatch {
                base_offset: header.base_offset,
                offset_count: header.offset_count,
                record_count: header.record_count,
                content: content_of(&one),
            });

            rest = rest.slice(one.len()..);
        }
    }

    Ok(served)
}

/// Returns the offset and hashes of each record in a batch.
pub fn records(batch: &Bytes) -> Result<Vec<(Offset, RecordFact)>, String> {
    let view = BatchView::open(batch).map_err(|error| error.to_string())?;
    let boiled = |record: Result<batch::Record<'_>, _>| {
        let record = record.map_err(|error: batch::BatchError| error.to_string())?;
        Ok((
            record.offset,
            RecordFact {
                key: record.key.map(hash),
                value: record.value.map(hash),
            },
        ))
    };

    view.records().map(boiled).collect()
}

/// Returns every record of a log, by offset.
pub fn held(log: &Log<SimDisk>) -> Result<BTreeMap<Offset, RecordFact>, String> {
    let mut held = BTreeMap::new();
    for entry in log.replay(Index::ZERO) {
        let (header, payload) = entry.map_err(|error| error.to_string())?;
        if header.kind == EntryKind::Data {
            held.extend(records(&payload)?);
        }
    }
    Ok(held)
}

/// Computes a fast, non-cryptographic hash, eight bytes at a time.
#[must_use]
pub fn hash(bytes: &[u8]) -> u64 {
    let mut hash = mix(bytes.len() as u64 ^ 0x9e37_79b9_7f4a_7c15);
    for chunk in bytes.chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        hash = mix(hash ^ u64::from_le_bytes(word));
    }
    hash
}
