"""Every reader sees one log across both tiers."""

import base64
import contextlib
import socket
import struct

from support.kafka_wire import BATCH_HEADER, FETCH, BatchHeader

from transfers.link_cases.sites import TIMEOUT, Link, Site, eventually, same

from .sites import (
    CONFIGS,
    COUNT,
    LOCAL_COUNT_MAX,
    SEGMENT_BYTES,
    TOPIC,
    check_values,
    now_ms,
    proxied_site,
    value,
)
from .wire import FETCH_VERSION, end_of_epoch, fetch, fetch_body, list_offset


def every_reader() -> None:
    with proxied_site(3) as (site, _), Site() as copy:
        site.fill()
        eventually(lambda: site.holders(COUNT // 2), set())
        site.restart_all()
        site.check(range(COUNT))
        site.check(range(77, COUNT), 77)
        assert "deleted old records" not in site.log(1).read_text()
        check_values(site.values("--group billing"), range(COUNT))

        # Two of the consoles must ask the leader.
        for _ in site.processes:
            site.http.append(site.http.pop(0))
            for view in ("records?from=offset&number=7", "messages?ranges=0:7:10"):
                rows = site.registry(f"/console/api/{view}&name={TOPIC}")["rows"]
                same([(row["offset"], base64.b64decode(row["value"]).decode()[:50]) for row in rows[:3]], [(number, value(number)[:50]) for number in (7, 8, 9)])

        site.ok("share alter workers -c share.auto.offset.reset=earliest")
        check_values(sorted(site.values("--share workers")), range(COUNT))

        link = Link(site, copy)
        link.wait_for_copy(TOPIC)
        link.verify(COUNT)


def offset_queries() -> None:
    base_time = now_ms() - 3_600_000

    with proxied_site() as (site, proxy):
        site.create_tiered()
        same([list_offset(site, TOPIC, query) for query in (-4, -5)], [0, -1])

        # The greatest timestamp and the end of the first leader epoch both move to the bucket.
        site.write(range(500), base_time=base_time)
        epoch = BatchHeader(*BATCH_HEADER.unpack_from(fetch(site, {TOPIC: 499})[TOPIC].batches)).leader_epoch
        site.restart_all()
        site.write(range(500, COUNT), base_time=base_time - COUNT)
        site.wait_for_trim()

        same([list_offset(site, TOPIC, query) for query in (-1, -2, -3)], [COUNT, 0, 499])
        same([list_offset(site, TOPIC, base_time + number) for number in (-COUNT, 0, 333, 499, 500)], [0, 0, 333, 499, -1])
        same(end_of_epoch(site, TOPIC, epoch), 500)
        check_values(site.values(f"--from @{base_time + 333}"), range(333, COUNT))

        with proxy.faulty("fail"):
            site.write([COUNT], base_time=base_time)
            same([list_offset(site, TOPIC, query) for query in (-1, -5, -6, base_time + 500)], [COUNT + 1, COUNT - 1, COUNT, COUNT])
            eventually(lambda: list_offset(site, TOPIC, -4) == site.uploads()["local_start_offset"])

        site.ok(f"topic delete-records {TOPIC} --before 100 --yes")
        site.restart_all()
        same([list_offset(site, TOPIC, query) for query in (-2, base_time)], [100, 100])
        site.check(range(100, COUNT + 1), 100)


def abort_across_tiers() -> None:
    with proxied_site(3) as (site, _):
        site.create_tiered()
        aborting = site.open_transaction(TOPIC, "aborted")
        committing = site.open_transaction(TOPIC, value(0))
        site.write(range(1, COUNT))
        site.wait_for_upload()
        same(site.uploads()["local_start_offset"], 0)
        same(site.values(), [])

        # The next leader must learn from the manifest that the transactions are open.
        site.start(site.kill_leader())
        aborting.produce(TOPIC, "aborted", partition=0)
        same(aborting.flush(TIMEOUT), 0)
        aborting.abort_transaction(TIMEOUT)
        committing.commit_transaction(TIMEOUT)
        site.wait_for_trim()
        eventually(lambda: site.holders(1), set())
        site.check(range(COUNT))

        site.restart_all()
        site.check(range(COUNT))
        site.check([COUNT - 1], COUNT)
        same(site.values("").count("aborted"), 2)

        site.ok("share alter workers -c share.auto.offset.reset=earliest -c share.isolation.level=read_committed")
        check_values(sorted(site.values("--share workers")), range(COUNT))


def gaps() -> None:
    # Compaction leaves 20 of each 100 records, and the last one. Each remaining batch then fills an object.
    kept = [number for number in range(COUNT) if number % 100 < 20] + [COUNT - 1]
    keys = {number: str(number if number in kept else COUNT - 1) for number in range(COUNT)}

    with proxied_site() as (site, _):
        site.create(TOPIC, cleanup_policy="compact", segment_bytes=SEGMENT_BYTES, min_cleanable_dirty_ratio=0, max_compaction_lag_ms=100)
        site.write(range(COUNT), keys=keys)
        eventually(lambda: len(site.values()), len(kept))

        site.alter(cleanup_policy="delete")
        site.alter(**CONFIGS | {"segment.bytes": 4096})
        later = range(COUNT, COUNT + LOCAL_COUNT_MAX)
        site.write(later)
        site.wait_for_trim()

        site.restart_all()
        for offset in (0, 20, 150, COUNT - 30):
            site.check([number for number in (*kept, *later) if number >= offset], offset)


def byte_limit() -> None:
    limit = 40_000

    with proxied_site() as (site, _):
        site.fill()
        site.create("local")
        site.write(range(100), "local")

        def sizes(offsets: dict[str, int]) -> list[int]:
            fetched = fetch(site, offsets, limit)
            same({part.error for part in fetched.values()}, {0})
            found = [len(part.batches) for part in fetched.values()]
            totals.append(sum(found))
            return found

        totals: list[int] = []
        sizes({TOPIC: 0, "local": 0})
        sizes({"local": 0, TOPIC: 300})
        eventually(lambda: all(sizes({"local": 99, TOPIC: 600})))
        eventually(lambda: sizes({TOPIC: 0, "local": 0})[0] > 0)
        assert max(totals) <= limit, totals

        # A batch above the limit is still returned, alone.
        parts = fetch(site, {TOPIC: 0, "local": 0}, 1).values()
        batches = b"".join(part.batches for part in parts)
        same(len(batches), BatchHeader(*BATCH_HEADER.unpack_from(batches)).size)


def stalled_consumers() -> None:
    """Consumers that request more than the cache holds, and then stop reading, must not block another one."""
    count = 88 << 10
    memory_bytes = 128 << 20

    with proxied_site(**{"bucket-memory-bytes": str(memory_bytes)}) as (site, _), contextlib.ExitStack() as sockets:
        site.create_tiered(segment_bytes=4 << 20, local_retention_bytes=4 << 20, remote_copy_lag_ms=2000)
        site.write(range(count), batch_bytes=512 << 10)
        site.wait_for_trim(count // 5)

        for first in range(0, count * 3 // 4, 2048):
            connection = sockets.enter_context(site.connect(1))
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            request = struct.pack(">hhih", FETCH, FETCH_VERSION, 7, -1) + fetch_body({TOPIC: first}, 8 << 20)
            connection.sendall((struct.pack(">i", len(request)) + request) * 16)

        blocks = '_bytes{budget="blocks"}'
        eventually(lambda: site.metric(f"raftline_bucket_memory_used{blocks}") > 0.8 * site.metric(f"raftline_bucket_memory_max{blocks}"))

        site.write([count])
        site.wait_for_upload()
        site.check(range(count + 1))
        assert "failed to read records" not in site.log(1).read_text(), site.tail(1)
        assert site.metric("raftline_bucket_memory_used_bytes") <= memory_bytes
