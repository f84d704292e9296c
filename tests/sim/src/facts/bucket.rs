//! The observations of the bucket and of the partitions' manifests.

use std::sync::Arc;

use raftline_proto::ids::{ClusterId, EntryId, GroupId};
use raftline_proto::manifest::ManifestChange;
use raftline_tiering::folder::Folder;

use crate::object_store::ObjectStore;

/// An observation for the checker of the bucket.
#[derive(Clone, Copy, Debug)]
pub enum BucketFact<'a> {
    /// A partition's leaders will upload it to this folder.
    Tiered {
        store: &'a Arc<ObjectStore>,
        cluster: ClusterId,
        group: GroupId,
        folder: Folder,
    },
    /// A leader appended a change of its manifest, which may never be committed.
    Proposed {
        group: GroupId,
        entry: EntryId,
        change: &'a Arc<ManifestChange>,
    },
    /// The object with this key was written.
    Stored(&'a str),
    /// The object with this key was deleted.
    Deleted(&'a str),
    /// The idle cluster has finished a backup, and then a clean-up that expires all earlier ones.
    Cleaned,
}
