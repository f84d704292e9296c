//! Finds and deletes the unused objects of one partition.

use super::{Cleanup, CleanupHost};
use crate::backup::cut::Interruption;
use crate::bucket::BucketError;
use crate::folder::{ChunkSource, Folder, parse_name};
use crate::limits::FLOOR_MANIFESTS;
use crate::reader::RemoteLog;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{GroupId, Term};
use raftline_proto::manifest::{Chunk, Manifest, ObjectId, ObjectKind, Revision};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A partition's oldest manifests in the kept backups. With only the very oldest, one backup that never expires would
/// keep every later object.
#[derive(Clone, Debug, Default)]
pub struct Floor {
    /// Invariant: sorted by revision, and at most [`FLOOR_MANIFESTS`].
    manifests: Vec<Chunk>,
    /// The lowest revision among the further manifests.
    unknown_from: Option<Revision>,
    /// The lowest term of any cut.
    term: Option<Term>,
}

/// A partition's committed manifest, and the term of the confirmed leader that reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivePartition {
    pub term: Term,
    pub manifest: Arc<Manifest>,
}

impl Floor {
    /// Adds the stored manifest of a cut that was taken in `term`.
    pub fn add(&mut self, manifest: Chunk, term: Term) {
        self.term = Some(self.term.map_or(term, |known| known.min(term)));
        if self.manifests.contains(&manifest) {
            return;
        }

        self.manifests.push(manifest);
        self.manifests.order_by_key(|chunk| chunk.object.revision);

        if self.manifests.len() > FLOOR_MANIFESTS
            && let Some(dropped) = self.manifests.pop()
        {
            let revision = dropped.object.revision;
            self.unknown_from = Some(
                self.unknown_from
                    .map_or(revision, |known| known.min(revision)),
            );
        }
    }

    /// Returns whether a manifest that the floor has forgotten may name an object that its own manifests do not name.
    fn may_need(&self, object: ObjectId) -> bool {
        let Some((unknown_from, last)) = self.unknown_from.zip(self.manifests.last()) else {
            return false;
        };

        match object.kind {
            ObjectKind::Manifest => object.revision >= unknown_from,
            ObjectKind::Batches | ObjectKind::Page => object.revision > last.object.revision,
        }
    }
}

/// Returns those `objects` that no manifest names now or later. They must have been listed before `live` and `floor`
/// were read. `live` is `None` for a deleted partition.
///
/// # Errors
/// Fails if the bucket is unavailable, or a page of `live` is unreadable.
pub async fn unused_objects<S: ChunkSource>(
    remote: &RemoteLog<'_, S>,
    mut objects: BTreeSet<ObjectId>,
    floor: &Floor,
    live: Option<&LivePartition>,
) -> Result<BTreeSet<ObjectId>, BucketError> {
    objects.retain(|object| match live {
        // An upload can still be committed, unless its leader was deposed.
        Some(live) if object.revision > live.manifest.revision => object.revision.term < live.term,
        Some(_) | None => !floor.may_need(*object),
    });

    for stored in &floor.manifests {
        objects.remove(&stored.object);
    }

    let mut pages = BTreeSet::new();
    if let Some(live) = live {
        remove_named(remote, &live.manifest, &mut objects, &mut pages).await?;
    }

    for stored in &floor.manifests {
        if objects.is_empty() {
            break;
        }

        let outcome = match remote.manifest(*stored).await {
            Ok(manifest) => remove_named(remote, &manifest, &mut objects, &mut pages).await,
            Err(error) => Err(error),
        };

        // An operator may put a damaged backup's manifest or page back. Neither names an object of a later revision.
        if let Err(error) = outcome {
            error.is_corruption()?;
            objects.retain(|object| object.revision > stored.object.revision);
        }
    }

    Ok(objects)
}

