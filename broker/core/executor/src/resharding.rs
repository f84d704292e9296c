//! Moves each group's state to its new shard when a broker starts with a different number of shards
//! (docs/decisions/0033).
//!
//! 1. The journals are replayed into the segments, and keep their records.
//! 2. The new shards' directories are staged beside the old ones, as `shard-N.of-M`.
//! 3. The identity records M state files. This single write decides which directories are valid.
//! 4. [`settle`] removes the old directories and renames the staged ones.

use super::readmission::RECORDED_STEP;
use super::shard_dirs::{self, ShardDirsError, is_on, shard_dir, staged_dir, torn_logs};
use raftline_identity::CopyPolicy;
use raftline_proto::ids::Incarnation;
use raftline_storage::{
    Disk, GROUPS_UNKNOWN, StateError, StateFile, StateReplacement, journal, torn_marker,
};
use std::io;
use std::path::Path;

/// A job that redistributes a data directory's Raft state over a different number of shards. Call `settle` on the
/// directory first to finish any interrupted change. No shard may be running.
pub struct Resharding<'a, D> {
    pub disk: &'a D,
    pub data_dir: &'a Path,
    pub owner: Incarnation,
    /// For each shard, how often its file of Raft terms and votes has been opened, according to the identity file. See
    /// [`shard_dirs::check_promised`].
    pub promised: &'a [u64],
    pub copies: CopyPolicy,
}

/// The combined Raft state of all shards, as read before the number of shards changes.
#[derive(Default)]
struct OldShards {
    state: StateReplacement,
    /// True if a write-ahead journal of the old shards may have lost acknowledged entries.
    is_torn: bool,
}

impl<D: Disk> Resharding<'_, D> {
    /// Moves the groups' states to `wanted` shards, and returns the number of shards to start. That is the old number
    /// if the change must wait for a later startup. `promise` must durably write the new state files' generations and
    /// record count to the identity file.
    ///
    /// # Errors
    /// Fails on any error that would also prevent starting with the old number of shards. The next startup may use any
    /// number.
    pub fn run<E: From<ShardDirsError>>(
        &self,
        wanted: u32,
        promise: impl FnOnce(Vec<u64>, u64) -> Result<(), E>,
    ) -> Result<u32, E> {
        let before = shard_dirs::count(self.promised);
        if before == 0 || before == wanted {
            return Ok(wanted);
        }

        let old_shards = self.gather()?;
        let (obstacle, advice) = if old_shards.state.deletions_through == GROUPS_UNKNOWN {
            // Every new shard would inherit the unknown groups, and shard 0 cannot start in that state.
            (
                "some replicas are offline while the broker rebuilds their lost Raft state",
                "Wait until `raftline cluster health` reports no offline replicas",
            )
        } else {
            match self.stage(&old_shards, wanted) {
                Ok(generations) => {
                    promise(generations.clone(), old_shards.state.recorded)?;
                    settle(self.disk, self.data_dir, &generations)?;
                    tracing::info!(
                        event_type = "shard_count_changed",
                        before,
                        shards = wanted,
                        "the number of shards has changed: the broker now processes partitions on {wanted} \
                         threads, as --shards asks"
                    );
                    return Ok(wanted);
                }
                // Only a running broker can free disk space.
                Err(StateError::Io { source, .. })
                    if source.kind() == io::ErrorKind::StorageFull =>
                {
                    settle(self.disk, self.data_dir, self.promised)?;
                    ("the disk is full", "Free some disk space")
                }
                Err(error) => return Err(ShardDirsError::State(error).into()),
            }
        };

        tracing::warn!(
            shards = before,
            wanted,
            "--shards {wanted} was not applied, because {obstacle}. The broker keeps running with --shards \
             {before}. {advice}, then restart the broker"
        );
        Ok(before)
    }

    fn gather(&self) -> Result<OldShards, ShardDirsError> {
        let Self {
            disk,
            data_dir,
            owner,
            promised,
            copies,
        } = *self;

        // Check first, because new files would hide that the old ones were copies or missing.
        shard_dirs::check_promised(disk, data_dir, promised, copies)?;
        shard_dirs::check(disk, data_dir, promised.len())?;

        let OldShards {
            mut state,
            mut is_torn,
        } = OldShards::default();
        let shards = shard_dirs::count(promised);

        for shard in 0..shards {
            let dir = shard_dir(data_dir, shard);
            // Open the file instead of only reading it, so that the counted records are durable even if the resharding
            // is abandoned.
            let old = StateFile::open(disk.clone(), &dir, shard)?;
            let file = journal::path(&dir);
            let replayed =
                journal::replay_and_keep(disk, data_dir, &dir, owner).map_err(|source| {
                    StateError::Io {
                        file: file.clone(),
                        source,
                    }
                })?;

            if replayed.was_damaged {
                tracing::warn!(file = %file.display(), "the write-ahead journal was damaged: check the \
                    disk. Replicas that lost entries are taken offline and repaired automatically");
            }
            is_torn |= !torn_logs(replayed, &old).is_empty();
            state.groups.extend(
                old.groups()
                    .filter(|(group, _)| is_on(*group, shard, shards)),
            );

            state.deletions_through = state.deletions_through.max(old.deletions_through());
            state.generation = state.generation.max(old.generation());
            state.recorded += old.recorded();
        }

        Ok(OldShards { state, is_torn })
    }

    /// Durably writes each new shard's file of Raft terms and votes. Returns each file's generation, a counter of how
    /// often it was opened. The new generations are higher than those of all old files.
    fn stage(
        &self,
        OldShards { state, is_torn }: &OldShards,
        shards: u32,
    ) -> Result<Vec<u64>, StateError> {
        let stage_one = |shard| {
            let dir = staged_dir(self.data_dir, shard, shards);
            let groups = state
                .groups
                .iter()
                .filter(|(group, _)| is_on(**group, shard, shards));
            let groups = groups.map(|(group, state)| (*group, *state)).collect();

            // Keep the sum exact. With a lower sum, peers would reject the directory. With a higher one, they would
            // accept a rolled-back directory.
            let recorded = (state.recorded + u64::from(shard)) / u64::from(shards);

            // If this file is lost, its generation bounds the number of records that it may have had.
            let generation = state.generation.max(recorded.div_ceil(RECORDED_STEP));
            let replacement = StateReplacement {
                groups,
                deletions_through: state.deletions_through,
                generation,
                recorded,
            };
            StateFile::replace(self.disk.clone(), &dir, shard, replacement)?;

            if *is_torn {
                torn_marker::create(self.disk, &dir)
                    .map_err(|source| StateError::Io { file: dir, source })?;
            }
            Ok(generation + 1)
        };

        (0..shards).map(stage_one).collect()
    }
}

