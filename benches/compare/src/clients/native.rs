//! Raftline's own client, with its defaults.

use super::{Awaiters, Subscriber, Topic, subscriber};
use crate::clock::{PATIENCE, RETRY_AFTER};
use crate::clusters::address;
use crate::conditions::Codec;
use crate::load::{Due, Producer, Tally};
use anyhow::Context as _;
use bytes::Bytes;
use raftline_client::PartitionIndex;
use raftline_client::{
    Client, ClientConfig, Compression, ConsumerConfig, ProducerConfig, Record, StartAt, Ticket,
    TlsConfig,
};
use std::sync::Arc;
use tokio::runtime::Handle;

pub(super) fn settings() -> String {
    let ProducerConfig {
        linger,
        batch_bytes,
        in_flight_batches,
        in_flight_bytes,
        ..
    } = ProducerConfig::default();
    let linger = linger.as_millis();

    format!(
        "raftline-client: linger {linger} ms, batch ≤ {batch_bytes} B, {in_flight_batches} batches in flight a \
         partition and {in_flight_bytes} B in all, idempotent"
    )
}

pub(super) fn producer(topic: &Topic, tally: &Arc<Tally>) -> anyhow::Result<Box<dyn Producer>> {
    let client = connect(topic)?;
    let config = match topic.conditions().compression {
        Some(Codec::Lz4) => ProducerConfig::default().compression(Compression::Lz4),
        Some(Codec::Zstd) => ProducerConfig::default().compression(Compression::Zstd),
        None => ProducerConfig::default(),
    };

    let _context = topic.runtime.enter();
    Ok(Box::new(NativeProducer {
        producer: client.producer(config),
        topic: topic.name.as_str().into(),
        awaiters: Awaiters::new(topic, tally),
        runtime: topic.runtime.handle().clone(),
    }))
}

struct NativeProducer {
    producer: raftline_client::Producer,
    topic: Arc<str>,
    awaiters: Awaiters<Ticket>,
    runtime: Handle,
}

impl Producer for NativeProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let record = Record::to(self.topic.clone())
            .partition(PartitionIndex(partition))
            .value(value);
        let ticket = self.runtime.block_on(self.producer.send(record))?;
        self.awaiters.push(partition, due, ticket)
    }
}

/// Returns a function that reads the topic's first `records` records on each call.
pub fn reader(
    topic: &Topic,
    records: u32,
) -> anyhow::Result<Box<dyn FnMut() -> anyhow::Result<()>>> {
    let client = connect(topic)?;
    let runtime = topic.runtime.handle().clone();
    let name = topic.name.clone();
    let partitions = topic.partitions;

    Ok(Box::new(move || {
        let _context = runtime.enter();
        let mut consumer = client.consumer(ConsumerConfig::default());
        for partition in 0..partitions {
            consumer.assign(name.as_str(), PartitionIndex(partition), StartAt::Start);
        }

        let read = async {
            for _ in 0..records {
                consumer.next().await?;
            }
            Ok(())
        };
        runtime
            .block_on(tokio::time::timeout(PATIENCE, read))
            .context("the records did not all come")?
    }))
}

/// Starts a consumer that passes each record's value to `on_value`.
pub fn subscriber(
    topic: &Topic,
    on_value: impl Fn(&[u8]) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<Box<dyn Subscriber>> {
    let client = connect(topic)?;
    let runtime = topic.runtime.handle().clone();
    let _context = topic.runtime.enter();

    let mut consumer = client.consumer(ConsumerConfig::default());
    for partition in 0..topic.partitions {
        consumer.assign(
            topic.name.as_str(),
            PartitionIndex(partition),
            StartAt::Start,
        );
    }

    subscriber::spawn(move || {
        let next = async { tokio::time::timeout(RETRY_AFTER, consumer.next()).await };
        let Ok(record) = runtime.block_on(next) else {
            return Ok(0);
        };
        on_value(&record?.value.unwrap_or_default())?;
        Ok(1)
    })
}

fn connect(topic: &Topic) -> anyhow::Result<Client> {
    let ports = topic
        .cluster
        .native_ports
        .context("only Raftline has the native API")?;

    let mut config = ClientConfig::default();
    if let Some(certificates) = &topic.cluster.environment.certificates {
        config = config.tls(TlsConfig::from_files(Some(&certificates.ca), None)?);
    }

    Ok(topic
        .runtime
        .block_on(Client::connect(ports.map(address), config))?)
}
