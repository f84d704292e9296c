//! Calls one machine, and compares its results with the recorded ones.

use super::failure::{Cause, FailureKind, Finding};
use super::history::{Step, hash};
use crate::host::guarded;
use crate::{Codec, EntryInfo, PersistentMachine, ReplicaInfo, Snapshot, StateMachine};
use raftline_applications::application::Fault;
use std::io;
use std::path::Path;

/// The source of a test's machines.
pub(super) struct Factory<M> {
    constructor: Constructor<M>,
    /// The method `commit`, if the machine is tested as a persistent one.
    pub commit: Option<CommitMethod<M>>,
}

type Constructor<M> = Box<dyn Fn(&ReplicaInfo) -> io::Result<M>>;
type CommitMethod<M> = fn(&mut M, &[u8]) -> io::Result<()>;

pub(super) struct Replica<M> {
    machine: M,
    /// The owner of the machine's directory, which must be dropped after the machine.
    _info: ReplicaInfo,
    commit: Option<CommitMethod<M>>,
    needs_commit: bool,
    pub place: Place,
}

/// The command and the cause to which a replica's failure would be attributed.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub number: usize,
    pub cause: Cause,
}

impl<M> Factory<M> {
    pub fn new(constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + 'static) -> Self {
        Self {
            constructor: Box::new(constructor),
            commit: None,
        }
    }
}

impl<M: PersistentMachine> Replica<M> {
    pub fn checkpoint(&self) -> Result<Option<Vec<u8>>, Finding> {
        self.place
            .call("reading the checkpoint", || self.machine.checkpoint())
    }
}

impl<M: StateMachine> Replica<M> {
    /// Creates a replica that owns a new directory.
    pub fn start(factory: &Factory<M>, number: usize, cause: Cause) -> Result<Self, Finding> {
        let info = ReplicaInfo::new(GROUP, &std::env::temp_dir());
        let mut replica = Self::create(factory, info, Place { number, cause })?;
        replica.needs_commit = true;

        Ok(replica)
    }

    /// Creates a replica in the caller's directory, which may hold an earlier replica's files.
    pub fn open(factory: &Factory<M>, directory: &Path, place: Place) -> Result<Self, Finding> {
        Self::create(factory, ReplicaInfo::at(GROUP, directory), place)
    }

    fn create(factory: &Factory<M>, info: ReplicaInfo, place: Place) -> Result<Self, Finding> {
        let machine = place.call("creating the machine", || (factory.constructor)(&info))?;

        Ok(Self {
            machine,
            _info: info,
            commit: factory.commit,
            needs_commit: false,
            place,
        })
    }

    /// Loads a snapshot into a new replica.
    pub fn restore(mut self, mut snapshot: &[u8]) -> Result<Self, Finding> {
        self.needs_commit = true;
        self.place.call("restoring a snapshot", || {
            self.machine.restore(&mut snapshot)
        })?;

        Ok(self)
    }

    /// Commits a persistent machine, and does nothing for another.
    pub fn commit(&mut self, checkpoint: &[u8]) -> Result<(), Finding> {
        let Some(commit) = self.commit else {
            return Ok(());
        };

        self.needs_commit = false;
        self.place
            .call("committing", || commit(&mut self.machine, checkpoint))
    }

    /// Commits if anything has changed, as a node does before a snapshot.
    pub fn commit_changes(&mut self) -> Result<(), Finding> {
        if self.needs_commit {
            let checkpoint = self.place.number.to_le_bytes();
            self.commit(&checkpoint)?;
        }

        Ok(())
    }

    pub fn apply(&mut self, entry: EntryInfo, command: &[u8]) -> Result<Vec<u8>, Finding> {
        let command = self
            .place
            .call("decoding the command", || M::Command::decode(command))?;

        self.needs_commit = true;
        self.place.call("applying the command", || {
            transmit(&self.machine.apply(entry, command))
        })
    }

    pub fn query(&self, query: &[u8]) -> Result<Vec<u8>, Finding> {
        let query = self
            .place
            .call("decoding a query", || M::Query::decode(query))?;
        self.place
            .call("answering a query", || transmit(&self.machine.query(query)))
    }

