"""A topic with many superseded records, on one broker of Raftline or Kafka."""

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
)
from support.harness import ServerGroup
from support.kafka_cluster import Kafka
from transfers.link_cases.sites import TIMEOUT, same
from transfers.migration_cases.clusters import class_path

TOPIC = "keys"
VALUE = b"v" * 50
SEGMENT_BYTES = 64 << 20
RECORDS_PER_FLUSH = 50_000
COMPACTING = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "segment.ms": "1000"}


def compacting_kafka() -> Kafka:
    """Starts one Kafka broker whose log cleaner runs without delay."""
    single = {"min.insync.replicas": 1, "offsets.topic.replication.factor": 1, "offsets.topic.num.partitions": 1}
    return Kafka(class_path(), size=1, settings=single | {"log.cleaner.backoff.ms": 500})


def client_config(cluster: ServerGroup) -> dict[str, object]:
    return {"bootstrap.servers": cluster.bootstrap, "log_level": 0}


def fill_twice(cluster: ServerGroup, keys: int) -> None:
    """Creates a topic that is not compacted yet, and writes each key twice."""
    cluster.create(TOPIC, segment_bytes=SEGMENT_BYTES)
    producer = Producer(client_config(cluster))

    for number in range(2 * keys):
        producer.produce(TOPIC, VALUE, f"key-{number % keys}")
        if number % RECORDS_PER_FLUSH == 0:
            producer.flush(TIMEOUT)

    producer.flush(TIMEOUT)
    same(cluster.end(TOPIC), 2 * keys)


def start_compaction(cluster: ServerGroup) -> None:
    changes = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in COMPACTING.items()]
    admin = AdminClient(client_config(cluster))
    for altered in admin.incremental_alter_configs([ConfigResource("topic", TOPIC, incremental_configs=changes)]).values():
        altered.result(TIMEOUT)


def first_offset(cluster: ServerGroup) -> int:
    """Returns the offset of the first remaining record. It first writes a record, without which Kafka closes no segment."""
    producer = Producer(client_config(cluster))
    producer.produce(TOPIC, VALUE, "last")
    same(producer.flush(TIMEOUT), 0)

    consumer = Consumer(client_config(cluster) | {"group.id": "first", "enable.auto.commit": False, "queued.min.messages": 1})
    consumer.assign([TopicPartition(TOPIC, 0, cluster.begin(TOPIC))])
    record = consumer.poll(TIMEOUT)
    consumer.close()

    assert record is not None and not record.error()
    return record.offset()
