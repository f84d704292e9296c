//! Runs random operations interleaved with power cuts, process kills and disk failures.
//!
//! After each restart, the log must be a prefix of a state that it had since the last confirmed fsync. No confirmed
//! entry may be missing, unless it was truncated or trimmed on purpose.

use crate::common::{
    Entry, Random, Writer, contents, fresh, id, membership_after, open, random, sync,
};
use bytes::Bytes;
use raftline_proto::ids::{EntryId, Index, Offset, Position};
use raftline_storage::{CompactionRule, Log, SimDisk};
use rand::RngExt;

const ROUNDS: u64 = 300;
const LIVES: u32 = 6;

/// The log's contents at one moment.
#[derive(Clone, Debug)]
struct State {
    start: EntryId,
    start_membership: Option<Bytes>,
    entries: Vec<Entry>,
}

struct World {
    rng: Random,
    disk: SimDisk,
    segment_bytes: u64,
    log: Log<SimDisk>,
    /// The states from the last confirmed fsync to the present, oldest first.
    states: Vec<State>,
    /// The index below which the entries of the oldest state are fsynced and have not been truncated since, so that
    /// they must survive a crash.
    kept_up_to: Index,
    /// The position known to be fsynced, as the state file would record it.
    floor: Position,
    /// The states that the log would have if its last writes had not failed.
    refused: Vec<State>,
    term: u64,
    /// Whether the disk is full or nearly full.
    full: bool,
}

