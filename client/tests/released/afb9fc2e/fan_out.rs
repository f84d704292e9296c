//! Reads the same records with two independent consumer groups, one of which subscribes by pattern.
//!
//! `cargo run -p raftline-client --example fan_out [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, GroupConsumerConfig, NewTopic, ProducerConfig, Record,
};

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
        .create_topic(&NewTopic::new("shop.orders").partitions(1))
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for number in 0..3 {
        drop(
            producer
                .send(
                    Record::to("shop.orders")
                        .key(number.to_string())
                        .value("work"),
                )
                .await?,
        );
    }

    producer.close().await?;

    // ANCHOR: pattern
    let billing = client.group_consumer("billing", ["shop.orders"], GroupConsumerConfig::default());
    let archive =
        client.group_consumer_matching("archive", r"shop\..*", GroupConsumerConfig::default());

    for (name, mut service) in [("billing", billing), ("archive", archive)] {
        for _ in 0..3 {
            let order = service.next().await?;
            println!(
                "{name} received a record from {} at offset {}",
                order.topic_partition(),
                order.offset
            );
        }
        service.close().await?;
    }

    // ANCHOR_END: pattern

    Ok(client.admin().delete_topic("shop.orders").await?)
}
