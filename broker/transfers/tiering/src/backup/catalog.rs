//! Finds, loads and stores backups. Every function fails if an object that it needs is unavailable, missing or corrupt.
//!
//! ```text
//! CLUSTER/backups/ID_TIME.consistent    a description; or ID_TIME.inconsistent
//! CLUSTER/backups/ID_TIME_CRC.damaged   the objects that a backup lacks
//! CLUSTER/backups/ID_TIME_CRC.inherits  its partitions that need the objects of an earlier cluster
//! CLUSTER/backups/ID_TIME.roster        the backups that a clean-up keeps
//! CLUSTER/backups/ID_TIME.cleaned       the end of a clean-up
//! CLUSTER/metadata/ID.snapshot          a metadata snapshot
//! ```

mod marks;

pub use marks::store_marks;

use super::codec::{get_bytes, get_list, put_bytes, put_list, seal, unseal};
use super::{Backup, BackupId, ListedBackup, StoredMetadata};
use crate::bucket::{Bucket, BucketError, ListedObject};
use crate::limits::{CATALOG_ATTEMPTS, CATALOG_OBJECT_BYTES_MAX};
use raftline_collections::Order;
use raftline_proto::cursor::Reader;
use raftline_proto::ids::{ClusterId, GroupId};
use raftline_proto::payload::PayloadError;
use raftline_proto::snapshot::SnapshotPart;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::snapshots;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::ApplyError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One listing of a cluster's backups and clean-ups.
#[derive(Clone, Debug)]
pub struct Catalog {
    pub(crate) cluster: ClusterId,
    /// In the order of their ids.
    pub(crate) entries: Vec<Entry>,
    pub(crate) roster: Roster,
}

/// The record that a clean-up stores before it deletes anything. An earlier backup counts only if the newest roster
/// names it. A description that arrives late, after its objects were deleted as unused, is thus never offered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Roster {
    pub id: BackupId,
    pub kept: BTreeSet<BackupId>,
    /// When a clean-up first saw each unsafe recovery, by Raft group and recovery epoch.
    pub recoveries: BTreeMap<(GroupId, u64), Timestamp>,
}

/// An object in the folder of backups.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub id: BackupId,
    pub time: Timestamp,
    pub kind: EntryKind,
    /// The checksum of a mark, which keeps its name apart from those of other marks. Otherwise zero.
    checksum: u32,
    bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    Consistent,
    Inconsistent,
    Damaged,
    Inherits,
    Roster,
    Cleaned,
}

/// Lists the clusters that have a folder in the bucket. A cluster may have no backup.
pub async fn list_clusters(bucket: &Arc<dyn Bucket>) -> Result<Vec<ClusterId>, BucketError> {
    let folders = bucket.list("").await?.folders;
    let mut clusters: Vec<_> = folders
        .iter()
        .filter_map(|name| parse_hex_id(name))
        .map(ClusterId)
        .collect();

    clusters.order();
    Ok(clusters)
}

/// Lists a cluster's backups, oldest first.
pub async fn list_backups(
    bucket: &Arc<dyn Bucket>,
    cluster: ClusterId,
) -> Result<Vec<ListedBackup>, BucketError> {
    Ok(Catalog::read(bucket, cluster).await?.backups())
}

/// Returns the last consistent backup at or before `at`, or the last consistent one of all.
#[must_use]
pub fn choose(backups: &[ListedBackup], at: Option<Timestamp>) -> Option<ListedBackup> {
    backups
        .iter()
        .filter(|backup| backup.is_consistent && at.is_none_or(|at| backup.time <= at))
        .max_by_key(|backup| backup.id)
        .copied()
}

/// Reads a backup's description.
pub async fn load(bucket: &Arc<dyn Bucket>, listed: &ListedBackup) -> Result<Backup, BucketError> {
    let key = listed.key();
    let (backup, _) = read_object(bucket, &key, listed.bytes, Backup::decode).await?;

    if backup.listed(listed.bytes) != *listed {
        return Err(BucketError::Corrupt { key });
    }

    Ok(backup)
}

/// Reads a backup's metadata.
pub async fn load_metadata(
    bucket: &Arc<dyn Bucket>,
    backup: &Backup,
) -> Result<MetadataImage, BucketError> {
    let stored = backup.metadata;
    let key = snapshot_key(backup.cluster, stored.stored_by);
    let parts = read_snapshot(bucket, backup).await?;

    let empty = MetadataImage {
        applied: stored.applied,
        term: stored.term,
        ..MetadataImage::default()
    };
    match snapshots::restored(&empty, &parts) {
        Ok(image) => Ok(image),
        Err(ApplyError::NewerFeatureLevel) => Err(BucketError::NewerFormat { key }),
        Err(_) => Err(BucketError::Corrupt { key }),
    }
}

