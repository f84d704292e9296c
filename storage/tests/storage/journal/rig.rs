//! A test rig of several logs that share one journal, driven as a shard would drive them.

use crate::common::{Entry, contents, disk, options, random};
use bytes::Bytes;
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Incarnation, Position, Term};
use raftline_proto::time::Monotonic;
use raftline_storage::journal::{self, Replayed};
use raftline_storage::{
    Disk, LapLimits, Log, OpenError, SharedJournal, SimDisk, SyncSet, SyncTicket, TailLimits,
    log_dir,
};
use rand::RngExt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const LOGS: usize = 4;
pub const OWNER: Incarnation = Incarnation(7);
pub const LIMITS: LapLimits = LapLimits {
    bytes: 8192,
    large_bytes: 8192,
    large_from_files: 2,
    age: Duration::from_secs(10),
    files: 100,
};
/// The offset in the journal file at which the records of its first region start.
pub const RECORDS_AT: u64 = 8192;
/// The size of a journal record's header.
pub const RECORD_HEAD_BYTES: u64 = 56;

pub fn data() -> &'static Path {
    Path::new("/data")
}

pub fn shard() -> &'static Path {
    Path::new("/data/shard-0")
}

pub fn file() -> PathBuf {
    journal::path(shard())
}

pub fn dir(log: usize) -> PathBuf {
    log_dir(data(), GroupId(log as u64))
}

pub struct Rig {
    pub disk: SimDisk,
    pub journal: SharedJournal<SimDisk>,
    pub logs: Vec<Log<SimDisk>>,
    pub now: Monotonic,
    /// The entries confirmed as durable, per log.
    pub durable: Vec<Vec<Entry>>,
    pub floors: Vec<Position>,
    /// The limits of lazy writes, or `None` to write at once.
    pub tails: Option<TailLimits>,
    limits: LapLimits,
    segment_bytes: u64,
}

/// A batch of fsyncs that has not run yet.
pub struct Round {
    pub set: SyncSet<SimDisk>,
    pub tickets: Vec<(usize, SyncTicket<SimDisk>)>,
    pub journaled: usize,
}

impl Rig {
    /// Creates a rig in which each log has one fsynced entry, and the journal does not exist yet.
    pub fn without_journal(segment_bytes: u64) -> Self {
        Self::of(LOGS, LIMITS, segment_bytes)
    }

    /// Creates a test rig with `count` logs and the given journal limits. Each log has one fsynced entry, and the
    /// journal file does not exist yet.
    pub fn of(count: usize, limits: LapLimits, segment_bytes: u64) -> Self {
        let disk = disk();
        disk.create_dir_all(shard()).unwrap();
        disk.sync_dir(data()).unwrap();
        let mut rig =
            Self::start(disk, limits, segment_bytes, vec![Position::ZERO; count]).unwrap();
        rig.append_to_all(10);
        rig.sync();
        rig
    }

    /// Creates a test rig in which each log has one fsynced entry, and the journal file exists but is empty.
    pub fn new(segment_bytes: u64) -> Self {
        let mut rig = Self::without_journal(segment_bytes);
        rig.work().unwrap();
        rig
    }

    fn start(
        disk: SimDisk,
        limits: LapLimits,
        segment_bytes: u64,
        floors: Vec<Position>,
    ) -> Result<Self, OpenError> {
        let (journal, _) =
            SharedJournal::open(disk.clone(), data(), shard(), OWNER, limits).unwrap();
        let open = |log| {
            Log::open(
                disk.clone(),
                &dir(log),
                GroupId(log as u64),
                options(segment_bytes),
                floors[log],
            )
        };
        let logs = (0..floors.len()).map(open).collect::<Result<Vec<_>, _>>()?;
        let (durable, floors) = logs
            .iter()
            .map(|log| (contents(log), log.durable_position()))
            .unzip();

        Ok(Self {
            disk,
            journal,
            logs,
            now: Monotonic::ZERO,
            durable,
            floors,
            tails: None,
            limits,
            segment_bytes,
        })
    }

