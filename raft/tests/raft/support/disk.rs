//! A simulated disk for one replica, which tracks written and durable state separately.

use raftline_proto::ids::{EntryId, HardState, Index, Membership};
use raftline_raft::types::{Entry, LogStart, Recovered};
use std::collections::VecDeque;

/// An entry with its payload, which the engine never sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub entry: Entry,
    pub value: u64,
}

/// One version of the log: live or durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    pub start: LogStart,
    /// The membership in force at `start`, if known.
    pub membership: Option<Membership>,
    pub entries: VecDeque<Stored>,
}

impl Log {
    pub fn last(&self) -> EntryId {
        self.entries
            .back()
            .map_or(self.start.previous, |stored| stored.entry.id)
    }

    pub fn get(&self, index: Index) -> Option<&Stored> {
        let place = index
            .get()
            .checked_sub(self.start.previous.index.get() + 1)?;
        self.entries.get(usize::try_from(place).unwrap())
    }

    /// Returns whether the log holds this entry or starts right after it.
    pub fn holds(&self, id: EntryId) -> bool {
        id == self.start.previous
            || self
                .get(id.index)
                .is_some_and(|stored| stored.entry.id == id)
    }

    fn apply(&mut self, write: Write) {
        match write {
            Write::Append(stored) => {
                assert_eq!(
                    stored.entry.id.index,
                    self.last().index.next(),
                    "a gap in the log"
                );
                self.entries.push_back(stored);
            }
            Write::Truncate(from) => self.entries.retain(|stored| stored.entry.id.index < from),
            Write::Reset(start, membership) => {
                *self = Self {
                    start,
                    membership,
                    entries: VecDeque::new(),
                }
            }
        }
    }

    fn trim(&mut self, start: LogStart) {
        if self.holds(start.previous) {
            let gone = self
                .entries
                .iter()
                .take_while(|stored| stored.entry.id.index <= start.previous.index);
            let newest = gone
                .filter_map(|stored| stored.entry.membership.clone())
                .last();
            self.membership = newest.or(self.membership.take());
            self.entries
                .retain(|stored| stored.entry.id.index > start.previous.index);
            self.start = start;
        }
    }
}

#[derive(Clone, Debug)]
enum Write {
    Append(Stored),
    Truncate(Index),
    Reset(LogStart, Option<Membership>),
}

/// The log and hard state of one replica.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// The log that reads see.
    pub live: Log,
    /// The log that is guaranteed to survive a crash.
    pub durable: Log,
    /// The unsynced writes, in order.
    pending: VecDeque<Write>,
    /// The durable term and vote.
    pub hard_state: HardState,
    /// The hard states that are not durable yet, in order.
    pub saving: VecDeque<HardState>,
    /// The commit index that is saved on disk, which may lag behind the real one.
    pub commit_hint: Index,
    /// Whether appends fail.
    pub full: bool,
    /// Whether the next start finds an incomplete write at the end of the log.
    pub torn: bool,
}

impl Disk {
    fn write(&mut self, write: Write) {
        self.live.apply(write.clone());
        self.pending.push_back(write);
    }

    pub fn append(&mut self, stored: Stored) {
        self.write(Write::Append(stored));
    }

    pub fn truncate(&mut self, from: Index) {
        self.write(Write::Truncate(from));
    }

    pub fn reset(&mut self, start: LogStart, membership: Option<&Membership>) {
        self.write(Write::Reset(start, membership.cloned()));
    }

    /// Trims the log through `through`. Returns `None` unless that entry is durable.
    pub fn trim(&mut self, through: Index) -> Option<LogStart> {
        let stored = self.live.get(through)?;
        if !self.durable.holds(stored.entry.id) {
            return None;
        }

        let start = LogStart {
            previous: stored.entry.id,
            ..LogStart::default()
        };
        self.live.trim(start);
        self.durable.trim(start);
        Some(start)
    }

    /// Returns the number of writes that await an fsync.
    pub fn unsynced(&self) -> usize {
        self.pending.len()
    }

    /// Makes the first `count` pending writes durable. Returns the last durable entry of the live log.
    pub fn synced(&mut self, count: usize) -> EntryId {
        for write in self.pending.drain(..count.min(self.pending.len())) {
            self.durable.apply(write);
        }
        self.last_durable()
    }

    /// Returns the last entry that the live and durable logs share.
    pub fn last_durable(&self) -> EntryId {
        let live = self.live.entries.iter().rev().map(|stored| stored.entry.id);
        live.chain([self.live.start.previous])
            .find(|id| self.durable.holds(*id))
            .unwrap_or(EntryId::ZERO)
    }

    /// Makes the oldest pending hard state durable and returns it.
    pub fn saved(&mut self) -> Option<HardState> {
        let hard_state = self.saving.pop_front()?;
        self.hard_state = hard_state;
        Some(hard_state)
    }

    /// Simulates a power failure that only the first `writes` unsynced writes and `saves` pending hard states survive.
    pub fn crash(&mut self, writes: usize, saves: usize) {
        self.synced(writes);
        self.pending.clear();
        self.live = self.durable.clone();
        for _ in 0..saves {
            self.saved();
        }
        self.saving.clear();
    }

    /// Returns the state that a restart finds.
    pub fn recover(&self) -> Recovered {
        assert!(
            self.pending.is_empty() && self.saving.is_empty(),
            "recovered without a crash"
        );

        let mut term_starts: Vec<EntryId> = Vec::new();
        let mut memberships = Vec::new();
        for Stored { entry, .. } in &self.live.entries {
            if term_starts
                .last()
                .is_none_or(|start| start.term < entry.id.term)
            {
                term_starts.push(entry.id);
            }
            if let Some(membership) = &entry.membership {
                memberships.push((entry.id.index, membership.clone()));
            }
        }

        Recovered {
            hard_state: self.hard_state,
            left: None,
            start: self.live.start,
            start_membership: self.live.membership.clone(),
            term_starts,
            last: self.live.last(),
            torn: self.torn,
            commit_hint: self.commit_hint,
            memberships,
        }
    }
}
