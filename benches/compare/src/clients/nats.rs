//! The NATS client. It uses file-backed streams and waits for an acknowledgement of each message.

use super::{Awaiters, Topic};
use crate::clock::{self, PATIENCE};
use crate::clusters::{BROKERS, address};
use crate::load::{Due, Producer, Tally};
use anyhow::{Context as _, ensure};
use async_nats::Subject;
use async_nats::jetstream::context::{Context, PublishAckFuture};
use async_nats::jetstream::stream::{Config, StorageType};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

pub(super) fn create(topic: &Topic) -> anyhow::Result<()> {
    // A cluster without a leader does not respond at all, so use a short timeout and retry.
    let context = connect(topic, 0, Duration::from_secs(2))?;
    for partition in 0..topic.partitions {
        let name = topic.part_name(partition);
        let config = Config {
            name,
            num_replicas: BROKERS,
            storage: StorageType::File,
            ..Config::default()
        };

        clock::wait_for("the stream has a leader and all its replicas", || {
            let stream = topic
                .runtime
                .block_on(context.create_stream(config.clone()))?;
            let cluster = stream
                .cached_info()
                .cluster
                .as_ref()
                .filter(|cluster| cluster.leader.is_some());
            let followers = cluster.map_or(0, |cluster| cluster.replicas.len());
            ensure!(followers + 1 == BROKERS, "it has {followers} followers");

            Ok(())
        })?;
    }

    Ok(())
}

pub(super) fn delete(topic: &Topic) -> anyhow::Result<()> {
    let context = connect(topic, 0, PATIENCE)?;
    for partition in 0..topic.partitions {
        topic
            .runtime
            .block_on(context.delete_stream(topic.part_name(partition)))?;
    }
    Ok(())
}

pub(super) fn producer(topic: &Topic, tally: &Arc<Tally>) -> anyhow::Result<Box<dyn Producer>> {
    let contexts = (0..BROKERS)
        .map(|nth| connect(topic, nth, PATIENCE))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let route = |partition| {
        let stream = topic
            .runtime
            .block_on(contexts[0].get_stream(topic.part_name(partition)))?;
        let leader = stream
            .cached_info()
            .cluster
            .as_ref()
            .and_then(|cluster| cluster.leader.clone());
        let nth = (1..=BROKERS).position(|node| leader == Some(format!("node{node}")));

        // A stream without configured subjects uses its name as the subject.
        Ok((
            contexts[nth.context("a stream has no leader")?].clone(),
            topic.part_name(partition).into(),
        ))
    };

    Ok(Box::new(NatsProducer {
        routes: (0..topic.partitions)
            .map(route)
            .collect::<anyhow::Result<_>>()?,
        awaiters: Awaiters::new(topic, tally),
        runtime: topic.runtime.handle().clone(),
    }))
}

struct NatsProducer {
    /// For each partition, the connection to the NATS server that leads its stream, and the subject to publish to. Any
    /// other server would have to forward the record.
    routes: Vec<(Context, Subject)>,
    awaiters: Awaiters<PublishAckFuture>,
    runtime: Handle,
}

impl Producer for NatsProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let (context, subject) = &self.routes[partition as usize];
        let answer = self
            .runtime
            .block_on(context.publish(subject.clone(), value))?;
        self.awaiters.push(partition, due, answer)
    }
}

fn connect(topic: &Topic, nth: usize, timeout: Duration) -> anyhow::Result<Context> {
    topic.runtime.block_on(async {
        let options = async_nats::ConnectOptions::new().request_timeout(Some(timeout));
        let client = options.connect(address(topic.cluster.ports[nth])).await?;
        let mut context = async_nats::jetstream::new(client);
        context.set_timeout(timeout);
        Ok(context)
    })
}
