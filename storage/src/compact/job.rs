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

        let reader = InputReader {
            disk: &files.disk,
            cancelled: &cancelled,
        };
        let survey = Survey::of(&reader, &pieces, &rule, AbortedSet::new(&aborted))?;
        let run_pass = |number, target: Target<'_>, pieces| {
            let filter = Filter {
                survey: &survey,
                target,
                rule: &rule,
            };

            Pass {
                reader: &reader,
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
            let keys = survey.keys(&reader, &pieces, &rule, before.0, first)?;
            share = keys.next_share();
            pieces = run_pass(round, Target::Records(&keys, &has_old_markers), pieces)?;
            round += 1;
        }

        if has_old_markers.get() {
            let obsolete = survey.obsolete_markers(&reader, &pieces, &rule)?;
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
    /// Calls `visit` with each stored entry of the segment `input`, after verifying its checksum. Stops when `visit`
    /// breaks.
    pub(super) fn for_each_frame(
        &self,
        input: &InputSegment,
        mut visit: impl FnMut(&Frame<'_>) -> Result<ControlFlow<()>, CompactionError>,
    ) -> Result<(), CompactionError> {
        let failed = |source| CompactionError::Io {
            file: input.file.clone(),
            source,
        };
        let file = match self.disk.open(&input.file) {
            // Retention has removed the segment.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(input.changed()),
            file => file.map_err(failed)?,
        };

        let header = input.header;
        let mut reader = Reader::new(&*file, input.end);
        let head = reader
            .bytes(0, header.entries_at())
            .map_err(failed)?
            .unwrap_or(&[]);

        match SegmentHeader::decode(head) {
            Ok(stored_header)
                if (SegmentHeader {
                    start: header.start,
                    ..stored_header
                }) == header => {}
            Ok(_) => return Err(input.changed()),
            Err(error) => return Err(input.corrupt(0, error.into())),
        }

        let mut expected = ExpectedEntry::after(header.group, header.previous, header.base_offset);
        let mut at = header.entries_at();
        while at < input.end {
            if self.cancelled.load(Ordering::Relaxed) {
                return Err(CompactionError::Cancelled);
            }

            let frame = next_entry(&mut reader, at, &expected).map_err(failed)?;
            let frame = frame.map_err(|reason| input.corrupt(at, reason))?;
            if visit(&frame)?.is_break() {
                return Ok(());
            }

            expected.advance(&frame);
            at += frame.header.entry_bytes();
        }

        if expected.index == input.up_to && expected.offset == input.next_offset {
            return Ok(());
        }

        Err(input.corrupt(
            at,
            Damage::Index {
                expected: input.up_to,
                found: expected.index,
            },
        ))
    }
}

/// One pass over all input segments, which compacts the keys in one range of hashes.
struct Pass<'a, D: Disk> {
    reader: &'a InputReader<'a, D>,
    files: &'a TempFiles<D>,
    options: LogOptions,
    rule: &'a CompactionRule,
    before: (Index, Offset),
    filter: Filter<'a>,
    number: u32,
}

impl<D: Disk> Pass<'_, D> {
    fn run(&self, inputs: Vec<InputSegment>) -> Result<Vec<InputSegment>, CompactionError> {
        let mut results = Vec::new();
        let mut output: Option<CompactedFile<D>> = None;
        let mut inputs = inputs.into_iter().peekable();
        while let Some(input) = inputs.next() {
            let mut file = match output.take() {
                Some(file) if self.can_merge(file.bytes(), file.time_first(), &input) => file,
                other => {
                    if let Some(full) = other {
                        results.push(finished(full)?);
                    }
                    if self.can_skip(&input, inputs.peek())? {
                        results.push(input);
                        continue;
                    }
                    CompactedFile::new(self.files, &input, self.number, self.before)?
                }
            };

            self.rewrite(&input, &mut file)?;
            if input.rewritten.is_some() {
                self.files.remove(&input.file);
            }
            output = Some(file);
        }

        if let Some(last) = output {
            results.push(finished(last)?);
        }
        Ok(results)
    }

    /// Returns whether the input segment `input` may be merged into a compacted file that has `bytes` so far, judging
    /// by the segment's size before compaction. The merged file must also respect the segment time limit, because
    /// retention deletes only whole segments.
    fn can_merge(&self, bytes: u64, time_first: Option<Timestamp>, input: &InputSegment) -> bool {
        bytes + input.end <= self.options.segment_bytes
            && !exceeds_segment_ms(time_first, input.time_max, self.options.segment_ms)
    }

    /// Returns whether `input` needs no rewrite: it loses no record, and is not worth merging.
    fn can_skip(
        &self,
        input: &InputSegment,
        next: Option<&InputSegment>,
    ) -> Result<bool, CompactionError> {
        // The last input is always rewritten, because its header records the compaction point.
        if input.holds(self.rule.through) && input.rewritten.is_none() {
            return Ok(false);
        }

        let is_small = input.end <= self.options.segment_bytes / 2;
        if is_small && next.is_some_and(|next| self.can_merge(input.end, input.time_first, next)) {
            return Ok(false);
        }

        let mut is_unchanged = true;
        let mut previous_gap: Option<Gap> = None;
        self.reader.for_each_frame(input, |frame| {
            match (self.filter.classify(frame), &frame.gap) {
                (EntryAction::Keep, _) => previous_gap = None,
                // Adjacent single-entry gaps, as sent by a leader, are worth merging: each is about as large as a long
                // gap.
                (EntryAction::Remove, Some(gap)) => {
                    let is_single_entry = frame.header.payload_bytes == 0;
                    is_unchanged = !(is_single_entry
                        && previous_gap
                            .as_mut()
                            .is_some_and(|previous_gap| previous_gap.try_extend(&frame.header)));
                    previous_gap = Some(gap.clone());
                }
                (EntryAction::Remove | EntryAction::Rewrite(_), _) => is_unchanged = false,
            }

            Ok(if is_unchanged {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;

        Ok(is_unchanged)
    }

    fn rewrite(
        &self,
        input: &InputSegment,
        output: &mut CompactedFile<D>,
    ) -> Result<(), CompactionError> {
        if input.holds(self.rule.through) {
            output.set_clean(self.rule.through, self.rule.tombstones_before);
        }

        self.reader.for_each_frame(input, |frame| {
            let result = match self.filter.classify(frame) {
                EntryAction::Keep => output.keep(frame),
                EntryAction::Rewrite(batch) => output.shrink(&frame.header, &batch),
                EntryAction::Remove => output.drop_entries(frame),
            };
            result.map_err(|source| CompactionError::Io {
                file: output.path().to_path_buf(),
                source,
            })?;
            Ok(ControlFlow::Continue(()))
        })?;

        output.end_input(input);
        Ok(())
    }
}

fn finished<D: Disk>(output: CompactedFile<D>) -> Result<InputSegment, CompactionError> {
    let membership = output.membership();
    let (output_segment, path) = output.finish()?;
    let OutputSegment { segment, replaced } = output_segment;
    let input = InputSegment::of(&segment, membership, path);
    Ok(InputSegment {
        replaced,
        rewritten: Some((segment.index, segment.dirty)),
        ..input
    })
}
