//! NATS's own Rust client: streams in files, each publication acknowledged.

use super::{Awaiters, Topic};
use crate::clock::{self, PATIENCE};
use crate::clusters::{BROKERS, address};
use crate::load::{Due, Producer, Tally};
use anyhow::ensure;
use async_nats::Subject;
use async_nats::jetstream::context::{Context, PublishAckFuture};
use async_nats::jetstream::stream::{Config, StorageType};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

pub(super) fn create(topic: &Topic) -> anyhow::Result<()> {
    // A cluster without a leader does not answer at all, so it is asked again soon.
    let context = connect(topic, Duration::from_secs(2))?;
    for partition in 0..topic.partitions {
        let name = topic.part_name(partition);
        let config = Config { name, num_replicas: BROKERS, storage: StorageType::File, ..Config::default() };
        clock::wait_for("the stream has a leader and all its replicas", || {
            let stream = topic.runtime.block_on(context.create_stream(config.clone()))?;
            let cluster = stream.cached_info().cluster.as_ref().filter(|cluster| cluster.leader.is_some());
            let followers = cluster.map_or(0, |cluster| cluster.replicas.len());
            ensure!(followers + 1 == BROKERS, "it has {followers} followers");
            Ok(())
        })?;
    }
    Ok(())
}

pub(super) fn delete(topic: &Topic) -> anyhow::Result<()> {
    let context = connect(topic, PATIENCE)?;
    for partition in 0..topic.partitions {
        topic.runtime.block_on(context.delete_stream(topic.part_name(partition)))?;
    }
    Ok(())
}

pub(super) fn producer(topic: &Topic, tally: &Arc<Tally>) -> anyhow::Result<Box<dyn Producer>> {
    Ok(Box::new(NatsProducer {
        context: connect(topic, PATIENCE)?,
        // A stream that names no subject has its own name for one.
        subjects: (0..topic.partitions).map(|partition| topic.part_name(partition).into()).collect(),
        awaiters: Awaiters::new(topic, tally),
        runtime: topic.runtime.handle().clone(),
    }))
}

struct NatsProducer {
    context: Context,
    subjects: Vec<Subject>,
    awaiters: Awaiters<PublishAckFuture>,
    runtime: Handle,
}

impl Producer for NatsProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let subject = self.subjects[partition as usize].clone();
        let answer = self.runtime.block_on(self.context.publish(subject, value))?;
        self.awaiters.push(partition, due, answer)
    }
}

fn connect(topic: &Topic, timeout: Duration) -> anyhow::Result<Context> {
    topic.runtime.block_on(async {
        let options = async_nats::ConnectOptions::new().request_timeout(Some(timeout));
        let client = options.connect(address(topic.cluster.ports[0])).await?;
        let mut context = async_nats::jetstream::new(client);
        context.set_timeout(timeout);
        Ok(context)
    })
}
