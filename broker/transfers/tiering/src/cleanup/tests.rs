use super::*;
use crate::backup::testing::{CLUSTER, MemoryBucket, complete, image_with};
use crate::backup::{PartitionBackup, TopicBackup};
use crate::object::{ObjectBuilder, OpenTransactions, chunk_of, versioned};
use raftline_proto::ids::{Offset, PartitionIndex, Term, TopicId};
use raftline_proto::manifest::{Manifest, ObjectId, ObjectKind, Revision};

const FOLDER: Folder = Folder {
    topic: TopicId(1),
    partition: PartitionIndex(0),
};

/// A cluster with one partition. Its clock advances by 1 ms with each backup and clean-up.
struct Cluster {
    bucket: Arc<dyn Bucket>,
    image: Option<MetadataImage>,
    manifest: Manifest,
    leader_term: Option<Term>,
    needed: BTreeSet<BackupId>,
    expiry: Expiry,
}

impl CleanupHost for Cluster {
    async fn settled_image(&self) -> Option<Arc<MetadataImage>> {
        self.image.clone().map(Arc::new)
    }

    async fn live_partition(&self, _: GroupId) -> Option<LivePartition> {
        Some(LivePartition {
            term: self.leader_term?,
            manifest: Arc::new(self.manifest.clone()),
        })
    }

    fn needed_backups(&self, _: &MetadataImage) -> BTreeSet<BackupId> {
        self.needed.clone()
    }
}

impl Cluster {
    fn new(retention_ms: u64) -> Self {
        Self {
            bucket: Arc::new(MemoryBucket::default()),
            image: Some(image_with(&["orders"])),
            manifest: Manifest::default(),
            leader_term: Some(Term(1)),
            needed: BTreeSet::new(),
            expiry: Expiry {
                now: Timestamp(0),
                retention: Duration::from_millis(retention_ms),
                grace: Duration::ZERO,
                is_clock_trusted: true,
            },
        }
    }

    /// Replaces the partition's only object, and returns the new key.
    fn upload(&mut self) -> String {
        self.manifest.revision = Revision {
            term: Term(1),
            number: self.manifest.revision.number + 1,
        };
        let id = self.object(ObjectKind::Batches);
        let (row, parts) = ObjectBuilder::new(id).finish(
            Offset(0)..Offset(1),
            &OpenTransactions::default(),
            Timestamp(0),
        );
        self.manifest.rows = vec![row];

        complete(self.bucket.put(&FOLDER.key_of(id), parts)).unwrap();
        FOLDER.key_of(id)
    }

    /// Stores a backup, apart from its description.
    fn cut(&mut self) -> Backup {
        let id = self.next_id();
        let bytes = versioned(|writer| self.manifest.encode(writer));
        let chunk = chunk_of(self.object(ObjectKind::Manifest), 0, &bytes);
        complete(self.bucket.put(&FOLDER.key_of(chunk.object), vec![bytes])).unwrap();

        let partitions = vec![PartitionBackup {
            manifest: Some(chunk),
            ..<_>::default()
        }];
        Backup {
            cluster: CLUSTER,
            id,
            time: self.expiry.now,
            metadata: complete(catalog::store_metadata(
                &self.bucket,
                CLUSTER,
                id,
                &image_with(&["orders"]),
                None,
            ))
            .unwrap(),
            topics: [(
                FOLDER.topic,
                TopicBackup {
                    partitions,
                    ..<_>::default()
                },
            )]
            .into(),
            ..<_>::default()
        }
    }

    fn back_up(&mut self) -> ListedBackup {
        let backup = self.cut();
        complete(catalog::store(&self.bucket, &backup)).unwrap()
    }

    fn clean(&mut self) -> Result<CleanupReport, Interruption> {
        let id = self.next_id();
        let catalog = complete(Catalog::read(&self.bucket, CLUSTER))?;
        let image = self.image.clone().unwrap_or_default();
        let cleanup = complete(Cleanup::begin(
            &*self,
            &self.bucket,
            catalog,
            id,
            &image,
            self.expiry,
        ))?;

        complete(cleanup.run(&*self))
    }

    fn has(&self, key: &str) -> bool {
        complete(self.bucket.get(key, 0..0)).is_ok()
    }

    fn object(&self, kind: ObjectKind) -> ObjectId {
        ObjectId {
            cluster: CLUSTER,
            revision: self.manifest.revision,
            nonce: self.expiry.now.0.cast_unsigned(),
            kind,
        }
    }

