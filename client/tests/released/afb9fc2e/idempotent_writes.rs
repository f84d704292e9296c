//! Applies each record exactly once, even if it is delivered twice, by storing its offset together with the result.
//!
//! `cargo run -p raftline-client --example idempotent_writes [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, ConsumedRecord, GroupConsumerConfig, NewTopic, Offset, ProducerConfig,
    Record, TopicPartition,
};
use std::collections::BTreeMap;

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
        .create_topic(&NewTopic::new("payments").partitions(1))
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for number in 0..10 {
        drop(
            producer
                .send(Record::to("payments").key(number.to_string()).value("work"))
                .await?,
        );
    }

    producer.close().await?;

    let mut store = Store::default();
    let mut first = client.group_consumer("ledger", ["payments"], GroupConsumerConfig::default());
    store.apply(&first.next().await?);

    // Simulate a crash: the payment is booked, but its offset is not committed.
    drop(first);

    let mut second = client.group_consumer("ledger", ["payments"], GroupConsumerConfig::default());
    let mut seen = 1;
    while seen < 11 {
        for payment in second.next_batch(500).await? {
            store.apply(&payment);
            seen += 1;
        }
    }

    second.close().await?;
    assert_eq!(store.booked, 10);
    println!("{seen} records came, and {} were booked", store.booked);
    Ok(client.admin().delete_topic("payments").await?)
}

// ANCHOR: pattern
/// An in-memory stand-in for a database.
#[derive(Default)]
struct Store {
    booked: u64,
    next: BTreeMap<TopicPartition, Offset>,
}

impl Store {
    /// Applies a payment and stores its offset, as one database transaction would.
    fn apply(&mut self, payment: &ConsumedRecord) {
        let next = self.next.entry(payment.topic_partition()).or_default();
        if payment.offset >= *next {
            self.booked += 1;
            *next = payment.offset.next();
        }
    }
}
// ANCHOR_END: pattern
