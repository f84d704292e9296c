//! Replays a partition from a timestamp, and then deletes the older records.
//!
//! `cargo run -p raftline-client --example replay [HOST:PORT]`

use futures_util::TryStreamExt;
use raftline_client::{
    Client, ClientConfig, ConsumerConfig, NewTopic, Offset, PartitionIndex, ProducerConfig, Record,
    StartAt, Timestamp, TopicPartition,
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
    let admin = client.admin();
    admin
        .create_topic(
            &NewTopic::new("history")
                .partitions(1)
                .config("retention.ms", "-1"),
        )
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for second in 0..10 {
        producer
            .send(
                Record::to("history")
                    .value("event")
                    .timestamp(Timestamp(second * 1000)),
            )
            .await?
            .await?;
    }

    let partition = [TopicPartition::new("history", PartitionIndex(0))];

    // ANCHOR: pattern
    let from = admin
        .list_offsets(&partition, StartAt::Timestamp(Timestamp(6000)))
        .await?[0];
    let end = admin.list_offsets(&partition, StartAt::End).await?[0];
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign("history", PartitionIndex(0), StartAt::Offset(from));

    while consumer.position("history", PartitionIndex(0)) < Some(end) {
        // In a compacted topic the last offsets may have no records: then the position moves, and nothing comes.
        let Ok(event) = tokio::time::timeout(Duration::from_secs(1), consumer.next()).await else {
            continue;
        };
        let event = event?;
        println!(
            "read again: offset {}, with timestamp {}",
            event.offset, event.timestamp
        );
    }

    // ANCHOR_END: pattern

    assert_eq!(admin.delete_records(&partition[0], from).await?, Offset(6));

    consumer.seek("history", PartitionIndex(0), StartAt::Start)?;
    assert_eq!(
        consumer.map_ok(|event| event.offset).try_next().await?,
        Some(Offset(6))
    );
    assert!(
        admin
            .list_topics()
            .await?
            .iter()
            .any(|topic| topic.name == "history")
    );
    assert!(
        admin
            .describe_configs("history")
            .await?
            .iter()
            .any(|it| it.name == "retention.ms" && it.value == "-1")
    );

    Ok(client.admin().delete_topic("history").await?)
}
