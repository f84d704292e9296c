"""Migrates an exactly-once Streams application and a librdkafka group under load, while brokers are killed on both sides."""

import collections
import concurrent.futures
import contextlib
import functools
import random
import threading
from collections.abc import Callable, Iterator

from confluent_kafka import (
    OFFSET_END,
    ElectionType,
    KafkaError,
    Message,
    TopicPartition,
)
from support.harness import ServerGroup, wait_for
from support.java_programs import PATIENCE_SECONDS, Program
from support.kafka_wire import batch_headers, reassign
from support.measuring import say
from transfers.migration_cases.clients import (
    Record,
    assert_same,
    committed,
    new_consumer,
    new_producer,
    read,
    resume,
)
from transfers.migration_cases.clusters import Source, Target, class_path
from transfers.migration_cases.link import NOT_HEALTHY, Link, codes

PARTITIONS = 3
STREAMS_GROUP = "word-count"
AUDIT_GROUP = "audit"


class WordWriter:
    """An idempotent producer that counts its acknowledged words in `written`."""

    def __init__(self, cluster: ServerGroup, written: collections.Counter) -> None:
        self.producer = new_producer(cluster, enable_idempotence=True, linger_ms=50, compression_type="lz4")
        self.written = written

    def write(self, count: int) -> None:
        for number in range(count):
            self.producer.produce("words", f"word{number % 100}", partition=number % PARTITIONS, on_delivery=self.count)
        self.producer.poll(0)

    def count(self, error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        self.written[message.value()] += 1

    def flush(self) -> None:
        assert self.producer.flush(PATIENCE_SECONDS) == 0


def migrate(source: Source, target: Target, scale: int, seed: int) -> None:
    source.create("words", PARTITIONS)
    source.create("counts", PARTITIONS)
    raise_epochs(source, 15 + 10 * scale)
    written = collections.Counter()
    writer = WordWriter(source, written)

    with repeating(functools.partial(writer.write, 30 * scale)), word_count(source) as application, auditing(source) as positions:
        wait_for_commits(source, application)
        link = Link.create(source, target, "word", "--topics counts")
        link.catch_up("counts")

        chance = random.Random(seed)
        for _ in range(scale):
            kill_brokers(link, application, chance)

        link.wait_for("copied group offsets", lambda: committed(target, STREAMS_GROUP, "words")[0].offset > 0)
        blockers = codes(link.run("promote --dry-run", NOT_HEALTHY)["blockers"])
        assert blockers >= {("group_active", STREAMS_GROUP), ("group_active", AUDIT_GROUP)}, blockers

    # Both applications must find these records on the target.
    writer.write(300)
    writer.flush()
    verify_and_promote(link)

    writer = WordWriter(target, written)
    writer.write(300)
    writer.flush()
    assert_epochs_are_higher(source, target)

    unread = [record for record in read(target, "words") if record.offset >= positions[record.partition]]
    assert_same(resume(target, AUDIT_GROUP, "words"), unread)
    assert_exact_counts(target, written)
    say(f"counted {written.total()} words exactly once; the group resumed with its {len(unread)} unread records")


def raise_epochs(source: Source, elections: int) -> None:
    """Moves the leaders of the input around. Each election raises a leader epoch."""
    partitions = [TopicPartition("words", partition) for partition in range(PARTITIONS)]
    for election in range(elections):
        replicas = [[(election + partition + rank) % 3 + 1 for rank in range(3)] for partition in range(PARTITIONS)]
        reassign(source, "words", replicas)
        source.admin.elect_leaders(ElectionType.PREFERRED, partitions).result(PATIENCE_SECONDS)


def kill_brokers(link: Link, application: Program, chance: random.Random) -> None:
    """Kills a leader on each side, and then the target's controller. Copying must continue without them."""
    source = link.source
    target = link.target
    source_leader = source.leader("counts", chance.randrange(PARTITIONS))
    source.kill(source_leader)

    for choose in (lambda: target.leader("counts", chance.randrange(PARTITIONS)), target.controller):
        broker = choose()
        target.kill(broker)
        say(f"killed Raftline broker {broker} while Kafka broker {source_leader} is down")
        wait_for_commits(source, application)
        link.catch_up("counts")
        target.start(broker)
        target.wait_until_healthy()

    def is_in_sync() -> bool:
        topics = source.admin.list_topics(timeout=PATIENCE_SECONDS).topics.values()
        return all(len(partition.isrs) == source.size for topic in topics for partition in topic.partitions.values())

    source.start(source_leader)
    source.wait_until_ready()
    wait_for("Kafka's replicas are in sync", is_in_sync, PATIENCE_SECONDS)
    wait_for_commits(source, application)


def wait_for_commits(source: Source, application: Program) -> None:
    """Waits until Streams has committed new records in each output partition."""
    with new_consumer(source, "reader", auto_offset_reset="latest") as consumer:
        consumer.assign([TopicPartition("counts", partition, OFFSET_END) for partition in range(PARTITIONS)])
        advanced = set()

        def have_all_advanced() -> bool:
            advanced.update(message.partition() for message in consumer.consume(10_000, 0.2) if not message.error())
            return len(advanced) == PARTITIONS

        application.wait_for("new counts", have_all_advanced)


def verify_and_promote(link: Link) -> None:
    topics = [topic["topic"] for topic in link.run("describe")["topics"]]
    assert {topic.rsplit("-", 1)[-1] for topic in topics} == {"words", "counts", "repartition", "changelog"}, topics
    for topic in topics:
        link.catch_up(topic)

    report = link.run("verify")
    assert report["equal"] and report["compared_records"] > 0, report
    say(f"verified {report['compared_records']} records")

    link.promote()
    for topic in ("words", "counts"):
        assert_same(read(link.target, topic), read(link.source, topic))


def assert_epochs_are_higher(source: Source, target: Target) -> None:
    """A client that got such an epoch with its offset would take the target's metadata for stale."""
    term = max(batch_headers(target, "words", partition)[-1].leader_epoch for partition in range(PARTITIONS))
    for group in (STREAMS_GROUP, AUDIT_GROUP):
        epochs = [position.leader_epoch for position in committed(source, group, "words", PARTITIONS)]
        assert min(epochs) > term, f"{group} committed the epochs {epochs}, and the target is in term {term}"


def assert_exact_counts(target: Target, written: collections.Counter) -> None:
    """Restarts Streams without its state directory, so it restores from the changelog. Each word's counts must be 1, 2, 3 and so on."""
    with word_count(target) as application, new_consumer(target, "reader") as consumer:
        consumer.assign([TopicPartition("counts", partition, 0) for partition in range(PARTITIONS)])
        latest = collections.Counter()

        def has_counted_all() -> bool:
            for record in map(Record.of, consumer.consume(100_000, 0.2)):
                latest[record.key] = int(record.value)
            return latest >= written

        application.wait_for("all counts", has_counted_all)

    counts = collections.Counter()
    for record in read(target, "counts"):
        counts[record.key] += 1
        assert int(record.value) == counts[record.key], f"expected the count {counts[record.key]} in {record}"
    assert counts == written, f"counted twice: {counts - written}"


@contextlib.contextmanager
def word_count(cluster: ServerGroup) -> Iterator[Program]:
    application = Program(cluster.directory, class_path(), "WordCount", [cluster.bootstrap, cluster.directory / "state"])
    try:
        yield application
        application.finish()
    finally:
        application.kill()


@contextlib.contextmanager
def auditing(source: Source) -> Iterator[dict[int, int]]:
    """Reads the words in a group, which commits when it leaves. Yields the next offset of each partition."""
    positions = {}
    settings = {"auto_offset_reset": "earliest", "enable_auto_commit": True, "auto_commit_interval_ms": 500, "fetch_wait_max_ms": 500}
    with new_consumer(source, AUDIT_GROUP, **settings) as consumer:

        def poll() -> None:
            while (message := consumer.poll(0)) is not None:
                if not message.error():
                    positions[message.partition()] = message.offset() + 1

        consumer.subscribe(["words"])
        with repeating(poll):
            yield positions


@contextlib.contextmanager
def repeating(step: Callable[[], None]) -> Iterator[None]:
    """Calls `step` about ten times a second on another thread."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(0.1):
            step()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        outcome = threads.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        outcome.result()
