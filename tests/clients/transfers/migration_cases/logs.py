"""Cases for source logs that start late, have gaps, or no longer continue their copies."""

from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic
from support.harness import wait_for
from support.kafka_wire import batch_headers
from transfers.migration_cases.clients import (
    assert_same,
    configure,
    new_producer,
    read,
    results,
    write,
)
from transfers.migration_cases.clusters import Source, Target
from transfers.migration_cases.link import NOT_HEALTHY, Link, codes


def start_inside_a_batch(source: Source, target: Target) -> None:
    topic = "trimmed"
    source.create(topic)
    for _ in range(3):
        write(source, topic, 100)
    results(source.admin.delete_records([TopicPartition(topic, 0, 150)]))
    assert batch_headers(source, topic)[0].base_offset < 150

    link = Link.create(source, target, topic, "--follow-deletions")
    link.catch_up(topic)
    link.wait_for("log start at 150", lambda: target.begin(topic) == 150)
    link.assert_copied(topic)

    results(source.admin.delete_records([TopicPartition(topic, 0, 250)]))
    link.wait_for("log start at 250", lambda: target.begin(topic) == 250)
    link.assert_copied(topic)
    link.promote()


def large_offsets(source: Source, target: Target) -> None:
    """Kafka continues a log at the offset in the name of its last segment file, even if that file is empty."""
    offsets = {"large-start": 10**12, "large-gap": 5 << 20}
    for topic in offsets:
        source.create(topic)
        write(source, topic, 10)

    source.kill(1)
    for file in (source.data_dir(1) / "large-start-0").glob("0*"):
        file.unlink()
    for topic, offset in offsets.items():
        (source.data_dir(1) / f"{topic}-0" / f"{offset:020}.log").touch()
    source.start(1)
    source.wait_until_ready()

    for topic, offset in offsets.items():
        assert write(source, topic, 10)[0] == offset

    link = Link.create(source, target, "large")
    for topic in offsets:
        link.assert_copied(topic)
    link.promote()
    target.restart_all()

    for topic, offset in offsets.items():
        assert_same(read(target, topic), read(source, topic))
        assert target.begin(topic) == source.begin(topic)
        assert write(target, topic, 1) == [offset + 10]


def old_format(source: Source, target: Target) -> None:
    topic = "legacy"
    source.create(topic, message_format_version="0.10.2-IV0")
    producer = new_producer(source)
    for number in range(20):
        producer.produce(topic, str(number))
    assert producer.flush(60) == 0

    report = target.json(f"link check --source {source.bootstrap} --topics {topic}")
    assert ("old_message_format", topic) in codes(report["problems"]), report

    configure(source, "topic", topic, message_format_version="2.8-IV1")
    link = Link.create(source, target, topic)
    status = link.wait_for_stop(topic, "invalid_batch")
    assert status["can_accept_gap"] and status["copied_end"] == 0, status

    assert write(source, topic, 10)[0] == 20
    assert link.run("resume --accept-gap")["accepted_gaps"] == [{"topic": topic, "partition": 0, "offset": 0}]
    link.catch_up(topic)
    assert_same(read(target, topic), read(source, topic)[20:])
    link.promote()


def recreated_topic(source: Source, target: Target) -> None:
    topic = "recreated"
    source.create(topic)
    write(source, topic, 10)
    link = Link.create(source, target, topic)
    link.catch_up(topic)
    original = read(source, topic)

    results(source.admin.delete_topics([topic]))
    wait_for("the deletion", lambda: topic not in source.metadata()[1])
    source.create(topic)
    write(source, topic, 10)
    write(source, topic, 10)

    link.wait_for_stop(topic, "topic_recreated")
    assert_same(read(target, topic), original)
    copy_again(link, topic)


def unclean_election(source: Source, target: Target) -> None:
    """The new leader's log grows beyond the copy while the link is paused, so only the leader epochs show the loss."""
    topic = "unclean"
    config = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
    results(source.admin.create_topics([NewTopic(topic, 1, replica_assignment=[[1, 2]], config=config)]))
    wait_for("the topic", lambda: all(topic in source.metadata(broker)[1] for broker in source.processes))
    write(source, topic, 10)
    link = Link.create(source, target, topic)

    source.kill(2)
    write(source, topic, 10)
    link.catch_up(topic)
    original = read(source, topic)
    link.pause(topic)

    source.kill(1)
    source.start(2)
    wait_for("the unclean election", lambda: source.metadata(3)[1][topic] == [2], 180)
    assert write(source, topic, 10)[0] == 10
    write(source, topic, 10)

    link.run("resume")
    assert not link.wait_for_stop(topic, "diverged")["can_accept_gap"]
    assert_same(read(target, topic), original)
    # Ten records differ, and the source's last ten are not copied.
    assert link.run("verify", NOT_HEALTHY)["difference_count"] == 11
    copy_again(link, topic)


def copy_again(link: Link, topic: str) -> None:
    assert link.run("promote --dry-run", NOT_HEALTHY)["state"] == "blocked"
    link.target.json(f"topic delete {topic} --yes")
    link.assert_copied(topic)
    link.promote()
