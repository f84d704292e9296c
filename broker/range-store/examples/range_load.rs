//! A range store with a load generator, for `benches/ranges`. `benches/RheaRegions.java` is its counterpart.
//! The arguments are `ID DIRECTORY ADDRESS...`. Each line of input gets one line of JSON.
//!
//! | line | effect |
//! | --- | --- |
//! | `open REGIONS KEYS_PER_REGION VALUE_BYTES` | Opens the store; node 1 also splits it into that many regions |
//! | `fill` | Writes every key, and returns their number |
//! | `lead` | Directs the load at the regions that this node leads, and returns their number |
//! | `start mix IN_FLIGHT` | Starts 9 reads per write, of random keys |
//! | `start scan IN_FLIGHT` | Starts scans of 100 keys |
//! | `stop` | Waits for the operations in flight, and returns the load's figures |

use raftline_embed::Node;
use raftline_embed::testing::Random;
use raftline_range_store::{Batch, KeyRange, Options, RangeStore};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A store whose keys are consecutive numbers.
struct Dataset {
    store: RangeStore,
    regions: u64,
    keys_per_region: u64,
    value_bytes: usize,
    /// Values are slices of these random bytes, so they cannot be compressed.
    noise: Vec<u8>,
}

impl Dataset {
    async fn open(
        node: &Node,
        regions: u64,
        keys_per_region: u64,
        value_bytes: usize,
    ) -> Result<Self> {
        if keys_per_region < SCAN_KEYS || value_bytes > BATCH_BYTES {
            let message = format!(
                "a region needs at least {SCAN_KEYS} keys, and a value at most {BATCH_BYTES} bytes"
            );
            return Err(message.into());
        }

        let options = Options::default().replicas(3).split_bytes(SPLIT_BYTES);
        let store = RangeStore::open(node, "load", options).await?;
        if node.id() == 1 {
            for region in 1..regions {
                store.split_at(key(region * keys_per_region)).await?;
            }
        }

        Ok(Self {
            store,
            regions,
            keys_per_region,
            value_bytes,
            noise: Random::new(0).bytes(NOISE_BYTES),
        })
    }

    /// Writes the keys of one region, and returns their number.
    async fn fill(self: Arc<Self>, region: u64) -> Result<u64> {
        let mut random = Random::new(region);
        let batch_keys = (BATCH_BYTES / (KEY_BYTES + self.value_bytes)).max(1);
        let first = region * self.keys_per_region;
        let up_to = first + self.keys_per_region;

        for from in (first..up_to).step_by(batch_keys) {
            let mut batch = Batch::new();
            for number in (from..up_to).take(batch_keys) {
                batch = batch.put(key(number), self.value(&mut random)?);
            }

            self.store.write(batch).await?;
        }

        Ok(self.keys_per_region)
    }

    /// Returns the numbers of the regions that a node leads.
    async fn regions_led_by(&self, node: u32) -> Result<Vec<u64>> {
        let regions = self.store.regions().await?;

        Ok((0..)
            .zip(regions)
            .filter(|(_, region)| region.leader == Some(node))
            .map(|(number, _)| number)
            .collect())
    }

    async fn get_or_put(&self, region: u64, random: &mut Random) -> Result<()> {
        let number = region * self.keys_per_region + random.below(self.keys_per_region);
        if random.one_in(10) {
            let value = self.value(random)?;
            return Ok(self.store.put(key(number), value).await?);
        }

        match self.store.get(key(number)).await? {
            Some(value) if value.len() == self.value_bytes => Ok(()),
            _ => Err(format!("key {number} is missing, or has a wrong value").into()),
        }
    }

    async fn scan(&self, region: u64, random: &mut Random) -> Result<()> {
        let from =
            region * self.keys_per_region + random.below(self.keys_per_region - SCAN_KEYS + 1);
        let range = KeyRange::new(key(from), key(from + SCAN_KEYS));
        let mut scan = self.store.scan(range);

        let mut count = 0;
        while scan.next().await?.is_some() {
            count += 1;
        }

        if count != SCAN_KEYS {
            return Err(format!("the scan from key {from} returned {count} pairs").into());
        }
        Ok(())
    }

    fn value(&self, random: &mut Random) -> Result<&[u8]> {
        let from = random.below((NOISE_BYTES - self.value_bytes) as u64);
        let from = usize::try_from(from)?;

        Ok(&self.noise[from..from + self.value_bytes])
    }
}

fn key(number: u64) -> [u8; KEY_BYTES] {
    u128::from(number).to_be_bytes()
}

#[derive(Clone, Copy)]
enum Operation {
    Mix,
    Scan,
}

