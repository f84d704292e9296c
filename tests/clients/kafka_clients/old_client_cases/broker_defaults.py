"""Runs a configuration tool on brokers whose options change the defaults of topics."""

import warnings
from collections.abc import Callable

from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
)
from support.harness import ServerGroup
from transfers.link_cases.sites import eventually, same
from transfers.migration_cases.clients import read, results
from transfers.tier_cases.sites import now_ms

from .topics import DAY_MS, append, create, new_admin, wait_for_retention_check

# The topic config, Kafka's broker config, Raftline's option, and their value.
DEFAULTS = [
    ("retention.ms", "log.retention.ms", "default-retention-ms", -1),
    ("retention.bytes", "log.retention.bytes", "default-retention-bytes", 1 << 30),
    ("segment.bytes", "log.segment.bytes", "default-segment-bytes", 8 << 20),
    ("max.message.bytes", "message.max.bytes", "default-max-message-bytes", 2 << 20),
]
KAFKA_SETTINGS = {name: value for _, name, _, value in DEFAULTS}
RAFTLINE_FLAGS = {name: value for _, _, name, value in DEFAULTS}
# The configs that the tool's file names.
DECLARED = {"cleanup.policy": "delete"}


def remove_undeclared(clusters: list[ServerGroup], remove: Callable[[AdminClient, str], None]) -> None:
    """Removes the topic-level configs that a file does not name, as Ansible and Terraform do."""
    expected = {name: (str(value), ConfigSource.STATIC_BROKER_CONFIG) for name, _, _, value in DEFAULTS}

    for cluster in clusters:
        admin = new_admin(cluster)
        inheriting = f"{remove.__name__}-inheriting"
        overriding = f"{remove.__name__}-overriding"
        create(cluster, inheriting, **DECLARED, delete_retention_ms=DAY_MS)
        create(cluster, overriding, **DECLARED, retention_ms=365 * DAY_MS)
        reports = [describe(admin, inheriting)]

        for topic in (inheriting, overriding):
            append(cluster, topic, now_ms() - 30 * DAY_MS, count=100)
            append(cluster, topic, now_ms())
            remove(admin, topic)
            eventually(lambda admin=admin, topic=topic: undeclared(admin, topic), [])

            wait_for_retention_check(cluster)
            same(len(read(cluster, topic)), 101)
            reports.append(describe(admin, topic))

        for report in reports:
            same({name: report[name] for name in expected}, expected)


def alter_configs(admin: AdminClient, topic: str) -> None:
    assert undeclared(admin, topic), "the tool would change nothing"
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        results(admin.alter_configs([ConfigResource("topic", topic, set_config=DECLARED)]))


def incremental_alter_configs(admin: AdminClient, topic: str) -> None:
    entries = [ConfigEntry(name, None, incremental_operation=AlterConfigOpType.DELETE) for name in undeclared(admin, topic)]
    results(admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=entries)]))


def undeclared(admin: AdminClient, topic: str) -> list[str]:
    return [name for name, (_, source) in describe(admin, topic).items() if source == ConfigSource.DYNAMIC_TOPIC_CONFIG and name not in DECLARED]


def describe(admin: AdminClient, topic: str) -> dict[str, tuple[str, ConfigSource]]:
    [entries] = results(admin.describe_configs([ConfigResource("topic", topic)]))
    return {name: (entry.value, ConfigSource(entry.source)) for name, entry in entries.items()}
