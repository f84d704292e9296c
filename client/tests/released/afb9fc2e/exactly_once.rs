//! A consume-transform-produce loop that writes one invoice for each order, although its first attempt fails halfway.
//!
//! `cargo run -p raftline-client --example exactly_once [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, ConsumerConfig, GroupConsumerConfig, Isolation, NewTopic, Record,
    StartAt, TransactionConfig, TransactionError,
};
use std::time::Duration;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

const ORDERS: u64 = 10;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:9192".to_owned());
    run(&Client::connect([address], ClientConfig::default()).await?).await
}

/// Runs the example on topics that it creates and then deletes.
pub async fn run(client: &Client) -> Result<(), Failure> {
    for topic in ["purchases", "invoices"] {
        client
            .admin()
            .create_topic(&NewTopic::new(topic).partitions(1))
            .await?;
    }

    let mut shop = client
        .transactional_producer("shop", TransactionConfig::default())
        .await?;
    let transaction = shop.begin().await?;

    for number in 0..ORDERS {
        // The commit waits for every record, so the tickets are not needed.
        drop(
            transaction
                .send(Record::to("purchases").value(format!("order {number}")))
                .await?,
        );
    }

    transaction.commit().await?;

    write_invoices(client).await?;

    let mut reader = client.consumer(ConsumerConfig::default().isolation(Isolation::ReadCommitted));
    reader.assign_topic("invoices", StartAt::Start).await?;
    for number in 0..ORDERS {
        let invoice = reader.next().await?;
        assert_eq!(
            invoice.value,
            Some(format!("invoice for order {number}").into())
        );

        println!(
            "offset {}: {:?}",
            invoice.offset,
            invoice.value.unwrap_or_default()
        );
    }

    client.admin().delete_topic("purchases").await?;
    Ok(client.admin().delete_topic("invoices").await?)
}

async fn write_invoices(client: &Client) -> Result<(), Failure> {
    // If this process crashes, readers wait for the timeout, or until it restarts with the same id.
    let config = TransactionConfig::default().timeout(Duration::from_secs(10));
    let producer = client.transactional_producer("invoicing-0", config).await?;
    let mut pipeline = client.pipeline(
        producer,
        "invoicing",
        ["purchases"],
        GroupConsumerConfig::default(),
    );

    let mut has_failed = false;
    let mut is_done = false;
    while !is_done {
        let batch = pipeline.next_batch(4).await?;
        for order in batch.records() {
            let text = String::from_utf8_lossy(order.value.as_deref().unwrap_or_default());
            drop(
                batch
                    .send(Record::to("invoices").value(format!("invoice for {text}")))
                    .await?,
            );
        }

        if !std::mem::replace(&mut has_failed, true) {
            // Dropping the batch aborts its invoices. The next call returns the same orders again.
            continue;
        }

        let is_last = batch
            .records()
            .iter()
            .any(|order| order.offset.get() == ORDERS - 1);
        match batch.commit().await {
            Ok(()) => is_done = is_last,
            Err(fenced @ TransactionError::Fenced { .. }) => return Err(fenced.into()),
            Err(error) => eprintln!("continuing at the committed offsets: {error}"),
        }
    }

    Ok(pipeline.close().await?)
}
