//! Finds out what a restore of a backup would really give, without downloading its records.
//!
//! The outcome is stored as *marks* beside the backup's description, so that listings and later backups know it.

#[cfg(test)]
mod tests;

use super::catalog::{self, Catalog};
use super::{Backup, ListedBackup, PartitionBackup};
use crate::bucket::{Bucket, BucketError};
use crate::folder::Folder;
use crate::inventory::{Lookup, Loss};
use crate::limits::{CAUSES_MAX, INSPECTIONS_AT_ONCE, LOSSES_MAX};
use crate::reader::RemoteLog;
use futures_util::{StreamExt, stream};
use raftline_collections::Order;
use raftline_proto::ids::TopicId;
use raftline_proto::manifest::ObjectKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ways in which a backup depends on more than intact objects of its own cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// Invariant: each list is in the order of the offsets, and has from one to [`LOSSES_MAX`] items.
    pub losses: BTreeMap<Folder, Vec<Loss>>,
    /// The description or the metadata snapshot, if it is unreadable.
    pub unreadable: Option<UnreadableObject>,
    /// The partitions that need objects of the cluster from which this one was restored.
    pub inheriting: BTreeSet<Folder>,
}

/// An object without which nothing of a backup can be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreadableObject {
    pub key: String,
    /// Whether the object is corrupt, instead of missing.
    pub is_corrupt: bool,
}

/// The inputs of one backup's inspection.
pub struct Inspection<'a> {
    pub bucket: &'a Arc<dyn Bucket>,
    pub backup: &'a Backup,
    /// An inspected earlier backup. The objects that it shares are not looked up again, unless they are suspect.
    pub previous: Option<&'a Backup>,
    /// The findings of `previous`, and any other damage that is known.
    pub suspects: &'a Findings,
}

/// The outcome of [`inspect_all`].
#[derive(Clone, Debug, Default)]
pub struct CatalogReport {
    /// The number of objects that were looked up.
    pub objects: u64,
    /// The damaged backups, oldest first.
    pub damaged: Vec<ListedBackup>,
    /// The last backup, with its findings and its topics' names.
    pub last: Option<(ListedBackup, Findings, BTreeMap<TopicId, String>)>,
    pub has_changed_marks: bool,
}

/// The findings in one partition.
#[derive(Default)]
struct PartitionFindings {
    losses: Vec<Loss>,
    inherits: bool,
    objects: u64,
}

/// Inspects every kept backup, and corrects its marks. It holds two descriptions at a time.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn inspect_all(
    bucket: &Arc<dyn Bucket>,
    catalog: &Catalog,
) -> Result<CatalogReport, BucketError> {
    let backups = catalog.backups();
    let mut report = CatalogReport::default();
    let mut previous: Option<Backup> = None;
    let mut findings = Findings::default();

    // A verification of the records marks only the last backup, but earlier ones may share the corrupt objects.
    let latest = match backups.last() {
        Some(last) => catalog.findings(bucket, last.id).await?,
        None => Findings::default(),
    };

    for listed in &backups {
        let marked = catalog.findings(bucket, listed.id).await?;
        let mut suspects = findings;
        suspects.add(&marked);
        suspects.add_corruption(&latest);

        let loaded = catalog::load(bucket, listed).await;
        report.objects += 1;

        (findings, previous) = match loaded {
            Ok(backup) => {
                let inspection = Inspection {
                    bucket,
                    backup: &backup,
                    previous: previous.as_ref(),
                    suspects: &suspects,
                };
                let (found, objects) = inspection.run().await?;
                report.objects += objects;
                (found, Some(backup))
            }
            Err(error) => (Findings::of_unreadable(listed.key(), error)?, None),
        };

        // The last backup keeps the marks of newer corrupt objects, so that the next backup checks those objects.
        if let Some(backup) = &previous
            && backups.last() == Some(listed)
        {
            findings.add_corruption(&marked.after(backup));
        }

        if findings != marked {
            catalog.replace_marks(bucket, listed, &findings).await?;
            report.has_changed_marks = true;
        }
        if findings.is_damaged() {
            report.damaged.push(*listed);
        }
    }

    let topics = previous.into_iter().flat_map(|backup| backup.topics);
    let names = topics.map(|(id, topic)| (id, topic.name)).collect();
    report.last = backups.last().map(|listed| (*listed, findings, names));
    Ok(report)
}

