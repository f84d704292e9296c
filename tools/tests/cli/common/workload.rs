//! A workload of transactions, a consumer group, a share group, an etcd table and a Redis table.
//!
//! Each round checks that the earlier data has survived, and that every guarantee holds for its own data. A record's value
//! or a table's key names its place and round, such as `t/2:round-1:job-0` or `etcd:round-3:key`.

use crate::common::{cli_command, output_in_time};
use raftline_client::{
    Client, ClientConfig, PartitionIndex, Record, Transaction, TransactionConfig,
};
use raftline_wait::{TEST_TIMEOUT, eventually};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::{Output, Stdio};
use std::time::Duration;

/// The expected contents of the topic `t` and of the tables `etcd` and `redis`.
pub struct Workload {
    brokers: Vec<String>,
    round: u32,
    /// All committed values and keys.
    written: Items,
    /// The values and keys that must still exist, and that neither group may receive again.
    required: Items,
    /// The highest revision that the etcd table has issued.
    revision: u64,
}

type Items = BTreeSet<String>;

impl Workload {
    /// Creates the topic, the tables and the groups, and runs the first round.
    pub fn start(brokers: Vec<String>) -> Self {
        let mut workload = Self {
            brokers,
            round: 0,
            written: Items::new(),
            required: Items::new(),
            revision: 0,
        };

        workload.run(&format!("topic create t --partitions {PARTITIONS}"));
        workload.run("table create etcd");
        workload.run("table create redis --sharded --regions 2");
        workload.run("share alter workers -c share.auto.offset.reset=earliest -c share.isolation.level=read_committed");

        workload.run_round();
        workload
    }

    /// Lets the next round accept the loss of the values and keys that contain `part`.
    pub fn allow_loss(&mut self, part: &str) {
        self.required.retain(|item| !item.contains(part));
    }

    /// Lets the next round accept the loss of anything that the last round did.
    pub fn allow_loss_of_last_round(&mut self) {
        self.allow_loss(&format!(":round-{}:", self.round));
    }

    /// Writes to everything, checks old and new data, and leaves one transaction open.
    pub fn run_round(&mut self) {
        self.round += 1;
        println!("round {}", self.round);

        let values = self.with_client(async |client| self.write_transactions(client).await);
        let keys = self.write_keys();
        self.written.extend(values.union(&keys).cloned());

        // Markers are written after the commit returns, and an open transaction hides all later ones.
        let mut stored = eventually("the committed transactions to be readable", || {
            let stored = self.read("consume t --until-end --isolation read-committed");
            let missing = &values - &stored;
            missing.is_empty().then_some(stored).ok_or(missing)
        });
        stored.extend(self.read("table scan etcd --keys-only"));
        stored.extend(self.read("table scan redis --keys-only"));
        assert_none("lost", &(&self.required | &keys) - &stored);

        for group in [
            "--group readers --isolation read-committed",
            "--share workers",
        ] {
            let received = self.read(&format!("consume t --until-end {group}"));
            assert_none(&format!("skipped by {group}"), &values - &received);
            assert_none(
                &format!("delivered again to {group}"),
                &received & &self.required,
            );
        }

        self.required = stored;
        self.with_client(async |client| self.abandon_transaction(client, JOBS[0]).await);
    }

    /// Leaves a transaction open under an id that no round uses, and whose timeout no test reaches.
    pub fn abandon(&self, id: &str) {
        self.with_client(async |client| self.abandon_transaction(client, id).await);
    }

    /// Aborts and commits a transaction with each transactional id. Returns the committed values.
    async fn write_transactions(&self, client: &Client) -> Items {
        let mut committed = Items::new();

        for job in JOBS {
            let config = TransactionConfig::default();
            let mut producer = client.transactional_producer(job, config).await.unwrap();

            let transaction = producer.begin().await.unwrap();
            self.send(&transaction, &format!("aborted-{job}")).await;
            transaction.abort().await.unwrap();

            let transaction = producer.begin().await.unwrap();
            committed.extend(self.send(&transaction, job).await);
            transaction.commit().await.unwrap();
        }

        committed
    }

