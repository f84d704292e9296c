//! Runs a compaction job. If the keys do not fit in memory, they are split into ranges of their hashes, with one pass
//! over the log per range. A pass rewrites or skips each segment. A last pass removes obsolete transaction markers, if
//! there are any.
//!
//! The job's memory is the key table, the largest batch twice (compressed and decompressed), a 1 MiB write buffer, and
//! 48 bytes per 16 KiB of output.

use super::compacted_file::CompactedFile;
use super::filter::{EntryAction, Filter, Target};
use super::survey::Survey;
use super::{Compacted, Compaction, CompactionRule, InputSegment, OutputSegment, TempFiles};
use crate::disk::Disk;
use crate::error::{CompactionError, Damage};
use crate::log::LogOptions;
use crate::recover::{ExpectedEntry, Frame, Reader, next_entry};
use crate::roll::exceeds_segment_ms;
use crate::segment::SegmentHeader;
use raftline_proto::entry::gap::Gap;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::AbortedSet;
use std::cell::Cell;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

impl<D: Disk> Compaction<D> {
    /// Reads the inputs, and writes and fsyncs the outputs. The log stays usable meanwhile.
    ///
    /// # Errors
    /// On any error, the job's files are removed and the log is unchanged.
    pub fn run(self) -> Result<Compacted<D>, CompactionError> {
        let Self {
            files,
            options,
            rule,
            before,
            mut pieces,
            aborted,
            cancelled,
        } = self;

        let reading = InputReader {
            disk: &files.disk,
            cancelled: &cancelled,
        };
        let survey = Survey::of(&reading, &pieces, &rule, AbortedSet::new(&aborted))?;
        let run_pass = |number, target: Target<'_>, pieces| {
            let filter = Filter {
                survey: &survey,
                target,
                rule: &rule,
            };

            Pass {
                reading: &reading,
                files: &files,
                options,
                rule: &rule,
                before,
                filter,
                number,
            }
            .run(pieces)
        };

        let mut round = 0;
        let mut share = Some(0);
        let has_old_markers = Cell::new(false);
        while let Some(first) = share {
            let keys = survey.keys(&reading, &pieces, &rule, before.0, first)?;
            share = keys.next_share();
            pieces = run_pass(round, Target::Records(&keys, &has_old_markers), pieces)?;
            round += 1;
        }

        if has_old_markers.get() {
            let obsolete = survey.obsolete_markers(&reading, &pieces, &rule)?;
            if !obsolete.is_empty() {
                pieces = run_pass(round, Target::Markers(&obsolete), pieces)?;
            }
        }

        let pieces = pieces
            .into_iter()
            .filter_map(InputSegment::into_output)
            .collect();
        Ok(Compacted { files, pieces })
    }
}

/// Reads a compaction's input segments entry by entry.
pub(super) struct InputReader<'a, D: Disk> {
    disk: &'a D,
    cancelled: &'a AtomicBool,
}

impl<D: Disk> InputReader<'_, D> {
    /// Calls `visit` with each stored entry of the segment `piece`, after verifying its checksum. Stops when `visit`
    /// breaks.
    pub(super) fn for_each_frame(
        &self,
        piece: &InputSegment,
        mut visit: impl FnMut(&Frame<'_>) -> Result<ControlFlow<()>, CompactionError>,
    ) -> Result<(), CompactionError> {
        let failed = |source| CompactionError::Io {
            file: piece.file.clone(),
            source,
        };
        let file = match self.disk.open(&piece.file) {
            // Retention has removed the segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(piece.changed()),
            file => file.map_err(failed)?,
        };

        let header = piece.header;
        let mut reader = Reader::new(&*file, piece.end);
        let head = reader
            .bytes(0, header.entries_at())
            .map_err(failed)?
            .unwrap_or(&[]);

        match SegmentHeader::decode(head) {
            Ok(found)
                if (SegmentHeader {
                    start: header.start,
                    ..found
                }) == header => {}
            Ok(_) => return Err(piece.changed()),
            Err(error) => return Err(piece.corrupt(0, error.into())),
        }

        let mut expected = ExpectedEntry::after(header.group, header.previous, header.base_offset);
        let mut at = header.entries_at();
        while at < piece.end {
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(CompactionError::Cancelled);
            }

            let frame = next_entry(&mut reader, at, &expected).map_err(failed)?;
            let frame = frame.map_err(|reason| piece.corrupt(at, reason))?;
            if visit(&frame)?.is_break() {
                return Ok(());
            }

            expected.advance(&frame);
            at += frame.header.entry_bytes();
        }

        if expected.index == piece.up_to && expected.offset == piece.next_offset {
            return Ok(());
        }

        Err(piece.corrupt(
            at,
            Damage::Index {
                expected: piece.up_to,
                found: expected.index,
            },
        ))
    }
}

