//! Checks that a data directory's state files match the shards that are about to start.
//!
//! A Raft group's vote and its log's fsynced position are stored in its shard's state file. If the number of shards
//! changed without `resharding`, a group would not find them:
//! 1. Group 1 votes in term 5, and the vote is stored in `shard-0/state`.
//! 2. The broker restarts with two shards, and group 1 now reads `shard-1/state`.
//! 3. The group votes again in term 5 for another candidate, so the term has two leaders.

use raftline_collections::CollectOrdered;
use raftline_identity::CopyPolicy;
use raftline_proto::ids::{GroupId, Position, Term};
use raftline_storage::journal::Replayed;
use raftline_storage::{Disk, FloorsFile, STATE_REBUILD_ADVICE, StateError, StateFile, logs_dir};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why the shards must not start.
#[derive(Debug, thiserror::Error)]
pub enum ShardDirsError {
    /// The directory was written with a different number of shards than its identity file records.
    #[error(
        "{data_dir} has {found} `shard-N` subdirectories (one per partition thread), but the broker \
         expected {configured}. If you added or removed one, undo that. Otherwise start the broker with \
         --shards {found} to match the directory. You can change --shards at a later restart"
    )]
    Count {
        data_dir: PathBuf,
        /// The number of shards that wrote the directory.
        found: usize,
        /// The number of shards to start.
        configured: usize,
    },
    /// A Raft group's vote is stored in the file of a shard that does not own that group.
    #[error(
        "{file} does not match the data directory's `identity` file, so one of them may be an old copy. If \
         you replaced either file, put the original back. Otherwise see \"Replacing a lost data \
         directory\" in docs/recovery.md"
    )]
    Misplaced { file: PathBuf, group: GroupId },
    /// A shard's file of Raft terms and votes is missing.
    #[error(
        "{file} is missing. It stores this broker's votes in Raft elections. {STATE_REBUILD_ADVICE}"
    )]
    Missing { file: PathBuf },
    /// A shard's file of Raft terms and votes is missing, and so are all logs. The broker may have been given the wrong
    /// directory, so it does not try to rebuild the file from its peers.
    #[error(
        "{file} is missing, and so are all logs: this data directory has been emptied. Restore its \
         contents. If they are lost, run `raftline cluster replace` with this broker's id. When it prints \
         `waiting for broker`, start this broker with an empty data directory and --join"
    )]
    Emptied { file: PathBuf },
    /// A shard's floors file, which records how far each log was fsynced, is missing or corrupt.
    #[error(
        "{file} is {what}. Without it, the broker cannot tell whether its logs lost data. \
         {STATE_REBUILD_ADVICE}"
    )]
    Floors {
        file: PathBuf,
        /// Either `missing` or `damaged`.
        what: &'static str,
    },
    /// A part of the directory was replaced by a copy.
    #[error(
        "{file} was replaced by a copy, for example from a backup, so the broker cannot tell whether \
         acknowledged data is missing. If you still have the original file, put it back"
    )]
    Copied { file: PathBuf },
    /// A shard's file of Raft terms and votes is an old copy: it has been opened fewer times than the identity file
    /// records.
    #[error(
        "{file} is an old copy (revision {found} instead of {promised}), so it lacks this broker's recent \
         votes in Raft elections. If you still have the newer file, put it back. Otherwise run `raftline \
         cluster replace` with this broker's id. When it prints `waiting for broker`, start this broker \
         with an empty data directory and --join"
    )]
    Older {
        file: PathBuf,
        found: u64,
        /// How many times the file of Raft terms and votes has been opened, according to the identity file.
        promised: u64,
    },
    /// A state file cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The directory cannot be listed, or a subdirectory cannot be removed or renamed.
    #[error(
        "failed to read or modify the data directory (--data-dir): {0}. Check the disk, and that the \
        broker's user owns everything in the directory"
    )]
    Io(#[from] io::Error),
}