    fn next_id(&mut self) -> BackupId {
        self.expiry.now.0 += 1;
        BackupId {
            term: Term(1),
            number: self.expiry.now.0.cast_unsigned(),
        }
    }
}

#[test]
fn objects_stay_exactly_as_long_as_their_backups() {
    let mut cluster = Cluster::new(8);
    let backups: Vec<_> = (0..10)
        .map(|_| (cluster.upload(), cluster.back_up()))
        .collect();
    assert_eq!(cluster.clean().unwrap().expired_backups, 3);

    for (index, (object, backup)) in backups.into_iter().enumerate() {
        for key in [
            object,
            backup.key(),
            catalog::snapshot_key(CLUSTER, backup.id),
        ] {
            assert_eq!(cluster.has(&key), index >= 3, "{key}");
        }
    }
}

#[test]
fn the_last_consistent_backup_stays_and_keeps_only_its_own_objects() {
    let mut cluster = Cluster::new(0);
    let first = cluster.upload();
    cluster.back_up();
    let keys = [first, cluster.upload(), cluster.upload()];

    let inconsistent = Backup {
        inconsistencies: vec![String::new()],
        ..cluster.cut()
    };
    complete(catalog::store(&cluster.bucket, &inconsistent)).unwrap();

    cluster.clean().unwrap();
    assert_eq!(keys.map(|key| cluster.has(&key)), [true, false, true]);
}

#[test]
fn a_backup_without_its_manifest_keeps_only_the_objects_up_to_its_revision() {
    let mut cluster = Cluster::new(100);
    let named = cluster.upload();
    cluster.back_up();
    let manifest = FOLDER.key_of(cluster.object(ObjectKind::Manifest));
    let keys = [named, cluster.upload(), cluster.upload()];
    cluster.back_up();

    assert!(cluster.has(&manifest));
    complete(cluster.bucket.delete(&manifest)).unwrap();

    assert_eq!(cluster.clean().unwrap().skipped_partitions, 0);
    assert_eq!(keys.map(|key| cluster.has(&key)), [true, false, true]);
}

#[test]
fn a_description_that_arrives_after_a_cleanup_is_no_backup() {
    let mut cluster = Cluster::new(100);
    cluster.upload();
    let late = cluster.cut();
    assert_eq!(cluster.clean().unwrap().deleted_objects, 2);

    complete(catalog::store(&cluster.bucket, &late)).unwrap();
    assert_eq!(
        complete(catalog::list_backups(&cluster.bucket, CLUSTER)),
        Ok(Vec::new())
    );
}

#[test]
fn an_uncommitted_upload_stays_until_its_leader_is_deposed() {
    let mut cluster = Cluster::new(0);
    let key = cluster.upload();
    cluster.manifest = Manifest::default();

    for term in [1, 2] {
        cluster.leader_term = Some(Term(term));
        cluster.clean().unwrap();
        assert_eq!(cluster.has(&key), term == 1);
    }
}

#[test]
fn any_doubt_keeps_an_expired_object() {
    let doubts: [fn(&mut Cluster, [ListedBackup; 2]); 5] = [
        |cluster, _| cluster.image = None,
        |cluster, _| cluster.leader_term = None,
        |cluster, _| cluster.expiry.is_clock_trusted = false,
        |cluster, [old, _]| cluster.needed = [old.id].into(),
        |cluster, [_, new]| {
            complete(cluster.bucket.put(&new.key(), vec!["corrupt".into()])).unwrap()
        },
    ];

    for doubt in doubts.map(Some).into_iter().chain([None]) {
        let mut cluster = Cluster::new(0);
        let key = cluster.upload();
        let old = cluster.back_up();
        cluster.upload();
        let new = cluster.back_up();
        if let Some(doubt) = doubt {
            doubt(&mut cluster, [old, new]);
        }

        let outcome = cluster.clean();
        assert_eq!(cluster.has(&key), doubt.is_some(), "{outcome:?}");
    }
}

#[test]
fn a_lost_topic_stays_for_the_retention_and_a_foreign_name_for_ever() {
    let mut cluster = Cluster::new(1);
    let key = cluster.upload();
    let foreign = format!("{key}.copy");
    complete(cluster.bucket.put(&foreign, Vec::new())).unwrap();
    cluster.image = Some(MetadataImage {
        recoveries: 1,
        ..image_with(&[])
    });

    for is_kept in [true, false] {
        cluster.clean().unwrap();
        assert_eq!((cluster.has(&key), cluster.has(&foreign)), (is_kept, true));
    }
}
