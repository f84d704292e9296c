//! Tests transactions against real brokers: the Rust client, the gRPC API, the command line and the console.

mod commands;
#[allow(dead_code, reason = "it has a main")]
#[path = "../../../client/examples/exactly_once.rs"]
mod example;
mod pipeline;
mod producer;
mod protocol;

use crate::common::Broker;
use raftline_client::{
    Client, ClientConfig, ConsumerConfig, Isolation, NewTopic, Offset, PartitionIndex, Record,
    StartAt, Transaction, TransactionConfig, TransactionalProducer,
};
use raftline_wait::TEST_TIMEOUT;
use raftline_wait::eventually_async;
use std::time::Duration;

/// The wait of one poll for records. No result depends on it.
const POLL: Duration = Duration::from_millis(50);

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(2 * TEST_TIMEOUT, Box::pin(future))
        .await
        .expect("the test ends in time")
}

/// Starts a broker with the topics `t` and `out`.
pub(crate) async fn start(partitions: u32) -> (Broker, Client) {
    let broker = Broker::start();
    let client = Client::connect([&broker.address], ClientConfig::default())
        .await
        .unwrap();

    for topic in ["t", "out"] {
        client
            .admin()
            .create_topic(&NewTopic::new(topic).partitions(partitions))
            .await
            .unwrap();
    }

    (broker, client)
}

/// Returns a producer whose transactions do not time out during a test.
pub(crate) async fn producer(client: &Client, id: &str) -> TransactionalProducer {
    client
        .transactional_producer(
            id,
            TransactionConfig::default().timeout(Duration::from_secs(900)),
        )
        .await
        .unwrap()
}

fn record(partition: u32, value: &str) -> Record {
    Record::to("t")
        .partition(PartitionIndex(partition))
        .value(value.to_owned())
}

/// Writes a record to `t`, and waits for its acknowledgement.
pub(crate) async fn write(transaction: &Transaction<'_>, partition: u32, value: &str) {
    transaction
        .send(record(partition, value))
        .await
        .unwrap()
        .await
        .unwrap();
}

async fn end(client: &Client, (topic, partition): (&str, u32), isolation: Isolation) -> Offset {
    client
        .admin()
        .with_isolation(isolation)
        .offset(topic, PartitionIndex(partition), StartAt::End)
        .await
        .unwrap()
}

/// Returns the values that a consumer can read now.
async fn read(
    client: &Client,
    (topic, partition): (&str, u32),
    isolation: Isolation,
) -> Vec<String> {
    let end = end(client, (topic, partition), isolation).await;
    let mut consumer = client.consumer(ConsumerConfig::default().isolation(isolation));
    let mut values = Vec::new();
    consumer.assign(topic, PartitionIndex(partition), StartAt::Start);
    while consumer.position(topic, PartitionIndex(partition)) < Some(end) {
        if let Ok(record) = tokio::time::timeout(POLL, consumer.next()).await {
            values.push(String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap());
        }
    }
    values
}

/// Waits until no transaction is open in a partition, and returns its committed values.
async fn committed(client: &Client, place: (&str, u32)) -> Vec<String> {
    eventually_async("all transactions to end", async || {
        end(client, place, Isolation::ReadCommitted).await
            >= end(client, place, Isolation::ReadUncommitted).await
    })
    .await;

    read(client, place, Isolation::ReadCommitted).await
}

#[tokio::test]
async fn example_runs() {
    let (_broker, client) = start(1).await;
    in_time(example::run(&client)).await.unwrap();
}