/// Reads and verifies a backup's metadata snapshot.
pub(super) async fn read_snapshot(
    bucket: &Arc<dyn Bucket>,
    backup: &Backup,
) -> Result<Vec<SnapshotPart>, BucketError> {
    let stored = backup.metadata;
    let key = snapshot_key(backup.cluster, stored.stored_by);

    let (parts, checksum) = read_object(bucket, &key, stored.bytes, decode_parts).await?;
    if checksum != stored.checksum {
        return Err(BucketError::Corrupt { key });
    }
    Ok(parts)
}

/// Uploads the metadata for the backup `id`, unless `previous` already holds it.
pub async fn store_metadata(
    bucket: &Arc<dyn Bucket>,
    cluster: ClusterId,
    id: BackupId,
    image: &MetadataImage,
    previous: Option<StoredMetadata>,
) -> Result<StoredMetadata, BucketError> {
    if let Some(stored) =
        previous.filter(|stored| (stored.term, stored.applied) == (image.term, image.applied))
    {
        return Ok(stored);
    }

    let parts: Result<Vec<_>, _> = snapshots::parts(image)
        .iter()
        .map(SnapshotPart::encode)
        .collect();
    let parts = parts.map_err(|error| {
        BucketError::Unavailable(format!("the metadata cannot be encoded: {error}"))
    })?;
    let (bytes, checksum) = seal(|writer| put_list(writer, parts.into_iter(), put_bytes));
    let stored = StoredMetadata {
        stored_by: id,
        applied: image.applied,
        term: image.term,
        bytes: bytes.len() as u64,
        checksum,
    };

    bucket.put(&snapshot_key(cluster, id), vec![bytes]).await?;
    Ok(stored)
}

/// Uploads a description, which completes the backup. The controller must confirm its term afterwards, before it
/// reports success: the clean-up of a successor may not have seen the description.
pub async fn store(bucket: &Arc<dyn Bucket>, backup: &Backup) -> Result<ListedBackup, BucketError> {
    let (bytes, _) = seal(|writer| backup.encode(writer));
    let listed = backup.listed(bytes.len() as u64);

    bucket.put(&listed.key(), vec![bytes]).await?;
    Ok(listed)
}

