//! Runs a job queue on a share group: workers share one partition, retry failed jobs later, and give up on bad ones.
//!
//! `cargo run -p raftline-client --example job_queue [HOST:PORT]`

use futures_util::TryStreamExt;
use raftline_client::{
    Client, ClientConfig, ConsumedRecord, ConsumerConfig, NewTopic, PartitionIndex, ProducerConfig,
    QueueConsumerConfig, QueueDelivery, Record, StartAt,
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

/// Runs the example on topics that it creates and then deletes.
pub async fn run(client: &Client) -> Result<(), Failure> {
    let admin = client.admin();
    // ANCHOR: setup
    admin
        .create_topic(&NewTopic::new("emails").partitions(1))
        .await?;

    let dead_letters =
        NewTopic::new("dlq.emails").config("errors.deadletterqueue.group.enable", "true");
    admin.create_topic(&dead_letters.partitions(1)).await?;

    let configs = [
        ("share.auto.offset.reset", "earliest"),
        ("raftline.retry.backoff.ms", "100"),
        ("raftline.retry.backoff.max.ms", "60000"),
        ("errors.deadletterqueue.topic.name", "dlq.emails"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let configs = configs.map(|(name, value)| (name.into(), value.into()));
    admin
        .alter_group_configs("mailers", configs.into(), Vec::new())
        .await?;

    let producer = client.producer(ProducerConfig::default());
    for address in ["ann@example.com", "busy@example.com", "no address"] {
        drop(producer.send(Record::to("emails").value(address)).await?);
    }

    let reminder = Record::to("emails")
        .value("bob@example.com")
        .delay(Duration::from_millis(500));
    drop(producer.send(reminder).await?);
    producer.close().await?;

    // ANCHOR_END: setup

    // ANCHOR: pattern
    let config = QueueConsumerConfig::default().in_flight_max(16);
    let mut jobs = client.queue_consumer("mailers", ["emails"], config).await?;
    let work = (&mut jobs).try_for_each_concurrent(16, async |job: QueueDelivery| {
        match send_email(&job, job.delivery_count()) {
            Ok(()) => job.ack(),
            Err(MailError::ServerBusy) => job.nack(None),
            Err(MailError::InvalidAddress) => job.reject(),
        };
        Ok(())
    });

    tokio::select! {
        failed = work => failed?,
        stopped = shutdown(client) => stopped?,
    }
    jobs.close().await?;

    // ANCHOR_END: pattern

    let mut letters = client.consumer(ConsumerConfig::default());
    letters.assign("dlq.emails", PartitionIndex(0), StartAt::Start);
    assert_eq!(
        letters.next().await?.value.as_deref(),
        Some(&b"no address"[..])
    );

    println!("3 emails are sent, and 1 is a dead letter");
    admin.delete_share_group("mailers").await?;
    admin.delete_topic("dlq.emails").await?;
    Ok(admin.delete_topic("emails").await?)
}

enum MailError {
    ServerBusy,
    InvalidAddress,
}

/// Simulates a mail server, which accepts one of the addresses only at the third attempt.
fn send_email(job: &ConsumedRecord, attempt: u32) -> Result<(), MailError> {
    let address = String::from_utf8_lossy(job.value.as_deref().unwrap_or_default());
    println!("attempt {attempt} for {address}");
    match &*address {
        _ if !address.contains('@') => Err(MailError::InvalidAddress),
        "busy@example.com" if attempt < 3 => Err(MailError::ServerBusy),
        _ => Ok(()),
    }
}

/// Waits until the queue is empty. A real worker would wait for a signal instead.
async fn shutdown(client: &Client) -> Result<(), Failure> {
    while client
        .admin()
        .describe_share_group("mailers")
        .await?
        .backlog()
        != Some(0)
    {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
