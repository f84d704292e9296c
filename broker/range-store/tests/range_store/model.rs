//! Compares random operations with a `BTreeMap`. `RAFTLINE_SEED` repeats a run.

use crate::cluster::{Pairs, collect, open, resume, start};
use raftline_range_store::{Batch, Error, KeyRange, Options, RangeStore};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

#[tokio::test(flavor = "multi_thread")]
async fn all_operations_match_a_model_across_splits_and_a_restart() {
    let seed = std::env::var("RAFTLINE_SEED")
        .map_or_else(|_| rand::random(), |text| text.parse().unwrap());
    println!("seed {seed}");

    let mut model = Model {
        pairs: BTreeMap::new(),
        starts: BTreeSet::from([Vec::new()]),
        random: StdRng::seed_from_u64(seed),
    };
    let mut cluster = start(3).await;

    model.run(&cluster).await;
    cluster.stop_nodes().await;

    resume(&mut cluster).await;
    model.run(&cluster).await;
    cluster.stop_nodes().await;
}

struct Model {
    pairs: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The first key of each region.
    starts: BTreeSet<Vec<u8>>,
    random: StdRng,
}

impl Model {
    /// Uses the nodes in turns, so that most splits outdate the bounds that the next node has cached.
    async fn run(&mut self, cluster: &raftline_tests::cluster::Cluster) {
        let stores = open(cluster, "model", Options::default()).await;
        self.check_all(&stores).await;

        for turn in 1..=250 {
            let store = &stores[turn % stores.len()];

            if turn % 80 == 0 {
                let key = self.key();
                store.split_at(&key).await.unwrap();
                self.starts.insert(key);
            } else if turn % 4 == 0 {
                Box::pin(self.check_reads(store)).await;
            } else {
                Box::pin(self.write(store, turn.to_string().into_bytes())).await;
            }
        }

        self.check_all(&stores).await;
    }

    async fn write(&mut self, store: &RangeStore, value: Vec<u8>) {
        let key = self.key();

        match self.random.random_range(0..20) {
            0 => {
                let (start, end) = self.bounds();
                let range = KeyRange::new(&start, &end);
                store.delete_range(range).await.unwrap();
                self.pairs.retain(|key, _| *key < start || *key >= end);
            }
            1..3 => {
                store.delete(&key).await.unwrap();
                self.pairs.remove(&key);
            }
            3..7 => {
                let current = self.pairs.get(&key).cloned();
                let guesses = [current.as_deref(), None, Some(b"".as_slice())];
                let expected = guesses[self.random.random_range(0..guesses.len())];

                let is_written = store.compare_and_put(&key, expected, &value).await.unwrap();
                assert_eq!(is_written, expected == current.as_deref(), "{key:?}");
                if is_written {
                    self.pairs.insert(key, value);
                }
            }
            7..11 => {
                let deleted = self.key();
                let batch = Batch::new().put(&key, &value).delete(&deleted);
                let outcome = store.write(batch).await;

                if self.region_of(&key) == self.region_of(&deleted) {
                    outcome.unwrap();
                    self.pairs.insert(key, value);
                    self.pairs.remove(&deleted);
                } else {
                    assert!(matches!(outcome, Err(Error::SpansRegions)), "{outcome:?}");
                }
            }
            11 => {
                store.put(&key, "").await.unwrap();
                self.pairs.insert(key, Vec::new());
            }
            _ => {
                store.put(&key, &value).await.unwrap();
                self.pairs.insert(key, value);
            }
        }
    }

    async fn check_reads(&mut self, store: &RangeStore) {
        let (start, end) = self.bounds();
        let value = store.get(&start).await.unwrap();
        assert_eq!(value.as_ref(), self.pairs.get(&start), "{start:?}");

        let limit = self.random.random_range(1..30);
        let between = KeyRange::new(&start, &end);
        self.check_scans(store, between, limit, |key| {
            key >= &start[..] && key < &end[..]
        })
        .await;

        let above = KeyRange::starting_at(&start);
        self.check_scans(store, above, limit, |key| key >= &start[..])
            .await;

        let prefixed = KeyRange::prefix(&start);
        self.check_scans(store, prefixed, limit, |key| key.starts_with(&start))
            .await;
    }

    async fn check_all(&self, stores: &[RangeStore]) {
        for store in stores {
            self.check_scans(store, KeyRange::all(), usize::MAX, |_| true)
                .await;

            let regions = store.regions().await.unwrap();
            let starts = regions.iter().map(|region| &region.start);
            let ends = regions.iter().filter_map(|region| region.end.as_ref());
            assert!(starts.eq(&self.starts), "{regions:?}");
            assert!(ends.eq(self.starts.iter().skip(1)), "{regions:?}");
        }
    }

    async fn check_scans(
        &self,
        store: &RangeStore,
        range: KeyRange,
        limit: usize,
        contains: impl Fn(&[u8]) -> bool,
    ) {
        let mut selected: Pairs = self.pairs.clone().into_iter().collect();
        selected.retain(|(key, _)| contains(key));
        let count = limit.min(selected.len());

        let forward = collect(store.scan(range.clone()).limit(limit)).await;
        assert_eq!(forward.unwrap(), selected[..count], "{range:?}");

        selected.reverse();
        let backward = collect(store.scan_reverse(range.clone()).limit(limit)).await;
        assert_eq!(backward.unwrap(), selected[..count], "{range:?}");
    }

    fn region_of(&self, key: &[u8]) -> usize {
        self.starts.iter().filter(|start| start[..] <= *key).count()
    }

    /// Returns a short key. Many keys are prefixes of others, and the extreme bytes test the bounds of a prefix.
    fn key(&mut self) -> Vec<u8> {
        let bytes = [0, 1, b'k', 0xff];
        let length = self.random.random_range(1..=3);

        (0..length)
            .map(|_| bytes[self.random.random_range(0..bytes.len())])
            .collect()
    }

    fn bounds(&mut self) -> (Vec<u8>, Vec<u8>) {
        let mut keys = [self.key(), self.key()];
        keys.sort();
        keys.into()
    }
}
