//! The description of a failed test.

use std::fmt;

/// The first command at which a machine misbehaved. `Debug` prints the same text as `Display`, for `unwrap()`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed that generates the same commands again.
    pub seed: u64,
    /// The number of commands up to and including the failing one. It is 0 if the initial state fails.
    pub number: usize,
    /// The command's `Debug` text, or `None` for the initial state.
    pub command: Option<String>,
    /// The symptom.
    pub kind: FailureKind,
    /// The likely reason.
    pub cause: Cause,
    detail: String,
}

/// The symptom of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// Two replicas gave different replies to the command.
    RepliesDiffer,
    /// Two replicas gave different answers to a query after the command.
    AnswersDiffer,
    /// Two snapshots of the same commands have different bytes.
    SnapshotsDiffer,
    /// The machine panicked.
    Panic,
    /// The machine, its constructor or a codec returned an error.
    Error,
    /// A persistent machine returned no checkpoint, or another one than it had to.
    WrongCheckpoint,
}

/// The likely reason for a [`Failure`], judged by the history of the replica that showed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The code fails even on a single replica.
    Bug,
    /// The same commands gave different results.
    Nondeterminism,
    /// Only a replica that was restored from a snapshot misbehaved.
    IncompleteSnapshot,
    /// A snapshot changed between its creation and its writing.
    SnapshotNotFrozen,
    /// A persistent machine's results depend on the moments or the checkpoints of its commits.
    CommitDependence,
    /// A reopened directory held another state than that of its checkpoint's commit.
    NonAtomicCommit,
    /// A reopened directory lacked a committed checkpoint.
    LostCheckpoint,
    /// A directory had a checkpoint before its first commit.
    StrayCheckpoint,
    /// Another version of the machine misbehaved on this version's log or snapshots.
    IncompatibleVersion,
}

/// The part of a [`Failure`] that a replica knows.
pub(super) struct Finding {
    pub number: usize,
    pub kind: FailureKind,
    pub cause: Cause,
    pub detail: String,
}

impl Finding {
    /// Puts the events that led to the finding before its detail.
    pub fn after(mut self, events: &str) -> Self {
        self.detail = format!("after {events}, {}", self.detail);
        self
    }
}

impl Failure {
    pub(super) fn new(seed: u64, finding: Finding, commands: &[String]) -> Self {
        let Finding {
            number,
            kind,
            cause,
            detail,
        } = finding;
        let command = commands[..number].last().cloned();

        Self {
            seed,
            number,
            command,
            kind,
            cause,
            detail,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            number,
            cause,
            detail,
            ..
        } = self;

        match &self.command {
            Some(command) => writeln!(
                formatter,
                "the machine failed at command {number} (seed {seed}): {command}"
            )?,
            None => writeln!(
                formatter,
                "the machine failed before the first command (seed {seed})"
            )?,
        }

        write!(formatter, "  {detail}\n  likely cause: {cause}")
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Bug => "a bug that every replica would hit. To refuse a command, return an error as its reply",
            Self::Nondeterminism => {
                "the machine depends on a clock, random numbers, shared state or the order of a HashMap. Use \
                 EntryInfo::time and BTreeMap"
            }
            Self::IncompleteSnapshot => "`snapshot` omits a part of the state, or `restore` does not load it",
            Self::SnapshotNotFrozen => "later commands change the snapshot. Give Snapshot::stream a copy or a frozen view",
            Self::CommitDependence => {
                "the results depend on the commits. Let `apply` and `query` read the uncommitted changes, and keep the \
                 checkpoint out of the snapshot"
            }
            Self::NonAtomicCommit => {
                "the directory's state is not that of its checkpoint. Store both in one transaction in `commit`, and \
                 discard later changes, also on drop"
            }
            Self::LostCheckpoint => {
                "`commit` does not store the checkpoint, `checkpoint` does not return it, or the constructor does not \
                 keep the directory's files"
            }
            Self::StrayCheckpoint => "`restore` or the constructor stores a checkpoint. Only `commit` may store one",
            Self::IncompatibleVersion => {
                "the versions are not compatible. Keep the name and the effect of each command, add enum variants only at \
                 the end, and keep reading old snapshots"
            }
        })
    }
}