    /// Leaves a transaction open, as a crashed producer does. Reusing its id must abort it.
    async fn abandon_transaction(&self, client: &Client, id: &str) {
        let config = TransactionConfig::default().timeout(Duration::from_secs(900));
        let mut producer = client.transactional_producer(id, config).await.unwrap();

        let transaction = producer.begin().await.unwrap();
        self.send(&transaction, "abandoned").await;
        std::mem::forget(transaction);
    }

    /// Writes one record to each partition, and returns the values.
    async fn send(&self, transaction: &Transaction<'_>, name: &str) -> Items {
        let mut values = Items::new();

        for partition in 0..PARTITIONS {
            let value = format!("t/{partition}:round-{}:{name}", self.round);
            let record = Record::to("t")
                .partition(PartitionIndex(partition))
                .value(value.clone());

            transaction.send(record).await.unwrap().await.unwrap();
            values.insert(value);
        }

        values
    }

    /// Writes to both tables, and returns the keys.
    fn write_keys(&mut self) -> Items {
        let key = format!("etcd:round-{}:key", self.round);
        let reply: Value = self
            .run(&format!("table put etcd {key} value -o json"))
            .parse()
            .unwrap();

        let revision = reply["revision"].as_u64().unwrap();
        assert!(
            revision > self.revision,
            "revision {revision} follows {}",
            self.revision
        );
        self.revision = revision;

        // These hash tags select the slots 15495 and 3300, one in each region.
        let mut keys = Items::from([key]);
        for tag in ["{a}", "{b}"] {
            let key = format!("redis:round-{}:{tag}", self.round);
            self.run(&format!("table put redis {key} value"));
            keys.insert(key);
        }

        keys
    }

    /// Returns the lines that a command prints. Asserts that each was committed, and occurs once.
    ///
    /// A share consumer may repeat a line if it warns of that. Its acknowledgements fail when a partition's leadership
    /// moves, as it may at any time after a broker has stopped or started.
    fn read(&self, command: &str) -> Items {
        let output = self.output(command);
        let warnings = String::from_utf8(output.stderr).unwrap();
        let may_repeat = warnings.contains("some printed records may be delivered again");

        let mut items = Items::new();
        for line in String::from_utf8(output.stdout).unwrap().lines() {
            assert!(
                self.written.contains(line),
                "`{command}` prints the uncommitted {line}"
            );
            assert!(
                items.insert(line.to_owned()) || may_repeat,
                "`{command}` repeats {line}: {warnings}"
            );
        }
        items
    }

    fn run(&self, command: &str) -> String {
        String::from_utf8(self.output(command).stdout).unwrap()
    }

    fn output(&self, command: &str) -> Output {
        let child = cli_command()
            .args(["--brokers", &self.brokers.join(","), "--timeout", "50"])
            .args(command.split(' '))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();

        let output = output_in_time(command, child.unwrap());
        assert!(output.status.success(), "{command}: {output:?}");
        output
    }

    /// Runs `work` with a new client, because a restored cluster has a new id.
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();

        runtime.block_on(async {
            let config = ClientConfig::default().request_timeout(TEST_TIMEOUT);
            let client = Client::connect(&self.brokers, config).await.unwrap();

            let working = tokio::time::timeout(2 * TEST_TIMEOUT, Box::pin(work(&client)));
            working.await.expect("the transactions end in time")
        })
    }
}

#[track_caller]
fn assert_none(fault: &str, items: Items) {
    assert!(items.is_empty(), "{fault}: {items:?}");
}

/// With four brokers, each broker lacks one of these partitions, and one of these ids' coordinators.
const PARTITIONS: u32 = 4;
const JOBS: [&str; 4] = ["job-0", "job-1", "job-2", "job-3"];
