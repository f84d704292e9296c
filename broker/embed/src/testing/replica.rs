//! Calls one machine, and compares its results with the recorded ones.

use super::failure::{Cause, FailureKind, Finding};
use super::history::{Step, hash};
use crate::host::guarded;
use crate::{Codec, EntryInfo, ReplicaInfo, Snapshot, StateMachine};
use raftline_applications::application::Fault;
use std::io;

pub(super) type Factory<M> = Box<dyn Fn(&ReplicaInfo) -> io::Result<M>>;

pub(super) struct Replica<M> {
    machine: M,
    /// The owner of the machine's directory, which must be dropped after the machine.
    _info: ReplicaInfo,
    pub place: Place,
}

/// The command and the cause to which a replica's failure would be attributed.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub number: usize,
    pub cause: Cause,
}

impl<M: StateMachine> Replica<M> {
    pub fn start(factory: &Factory<M>, number: usize, cause: Cause) -> Result<Self, Finding> {
        let place = Place { number, cause };
        let info = ReplicaInfo::new("machine-test", &std::env::temp_dir());
        let machine = place.call("creating the machine", || factory(&info))?;

        Ok(Self {
            machine,
            _info: info,
            place,
        })
    }

    /// Creates a replica from a snapshot of the first `number` commands.
    pub fn restore(
        factory: &Factory<M>,
        number: usize,
        mut snapshot: &[u8],
    ) -> Result<Self, Finding> {
        let mut replica = Self::start(factory, number, Cause::IncompleteSnapshot)?;
        replica.place.call("restoring a snapshot", || {
            replica.machine.restore(&mut snapshot)
        })?;

        Ok(replica)
    }

    pub fn apply(&mut self, entry: EntryInfo, command: &[u8]) -> Result<Vec<u8>, Finding> {
        let command = self
            .place
            .call("decoding the command", || M::Command::decode(command))?;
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

    pub fn freeze(&self) -> Result<Snapshot, Finding> {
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

    /// Compares the answer and the snapshot with those of `step`, and returns the snapshot.
    pub fn check_state(&self, step: &Step) -> Result<Vec<u8>, Finding> {
        if let Some(query) = &step.query {
            let answer = self.query(&query.request)?;
            if answer != query.result {
                let detail = format!("the answers differ {}", difference(&query.result, &answer));
                return Err(self.place.finding(FailureKind::AnswersDiffer, detail));
            }
        }

        self.place.check_snapshot(self.freeze()?, step)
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

    fn finding(self, kind: FailureKind, detail: String) -> Finding {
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
