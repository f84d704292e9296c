//! The scrubber, which repeatedly verifies every byte of every log in small steps.
//!
//! It sees only files, so it may run on any thread while the logs are in use. When it cannot continue in a file, it
//! reports a suspect location: the entries may end there, a write may be in progress, or the data may be corrupt.
//! [`Log::examine`] decides on the log's own thread.

use crate::disk::{Disk, DiskFile};
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::{HEAD_BYTES_MAX, SegmentHeader, file_name, sequence_of};
use raftline_proto::entry::{EntryHeader, HEADER_BYTES};
use raftline_proto::ids::GroupId;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// Cycles through the segment files of all groups in a directory.
pub struct Scrub<D: Disk> {
    disk: D,
    groups_dir: PathBuf,
    /// The Raft groups whose logs the current checksum scan has not begun, in ascending order. `None` between scans.
    groups: Option<VecDeque<GroupId>>,
    /// The files that are left of the current log, in ascending order. The log is listed once per scan, so a log that
    /// grows faster than it is verified cannot keep the scan from the others.
    files: VecDeque<(GroupId, u64)>,
    /// The offset of the next entry to verify in the first of `files`.
    at: u64,
}

/// A location at which the background checksum scan found no valid entry. The log may be corrupt there, or may simply
/// end there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspect {
    /// The group that owns the log.
    pub group: GroupId,
    pub sequence: u64,
    /// The offset in the segment file.
    pub at: u64,
}

/// The result of one step of the background checksum scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// The number of bytes read.
    pub bytes: u64,
    /// The location at which the scan of a file stopped, if it did.
    pub suspect: Option<Suspect>,
    /// Whether the checksum scan has now verified all logs, so that the next step starts a new scan.
    pub is_end: bool,
}

impl<D: Disk> Scrub<D> {
    /// Creates a scrubber that starts with the first group in `groups_dir`.
    #[must_use]
    pub fn new(disk: D, groups_dir: PathBuf) -> Self {
        Self {
            disk,
            groups_dir,
            groups: None,
            files: VecDeque::new(),
            at: 0,
        }
    }

    /// Like [`Scrub::new`], but the first pass reads the log of this group only.
    #[must_use]
    pub fn of_group(disk: D, groups_dir: PathBuf, group: GroupId) -> Self {
        Self {
            groups: Some([group].into()),
            ..Self::new(disk, groups_dir)
        }
    }

    /// Verifies the next `bytes_max` of one file, or one entry if that is larger.
    ///
    /// # Errors
    /// Fails if a directory cannot be listed, usually for lack of descriptors. The next step retries.
    pub fn step(&mut self, bytes_max: u64) -> io::Result<Scrubbed> {
        let Some((group, sequence)) = self.next_file()? else {
            return Ok(Scrubbed {
                is_end: true,
                ..Scrubbed::default()
            });
        };

        let at = self.at;
        let path = self.group_dir(group).join(file_name(sequence));
        let result = self
            .disk
            .open(&path)
            .and_then(|file| check_frames(&*file, at, bytes_max));
        let (bytes, ended) = match result {
            Ok(progress) => progress,
            // The file was just removed or is unreadable. The log decides whether data is missing.
            Err(_) => (0, Ended::At(at)),
        };

        let suspect = match ended {
            Ended::Not { next } => {
                self.at = next;
                None
            }
            Ended::At(at) => {
                self.files.pop_front();
                self.at = 0;
                Some(Suspect {
                    group,
                    sequence,
                    at,
                })
            }
        };

        Ok(Scrubbed {
            bytes,
            suspect,
            is_end: false,
        })
    }

    /// Returns the group and the number of the segment in which to continue, or `None` after the last file.
    fn next_file(&mut self) -> io::Result<Option<(GroupId, u64)>> {
        if self.groups.is_none() {
            let groups = listed(&self.disk, &self.groups_dir)?;
            let mut groups: Vec<GroupId> = groups
                .iter()
                .filter_map(|name| name.parse().ok().map(GroupId))
                .collect();
            groups.sort_unstable();
            self.groups = Some(groups.into());
        }

        while self.files.is_empty() {
            let Some(group) = self.groups.as_ref().and_then(VecDeque::front).copied() else {
                self.groups = None;
                return Ok(None);
            };

            let names = listed(&self.disk, &self.group_dir(group))?;
            let mut files: Vec<(GroupId, u64)> = names
                .iter()
                .filter_map(|name| Some((group, sequence_of(name)?)))
                .collect();
            files.sort_unstable();
            self.files = files.into();

            if let Some(groups) = &mut self.groups {
                groups.pop_front();
            }
        }

        Ok(self.files.front().copied())
    }

