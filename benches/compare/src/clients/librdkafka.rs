//! librdkafka, with the same settings for Raftline and for Kafka.

use super::{Subscriber, Topic, subscriber};
use crate::clock::{self, PATIENCE, RETRY_AFTER};
use crate::clusters::{BROKERS, Cluster, address};
use crate::conditions::Conditions;
use crate::load::{Due, Load, Producer, Tally};
use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message as _, Offset, TopicPartitionList};
use std::fs;
use std::iter::Cycle;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Returns the version that the linked library reports.
pub fn version() -> String {
    format!("librdkafka {}", rdkafka::util::get_rdkafka_version().1)
}

/// Returns librdkafka's producer settings for the workload `load` under the cluster's conditions. All other settings
/// keep their defaults.
pub fn producer_config(cluster: &Cluster, load: Load) -> ClientConfig {
    let conditions = cluster.environment.conditions;
    let mut config = with_load(config(cluster), load);
    config.set("enable.idempotence", conditions.is_idempotent.to_string());
    if let Some(codec) = conditions.compression {
        config.set("compression.type", codec.name());
    }
    config
}

/// Returns the producer settings for the fake brokers on `ports`, which support no conditions.
pub fn sink_producer_config(ports: [u16; BROKERS], load: Load) -> ClientConfig {
    with_load(plaintext_config(ports), load)
}

fn with_load(mut config: ClientConfig, load: Load) -> ClientConfig {
    config
        .set("acks", "all")
        .set("linger.ms", load.linger_ms.to_string())
        .set("batch.size", BATCH_BYTES.to_string());

    // librdkafka sends each batch in a request of its own, and by default allows a million in flight.
    if load.is_unbatched {
        config.set("batch.num.messages", "1");
    } else {
        config.set("max.in.flight", IN_FLIGHT.to_string());
    }

    // The load's window already bounds the queue.
    config.set("queue.buffering.max.messages", "0");
    config
}

pub(super) fn settings(load: Load, conditions: Conditions) -> String {
    let requests = match load.is_unbatched {
        true => "one record a request, no limit on requests in flight".into(),
        false => format!("batch ≤ {BATCH_BYTES} B, {IN_FLIGHT} requests in flight"),
    };
    let idempotence = match conditions.is_idempotent {
        true => "idempotent",
        false => "not idempotent",
    };

    format!(
        "librdkafka: linger {} ms, {requests}, {idempotence}",
        load.linger_ms
    )
}

/// Creates a producer with its own polling thread, which passes delivery reports to `tally`.
pub fn producer(
    config: &ClientConfig,
    topic: &str,
    tally: &Arc<Tally>,
) -> anyhow::Result<Box<dyn Producer>> {
    keyed_producer(config, topic, None, tally)
}

/// Does the same as [`producer`]. If `keys` is given, the records have that many keys in rotation.
pub fn keyed_producer(
    config: &ClientConfig,
    topic: &str,
    keys: Option<u32>,
    tally: &Arc<Tally>,
) -> anyhow::Result<Box<dyn Producer>> {
    let producer: Arc<BaseProducer<_>> =
        Arc::new(config.create_with_context(Reports(tally.clone()))?);
    let is_closed = Arc::new(AtomicBool::new(false));
    let shared = (producer.clone(), is_closed.clone());
    let poller = thread::Builder::new()
        .name("reports".into())
        .spawn(move || {
            let (producer, is_closed) = shared;
            while !is_closed.load(Ordering::Relaxed) {
                producer.poll(POLL);
            }
        })?;

    Ok(Box::new(KafkaProducer {
        producer,
        topic: topic.into(),
        keys: keys.map(|keys| (0..keys).cycle()),
        is_closed,
        poller: Some(poller),
    }))
}

struct KafkaProducer {
    producer: Arc<BaseProducer<Reports>>,
    topic: String,
    keys: Option<Cycle<Range<u32>>>,
    is_closed: Arc<AtomicBool>,
    poller: Option<JoinHandle<()>>,
}

impl Producer for KafkaProducer {
    fn send(&mut self, partition: u32, value: Bytes, due: Due) -> anyhow::Result<()> {
        let key = self
            .keys
            .as_mut()
            .and_then(Iterator::next)
            .map(u32::to_be_bytes);
        let mut record = BaseRecord::<[u8], [u8], usize>::with_opaque_to(&self.topic, due.0)
            .partition(partition.cast_signed())
            .payload(&value[..]);
        if let Some(key) = &key {
            record = record.key(key);
        }

        Ok(self.producer.send(record).map_err(|(error, _)| error)?)
    }
}

