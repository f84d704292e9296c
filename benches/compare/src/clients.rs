//! A common interface to each system's client, to create a topic, produce to it and delete it.

mod batches;
mod connection;
mod fixed;
mod java;
pub mod librdkafka;
pub mod native;
mod nats;
mod probe;
mod rabbitmq;
mod sink;
mod subscriber;
mod tiers;
mod wire;

pub use connection::Connection;
pub use fixed::FixedProducer;
pub use java::JavaClient;
pub use probe::write_to_every_partition;
pub use sink::Sink;
pub use subscriber::Subscriber;
pub use tiers::records_only_in_bucket;

use crate::cases::PARTITIONS;
use crate::clusters::Cluster;
use crate::conditions::Conditions;
use crate::load::{Due, Load, Pace, Producer, Tally};
use crate::systems::{ClusterKind, System};
use crate::values;
use bytes::Bytes;
use std::cell::RefCell;
use std::fmt::Display;
use std::sync::Arc;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

/// A topic with three replicas. NATS and RabbitMQ use a stream or a queue for each partition.
pub struct Topic<'a> {
    pub system: System,
    pub cluster: &'a Cluster,
    pub runtime: &'a Runtime,
    pub name: String,
    pub partitions: u32,
    /// The number of records that each earlier turn wrote. Only the scenario `consumer-cost` needs and fills it.
    pub earlier_turns: RefCell<Vec<u64>>,
}

impl<'a> Topic<'a> {
    /// Describes a topic, without creating it.
    pub fn new(
        system: System,
        cluster: &'a Cluster,
        runtime: &'a Runtime,
        name: &str,
        partitions: u32,
    ) -> Self {
        Self {
            system,
            cluster,
            runtime,
            name: name.into(),
            partitions,
            earlier_turns: RefCell::default(),
        }
    }

    pub fn conditions(&self) -> Conditions {
        self.cluster.environment.conditions
    }

    /// Returns new values for a [`crate::load::Sender`].
    pub fn values(&self) -> Bytes {
        values::pool(self.conditions().compression)
    }

    /// Creates the topic, and waits until all replicas exist.
    pub fn create(&self) -> anyhow::Result<()> {
        match self.cluster.kind {
            ClusterKind::Raftline if self.system == System::RaftlineMemory => {
                librdkafka::create(self, &[("raftline.durability", "memory")])
            }
            ClusterKind::Kafka if self.system == System::KafkaFlush => {
                librdkafka::create(self, &[("flush.messages", "1")])
            }
            ClusterKind::Raftline | ClusterKind::Baseline | ClusterKind::Kafka => {
                librdkafka::create(self, &[])
            }
            ClusterKind::Nats | ClusterKind::NatsSync => nats::create(self),
            ClusterKind::Rabbitmq => rabbitmq::create(self),
        }
    }

    pub fn delete(&self) -> anyhow::Result<()> {
        match self.cluster.kind {
            ClusterKind::Raftline | ClusterKind::Baseline | ClusterKind::Kafka => {
                librdkafka::delete(self)
            }
            ClusterKind::Nats | ClusterKind::NatsSync => nats::delete(self),
            ClusterKind::Rabbitmq => rabbitmq::delete(self),
        }
    }

    pub fn producer(&self, load: Load, tally: &Arc<Tally>) -> anyhow::Result<Box<dyn Producer>> {
        match self.cluster.kind {
            ClusterKind::Raftline if self.system == System::RaftlineNative => {
                native::producer(self, tally)
            }
            ClusterKind::Raftline | ClusterKind::Baseline | ClusterKind::Kafka => {
                librdkafka::producer(
                    &librdkafka::producer_config(self.cluster, load),
                    &self.name,
                    tally,
                )
            }
            ClusterKind::Nats | ClusterKind::NatsSync => nats::producer(self, tally),
            ClusterKind::Rabbitmq => rabbitmq::producer(self, tally),
        }
    }