    pub fn freeze(&mut self) -> Result<Snapshot, Finding> {
        self.commit_changes()?;
        self.place
            .call("taking a snapshot", || self.machine.snapshot())
    }

    /// Applies the next step's command, and compares the reply.
    pub fn advance(&mut self, step: &Step) -> Result<(), Finding> {
        let Some((entry, command)) = &step.command else {
            return Ok(());
        };

        self.place.number += 1;
        let reply = self.apply(*entry, &command.request)?;
        if reply != command.result {
            let detail = format!("the replies differ {}", difference(&command.result, &reply));
            return Err(self.place.finding(FailureKind::RepliesDiffer, detail));
        }

        Ok(())
    }

    /// Compares the answer with that of `step`.
    pub fn check_answer(&self, step: &Step) -> Result<(), Finding> {
        if let Some(query) = &step.query {
            let answer = self.query(&query.request)?;
            if answer != query.result {
                let detail = format!("the answers differ {}", difference(&query.result, &answer));
                return Err(self.place.finding(FailureKind::AnswersDiffer, detail));
            }
        }

        Ok(())
    }

    /// Compares the answer and the snapshot with those of `step`, and returns the snapshot.
    pub fn check_state(&mut self, step: &Step) -> Result<Vec<u8>, Finding> {
        self.check_answer(step)?;

        let snapshot = self.freeze()?;
        self.place.check_snapshot(snapshot, step)
    }

    /// Writes and compares a snapshot that was taken at an earlier step.
    pub fn check_frozen(&self, snapshot: Snapshot, taken_at: &Step) -> Result<Vec<u8>, Finding> {
        let place = Place {
            cause: Cause::SnapshotNotFrozen,
            ..self.place
        };
        place.check_snapshot(snapshot, taken_at)
    }
}

impl Place {
    /// Runs the user's code, and catches its errors and panics.
    pub fn call<T>(
        self,
        activity: &str,
        code: impl FnOnce() -> io::Result<T>,
    ) -> Result<T, Finding> {
        guarded(code).map_err(|fault| match fault {
            Fault::Error(why) => {
                self.finding(FailureKind::Error, format!("{activity} failed: {why}"))
            }
            Fault::Panic(why) => {
                self.finding(FailureKind::Panic, format!("{activity} panicked: {why}"))
            }
        })
    }

    pub fn write(self, snapshot: Snapshot) -> Result<Vec<u8>, Finding> {
        let mut bytes = Vec::new();
        self.call("writing a snapshot", || snapshot.write_to(&mut bytes))?;

        Ok(bytes)
    }

    fn check_snapshot(self, snapshot: Snapshot, step: &Step) -> Result<Vec<u8>, Finding> {
        let bytes = self.write(snapshot)?;
        if hash(&bytes) != step.snapshot_hash {
            return Err(self.finding(
                FailureKind::SnapshotsDiffer,
                "the snapshots differ".to_owned(),
            ));
        }

        Ok(bytes)
    }

    pub fn finding(self, kind: FailureKind, detail: String) -> Finding {
        Finding {
            number: self.number,
            kind,
            cause: self.cause,
            detail,
        }
    }
}

/// Encodes a result, and checks that its receiver could decode it.
fn transmit<T: Codec>(result: &T) -> io::Result<Vec<u8>> {
    let bytes = result.encode()?;
    T::decode(&bytes)?;

    Ok(bytes)
}

/// Shows a few bytes of two encodings, from the first one that differs.
fn difference(expected: &[u8], found: &[u8]) -> String {
    let from = expected
        .iter()
        .zip(found)
        .take_while(|(left, right)| left == right)
        .count();
    let excerpt = |bytes: &[u8]| format!("{:?}", &bytes[from..bytes.len().min(from + 16)]);

    format!(
        "from byte {from} of their encodings: {} and {}",
        excerpt(expected),
        excerpt(found)
    )
}

/// The name of the replicas' group.
const GROUP: &str = "machine-test";