impl Drop for KafkaProducer {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let _ = self.poller.take().map(JoinHandle::join);
    }
}

struct Reports(Arc<Tally>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due: usize) {
        self.0
            .settle(Due(due), result.as_ref().map_err(|(error, _)| error));
    }
}

/// Returns a function that reads the topic's first `records` records on each call.
pub fn reader(
    topic: &Topic,
    records: u32,
) -> anyhow::Result<Box<dyn FnMut() -> anyhow::Result<()>>> {
    let mut config = consumer_config(topic);
    // With the defaults, a full queue or the end of a partition delays the next fetch by half a second or more.
    config
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "50");

    let consumer: BaseConsumer = config.create()?;
    let beginning = beginning(topic)?;

    Ok(Box::new(move || {
        consumer.assign(&beginning)?;
        for read in 0..records {
            consumer
                .poll(PATIENCE)
                .with_context(|| format!("nothing came after {read} of {records} records"))??;
        }
        Ok(())
    }))
}

/// Starts a consumer that passes each record's value to `on_value`.
pub fn subscriber(
    topic: &Topic,
    on_value: impl Fn(&[u8]) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<Box<dyn Subscriber>> {
    let consumer: BaseConsumer = consumer_config(topic).create()?;
    consumer.assign(&beginning(topic)?)?;

    subscriber::spawn(move || {
        let Some(record) = poll(&consumer) else {
            return Ok(0);
        };
        on_value(record?.payload().unwrap_or_default())?;
        Ok(1)
    })
}

/// Reads the first partition from its oldest record to its current end with a new consumer, which then commits its offset.
/// Returns the number of records. The partition must not be empty.
pub fn read_first_partition(topic: &Topic) -> anyhow::Result<u64> {
    let consumer: BaseConsumer = consumer_config(topic)
        .set("enable.auto.commit", "true")
        .set("auto.offset.reset", "earliest")
        .create()?;
    let end = clock::wait_for("the partition has a leader", || {
        Ok(consumer.fetch_watermarks(&topic.name, 0, ASK)?.1)
    })?;

    let mut start = TopicPartitionList::new();
    start.add_partition_offset(&topic.name, 0, Offset::Beginning)?;
    consumer.assign(&start)?;

    let deadline = clock::now() + PATIENCE;
    let mut records = 0;
    while clock::now() < deadline {
        if let Some(record) = poll(&consumer) {
            records += 1;
            if record?.offset() + 1 >= end {
                return Ok(records);
            }
        }
    }

    bail!(
        "topic {} was not read to its end within {PATIENCE:?}",
        topic.name
    )
}

/// Waits briefly for a record. A lost connection is not an error, because librdkafka reconnects.
fn poll(consumer: &BaseConsumer) -> Option<Result<BorrowedMessage<'_>, KafkaError>> {
    use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure};

    match consumer.poll(RETRY_AFTER)? {
        Err(KafkaError::MessageConsumption(BrokerTransportFailure | AllBrokersDown)) => None,
        result => Some(result),
    }
}

fn consumer_config(topic: &Topic) -> ClientConfig {
    let mut config = config(topic.cluster);
    // The consumer joins no group, but librdkafka requires a group id to assign partitions.
    config
        .set("group.id", "compare")
        .set("enable.auto.commit", "false")
        .set("check.crcs", "true");
    config
}

fn beginning(topic: &Topic) -> anyhow::Result<TopicPartitionList> {
    let mut offsets = TopicPartitionList::new();
    for partition in 0..topic.partitions {
        offsets.add_partition_offset(&topic.name, partition.cast_signed(), Offset::Offset(0))?;
    }
    Ok(offsets)
}

