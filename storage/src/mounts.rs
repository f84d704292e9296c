//! Inspects the data directory's mount: whether it is copy-on-write, and whether one `syncfs` may replace many fsyncs.
//!
//! The latter needs a file system on which `syncfs` really writes and flushes: on FUSE it usually does nothing. The data directory must also
//! have that file system to itself, because on a bind mount, such as a Docker volume, `syncfs` flushes all of the host's writes.

use raftline_platform::{mount_id, mount_table};
use std::io;
use std::path::Path;

/// Returns true if `dir` or its parent is the mount point of a whole ext4, XFS or btrfs file system that holds all of `dir`.
/// Returns false if the mount table cannot be read.
pub(crate) fn is_dedicated(dir: &Path) -> bool {
    let inspect = || -> io::Result<bool> {
        let dir = dir.canonicalize()?;
        let id = mount_id(&dir)?;
        for entry in std::fs::read_dir(&dir)? {
            let path = entry?.path();
            // A folder of logs may be another mount, or a link to one. An unreadable `lost+found` holds no logs.
            if path.is_dir() && mount_id(&path).is_ok_and(|other| other != id) {
                return Ok(false);
            }
        }

        let table = mount_table()?;
        Ok(is_dedicated_in(&String::from_utf8_lossy(&table), &id, &dir))
    };

    inspect().unwrap_or(false)
}

/// Returns the name of the file system that holds `dir`, if it is copy-on-write. Preallocation reserves nothing there,
/// so any write can fail on a full disk. Returns `None` if the mount table cannot be read.
#[must_use]
pub fn copy_on_write_filesystem(dir: &Path) -> Option<&'static str> {
    let id = mount_id(dir).ok()?;
    let table = mount_table().ok()?;
    copy_on_write_in(&String::from_utf8_lossy(&table), &id)
}

fn copy_on_write_in(table: &str, id: &str) -> Option<&'static str> {
    let mount = table
        .lines()
        .filter_map(Mount::parse)
        .find(|mount| mount.id == id)?;
    COPY_ON_WRITE
        .into_iter()
        .find(|name| *name == mount.filesystem)
}

fn is_dedicated_in(table: &str, id: &str, dir: &Path) -> bool {
    let mounts: Vec<Mount<'_>> = table.lines().filter_map(Mount::parse).collect();
    let Some(data_mount) = mounts.iter().find(|mount| mount.id == id) else {
        return false;
    };

    let holds_the_system = mounts
        .iter()
        .any(|mount| mount.device == data_mount.device && mount.point == "/");
    let is_near = dir
        .ancestors()
        .take(2)
        .any(|path| data_mount.point == escaped(path));
    TRUSTED.contains(&data_mount.filesystem)
        && data_mount.root == "/"
        && is_near
        && !holds_the_system
}

/// One line of `/proc/self/mountinfo`.
struct Mount<'a> {
    id: &'a str,
    device: &'a str,
    /// The directory of the file system that is mounted: `/` unless this is a bind mount or a subvolume.
    root: &'a str,
    point: &'a str,
    filesystem: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (place, source) = line.split_once(" - ")?;
        let [id, _parent, device, root, point, ..] = place.split(' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };

        Some(Self {
            id,
            device,
            root,
            point,
            filesystem: source.split(' ').next()?,
        })
    }
}

/// Spells a path as the mount table does.
fn escaped(path: &Path) -> String {
    let text = path.to_string_lossy();
    text.replace('\\', r"\134")
        .replace(' ', r"\040")
        .replace('\t', r"\011")
        .replace('\n', r"\012")
}

const TRUSTED: [&str; 3] = ["ext4", "xfs", "btrfs"];

const COPY_ON_WRITE: [&str; 3] = ["btrfs", "zfs", "bcachefs"];

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = r"20 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
21 20 254:16 / /data rw - ext4 /dev/vdb rw
22 20 254:32 / /mnt/big\040disk rw shared:7 master:2 - xfs /dev/vdc rw
23 20 0:51 / /fuse rw - fuse.sshfs host: rw
24 20 254:48 /var/lib/docker/volumes/v/_data /volume rw - ext4 /dev/vdd rw
25 20 254:0 / /host rw - ext4 /dev/vda rw
26 20 0:52 /@data /subvolume rw - btrfs /dev/vde rw
27 20 0:53 / /pool rw - btrfs /dev/vdf rw
28 20 0:54 / /share rw - nfs4 host:/ rw";

    #[test]
    fn syncfs_is_used_only_on_a_whole_mount_of_a_trusted_file_system() {
        for (id, dir, expected) in [
            ("21", "/data", true),
            ("21", "/data/raftline", true),
            ("22", "/mnt/big disk", true),
            ("27", "/pool", true),
            ("21", "/data/shared/raftline", false),
            ("20", "/raftline", false),
            ("23", "/fuse", false),
            ("24", "/volume", false),
            ("25", "/host/raftline", false),
            ("26", "/subvolume", false),
            ("28", "/share", false),
            ("99", "/data", false),
        ] {
            assert_eq!(
                is_dedicated_in(TABLE, id, Path::new(dir)),
                expected,
                "{dir}"
            );
        }
    }

    #[test]
    fn btrfs_and_its_subvolumes_are_copy_on_write() {
        let found = ["21", "22", "26", "27", "99"].map(|id| copy_on_write_in(TABLE, id));
        assert_eq!(found, [None, None, Some("btrfs"), Some("btrfs"), None]);
    }

    #[test]
    fn a_mount_point_of_another_file_system_is_not_dedicated() {
        assert_ne!(
            mount_id(Path::new("/proc")).unwrap(),
            mount_id(Path::new("/")).unwrap()
        );
        assert!(!is_dedicated(Path::new("/proc")));
    }
}
