//! The state machine of one region.

mod snapshot;
#[cfg(test)]
mod tests;

use crate::KeyRange;
use crate::disk::{self, CHANGED, Disk, HEADER, PAIRS, PageLimit};
use crate::limits::{PAGE_BYTES, PAIR_OVERHEAD_BYTES, SPLIT_WRITTEN_BYTES_MAX};
use crate::messages::{Change, Command, Direction, Outcome, Page, Query, Refusal, Response};
use crate::state::{Phase, State, era_of, require};
use raftline_embed::{Codec, EntryInfo, PersistentMachine, Snapshot, StateMachine};
use redb::ReadableTableMetadata;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct RegionMachine {
    disk: Disk,
    /// Written to the disk with each commit.
    state: State,
    /// Set once a query or a snapshot has failed to read the file.
    is_damaged: Arc<AtomicBool>,
}

/// Sets its flag if a panic drops it. redb can panic at a corrupt page.
struct PanicGuard<'a>(&'a AtomicBool);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.store(true, Ordering::SeqCst);
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Disk(#[from] redb::Error),
}

impl StateMachine for RegionMachine {
    const NAME: &'static str = "range-store";

    type Command = Command;
    type Reply = Outcome;
    type Query = Query;
    type Answer = Outcome;

    fn apply(&mut self, entry: EntryInfo, command: Command) -> Outcome {
        outcome(self.execute(entry, command))
    }

    fn query(&self, query: Query) -> Outcome {
        let _guard = PanicGuard(&self.is_damaged);
        outcome(self.read(query))
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let view = self.disk.view();
        let state = self.state.clone();
        let is_damaged = Arc::clone(&self.is_damaged);

        Ok(Snapshot::stream(move |writer| {
            let _guard = PanicGuard(&is_damaged);

            match view.and_then(|view| snapshot::export(&view, &state, writer)) {
                Ok(written) => written,
                Err(error) => {
                    is_damaged.store(true, Ordering::SeqCst);
                    Err(io::Error::other(error))
                }
            }
        }))
    }

    fn restore(&mut self, reader: &mut dyn Read) -> io::Result<()> {
        self.state = snapshot::import(&mut self.disk, reader)?;
        Ok(())
    }
}

impl PersistentMachine for RegionMachine {
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        let state = self.state.encode()?;

        self.store(&state, checkpoint).map_err(io::Error::other)
    }

    fn checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        header(&self.disk, CHECKPOINT_KEY)
    }

    fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::SeqCst)
    }
}

impl RegionMachine {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let mut disk = Disk::open(directory).map_err(io::Error::other)?;

        let state = match header(&disk, STATE_KEY)? {
            Some(bytes) => State::decode(&bytes)?,
            None => {
                // A checkpoint without a state would resume an empty region in the middle of its log.
                if header(&disk, CHECKPOINT_KEY)?.is_some() {
                    return Err(io::Error::other("the region's file lacks its state"));
                }

                disk.commit().map_err(io::Error::other)?;
                State::default()
            }
        };