/// Creates the topic with `configs`, and waits until all replicas are in sync.
pub fn create(topic: &Topic, configs: &[(&str, &str)]) -> anyhow::Result<()> {
    let admin = admin(topic)?;
    clock::wait_for("all brokers are known", || {
        let known = admin.inner().fetch_metadata(None, ASK)?.brokers().len();
        ensure!(known == BROKERS, "{known} are");
        Ok(())
    })?;

    let replication = TopicReplication::Fixed(BROKERS.try_into()?);
    let mut new = NewTopic::new(&topic.name, topic.partitions.cast_signed(), replication);
    for (name, value) in configs {
        new = new.set(name, value);
    }

    for result in topic
        .runtime
        .block_on(admin.create_topics([&new], &patient()))?
    {
        result.map_err(|(name, code)| anyhow!("topic {name} cannot be made: {code}"))?;
    }

    clock::wait_for(
        "every partition has a leader and all its replicas in sync",
        || {
            let metadata = admin.inner().fetch_metadata(Some(&topic.name), ASK)?;
            let partitions = metadata
                .topics()
                .iter()
                .flat_map(|topic| topic.partitions());
            let ready = partitions
                .filter(|one| one.leader() >= 0 && one.isr().len() == BROKERS)
                .count();
            ensure!(
                ready == topic.partitions as usize,
                "{ready} of {} have",
                topic.partitions
            );

            Ok(())
        },
    )
}

pub(super) fn delete(topic: &Topic) -> anyhow::Result<()> {
    for result in topic
        .runtime
        .block_on(admin(topic)?.delete_topics(&[&topic.name], &patient()))?
    {
        result.map_err(|(name, code)| anyhow!("topic {name} cannot be deleted: {code}"))?;
    }

    if topic.cluster.kind.is_raftline() {
        return clock::wait_for("Raftline has freed the topic's files", || {
            let mut allowed = LEFT_BYTES_MAX;
            let mut groups =
                (1..=BROKERS).map(|node| topic.cluster.folder.join(format!("{node}/groups")));
            groups.try_for_each(|folder| count_against(&mut allowed, &folder))
        });
    }

    // Kafka responds first and deletes the files later, after a moment of apparent idleness.
    let prefix = format!("{}-", topic.name);
    clock::wait_for("Kafka has deleted the topic's files", || {
        for node in 1..=BROKERS {
            for entry in fs::read_dir(topic.cluster.folder.join(node.to_string()))? {
                let name = entry?.file_name();
                ensure!(
                    !name.to_string_lossy().starts_with(&prefix),
                    "{name:?} is still there"
                );
            }
        }

        Ok(())
    })
}

/// Subtracts the disk usage of the partition logs and not yet freed deleted files under `folder` from `allowed`. Fails
/// if the usage exceeds `allowed`.
fn count_against(allowed: &mut u64, folder: &Path) -> anyhow::Result<()> {
    for entry in fs::read_dir(folder)?
        .flatten()
        .filter(|entry| entry.file_name() != COORDINATOR)
    {
        let facts = entry.metadata()?;
        *allowed = allowed
            .checked_sub(facts.blocks() * 512)
            .context("much is left")?;
        if facts.is_dir() {
            count_against(allowed, &entry.path())?;
        }
    }

    Ok(())
}

pub(super) fn admin(topic: &Topic) -> anyhow::Result<AdminClient<DefaultClientContext>> {
    let mut config = config(topic.cluster);
    Ok(config
        .set("socket.timeout.ms", PATIENCE.as_millis().to_string())
        .create()?)
}

fn patient() -> AdminOptions {
    AdminOptions::new()
        .request_timeout(Some(PATIENCE))
        .operation_timeout(Some(PATIENCE))
}

fn config(cluster: &Cluster) -> ClientConfig {
    let mut config = plaintext_config(cluster.ports);
    if let Some(certificates) = &cluster.environment.certificates {
        config
            .set("security.protocol", "ssl")
            .set("ssl.ca.location", certificates.ca.to_string_lossy());
    }
    config
}

fn plaintext_config(ports: [u16; BROKERS]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", ports.map(address).join(","))
        .set("socket.nagle.disable", "true");
    config
}

/// The disk usage, summed over all brokers, that may remain after a topic is deleted. Raftline frees disk space
/// gradually, so the benchmark waits until usage falls to this level before the next measurement. The level is not
/// zero, because the write-ahead journals keep some data until their next checkpoint.
const LEFT_BYTES_MAX: u64 = 192 << 20;
/// The name of the directory that holds Raftline's metadata log.
const COORDINATOR: &str = "0";
/// The timeout of one request to a running broker.
pub(super) const ASK: Duration = Duration::from_secs(20);
/// The maximum number of requests in flight per broker connection.
const IN_FLIGHT: u32 = 5;
/// The default `batch.size` of librdkafka.
const BATCH_BYTES: u32 = 1_000_000;
/// The timeout of one librdkafka poll. Delivery reports arrive without waiting for it. It is long because the `rdkafka`
/// crate may busy-wait during a poll's last millisecond.
const POLL: Duration = Duration::from_millis(400);
