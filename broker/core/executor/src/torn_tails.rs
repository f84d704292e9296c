//! Remembers which logs may have lost acknowledged entries, until their replicas have caught up.
//!
//! Such a replica votes cautiously. On disk, one [`torn_marker`] stands for the whole shard, so a restart before the
//! last replica has caught up makes all of them cautious.

use std::collections::BTreeSet;
use std::path::PathBuf;

use raftline_proto::ids::GroupId;
use raftline_storage::{Disk, torn_marker};

pub(crate) struct TornTails {
    shard_dir: PathBuf,
    groups: BTreeSet<GroupId>,
    /// Whether the marker exists.
    is_marked: bool,
}

impl TornTails {
    pub(crate) const fn new(
        shard_dir: PathBuf,
        groups: BTreeSet<GroupId>,
        is_marked: bool,
    ) -> Self {
        Self {
            shard_dir,
            groups,
            is_marked,
        }
    }

    /// Returns the directory in which a job must create the marker if it finds a torn tail, or `None` if it exists.
    pub(crate) fn unmarked_dir(&self) -> Option<PathBuf> {
        (!self.is_marked).then(|| self.shard_dir.clone())
    }

    /// Records a torn tail, for which the job that opened the log has created the marker.
    pub(crate) fn insert(&mut self, group: GroupId) {
        self.groups.insert(group);
        self.is_marked = true;
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }

    /// Removes the marker if no log needs it. No log may be being opened, because its job may rely on the marker.
    pub(crate) fn unmark_if_empty(&mut self, disk: &impl Disk) {
        if self.is_marked && self.groups.is_empty() {
            // This runs on the shard's thread, so that no job can create the marker meanwhile.
            torn_marker::remove(disk, &self.shard_dir);
            self.is_marked = false;
        }
    }
}
