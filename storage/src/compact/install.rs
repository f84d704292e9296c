//! Installs the output segments of a compaction in the log.
//!
//! Each output is renamed over the first segment that it replaces. The rename and the directory fsync run on any thread
//! ([`SegmentInstall::run`]). Meanwhile the log keeps reading from the old file.
//!
//! Outputs are installed in log order, and each rename is durable before the next one starts. Otherwise a power cut
//! could resurrect a deleted record:
//! 1. Segment 1 holds a key's value, and segment 2 holds its expired tombstone.
//! 2. Both are replaced, but only the second rename survives the power cut.
//! 3. The value remains without its tombstone, and is the key's last record forever.

use super::{Compacted, CompactionExtent, OutputSegment, Replaced, TempFiles};
use crate::disk::{Disk, DiskFile};
use crate::error::InstallError;
use crate::log::Log;
use crate::segment::SegmentHeader;
use raftline_proto::ids::Position;
use std::io::IoSlice;
use std::path::PathBuf;
use std::sync::Arc;

/// Whether a compacted file can still replace its original segments, given how the log has changed since the compaction
/// began.
enum Fit {
    /// The compacted file can replace the log's segments, starting with the `nth`.
    Here { nth: usize },
    /// The segments that this compacted file would replace were deleted in the meantime.
    Trimmed,
    /// The log has changed, so neither this compacted file nor any later one can replace its original segments.
    No,
}

/// A job that renames one compacted file over the original segments that it replaces. Run it on any thread, then return
/// it to [`Log::finish_install`].
pub struct SegmentInstall<D: Disk> {
    files: Arc<TempFiles<D>>,
    output: OutputSegment,
    /// The compacted file, opened in advance so that a lack of descriptors cannot cause a failure after the rename.
    file: Arc<D::File>,
    path: PathBuf,
    name: PathBuf,
    /// A new header to write before the compacted file is renamed into place, which marks it as the log's first
    /// segment. Set if retention deleted the earlier segments while the compaction ran.
    header: Option<SegmentHeader>,
}

impl<D: Disk> SegmentInstall<D> {
    /// Renames the file into place, durably.
    ///
    /// # Errors
    /// After [`InstallError::Io`], the file was not renamed and the log is intact. After [`InstallError::SyncFailed`], stop
    /// the process.
    pub fn run(&self) -> Result<(), InstallError> {
        let TempFiles { disk, dir, .. } = &*self.files;
        let failed = |source| InstallError::Io {
            file: self.path.clone(),
            source,
        };
        let not_synced = |file: &PathBuf| {
            let file = file.clone();
            move |source| InstallError::SyncFailed { file, source }
        };

        if let Some(header) = &self.header {
            self.file
                .write_at(&[IoSlice::new(&header.encode())], 0)
                .map_err(failed)?;
            self.file.sync_data().map_err(not_synced(&self.path))?;
        }

        let _dir_hold = disk.hold_dir(dir).map_err(failed)?;
        disk.rename(&self.path, &self.name).map_err(failed)?;
        self.files.forget(&self.path);
        disk.sync_dir(dir).map_err(not_synced(dir))
    }
}

