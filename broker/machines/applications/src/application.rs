//! The interface to an application's code, in terms of bytes. The library implements it for its users' state machines,
//! and the simulator for a counter.

use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::sync::atomic::AtomicU64;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::Timestamp;

/// One replica's copy of an application's state. It has no state until [`Application::start`] is called.
pub trait Application: Send {
    /// Creates the initial state, and deletes any stored one.
    fn start(&mut self) -> Result<(), Fault>;

    /// Drops the state, with any unfinished snapshot or restore.
    fn stop(&mut self);

    /// Checks that a command can be decoded. A committed command that no replica can decode would stop the group.
    fn check(&self, command: &[u8]) -> Result<(), Fault>;

    /// Applies a committed command. Returns its reply, or `None` if the reply cannot be encoded. Any fault stops the
    /// replica.
    fn apply(&mut self, position: Position, command: &[u8]) -> Result<Option<Bytes>, Fault>;

    fn query(&self, query: &[u8]) -> Result<Bytes, Fault>;

    /// Returns whether a snapshot, possibly a cancelled one, is still being written. No other can begin meanwhile.
    fn is_writing_snapshot(&self) -> bool {
        false
    }

    /// Freezes the current state for [`Application::next_chunk`].
    fn begin_snapshot(&mut self) -> Result<(), Fault>;

    /// Returns the next chunk of the frozen state, or `None` if it is not ready yet.
    fn next_chunk(&mut self) -> Result<Option<Chunk>, Fault>;

    /// Releases the frozen state, if there is one.
    fn end_snapshot(&mut self);

    /// Loads the next chunk of a snapshot into the initial state. Any fault stops the replica.
    fn restore(&mut self, chunk: Chunk) -> Result<(), Fault>;

    /// Returns whether the state can survive a restart. Only then are the following methods called.
    fn is_persistent(&self) -> bool {
        false
    }

    /// Opens the stored state instead of the initial one, and returns the checkpoint that it was committed with.
    fn resume(&mut self) -> Result<Option<Vec<u8>>, Fault> {
        Ok(None)
    }

    /// Stores the current state and a checkpoint atomically. Any fault stops the replica.
    fn commit(&mut self, _checkpoint: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }

    /// Returns whether a query or snapshot has failed because the stored state is corrupt.
    fn is_damaged(&self) -> bool {
        false
    }

    /// Returns whether the disk of the stored state is full. A fault is then no sign of damage.
    fn is_disk_full(&self) -> bool {
        false
    }
}

/// The facts about a command that are equal on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub offset: Offset,
    /// The term of the leader that accepted the command.
    pub term: Term,
    /// That leader's wall clock.
    pub time: Timestamp,
}

/// A piece of a snapshot, of at most [`CHUNK_BYTES`](crate::limits::CHUNK_BYTES).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    pub bytes: Bytes,
    pub is_last: bool,
}

/// A failure of the application's code, with a text that is safe to print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The code returned an error.
    Error(String),
    /// The code panicked, so its state cannot be trusted.
    Panic(String),
}

/// The work that the replicas of one type of state machine have done on a broker.
#[derive(Debug, Default)]
pub struct Counts {
    pub commands: AtomicU64,
    pub queries: AtomicU64,
    pub snapshots: AtomicU64,
    pub restores: AtomicU64,
    pub resumes: AtomicU64,
}
