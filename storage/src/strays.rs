//! Handles strays in a log's directory: segments of other groups, and directories named like segments. They come from a
//! misplaced write or copy.

use crate::disk::{Disk, DiskFile};
use crate::segment::{HEAD_BYTES_MAX, SegmentHeader, sequence_of};
use raftline_proto::ids::GroupId;
use std::io;
use std::path::{Path, PathBuf};

/// Durably moves files that do not belong to this log out of its directory, to `<dir>.<name>.stray`, and returns their
/// new paths. Nothing is deleted, because such a file may be the only copy of its records. If all segments belong to
/// another Raft group, the whole directory was mixed up, and nothing is moved.
///
/// # Errors
/// Fails if a file cannot be read or renamed.
pub fn quarantine_strays<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
) -> io::Result<Vec<PathBuf>> {
    let mut strays = Vec::new();
    let mut foreign = Vec::new();
    let mut has_group_segment = false;
    let segment_names = disk
        .list(dir)?
        .into_iter()
        .filter(|name| sequence_of(name).is_some());
    for name in segment_names {
        let file = match disk.open(&dir.join(&name)) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
                strays.push(name);
                continue;
            }
            opened => opened?,
        };

        match SegmentHeader::decode(&file.read(0, file.len()?.min(HEAD_BYTES_MAX))?) {
            Ok(header) if header.group == group => has_group_segment = true,
            Ok(_) => foreign.push(name),
            Err(_) => {}
        }
    }

    if has_group_segment {
        strays.append(&mut foreign);
    }

    let mut moved = Vec::new();
    for name in strays {
        let stray_path = dir.with_added_extension(format!("{name}.stray"));
        disk.rename(&dir.join(name), &stray_path)?;
        moved.push(stray_path);
    }

    for ancestor in dir.ancestors().take(2) {
        disk.sync_dir(ancestor)?;
    }
    Ok(moved)
}