        Ok(Self {
            disk,
            state,
            is_damaged: Arc::default(),
        })
    }

    fn store(&mut self, state: &[u8], checkpoint: &[u8]) -> Result<(), redb::Error> {
        let mut table = self.disk.table(HEADER)?;
        disk::set(&mut table, STATE_KEY, Some(state))?;
        disk::set(&mut table, CHECKPOINT_KEY, Some(checkpoint))?;
        drop(table);

        self.disk.commit()
    }

    fn execute(&mut self, entry: EntryInfo, command: Command) -> Result<Response, Failure> {
        let had_attempt = self.state.attempt().is_some();
        self.state.enter(era_of(entry.term));

        let response = self.dispatch(entry, command);

        if had_attempt && self.state.attempt().is_none() {
            self.disk.clear(CHANGED)?;
        }

        response
    }

    fn dispatch(&mut self, entry: EntryInfo, command: Command) -> Result<Response, Failure> {
        match command {
            Command::Write(changes) => self.write(&changes)?,
            Command::CompareAndPut {
                key,
                expected,
                value,
            } => {
                self.state.admit_write(&key)?;

                let current = disk::get(&self.disk.table(PAIRS)?, &key)?;
                if current != expected {
                    return Ok(Response::Mismatch);
                }

                let value = Some(value);
                self.write(&[Change { key, value }])?;
            }
            Command::DeleteRange(range) => {
                self.state.admit(self.state.era)?;
                require(self.state.range.covers(&range))?;

                let mut page = self.page(&range, Direction::Forward, PageLimit::FULL)?;
                let rest = page.rest.take();
                self.write(&page.into_deletions())?;
                return Ok(Response::Rest(rest));
            }
            Command::Describe => return Ok(Response::State(Box::new(self.state.clone()))),
            Command::Load(changes) => {
                require(self.state.phase == Phase::Loading)?;

                self.change_pairs(&changes)?;
                self.state.pages += 1;
                return Ok(Response::Size {
                    bytes: self.state.bytes,
                    rest: None,
                });
            }
            Command::TakeChanges(child) => {
                self.state.attempt_of(child)?;
                return Ok(self.take_changes()?);
            }
            Command::Purge => {
                self.purge()?;
                return Ok(Response::Rest(self.state.garbage.last().cloned()));
            }
            Command::Transition(transition) => self.state.change(transition, entry.time)?,
        }

        Ok(Response::Done)
    }

    /// Applies all of a client's changes, or none.
    fn write(&mut self, changes: &[Change]) -> Result<(), Failure> {
        for change in changes {
            self.state.admit_write(&change.key)?;
        }

        self.change_pairs(changes)?;
        Ok(self.track(changes)?)
    }

    fn change_pairs(&mut self, changes: &[Change]) -> Result<(), redb::Error> {
        let mut pairs = self.disk.table(PAIRS)?;

        for change in changes {
            let previous_bytes = disk::set(&mut pairs, &change.key, change.value.as_deref())?;
            self.state.bytes = self.state.bytes.saturating_sub(previous_bytes as u64);

            if change.value.is_some() {
                self.state.bytes += change.bytes() as u64;
            }
        }

        Ok(())
    }

    /// Notes the changes that a running split must copy.
    fn track(&mut self, changes: &[Change]) -> Result<(), redb::Error> {
        let Some(split) = &mut self.state.split else {
            return Ok(());
        };
        let Some(attempt) = &mut split.attempt else {
            return Ok(());
        };

        let mut changed = self.disk.table(CHANGED)?;
        for change in changes {
            if change.key >= split.key {
                disk::set(&mut changed, &change.key, Some(b"".as_slice()))?;
                attempt.written_bytes += (change.bytes() + PAIR_OVERHEAD_BYTES) as u64;
            }
        }

        attempt.is_sealed |= attempt.written_bytes > SPLIT_WRITTEN_BYTES_MAX;
        Ok(())
    }

    fn take_changes(&mut self) -> Result<Response, redb::Error> {
        let pairs = self.disk.table(PAIRS)?;
        let mut changed = self.disk.table(CHANGED)?;
        let all = KeyRange::all();
        let keys = disk::page(&changed, &all, Direction::Forward, PageLimit::FULL)?;

        let mut changes = Vec::new();
        let mut bytes = 0;
        for (key, _) in keys.pairs {
            if bytes >= PAGE_BYTES {
                break;
            }

            disk::set(&mut changed, &key, None)?;
            let value = disk::get(&pairs, &key)?;
            let change = Change { key, value };

            bytes += change.bytes() + PAIR_OVERHEAD_BYTES;
            changes.push(change);
        }

        let has_more = !changed.is_empty()?;
        Ok(Response::Changes { changes, has_more })
    }

    fn purge(&mut self) -> Result<(), redb::Error> {
        let Some(range) = self.state.garbage.pop() else {
            return Ok(());
        };

        let mut pairs = self.disk.table(PAIRS)?;
        let page = disk::page(&pairs, &range, Direction::Forward, PageLimit::FULL)?;
        for (key, _) in &page.pairs {
            disk::set(&mut pairs, key, None)?;
        }

        self.state.garbage.extend(page.rest);
        Ok(())
    }

    fn read(&self, query: Query) -> Result<Response, Failure> {
        match query {
            Query::Get { era, key } => {
                self.state.admit(era)?;
                require(self.state.range.contains(&key))?;

                let pairs = self.disk.table(PAIRS)?;
                Ok(Response::Value(disk::get(&pairs, &key)?))
            }
            Query::Scan {
                era,
                range,
                direction,
                pairs_max,
            } => {
                self.state.admit(era)?;
                require(self.state.range.covers(&range))?;

                let limit = PageLimit {
                    pairs: pairs_max,
                    bytes: PAGE_BYTES,
                };
                Ok(Response::Page(self.page(&range, direction, limit)?))
            }
            Query::Describe => Ok(Response::State(Box::new(self.state.clone()))),
            Query::Export {
                child,
                range,
                direction,
            } => {
                require(self.state.refers_to(child))?;

                let page = self.page(&range, direction, PageLimit::FULL)?;
                Ok(Response::Page(page))
            }
            Query::Measure { range, bytes_max } => {
                let limit = PageLimit {
                    pairs: usize::MAX,
                    bytes: bytes_max.min(PAGE_BYTES),
                };
                let Page { pairs, rest } = self.page(&range, Direction::Forward, limit)?;

                let sizes = pairs.iter().map(|(key, value)| key.len() + value.len());
                let bytes = sizes.sum::<usize>() as u64;
                Ok(Response::Size { bytes, rest })
            }
        }
    }

    fn page(
        &self,
        range: &KeyRange,
        direction: Direction,
        limit: PageLimit,
    ) -> Result<Page, redb::Error> {
        let pairs = self.disk.table(PAIRS)?;
        disk::page(&pairs, range, direction, limit)
    }
}

fn header(disk: &Disk, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let table = disk.table(HEADER).map_err(io::Error::other)?;
    let value = disk::get(&table, key).map_err(io::Error::other)?;

    Ok(value.map(Vec::from))
}

/// Panics at a disk error, so that the library stops this replica. As a reply, the error would make it differ from
/// the other replicas.
fn outcome(result: Result<Response, Failure>) -> Outcome {
    match result {
        Ok(response) => Ok(response),
        Err(Failure::Refused(refusal)) => Err(refusal),
        Err(Failure::Disk(error)) => panic!("failed to use the region's file: {error}"),
    }
}

const STATE_KEY: &[u8] = b"state";
const CHECKPOINT_KEY: &[u8] = b"checkpoint";
