//! A deleted region, a corrupt file, and a full disk.

use crate::cluster::{collect, open, pairs, resume, start};
use raftline_embed::client::NodeId;
use raftline_range_store::{Error, KeyRange, Options};
use raftline_wait::eventually_async;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_region_is_a_gap_for_its_keys_only() {
    let mut cluster = start(1).await;
    let store = open(&cluster, "gaps", Options::default()).await.remove(0);
    for key in ["a", "h", "p"] {
        store.put(key, "value").await.unwrap();
    }
    store.split_at("h").await.unwrap();
    store.split_at("p").await.unwrap();

    // The first region has no parent that could copy its keys again.
    let first = store.regions().await.unwrap().remove(0);
    let client = cluster.node(1).client().await.unwrap();
    client.admin().delete_topic(&first.group).await.unwrap();

    let gap = Error::Gap {
        start: Vec::new(),
        end: Some(b"h".to_vec()),
    };
    eventually_async("a gap", async || match store.get("a").await {
        Err(error) if error == gap => Ok(()),
        other => Err(other),
    })
    .await;

    assert_eq!(store.put("g", "value").await, Err(gap.clone()));
    assert_eq!(collect(store.scan(KeyRange::all())).await, Err(gap.clone()));
    assert_eq!(
        collect(store.scan_reverse(KeyRange::all())).await,
        Err(gap.clone())
    );

    store.put("i", "value").await.unwrap();
    let above = collect(store.scan(KeyRange::starting_at("h"))).await;
    assert_eq!(
        above.unwrap(),
        pairs(&[("h", "value"), ("i", "value"), ("p", "value")])
    );

    // Opening the store must not fill the gap with an empty region.
    let reopened = open(&cluster, "gaps", Options::default()).await.remove(0);
    assert_eq!(reopened.get("a").await, Err(gap));

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_byte_in_a_regions_file_is_never_served() {
    // With a single node, no other replica can answer in place of the corrupt one.
    let mut cluster = start(1).await;
    let store = open(&cluster, "corrupt", Options::default())
        .await
        .remove(0);
    store.put("key", VALUE).await.unwrap();

    let regions = cluster.data_dir(NodeId(1)).join("machines/persistent");
    let file = eventually_async("the value to reach a file", async || {
        file_with_value(&regions)
    })
    .await;
    drop(store);
    cluster.stop_nodes().await;

    let mut bytes = fs::read(&file).unwrap();
    assert!(position_of_value(&bytes).is_some());
    while let Some(position) = position_of_value(&bytes) {
        bytes[position] ^= 1;
    }
    fs::write(file, bytes).unwrap();

    resume(&mut cluster).await;
    let store = open(&cluster, "corrupt", Options::default())
        .await
        .remove(0);

    let value = eventually_async("an answer", async || store.get("key").await).await;
    assert_eq!(value.as_deref(), Some(VALUE.as_bytes()));

    let found = collect(store.scan(KeyRange::all())).await.unwrap();
    assert_eq!(found, pairs(&[("key", VALUE)]));

    cluster.stop_nodes().await;
}

/// Only the region's file is on the full disk, so the log still accepts the writes that make the machine fail.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_deletes_no_region_file() {
    let mut cluster = start(1).await;
    cluster.stop_nodes().await;
    let machines = cluster.data_dir(NodeId(1)).join("machines");
    let Some(mount) = Tmpfs::mount(&machines) else {
        eprintln!("SKIPPED a_full_disk_deletes_no_region_file: this user may not mount a tmpfs");
        return;
    };

    resume(&mut cluster).await;
    let options = Options::default().timeout(Duration::from_secs(2));
    let store = open(&cluster, "full", options).await.remove(0);
    let large = vec![7; 250 << 10];

    // These exceed the size at which a checkpoint is due at once.
    store.put("key", VALUE).await.unwrap();
    for nth in 0..40 {
        store
            .put(format!("before/{nth}"), large.clone())
            .await
            .unwrap();
    }
    let regions = machines.join("persistent");
    let file = eventually_async("the value to reach a file", async || {
        file_with_value(&regions)
    })
    .await;
    let witness = file.with_file_name("witness");
    fs::write(&witness, "").unwrap();

    let filler = machines.join("persistent/filler");
    assert!(fs::write(&filler, vec![1; 64 << 20]).is_err());
    let mut written = 0;
    while store
        .put(format!("during/{written}"), large.clone())
        .await
        .is_ok()
    {
        written += 1;
    }
    eventually_async("the region to stop", async || {
        !cluster.node(1).health().stopped_groups.is_empty()
    })
    .await;

    fs::remove_file(filler).unwrap();
    let value = eventually_async("an answer", async || store.get("key").await).await;
    assert_eq!(value.as_deref(), Some(VALUE.as_bytes()));
    let during = collect(store.scan(KeyRange::prefix("during/")))
        .await
        .unwrap();
    assert!(during.len() >= written);
    assert!(witness.exists(), "the region was rebuilt");

    drop(store);
    cluster.stop_nodes().await;
    drop(mount);
}

/// A file system of 64 MiB, which is unmounted on drop.
struct Tmpfs(PathBuf);

impl Tmpfs {
    fn mount(path: &Path) -> Option<Self> {
        fs::create_dir_all(path).unwrap();
        let arguments = ["-t", "tmpfs", "-o", "size=64m", "tmpfs"];
        let output = Command::new("mount")
            .args(arguments)
            .arg(path)
            .output()
            .ok()?;

        output.status.success().then(|| Self(path.to_owned()))
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).output());
    }
}

fn file_with_value(regions: &Path) -> Option<PathBuf> {
    let region = fs::read_dir(regions).ok()?.next()?.ok()?;

    fs::read_dir(region.path())
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .find(|file| fs::read(file).is_ok_and(|bytes| position_of_value(&bytes).is_some()))
}

fn position_of_value(bytes: &[u8]) -> Option<usize> {
    bytes
        .windows(VALUE.len())
        .position(|window| window == VALUE.as_bytes())
}

const VALUE: &str = "a value that occurs nowhere else";