impl Catalog {
    /// Lists the folder, and reads the newest roster. A roster that stays corrupt is ignored, which only keeps more
    /// backups, because it must not prevent a restore.
    pub async fn read(bucket: &Arc<dyn Bucket>, cluster: ClusterId) -> Result<Self, BucketError> {
        let mut catalog = Self {
            cluster,
            entries: Vec::new(),
            roster: Roster::default(),
        };

        for _ in 0..CATALOG_ATTEMPTS {
            let listing = bucket.list(&format!("{cluster}/backups")).await?;
            catalog.entries = listing.objects.iter().filter_map(Entry::parse).collect();
            catalog.entries.order_by_key(|entry| entry.id);

            let Some(entry) = catalog.newest(EntryKind::Roster) else {
                break;
            };
            match read_object(bucket, &entry.key(cluster), entry.bytes, Roster::decode).await {
                Ok((roster, _)) if roster.id == entry.id => {
                    catalog.roster = roster;
                    break;
                }
                // A clean-up may have just replaced the roster.
                Ok(_) | Err(BucketError::Missing { .. } | BucketError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        Ok(catalog)
    }

    /// Returns the backups that can be restored, oldest first.
    #[must_use]
    pub fn backups(&self) -> Vec<ListedBackup> {
        self.descriptions()
            .filter(|backup| self.roster.admits(backup.id))
            .collect()
    }

    /// Returns the highest id of any backup or clean-up. The next one needs a higher id.
    #[must_use]
    pub fn last_id(&self) -> BackupId {
        self.entries
            .last()
            .map(|entry| entry.id)
            .unwrap_or_default()
    }

    /// Returns whether several descriptions have this id. A cluster and its clone can issue the same one.
    #[must_use]
    pub fn has_duplicates(&self, id: BackupId) -> bool {
        self.descriptions().filter(|backup| backup.id == id).count() > 1
    }

    /// Returns when the last finished clean-up began.
    #[must_use]
    pub fn cleaned_at(&self) -> Option<Timestamp> {
        self.newest(EntryKind::Cleaned).map(|entry| entry.time)
    }

    /// Returns all descriptions, including those that the roster has dropped.
    pub(crate) fn descriptions(&self) -> impl Iterator<Item = ListedBackup> {
        self.entries
            .iter()
            .filter(|entry| matches!(entry.kind, EntryKind::Consistent | EntryKind::Inconsistent))
            .map(|entry| ListedBackup {
                cluster: self.cluster,
                id: entry.id,
                time: entry.time,
                is_consistent: entry.kind == EntryKind::Consistent,
                bytes: entry.bytes,
            })
    }

    /// Uploads the roster, as the beginning or the end of a clean-up.
    pub(crate) async fn store_roster(
        &self,
        bucket: &Arc<dyn Bucket>,
        kind: EntryKind,
        time: Timestamp,
    ) -> Result<(), BucketError> {
        let (bytes, _) = seal(|writer| self.roster.encode(writer));
        let entry = Entry {
            id: self.roster.id,
            time,
            kind,
            checksum: 0,
            bytes: bytes.len() as u64,
        };

        bucket.put(&entry.key(self.cluster), vec![bytes]).await
    }

    fn newest(&self, kind: EntryKind) -> Option<Entry> {
        self.entries
            .iter()
            .rfind(|entry| entry.kind == kind)
            .copied()
    }
}

impl Roster {
    pub fn admits(&self, id: BackupId) -> bool {
        id > self.id || self.kept.contains(&id)
    }
}

impl Entry {
    pub fn key(&self, cluster: ClusterId) -> String {
        format!("{cluster}/backups/{}", self.name())
    }

    fn name(&self) -> String {
        let extension = match self.kind {
            EntryKind::Consistent => "consistent",
            EntryKind::Inconsistent => "inconsistent",
            EntryKind::Damaged => "damaged",
            EntryKind::Inherits => "inherits",
            EntryKind::Roster => "roster",
            EntryKind::Cleaned => "cleaned",
        };

        if self.kind.is_mark() {
            format!(
                "{}_{}_{:08x}.{extension}",
                self.id, self.time.0, self.checksum
            )
        } else {
            format!("{}_{}.{extension}", self.id, self.time.0)
        }
    }

    fn parse(object: &ListedObject) -> Option<Self> {
        let mut fields = object.name.split(['_', '.']);
        let id = BackupId::parse(fields.next()?)?;
        let time = Timestamp(fields.next()?.parse().ok()?);
        let checksum = u32::from_str_radix(fields.next()?, 16).unwrap_or(0);

        [
            EntryKind::Consistent,
            EntryKind::Inconsistent,
            EntryKind::Damaged,
            EntryKind::Inherits,
            EntryKind::Roster,
            EntryKind::Cleaned,
        ]
        .into_iter()
        .map(|kind| Self {
            id,
            time,
            kind,
            checksum,
            bytes: object.bytes,
        })
        .find(|entry| entry.name() == object.name)
    }
}

impl EntryKind {
    const fn is_mark(self) -> bool {
        matches!(self, Self::Damaged | Self::Inherits)
    }
}

impl ListedBackup {
    /// Returns the key of the description.
    #[must_use]
    pub fn key(&self) -> String {
        let kind = if self.is_consistent {
            EntryKind::Consistent
        } else {
            EntryKind::Inconsistent
        };
        let entry = Entry {
            id: self.id,
            time: self.time,
            kind,
            checksum: 0,
            bytes: self.bytes,
        };

        entry.key(self.cluster)
    }
}

impl Backup {
    const fn listed(&self, bytes: u64) -> ListedBackup {
        ListedBackup {
            cluster: self.cluster,
            id: self.id,
            time: self.time,
            is_consistent: self.is_consistent(),
            bytes,
        }
    }
}

/// Lists the metadata snapshots, each by the backup that uploaded it.
pub(crate) async fn list_snapshots(
    bucket: &Arc<dyn Bucket>,
    cluster: ClusterId,
) -> Result<Vec<BackupId>, BucketError> {
    let objects = bucket.list(&format!("{cluster}/metadata")).await?.objects;
    Ok(objects
        .iter()
        .filter_map(|object| BackupId::parse(object.name.strip_suffix(".snapshot")?))
        .collect())
}

pub(crate) fn snapshot_key(cluster: ClusterId, stored_by: BackupId) -> String {
    format!("{cluster}/metadata/{stored_by}.snapshot")
}

/// Parses the name of a cluster's or a topic's folder.
pub(crate) fn parse_hex_id(name: &str) -> Option<u128> {
    u128::from_str_radix(name, 16)
        .ok()
        .filter(|id| format!("{id:032x}") == name)
}

async fn read_object<T>(
    bucket: &Arc<dyn Bucket>,
    key: &str,
    bytes: u64,
    decode: fn(&mut Reader<'_>) -> Result<T, PayloadError>,
) -> Result<(T, u32), BucketError> {
    if bytes == 0 || bytes > CATALOG_OBJECT_BYTES_MAX {
        return Err(BucketError::Corrupt {
            key: key.to_owned(),
        });
    }

    unseal(key, &bucket.get(key, 0..bytes).await?, decode)
}

fn decode_parts(reader: &mut Reader<'_>) -> Result<Vec<SnapshotPart>, PayloadError> {
    get_list(reader, |reader| SnapshotPart::decode(get_bytes(reader)?))
}