    /// Starts a consumer that passes each record's value to `on_value`.
    pub fn subscriber(
        &self,
        on_value: impl Fn(&[u8]) -> anyhow::Result<()> + Send + 'static,
    ) -> anyhow::Result<Box<dyn Subscriber>> {
        if self.system.uses_librdkafka() {
            librdkafka::subscriber(self, on_value)
        } else if self.system == System::RaftlineNative {
            native::subscriber(self, on_value)
        } else {
            nats::subscriber(self, on_value)
        }
    }

    /// Returns the mean records per stored batch, or `None` if the system's client does not batch.
    pub fn records_a_batch(&self) -> anyhow::Result<Option<f64>> {
        match self.cluster.kind {
            ClusterKind::Raftline | ClusterKind::Baseline | ClusterKind::Kafka => {
                batches::records_a_batch(self).map(Some)
            }
            ClusterKind::Nats | ClusterKind::NatsSync | ClusterKind::Rabbitmq => Ok(None),
        }
    }

    /// Returns the name of the stream or queue that represents `partition`.
    fn part_name(&self, partition: u32) -> String {
        format!("{}-{partition}", self.name)
    }
}

/// Returns the maximum number of records in flight.
pub fn window(system: System, load: Load) -> usize {
    match system {
        _ if load.pace == Pace::OneAtATime => 1,
        // These systems send one request per record, so a larger window would only fill their buffers.
        System::Nats | System::NatsSync | System::Rabbitmq => 4096,
        // Two seconds of load. A system that is further behind would need minutes for a longer queue.
        _ if load.is_unbatched => 4096,
        // The size of librdkafka's default queue. With 10,000 partitions it limits a batch to 10 records.
        _ if load.partitions > PARTITIONS => 100_000,
        _ => 30_000,
    }
}

/// Describes the client's linger, batch and in-flight settings for the report.
pub fn settings(system: System, load: Load, conditions: Conditions) -> String {
    let own = match system {
        System::Raftline
        | System::RaftlineMemory
        | System::Kafka
        | System::KafkaFlush
        | System::Baseline
        | System::ClientAlone => librdkafka::settings(load, conditions),
        System::RaftlineNative => native::settings(),
        System::RaftlineJava | System::KafkaJava => java::settings(load),
        System::Nats | System::NatsSync if conditions.is_idempotent => {
            "async-nats: no linger, no batches, sent to the leader, deduplicated by Nats-Msg-Id"
                .into()
        }
        System::Nats | System::NatsSync => {
            "async-nats: no linger, no batches, sent to the leader".into()
        }
        System::Rabbitmq => {
            "amqprs: no linger, no batches, persistent, confirms, a channel a queue, at its leader"
                .into()
        }
    };

    format!("{own}; records under way ≤ {}", window(system, load))
}

/// The channels to one task per partition, which awaits that partition's acknowledgements in order. With separate
/// tasks, a slow partition does not inflate the latency measured for other partitions.
struct Awaiters<A>(Vec<UnboundedSender<(Due, A)>>);

impl<A, T, E> Awaiters<A>
where
    A: IntoFuture<Output = Result<T, E>, IntoFuture: Send> + Send + 'static,
    E: Display,
{
    fn new(topic: &Topic, tally: &Arc<Tally>) -> Self {
        let spawn = |_| {
            // The load's window bounds this channel.
            let (sender, mut answers) = unbounded_channel::<(Due, A)>();
            let tally = tally.clone();
            topic.runtime.spawn(async move {
                while let Some((due, answer)) = answers.recv().await {
                    tally.settle(due, answer.await);
                }
            });
            sender
        };

        Self((0..topic.partitions).map(spawn).collect())
    }

    fn push(&self, partition: u32, due: Due, answer: A) -> anyhow::Result<()> {
        let pushed = self.0[partition as usize].send((due, answer));
        pushed.map_err(|_| {
            anyhow::anyhow!("the task that awaits the answers of partition {partition} is gone")
        })
    }
}
