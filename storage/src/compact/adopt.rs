//! Taking a job's segments into the log.
//!
//! Each gets the name of the first segment that it replaces. That renames a file and syncs a directory, so it is done on any
//! thread ([`Placement::run`]); until it comes back the log reads on in the file that had the name before.
//!
//! They are taken in log order, and each has its name for good before the next one gets its own. Else a power cut could
//! bring back what a tombstone has deleted:
//! 1. segment 1 holds a key's value, segment 2 its tombstone, which is old enough to go;
//! 2. both are replaced, and of the two names only the second survives the power cut;
//! 3. the value is there, nothing says that it was deleted, and it is the key's last record for ever.

use super::{Compacted, CompactionFacts, MadeSegment, Replaced, TempFiles};
use crate::disk::{Disk, DiskFile};
use crate::error::AdoptError;
use crate::log::Log;
use crate::segment::SegmentHeader;
use raftline_proto::ids::Position;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

/// What to do with a segment that was made.
enum Fit {
    /// It stands for segments of the log from the `nth` on.
    Here { nth: usize },
    /// What it stands for was trimmed away.
    Trimmed,
    /// The log has changed: neither this one nor any later one can be taken.
    No,
}

/// A segment that was made and is about to get its name. Run it on any thread, then give it back to [`Log::placed`].
pub struct Placement<D: Disk> {
    files: Arc<TempFiles<D>>,
    made: MadeSegment,
    /// Open beforehand: once it has its name, a shortage of descriptors cannot undo that.
    file: Arc<D::File>,
    path: PathBuf,
    name: PathBuf,
    /// To be written first: the log was trimmed up to here since the job began.
    header: Option<SegmentHeader>,
}

impl<D: Disk> Placement<D> {
    /// Gives the file its name, durably.
    ///
    /// # Errors
    /// [`AdoptError::Io`]: it has none, and the log is whole. After [`AdoptError::SyncFailed`], stop the process.
    pub fn run(&self) -> Result<(), AdoptError> {
        let TempFiles { disk, dir, .. } = &*self.files;
        let failed = |source| AdoptError::Io { file: self.path.clone(), source };
        let not_synced = |file: &PathBuf| {
            let file = file.clone();
            move |source| AdoptError::SyncFailed { file, source }
        };
        if let Some(header) = &self.header {
            self.file.write_at(&[IoSlice::new(&header.encode())], 0).map_err(failed)?;
            self.file.sync_data().map_err(not_synced(&self.path))?;
        }
        let _held = disk.hold_dir(dir).map_err(failed)?;
        disk.rename(&self.path, &self.name).map_err(failed)?;
        self.files.forget(&self.path);
        disk.sync_dir(dir).map_err(not_synced(dir))
    }
}

impl<D: Disk> Log<D> {
    /// The next of a finished job's segments to get its name; `None` if there is none that fits any more. If the log was
    /// trimmed, truncated or begun anew since the job began, those fit that come before the first that does not.
    ///
    /// Until it comes back through [`Log::placed`] the log cannot be trimmed ([`Log::trim`] does nothing).
    ///
    /// # Errors
    /// [`AdoptError::Io`] if the file that has the name now cannot be opened. Try again later.
    pub fn place_next(&mut self, done: &mut Compacted<D>) -> Result<Option<Placement<D>>, AdoptError> {
        while let Some((mut made, path)) = done.pieces.pop_front() {
            match self.fit(&made) {
                Fit::Trimmed => {}
                Fit::No => return Ok(None),
                Fit::Here { nth } => {
                    let header = &mut made.segment.header;
                    let name = self.files.path(header.sequence);
                    let start = self.segments[nth].header.start;
                    let restart = header.start != start;
                    header.start = start;
                    let header = restart.then_some(*header);
                    let file = self
                        .files
                        .disk
                        .open(&path)
                        .map_err(|source| AdoptError::Io { file: path.clone(), source })?;
                    self.files
                        .pin(made.segment.header.sequence)
                        .map_err(|source| AdoptError::Io { file: name.clone(), source })?;
                    return Ok(Some(Placement {
                        files: Arc::clone(&done.files),
                        made,
                        file,
                        path,
                        name,
                        header,
                    }));
                }
            }
        }
        Ok(None)
    }

    /// A segment has got its name: it stands in the log in place of those that it replaces.
    ///
    /// # Errors
    /// `result`, if that is one: then it does not. Nor if the file has to be cut and cannot be read: the next read finds damage then.
    pub fn placed(
        &mut self,
        placement: Placement<D>,
        result: Result<(), AdoptError>,
    ) -> Result<(), AdoptError> {
        self.files.unpin();
        result?;
        let Placement { mut made, file, name, .. } = placement;
        let kept = made.segment.header.sequence;
        let Some(nth) = self.segments.iter().position(|segment| segment.header.sequence == kept) else {
            // The log began anew, or later, meanwhile. What had the name was removed then, perhaps: it is there again. It goes
            // as the others went, once what took their place is durable.
            let after = self.written_position();
            match &mut self.owed {
                Some(owed) => owed.dead.push(kept),
                None => self.durability.dead.push((kept, after)),
            }
            return Ok(());
        };
        // The last of them may have been cut meanwhile, behind the compaction point.
        let up_to = self.segments[nth + made.replaced.len() - 1].up_to;
        crate::recover::truncate(&mut made.segment, &*file, up_to)
            .map_err(|source| AdoptError::Io { file: name, source })?;
        let others = made.replaced.iter().map(|replaced| replaced.sequence);
        let gone: Vec<u64> = others.filter(|sequence| *sequence != kept).collect();
        self.segments.splice(nth..nth + made.replaced.len(), [made.segment]);
        for sequence in gone {
            // One that cannot be removed now is void all the same, and tried again after the next sync.
            if self.files.remove(sequence).is_err() {
                self.durability.dead.push((sequence, Position::ZERO));
            }
        }
        Ok(())
    }

    /// Takes all of a finished job's segments that fit, on this thread. The facts say how far the log is compacted now.
    ///
    /// # Errors
    /// [`AdoptError::Io`]: a leading part may have been taken. After [`AdoptError::SyncFailed`], stop the process.
    pub fn adopt(&mut self, mut done: Compacted<D>) -> Result<CompactionFacts, AdoptError> {
        while let Some(placement) = self.place_next(&mut done)? {
            let result = placement.run();
            self.placed(placement, result)?;
        }
        Ok(self.compaction_facts())
    }

    fn fit(&self, made: &MadeSegment) -> Fit {
        let sequence = made.segment.header.sequence;
        let Some(nth) = self.segments.iter().position(|segment| segment.header.sequence == sequence) else {
            let trimmed = made.segment.up_to <= self.start.0.index.next();
            return if trimmed { Fit::Trimmed } else { Fit::No };
        };
        let count = made.replaced.len();
        let now = self.segments[nth..].iter().take(count).map(Replaced::of);
        // The segment that the log is about to begin with says so on the disk: it stays, or another takes its very place.
        let begins_within = self.beginning.as_ref().is_some_and(|beginning| {
            beginning.sequence != sequence
                && made.replaced.iter().any(|replaced| replaced.sequence == beginning.sequence)
        });
        if begins_within {
            return Fit::No;
        }
        // Something must follow: what stands in their place is never written on.
        if now.eq(made.replaced.iter().copied()) && nth + count < self.segments.len() {
            Fit::Here { nth }
        } else {
            Fit::No
        }
    }
}
