//! Runs the kit on a correct machine in a file, and on one machine for each breach of the persistent contract.

use crate::testing::{Cause, Failure, FailureKind, MachineTest, Report};
use crate::{Codec, EntryInfo, PersistentMachine, Snapshot, StateMachine};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    /// Not a mistake: the file lags one commit behind until the drop, so a crash loses a whole commit.
    LazyCommit,
    LostLastCommit,
    WriteInApply,
    WriteOnDrop,
    LateState,
    MissingState,
    HiddenCheckpoint,
    CheckpointInRestore,
    ErasedDirectory,
    StaleAnswer,
}

/// A total and its checkpoint.
type Record = (u64, Option<Vec<u8>>);

/// A sum that stores one record in a subdirectory.
struct FileSum {
    mistake: Mistake,
    path: PathBuf,
    total: u64,
    committed: Record,
}

impl FileSum {
    fn open(directory: &Path, mistake: Mistake) -> io::Result<Self> {
        let folder = directory.join("state");
        if mistake == Mistake::ErasedDirectory && folder.exists() {
            fs::remove_dir_all(&folder)?;
        }
        fs::create_dir_all(&folder)?;

        let path = folder.join("sum");
        let mut committed: Record = (0, None);
        if path.exists() {
            committed = Record::decode(&fs::read(&path)?)?;
        }

        Ok(Self {
            mistake,
            path,
            total: committed.0,
            committed,
        })
    }

    fn store(&self, total: u64, checkpoint: Option<&[u8]>) -> io::Result<()> {
        let record: Record = (total, checkpoint.map(<[u8]>::to_vec));
        let draft = self.path.with_extension("draft");

        fs::write(&draft, record.encode()?)?;
        fs::rename(draft, &self.path)
    }
}

impl StateMachine for FileSum {
    const NAME: &'static str = "file-sum";

    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _: EntryInfo, amount: u64) -> u64 {
        self.total += amount;
        if self.mistake == Mistake::WriteInApply {
            self.store(self.total, self.committed.1.as_deref()).unwrap();
        }

        self.total
    }

    fn query(&self, (): ()) -> u64 {
        if self.mistake == Mistake::StaleAnswer {
            return self.committed.0;
        }

        self.total
    }

    /// Reads the last commit, so it is correct only if the kit commits first.
    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.committed.0)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.total = Snapshot::decode(snapshot)?;

        if self.mistake == Mistake::CheckpointInRestore {
            return self.store(self.total, Some(b"restored".as_slice()));
        }
        self.store(self.total, None)
    }
}

impl PersistentMachine for FileSum {
    fn commit(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        match (self.mistake, &self.committed) {
            (Mistake::LazyCommit | Mistake::LostLastCommit, (total, Some(previous))) => {
                self.store(*total, Some(previous.as_slice()))?;
            }
            (Mistake::LateState, (total, _)) => self.store(*total, Some(checkpoint))?,
            (Mistake::MissingState, _) => self.store(0, Some(checkpoint))?,
            _ => self.store(self.total, Some(checkpoint))?,
        }

        self.committed = (self.total, Some(checkpoint.to_vec()));
        Ok(())
    }

    fn checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        if self.mistake == Mistake::HiddenCheckpoint {
            return Ok(None);
        }

        Ok(self.committed.1.clone())
    }
}

impl Drop for FileSum {
    fn drop(&mut self) {
        let total = match self.mistake {
            Mistake::WriteOnDrop => self.total,
            Mistake::LazyCommit | Mistake::LateState => self.committed.0,
            _ => return,
        };

        self.store(total, self.committed.1.as_deref()).unwrap();
    }
}

fn with_mistake(mistake: Mistake) -> MachineTest<FileSum> {
    MachineTest::persistent(move |replica| FileSum::open(replica.directory()?, mistake))
}

fn run(test: MachineTest<FileSum>) -> Result<Report, Failure> {
    test.seed(3).run(|random| 1 + random.below(100))
}

/// Checks the verdict of a test without queries, and a part of its text.
#[track_caller]
fn assert_caught(mistake: Mistake, kind: FailureKind, cause: Cause, text: &str) {
    let failure = run(with_mistake(mistake)).unwrap_err();

    assert_eq!((failure.kind, failure.cause), (kind, cause), "{failure}");
    assert!(failure.to_string().contains(text), "{failure}");
}

#[track_caller]
fn assert_not_atomic(mistake: Mistake, text: &str) {
    assert_caught(
        mistake,
        FailureKind::SnapshotsDiffer,
        Cause::NonAtomicCommit,
        text,
    );
}

#[track_caller]
fn assert_lost(mistake: Mistake, text: &str) {
    assert_caught(
        mistake,
        FailureKind::WrongCheckpoint,
        Cause::LostCheckpoint,
        text,
    );
}

#[test]
fn a_correct_machine_resumes_from_its_directory() {
    let report = run(with_mistake(Mistake::None).queries(|_| ())).unwrap();

    assert_eq!(report.commands, 500);
    assert!(report.resumes > 20 && report.crashes > 5, "{report:?}");
}

#[test]
fn a_test_without_commands_resumes_too() {
    let report = run(with_mistake(Mistake::None).commands(0)).unwrap();
    assert!(report.resumes > 0, "{report:?}");
}

#[test]
fn a_crash_may_lose_whole_commits() {
    let report = run(with_mistake(Mistake::LazyCommit).queries(|_| ())).unwrap();
    assert!(report.resumes > 20, "{report:?}");
}

#[test]
fn a_drop_that_loses_a_commit_is_caught() {
    assert_lost(Mistake::LostLastCommit, "not that of the last commit");
}

#[test]
fn changes_that_are_stored_without_a_checkpoint_are_caught() {
    assert_not_atomic(Mistake::WriteInApply, "The checkpoint is that of command");
}

#[test]
fn changes_that_are_stored_on_drop_are_caught() {
    assert_not_atomic(Mistake::WriteOnDrop, "after a drop");
}

#[test]
fn a_checkpoint_that_is_stored_before_its_state_is_caught() {
    assert_not_atomic(Mistake::LateState, "after a crash");
}

#[test]
fn a_checkpoint_without_its_state_is_caught() {
    assert_not_atomic(Mistake::MissingState, "The checkpoint is that of command");
}

#[test]
fn a_checkpoint_that_is_never_returned_is_caught() {
    assert_lost(Mistake::HiddenCheckpoint, "has no checkpoint");
}

#[test]
fn a_constructor_that_erases_the_directory_is_caught() {
    assert_lost(Mistake::ErasedDirectory, "has no checkpoint");
}

#[test]
fn a_checkpoint_from_restore_is_caught() {
    assert_caught(
        Mistake::CheckpointInRestore,
        FailureKind::WrongCheckpoint,
        Cause::StrayCheckpoint,
        "before its first commit",
    );
}

#[test]
fn an_answer_that_misses_uncommitted_changes_is_caught() {
    let failure = run(with_mistake(Mistake::StaleAnswer).queries(|_| ())).unwrap_err();

    assert_eq!(
        (failure.number, failure.kind, failure.cause),
        (1, FailureKind::AnswersDiffer, Cause::CommitDependence)
    );
}
