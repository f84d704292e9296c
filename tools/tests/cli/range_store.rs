//! Restores a range store from backups that overlap a split.
//!
//! A backup cuts each group at its own moment. The test takes a backup after each step of a split, and then stores a
//! further backup for each way to combine the parent's cut in one with the child's cut in another.

use crate::common::bucket::{Bucket, words};
use crate::common::cli_command;
use futures_util::{StreamExt, stream};
use raftline_broker::free_addresses::free_addresses;
use raftline_bucket::BucketLocation;
use raftline_embed::{Node, NodeBuilder};
use raftline_range_store::{KeyRange, Options, RangeStore, SplitStep};
use raftline_tiering::backup::{Backup, PartitionBackup, catalog};
use raftline_wait::{TEST_TIMEOUT, eventually_async};
use std::path::Path;
use std::sync::mpsc;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_backup_that_overlaps_a_split_restores_every_key() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new();
    let (moments, child) = Box::pin(back_up_split(directory.path(), &bucket)).await;

    let objects =
        raftline_bucket::open(&BucketLocation::parse(bucket.url(), &[]).unwrap()).unwrap();
    let cluster = catalog::list_clusters(&objects).await.unwrap()[0];
    let mut backups = Vec::new();
    for listed in catalog::list_backups(&objects, cluster).await.unwrap() {
        backups.push(catalog::load(&objects, &listed).await.unwrap());
    }
    assert_eq!(backups.len(), moments.len());

    let first = &backups[0];
    let last = backups.last().unwrap();
    let mut id = last.id;
    let mut combinations = Vec::new();
    let mut cases = Vec::new();

    // The metadata is read last, so a backup has a child that was created after its cut, but without records.
    let mut children: Vec<_> = moments
        .iter()
        .zip(&backups)
        .map(|(moment, cut)| (moment.as_str(), cut, last))
        .collect();
    children.push(("missing", first, first));

    for (parent_moment, of_parent) in moments.iter().zip(&backups) {
        for &(child_moment, of_child, of_metadata) in &children {
            let mut mixed = of_metadata.clone();
            for (topic_id, topic) in &mut mixed.topics {
                let source = if topic.name == child {
                    of_child
                } else {
                    of_parent
                };
                topic.partitions = match source.topics.get(topic_id) {
                    Some(earlier) => earlier.partitions.clone(),
                    None => vec![PartitionBackup::default(); topic.partitions.len()],
                };
            }

            // Most steps change only one of the groups, so many combinations are equal.
            let partitions = mixed.topics.values().flat_map(|topic| &topic.partitions);
            let cuts: Vec<_> = partitions.map(|partition| partition.cut.clone()).collect();
            if combinations.contains(&cuts) {
                continue;
            }
            combinations.push(cuts);

            id.number += 1;
            mixed.id = id;
            mixed.time = last.time;
            catalog::store(&objects, &mixed).await.unwrap();
            cases.push((
                format!("parent {parent_moment}, child {child_moment}"),
                mixed,
            ));
        }
    }
    assert!(cases.len() > moments.len(), "the steps have the same cuts");

    stream::iter(&cases)
        .for_each_concurrent(6, |(case, backup)| check_restore(case, backup, &bucket))
        .await;
}

/// Returns the moment of each backup, and the name of the child's group.
async fn back_up_split(directory: &Path, bucket: &Bucket) -> (Vec<String>, String) {
    let node = builder(directory)
        .option("bucket", bucket.url())
        .option("backup-interval-ms", 0)
        .start()
        .await
        .unwrap();

    let command = format!("--brokers {} backup create", node.address());
    let (sender, moments) = mpsc::channel();
    let back_up = move |moment: String| {
        run(&command);
        sender.send(moment).unwrap();
    };

    let after_step = back_up.clone();
    let options = Options::default()
        .timeout(TEST_TIMEOUT)
        .on_split_step(move |step| after_step(format!("after {step:?}")));
    let store = RangeStore::open(&node, STORE, options).await.unwrap();
    for (key, value) in pairs() {
        store.put(key, value).await.unwrap();
    }

    back_up("before the split".to_owned());
    store.split_at(SPLIT_KEY).await.unwrap();

    let mut taken = Vec::new();
    eventually_async("a backup after each step", async || {
        taken.extend(moments.try_iter());
        SplitStep::ALL
            .iter()
            .all(|step| taken.contains(&format!("after {step:?}")))
    })
    .await;

    let child = store.regions().await.unwrap().remove(1).group;
    node.shutdown().await.unwrap();
    (taken, child)
}

async fn check_restore(case: &str, backup: &Backup, bucket: &Bucket) {
    println!("restoring {case}");
    let directory = tempfile::tempdir().unwrap();
    let restored = directory.path().join("restored");
    let command = format!(
        "cluster restore --from-bucket {} --backup {} --download-all --nodes 1 --to {}",
        bucket.url(),
        backup.id,
        restored.display()
    );
    tokio::task::spawn_blocking(move || run(&command))
        .await
        .unwrap();

    let node = builder(&restored.join("node-1")).start().await.unwrap();
    let store = RangeStore::open(&node, STORE, Options::default())
        .await
        .expect(case);
    assert!(scan(&store, case).await == pairs(), "{case}");

    // The split must also be able to end, and to keep the writes that precede its end.
    let mut changed = pairs();
    for (key, value) in changed.iter_mut().step_by(3) {
        *value = b"changed".to_vec();
        store.put(key, value).await.expect(case);
    }
    store.split_at(SPLIT_KEY).await.expect(case);
    assert!(scan(&store, case).await == changed, "{case}");

    node.shutdown().await.unwrap();
}

fn builder(directory: &Path) -> NodeBuilder {
    let builder = Node::builder(1, directory).peers((1..).zip(free_addresses(1).unwrap()));
    raftline_range_store::register(builder)
}

fn run(line: &str) {
    let output = cli_command().args(words(line)).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}

async fn scan(store: &RangeStore, case: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut scan = store.scan(KeyRange::all());
    let mut found = Vec::new();
    while let Some(pair) = scan.next().await.expect(case) {
        found.push(pair);
    }

    found
}

/// Returns pairs whose upper half is copied in several pages.
fn pairs() -> Vec<(Vec<u8>, Vec<u8>)> {
    (0..10)
        .map(|byte| (vec![byte], vec![byte; 100_000]))
        .collect()
}

const STORE: &str = "users";
const SPLIT_KEY: [u8; 1] = [2];
