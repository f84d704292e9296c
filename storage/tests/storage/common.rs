//! Helpers shared by the log tests: a test group, generators of distinguishable entries, and ways to inspect a log.

use bytes::Bytes;
use raftline_proto::batch::{Builder, Codec, stamped};
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::time::Timestamp;
use raftline_storage::{Disk, Log, LogOptions, OpenError, SimDisk};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};

pub const GROUP: GroupId = GroupId(7);

pub type Random = Xoshiro256PlusPlus;

/// An entry's header and payload.
pub type Entry = (EntryHeader, Bytes);

pub fn random(seed: u64) -> Random {
    Random::seed_from_u64(seed)
}

pub fn dir() -> PathBuf {
    PathBuf::from("/data/groups/7")
}

/// Returns log options. An odd `segment_bytes` also sets a time limit of about twenty [`Writer::data`] entries, so that
/// tests with random sizes cover both limits.
pub fn options(segment_bytes: u64) -> LogOptions {
    let segment_ms = if segment_bytes.is_multiple_of(2) {
        i64::MAX
    } else {
        200
    };
    LogOptions {
        segment_bytes,
        segment_ms,
    }
}

pub fn id(term: u64, index: u64) -> EntryId {
    EntryId::new(Term(term), Index(index))
}

pub fn open(
    disk: &SimDisk,
    segment_bytes: u64,
    floor: Position,
) -> Result<Log<SimDisk>, OpenError> {
    Log::open(disk.clone(), &dir(), GROUP, options(segment_bytes), floor)
}

