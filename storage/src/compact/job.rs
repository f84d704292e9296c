//! Runs a compaction job. It first finds the superseded records, and then rewrites or skips each segment once.
//!
//! A segment whose output does not fit on the disk is left unchanged. The job then removes only superseded records from
//! the later segments, and fails. The next job has the space that this has freed.
//!
//! The job's memory is the key table, the largest batch twice (compressed and decompressed), a 1 MiB write buffer, and
//! 48 bytes per 16 KiB of output. If the keys do not fit into the table, each stored record adds about one bit.

use super::compacted_file::CompactedFile;
use super::filter::{EntryAction, Filter, FilterState};
use super::space::SpaceFloor;
use super::superseded::{Search, Superseded};
use super::survey::Survey;
use super::{Compacted, Compaction, CompactionRule, InputSegment, OutputSegment, TempFiles};
use crate::disk::Disk;
use crate::error::{CompactionError, Damage};
use crate::log::LogOptions;
use crate::recover::{ExpectedEntry, Frame, Reader, next_entry};
use crate::roll::exceeds_segment_ms;
use crate::segment::SegmentHeader;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::entry::gap::Gap;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::AbortedSet;
use std::collections::VecDeque;
use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The state of a job between its steps.
pub(super) struct Progress {
    survey: Survey,
    superseded: Superseded,
    filter: FilterState,
    /// The number of input segments that are rewritten or skipped.
    inputs_done: usize,
}

impl<D: Disk> Compaction<D> {
    /// Runs the job's next step: reads inputs, and writes and fsyncs outputs. The log stays usable meanwhile.
    ///
    /// # Errors
    /// On any error, the step's files are removed. The outputs of earlier steps stay in the log.
    pub fn run(mut self) -> Result<Compacted<D>, CompactionError> {
        let files = Arc::clone(&self.files);
        let reader = InputReader {
            disk: &files.disk,
            cancelled: &self.cancelled,
        };
        let free_bytes = files
            .disk
            .free_bytes(&files.dir)
            .map_err(|source| files.failed(source))?;
        let floor = SpaceFloor::new(free_bytes, self.reserve_bytes);
        let mut progress = match self.progress.take() {
            Some(progress) => progress,
            None => self.search(&reader, floor)?,
        };

        let mut rewrite = Rewrite {
            reader: &reader,
            files: &files,
            options: self.options,
            rule: self.rule,
            before: self.before,
            floor,
            filter: Filter::new(
                &progress.survey,
                &progress.superseded,
                progress.filter.clone(),
            ),
        };
        let mut inputs = &self.pieces[progress.inputs_done..];
        let pieces = rewrite.run(&mut inputs)?;
        let filter = rewrite.filter.state;

        if let Some(needed_bytes) = filter.missing_bytes
            && pieces.is_empty()
        {
            return Err(CompactionError::NoSpace { needed_bytes });
        }

        let has_rest = !inputs.is_empty() || filter.missing_bytes.is_some();
        progress.inputs_done = self.pieces.len() - inputs.len();
        progress.filter = filter;
        self.progress = Some(progress);

        Ok(Compacted {
            files,
            pieces,
            rest: has_rest.then_some(self),
        })
    }

