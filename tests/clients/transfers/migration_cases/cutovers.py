"""Cases for promotion and failover."""

import shlex

from confluent_kafka.admin import NewPartitions
from support.harness import blocks
from support.kafka_wire import build_batch, new_producer_id, produce_batch
from transfers.migration_cases.clients import (
    assert_same,
    commit,
    committed,
    configs,
    new_producer,
    read,
    results,
    resume,
    send,
    write,
)
from transfers.migration_cases.clusters import Source, Target
from transfers.migration_cases.link import NOT_HEALTHY, Link, codes


def documented_commands(source: Source, target: Target) -> None:
    for topic in ("orders", "orders-eu", "other"):
        source.create(topic)
        write(source, topic, 100)
    commit(source, "billing", "orders", [40])

    link = Link(source, target, "old")
    script = "".join(blocks("docs/migration.md")).replace("kafka1:9092", source.bootstrap)
    for program, *arguments in filter(None, map(shlex.split, script.splitlines())):
        assert program == "raftline", program
        target.do(" ".join(arguments))

        # The page tells its reader to repeat this command until the lag is gone.
        if "describe" in arguments:
            link.catch_up("orders")
            link.catch_up("orders-eu")

    assert_same(resume(target, "billing", "orders"), read(source, "orders")[40:])
    assert write(target, "orders-eu", 1) == [100]
    assert "other" not in target.metadata()[1]
    assert "old" not in [found["link"] for found in target.json("link list")]


def plain_migration(source: Source, target: Target) -> None:
    """The link also follows a new partition and a new topic, and copies the broker's default retention."""
    source.create("plain")
    write(source, "plain", 100)
    assert target.json(f"link check --source {source.bootstrap} --topics plain")["ready"]
    link = Link.create(source, target, "plain")
    link.catch_up("plain")

    results(source.admin.create_partitions([NewPartitions("plain", 2)]))
    source.create("plain-new", message_timestamp_type="LogAppendTime")
    write(source, "plain", 50, partition=1)
    write(source, "plain-new", 10)
    link.assert_copied("plain")
    link.assert_copied("plain-new")

    commit(source, "plain", "plain", [70, 0])
    link.promote()

    assert_same(resume(target, "plain", "plain"), read(source, "plain")[70:])
    assert committed(target, "plain", "plain")[0].metadata == "plain"
    assert configs(target, "topic", "plain")["retention.ms"] == configs(source, "topic", "plain")["retention.ms"]
    assert write(target, "plain", 1) == [100]


def same_producer_id(source: Source, target: Target) -> None:
    """Kafka accepts any producer id, so the source gets batches with an id that the target has issued."""
    topic = "twins"
    producer_id = new_producer_id(target)

    def produce(cluster: Source | Target, value: bytes, sequence: int) -> int:
        return produce_batch(cluster, cluster.leader(topic), topic, build_batch([value], producer_id, sequence))

    source.create(topic)
    write(source, topic, 1)
    assert [produce(source, b"old", sequence) for sequence in range(3)] == [1, 2, 3]
    Link.create(source, target, topic).promote()

    assert [produce(target, b"new", sequence) for sequence in range(3)] == [4, 5, 6]
    assert produce(target, b"new", 2) == 6, "a real duplicate was stored"
    assert [record.value for record in read(target, topic)[1:]] == [b"old"] * 3 + [b"new"] * 3


def open_transaction(source: Source, target: Target) -> None:
    topic = "unfinished"
    source.create(topic)
    producer = new_producer(source, transactional_id=topic, transaction_timeout_ms=600_000)
    producer.begin_transaction()
    send(producer, topic, ["committed"])
    producer.commit_transaction()
    producer.begin_transaction()
    send(producer, topic, ["open"])
    send(new_producer(source), topic, ["plain"])

    link = Link.create(source, target, topic)
    link.catch_up(topic)
    assert [record.key for record in read(target, topic)] == [b"committed"]
    assert codes(link.run("promote --dry-run", NOT_HEALTHY)["blockers"]) == {("open_transaction", f"{topic}/0")}

    assert link.run("failover --yes")["aborted_transactions"] == [{"topic": topic, "partition": 0, "count": 1}]
    producer.commit_transaction()

    successor = new_producer(target, transactional_id=topic)
    successor.begin_transaction()
    send(successor, topic, ["local"])
    successor.commit_transaction()
    link.wait_for("local commit", lambda: [record.key for record in read(target, topic)] == [b"committed", b"plain", b"local"])
    link.run("delete")
