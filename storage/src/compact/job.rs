//! Runs a compaction job. It first finds the superseded records, and then rewrites or skips each segment once.
//!
//! The job's memory is the key table, the largest batch twice (compressed and decompressed), a 1 MiB write buffer, and
//! 48 bytes per 16 KiB of output. If the keys do not fit into the table, each stored record adds about one bit.

use super::compacted_file::CompactedFile;
use super::filter::{EntryAction, Filter};
use super::superseded::Search;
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
use std::collections::VecDeque;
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
            pieces: inputs,
            aborted,
            cancelled,
        } = self;

        let reader = InputReader {
            disk: &files.disk,
            cancelled: &cancelled,
        };
        let survey = Survey::of(&reader, &inputs, rule, AbortedSet::new(&aborted))?;

        let search = Search {
            reader: &reader,
            files: &files,
            survey: &survey,
            inputs: &inputs,
        };
        let superseded = search.run(before.0)?;

        let rewrite = Rewrite {
            reader: &reader,
            files: &files,
            options,
            rule,
            before,
            filter: Filter::new(&survey, &superseded),
        };
        let pieces = rewrite.run(&inputs)?;

        Ok(Compacted { files, pieces })
    }
}

/// Reads a compaction's input segments entry by entry.
pub(super) struct InputReader<'a, D: Disk> {
    disk: &'a D,
    cancelled: &'a AtomicBool,
}

impl<D: Disk> InputReader<'_, D> {
    /// Fails if the job was cancelled.
    pub(super) fn check_cancelled(&self) -> Result<(), CompactionError> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(CompactionError::Cancelled);
        }

        Ok(())
    }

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
            self.check_cancelled()?;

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

/// The pass over all input segments that writes the compacted ones.
struct Rewrite<'a, D: Disk> {
    reader: &'a InputReader<'a, D>,
    files: &'a TempFiles<D>,
    options: LogOptions,
    rule: CompactionRule,
    before: (Index, Offset),
    filter: Filter<'a>,
}

impl<D: Disk> Rewrite<'_, D> {
    fn run(
        mut self,
        inputs: &[InputSegment],
    ) -> Result<VecDeque<(OutputSegment, PathBuf)>, CompactionError> {
        let mut results = VecDeque::new();
        let mut output: Option<CompactedFile<D>> = None;
        for (nth, input) in inputs.iter().enumerate() {
            let mut file = match output.take() {
                Some(file) if self.can_merge(file.bytes(), file.time_first(), input) => file,
                other => {
                    if let Some(full) = other {
                        results.push_back(full.finish()?);
                    }
                    if self.try_skip(input, inputs.get(nth + 1))? {
                        continue;
                    }
                    CompactedFile::new(self.files, input, self.before)?
                }
            };

            self.rewrite(input, &mut file)?;
            output = Some(file);
        }

        if let Some(last) = output {
            results.push_back(last.finish()?);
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

    /// Moves the filter past `input` if it needs no rewrite: it loses no record, and is not worth merging. Returns
    /// whether it did so.
    fn try_skip(
        &mut self,
        input: &InputSegment,
        next: Option<&InputSegment>,
    ) -> Result<bool, CompactionError> {
        // The last input is always rewritten, because its header records the compaction point.
        if input.holds(self.rule.through) {
            return Ok(false);
        }

        let is_small = input.end <= self.options.segment_bytes / 2;
        if is_small && next.is_some_and(|next| self.can_merge(input.end, input.time_first, next)) {
            return Ok(false);
        }

        let mut filter = self.filter.clone();
        let mut is_unchanged = true;
        let mut previous_gap: Option<Gap> = None;
        self.reader.for_each_frame(input, |frame| {
            match (filter.classify(frame), &frame.gap) {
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

        if is_unchanged {
            self.filter = filter;
        }
        Ok(is_unchanged)
    }

    fn rewrite(
        &mut self,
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
