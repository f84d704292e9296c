//! Segments of other groups among a log's own, and directories that are named like one: a write or a copy has gone to the wrong place.

use crate::disk::{Disk, DiskFile};
use crate::segment::{HEAD_BYTES_MAX, SegmentHeader, sequence_of};
use raftline_proto::ids::GroupId;
use std::io;
use std::path::{Path, PathBuf};

/// Moves them out of a log's directory, to `<dir>.<name>.stray`, durably; returns where they are now. Nothing is deleted: one of them may
/// be the only copy of its records. Where all segments are another group's they stay, since the whole directory was mixed up.
///
/// # Errors
/// If a file cannot be read or renamed.
pub fn put_strays_aside<D: Disk>(disk: &D, dir: &Path, group: GroupId) -> io::Result<Vec<PathBuf>> {
    let (mut strays, mut foreign, mut has_own) = (Vec::new(), Vec::new(), false);
    for name in disk.list(dir)?.into_iter().filter(|name| sequence_of(name).is_some()) {
        let file = match disk.open(&dir.join(&name)) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
                strays.push(name);
                continue;
            }
            opened => opened?,
        };
        match SegmentHeader::decode(&file.read(0, file.len()?.min(HEAD_BYTES_MAX))?) {
            Ok(header) if header.group == group => has_own = true,
            Ok(_) => foreign.push(name),
            Err(_) => {}
        }
    }
    if has_own {
        strays.append(&mut foreign);
    }
    let mut moved = Vec::new();
    for name in strays {
        let aside = dir.with_added_extension(format!("{name}.stray"));
        disk.rename(&dir.join(name), &aside)?;
        moved.push(aside);
    }
    dir.ancestors().take(2).try_for_each(|dir| disk.sync_dir(dir))?;
    Ok(moved)
}
