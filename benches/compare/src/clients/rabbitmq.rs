//! The RabbitMQ client. It publishes to quorum queues over AMQP 0-9-1, with publisher confirms.

use super::Topic;
use crate::clock;
use crate::clusters::BROKERS;
use crate::load::{Due, Producer, Tally};
use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{
    BasicPublishArguments, Channel, ConfirmSelectArguments, QueueDeclareArguments,
    QueueDeleteArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, Nack, Return};
use anyhow::ensure;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::runtime::Handle;

pub(super) fn create(topic: &Topic) -> anyhow::Result<()> {
    let mut arguments = FieldTable::new();
    for (name, value) in [
        ("x-queue-type", "quorum"),
        ("x-queue-leader-locator", "client-local"),
    ] {
        arguments.insert(name.try_into()?, value.into());
    }

    topic.runtime.block_on(async {
        for nth in 0..BROKERS {
            let connection = connect(topic, nth).await?;
            let channel = connection.open_channel(None).await?;
            for partition in (0..topic.partitions).skip(nth).step_by(BROKERS) {
                let mut queue =
                    QueueDeclareArguments::durable_client_named(&topic.part_name(partition));
                channel
                    .queue_declare(queue.arguments(arguments.clone()).finish())
                    .await?;
            }

            channel.close().await?;
            connection.close().await?;
        }

        anyhow::Ok(())
    })?;

    // AMQP does not report a queue's member count, and nodes that have not formed a cluster would create one replica.
    clock::wait_for("every node has a folder for every queue", || {
        for node in 1..=BROKERS {
            let folder = format!("{node}/data/node{node}@localhost/quorum/node{node}@localhost");
            let entries = std::fs::read_dir(topic.cluster.folder.join(folder))?.flatten();
            let queues = entries.filter(|entry| entry.path().is_dir()).count();
            ensure!(
                queues >= topic.partitions as usize,
                "node {node} has {queues}"
            );
        }

        Ok(())
    })
}

pub(super) fn delete(topic: &Topic) -> anyhow::Result<()> {
    topic.runtime.block_on(async {
        let connection = connect(topic, 0).await?;
        let channel = connection.open_channel(None).await?;
        for partition in 0..topic.partitions {
            channel
                .queue_delete(QueueDeleteArguments::new(&topic.part_name(partition)))
                .await?;
        }
        channel.close().await?;
        Ok(connection.close().await?)
    })
}

pub(super) fn producer(topic: &Topic, tally: &Arc<Tally>) -> anyhow::Result<Box<dyn Producer>> {
    topic.runtime.block_on(async {
        let mut connections = Vec::new();
        for nth in 0..BROKERS {
            connections.push(connect(topic, nth).await?);
        }

        let mut queues = Vec::new();
        // Publish to the node that declared the queue, which is its leader.
        for (partition, connection) in (0..topic.partitions).zip(connections.iter().cycle()) {
            let channel = connection.open_channel(None).await?;
            let confirms = Confirms {
                tally: tally.clone(),
                awaited: Arc::default(),
            };
            channel.register_callback(confirms.clone()).await?;
            channel
                .confirm_select(ConfirmSelectArguments::default())
                .await?;

            // Without `mandatory`, a message that reaches no queue would be confirmed like any other.
            let route = BasicPublishArguments::new("", &topic.part_name(partition))
                .mandatory(true)
                .finish();

            queues.push(Queue {
                channel,
                route,
                confirms,
                sent: 0,
            });
        }

        let runtime = topic.runtime.handle().clone();
        Ok(Box::new(AmqpProducer {
            connections,
            queues,
            runtime,
        }) as Box<dyn Producer>)
    })
}

async fn connect(topic: &Topic<'_>, nth: usize) -> anyhow::Result<Connection> {
    // A new node's default user, which may connect only from the loopback address.
    let arguments =
        OpenConnectionArguments::new("127.0.0.1", topic.cluster.ports[nth], "guest", "guest");
    Ok(Connection::open(&arguments).await?)
}

struct AmqpProducer {
    connections: Vec<Connection>,
    queues: Vec<Queue>,
    runtime: Handle,
}

struct Queue {
    channel: Channel,
    route: BasicPublishArguments,
    confirms: Confirms,
    /// The number of messages sent, which is also the delivery tag of the latest one.
    sent: u64,
}

impl Producer for AmqpProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let queue = &mut self.queues[partition as usize];
        queue.sent += 1;
        queue.confirms.awaited.lock().insert(queue.sent, due);
        let properties = BasicProperties::default().with_persistence(true).finish();
        Ok(self.runtime.block_on(queue.channel.basic_publish(
            properties,
            value.to_vec(),
            queue.route.clone(),
        ))?)
    }
}

impl Drop for AmqpProducer {
    fn drop(&mut self) {
        self.runtime.block_on(async {
            for queue in self.queues.drain(..) {
                let _ = queue.channel.close().await;
            }
            for connection in self.connections.drain(..) {
                let _ = connection.close().await;
            }
        });
    }
}

#[derive(Clone)]
struct Confirms {
    tally: Arc<Tally>,
    awaited: Arc<Mutex<BTreeMap<u64, Due>>>,
}

impl Confirms {
    fn settle(&self, first: u64, last: u64, outcome: Result<(), &str>) {
        for (_, due) in self.awaited.lock().extract_if(first..=last, |_, _| true) {
            self.tally.settle(due, outcome);
        }
    }
}

#[async_trait::async_trait]
impl ChannelCallback for Confirms {
    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        self.settle(
            if ack.mutiple() { 0 } else { ack.delivery_tag() },
            ack.delivery_tag(),
            Ok(()),
        );
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        self.settle(0, u64::MAX, Err("RabbitMQ refused it"));
    }

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {
        self.settle(0, u64::MAX, Err("it reached no queue"));
    }

    async fn close(&mut self, _: &Channel, close: CloseChannel) -> Result<(), Error> {
        self.settle(
            0,
            u64::MAX,
            Err(&format!("RabbitMQ closed the channel: {close}")),
        );
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, Error> {
        Ok(active)
    }
}