/// Cleans up after an interrupted change of the shard count. Finishes the change if the identity file has recorded it
/// (`promised` has one element per shard), and removes directories that were prepared for any other count. Runs first
/// at every startup, and needs no free disk space.
///
/// # Errors
/// Returns the disk's I/O error. The call may be repeated.
pub fn settle(disk: &impl Disk, data_dir: &Path, promised: &[u64]) -> Result<(), ShardDirsError> {
    let shards = shard_dirs::count(promised);
    let mut due = Vec::new();
    for (shard, generation) in (0..).zip(promised) {
        let staged = staged_dir(data_dir, shard, shards);
        let dir = shard_dir(data_dir, shard);
        // A staged directory that was restored later must not replace one that has voted since.
        let is_in_place =
            || StateFile::generation_of(disk, &dir, shard).is_ok_and(|it| it >= Some(*generation));
        if shard_dirs::is_staged(disk, data_dir, shard, shards)? && !is_in_place() {
            due.push((staged, dir));
        }
    }

    for name in disk.list(data_dir)? {
        let path = data_dir.join(&name);
        let is_void = match name.strip_prefix("shard-").map(str::parse::<u32>) {
            // Outside a resharding, an extra directory is kept and fails the start, because it may hold votes.
            Some(Ok(shard)) if shard >= shards => !due.is_empty(),
            Some(Ok(_)) => due.iter().any(|(_, dir)| *dir == path),
            Some(Err(_)) => {
                shard_dirs::is_staged_name(&name) && due.iter().all(|(staged, _)| *staged != path)
            }
            None => false,
        };

        if is_void {
            disk.remove_dir_all(&path)?;
        }
    }

    if !due.is_empty() {
        // Make the removals durable first, because only the staged names mark the old directories as obsolete.
        disk.sync_dir(data_dir)?;
        due.iter()
            .try_for_each(|(staged, dir)| disk.rename(staged, dir))?;
        disk.sync_dir(data_dir)?;
    }

    Ok(())
}