impl Cleanup {
    /// Cleans one folder, or reports the doubt that prevents it.
    pub(super) async fn clean_partition(
        &self,
        host: &impl CleanupHost,
        folder: Folder,
    ) -> Result<(), Interruption> {
        let cluster = self.catalog.cluster;
        let mut sizes = BTreeMap::new();
        for object in self.bucket.list(&folder.key_in(cluster)).await?.objects {
            if !self.expiry.is_recent(object.modified_at) {
                sizes.extend(parse_name(cluster, &object.name).map(|id| (id, object.bytes)));
            }
        }
        if sizes.is_empty() {
            return Ok(());
        }

        let image = self.confirm(host).await?;
        let live = match record_of(&image, folder) {
            Some(record) => host.live_partition(record.group).await,
            None => None,
        };

        // A backup may have stored a manifest that is older than `live`, and an unsafe recovery may have begun.
        let image = self.confirm(host).await?;
        let floor = self
            .state()
            .floors
            .get(&folder)
            .cloned()
            .unwrap_or_default();

        let remote = RemoteLog {
            source: &self.bucket,
            folder,
        };
        let listed = sizes.keys().copied().collect_set();
        let unused = match self.doubt(&image, folder, &floor, live.as_ref()) {
            Some(doubt) => Err(doubt.to_owned()),
            None => unused_objects(&remote, listed, &floor, live.as_ref())
                .await
                .map_err(|error| error.to_string()),
        };

        match unused {
            Ok(unused) => {
                let objects = unused
                    .into_iter()
                    .map(|id| (folder.key_of(id), sizes[&id]))
                    .collect();
                self.delete(objects).await?;
            }
            Err(doubt) => {
                let topic = image.topics.get(folder.topic);
                let name =
                    topic.map_or_else(|| folder.topic.to_string(), |topic| topic.name.clone());
                self.skip(format!("partition {name}-{}: {doubt}", folder.partition));
            }
        }

        Ok(())
    }

    fn doubt(
        &self,
        image: &MetadataImage,
        folder: Folder,
        floor: &Floor,
        live: Option<&LivePartition>,
    ) -> Option<&'static str> {
        let is_recent = |group: GroupId, epoch: u64| {
            let seen_at = self.catalog.roster.recoveries.get(&(group, epoch));
            seen_at.is_none_or(|time| !self.expiry.has_passed(*time))
        };

        // Such a recovery can also lose a topic's configs, its added partitions, or the record of its own recovery.
        if image.recoveries > 0 && is_recent(GroupId::METADATA, image.recoveries) {
            return Some(
                "the backup retention has not passed since an unsafe recovery of the metadata",
            );
        }

        let record = record_of(image, folder)?;
        let Some(live) = live else {
            return Some("its leader is unavailable");
        };

        let recovery = record.recovery()?;
        let has_old_manifests =
            live.term < recovery.term || floor.term.is_some_and(|term| term < recovery.term);
        (has_old_manifests || is_recent(record.group, recovery.epoch.into()))
            .then_some("its objects may hold records that an unsafe recovery lost")
    }
}

/// Removes the objects that a manifest names. `pages` has the pages that were already read.
async fn remove_named<S: ChunkSource>(
    remote: &RemoteLog<'_, S>,
    manifest: &Manifest,
    objects: &mut BTreeSet<ObjectId>,
    pages: &mut BTreeSet<ObjectId>,
) -> Result<(), BucketError> {
    for row in &manifest.rows {
        let object = row.index.object;
        objects.remove(&object);

        // An inherited page lists no object of this cluster, and its own cluster may have deleted it.
        let is_relevant = objects
            .first()
            .is_some_and(|listed| listed.cluster == object.cluster);
        if row.is_page() && is_relevant && pages.insert(object) {
            for listed in remote.page(row).await? {
                objects.remove(&listed.index.object);
            }
        }
    }

    Ok(())
}

fn record_of(image: &MetadataImage, folder: Folder) -> Option<&PartitionRecord> {
    image
        .topics
        .get(folder.topic)?
        .partitions
        .get(folder.partition.0 as usize)
}
