"""Steps that several cases share. Most work on both Kafka and Raftline."""

import itertools

from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
)
from support.harness import ServerGroup
from support.kafka_wire import build_batch, produce_batch
from transfers.link_cases.sites import eventually
from transfers.migration_cases.clients import results
from transfers.tier_cases.sites import now_ms
from transfers.tier_cases.wire import list_offset

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
# Special timestamps of ListOffsets.
MAX_TIMESTAMP, EARLIEST_LOCAL = -3, -4
CANARY_NAMES = (f"canary-{number}" for number in itertools.count())


def new_admin(cluster: ServerGroup) -> AdminClient:
    return AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0, "enable.metrics.push": False})


def alter(cluster: ServerGroup, topics: list[str], configs: dict[str, object]) -> None:
    admin = new_admin(cluster)
    entries = [ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET) for name, value in configs.items()]
    results(admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries) for topic in topics]))


def create(cluster: ServerGroup, topic: str, partitions: int = 1, **configs: object) -> None:
    """Creates a topic, and waits until its leaders answer, because some old clients do not retry."""
    cluster.create(topic, partitions, **configs)
    eventually(lambda: {cluster.end(topic, partition) for partition in range(partitions)}, {0})


def append(cluster: ServerGroup, topic: str, time_ms: int, count: int = 1, partition: int = 0) -> None:
    """Writes a batch as a correct producer does: its header has the records' time."""
    batch = build_batch([b"correct"] * count, time_ms=time_ms)
    produce_batch(cluster, cluster.leader(topic, partition), topic, batch, first=partition)


def move_to_bucket(cluster: ServerGroup, topics: list[str]) -> None:
    """Makes Raftline topics tiered, and waits until their records have left the leaders' disks."""
    alter(cluster, topics, {"remote.storage.enable": "true", "local.retention.ms": 1, "remote.copy.lag.ms": 1})
    eventually(lambda: [topic for topic in topics if list_offset(cluster, topic, EARLIEST_LOCAL) < cluster.end(topic)], [])


def wait_for_retention_check(cluster: ServerGroup) -> None:
    """Waits until every broker has twice deleted an expired record. The first check may have begun before this call."""
    canary = next(CANARY_NAMES)
    partitions = range(cluster.size)
    create(cluster, canary, cluster.size, retention_ms=HOUR_MS)

    leaders = cluster.metadata()[1][canary]
    if len(set(leaders)) < cluster.size:
        for partition in partitions:
            cluster.ok(f"partition transfer {canary}/{partition} --to {partition + 1}")
        eventually(lambda: cluster.metadata()[1][canary], [partition + 1 for partition in partitions])

    for end in (1, 2):
        for partition in partitions:
            append(cluster, canary, now_ms() - DAY_MS, partition=partition)
        eventually(lambda: {cluster.begin(canary, partition) for partition in partitions}, {end})