/// One pass over all input segments, which compacts the keys in one range of hashes.
struct Pass<'a, D: Disk> {
    reading: &'a InputReader<'a, D>,
    files: &'a TempFiles<D>,
    options: LogOptions,
    rule: &'a CompactionRule,
    before: (Index, Offset),
    filter: Filter<'a>,
    number: u32,
}

impl<D: Disk> Pass<'_, D> {
    fn run(&self, pieces: Vec<InputSegment>) -> Result<Vec<InputSegment>, CompactionError> {
        let mut done = Vec::new();
        let mut output: Option<CompactedFile<D>> = None;
        let mut pieces = pieces.into_iter().peekable();
        while let Some(piece) = pieces.next() {
            let mut under_way = match output.take() {
                Some(under_way)
                    if self.can_merge(under_way.bytes(), under_way.time_first(), &piece) =>
                {
                    under_way
                }
                other => {
                    if let Some(full) = other {
                        done.push(finished(full)?);
                    }
                    if self.can_skip(&piece, pieces.peek())? {
                        done.push(piece);
                        continue;
                    }
                    CompactedFile::new(self.files, &piece, self.number, self.before)
                        .map_err(io_error)?
                }
            };

            self.rewrite(&piece, &mut under_way)?;
            if piece.made.is_some() {
                self.files.remove(&piece.file);
            }
            output = Some(under_way);
        }

        if let Some(last) = output {
            done.push(finished(last)?);
        }
        Ok(done)
    }

    /// Returns whether the input segment `piece` may be merged into a compacted file that has `bytes` so far, judging
    /// by the segment's size before compaction. The merged file must also respect the segment time limit, because
    /// retention deletes only whole segments.
    fn can_merge(&self, bytes: u64, time_first: Option<Timestamp>, piece: &InputSegment) -> bool {
        bytes + piece.end <= self.options.segment_bytes
            && !exceeds_segment_ms(time_first, piece.time_max, self.options.segment_ms)
    }

    /// Returns whether `piece` needs no rewrite: it loses no record, and is not worth merging.
    fn can_skip(
        &self,
        piece: &InputSegment,
        next: Option<&InputSegment>,
    ) -> Result<bool, CompactionError> {
        // The last input is always rewritten, because its header records the compaction point.
        if piece.holds(self.rule.through) && piece.made.is_none() {
            return Ok(false);
        }

        let is_small = piece.end <= self.options.segment_bytes / 2;
        if is_small && next.is_some_and(|next| self.can_merge(piece.end, piece.time_first, next)) {
            return Ok(false);
        }

        let mut stays = true;
        let mut before: Option<Gap> = None;
        self.reading.for_each_frame(piece, |frame| {
            match (self.filter.classify(frame), &frame.gap) {
                (EntryAction::Keep, _) => before = None,
                // Adjacent single-entry gaps, as sent by a leader, are worth merging: each is about as large as a long
                // gap.
                (EntryAction::Remove, Some(gap)) => {
                    let is_one = frame.header.payload_bytes == 0;
                    stays = !(is_one
                        && before
                            .as_mut()
                            .is_some_and(|before| before.try_extend(&frame.header)));
                    before = Some(gap.clone());
                }
                (EntryAction::Remove | EntryAction::Rewrite(_), _) => stays = false,
            }

            Ok(if stays {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;

        Ok(stays)
    }

    fn rewrite(
        &self,
        piece: &InputSegment,
        output: &mut CompactedFile<D>,
    ) -> Result<(), CompactionError> {
        if piece.holds(self.rule.through) {
            output.set_clean(self.rule.through, self.rule.tombstones_before);
        }

        self.reading.for_each_frame(piece, |frame| {
            let written = match self.filter.classify(frame) {
                EntryAction::Keep => output.keep(frame),
                EntryAction::Rewrite(batch) => output.shrink(&frame.header, &batch),
                EntryAction::Remove => output.drop_entries(frame),
            };
            written.map_err(|error| io_error((output.path().to_path_buf(), error)))?;
            Ok(ControlFlow::Continue(()))
        })?;

        output.end_input(piece);
        Ok(())
    }
}

fn finished<D: Disk>(output: CompactedFile<D>) -> Result<InputSegment, CompactionError> {
    let membership = output.membership();
    let (made, path) = output.finish().map_err(io_error)?;
    let OutputSegment { segment, replaced } = made;
    let piece = InputSegment::of(&segment, membership, path);
    Ok(InputSegment {
        replaced,
        made: Some((segment.index, segment.dirty)),
        ..piece
    })
}

fn io_error((file, source): (PathBuf, io::Error)) -> CompactionError {
    CompactionError::Io { file, source }
}
