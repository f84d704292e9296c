//! Checks the bucket against the committed logs.
//!
//! - No key is written twice, and every object exists while a committed manifest or a listed backup names it.
//! - A manifest has no hole or overlap, covers the records that may leave the disks, and deletes no record.
//! - A backup has each partition's records through its cut. Of compacted records, it has each key's last value.
//! - The final clean-up leaves no unreferenced object, except an upload that the current leader could still commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use futures_util::FutureExt;
use raftline_proto::ids::{ClusterId, GroupId, Offset};
use raftline_proto::manifest::{Manifest, Revision};
use raftline_proto::transactions::{BatchRole, Outcome};
use raftline_tiering::backup::{self, BackupId, ListedBackup};
use raftline_tiering::bucket::Bucket;
use raftline_tiering::folder::{Folder, parse_name};
use raftline_tiering::reader::RemoteLog;

use super::{Check, Ledger};
use crate::facts::bucket::BucketFact;
use crate::facts::{Digest, Fact, RecordFact};
use crate::ledger::PartitionTiers;
use crate::object_store::ObjectStore;
use crate::world::log_view::records;

#[derive(Debug, Default)]
pub(super) struct BucketSafety {
    store: Arc<ObjectStore>,
    cluster: ClusterId,
    folders: BTreeMap<GroupId, Folder>,
    written: Keys,
    /// The objects that each committed manifest names.
    live: BTreeMap<GroupId, Keys>,
    /// The objects of each backup that a restore would offer.
    backups: BTreeMap<BackupId, Keys>,
}

type Keys = BTreeSet<String>;

impl Check for BucketSafety {
    fn name(&self) -> &'static str {
        "the bucket has exactly the referenced objects"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        let outcome = match *fact {
            Fact::Bucket(fact) => self.check_bucket(fact, ledger),
            Fact::FirstCommitted { group, entries, .. } => self
                .check_commit(group, entries, ledger)
                .with_context(|| format!("the manifest of group {group}")),
            _ => Ok(()),
        };

        outcome.map_err(|error| format!("{error:#}"))
    }
}

impl BucketSafety {
    fn check_bucket(&mut self, fact: BucketFact<'_>, ledger: &Ledger) -> Result<()> {
        match fact {
            BucketFact::Tiered {
                store,
                cluster,
                group,
                folder,
            } => {
                self.store = Arc::clone(store);
                self.cluster = cluster;
                self.folders.insert(group, folder);
            }
            BucketFact::Proposed { .. } => {}
            BucketFact::Stored(key) => {
                ensure!(
                    self.written.insert(key.to_owned()),
                    "{key} was written twice"
                );
                self.follow_catalog(key, ledger)?;
            }
            BucketFact::Deleted(key) => {
                ensure!(
                    !self.is_referenced(key),
                    "{key} was deleted while it is referenced"
                );
                self.follow_catalog(key, ledger)?;
            }
            BucketFact::Cleaned => self.check_leaks(ledger)?,
        }

        Ok(())
    }

    fn check_commit(&mut self, group: GroupId, entries: &[Digest], ledger: &Ledger) -> Result<()> {
        let is_changed = |tiers: &&PartitionTiers| {
            entries
                .iter()
                .any(|entry| tiers.proposed.contains_key(&entry.id()))
        };
        let Some(mut tiers) = ledger.tiers(group).filter(is_changed).cloned() else {
            return Ok(());
        };

        for entry in entries {
            let before = tiers.manifest.clone();
            tiers.add(entry);
            check_change(&before, &tiers)?;
        }

        let keys = self.objects_of(self.folders[&group], &tiers.manifest)?;
        self.live.insert(group, keys);
        Ok(())
    }

    /// Forgets expired backups and checks new ones, after a change of the object `key`.
    fn follow_catalog(&mut self, key: &str, ledger: &Ledger) -> Result<()> {
        if !key.contains("/backups/") {
            return Ok(());
        }

        let mut known = std::mem::take(&mut self.backups);
        for listed in complete(backup::list_backups(&self.bucket(), self.cluster))? {
            let keys = match known.remove(&listed.id) {
                Some(keys) => keys,
                None => self
                    .check_backup(&listed, ledger)
                    .with_context(|| format!("backup {}", listed.id))?,
            };
            self.backups.insert(listed.id, keys);
        }

        Ok(())
    }