/// Checks that each shard's file of Raft terms and votes exists and is not an old copy. `promised` comes from the
/// identity file, and says how often each of those files has been opened.
///
/// Without this check, a broker whose `groups` and `shard-0` directories were deleted would vote again with no memory
/// of its earlier votes. The `floors` files must also exist: they record how far each log was fsynced, and so reveal
/// missing or outdated logs.
///
/// # Errors
/// See [`ShardDirsError`].
pub fn check_promised<D: Disk>(
    disk: &D,
    data_dir: &Path,
    promised: &[u64],
    copies: CopyPolicy,
) -> Result<(), ShardDirsError> {
    let shards = count(promised);
    for (shard, promised) in (0..).zip(promised.iter().copied()) {
        let folder = current_dir(disk, data_dir, shard, shards);
        let file = folder.join("state");
        match StateFile::generation_of(disk, &folder, shard)? {
            None if !has_logs(disk, data_dir)? => return Err(ShardDirsError::Emptied { file }),
            None => return Err(ShardDirsError::Missing { file }),
            Some(found) if found < promised => {
                return Err(ShardDirsError::Older {
                    file,
                    found,
                    promised,
                });
            }
            Some(_) => {}
        }

        for (group, state) in StateFile::inspect(disk, &folder, shard)? {
            if state.hard_state.term > Term::ZERO && !is_on(group, shard, shards) {
                return Err(ShardDirsError::Misplaced { file, group });
            }
        }

        let file = folder.join("floors");
        match StateFile::floors_file(disk, &folder)? {
            FloorsFile::Missing => {
                return Err(ShardDirsError::Floors {
                    file,
                    what: "missing",
                });
            }
            FloorsFile::Damaged => {
                return Err(ShardDirsError::Floors {
                    file,
                    what: "damaged",
                });
            }
            FloorsFile::Copied if copies == CopyPolicy::Refused => {
                return Err(ShardDirsError::Copied { file });
            }
            FloorsFile::Copied | FloorsFile::Own => {}
        }
    }

    Ok(())
}

/// Checks that the directory was written by `configured` shards. A directory without logs accepts any number.
///
/// # Errors
/// See [`ShardDirsError`].
pub fn check<D: Disk>(disk: &D, data_dir: &Path, configured: usize) -> Result<(), ShardDirsError> {
    if !has_logs(disk, data_dir)? {
        return Ok(());
    }

    let number = |name: String| {
        name.strip_prefix("shard-")
            .and_then(|number| number.parse::<usize>().ok())
    };

    // An extra empty directory is not a shard. If it had been one, the identity check would report its missing state
    // file.
    let is_shard = |shard: &usize| {
        *shard < configured
            || !list(disk, &data_dir.join(format!("shard-{shard}")))
                .is_ok_and(|names| names.is_empty())
    };
    let numbers: Vec<usize> = list(disk, data_dir)?
        .into_iter()
        .filter_map(number)
        .filter(is_shard)
        .collect();
    let found = numbers.iter().max().map_or(0, |last| last + 1);

    for shard in 0..found.max(1) {
        let folder = data_dir.join(format!("shard-{shard}"));
        if !list(disk, &folder)?.iter().any(|name| name == "state") {
            return Err(ShardDirsError::Missing {
                file: folder.join("state"),
            });
        }
    }

    if found != configured {
        return Err(ShardDirsError::Count {
            data_dir: data_dir.to_owned(),
            found,
            configured,
        });
    }

    Ok(())
}

/// Returns a shard's directory, given that the identity file records `shards` shards. If a change of the shard count
/// was interrupted, the directory may still have its temporary name.
pub fn current_dir(disk: &impl Disk, data_dir: &Path, shard: u32, shards: u32) -> PathBuf {
    match is_staged(disk, data_dir, shard, shards) {
        Ok(true) => staged_dir(data_dir, shard, shards),
        Ok(false) | Err(_) => shard_dir(data_dir, shard),
    }
}

/// Returns true if an interrupted change to `shards` shards has left this shard's directory under its temporary name.
///
/// # Errors
/// Returns the disk's I/O error.
pub fn is_staged(disk: &impl Disk, data_dir: &Path, shard: u32, shards: u32) -> io::Result<bool> {
    list(disk, &staged_dir(data_dir, shard, shards)).map(|names| !names.is_empty())
}

/// Returns the number of shards that the data directory's identity file records. `promised` comes from that file, and
/// has one element per shard.
#[must_use]
pub fn count(promised: &[u64]) -> u32 {
    u32::try_from(promised.len()).unwrap_or(u32::MAX)
}

pub(crate) fn is_on(group: GroupId, shard: u32, shards: u32) -> bool {
    group.0 % u64::from(shards) == u64::from(shard)
}

pub(crate) fn shard_dir(data_dir: &Path, shard: u32) -> PathBuf {
    data_dir.join(format!("shard-{shard}"))
}

pub(crate) fn staged_dir(data_dir: &Path, shard: u32, shards: u32) -> PathBuf {
    data_dir.join(format!("shard-{shard}.of-{shards}"))
}

pub(crate) fn is_staged_name(name: &str) -> bool {
    let numbers = name
        .strip_prefix("shard-")
        .and_then(|rest| rest.split_once(".of-"));
    numbers.is_some_and(|(shard, shards)| {
        shard.parse::<u32>().is_ok() && shards.parse::<u32>().is_ok()
    })
}

fn has_logs<D: Disk>(disk: &D, data_dir: &Path) -> io::Result<bool> {
    Ok(list(disk, &logs_dir(data_dir))?
        .iter()
        .any(|name| name.parse::<u64>().is_ok()))
}

fn list<D: Disk>(disk: &D, folder: &Path) -> io::Result<Vec<String>> {
    match disk.list(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed,
    }
}