#[test]
fn crashes_lose_no_durable_entry_and_invent_none() {
    for seed in 0..ROUNDS {
        let passed = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            for _ in 0..LIVES {
                world.live();
                world.crash_and_recover();
            }
        });
        assert!(passed.is_ok(), "seed {seed}");
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = random(seed);
        let segment_bytes = rng.random_range(300..5000);
        let (disk, log) = fresh(segment_bytes);
        let states = vec![State {
            start: EntryId::ZERO,
            start_membership: None,
            entries: Vec::new(),
        }];

        Self {
            rng,
            disk,
            segment_bytes,
            log,
            states,
            kept_up_to: Index(1),
            floor: Position::ZERO,
            refused: Vec::new(),
            term: 1,
            full: false,
        }
    }

    fn now(&self) -> State {
        self.states.last().unwrap().clone()
    }

    fn live(&mut self) {
        for _ in 0..self.rng.random_range(0..15) {
            match self.rng.random_range(0..23) {
                20..22 => self.compact(),
                22 => self.free_disk(),
                0..10 => self.append(),
                10..12 => self.truncate(),
                12..17 => self.sync(),
                17 => self.retain(),
                19 => self.fill_disk(),
                18 => {
                    if self.rng.random_range(0..8) == 0 {
                        self.reset();
                    }
                }
                _ => self.term += 1,
            }
        }
    }

    fn append(&mut self) {
        let mut state = self.now();
        let mut writer = Writer::of(&self.log);
        for _ in 0..self.rng.random_range(1..8) {
            let bytes = self.rng.random_range(0..700);
            state.entries.push(match bytes {
                0..60 => writer.membership(&mut self.log, self.term),
                _ => writer.data(&mut self.log, self.term, bytes),
            });
        }

        if self.rng.random_range(0..15) == 0 && !self.full {
            self.disk.fail_next_write(self.rng.random_range(0..3000));
        }

        match self.log.write() {
            Ok(()) => {
                self.states.append(&mut self.refused);
                self.states.push(state);
            }
            Err(error) => {
                // Rejected entries may be complete in the file, and reappear after a restart until others replace them.
                self.refused.push(state.clone());
                state
                    .entries
                    .retain(|(header, _)| header.id.index <= error.last.index);
                self.states.push(state);
            }
        }

        assert_eq!(
            self.log.last().index,
            self.now()
                .entries
                .last()
                .map_or(self.now().start, |e| e.0.id)
                .index
        );
    }

    fn truncate(&mut self) {
        let mut state = self.now();
        if state.entries.is_empty() {
            return;
        }

        let from = state.start.index + 1 + self.rng.random_range(0..state.entries.len() as u64);
        // Compacted entries are committed, so they are never truncated.
        let from = from.max(self.log.compaction_extent().clean_through.next());

        // The same holds for the first entry of a trimmed log.
        let from = if state.start.index == Index::ZERO {
            from
        } else {
            from.max(state.start.index + 2)
        };
        if from > self.log.last().index {
            return;
        }

        self.log.truncate(from).unwrap();
        state.entries.retain(|(header, _)| header.id.index < from);
        self.states.push(state);
        self.kept_up_to = self.kept_up_to.min(from);
        self.term += 1;
    }

    fn sync(&mut self) {
        if self.log.has_pending_segment() {
            // A truncation cannot become durable until its segment exists.
            self.free_disk();
            while self.log.create_pending_segment().is_err() {}
        }

        let last = sync(&mut self.log);
        let state = self.now();
        assert_eq!(
            last,
            state
                .entries
                .last()
                .map_or(state.start, |(header, _)| header.id)
        );

        self.kept_up_to = last.index.next();
        self.states = vec![state];
        if self.rng.random() {
            self.floor = self.log.durable_position();
        }
    }

    /// Leaves little or no free space on the disk.
    fn fill_disk(&mut self) {
        self.full = true;
        self.disk.set_capacity(Some(
            self.disk.used_bytes() + self.rng.random_range(0..3000),
        ));
    }

    fn free_disk(&mut self) {
        self.full = false;
        self.disk.set_capacity(None);
    }

    fn retain(&mut self) {
        // Only committed entries are trimmed, so they must be durable first.
        self.sync();
        let bytes_max = self.rng.random_range(0..self.log.bytes() + 1);
        let up_to = self.kept_up_to.previous().unwrap_or(self.kept_up_to);
        let Some(outlived) = self.log.expired_prefix(None, Some(bytes_max), up_to) else {
            return;
        };
        let Some(first_left) = self.log.first_retained(outlived.below, up_to) else {
            return;
        };

        assert!(self.log.trim(outlived.below, up_to).unwrap());
        let mut state = self.now();
        state.start = state
            .entries
            .iter()
            .find(|(header, _)| header.id.index.next() == first_left)
            .unwrap()
            .0
            .id;

        let gone = state
            .entries
            .iter()
            .filter(|(header, _)| header.id.index <= state.start.index);
        state.start_membership = membership_after(state.start_membership.as_ref(), gone);
        state
            .entries
            .retain(|(header, _)| header.id.index > state.start.index);

        match self.rng.random_range(0..3) {
            // Leave the trim unsynced, so that a crash or further operations may come first.
            0 => self.states.push(state),
            _ => {
                self.states.push(state.clone());
                sync(&mut self.log);
                assert_eq!(self.log.start().0, state.start);
                self.states = vec![state];
            }
        }
    }

    /// Compacts the log. Files are rewritten and merged, but these entries are never dropped, so the contents stay the
    /// same.
    fn compact(&mut self) {
        self.sync();
        let state = self.now();
        if state.entries.is_empty() {
            return;
        }

        let through = state.start.index + 1 + self.rng.random_range(0..state.entries.len() as u64);
        let rule = CompactionRule {
            through,
            tombstones_before: Offset(0),
            memory_bytes_max: 0,
        };

        // Only one job can exist at a time, and an earlier one may have been leaked.
        let Ok(Some(job)) = self.log.compaction(rule) else {
            return;
        };

        if self.rng.random() {
            self.append();
        }

        let Ok(done) = job.run() else { return };

        match self.rng.random_range(0..6) {
            0 => return,
            // Leave the job's files behind, as a killed process would.
            1 => std::mem::forget(done),
            _ => drop(self.log.install_all(done).unwrap()),
        }

        let now: Vec<Entry> = contents(&self.log);
        assert_eq!(now, self.now().entries);
    }

    fn reset(&mut self) {
        let state = self.now();
        let end = state
            .entries
            .last()
            .map_or(state.start, |(header, _)| header.id);
        let previous = id(self.term, end.index.0 + self.rng.random_range(0..50));
        let membership: Option<Bytes> = self
            .rng
            .random::<bool>()
            .then(|| format!("the voters at {previous}").into());

        self.log
            .reset(previous, self.log.next_offset() + 10, membership.clone())
            .unwrap();
        self.states.push(State {
            start: previous,
            start_membership: membership,
            entries: Vec::new(),
        });

        self.kept_up_to = Index::ZERO;
        self.term += 1;
    }

    fn crash_and_recover(&mut self) {
        let seed = self.rng.random();
        self.disk = match self.rng.random_range(0..5) {
            0 => self.disk.kill(),
            1 => {
                // An fsync fails and the process stops immediately. The next process must not trust the page cache.
                self.disk.fail_next_sync();
                if let Some(ticket) = self.log.begin_sync() {
                    assert!(ticket.run().is_err());
                    assert!(ticket.run().is_err(), "a second sync must not succeed");
                }
                self.disk.kill()
            }
            2 => self.disk.durable(),
            _ => self.disk.crash(seed),
        };

        // Sometimes cut the power again right after recovery.
        if self.rng.random() {
            let log = self.reopen();
            self.found(&log);
            self.disk = self.disk.crash(seed ^ 1);
        }

        self.log = self.reopen();
        let state = self.found(&self.log);
        self.kept_up_to = state
            .entries
            .last()
            .map_or(state.start, |(header, _)| header.id)
            .index
            .next();

        self.states = vec![state];
        self.refused.clear();
        self.term += 1;
        if self.rng.random() {
            self.floor = self.log.durable_position();
        }
    }

    fn reopen(&self) -> Log<SimDisk> {
        open(&self.disk, self.segment_bytes, self.floor).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Checks the log that a restart recovered, and returns its state.
    fn found(&self, log: &Log<SimDisk>) -> State {
        let found = State {
            start: log.start().0,
            start_membership: log.start_membership().cloned(),
            entries: contents(log),
        };
        let states = self.states.iter().chain(&self.refused);
        let begins = |state: &State| (state.start, state.start_membership.clone());
        let possible = states.clone().any(|state| begins(state) == begins(&found))
            && states.clone().any(|state| {
                // The crash may have undone a trim, or combined it with an older state. So compare from the recovered
                // start, and take any entries before the state's own start from before the trim.
                let before = self.states[0].entries.iter();
                let trimmed = before.filter(|(header, _)| header.id.index <= state.start.index);
                let whole = trimmed.chain(&state.entries);
                let whole = whole.filter(|(header, _)| header.id.index > found.start.index);

                whole
                    .cloned()
                    .collect::<Vec<_>>()
                    .starts_with(&found.entries)
            });

        assert!(
            possible,
            "found {}\nof {:#?}",
            summary(&found),
            self.states.iter().map(summary).collect::<Vec<_>>()
        );

        let kept = self.states[0]
            .entries
            .iter()
            .filter(|(header, _)| header.id.index < self.kept_up_to);

        for (header, payload) in kept.filter(|(header, _)| header.id.index > found.start.index) {
            let there = found
                .entries
                .iter()
                .find(|(other, _)| other.id == header.id);
            assert_eq!(
                there.map(|(_, bytes)| bytes),
                Some(payload),
                "entry {} was durable",
                header.id
            );
        }

        found
    }
}

/// Formats a state's runs of terms for failure messages.
fn summary(state: &State) -> String {
    let mut runs = format!("after {}:", state.start);
    for pair in state
        .entries
        .chunk_by(|(a, _), (b, _)| a.id.term == b.id.term)
    {
        runs += &format!(" {}..={}", pair[0].0.id, pair[pair.len() - 1].0.id.index);
    }
    runs
}
