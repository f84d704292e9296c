//! The directories of a node's machines, in the folder `machines` of its data directory.
//!
//! Each persistent replica has the directory `persistent/NAME-ID`, after its Raft group. All others are temporary.

use crate::limits::{DIRECTORY_SWEEP_INTERVAL, FULL_DISK_FREE_BYTES};
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use raftline_services::broker::Broker;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

pub(crate) struct Directories {
    path: PathBuf,
    cleared: Once,
    /// The groups that have a [`StateDirectory`].
    claimed: Mutex<BTreeSet<GroupId>>,
}

/// The exclusive use of one persistent replica's directory.
pub(crate) struct StateDirectory {
    directories: Arc<Directories>,
    group: GroupId,
    pub path: PathBuf,
}

impl Directories {
    pub fn new(data_dir: &Path) -> Self {
        Self {
            path: data_dir.join("machines"),
            cleared: Once::new(),
            claimed: Mutex::default(),
        }
    }

    /// Returns the folder if it has contents, although no node has used the data directory. They are the user's own.
    pub fn foreign_path(&self) -> Option<&Path> {
        // A node writes its identity file before it creates a machine.
        if entries(&self.path).next().is_some() && !self.path.with_file_name("identity").exists() {
            Some(&self.path)
        } else {
            None
        }
    }

    /// Returns the parent of temporary directories, after deleting those that a crash left. The data directory must be
    /// locked.
    pub fn temporary(&self) -> &Path {
        self.cleared.call_once(|| {
            for path in entries(&self.path).filter(|path| !path.ends_with(PERSISTENT)) {
                // Files that cannot be deleted only waste space.
                drop(fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)));
            }
        });

        &self.path
    }

    /// Reserves a group's directory, which need not exist.
    pub fn claim(self: &Arc<Self>, name: &str, group: GroupId) -> io::Result<StateDirectory> {
        let parent = self.temporary().join(PERSISTENT);
        self.claim_path(parent.join(format!("{name:.100}-{}", group.0)), group)
    }

    /// Deletes the directories of replicas that have moved away or were deleted, until the broker stops.
    pub async fn sweep(self: Arc<Self>, broker: Arc<Broker>) {
        let pause = || tokio::time::sleep(DIRECTORY_SWEEP_INTERVAL);

        while broker.stop.run_until_cancelled(pause()).await.is_some() {
            let (directories, broker) = (Arc::clone(&self), Arc::clone(&broker));
            drop(tokio::task::spawn_blocking(move || directories.delete_unused(&broker)).await);
        }
    }

    fn claim_path(self: &Arc<Self>, path: PathBuf, group: GroupId) -> io::Result<StateDirectory> {
        if !self.claimed.lock().insert(group) {
            return Err(io::Error::other(
                "an earlier replica of the group still uses its directory",
            ));
        }

        Ok(StateDirectory {
            directories: Arc::clone(self),
            group,
            path,
        })
    }

    fn delete_unused(self: &Arc<Self>, broker: &Broker) {
        let own = broker.identity.node();
        if broker.view.may_lack_topics(own) {
            return;
        }

        for path in entries(&self.path.join(PERSISTENT)) {
            let Some(group) = group_of(&path) else {
                continue;
            };
            if self.claimed.lock().contains(&group) {
                continue;
            }

            let image = broker.view.image();
            let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            if partitions.any(|it| {
                it.group == group && it.replicas.contains(&own) && !it.witnesses().contains(&own)
            }) {
                continue;
            }

            if let Ok(directory) = self.claim_path(path, group)
                && let Err(error) = directory.delete()
            {
                tracing::warn!(path = ?directory.path, %error, "failed to delete the directory of a former replica");
            }
        }
    }
}

impl StateDirectory {
    /// Returns whether the disk is so full that it explains a failed write. A machine's panic has no error code.
    pub fn is_disk_full(&self) -> bool {
        let disk = raftline_services::host::disk(&self.path);
        let lacks_bytes = disk.size_bytes > 0 && disk.free_bytes < FULL_DISK_FREE_BYTES;
        let lacks_inodes = disk.files_max > 0 && disk.files_free == 0;

        lacks_bytes || lacks_inodes
    }

    /// Deletes the directory. It is renamed first, so that no crash leaves a checkpoint without all of its state.
    pub fn delete(&self) -> io::Result<()> {
        if !self.path.try_exists()? {
            return Ok(());
        }

        // A full disk would refuse a new directory as the target.
        let name = format!("deleted.{:x}", rand::random::<u64>());
        let trash = self.directories.temporary().join(name);
        fs::rename(&self.path, &trash)?;
        File::open(self.directories.path.join(PERSISTENT))?.sync_all()?;

        fs::remove_dir_all(trash)
    }
}

impl Drop for StateDirectory {
    fn drop(&mut self) {
        self.directories.claimed.lock().remove(&self.group);
    }
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path()))
}

fn group_of(directory: &Path) -> Option<GroupId> {
    let (_, id) = directory.file_name()?.to_str()?.rsplit_once('-')?;
    id.parse().ok().map(GroupId)
}

/// The name of the folder that survives a restart.
const PERSISTENT: &str = "persistent";