    /// Reads a whole backup, and returns its objects.
    fn check_backup(&self, listed: &ListedBackup, ledger: &Ledger) -> Result<Keys> {
        let bucket = self.bucket();
        let backup = complete(backup::load(&bucket, listed))?;
        complete(backup::load_metadata(&bucket, &backup))?;

        let snapshot = format!(
            "{}/metadata/{}.snapshot",
            self.cluster, backup.metadata.stored_by
        );
        let mut keys = Keys::from([listed.key(), snapshot]);

        for (&group, &folder) in &self.folders {
            let part = backup.partition(folder).cloned().unwrap_or_default();
            let Some(chunk) = part.manifest else {
                ensure!(
                    part.cut.is_empty(),
                    "the cut of group {group} has no manifest"
                );
                continue;
            };

            let remote = RemoteLog {
                source: &bucket,
                folder,
            };
            let manifest = complete(remote.manifest(chunk))?;
            keys.insert(folder.key_of(chunk.object));
            keys.extend(self.objects_of(folder, &manifest)?);

            let stored = read_cut(&remote, &manifest, part.cut.clone())?;
            check_cut(
                group,
                &part.cut,
                manifest.frontier.compacted_up_to,
                &stored,
                ledger,
            )
            .with_context(|| format!("the cut {:?} of group {group}", part.cut))?;
        }

        Ok(keys)
    }

    fn check_leaks(&self, ledger: &Ledger) -> Result<()> {
        let objects = self.store.objects.lock();
        let (rosters, leaked): (Vec<_>, Vec<_>) = objects
            .keys()
            .filter(|key| !self.is_referenced(key) && !self.may_be_committed(key, ledger))
            .partition(|key| key.contains("/backups/"));

        ensure!(leaked.is_empty(), "the clean-up leaked {leaked:?}");
        ensure!(
            rosters.len() == 2,
            "the clean-up left {rosters:?} instead of its own two records"
        );
        ensure!(
            self.backups.len() == 1,
            "the clean-up kept {} backups",
            self.backups.len()
        );
        Ok(())
    }

    fn may_be_committed(&self, key: &str, ledger: &Ledger) -> bool {
        let next_revision = |group| {
            Some(Revision {
                term: ledger.entries(group).last()?.digest.id().term,
                number: ledger.tiers(group)?.manifest.revision.number + 1,
            })
        };
        let Some(object) = key
            .rsplit('/')
            .next()
            .and_then(|name| parse_name(self.cluster, name))
        else {
            return false;
        };

        self.folders.iter().any(|(group, folder)| {
            folder.key_of(object) == key && next_revision(*group) == Some(object.revision)
        })
    }

    /// Returns the objects that a manifest and its pages name, all of which must exist.
    fn objects_of(&self, folder: Folder, manifest: &Manifest) -> Result<Keys> {
        let remote = RemoteLog {
            source: &self.bucket(),
            folder,
        };
        let mut rows = manifest.rows.clone();
        let mut keys = Keys::new();

        while let Some(row) = rows.pop() {
            let key = folder.key_of(row.index.object);
            ensure!(
                self.store.objects.lock().contains_key(&key),
                "{key} is referenced, but missing"
            );
            keys.insert(key);

            if row.is_page() {
                rows.extend(complete(remote.page(&row))?);
            }
        }

        Ok(keys)
    }

    fn is_referenced(&self, key: &str) -> bool {
        self.live
            .values()
            .chain(self.backups.values())
            .any(|keys| keys.contains(key))
    }

    fn bucket(&self) -> Arc<dyn Bucket> {
        Arc::<ObjectStore>::clone(&self.store)
    }
}

fn check_change(before: &Manifest, tiers: &PartitionTiers) -> Result<()> {
    let Manifest {
        revision,
        start_offset,
        local_start,
        ref rows,
        ..
    } = tiers.manifest;
    let deleted = tiers.deleted;

    let is_same = revision == before.revision && *rows == before.rows;
    let is_next = revision > before.revision && revision.number == before.revision.number + 1;
    ensure!(
        is_same || is_next,
        "{revision:?} follows {:?}",
        before.revision
    );
    ensure!(
        rows.windows(2).all(|pair| pair[0].up_to == pair[1].from),
        "the rows have a hole or an overlap"
    );

    ensure!(
        start_offset <= deleted,
        "the log starts at {start_offset}, but is deleted only below {deleted}"
    );
    ensure!(
        local_start >= before.local_start,
        "the local start offset fell to {local_start}"
    );

    let uploaded = tiers.manifest.offsets().unwrap_or_default();
    ensure!(
        local_start <= deleted || uploaded.start <= deleted && local_start <= uploaded.end,
        "offsets {deleted} to {local_start} leave the disks, but only {uploaded:?} are uploaded"
    );
    Ok(())
}

