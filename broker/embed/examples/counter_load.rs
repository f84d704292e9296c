//! Counters with a load generator, for `benches/library` and `tests/clients/library/library`.
//! `benches/JRaftCounter.java` is its counterpart. The arguments are those of `ordered_store`, and optionally
//! `--bucket URL` after the founders. Each line of input gets one line of JSON.
//!
//! | line | effect |
//! | --- | --- |
//! | `open COUNT [SNAPSHOT_BYTES]` | Opens or creates that many groups, and directs the load at all of them |
//! | `lead` | Directs the load at the groups that this node leads, and returns their number |
//! | `start add IN_FLIGHT` | Starts adding 1 to the counters in turn |
//! | `start read IN_FLIGHT` | Starts linearizable reads |
//! | `progress` | Returns the number of operations since the start |
//! | `stop` | Waits for the operations in flight, and returns the load's figures |
//! | `total` | Returns the sum of all counters |
//! | `metric NAME` | Returns the sum of a metric's series |

use raftline_embed::{Consistency, EntryInfo, Group, GroupOptions, Node, Snapshot, StateMachine};
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    const NAME: &'static str = "load-counter";

    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, _entry: EntryInfo, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, _query: ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.0)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0 = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Operation {
    Add,
    Read,
}

/// The state that the workers of one load share.
#[derive(Default)]
struct Load {
    targets: Vec<Group<Counter>>,
    is_timed: bool,
    is_stopped: AtomicBool,
    turn: AtomicUsize,
    operations: AtomicU64,
    reply_sum: AtomicU64,
}

impl Load {
    /// Keeps one operation in flight until the load stops, and returns the latencies of a timed load.
    async fn work(self: Arc<Self>, operation: Operation) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();

        while !self.is_stopped.load(Relaxed) {
            let group = &self.targets[self.turn.fetch_add(1, Relaxed) % self.targets.len()];
            let began = self.is_timed.then(Instant::now);
            let reply = match operation {
                Operation::Add => group.propose(1).await?,
                Operation::Read => group.query((), Consistency::Linearizable).await?,
            };

            latencies.extend(began.map(|began| began.elapsed()));
            self.reply_sum.fetch_add(reply, Relaxed);
            self.operations.fetch_add(1, Relaxed);
        }

        Ok(latencies)
    }
}

#[derive(Default)]
struct Driver {
    groups: Vec<Group<Counter>>,
    targets: Vec<Group<Counter>>,
    load: Arc<Load>,
    workers: JoinSet<Result<Vec<Duration>>>,
}

impl Driver {
    async fn execute(&mut self, node: &Node, line: &str) -> Result<String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let options = GroupOptions::default().replicas(3);

        match words[..] {
            ["open", count] => self.open(node, count.parse()?, options).await,
            ["open", count, bytes] => {
                let options = options.snapshot_bytes(bytes.parse()?);
                self.open(node, count.parse()?, options).await
            }
            ["lead"] => {
                self.targets.clone_from(&self.groups);
                self.targets
                    .retain(|group| group.leadership().leader == Some(node.id()));
                Ok(self.targets.len().to_string())
            }
            ["start", "add", in_flight] => self.start(Operation::Add, in_flight.parse()?),
            ["start", "read", in_flight] => self.start(Operation::Read, in_flight.parse()?),
            ["progress"] => Ok(self.load.operations.load(Relaxed).to_string()),
            ["stop"] => self.stop().await,
            ["total"] => self.total().await,
            ["metric", name] => sum_series(&node.metrics().await, name),
            _ => Err(format!("unknown command: {line}").into()),
        }
    }

    async fn open(&mut self, node: &Node, count: usize, options: GroupOptions) -> Result<String> {
        for number in self.groups.len()..count {
            let name = format!("counter-{number}");
            let group = node.open_or_create_with(&name, options.clone()).await?;
            self.groups.push(group);
        }

        self.targets.clone_from(&self.groups);
        Ok(self.groups.len().to_string())
    }

    fn start(&mut self, operation: Operation, in_flight: usize) -> Result<String> {
        if self.targets.is_empty() || !self.workers.is_empty() {
            return Err("open a group and stop the previous load first".into());
        }

        self.load = Arc::new(Load {
            targets: self.targets.clone(),
            is_timed: in_flight == 1,
            ..Load::default()
        });
        for _ in 0..in_flight {
            self.workers.spawn(Arc::clone(&self.load).work(operation));
        }

        Ok(in_flight.to_string())
    }

    async fn stop(&mut self) -> Result<String> {
        self.load.is_stopped.store(true, Relaxed);

        let mut latencies = Vec::new();
        while let Some(finished) = self.workers.join_next().await {
            latencies.extend(finished??);
        }
        latencies.sort_unstable();

        let median = match latencies.get(latencies.len() / 2) {
            Some(latency) => latency.as_nanos().to_string(),
            None => "null".to_owned(),
        };
        let operations = self.load.operations.load(Relaxed);
        let reply_sum = self.load.reply_sum.load(Relaxed);

        Ok(format!(
            r#"{{"operations": {operations}, "reply_sum": {reply_sum}, "median_ns": {median}}}"#
        ))
    }

    async fn total(&self) -> Result<String> {
        let mut total = 0_u64;
        for group in &self.groups {
            total += group.query((), Consistency::Linearizable).await?;
        }

        Ok(total.to_string())
    }
}

fn sum_series(metrics: &str, name: &str) -> Result<String> {
    let mut sum = 0.0_f64;
    for line in metrics.lines().filter(|line| line.starts_with(name)) {
        let (_, value) = line.rsplit_once(' ').ok_or("a series has no value")?;
        sum += value.parse::<f64>()?;
    }

    Ok(sum.to_string())
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, id, directory, addresses @ ..] = arguments.as_slice() else {
        return Err(
            "usage: counter_load ID DIRECTORY (ADDRESS... [--bucket URL] | ADDRESS --join ADDRESS)"
                .into(),
        );
    };

    let builder = Node::builder(id.parse()?, directory).cluster("counters");
    let builder = match addresses {
        [own, flag, other] if flag == "--join" => builder.listen(own).join(other),
        [founders @ .., flag, url] if flag == "--bucket" => {
            builder.peers((1..).zip(founders)).option("bucket", url)
        }
        founders => builder.peers((1..).zip(founders)),
    };
    let node = builder.machine::<Counter>().start().await?;
    println!("ready");

    let mut driver = Driver::default();
    for line in io::stdin().lines() {
        match driver.execute(&node, &line?).await {
            Ok(output) => println!("{output}"),
            Err(error) => println!("error: {error}"),
        }
    }

    Ok(node.shutdown().await?)
}
