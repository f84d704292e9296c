//! Repeats the recorded commands on a persistent machine that commits, stops and reopens its directory at random.

use super::failure::{Cause, FailureKind, Finding};
use super::history::Step;
use super::replica::{Factory, Place, Replica};
use super::{Random, Report};
use crate::PersistentMachine;
use std::path::Path;
use std::{fs, io};
use tempfile::TempDir;

/// A replica whose directory outlives its machine.
struct StoredReplica<'a, M> {
    factory: &'a Factory<M>,
    /// The replica must be dropped before its directory.
    replica: Replica<M>,
    directory: TempDir,
    origin: Origin,
    /// The directory's commits, oldest first.
    commits: Vec<Commit>,
}

/// The state with which a directory began: a snapshot of the first `number` commands, or the initial state.
#[derive(Default)]
struct Origin {
    number: usize,
    snapshot: Option<Vec<u8>>,
}

struct Commit {
    number: usize,
    checkpoint: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq)]
enum Stop {
    Drop,
    Crash,
}

pub(super) fn run<M: PersistentMachine>(
    factory: &Factory<M>,
    steps: &[Step],
    mut random: Random,
    report: &mut Report,
) -> Result<(), Finding> {
    let mut stored = StoredReplica::create(factory, Origin::default())?;

    for number in 0..steps.len() {
        let log = &steps[..=number];
        stored.catch_up(log)?;

        // Events may follow each other without a command between them.
        while random.one_in(3) {
            match random.below(8) {
                0 => {
                    let snapshot = Some(stored.commit(log, &mut random)?);
                    stored = StoredReplica::create(factory, Origin { number, snapshot })?;
                    report.restores += 1;
                }
                1 => stored = stored.reopen(Stop::Drop, log, report)?,
                2 | 3 => stored = stored.reopen(Stop::Crash, log, report)?,
                _ => drop(stored.commit(log, &mut random)?),
            }

            stored.catch_up(log)?;
        }
    }

    // Even the shortest test resumes once.
    stored.commit(steps, &mut random)?;
    stored.reopen(Stop::Drop, steps, report).map(drop)
}

impl<'a, M: PersistentMachine> StoredReplica<'a, M> {
    /// Builds a replica in a new directory.
    fn create(factory: &'a Factory<M>, origin: Origin) -> Result<Self, Finding> {
        let place = Place {
            number: origin.number,
            cause: Cause::CommitDependence,
        };
        let directory = place.call("creating a directory", TempDir::new)?;

        let mut replica = Replica::open(factory, directory.path(), place)?;
        if let Some(snapshot) = &origin.snapshot {
            replica = replica.restore(snapshot)?;
        }
        check_no_checkpoint(&replica)?;

        Ok(Self {
            factory,
            replica,
            directory,
            origin,
            commits: Vec::new(),
        })
    }

    /// Applies the rest of `log`, without a commit.
    fn catch_up(&mut self, log: &[Step]) -> Result<(), Finding> {
        for step in &log[self.replica.place.number + 1..] {
            self.replica.advance(step)?;
            self.replica.check_answer(step)?;
        }

        Ok(())
    }

    /// Commits with a checkpoint of its own, compares the state, and returns its snapshot.
    fn commit(&mut self, log: &[Step], random: &mut Random) -> Result<Vec<u8>, Finding> {
        let number = self.replica.place.number;
        let length = *random.pick(&CHECKPOINT_BYTES);
        let checkpoint = random.bytes(length);

        self.replica.commit(&checkpoint)?;
        self.commits.push(Commit { number, checkpoint });

        self.replica.check_state(&log[number])
    }

    /// Stops the machine, and continues with a new one on the files that it has left.
    fn reopen(self, stop: Stop, log: &[Step], report: &mut Report) -> Result<Self, Finding> {
        let number = self.replica.place.number;
        let event = match stop {
            Stop::Drop => "a drop and a reopening",
            Stop::Crash => "a crash and a reopening",
        };

        report.resumes += usize::from(!self.commits.is_empty());
        self.replace_machine(stop, log)
            .map_err(|finding| Finding { number, ..finding }.after(event))
    }

    fn replace_machine(mut self, stop: Stop, log: &[Step]) -> Result<Self, Finding> {
        let place = Place {
            cause: Cause::LostCheckpoint,
            ..self.replica.place
        };

        let mut copy = None;
        if stop == Stop::Crash {
            copy = Some(place.call("copying the directory", || copy_of(self.directory.path()))?);
        }
        drop(self.replica);
        if let Some(copy) = copy {
            self.directory = copy;
        }

        let opened = Replica::open(self.factory, self.directory.path(), place);
        if self.commits.is_empty() {
            // Without a commit, the files may be in any condition. A node would discard them.
            if let Ok(replica) = opened {
                check_no_checkpoint(&replica)?;
            }
            return Self::create(self.factory, self.origin);
        }

        self.replica = opened?;
        let position = self.find_commit(stop)?;
        self.commits.truncate(position + 1);

        let number = self.commits[position].number;
        self.replica.place = Place {
            number,
            cause: Cause::NonAtomicCommit,
        };
        self.replica
            .check_state(&log[number])
            .map_err(|mut finding| {
                finding.detail += &format!(". The checkpoint is that of command {number}");
                finding
            })?;

        Ok(self)
    }

    /// Returns the position of the commit whose checkpoint the machine reports. Only a crash may lose commits.
    fn find_commit(&self, stop: Stop) -> Result<usize, Finding> {
        let lost = |detail: &str| {
            let place = self.replica.place;
            place.finding(FailureKind::WrongCheckpoint, detail.to_owned())
        };

        let Some(checkpoint) = self.replica.checkpoint()? else {
            return Err(lost("the machine has no checkpoint"));
        };
        let is_reported = |commit: &Commit| commit.checkpoint == checkpoint;
        let Some(position) = self.commits.iter().position(is_reported) else {
            return Err(lost("the checkpoint is none of the committed ones"));
        };

        if stop == Stop::Drop && position + 1 < self.commits.len() {
            return Err(lost("the checkpoint is not that of the last commit"));
        }

        Ok(position)
    }
}

fn check_no_checkpoint<M: PersistentMachine>(replica: &Replica<M>) -> Result<(), Finding> {
    if replica.checkpoint()?.is_some() {
        let place = Place {
            cause: Cause::StrayCheckpoint,
            ..replica.place
        };
        let detail = "a directory has a checkpoint before its first commit".to_owned();
        return Err(place.finding(FailureKind::WrongCheckpoint, detail));
    }

    Ok(())
}

fn copy_of(directory: &Path) -> io::Result<TempDir> {
    let copy = TempDir::new()?;
    copy_files(directory, copy.path())?;

    Ok(copy)
}

fn copy_files(source: &Path, target: &Path) -> io::Result<()> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let copy = target.join(entry.file_name());

        if entry.file_type()?.is_dir() {
            fs::create_dir(&copy)?;
            copy_files(&entry.path(), &copy)?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }

    Ok(())
}

/// The lengths of the random checkpoints. A real one grows and shrinks with the group's sessions.
const CHECKPOINT_BYTES: [usize; 4] = [16, 100, 1000, 70_000];