    /// Restarts on `disk`, and asserts that all confirmed entries survived.
    pub fn restart(&self, disk: SimDisk) -> Self {
        let next = Self::start(disk, self.limits, self.segment_bytes, self.floors.clone()).unwrap();
        for (before, after) in self.durable.iter().zip(&next.durable) {
            assert!(
                after.starts_with(before),
                "{} entries of {} are left",
                after.len(),
                before.len()
            );
        }

        Self {
            tails: self.tails.clone(),
            ..next
        }
    }

    /// Replays the journal on `disk`, and returns the result and the logs that are then corrupt.
    pub fn damaged(&self, disk: &SimDisk) -> (Replayed, Vec<usize>) {
        let replayed = journal::replay(disk, data(), shard(), OWNER).unwrap();
        let inspect = |log| {
            Log::inspect(
                disk.durable(),
                &dir(log),
                GroupId(log as u64),
                self.floors[log],
            )
        };

        (
            replayed,
            (0..LOGS)
                .filter(|log| matches!(inspect(*log), Err(OpenError::Corrupt { .. })))
                .collect(),
        )
    }

    pub fn append(&mut self, log: usize, term: u64, bytes: usize) -> bool {
        let log = &mut self.logs[log];
        let id = EntryId::new(Term(term).max(log.last().term), log.last().index.next());
        let mut payload = vec![0; bytes];
        random(id.term.0 << 40 | id.index.0 << 8 | log.group().0).fill(&mut payload[..]);

        let group = log.group();
        let base_offset = log.next_offset();
        let payload_bytes = bytes.try_into().unwrap();
        let header = EntryHeader {
            group,
            id,
            kind: EntryKind::Data,
            base_offset,
            record_count: 1,
            payload_bytes,
        };

        // Logs with even numbers lead, and the others follow.
        if group.0.is_multiple_of(2) {
            log.append(header, [payload.into(), Bytes::new()]);
        } else {
            log.append_encoded(
                &[header],
                [&header.encode(&[&payload])[..], &payload].concat().into(),
            );
        }

        match &self.tails {
            Some(limits) => log.write_lazily(limits).is_ok(),
            None => log.write().is_ok(),
        }
    }

    pub fn append_to_all(&mut self, bytes: usize) {
        for log in 0..self.logs.len() {
            assert!(self.append(log, 1, bytes));
        }
    }

    pub fn begin_round(&mut self) -> Round {
        let ticket = |(nth, log): (usize, &mut Log<SimDisk>)| Some((nth, log.begin_sync()?));
        let mut tickets: Vec<_> = self
            .logs
            .iter_mut()
            .enumerate()
            .filter_map(ticket)
            .collect();
        let write = self
            .journal
            .absorb_tickets(self.now, tickets.iter_mut().map(|(_, ticket)| ticket));

        let mut set = SyncSet::new(self.disk.clone());
        let journaled = write.as_ref().map_or(0, |write| write.logs());
        for (_, ticket) in tickets.iter() {
            set.add(ticket);
        }
        if let Some(write) = write {
            set.add_journal(&Arc::new(write));
        }

        Round {
            set,
            tickets,
            journaled,
        }
    }

    /// Runs and confirms a batch of fsyncs. Returns the number of logs that the journal covered.
    pub fn end_round(
        &mut self,
        Round {
            set,
            tickets,
            journaled,
        }: Round,
    ) -> io::Result<usize> {
        set.run()?;
        for (nth, ticket) in tickets {
            let log = &mut self.logs[nth];
            let last = log.durable_through(ticket.through());
            self.floors[nth] = log.durable_position();
            self.durable[nth] = contents(log)
                .into_iter()
                .filter(|(it, _)| it.id.index <= last.index)
                .collect();
        }

        Ok(journaled)
    }

    pub fn sync(&mut self) -> usize {
        let round = self.begin_round();
        self.end_round(round).unwrap()
    }

    /// Runs all pending journal jobs.
    pub fn work(&mut self) -> io::Result<()> {
        self.journal.tick(self.now);
        while let Some(job) = self.journal.next_job() {
            self.journal.done(self.now, job.run())?;
        }
        Ok(())
    }

    pub fn checkpoint(&mut self) {
        self.journal.end_lap();
        self.work().unwrap();
    }
}

pub fn flip(disk: &SimDisk, at: u64) {
    let byte = disk.read(&file()).unwrap()[usize::try_from(at).unwrap()];
    disk.damage(&file(), at, &[byte ^ 1]).unwrap();
}