fn read_cut(
    remote: &RemoteLog<'_, Arc<dyn Bucket>>,
    manifest: &Manifest,
    mut unread: Range<Offset>,
) -> Result<BTreeMap<Offset, RecordFact>> {
    let mut stored = BTreeMap::new();

    loop {
        let batches = complete(remote.batches(manifest, unread.clone()))?;
        if batches.is_empty() {
            return Ok(stored);
        }

        for (header, batch) in batches {
            stored.extend(records(&batch).map_err(|reason| anyhow!(reason))?);
            unread.start = header.next_offset();
        }
    }
}

/// Compares the `stored` records with the committed ones, and replays both as a `read_committed` consumer.
fn check_cut(
    group: GroupId,
    cut: &Range<Offset>,
    compacted_up_to: Offset,
    stored: &BTreeMap<Offset, RecordFact>,
    ledger: &Ledger,
) -> Result<()> {
    let mut expected = BTreeMap::new();
    let mut restored = BTreeMap::new();

    for entry in ledger
        .entries(group)
        .iter()
        .map(|entry| &entry.digest)
        .filter(|entry| entry.is_data())
    {
        let base = entry.header.base_offset;
        let ending = ledger.transactions(group).ending(base);
        let commit =
            ending.filter(|ending| ending.outcome == Outcome::Commit && ending.marker < cut.end);
        let is_visible = entry.role == BatchRole::Plain || commit.is_some();

        for (delta, record) in (0..).zip(ledger.batch(entry.content)) {
            let offset = base + delta;
            if !cut.contains(&offset) {
                continue;
            }

            let found = stored.get(&offset);
            ensure!(
                found.map_or(offset < compacted_up_to, |found| found == record),
                "offset {offset} has {found:?} instead of {record:?}"
            );

            if is_visible {
                expected.insert(record.key, (offset, record.value));
                if found.is_some()
                    && commit.is_none_or(|commit| stored.contains_key(&commit.marker))
                {
                    restored.insert(record.key, record.value);
                }
            }
        }
    }

    for (key, (offset, value)) in expected {
        ensure!(
            restored.remove(&key).flatten() == value,
            "a key's last value, at offset {offset}, is lost"
        );
    }
    Ok(())
}

fn complete<T>(read: impl Future<Output = T>) -> T {
    read.now_or_never().expect("the store answers at once")
}

#[cfg(test)]
mod tests {
    use raftline_proto::ids::{PartitionIndex, TopicId};
    use raftline_proto::manifest::ManifestChange;

    use super::*;
    use crate::check::fixtures::{GROUP, first_committed, must_fail, no_op};

    fn tiered(store: &Arc<ObjectStore>) -> Fact<'_> {
        let folder = Folder {
            topic: TopicId(1),
            partition: PartitionIndex(0),
        };
        Fact::Bucket(BucketFact::Tiered {
            store,
            cluster: ClusterId(1),
            group: GROUP,
            folder,
        })
    }

    #[test]
    fn an_overwritten_object_fails() {
        let stored = Fact::Bucket(BucketFact::Stored("key"));
        must_fail(
            BucketSafety::default(),
            &[stored.clone(), stored],
            "written twice",
        );
    }

    #[test]
    fn an_unreferenced_object_after_the_cleanup_fails() {
        let store = Arc::<ObjectStore>::default();
        complete(store.put("key", Vec::new())).unwrap();

        must_fail(
            BucketSafety::default(),
            &[tiered(&store), Fact::Bucket(BucketFact::Cleaned)],
            "leaked",
        );
    }

    #[test]
    fn a_local_start_beyond_the_uploads_fails() {
        let store = Arc::default();
        let entries = [no_op(1, 1, 0)];
        let change = &Arc::new(ManifestChange::LocalStart(Offset(1)));
        let proposed = Fact::Bucket(BucketFact::Proposed {
            group: GROUP,
            entry: entries[0].id(),
            change,
        });

        must_fail(
            BucketSafety::default(),
            &[tiered(&store), proposed, first_committed(1, &entries)],
            "leave the disks",
        );
    }
}