impl<D: Disk> Log<D> {
    /// Returns the job that installs the next output of `compacted`, or `None` if no remaining output can be installed.
    /// If the log was trimmed, truncated or reset after the compaction began, installation stops at the first stale
    /// output.
    ///
    /// [`Log::trim`] does nothing until the job is returned through [`Log::finish_install`].
    ///
    /// # Errors
    /// [`InstallError::Io`] if the old or the new file cannot be opened. Retry later.
    pub fn next_install(
        &mut self,
        compacted: &mut Compacted<D>,
    ) -> Result<Option<SegmentInstall<D>>, InstallError> {
        while let Some((mut output, path)) = compacted.pieces.pop_front() {
            match self.fit(&output) {
                Fit::Trimmed => {}
                Fit::No => {
                    compacted.rest = None;
                    return Ok(None);
                }
                Fit::Here { nth } => {
                    let header = &mut output.segment.header;
                    let name = self.files.path(header.sequence);
                    let start = self.segments[nth].header.start;
                    let start_changed = header.start != start;
                    header.start = start;

                    let header = start_changed.then_some(*header);
                    let file = self
                        .files
                        .disk
                        .open(&path)
                        .map_err(|source| InstallError::Io {
                            file: path.clone(),
                            source,
                        })?;

                    self.files
                        .pin(output.segment.header.sequence)
                        .map_err(|source| InstallError::Io {
                            file: name.clone(),
                            source,
                        })?;

                    return Ok(Some(SegmentInstall {
                        files: Arc::clone(&compacted.files),
                        output,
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

    /// Swaps a renamed output segment into the log in place of the segments that it replaces.
    ///
    /// # Errors
    /// Returns the error in `result` without swapping. Also fails without swapping if the file must be truncated but
    /// cannot be read, in which case the next read reports corruption.
    pub fn finish_install(
        &mut self,
        install: SegmentInstall<D>,
        result: Result<(), InstallError>,
    ) -> Result<(), InstallError> {
        self.files.unpin();
        result?;
        let SegmentInstall {
            mut output,
            file,
            name,
            ..
        } = install;
        let output_sequence = output.segment.header.sequence;
        let Some(nth) = self
            .segments
            .iter()
            .position(|segment| segment.header.sequence == output_sequence)
        else {
            // The log was reset or trimmed meanwhile, and the rename may have recreated a removed file. Remove it like
            // the other dead segments, once their replacement is durable.
            let after = self.written_position();
            match &mut self.pending_segment {
                Some(pending) => pending.dead.push(output_sequence),
                None => self.durability.dead.push((output_sequence, after)),
            }
            return Ok(());
        };

        // The last replaced segment may have been truncated meanwhile, after the compaction point.
        let up_to = self.segments[nth + output.replaced.len() - 1].up_to;
        crate::recover::truncate(&mut output.segment, &*file, up_to)
            .map_err(|source| InstallError::Io { file: name, source })?;

        let input_sequences = output.replaced.iter().map(|replaced| replaced.sequence);
        let obsolete_sequences: Vec<u64> = input_sequences
            .filter(|sequence| *sequence != output_sequence)
            .collect();
        self.segments
            .splice(nth..nth + output.replaced.len(), [output.segment]);

        for sequence in obsolete_sequences {
            // A file that cannot be removed now is ignored anyway. Retry after the next fsync.
            if self.files.remove(sequence).is_err() {
                self.durability.dead.push((sequence, Position::ZERO));
            }
        }

        Ok(())
    }

    /// Installs all usable outputs of a job's last step on this thread, and returns how far the log is now compacted.
    ///
    /// # Errors
    /// After [`InstallError::Io`], some leading outputs may be installed. After [`InstallError::SyncFailed`], stop the
    /// process.
    pub fn install_all(
        &mut self,
        mut compacted: Compacted<D>,
    ) -> Result<CompactionExtent, InstallError> {
        while let Some(install) = self.next_install(&mut compacted)? {
            let result = install.run();
            self.finish_install(install, result)?;
        }
        Ok(self.compaction_extent())
    }

    fn fit(&self, output: &OutputSegment) -> Fit {
        let sequence = output.segment.header.sequence;
        let Some(nth) = self
            .segments
            .iter()
            .position(|segment| segment.header.sequence == sequence)
        else {
            let trimmed = output.segment.up_to <= self.start.0.index.next();
            return if trimmed { Fit::Trimmed } else { Fit::No };
        };

        let count = output.replaced.len();
        let current_inputs = self.segments[nth..].iter().take(count).map(Replaced::of);

        // A pending trim has marked a segment on disk as the log's start. Only an output with the same start may
        // replace it.
        let begins_within = self.pending_start.as_ref().is_some_and(|pending| {
            pending.sequence != sequence
                && output
                    .replaced
                    .iter()
                    .any(|replaced| replaced.sequence == pending.sequence)
        });
        if begins_within {
            return Fit::No;
        }

        // Another segment must follow, because a compacted segment is never appended to.
        if current_inputs.eq(output.replaced.iter().copied()) && nth + count < self.segments.len() {
            Fit::Here { nth }
        } else {
            Fit::No
        }
    }
}
