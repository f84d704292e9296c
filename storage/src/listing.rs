//! Detects segment files that were deleted externally. Nothing else would notice: a log keeps using an open file after
//! it is unlinked, and the background checksum scan visits only files that still have a name.

use crate::disk::Disk;
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::sequence_of;
use raftline_proto::ids::GroupId;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// A recent listing of the segment files of all logs.
#[derive(Debug, Default)]
pub struct SegmentListing {
    /// The sorted segment sequences of each group.
    sequences: BTreeMap<GroupId, Vec<u64>>,
}

impl SegmentListing {
    /// Lists the directories in `groups_dir`. May run on any thread while the logs are in use. An unreadable directory
    /// counts as empty.
    #[must_use]
    pub fn of<D: Disk>(disk: &D, groups_dir: &Path) -> Self {
        let of_group = |name: String| {
            let group = GroupId(name.parse().ok()?);
            let files = disk.list(&groups_dir.join(name)).ok()?;
            let mut sequences: Vec<u64> =
                files.iter().filter_map(|file| sequence_of(file)).collect();
            sequences.sort_unstable();
            Some((group, sequences))
        };

        Self {
            sequences: disk
                .list(groups_dir)
                .unwrap_or_default()
                .into_iter()
                .filter_map(of_group)
                .collect(),
        }
    }

    /// Returns the number of directories that were listed.
    #[must_use]
    pub fn groups(&self) -> usize {
        self.sequences.len()
    }
}

impl<D: Disk> Log<D> {
    /// Checks that each segment of this log still has a file. A segment that is missing from `listing` is checked by
    /// opening it, because it may have been created after the listing.
    ///
    /// # Errors
    /// [`ReadError::Unreadable`] for the first missing file.
    pub fn check_listed(&self, group: GroupId, listing: &SegmentListing) -> Result<(), ReadError> {
        let listed = listing.sequences.get(&group).map_or(&[][..], Vec::as_slice);
        let unlisted_segments = self
            .segments
            .iter()
            .filter(|segment| listed.binary_search(&segment.header.sequence).is_err());
        for segment in unlisted_segments {
            let file = self.files.path(segment.header.sequence);
            if let Err(source) = self.files.disk.open(&file)
                && source.kind() == io::ErrorKind::NotFound
            {
                let at = segment.header.entries_at();
                return Err(ReadError::Unreadable {
                    file,
                    at,
                    position: segment.position(at),
                    source,
                });
            }
        }

        Ok(())
    }
}
