use super::*;
use crate::backup::testing::{CLUSTER, MemoryBucket, complete, image_with};
use crate::backup::{BackupId, TopicBackup};
use crate::object::{chunk_of, versioned};
use bytes::Bytes;
use raftline_proto::ids::{Offset, PartitionIndex, Term};
use raftline_proto::manifest::{Chunk, Manifest, ObjectId, Revision, Row};
use raftline_proto::time::Timestamp;

const FOLDER: Folder = Folder {
    topic: TopicId(1),
    partition: PartitionIndex(0),
};

/// A bucket in which each backup of one partition adds an object of ten offsets.
struct History {
    bucket: Arc<dyn Bucket>,
    manifest: Manifest,
}

impl History {
    fn of(backups: u64) -> Self {
        let mut history = Self {
            bucket: Arc::new(MemoryBucket::default()),
            manifest: Manifest::default(),
        };
        for number in 1..=backups {
            history.back_up(number);
        }
        history
    }

    fn put(&self, kind: ObjectKind, bytes: Bytes) -> Chunk {
        let object = ObjectId {
            cluster: CLUSTER,
            revision: self.manifest.revision,
            nonce: 1,
            kind,
        };
        let chunk = chunk_of(object, 0, &bytes);

        complete(self.bucket.put(&FOLDER.key_of(object), vec![bytes])).unwrap();
        chunk
    }

    fn back_up(&mut self, number: u64) {
        self.manifest.revision = Revision {
            term: Term(1),
            number,
        };
        let row = Row {
            index: self.put(ObjectKind::Batches, "intact".into()),
            from: Offset(10 * (number - 1)),
            up_to: Offset(10 * number),
            stable: Offset(10 * number),
            last_term: Term(1),
            max_timestamp: Timestamp(0),
            uploaded_at: Timestamp(0),
            batch_bytes: 6,
            has_aborts: false,
            times: None,
        };
        self.manifest.rows.push(row);

        let part = PartitionBackup {
            cut: Offset(0)..row.up_to,
            manifest: Some(self.put(
                ObjectKind::Manifest,
                versioned(|writer| self.manifest.encode(writer)),
            )),
            ..PartitionBackup::default()
        };
        let topic = TopicBackup {
            name: "orders".to_owned(),
            left_out: None,
            partitions: vec![part],
        };

        let id = BackupId {
            term: Term(1),
            number,
        };
        let image = image_with(&["orders"]);
        let backup = Backup {
            cluster: CLUSTER,
            id,
            metadata: complete(catalog::store_metadata(
                &self.bucket,
                CLUSTER,
                id,
                &image,
                None,
            ))
            .unwrap(),
            topics: [(FOLDER.topic, topic)].into(),
            ..Backup::default()
        };
        complete(catalog::store(&self.bucket, &backup)).unwrap();
    }

    fn key(&self, row: usize) -> String {
        FOLDER.key_of(self.manifest.rows[row].index.object)
    }

    fn catalog(&self) -> Catalog {
        complete(Catalog::read(&self.bucket, CLUSTER)).unwrap()
    }

    /// Inspects the backups, and returns the numbers of those that a new listing shows as damaged.
    fn damaged(&self) -> Vec<u64> {
        complete(inspect_all(&self.bucket, &self.catalog())).unwrap();

        let catalog = self.catalog();
        let ids = catalog.backups().into_iter().map(|backup| backup.id);
        ids.filter(|id| catalog.is_damaged(*id))
            .map(|id| id.number)
            .collect()
    }
}

#[test]
fn backups_are_damaged_exactly_while_they_need_a_missing_object() {
    let history = History::of(4);
    assert_eq!(history.damaged(), [0; 0]);

    complete(history.bucket.delete(&history.key(1))).unwrap();
    assert_eq!(history.damaged(), [2, 3, 4]);

    let catalog = history.catalog();
    assert_eq!(catalog.last_complete().unwrap().id.number, 1);
    let findings = complete(catalog.findings(&history.bucket, catalog.last_id())).unwrap();
    assert_eq!(findings.losses[&FOLDER][0].offsets, Offset(10)..Offset(20));

    complete(history.bucket.put(&history.key(1), vec!["intact".into()])).unwrap();
    assert_eq!(history.damaged(), [0; 0]);
}

#[test]
fn known_corruption_marks_every_backup_that_shares_the_object() {
    let history = History::of(3);
    complete(history.bucket.put(&history.key(0), vec!["broken".into()])).unwrap();
    assert_eq!(history.damaged(), [0; 0], "a listing cannot find it");

    let mut findings = Findings::default();
    let loss = Loss {
        offsets: Offset(0)..Offset(10),
        chunk: history.manifest.rows[0].index,
        is_corrupt: true,
    };
    findings.add_losses(FOLDER, vec![loss]);

    let last = history.catalog().backups().pop().unwrap();
    complete(catalog::store_marks(
        &history.bucket,
        CLUSTER,
        (last.id, last.time),
        &findings,
    ))
    .unwrap();
    assert_eq!(history.damaged(), [1, 2, 3]);
}

#[test]
fn corruption_after_the_last_backup_is_remembered_for_the_next() {
    let mut history = History::of(1);
    let first = history.catalog().backups().pop().unwrap();

    let object = ObjectId {
        revision: Revision {
            term: Term(1),
            number: 2,
        },
        ..history.manifest.rows[0].index.object
    };
    let loss = Loss {
        offsets: Offset(10)..Offset(20),
        chunk: chunk_of(object, 0, b"intact"),
        is_corrupt: true,
    };
    let mut findings = Findings::default();
    findings.add_losses(FOLDER, vec![loss]);

    let marked = (first.id, first.time);
    complete(catalog::store_marks(
        &history.bucket,
        CLUSTER,
        marked,
        &findings,
    ))
    .unwrap();
    assert_eq!(history.damaged(), [1]);

    history.back_up(2);
    complete(history.bucket.put(&history.key(1), vec!["broken".into()])).unwrap();
    assert_eq!(history.damaged(), [2]);
}

#[test]
fn a_lookup_of_footers_stops_at_the_first_loss() {
    let history = History::of(4);
    complete(history.bucket.delete(&history.key(1))).unwrap();

    let remote = RemoteLog {
        source: &history.bucket,
        folder: FOLDER,
    };
    let offsets = Offset(0)..Offset(40);
    let inventory =
        complete(remote.inventory(&history.manifest, &offsets, Lookup::Footers, &[])).unwrap();

    assert_eq!((inventory.objects, inventory.losses.len()), (2, 1));
}

#[test]
fn a_backup_without_its_metadata_is_damaged() {
    let history = History::of(3);
    let second = history.catalog().backups()[1];
    complete(
        history
            .bucket
            .delete(&catalog::snapshot_key(CLUSTER, second.id)),
    )
    .unwrap();

    assert_eq!(history.damaged(), [2]);
}

#[test]
fn the_losses_of_a_partition_are_bounded_and_cover_every_lost_offset() {
    let history = History::of(40);
    let losses = history.manifest.rows.iter().step_by(2).map(|row| Loss {
        offsets: row.from..row.up_to,
        chunk: row.index,
        is_corrupt: false,
    });

    let mut findings = Findings::default();
    findings.add_losses(FOLDER, losses.collect());

    let kept = &findings.losses[&FOLDER];
    assert_eq!(kept.len(), LOSSES_MAX);
    assert_eq!(kept[LOSSES_MAX - 1].offsets, Offset(140)..Offset(390));
}
