//! Raftline's own client, with its defaults.

use super::{Awaiters, Topic};
use crate::clock::PATIENCE;
use crate::clusters::address;
use crate::load::{Due, Producer, Tally};
use anyhow::Context as _;
use bytes::Bytes;
use raftline_client::PartitionIndex;
use raftline_client::{
    Client, ClientConfig, ConsumerConfig, ProducerConfig, Record, StartAt, Ticket,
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
    let _context = topic.runtime.enter();
    Ok(Box::new(NativeProducer {
        producer: client.producer(ProducerConfig::default()),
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

fn connect(topic: &Topic) -> anyhow::Result<Client> {
    let ports = topic
        .cluster
        .native_ports
        .context("only Raftline has the native API")?;
    Ok(topic
        .runtime
        .block_on(Client::connect(ports.map(address), ClientConfig::default()))?)
}