    fn group_dir(&self, group: GroupId) -> PathBuf {
        self.groups_dir.join(group.to_string())
    }
}

fn listed<D: Disk>(disk: &D, dir: &Path) -> io::Result<Vec<String>> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names,
    }
}

/// Whether the scan of a file continues in the next step, or stopped at an offset.
enum Ended {
    Not { next: u64 },
    At(u64),
}

/// Verifies the checksums of a segment file's entries from offset `at`. Returns the number of bytes read, and where the
/// scan continues or stopped.
fn check_frames<F: DiskFile>(file: &F, at: u64, bytes_max: u64) -> io::Result<(u64, Ended)> {
    let len = file.len()?;
    let end = len.min(at.saturating_add(bytes_max.max(HEAD_BYTES_MAX)));
    if at >= end || (at == 0 && file.is_unwritten()) {
        return Ok((0, Ended::At(at)));
    }

    let bytes = read_copy(file, at, end)?;
    let mut bytes_read = end - at;
    let mut place = 0;
    if at == 0 {
        match SegmentHeader::decode(&bytes) {
            Ok(header) => place = header.entries_at(),
            Err(_) => return Ok((bytes_read, Ended::At(0))),
        }
    }

    loop {
        let rest = usize::try_from(place)
            .ok()
            .and_then(|place| bytes.get(place..))
            .unwrap_or(&[]);
        let next = at + place;
        if rest.len() < HEADER_BYTES {
            // The next step starts with this header, unless the file ends here.
            let ended = if end == len {
                Ended::At(next)
            } else {
                Ended::Not { next }
            };
            return Ok((bytes_read, ended));
        }

        let Ok(header) = EntryHeader::decode(rest) else {
            return Ok((bytes_read, Ended::At(next)));
        };

        let entry_bytes = header.entry_bytes();
        let frame = usize::try_from(entry_bytes)
            .ok()
            .and_then(|entry_bytes| rest.get(..entry_bytes));
        let is_intact = match frame {
            Some(entry) => EntryHeader::verify(entry).is_ok(),
            None if place > 0 && next + entry_bytes <= len => {
                return Ok((bytes_read, Ended::Not { next }));
            }
            None if next + entry_bytes <= len => {
                bytes_read += entry_bytes;
                EntryHeader::verify(&read_copy(file, next, next + entry_bytes)?).is_ok()
            }
            None => false,
        };
        if !is_intact {
            return Ok((bytes_read, Ended::At(next)));
        }

        place += entry_bytes;
    }
}

/// Reads `[from, up_to)` without the memory map. The scrubber does not know where a log ends, so the log's thread may be
/// writing to this range.
fn read_copy<F: DiskFile>(file: &F, from: u64, up_to: u64) -> io::Result<Vec<u8>> {
    let count = usize::try_from(up_to - from).map_err(io::Error::other)?;
    let mut bytes = vec![0; count];

    file.read_at(&mut bytes, from)?;
    Ok(bytes)
}

impl<D: Disk> Log<D> {
    /// Returns whether byte `at` of segment `sequence` is part of the current log. Opens no file.
    #[must_use]
    pub fn has_written(&self, sequence: u64, at: u64) -> bool {
        self.segments
            .iter()
            .any(|segment| segment.header.sequence == sequence && at < segment.end)
    }

    /// Checks whether the log is corrupt at a location where the background checksum scan found no valid entry.
    ///
    /// # Errors
    /// Reports corruption like [`Log::read_entries`].
    pub fn examine(&self, sequence: u64, at: u64) -> Result<(), ReadError> {
        let has_sequence = |segment: &crate::segment::Segment| segment.header.sequence == sequence;
        let Some(nth) = self.segments.iter().position(has_sequence) else {
            return Ok(());
        };

        let segment = &self.segments[nth];
        if at >= segment.end {
            return Ok(());
        }

        let mut cursor = self.cursor_from(nth, segment.index.by_file_offset(at));
        if at < segment.header.entries_at() {
            cursor.segment_header()?;
        }

        while let Some(location) = cursor.next()? {
            if location.nth != nth {
                break;
            }
            cursor.frame(&location)?;
            if location.at > at {
                break;
            }
        }

        Ok(())
    }
}
