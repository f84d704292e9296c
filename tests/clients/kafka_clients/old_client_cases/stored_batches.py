"""Batches without a maximum timestamp that the broker must not rewrite, because a link has copied them."""

from support.harness import ServerGroup
from support.kafka_wire import batch_headers
from transfers.link_cases.sites import Link, Site, eventually, same
from transfers.migration_cases.clients import assert_same, read

from .topics import HOUR_MS, alter, append, create, wait_for_retention_check


def link(kafka: ServerGroup, raftline: Site) -> None:
    topic = "untimed"
    create(kafka, topic, retention_ms=HOUR_MS)
    append(kafka, topic, -1, count=100)
    copy = Link(kafka, raftline, f"--topics {topic}")
    copy.wait_for_copy(topic)

    for cluster in (kafka, raftline):
        wait_for_retention_check(cluster)
    copy.verify(100)
    assert_same(read(raftline, topic), read(kafka, topic))
    same([header.crc for header in batch_headers(raftline, topic)], [header.crc for header in batch_headers(kafka, topic)])

    raftline.ok("link promote dr")
    wait_for_retention_check(raftline)
    same(raftline.begin(topic), 0)

    # The records age from their arrival.
    for cluster in (kafka, raftline):
        alter(cluster, [topic], {"retention.ms": 1000})
    eventually(lambda: (kafka.begin(topic), raftline.begin(topic)), (100, 100))
