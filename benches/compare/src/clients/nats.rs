//! The NATS client. It uses file-backed streams and waits for an acknowledgement of each message.

use super::{Awaiters, Subscriber, Topic, subscriber};
use crate::clock::{self, PATIENCE, RETRY_AFTER};
use crate::clusters::{BROKERS, address};
use crate::load::{Due, Producer, Tally};
use anyhow::{Context as _, ensure};
use async_nats::Subject;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::context::{Context, PublishAckFuture};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{ClusterInfo, Config, StorageType};
use bytes::Bytes;
use futures_util::StreamExt as _;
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
    let contexts = connect_to_all(topic)?;
    let route = |partition| {
        let stream = topic
            .runtime
            .block_on(contexts[0].get_stream(topic.part_name(partition)))?;
        let nth = leader_index(stream.cached_info().cluster.as_ref())?;

        // A stream without configured subjects uses its name as the subject.
        Ok((contexts[nth].clone(), topic.part_name(partition).into()))
    };

    Ok(Box::new(NatsProducer {
        routes: (0..topic.partitions)
            .map(route)
            .collect::<anyhow::Result<_>>()?,
        awaiters: Awaiters::new(topic, tally),
        runtime: topic.runtime.handle().clone(),
        last_id: topic.conditions().is_idempotent.then(rand::random),
    }))
}

/// Starts a pull consumer without acknowledgements for each stream, and passes each message's payload to `on_value`.
pub(super) fn subscriber(
    topic: &Topic,
    on_value: impl Fn(&[u8]) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<Box<dyn Subscriber>> {
    let contexts = connect_to_all(topic)?;
    let config = pull::Config {
        ack_policy: AckPolicy::None,
        inactive_threshold: PATIENCE,
        memory_storage: true,
        num_replicas: 1,
        ..pull::Config::default()
    };

    let mut streams = Vec::new();
    for partition in 0..topic.partitions {
        let stream = topic.part_name(partition);
        streams.push(topic.runtime.block_on(async {
            let created = contexts[0]
                .create_consumer_on_stream(config.clone(), &stream)
                .await?;
            let info = created.cached_info();

            // Through any other server, the messages would cross the delayed network once more.
            let context = &contexts[leader_index(info.cluster.as_ref())?];
            let consumer: PullConsumer = context
                .get_consumer_from_stream(&info.name, &stream)
                .await?;
            anyhow::Ok(consumer.messages().await?)
        })?);
    }

    let mut messages = futures_util::stream::select_all(streams);
    let runtime = topic.runtime.handle().clone();
    subscriber::spawn(move || {
        let next = async { tokio::time::timeout(RETRY_AFTER, messages.next()).await };
        let Ok(message) = runtime.block_on(next) else {
            return Ok(0);
        };
        on_value(&message.context("the consumers ended")??.payload)?;
        Ok(1)
    })
}

struct NatsProducer {
    /// For each partition, the connection to the NATS server that leads its stream, and the subject to publish to. Any
    /// other server would have to forward the record.
    routes: Vec<(Context, Subject)>,
    awaiters: Awaiters<PublishAckFuture>,
    runtime: Handle,
    /// The id by which the stream detects a duplicate, if the producer is idempotent.
    last_id: Option<u64>,
}

impl Producer for NatsProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let mut message = PublishMessage::build().payload(value);
        if let Some(id) = &mut self.last_id {
            *id = id.wrapping_add(1);
            message = message.message_id(id.to_string());
        }

        let (context, subject) = &self.routes[partition as usize];
        let answer = self
            .runtime
            .block_on(context.send_publish(subject.clone(), message))?;
        self.awaiters.push(partition, due, answer)
    }
}

/// Returns the index of the server that leads a stream or a consumer.
fn leader_index(cluster: Option<&ClusterInfo>) -> anyhow::Result<usize> {
    let leader = cluster.and_then(|cluster| cluster.leader.clone());
    (1..=BROKERS)
        .position(|node| leader == Some(format!("node{node}")))
        .context("a stream or a consumer has no leader")
}

fn connect_to_all(topic: &Topic) -> anyhow::Result<Vec<Context>> {
    (0..BROKERS)
        .map(|nth| connect(topic, nth, PATIENCE))
        .collect()
}

fn connect(topic: &Topic, nth: usize, timeout: Duration) -> anyhow::Result<Context> {
    topic.runtime.block_on(async {
        let mut options = async_nats::ConnectOptions::new().request_timeout(Some(timeout));
        if let Some(certificates) = &topic.cluster.environment.certificates {
            options = options
                .require_tls(true)
                .add_root_certificates(certificates.ca.clone());
        }

        let client = options.connect(address(topic.cluster.ports[nth])).await?;
        let mut context = async_nats::jetstream::new(client);
        context.set_timeout(timeout);
        Ok(context)
    })
}
