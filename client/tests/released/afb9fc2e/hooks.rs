//! Configures a producer with a custom partitioner, a compression level and an interceptor.
//!
//! `cargo run -p raftline-client --example hooks [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, Compression, ConsumerConfig, NewTopic, PartitionIndex, ProducerConfig,
    ProducerInterceptor, Record, StartAt,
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
        .create_topic(&NewTopic::new("tickets").partitions(4))
        .await?;

    let urgent_last = |record: &Record, partitions: u32| {
        (record.key.as_deref() == Some(b"urgent")).then_some(PartitionIndex(partitions - 1))
    };
    let config = ProducerConfig::default()
        .partitioner(urgent_last)
        .compression(Compression::Zstd)
        .compression_level(19)
        .interceptor(ServiceHeader);

    client
        .producer(config)
        .send(Record::to("tickets").key("urgent").value("help"))
        .await?
        .await?;

    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign_topic("tickets", StartAt::Start).await?;
    let ticket = consumer.next().await?;
    assert_eq!(
        (ticket.partition, ticket.headers.len()),
        (PartitionIndex(3), 1)
    );

    println!("{ticket:?}");
    Ok(client.admin().delete_topic("tickets").await?)
}

struct ServiceHeader;

impl ProducerInterceptor for ServiceHeader {
    fn on_send(&self, record: &mut Record) {
        record.headers.push(raftline_client::Header {
            name: "service".into(),
            value: Some("desk".into()),
        });
    }
}