    fn search(
        &self,
        reader: &InputReader<'_, D>,
        floor: SpaceFloor,
    ) -> Result<Box<Progress>, CompactionError> {
        let survey = Survey::of(
            reader,
            &self.pieces,
            self.rule,
            AbortedSet::new(&self.aborted),
        )?;
        let search = Search {
            reader,
            files: &self.files,
            survey: &survey,
            inputs: &self.pieces,
            floor,
        };
        let superseded = search.run(self.before.0)?;

        Ok(Box::new(Progress {
            survey,
            superseded,
            filter: FilterState::default(),
            inputs_done: 0,
        }))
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

/// One step of the pass over the input segments that writes the compacted ones.
struct Rewrite<'a, D: Disk> {
    reader: &'a InputReader<'a, D>,
    files: &'a TempFiles<D>,
    options: LogOptions,
    rule: CompactionRule,
    before: (Index, Offset),
    floor: SpaceFloor,
    filter: Filter<'a>,
}

impl<D: Disk> Rewrite<'_, D> {
    /// Rewrites or skips the first `inputs`, and removes those from the slice. Returns no output only if no input is left.
    fn run(
        &mut self,
        inputs: &mut &[InputSegment],
    ) -> Result<VecDeque<(OutputSegment, PathBuf)>, CompactionError> {
        // The old files' space returns with a delay, so a step leaves half of the space to the next one.
        let step_bytes = (self.usable_bytes()? / 2).min(STEP_BYTES);
        let mut written_bytes = 0;
        let mut results = VecDeque::new();

        while let Some((first, rest)) = inputs.split_first() {
            if !results.is_empty() && written_bytes + first.end > step_bytes {
                break;
            }

            *inputs = rest;
            let usable_bytes = self.usable_bytes()?;
            if self.try_skip(first, rest.first())? || self.skip_if_larger(first, usable_bytes)? {
                continue;
            }

            let mut file = CompactedFile::new(self.files, first, self.before, self.floor)?;
            self.rewrite(first, &mut file)?;

            while let Some((next, rest)) = inputs.split_first()
                && self.can_merge(file.bytes(), file.time_first(), next)
                && file.bytes() + next.end <= usable_bytes
            {
                *inputs = rest;
                self.rewrite(next, &mut file)?;
            }

            written_bytes += file.bytes();
            results.push_back(file.finish()?);
        }

        Ok(results)
    }

    fn usable_bytes(&self) -> Result<u64, CompactionError> {
        let TempFiles { disk, dir, .. } = self.files;
        self.floor
            .usable_bytes(disk, dir)
            .map_err(|source| self.files.failed(source))
    }

    /// Returns whether the output of `input` records that the log is compacted.
    fn completes(&self, input: &InputSegment) -> bool {
        input.holds(self.rule.through) && self.filter.state.missing_bytes.is_none()
    }

    /// Moves the filter past `input` if its output would exceed `usable_bytes`. Returns whether it did so.
    fn skip_if_larger(
        &mut self,
        input: &InputSegment,
        usable_bytes: u64,
    ) -> Result<bool, CompactionError> {
        let header_bytes = input.header.entries_at() + OUTPUT_SPARE_BYTES;
        if header_bytes + input.end <= usable_bytes {
            return Ok(false);
        }

        let mut filter = self.filter.clone();
        let mut bytes = header_bytes;
        let mut is_in_gap = false;
        self.reader.for_each_frame(input, |frame| {
            let action = filter.classify(frame);
            bytes += match &action {
                EntryAction::Keep => frame.header.entry_bytes(),
                EntryAction::Rewrite(batch) => (HEADER_BYTES + batch.len()) as u64,
                EntryAction::Remove if frame.gap.is_some() => frame.header.entry_bytes(),
                EntryAction::Remove if is_in_gap => GAP_ITEM_BYTES,
                EntryAction::Remove => HEADER_BYTES as u64 + GAP_ITEM_BYTES,
            };
            is_in_gap = matches!(action, EntryAction::Remove);
            Ok(ControlFlow::Continue(()))
        })?;

        let is_larger = bytes > usable_bytes;
        if is_larger {
            filter.state.missing_bytes.get_or_insert(bytes);
            self.filter = filter;
        }
        Ok(is_larger)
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
        if self.completes(input) {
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
        if self.completes(input) {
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

/// The size of the outputs after which a step ends.
const STEP_BYTES: u64 = 64 << 20;

/// The estimated size of one removed entry within a gap.
const GAP_ITEM_BYTES: u64 = 8;

/// The space by which an output's header may exceed that of its input.
const OUTPUT_SPARE_BYTES: u64 = 128;
