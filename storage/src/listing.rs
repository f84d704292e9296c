//! Which segment files there are. A log does not notice by itself that one has gone: it reads and writes one that it has open as ever, and
//! a scrub comes by those only that have a name.

use crate::disk::Disk;
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::sequence_of;
use raftline_proto::ids::GroupId;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// The segment files of all logs, as they were a moment ago.
#[derive(Debug, Default)]
pub struct Listing {
    /// Ascending for each group.
    sequences: BTreeMap<GroupId, Vec<u64>>,
}

impl Listing {
    /// Lists the directories in `groups_dir`, on any thread beside the logs. One that cannot be listed passes for empty.
    #[must_use]
    pub fn of<D: Disk>(disk: &D, groups_dir: &Path) -> Self {
        let of_group = |name: String| {
            let group = GroupId(name.parse().ok()?);
            let files = disk.list(&groups_dir.join(name)).ok()?;
            let mut sequences: Vec<u64> = files.iter().filter_map(|file| sequence_of(file)).collect();
            sequences.sort_unstable();
            Some((group, sequences))
        };
        Self {
            sequences: disk.list(groups_dir).unwrap_or_default().into_iter().filter_map(of_group).collect(),
        }
    }

    /// How many directories were listed.
    #[must_use]
    pub fn groups(&self) -> usize {
        self.sequences.len()
    }
}

impl<D: Disk> Log<D> {
    /// Whether each segment of this log of `group` has its file. Asks the disk only for those that are not listed: they may be newer.
    ///
    /// # Errors
    /// [`ReadError::Unreadable`] for the first one that is gone.
    pub fn check_listed(&self, group: GroupId, listing: &Listing) -> Result<(), ReadError> {
        let listed = listing.sequences.get(&group).map_or(&[][..], Vec::as_slice);
        for segment in self.segments.iter().filter(|it| listed.binary_search(&it.header.sequence).is_err()) {
            let file = self.files.path(segment.header.sequence);
            if let Err(source) = self.files.disk.open(&file)
                && source.kind() == io::ErrorKind::NotFound
            {
                let at = segment.header.entries_at();
                return Err(ReadError::Unreadable { file, at, position: segment.position(at), source });
            }
        }
        Ok(())
    }
}