/// Returns the logs that may have lost their last entries because the shared journal ended in an incomplete write,
/// or because the shard's last process stopped before it had made up for such a loss.
pub(crate) fn torn_logs<D: Disk>(replayed: Replayed, state: &StateFile<D>) -> BTreeSet<GroupId> {
    let Replayed {
        is_torn,
        missing_groups: mut homeless,
        ..
    } = replayed;
    homeless.retain(|group| state.get(*group).floor > Position::ZERO);

    if !homeless.is_empty() {
        let groups: Vec<_> = homeless.iter().map(GroupId::to_string).collect();
        tracing::warn!(groups = %groups.join(","), "the logs of some replicas are missing: the data \
            directory lacks groups/{}. The broker rebuilds each log if its partition has other replicas. \
            Run `raftline cluster health` to see the affected partitions and the next step", groups.join(", groups/"));
    }

    state
        .groups()
        .map(|(group, _)| group)
        .filter(|_| is_torn)
        .collect_set()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_storage::RealDisk;

    fn folder(files: &[&str]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().expect("a temporary folder");
        for file in files {
            let path = folder.path().join(file);
            std::fs::create_dir_all(path.parent().expect("it has one")).expect("it can be made");
            std::fs::write(path, b"").expect("it can be written");
        }
        folder
    }

    fn verdict(files: &[&str], configured: usize) -> Result<(), ShardDirsError> {
        let folder = folder(files);
        let disk = RealDisk::new(folder.path()).expect("the folder is there");
        check(&disk, folder.path(), configured)
    }

    #[test]
    fn directory_without_groups_accepts_any_number_of_shards() {
        assert!(verdict(&[], 2).is_ok());
        assert!(verdict(&["shard-0/state"], 2).is_ok());
    }

    #[test]
    fn wrong_number_of_shards_is_rejected_with_the_correct_number() {
        let files = ["shard-0/state", "groups/7/x"];
        assert!(verdict(&files, 1).is_ok());
        let error = verdict(&files, 2).expect_err("the votes of group 7 would be forgotten");
        assert!(error.to_string().contains("--shards 1"), "{error}");
        let error =
            verdict(&["shard-0/state", "shard-1/state", "groups/7/x"], 1).expect_err("likewise");
        assert!(error.to_string().contains("--shards 2"), "{error}");
    }

    #[test]
    fn missing_copied_or_outdated_state_files_are_rejected() {
        let folder = folder(&[]);
        let disk = RealDisk::new(folder.path()).expect("the folder is there");
        assert!(check_promised(&disk, folder.path(), &[], CopyPolicy::Refused).is_ok());

        let shard = folder.path().join("shard-0");
        let open = || drop(StateFile::open(disk.clone(), &shard, 0).expect("it can be made"));
        open();

        let old = std::fs::read(shard.join("state")).expect("it is there");
        open();
        let check = |copies| check_promised(&disk, folder.path(), &[2], copies);
        assert!(check(CopyPolicy::Refused).is_ok());

        let floors = std::fs::read(shard.join("floors")).expect("it is there");
        std::fs::write(shard.join("floors"), b"").expect("it can be written");
        let error = check(CopyPolicy::Adopted).expect_err("the durable floors are unknown");
        assert!(
            error.to_string().contains("shard-0/floors is damaged"),
            "{error}"
        );

        std::fs::remove_file(shard.join("floors")).expect("it can be removed");
        let error = check(CopyPolicy::Adopted).expect_err("the durable floors are unknown");
        assert!(
            error.to_string().contains("shard-0/floors is missing"),
            "{error}"
        );

        std::fs::write(shard.join("floors"), floors).expect("it can be written");
        let error = check(CopyPolicy::Refused).expect_err("it may be an older one");
        assert!(
            error
                .to_string()
                .contains("shard-0/floors was replaced by a copy"),
            "{error}"
        );
        assert!(check(CopyPolicy::Adopted).is_ok());

        std::fs::write(shard.join("state"), old).expect("it can be written");
        let error = check(CopyPolicy::Adopted).expect_err("votes are missing");
        assert!(
            error.to_string().contains("shard-0/state is an old copy"),
            "{error}"
        );

        std::fs::remove_dir_all(&shard).expect("it can be removed");
        let error = check(CopyPolicy::Adopted).expect_err("all votes are gone");
        assert!(
            error.to_string().contains("shard-0/state is missing"),
            "{error}"
        );
    }

    #[test]
    fn error_names_the_missing_state_file() {
        for files in [
            &["groups/7/x"][..],
            &["shard-1/state", "groups/7/x"],
            &["shard-0/other", "groups/7/x"],
        ] {
            let error = verdict(files, 1).expect_err("the votes are gone");
            assert!(
                error.to_string().contains("shard-0/state is missing"),
                "{error}"
            );
        }
    }
}