/// Returns a disk with a durable, empty data directory.
pub fn disk() -> SimDisk {
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

/// Returns a new disk with an empty log.
pub fn fresh(segment_bytes: u64) -> (SimDisk, Log<SimDisk>) {
    let disk = disk();
    let log = open(&disk, segment_bytes, Position::ZERO).unwrap();
    (disk, log)
}

/// Generates consecutive entries, counting those that are still buffered.
pub struct Writer {
    next: Index,
    offset: Offset,
}

impl Writer {
    pub fn of<D: Disk>(log: &Log<D>) -> Self {
        Self {
            next: log.last().index.next(),
            offset: log.next_offset(),
        }
    }

    /// Appends a data entry of 1 to 3 records. Its payload is unique per term and index, but is not a valid batch.
    pub fn data<D: Disk>(&mut self, log: &mut Log<D>, term: u64, bytes: usize) -> Entry {
        let payload = payload(term, self.next.0, bytes);
        let records = u32::try_from(1 + (self.next.0 + term) % 3).unwrap();
        self.push(log, term, EntryKind::Data, records, payload)
    }

    /// Appends a batch that takes one offset, but has no records.
    pub fn emptied_batch<D: Disk>(&mut self, log: &mut Log<D>, term: u64) -> Entry {
        let (batch, _) = raftline_proto::batch::foreign::filler();
        self.push(log, term, EntryKind::Data, 1, batch)
    }

    pub fn no_op<D: Disk>(&mut self, log: &mut Log<D>, term: u64) -> Entry {
        self.push(log, term, EntryKind::NoOp, 0, Bytes::new())
    }

    /// Appends a membership entry that is unique per term and index.
    pub fn membership<D: Disk>(&mut self, log: &mut Log<D>, term: u64) -> Entry {
        let payload = format!("the voters of {term}.{}", self.next).into();
        self.push(log, term, EntryKind::Membership, 0, payload)
    }

    /// Appends an empty producer snapshot.
    pub fn snapshot<D: Disk>(&mut self, log: &mut Log<D>, term: u64) -> Entry {
        let payload = Command::Producers {
            producers: [].into(),
        }
        .encode();
        self.push(log, term, EntryKind::Command, 0, payload.into())
    }

    /// Appends one part of a metadata snapshot.
    pub fn part<D: Disk>(
        &mut self,
        log: &mut Log<D>,
        term: u64,
        part: u32,
        is_last: bool,
    ) -> Entry {
        let payload = SnapshotPart {
            part,
            is_last,
            records: [].into(),
        }
        .encode()
        .unwrap();
        self.push(log, term, EntryKind::Snapshot, 0, payload.into())
    }

    /// Appends a `TrimTo` command that covers all records so far.
    pub fn trim_all<D: Disk>(&mut self, log: &mut Log<D>, term: u64) -> Entry {
        let payload = Command::TrimTo {
            offset: self.offset,
            reason: TrimReason::Age,
        }
        .encode();
        self.push(log, term, EntryKind::Command, 0, payload.into())
    }

    /// Appends a real record batch with one record per timestamp.
    pub fn batch<D: Disk>(
        &mut self,
        log: &mut Log<D>,
        term: u64,
        codec: Codec,
        times: &[i64],
    ) -> Entry {
        let mut builder = Builder::new(codec);
        for time in times {
            let value = time.to_string();
            builder
                .push(Timestamp(*time), None, Some(value.as_bytes()), &[])
                .unwrap();
        }

        let parts = stamped(&builder.build(), self.offset, Term(term));
        let payload = Bytes::from([&parts[0][..], &parts[1][..]].concat());
        self.push(
            log,
            term,
            EntryKind::Data,
            u32::try_from(times.len()).unwrap(),
            payload,
        )
    }

    /// Appends a real batch with one record from an idempotent producer.
    pub fn batch_of<D: Disk>(&mut self, log: &mut Log<D>, term: u64, producer: u64) -> Entry {
        let mut builder = Builder::new(Codec::None);
        builder
            .push(Timestamp(time_of(self.next.0)), None, None, &[])
            .unwrap();
        let mut batch = builder.build().to_vec();
        // Set the producer's id, epoch and sequence. Storage does not verify the batch's own checksum.
        batch[43..57].copy_from_slice(&[&producer.to_be_bytes()[..], &[0; 6]].concat());
        self.push(log, term, EntryKind::Data, 1, batch.into())
    }

    pub fn push<D: Disk>(
        &mut self,
        log: &mut Log<D>,
        term: u64,
        kind: EntryKind,
        record_count: u32,
        payload: Bytes,
    ) -> Entry {
        let header = EntryHeader {
            group: GROUP,
            id: EntryId::new(Term(term), self.next),
            kind,
            base_offset: self.offset,
            record_count,
            payload_bytes: u32::try_from(payload.len()).unwrap(),
        };

        let first = if kind == EntryKind::Data {
            payload.len() / 2
        } else {
            payload.len()
        };
        log.append(header, [payload.slice(..first), payload.slice(first..)]);
        self.next = self.next.next();
        self.offset = header.next_offset();
        (header, payload)
    }
}

/// Appends and writes `count` data entries.
pub fn fill<D: Disk>(log: &mut Log<D>, term: u64, count: usize, bytes: usize) -> Vec<Entry> {
    let mut writer = Writer::of(log);
    let entries = (0..count).map(|_| writer.data(log, term, bytes)).collect();
    log.write().unwrap();
    entries
}

fn payload(term: u64, index: u64, bytes: usize) -> Bytes {
    let mut payload = vec![0; bytes];
    random(term << 32 | index).fill(&mut payload[..]);
    if bytes >= 61 {
        payload[35..43].copy_from_slice(&time_of(index).to_be_bytes());
    }
    payload.into()
}

/// Returns the maximum timestamp of a [`Writer::data`] payload. It rises with the index, but occasionally decreases.
pub fn time_of(index: u64) -> i64 {
    let jump = if index.is_multiple_of(5) { 30 } else { 0 };
    i64::try_from(index * 10).unwrap() - jump
}

/// Fsyncs the log and returns its last durable entry.
pub fn sync<D: Disk>(log: &mut Log<D>) -> EntryId {
    match log.begin_sync() {
        Some(ticket) => {
            ticket.run().unwrap();
            log.durable_through(ticket.through())
        }
        None => log.durable(),
    }
}

/// Applies retention immediately and durably. Returns the log's new start if it moved.
pub fn retain<D: Disk>(
    log: &mut Log<D>,
    older_than: Option<Timestamp>,
    bytes_max: Option<u64>,
    up_to: Index,
) -> Option<(EntryId, Offset)> {
    let before = log.start();
    let outlived = log.expired_prefix(older_than, bytes_max, up_to)?;
    log.trim(outlived.below, up_to).unwrap();
    sync(log);
    (log.start() != before).then(|| log.start())
}

/// Returns all entries of the log.
pub fn contents<D: Disk>(log: &Log<D>) -> Vec<Entry> {
    log.replay(Index(0)).collect::<Result<_, _>>().unwrap()
}

/// Returns the paths of the non-blank segment files, oldest first.
pub fn segment_files(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.list(&dir()).unwrap_or_default();
    let files = names
        .into_iter()
        .filter(|name| name.ends_with(".segment"))
        .map(|name| dir().join(name));
    files.filter(|file| !is_blank(disk, file)).collect()
}

/// Returns whether a file is preallocated and still unused.
fn is_blank(disk: &SimDisk, file: &Path) -> bool {
    disk.read(file).unwrap().iter().all(|byte| *byte == 0)
}

/// Returns the membership in force after `entries`. Ignores entry 1, which repeats the initial membership.
pub fn membership_after<'e>(
    start: Option<&Bytes>,
    entries: impl IntoIterator<Item = &'e Entry>,
) -> Option<Bytes> {
    let is_another =
        |header: &EntryHeader| header.kind == EntryKind::Membership && header.id.index > Index(1);
    let memberships = entries.into_iter().filter(|(header, _)| is_another(header));
    memberships
        .last()
        .map(|(_, payload)| payload.clone())
        .or(start.cloned())
}
