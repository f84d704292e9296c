"""Batches without a maximum timestamp that the broker must not rewrite: a link's copies, and an earlier release's data."""

import hashlib
import os

from harness import TARGET, Cluster
from kafka_wire import batch_headers
from link_cases.releases import MixedSite
from link_cases.sites import BROKER, Link, Site, eventually, same
from migration.batch_forms import CODECS
from migration.clients import assert_same, read
from tier_cases.sites import now_ms
from tier_cases.wire import list_offset

from .comparisons import TIME_DELTAS_MS
from .producers import Record, Writer
from .topics import (
    DAY_MS,
    HOUR_MS,
    MAX_TIMESTAMP,
    MINUTE_MS,
    alter,
    append,
    create,
    move_to_bucket,
    wait_for_retention_check,
)

OLD_CLI = TARGET / "releases/afb9fc2e/debug/raftline"
PLACES = ["active", "sealed", "bucket"]
# A sealed segment gets a footer from 256 KiB on.
SEGMENT_BYTES = 400 << 10
FOOTER_MAGIC = b"RFT1"


class UncorrectingSite(MixedSite):
    """Brokers that start with the last release that stored Sarama's batch headers as they arrived."""

    old_cli = OLD_CLI

    def diagnosis(self) -> str:
        return self.cli("cluster health").stdout


def link(kafka: Cluster, raftline: Site) -> None:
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


def upgrade(sarama: Writer, flags: dict[str, object], place: str) -> None:
    """Upgrades brokers that have Sarama's batches in the active segment, in sealed segments, or only in the bucket."""
    assert OLD_CLI.exists(), f"{OLD_CLI} is missing; `just long old_clients` builds it"
    site = UncorrectingSite(3)
    site.flags |= flags

    with site:
        topics = store_batches(site, sarama, place)
        stored = {topic: (batch_headers(site, topic), read(site, topic)) for topic in topics}

        site.binary = BROKER
        site.restart_all()
        site.wait_until_healthy()
        alter(site, topics, {"retention.ms": HOUR_MS})
        wait_for_retention_check(site)
        trimmed = [topic for topic in topics if site.begin(topic) > 0]
        assert not trimmed, f"retention deleted young records of {trimmed}"

        for topic, (headers, records) in stored.items():
            same(batch_headers(site, topic), headers)
            assert_same(read(site, topic), records)
            check_lookups(site, topic, [record.timestamp[1] for record in records])

        alter(site, topics, {"retention.ms": 1000})
        eventually(lambda: [topic for topic in topics if site.begin(topic) < site.end(topic)], [])
        same(site.complaints(), [])


def store_batches(site: Site, sarama: Writer, place: str) -> list[str]:
    """Writes two topics per codec. In the mixed one, the only time in a batch header is a day old."""
    batch_count, random_bytes = (12, 8000) if place == "sealed" else (2, 50)
    base_ms = now_ms() - MINUTE_MS
    topics = []

    for codec in CODECS:
        for kind in ("plain", "mixed"):
            topic = f"{kind}-{codec}"
            topics.append(topic)
            create(site, topic, retention_ms=-1, segment_bytes=SEGMENT_BYTES)
            if kind == "mixed":
                append(site, topic, base_ms - DAY_MS)

            for number in range(batch_count):
                times = [base_ms + 100 * number + delta for delta in TIME_DELTAS_MS]
                records = [Record("key", hashlib.shake_128(b"%d" % time_ms).hexdigest(random_bytes), time_ms) for time_ms in times]
                sarama(site, topic, codec, records)
            same(batch_headers(site, topic)[-1].max_timestamp, -1)

    if place == "sealed":
        eventually(lambda: count_logs_with_footers(site), site.size * len(topics))
    if place == "bucket":
        move_to_bucket(site, topics)
    return topics


def count_logs_with_footers(site: Site) -> int:
    logs = set()
    for path in site.directory.glob("broker-*/groups/*/*.segment"):
        with path.open("rb") as segment:
            segment.seek(-len(FOOTER_MAGIC), os.SEEK_END)
            if segment.read() == FOOTER_MAGIC:
                logs.add(path.parent)
    return len(logs)


def check_lookups(site: Site, topic: str, times: list[int]) -> None:
    """Looks up every record's time. `times` starts at offset 0."""
    expected = {wanted: next(offset for offset, time_ms in enumerate(times) if time_ms >= wanted) for wanted in times}
    expected |= {max(times) + 1: -1, MAX_TIMESTAMP: times.index(max(times))}

    for wanted, offset in expected.items():
        found = list_offset(site, topic, wanted)
        assert found == offset, f"{topic}: the look-up of {wanted} returned offset {found} instead of {offset}"
