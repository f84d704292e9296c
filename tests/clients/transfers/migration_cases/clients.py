"""Writes, reads and administers topics on either cluster with librdkafka."""

import contextlib
import time
from collections.abc import Iterable
from typing import NamedTuple

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
)
from support.harness import ServerGroup, wait_for
from support.java_programs import PATIENCE_SECONDS
from transfers.migration_cases.clusters import Source


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes]] | None
    timestamp: tuple[int, int]

    @classmethod
    def of(cls, message: Message) -> Record:
        assert not message.error(), message.error()
        return cls(message.partition(), message.offset(), message.key(), message.value(), message.headers(), message.timestamp())


def dotted(settings: dict[str, object]) -> dict[str, object]:
    return {name.replace("_", "."): value for name, value in settings.items()}


def new_producer(cluster: ServerGroup, **settings: object) -> Producer:
    """Creates a producer that sends its records when it is flushed. In a setting's name, `_` stands for a dot."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 1000, **dotted(settings)})
    if "transactional_id" in settings:
        producer.init_transactions(PATIENCE_SECONDS)
    return producer


def new_consumer(cluster: ServerGroup, group: str, **settings: object) -> contextlib.closing[Consumer]:
    defaults = {"auto.offset.reset": "error", "enable.auto.commit": False, "fetch.wait.max.ms": 50, "check.crcs": True}
    return contextlib.closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, **defaults, **dotted(settings)}))


def send(producer: Producer, topic: str, keys: Iterable[object], value: str | None = "value " * 50, partition: int = 0) -> list[int]:
    """Writes one batch with a record for each key, and returns the records' offsets."""
    reports = []
    producer.list_topics(topic, PATIENCE_SECONDS)
    for key in keys:
        headers = [("key", str(key)), ("empty", None)]
        producer.produce(topic, value, str(key), partition, headers=headers, on_delivery=lambda _, message: reports.append(message))

    assert producer.flush(PATIENCE_SECONDS) == 0
    return [Record.of(message).offset for message in reports]


def write(cluster: ServerGroup, topic: str, count: int, partition: int = 0) -> list[int]:
    return send(new_producer(cluster), topic, range(count), partition=partition)


def read(cluster: ServerGroup, topic: str, isolation: str = "read_committed") -> list[Record]:
    """Reads a whole topic, sorted by partition."""
    partitions = len(cluster.metadata()[1][topic])
    with new_consumer(cluster, "reader", isolation_level=isolation, enable_partition_eof=True) as consumer:
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
        return read_to_end(consumer, partitions)


def resume(cluster: ServerGroup, group: str, topic: str) -> list[Record]:
    """Joins a group, and reads from its committed offsets to the end. Fails if an offset is missing or invalid."""
    with new_consumer(cluster, group, enable_partition_eof=True) as consumer:
        consumer.subscribe([topic])
        return read_to_end(consumer, len(cluster.metadata()[1][topic]))


def read_to_end(consumer: Consumer, partitions: int) -> list[Record]:
    deadline = time.monotonic() + 60
    ended = set()
    records = []

    while len(ended) < partitions:
        assert time.monotonic() < deadline, f"only the partitions {ended} ended, after {len(records)} records"
        for message in consumer.consume(10_000, 0.05):
            if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
            else:
                records.append(Record.of(message))

    return sorted(records, key=lambda record: record.partition)


def commit(cluster: ServerGroup, group: str, topic: str, offsets: list[int]) -> None:
    """Commits an offset for each partition, with the group's name as its metadata."""
    wait_for("a group coordinator", lambda: (broker := cluster.coordinator(group)) and cluster.committed(broker, group, topic, [0]))
    with new_consumer(cluster, group) as consumer:
        positions = [TopicPartition(topic, partition, offset, group) for partition, offset in enumerate(offsets)]
        consumer.commit(offsets=positions, asynchronous=False)


def committed(cluster: ServerGroup, group: str, topic: str, partitions: int = 1) -> list[TopicPartition]:
    with new_consumer(cluster, group) as consumer:
        return consumer.committed([TopicPartition(topic, partition) for partition in range(partitions)], PATIENCE_SECONDS)


def results(futures: dict) -> list:
    """Waits for the outcomes of an admin request."""
    return [future.result(PATIENCE_SECONDS) for future in futures.values()]


def configs(cluster: ServerGroup, kind: str, name: str) -> dict[str, str]:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    [entries] = results(admin.describe_configs([ConfigResource(kind, name)]))
    return {name: entry.value for name, entry in entries.items()}


def configure(source: Source, kind: str, name: str, **changes: object) -> None:
    """Sets configs of a topic or a group, and waits until a broker reports them."""
    entries = [ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET) for key, value in dotted(changes).items()]
    results(source.admin.incremental_alter_configs([ConfigResource(kind, name, incremental_configs=entries)]))
    wait_for("the new configs", lambda: configs(source, kind, name).items() >= {(entry.name, entry.value) for entry in entries})


def assert_same(found: list, expected: list) -> None:
    assert expected, "nothing to compare"
    for one, other in zip(found, expected, strict=False):
        assert one == other, f"found {one} instead of {other}"
    assert len(found) == len(expected), f"found {len(found)} records instead of {len(expected)}"
