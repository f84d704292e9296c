//! Stores the findings about a backup. Any broker may add a mark, so a backup's findings are those of all its marks.

use super::{Catalog, Entry, EntryKind, read_object};
use crate::backup::codec::seal;
use crate::backup::inspection::Findings;
use crate::backup::{BackupId, ListedBackup};
use crate::bucket::{Bucket, BucketError};
use raftline_proto::ids::ClusterId;
use raftline_proto::time::Timestamp;
use std::sync::Arc;

impl Catalog {
    /// Returns whether a restore of the backup is known to lack records.
    #[must_use]
    pub fn is_damaged(&self, id: BackupId) -> bool {
        self.marks(id).any(|mark| mark.kind == EntryKind::Damaged)
    }

    /// Returns the last backup that needs objects of the cluster from which this one was restored.
    #[must_use]
    pub fn last_inheriting(&self) -> Option<ListedBackup> {
        let inherits = |id| self.marks(id).any(|mark| mark.kind == EntryKind::Inherits);
        self.backups()
            .into_iter()
            .rfind(|backup| inherits(backup.id))
    }

    /// Returns the last backup that is consistent, and not known to be damaged.
    #[must_use]
    pub fn last_complete(&self) -> Option<ListedBackup> {
        let is_complete =
            |backup: &ListedBackup| backup.is_consistent && !self.is_damaged(backup.id);
        self.backups().into_iter().rfind(is_complete)
    }

    /// Reads a backup's marks. An unreadable one is ignored, and the next inspection replaces it.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn findings(
        &self,
        bucket: &Arc<dyn Bucket>,
        id: BackupId,
    ) -> Result<Findings, BucketError> {
        let marks: Vec<Entry> = self.marks(id).collect();
        let mut findings = Findings::default();

        for mark in marks {
            match read_object(
                bucket,
                &mark.key(self.cluster),
                mark.bytes,
                Findings::decode,
            )
            .await
            {
                Ok((marked, _)) => findings.add(&marked),
                Err(BucketError::Missing { .. } | BucketError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        Ok(findings)
    }

    /// Stores the findings, and then deletes the backup's other marks that this listing has.
    pub(crate) async fn replace_marks(
        &self,
        bucket: &Arc<dyn Bucket>,
        backup: &ListedBackup,
        findings: &Findings,
    ) -> Result<(), BucketError> {
        let stored = store_marks(bucket, self.cluster, (backup.id, backup.time), findings).await?;
        let listed: Vec<String> = self
            .marks(backup.id)
            .map(|mark| mark.key(self.cluster))
            .collect();

        for key in listed {
            if !stored.contains(&key) {
                bucket.delete(&key).await?;
            }
        }

        Ok(())
    }

    fn marks(&self, id: BackupId) -> impl Iterator<Item = Entry> {
        let first = self.entries.partition_point(|entry| entry.id < id);
        let own = self.entries[first..]
            .iter()
            .take_while(move |entry| entry.id == id);

        own.filter(|entry| entry.kind.is_mark()).copied()
    }
}

/// Adds marks to the backup with this id and time, if there are findings. Returns their keys.
pub async fn store_marks(
    bucket: &Arc<dyn Bucket>,
    cluster: ClusterId,
    (id, time): (BackupId, Timestamp),
    findings: &Findings,
) -> Result<Vec<String>, BucketError> {
    let (bytes, checksum) = seal(|writer| findings.encode(writer));
    let mut keys = Vec::new();

    for (kind, applies) in [
        (EntryKind::Damaged, findings.is_damaged()),
        (EntryKind::Inherits, !findings.inheriting.is_empty()),
    ] {
        if applies {
            let mark = Entry {
                id,
                time,
                kind,
                checksum,
                bytes: bytes.len() as u64,
            };
            let key = mark.key(cluster);

            bucket.put(&key, vec![bytes.clone()]).await?;
            keys.push(key);
        }
    }

    Ok(keys)
}