impl Inspection<'_> {
    /// Returns the findings, and the number of objects that were looked up.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn run(&self) -> Result<(Findings, u64), BucketError> {
        let (mut findings, mut objects) = self.inspect_metadata().await?;

        let folders: Vec<Folder> = self.backup.folders().collect();
        let mut partitions = stream::iter(folders)
            .map(|folder| async move { (folder, self.inspect_partition(folder).await) })
            .buffer_unordered(INSPECTIONS_AT_ONCE);

        while let Some((folder, found)) = partitions.next().await {
            let found = found?;
            objects += found.objects;
            findings.add_losses(folder, found.losses);

            if found.inherits {
                findings.inheriting.insert(folder);
            }
        }

        Ok((findings, objects))
    }

    async fn inspect_metadata(&self) -> Result<(Findings, u64), BucketError> {
        let stored = self.backup.metadata;
        let is_shared = self
            .previous
            .is_some_and(|previous| previous.metadata == stored);
        if is_shared && self.suspects.unreadable.is_none() {
            return Ok((Findings::default(), 0));
        }

        let key = catalog::snapshot_key(self.backup.cluster, stored.stored_by);
        let findings = match catalog::read_snapshot(self.bucket, self.backup).await {
            Ok(_) => Findings::default(),
            Err(error) => Findings::of_unreadable(key, error)?,
        };
        Ok((findings, 1))
    }

    async fn inspect_partition(&self, folder: Folder) -> Result<PartitionFindings, BucketError> {
        let mut found = PartitionFindings::default();
        let Some(PartitionBackup {
            cut,
            manifest: Some(chunk),
            ..
        }) = self.backup.partition(folder)
        else {
            return Ok(found);
        };

        let suspects = self
            .suspects
            .losses
            .get(&folder)
            .map_or(&[][..], Vec::as_slice);
        let before = self
            .previous
            .and_then(|previous| previous.partition(folder));
        let before = before.and_then(|part| Some((part.manifest?, part.cut.end)));

        let lookup = match before {
            Some(_) if !suspects.is_empty() => Lookup::Listing,
            Some(same)
                if same == (*chunk, cut.end) && !self.suspects.inheriting.contains(&folder) =>
            {
                return Ok(found);
            }
            Some((earlier, end)) => Lookup::NewFooters(earlier.object.revision, end),
            None => Lookup::Listing,
        };

        let remote = RemoteLog {
            source: self.bucket,
            folder,
        };
        found.objects = 1;

        match remote.manifest(*chunk).await {
            Ok(manifest) => {
                let mut needed = manifest.rows.iter().filter(|row| row.up_to > cut.start);
                found.inherits = needed.any(|row| row.index.object.cluster != self.backup.cluster);

                let inventory = remote.inventory(&manifest, cut, lookup, suspects).await?;
                found.losses = inventory.losses;
                found.objects += inventory.objects;
            }
            Err(error) => found.losses.push(Loss::of(error, *chunk, cut.clone())?),
        }

        Ok(found)
    }
}

impl Findings {
    /// Returns whether a restore would lack records.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        !self.losses.is_empty() || self.unreadable.is_some()
    }

    /// Returns whether a stored manifest or the snapshot is unreadable. A backup that shares none stores them again.
    #[must_use]
    pub fn lacks_catalog_objects(&self) -> bool {
        let mut losses = self.losses.values().flatten();
        self.unreadable.is_some()
            || losses.any(|loss| loss.chunk.object.kind == ObjectKind::Manifest)
    }

    /// Adds a partition's losses. Adjacent missing objects become one loss.
    pub fn add_losses(&mut self, folder: Folder, mut losses: Vec<Loss>) {
        losses.extend(self.losses.remove(&folder).unwrap_or_default());
        losses.order_by_key(|loss| (loss.offsets.start, loss.chunk));
        losses.dedup_by_key(|loss| loss.chunk);

        let mut merged: Vec<Loss> = Vec::new();
        for loss in losses {
            let is_full = merged.len() == LOSSES_MAX;
            let continues = |last: &Loss| {
                !last.is_corrupt && !loss.is_corrupt && loss.offsets.start <= last.offsets.end
            };

            match merged.last_mut() {
                Some(last) if is_full || continues(last) => {
                    last.offsets.end = last.offsets.end.max(loss.offsets.end);
                }
                Some(_) | None => merged.push(loss),
            }
        }

        if !merged.is_empty() {
            self.losses.insert(folder, merged);
        }
    }

    /// Describes the first few damaged objects for people. `name_of` returns a topic's name.
    pub fn describe(&self, name_of: impl Fn(TopicId) -> Option<String>) -> Vec<String> {
        let state = |is_corrupt| if is_corrupt { "corrupt" } else { "missing" };
        let mut lines = Vec::new();

        if let Some(UnreadableObject { key, is_corrupt }) = &self.unreadable {
            lines.push(format!(
                "its metadata is lost, because {key} is {}",
                state(*is_corrupt)
            ));
        }

        for (folder, losses) in self.losses.iter().take(CAUSES_MAX) {
            let name = name_of(folder.topic).unwrap_or_else(|| folder.topic.to_string());
            for loss in losses {
                lines.push(format!(
                    "offsets {} up to {} of {name}/{} are lost, because {} is {}",
                    loss.offsets.start,
                    loss.offsets.end,
                    folder.partition,
                    folder.key_of(loss.chunk.object),
                    state(loss.is_corrupt)
                ));
            }
        }

        let count = usize::from(self.unreadable.is_some())
            + self.losses.values().map(Vec::len).sum::<usize>();
        if count > CAUSES_MAX {
            lines.truncate(CAUSES_MAX);
            lines.push(format!("and {} more", count - CAUSES_MAX));
        }
        lines
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (folder, losses) in &other.losses {
            self.add_losses(*folder, losses.clone());
        }

        self.inheriting.extend(&other.inheriting);
        if self.unreadable.is_none() {
            self.unreadable.clone_from(&other.unreadable);
        }
    }

    /// Returns the losses that are newer than a backup.
    fn after(&self, backup: &Backup) -> Self {
        let mut newer = Self::default();
        for (folder, losses) in &self.losses {
            let mut losses = losses.clone();
            losses.retain(|loss| backup.ends_before(*folder, loss.offsets.start));
            newer.add_losses(*folder, losses);
        }

        newer
    }

    fn add_corruption(&mut self, other: &Self) {
        for (folder, losses) in &other.losses {
            let corrupt = losses.iter().filter(|loss| loss.is_corrupt);
            self.add_losses(*folder, corrupt.cloned().collect());
        }
    }

    fn of_unreadable(key: String, error: BucketError) -> Result<Self, BucketError> {
        let is_corrupt = error.is_corruption()?;
        Ok(Self {
            unreadable: Some(UnreadableObject { key, is_corrupt }),
            ..Self::default()
        })
    }
}
