//! Size limits, batches, splits by size, and several stores on one node.

use crate::cluster::{Pairs, collect, open, pairs, start};
use raftline_range_store::{
    BATCH_BYTES_MAX, Batch, Error, KEY_BYTES_MAX, KeyRange, Options, RangeStore, VALUE_BYTES_MAX,
};
use raftline_wait::eventually_async;

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_name_or_split_size_is_refused() {
    let mut cluster = start(1).await;
    let node = cluster.node(1);

    for name in ["", "a/b", "é", &"a".repeat(201)] {
        let opened = RangeStore::open(node, name, Options::default()).await;
        assert_eq!(opened.err(), Some(Error::InvalidName(name.to_owned())));
    }

    let opened = RangeStore::open(node, "tiny", Options::default().split_bytes(64)).await;
    assert_eq!(opened.err(), Some(Error::SplitSizeTooSmall(64)));

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_writes_are_refused_and_the_largest_pairs_survive_a_split() {
    let mut cluster = start(1).await;
    let store = open(&cluster, "limits", Options::default()).await.remove(0);

    let outcome = store.put(vec![0; KEY_BYTES_MAX + 1], "value").await;
    assert!(
        matches!(outcome, Err(Error::KeyTooLarge(bytes)) if bytes == KEY_BYTES_MAX + 1),
        "{outcome:?}"
    );

    let outcome = store.put("key", vec![0; VALUE_BYTES_MAX + 1]).await;
    assert!(
        matches!(outcome, Err(Error::ValueTooLarge(bytes)) if bytes == VALUE_BYTES_MAX + 1),
        "{outcome:?}"
    );

    let mut batch = Batch::new();
    for number in 0..=BATCH_BYTES_MAX / VALUE_BYTES_MAX {
        batch = batch.put(number.to_string(), vec![0; VALUE_BYTES_MAX]);
    }
    let outcome = store.write(batch).await;
    assert!(
        matches!(outcome, Err(Error::BatchTooLarge(_))),
        "{outcome:?}"
    );

    let mut largest: Pairs = (1..=5)
        .map(|byte| (vec![byte; KEY_BYTES_MAX], vec![byte; VALUE_BYTES_MAX]))
        .collect();
    for (key, value) in &largest {
        store.put(key, value).await.unwrap();
    }

    let (key, value) = &largest[1];
    assert!(
        store
            .compare_and_put(key, Some(value.as_slice()), value)
            .await
            .unwrap()
    );
    store.split_at(key).await.unwrap();

    // A failed `assert_eq` would print megabytes.
    assert!(collect(store.scan(KeyRange::all())).await.unwrap() == largest);
    largest.reverse();
    assert!(collect(store.scan_reverse(KeyRange::all())).await.unwrap() == largest);

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_spans_regions_changes_nothing() {
    let mut cluster = start(1).await;
    let store = open(&cluster, "batches", Options::default())
        .await
        .remove(0);

    store
        .write(Batch::new().put("a", "1").put("m", "1"))
        .await
        .unwrap();
    store.split_at("m").await.unwrap();

    let outcome = store.write(Batch::new().put("a", "2").delete("m")).await;
    assert!(matches!(outcome, Err(Error::SpansRegions)), "{outcome:?}");

    let found = collect(store.scan(KeyRange::all())).await.unwrap();
    assert_eq!(found, pairs(&[("a", "1"), ("m", "1")]));

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_opened_twice_splits_until_its_last_handle_is_dropped() {
    let mut cluster = start(1).await;
    let first = open(&cluster, "twice", Options::default()).await.remove(0);
    let second = open(&cluster, "twice", Options::default()).await.remove(0);

    first.split_at("m").await.unwrap();
    drop(first);
    second.split_at("f").await.unwrap();
    assert_eq!(second.regions().await.unwrap().len(), 3);

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_split_by_size_while_they_are_written() {
    const SPLIT_BYTES: u64 = 64 << 10;

    let mut cluster = start(3).await;
    let options = Options::default().split_bytes(SPLIT_BYTES);
    let stores = open(&cluster, "growing", options).await;

    let expected: Pairs = (0..150)
        .map(|byte| (vec![byte], vec![byte; 1000]))
        .collect();
    for ((key, value), store) in expected.iter().zip(stores.iter().cycle()) {
        store.put(key, value).await.unwrap();
    }

    let regions = eventually_async("all regions to be small", async || {
        let regions = stores[0].regions().await.unwrap();
        if regions
            .iter()
            .any(|region| region.is_splitting || region.bytes > SPLIT_BYTES)
        {
            return Err(regions);
        }

        Ok(regions)
    })
    .await;
    assert!(regions.len() >= 3, "{regions:?}");
    assert!(
        regions.iter().all(|region| region.replicas.len() == 3),
        "{regions:?}"
    );

    for store in &stores {
        assert!(collect(store.scan(KeyRange::all())).await.unwrap() == expected);
    }

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_continues_after_its_region_has_split() {
    let mut cluster = start(1).await;
    let store = open(&cluster, "scans", Options::default()).await.remove(0);

    // These pairs need several pages.
    let expected: Pairs = (0..30)
        .map(|byte| (vec![byte], vec![byte; 100_000]))
        .collect();
    for (key, value) in &expected {
        store.put(key, value).await.unwrap();
    }

    let mut forward = store.scan(KeyRange::all());
    let mut backward = store.scan_reverse(KeyRange::all());
    assert!(forward.next().await.unwrap().as_ref() == expected.first());
    assert!(backward.next().await.unwrap().as_ref() == expected.last());

    store.split_at([15_u8]).await.unwrap();

    assert!(collect(forward).await.unwrap() == expected[1..]);
    let rest = collect(backward).await.unwrap();
    assert!(rest.iter().eq(expected.iter().rev().skip(1)));

    cluster.stop_nodes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_stores_share_no_keys_or_regions() {
    let mut cluster = start(1).await;

    // One name is a prefix of the other, as are the names of their groups.
    let first = open(&cluster, "users", Options::default()).await.remove(0);
    let second = open(&cluster, "users.1", Options::default())
        .await
        .remove(0);

    for key in ["a", "z"] {
        first.put(key, "first").await.unwrap();
        second.put(key, "second").await.unwrap();
    }
    first.split_at("m").await.unwrap();
    second
        .delete_range(KeyRange::starting_at("m"))
        .await
        .unwrap();

    let found = collect(first.scan(KeyRange::all())).await.unwrap();
    assert_eq!(found, pairs(&[("a", "first"), ("z", "first")]));
    assert_eq!(first.regions().await.unwrap().len(), 2);

    let found = collect(second.scan(KeyRange::all())).await.unwrap();
    assert_eq!(found, pairs(&[("a", "second")]));
    assert_eq!(second.regions().await.unwrap().len(), 1);

    cluster.stop_nodes().await;
}