/// The state that the workers of one load share.
struct Load {
    dataset: Arc<Dataset>,
    targets: Vec<u64>,
    operation: Operation,
    is_stopped: AtomicBool,
}

impl Load {
    /// Keeps one operation in flight until the load stops, and returns the number of operations.
    async fn work(self: Arc<Self>, mut random: Random) -> Result<u64> {
        let mut operations = 0;

        while !self.is_stopped.load(Relaxed) {
            let region = *random.pick(&self.targets);
            match self.operation {
                Operation::Mix => self.dataset.get_or_put(region, &mut random).await?,
                Operation::Scan => self.dataset.scan(region, &mut random).await?,
            }

            operations += 1;
        }

        Ok(operations)
    }
}

struct Driver {
    node: Node,
    dataset: Option<Arc<Dataset>>,
    targets: Vec<u64>,
    load: Option<Arc<Load>>,
    workers: JoinSet<Result<u64>>,
    /// The source of the workers' seeds, so that no round repeats the keys of an earlier one.
    seeds: Random,
}

impl Driver {
    async fn execute(&mut self, line: &str) -> Result<String> {
        let words: Vec<&str> = line.split_whitespace().collect();

        match words[..] {
            ["open", regions, keys, value_bytes] => {
                let opening = Dataset::open(
                    &self.node,
                    regions.parse()?,
                    keys.parse()?,
                    value_bytes.parse()?,
                );
                self.dataset = Some(Arc::new(opening.await?));
                Ok(regions.to_owned())
            }
            ["fill"] => self.fill().await,
            ["lead"] => {
                let dataset = self.dataset()?;
                self.targets = dataset.regions_led_by(self.node.id()).await?;
                Ok(self.targets.len().to_string())
            }
            ["start", "mix", in_flight] => self.start(Operation::Mix, in_flight.parse()?),
            ["start", "scan", in_flight] => self.start(Operation::Scan, in_flight.parse()?),
            ["stop"] => self.stop().await,
            _ => Err(format!("unknown command: {line}").into()),
        }
    }

    fn dataset(&self) -> Result<Arc<Dataset>> {
        Ok(self.dataset.clone().ok_or("open the store first")?)
    }

    async fn fill(&self) -> Result<String> {
        let dataset = self.dataset()?;

        let mut writers = JoinSet::new();
        for region in 0..dataset.regions {
            writers.spawn(Arc::clone(&dataset).fill(region));
        }

        Ok(sum(&mut writers).await?.to_string())
    }

    fn start(&mut self, operation: Operation, in_flight: usize) -> Result<String> {
        if self.targets.is_empty() || self.load.is_some() {
            return Err("lead a region and stop the previous load first".into());
        }

        let load = Arc::new(Load {
            dataset: self.dataset()?,
            targets: self.targets.clone(),
            operation,
            is_stopped: AtomicBool::new(false),
        });
        for _ in 0..in_flight {
            let random = Random::new(self.seeds.number());
            self.workers.spawn(Arc::clone(&load).work(random));
        }

        self.load = Some(load);
        Ok(in_flight.to_string())
    }

    async fn stop(&mut self) -> Result<String> {
        let load = self.load.take().ok_or("start a load first")?;
        load.is_stopped.store(true, Relaxed);

        let operations = sum(&mut self.workers).await?;
        Ok(format!(r#"{{"operations": {operations}}}"#))
    }
}

/// Waits for all tasks, and adds their counts.
async fn sum(tasks: &mut JoinSet<Result<u64>>) -> Result<u64> {
    let mut total = 0;
    while let Some(finished) = tasks.join_next().await {
        total += finished??;
    }

    Ok(total)
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, id, directory, founders @ ..] = arguments.as_slice() else {
        return Err("usage: range_load ID DIRECTORY ADDRESS...".into());
    };

    let builder = Node::builder(id.parse()?, directory).peers((1..).zip(founders));
    let node = raftline_range_store::register(builder).start().await?;
    println!("ready");

    let mut driver = Driver {
        seeds: Random::new(node.id().into()),
        node,
        dataset: None,
        targets: Vec::new(),
        load: None,
        workers: JoinSet::new(),
    };
    for line in io::stdin().lines() {
        match driver.execute(&line?).await {
            Ok(output) => println!("{output}"),
            Err(error) => println!("error: {error}"),
        }
    }

    Ok(driver.node.shutdown().await?)
}

const KEY_BYTES: usize = 16;
const SCAN_KEYS: u64 = 100;
/// The size of the batches that fill the store, and of the largest value.
const BATCH_BYTES: usize = 64 << 10;
const NOISE_BYTES: usize = 1 << 20;
/// A size that no region reaches, so both systems keep the same regions.
const SPLIT_BYTES: u64 = 1 << 40;
