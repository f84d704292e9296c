//! Processes records concurrently with at-least-once delivery: only the offsets of finished jobs are committed.
//!
//! `cargo run -p raftline-client --example worker_pool [HOST:PORT]`

use futures_util::{StreamExt, TryStreamExt};
use raftline_client::{
    Client, ClientConfig, ConsumedRecord, GroupConsumerConfig, NewTopic, Processed, ProducerConfig,
    Record,
};
use std::time::Duration;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:9192".to_owned());
    run(&Client::connect([address], ClientConfig::default()).await?).await
}

/// Runs the example on a topic that it creates and then deletes.
pub async fn run(client: &Client) -> Result<(), Failure> {
    client
        .admin()
        .create_topic(&NewTopic::new("jobs").partitions(3))
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for number in 0..100 {
        drop(
            producer
                .send(Record::to("jobs").key(number.to_string()).value("work"))
                .await?,
        );
    }

    producer.close().await?;

    // ANCHOR: pattern
    let config = GroupConsumerConfig::default().processed(Processed::WhenAcknowledged);
    let mut consumer = client.group_consumer("workers", ["jobs"], config);
    let done = &consumer.acknowledger();
    let pool = consumer
        .stream()
        .take(100)
        .err_into::<Failure>()
        .try_for_each_concurrent(16, |job| async move {
            work_on(&job).await?;
            done.acknowledge(&job);
            Ok(())
        });

    pool.await?;
    consumer.close().await?;

    // ANCHOR_END: pattern

    let group = client.admin().describe_group("workers").await?;
    assert!(
        group
            .partitions
            .iter()
            .all(|partition| partition.lag() == Some(0))
    );

    println!("100 jobs are done and committed");
    Ok(client.admin().delete_topic("jobs").await?)
}

/// Simulates work of varying length, so that jobs finish out of order.
async fn work_on(job: &ConsumedRecord) -> Result<(), Failure> {
    tokio::time::sleep(Duration::from_millis(10 - job.offset.0 % 10)).await;
    Ok(())
}
