//! A static group member that observes rebalances, pauses a partition, and seeks back in it.
//!
//! `cargo run -p raftline-client --example group_member [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, GroupConsumerConfig, NewTopic, Offset, PartitionIndex, ProducerConfig,
    Record, StartAt,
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
        .create_topic(&NewTopic::new("readings").partitions(1))
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for number in 0..3 {
        drop(
            producer
                .send(Record::to("readings").key(number.to_string()).value("work"))
                .await?,
        );
    }

    producer.close().await?;

    let config = GroupConsumerConfig::default()
        .instance_id("pod-0")
        .revoke_timeout(Duration::from_secs(10))
        .on_rebalance(|news| async move { println!("{:?}: {:?}", news.kind, news.partitions) });
    let mut member = client.group_consumer("dashboards", ["readings"], config.clone());
    assert_eq!(member.next().await?.offset, Offset(0));

    member.pause("readings", PartitionIndex(0))?;
    assert_eq!(member.next_within(Duration::from_millis(100)).await?, None);
    member.resume("readings", PartitionIndex(0))?;
    assert_eq!(member.next().await?.offset, Offset(1));

    member
        .seek("readings", PartitionIndex(0), StartAt::Start)
        .await?;
    member.close().await?;
    assert_eq!(
        client
            .admin()
            .group_members("dashboards")
            .await?
            .members
            .len(),
        1,
        "a static member stays in the group"
    );

    let mut restarted = client.group_consumer("dashboards", ["readings"], config);
    assert_eq!(restarted.next().await?.offset, Offset(0));
    restarted.close().await?;
    Ok(client.admin().delete_topic("readings").await?)
}
