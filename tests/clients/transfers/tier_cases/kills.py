"""Unmodified consumers read the bucket's records while brokers and MinIO are killed."""

import concurrent.futures
import itertools
import subprocess
from collections.abc import Iterator

from support.java import CONSUMER, Java
from support.object_stores import MinIO

from transfers.link_cases.sites import TIMEOUT, eventually, same

from .sites import TOPIC, VALUE_BYTES, TieredSite, check_values, polled_values

# Each round reads this many records, which is much more than the consumers prefetch.
ROUND_COUNT = 4096
FETCH_BYTES = 128 << 10


def consumers(scale: int) -> None:
    rounds = 3 * scale
    count = rounds * ROUND_COUNT

    with MinIO() as store, TieredSite(store.flags() | {"backup-interval-ms": "5000"}, 3) as site:
        site.create_tiered(local_retention_bytes=count * VALUE_BYTES // 10, segment_bytes=256 << 10)
        for first in range(0, count, ROUND_COUNT):
            site.write(range(first, first + ROUND_COUNT), batch_bytes=FETCH_BYTES)
        site.wait_for_trim(count // 7)
        eventually(lambda: site.holders(count * 3 // 4), set())

        command = Java(site).command(CONSUMER, "--topic", TOPIC, "--partition", 0, "--offset", 0, "--timeout-ms", TIMEOUT * 1000)
        for setting in ("auto.offset.reset=none", "enable.auto.commit=false", "enable.metrics.push=false", f"max.partition.fetch.bytes={FETCH_BYTES}"):
            command += ["--command-property", setting]
        prefetch = {"max.partition.fetch.bytes": FETCH_BYTES, "queued.min.messages": 100, "fetch.queue.backoff.ms": 10}

        with (
            (site.directory / "java.log").open("w") as log,
            subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as java,
            site.consumer(**prefetch) as librdkafka,
        ):
            try:
                streams = [map(str.strip, java.stdout), polled_values(librdkafka)]
                for stream in streams:
                    read(stream, range(1))

                # Each round also appends a record. The last one reads on to the end.
                for number in range(rounds):
                    site.write([count + number])
                    end = count + rounds if number == rounds - 1 else (number + 1) * ROUND_COUNT
                    read_through_kills(site, store, streams, range(max(number * ROUND_COUNT, 1), end))
            finally:
                java.kill()

        same(site.json("bucket verify")["damaged"], [])


def read(stream: Iterator[str], numbers: range) -> None:
    check_values(list(itertools.islice(stream, len(numbers))), numbers)


def read_through_kills(site: TieredSite, store: MinIO, streams: list[Iterator[str]], numbers: range) -> None:
    """Kills MinIO and the leader. MinIO returns only after the new leader has failed to download a needed record."""
    failures = 'raftline_bucket_errors_total{operation="get"}'
    earlier = {broker: site.metric(failures, broker) for broker in site.processes}
    is_remote = site.uploads()["local_start_offset"] > numbers.start + ROUND_COUNT // 2

    store.kill()
    killed = site.kill_leader()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        reads = [threads.submit(read, stream, numbers) for stream in streams]
        if is_remote:
            eventually(lambda: any(site.metric(failures, broker) > earlier[broker] for broker in site.processes))

        store.start()
        site.start(killed)
        for finished in reads:
            finished.result()
    site.wait_until_healthy()
