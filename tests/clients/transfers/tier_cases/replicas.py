"""Changes of a tiered partition's leader and replicas."""

import signal

from transfers.link_cases.sites import eventually, same

from .sites import (
    COUNT,
    LOCAL_COUNT_MAX,
    TOPIC,
    proxied_site,
    record_objects,
)


def two_leaders() -> None:
    with proxied_site(3) as (site, proxy):
        site.fill()
        deposed = site.leader(TOPIC)

        def attempts() -> set[str]:
            return {path for method, path in proxy.requests if method == "PUT" and path.endswith(".batches")}

        # Both leaders upload the same records, and both uploads succeed.
        with proxy.faulty("hang"):
            proxy.requests.clear()
            site.write(range(COUNT, 2 * COUNT))
            eventually(lambda: bool(attempts()))
            site.processes[deposed].send_signal(signal.SIGSTOP)
            eventually(lambda: len(attempts()) >= 2)
        site.processes[deposed].send_signal(signal.SIGCONT)

        site.wait_until_healthy()
        site.wait_for_trim()
        assert site.json("bucket clean")["deleted_bytes"] > 0
        same(len(record_objects(proxy.store)), site.json(f"bucket verify --topic {TOPIC}")["objects"])

        site.lead_from(deposed)
        site.check(range(2 * COUNT))


def new_replica_and_witness() -> None:
    with proxied_site(3) as (site, proxy):
        site.create_tiered("-r 1")
        first = site.leader(TOPIC)
        witness = min(set(site.processes) - {first, site.controller()})
        [added] = set(site.processes) - {first, witness}
        site.write(range(COUNT))
        site.wait_for_trim()
        eventually(lambda: site.holders(COUNT - LOCAL_COUNT_MAX), set())

        # Each `bucket status` so far has made some broker read the marker.
        reads = 'raftline_bucket_requests_total{operation="get"'
        marker_reads = site.metric(reads, witness)

        # No disk has the older records, and the move needs no bucket.
        with proxy.faulty("fail"):
            site.ok(f"partition move {TOPIC}/0 --replicas {added},{first} --witness {witness}")
            eventually(lambda: site.holders(COUNT - 1), {first, added})
            same(site.holders(COUNT - LOCAL_COUNT_MAX), set())
        site.lead_from(added)
        site.check(range(COUNT))
        same(site.metric(reads, witness), marker_reads)

        # The witness commits the uploads, and the stopped replica falls behind the local start.
        site.kill(first)
        site.write(range(COUNT, 2 * COUNT))
        site.wait_for_trim()
        site.start(first)
        site.wait_until_healthy()
        site.restart_all()
        site.wait_until_healthy()
        site.lead_from(first)
        site.check(range(2 * COUNT))


def recovered_partition() -> None:
    with proxied_site(5) as (site, proxy):
        site.fill()
        site.leave_replica_behind(f"{TOPIC}/0")
        site.write(range(COUNT, 2 * COUNT))
        site.wait_for_trim()
        earlier = set(record_objects(proxy.store))

        site.recover_from_stale_replica(f"{TOPIC}/0")
        site.write(range(2 * COUNT, 3 * COUNT))
        site.wait_for_trim()
        for broker in (1, 4):
            site.lead_from(broker)
            site.check([*range(COUNT), *range(2 * COUNT, 3 * COUNT)])

        # The bucket has the only copy of the lost records.
        assert "unsafe recovery" in site.ok("bucket clean", status=10)
        assert earlier <= set(record_objects(proxy.store))


def recreated_topic() -> None:
    with proxied_site(3) as (site, _):
        site.fill()
        for broker in site.processes:
            site.lead_from(broker)
            site.check(range(COUNT))

        # Every cache has the old topic's records, and one broker misses the deletion.
        site.kill(3)
        site.ok(f"topic delete {TOPIC}")
        site.create_tiered()
        site.write(range(COUNT, 2 * COUNT))
        site.start(3)
        site.wait_for_trim()
        site.wait_until_healthy()

        site.ok("bucket clean")
        for broker in site.processes:
            site.lead_from(broker)
            site.check(range(COUNT, 2 * COUNT))
