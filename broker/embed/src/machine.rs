//! The traits that an application implements.

use crate::{Codec, Snapshot};
use std::cell::OnceCell;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tempfile::TempDir;

/// The state of a service. Each replica of a group has its own copy, and applies the same commands in the same order.
///
/// The methods of one replica are called one at a time, on threads that run only state machines. They may block, but
/// the replica counts as stopped after five seconds. Where panics unwind, a panic in `apply` or `restore` stops the
/// replica too, and it is rebuilt from its log.
pub trait StateMachine: Send + 'static {
    /// The name under which groups of this type are stored. It must never change, and has 1 to 64 ASCII letters, digits,
    /// dots, dashes or underscores.
    const NAME: &'static str;

    /// A change of the state. Commands stay in the log, so later versions of the program must be able to decode them.
    type Command: Codec;
    /// The result of a command. Use a `Result` for commands that the machine can refuse.
    type Reply: Codec;
    /// A question about the state.
    type Query: Codec;
    /// The result of a query.
    type Answer: Codec;

    /// Applies a committed command.
    ///
    /// The new state and the reply must depend only on the old state and the arguments: not on a clock, on random
    /// numbers, or on the order of a `HashMap`. A command is applied again whenever the state is rebuilt, so it should
    /// have no effects outside the state.
    fn apply(&mut self, entry: EntryInfo, command: Self::Command) -> Self::Reply;

    /// Answers a query, without changing the state. A panic fails only this query.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Returns a frozen copy or view of the whole state. Commands wait during this call, and continue while the
    /// snapshot is written.
    ///
    /// # Errors
    /// After an error the group keeps working and keeps its log. The node's health has a warning until a retry succeeds.
    fn snapshot(&self) -> io::Result<Snapshot>;

    /// Loads a snapshot. It is called only on a newly created machine, which may be a second one that only verifies
    /// the snapshot: see [`Snapshot::with_trial_restore`].
    ///
    /// # Errors
    /// Pass on the reader's errors, with which the library cancels a restore. Any other error stops the replica.
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()>;
}

/// A machine that keeps its directory across restarts, so that a replica replays only the commands since its last commit.
///
/// Register it with [`persistent_machine`](crate::NodeBuilder::persistent_machine). Keep one transaction open between
/// commits: `apply` writes to it, and `query` reads from it. [`StateMachine::restore`] always starts in an empty
/// directory. It may commit pieces by itself, because a directory without a checkpoint is never used again.
pub trait PersistentMachine: StateMachine {
    /// Stores `checkpoint` and all changes since the last commit, in one atomic transaction. The checkpoint holds the
    /// log position, its history, and the sessions with which each command is applied once.
    ///
    /// After a crash or a drop, the directory must hold the state of some commit, with that commit's checkpoint. Later
    /// changes must vanish, or their commands would be applied twice.
    ///
    /// The library commits about five seconds after a change, after 8 MiB of commands, and before each
    /// [`StateMachine::snapshot`] of a changed state.
    ///
    /// # Errors
    /// An error stops the replica, which is then rebuilt from its log. If the disk is full, it instead resumes from its
    /// last commit.
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()>;

    /// Returns the checkpoint that the directory held when the machine was created.
    ///
    /// # Errors
    /// After an error, as after `None`, the library empties the directory and creates the machine again.
    fn checkpoint(&self) -> io::Result<Option<Vec<u8>>>;

    /// Returns whether the machine has found its files corrupt. Called after a query or a snapshot has failed, and before
    /// the machine is dropped. If so, the replica is rebuilt from its log, and another replica answers the query.
    fn is_damaged(&self) -> bool {
        false
    }
}

/// The facts about a command that are equal on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EntryInfo {
    /// The Raft term of the leader that accepted the command. The pair of term and offset always grows, even after an
    /// unsafe recovery or a restore, so it can serve as a fencing token. A restore cannot know of restores or
    /// recoveries that happened after its backup was taken, and may repeat their terms.
    pub term: u64,
    /// The command's position in the log. Offsets grow, but have gaps.
    pub offset: u64,
    /// That leader's wall clock, in whole milliseconds. Like any wall clock, it can go backwards.
    pub time: SystemTime,
}

impl EntryInfo {
    /// Creates the argument with which a unit test calls [`StateMachine::apply`].
    #[must_use]
    pub const fn new(term: u64, offset: u64, time: SystemTime) -> Self {
        Self { term, offset, time }
    }
}

/// The replica for which a state machine is created.
#[derive(Debug)]
pub struct ReplicaInfo {
    group: String,
    directory: Directory,
}

#[derive(Debug)]
enum Directory {
    Temporary {
        parent: PathBuf,
        created: OnceCell<TempDir>,
    },
    Persistent(PathBuf),
}

impl ReplicaInfo {
    /// Describes a replica whose directory is a temporary one in `parent`.
    pub(crate) fn new(group: &str, parent: &Path) -> Self {
        Self {
            group: group.to_owned(),
            directory: Directory::Temporary {
                parent: parent.to_owned(),
                created: OnceCell::new(),
            },
        }
    }

    /// Describes a replica with an existing directory, which outlives it.
    pub(crate) fn at(group: &str, directory: &Path) -> Self {
        Self {
            group: group.to_owned(),
            directory: Directory::Persistent(directory.to_owned()),
        }
    }

    /// Returns the name of the group.
    #[must_use]
    pub fn group(&self) -> &str {
        &self.group
    }

    /// Returns the directory for a machine that keeps its state on disk.
    ///
    /// For a [`PersistentMachine`], it may hold the files of an earlier run. Any other machine gets a new, empty directory,
    /// which is deleted after the machine is dropped, so its files need no fsync.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn directory(&self) -> io::Result<&Path> {
        let (parent, created) = match &self.directory {
            Directory::Persistent(path) => return Ok(path),
            Directory::Temporary { parent, created } => (parent, created),
        };
        if let Some(directory) = created.get() {
            return Ok(directory.path());
        }

        std::fs::create_dir_all(parent)?;
        let directory = TempDir::with_prefix_in(format!("{:.100}-", self.group), parent)?;

        Ok(created.get_or_init(|| directory).path())
    }
}
