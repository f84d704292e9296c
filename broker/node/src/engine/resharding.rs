//! A start with another number of shards moves each group's state to its new shard (docs/decisions/0033).
//!
//! 1. The journals are written back, and keep their records.
//! 2. The new shards' folders are staged beside the old ones, as `shard-N.of-M`.
//! 3. The identity promises M state files. This one write decides which folders count.
//! 4. [`settle`] removes the old folders, and gives the staged ones their names.

use super::readmission::RECORDED_STEP;
use super::shard_dirs::{self, ShardDirsError, is_on, shard_dir, staged_dir, torn_by};
use crate::identity::Copies;
use raftline_proto::ids::Incarnation;
use raftline_storage::{Disk, GROUPS_UNKNOWN, Replacement, StateError, StateFile, journal};
use std::io;
use std::path::Path;

/// A data directory that is settled, and on which no engine runs.
pub(crate) struct Resharding<'a, D> {
    pub(crate) disk: &'a D,
    pub(crate) data_dir: &'a Path,
    pub(crate) owner: Incarnation,
    /// See [`shard_dirs::check_promised`].
    pub(crate) promised: &'a [u64],
    pub(crate) copies: Copies,
}

/// What the old shards hold together.
#[derive(Default)]
struct OldShards {
    state: Replacement,
    /// Whether a journal may have lost entries that were vouched for.
    is_torn: bool,
}

impl<D: Disk> Resharding<'_, D> {
    /// Returns how many shards are to start: `wanted`, or as many as before where the change has to wait for another start.
    /// `promise` puts the new generations, and how much is on record, durably into the identity.
    ///
    /// # Errors
    /// Whatever refuses a start with the old number, too. The next start may have any number.
    pub(crate) fn run<E: From<ShardDirsError>>(
        &self,
        wanted: u32,
        promise: impl FnOnce(Vec<u64>, u64) -> Result<(), E>,
    ) -> Result<u32, E> {
        let before = shard_dirs::count(self.promised);
        if before == 0 || before == wanted {
            return Ok(wanted);
        }
        let old_shards = self.gather()?;
        let obstacle = if old_shards.state.followed == GROUPS_UNKNOWN {
            // Each new shard would inherit that, and the first one cannot start so.
            "a shard has lost its votes, and is yet to be readmitted"
        } else {
            match self.stage(&old_shards, wanted) {
                Ok(generations) => {
                    promise(generations.clone(), old_shards.state.recorded)?;
                    settle(self.disk, self.data_dir, &generations)?;
                    tracing::info!(before, shards = wanted, "the number of shards has changed");
                    return Ok(wanted);
                }
                // Only a broker that runs can make room.
                Err(StateError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull => {
                    settle(self.disk, self.data_dir, self.promised)?;
                    "the disk has no space for the new state files"
                }
                Err(error) => return Err(ShardDirsError::State(error).into()),
            }
        };
        tracing::warn!(
            shards = before,
            wanted,
            "the number of shards stays until the next start: {obstacle}"
        );
        Ok(before)
    }

    fn gather(&self) -> Result<OldShards, ShardDirsError> {
        let Self { disk, data_dir, owner, promised, copies } = *self;
        // New files would hide that the old ones were copies, or missing.
        shard_dirs::check_promised(disk, data_dir, promised, copies)?;
        shard_dirs::check(disk, data_dir, promised.len())?;
        let OldShards { mut state, mut is_torn } = OldShards::default();
        let shards = shard_dirs::count(promised);
        for shard in 0..shards {
            let dir = shard_dir(data_dir, shard);
            // Not only read: what is counted as recorded has to be durable here too, should the change not come about.
            let old = StateFile::open(disk.clone(), &dir, shard)?;
            let file = journal::path(&dir);
            let replayed = journal::replay_and_keep(disk, data_dir, &dir, owner)
                .map_err(|source| StateError::Io { file: file.clone(), source })?;
            if replayed.was_damaged {
                tracing::warn!(file = %file.display(), "the journal was damaged: check the disk");
            }
            is_torn |= !torn_by(replayed, &old).is_empty();
            state.groups.extend(old.groups().filter(|(group, _)| is_on(*group, shard, shards)));
            state.followed = state.followed.max(old.followed());
            state.generation = state.generation.max(old.generation());
            state.recorded += old.recorded();
        }
        Ok(OldShards { state, is_torn })
    }

    /// Returns the generations of the new state files, which are durable. They are above those of all old ones.
    fn stage(&self, OldShards { state, is_torn }: &OldShards, shards: u32) -> Result<Vec<u64>, StateError> {
        let stage_one = |shard| {
            let dir = staged_dir(self.data_dir, shard, shards);
            let groups = state.groups.iter().filter(|(group, _)| is_on(**group, shard, shards));
            let groups = groups.map(|(group, state)| (*group, *state)).collect();
            // The sum stays exactly. With less, peers refuse the directory; with more, they let in one that was set back.
            let recorded = (state.recorded + u64::from(shard)) / u64::from(shards);
            // Should this file be lost, its generation tells how much it may have had on record.
            let generation = state.generation.max(recorded.div_ceil(RECORDED_STEP));
            let replacement = Replacement { groups, followed: state.followed, generation, recorded };
            StateFile::replace(self.disk.clone(), &dir, shard, replacement)?;
            if *is_torn {
                journal::mark_torn(self.disk, &dir).map_err(|source| StateError::Io { file: dir, source })?;
            }
            Ok(generation + 1)
        };
        (0..shards).map(stage_one).collect()
    }
}

/// Finishes a change that the identity has `promised`, and removes what was staged for any other. Comes first at each start, and takes no room.
///
/// # Errors
/// As the disk says. It may be done again.
pub(crate) fn settle(disk: &impl Disk, data_dir: &Path, promised: &[u64]) -> Result<(), ShardDirsError> {
    let shards = shard_dirs::count(promised);
    let mut due = Vec::new();
    for (shard, generation) in (0..).zip(promised) {
        let (staged, dir) = (staged_dir(data_dir, shard, shards), shard_dir(data_dir, shard));
        // A staged folder that somebody has put back must not replace the one that has voted since.
        let is_in_place =
            || StateFile::generation_of(disk, &dir, shard).is_ok_and(|it| it >= Some(*generation));
        if shard_dirs::is_staged(disk, data_dir, shard, shards)? && !is_in_place() {
            due.push((staged, dir));
        }
    }
    for name in disk.list(data_dir)? {
        let path = data_dir.join(&name);
        let is_void = match name.strip_prefix("shard-").map(str::parse::<u32>) {
            // Outside a change, a folder too many is refused: it may hold votes.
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
        // The staged names are all that says that the old folders are void.
        disk.sync_dir(data_dir)?;
        due.iter().try_for_each(|(staged, dir)| disk.rename(staged, dir))?;
        disk.sync_dir(data_dir)?;
    }
    Ok(())
}
