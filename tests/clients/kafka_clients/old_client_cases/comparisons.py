"""Writes the same records to Kafka and to Raftline with one old client, and compares what becomes of them."""

import itertools
from concurrent.futures import ThreadPoolExecutor

from support.harness import ServerGroup
from support.kafka_wire import batch_headers
from transfers.link_cases.sites import eventually, same
from transfers.migration_cases.batch_forms import CODEC_BITS, CODECS
from transfers.migration_cases.clients import read
from transfers.tier_cases.sites import now_ms
from transfers.tier_cases.wire import list_offset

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

# Neither the first nor the last record of a batch is its oldest or newest.
TIME_DELTAS_MS = (20, 0, 40, 10, 30)
VALUE = "compressible" * 8


class Comparison:
    """A topic for each codec, on both clusters. In a shared segment, one codec's correct time would protect the others."""

    def __init__(self, kafka: ServerGroup, raftline: ServerGroup, writer: Writer, name: str) -> None:
        self.kafka = kafka
        self.raftline = raftline
        self.writer = writer
        self.codecs = {f"{name}-{codec}": codec for codec in CODECS}
        self.topics = list(self.codecs)
        self.clusters = (kafka, raftline)
        self.logs = list(itertools.product(self.clusters, self.topics))
        self.times: set[int] = set()

    def create(self, **configs: object) -> None:
        for cluster, topic in self.logs:
            create(cluster, topic, **configs)

    def alter(self, configs: dict[str, object]) -> None:
        for cluster in self.clusters:
            alter(cluster, self.topics, configs)

    def write(self, records: list[Record]) -> None:
        self.times |= {record.time_ms for record in records}
        for cluster, topic in self.logs:
            self.writer(cluster, topic, self.codecs[topic], records)

    def write_with_another_producer(self, base_ms: int) -> None:
        """Writes 12 records. The newest is the old client's."""
        for time_ms in (base_ms, base_ms + 200):
            self.times.add(time_ms)
            for cluster, topic in self.logs:
                append(cluster, topic, time_ms)
            self.write(batch("abcde", time_ms + 100))

    def wait_for_retention_check(self) -> None:
        for cluster in self.clusters:
            wait_for_retention_check(cluster)

    def wait_for_expiry(self, up_to: int) -> None:
        eventually(lambda: [(cluster, topic) for cluster, topic in self.logs if cluster.begin(topic) < up_to], [])

    def compare(self, offsets: range | list[int]) -> None:
        """Checks that Kafka has these offsets in the intended codec, and that Raftline gives Kafka's answers."""
        with ThreadPoolExecutor(len(self.logs)) as pool:
            observations = {log: pool.submit(self.observe, *log) for log in self.logs}

        for topic, codec in self.codecs.items():
            expected = observations[self.kafka, topic].result()
            same(expected["offsets"], list(offsets))
            assert codec in expected["codecs"], f"{topic} has the codecs {expected['codecs']}"

            for name, found in observations[self.raftline, topic].result().items():
                assert found == expected[name], f"{topic}, {name}: Kafka has {expected[name]}, but Raftline has {found}"

    def observe(self, cluster: ServerGroup, topic: str) -> dict[str, object]:
        # The reader fails on a batch with a wrong CRC.
        records = read(cluster, topic)
        headers = [header for header in batch_headers(cluster, topic) if header.record_count]
        times = sorted(self.times | {time_ms + 1 for time_ms in self.times})

        return {
            "offsets": [record.offset for record in records],
            "records": records,
            "offsets by time": [list_offset(cluster, topic, time_ms) for time_ms in times],
            "offset of the maximum timestamp": list_offset(cluster, topic, MAX_TIMESTAMP),
            "maximum timestamps of the batches": [header.max_timestamp for header in headers],
            "codecs": [CODECS[header.attributes & CODEC_BITS] for header in headers],
        }


def batch(keys: str, base_ms: int) -> list[Record]:
    return [Record(key, VALUE, base_ms + delta) for key, delta in zip(keys, TIME_DELTAS_MS, strict=True)]


def own_clock(both: Comparison) -> None:
    """The application sets no timestamps, so the two clusters get different ones."""
    both.create(retention_ms=7 * DAY_MS)
    began_ms = now_ms()
    both.write([Record(str(key), VALUE, 0) for key in range(100)])
    both.wait_for_retention_check()

    for cluster, topic in both.logs:
        times = [record.timestamp[1] for record in read(cluster, topic)]
        same(len(times), 100)
        same(max(header.max_timestamp for header in batch_headers(cluster, topic)), max(times))
        same(list_offset(cluster, topic, began_ms), 0)


def retention(both: Comparison) -> None:
    """The young batch starts a new segment, because `segment.ms` is measured by record timestamps."""
    both.create(segment_ms=HOUR_MS)
    both.write(batch("abcde", now_ms() - DAY_MS))
    both.write(batch("abcde", now_ms() - 20 * MINUTE_MS))

    both.alter({"retention.ms": HOUR_MS})
    both.wait_for_expiry(5)
    both.wait_for_retention_check()
    both.compare(range(5, 10))

    both.alter({"retention.ms": 10 * MINUTE_MS})
    both.wait_for_expiry(10)


def compaction(both: Comparison) -> None:
    """The first batch loses its first and its newest record. The last batch closes Kafka's segment."""
    both.create(cleanup_policy="compact", min_cleanable_dirty_ratio=0, max_compaction_lag_ms=10 * MINUTE_MS)
    base_ms = now_ms() - HOUR_MS
    both.write(batch("abcde", base_ms))
    both.write(batch("acfgf", base_ms + 100))
    both.write(batch("vwxyz", now_ms()))

    kept = [1, 3, 4, 5, 6, *range(8, 15)]
    eventually(lambda: {sum(header.record_count for header in batch_headers(*log)) for log in both.logs}, {len(kept)})
    both.compare(kept)


def time_lookups(both: Comparison) -> None:
    both.create()
    base_ms = now_ms() - MINUTE_MS
    both.write(batch("abcde", base_ms))
    both.compare(range(5))

    both.write_with_another_producer(base_ms + 100)
    both.compare(range(17))


def tiering(both: Comparison) -> None:
    """Kafka has no built-in remote storage, so its topics stay on disk."""
    both.create()
    base_ms = now_ms() - 20 * MINUTE_MS
    both.write(batch("abcde", base_ms))
    move_to_bucket(both.raftline, both.topics)

    # Without uploads in between, both producers' batches share the next object.
    alter(both.raftline, both.topics, {"local.retention.ms": -2, "remote.copy.lag.ms": HOUR_MS})
    both.write_with_another_producer(base_ms + 100)
    move_to_bucket(both.raftline, both.topics)

    both.alter({"retention.ms": HOUR_MS})
    both.wait_for_retention_check()
    both.compare(range(17))

    both.alter({"retention.ms": 10 * MINUTE_MS})
    both.wait_for_expiry(17)


CASES = [own_clock, retention, compaction, time_lookups, tiering]
