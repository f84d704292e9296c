"""Promotion, failover and reversal."""

import concurrent.futures
import subprocess

from .proxy import (
    LIST_OFFSETS,
    OFFSET_FETCH,
    ProxiedSite,
    as_partial,
    in_batch,
    unchanged,
)
from .sites import FOUND_ERROR, TIMEOUT, Link, Site, codes, eventually, same


def lagging_output() -> None:
    with ProxiedSite() as east, Site() as west:
        east.ok("topic create input output")
        east.produce("input", "a", "b", "c")
        east.produce("output", "result-a")
        east.commit("job", "input", 1)
        link = Link(east, west)
        eventually(lambda: west.offsets("job"), ["input,0,1"])

        east.rewrite_response = in_batch(b"result-b", as_partial)
        east.produce("output", "result-b")
        east.commit("job", "input", 2)

        # The link reads the new offset, and then has a whole interval in which it could wrongly commit it.
        reads = east.request_counts[OFFSET_FETCH]
        link.pause()
        west.ok("link resume dr")
        eventually(lambda: east.request_counts[OFFSET_FETCH] > reads)
        link.wait_for_metadata()
        link.wait_for_metadata()

        same(link.describe()["lag"], 1)
        west.ok("link failover dr --yes")
        same(west.records("output"), ["0:result-a"])
        same(west.ok("consume input --group job --until-end").split(), ["b", "c"])


def dead_source() -> None:
    with Site() as east, Site(3) as west:
        east.ok("topic create orders")
        east.open_transaction("orders", "open")
        east.produce("orders", "a")
        link = Link(east, west)
        link.wait_for_copy("orders")
        same(west.records("orders"), [])
        same(codes(west.json("link promote dr --dry-run", FOUND_ERROR)["blockers"]), {("open_transaction", "orders/0")})

        east.kill(1)
        eventually(lambda: link.partition("orders")["state"], "retrying")
        west.refuses("link promote dr --wait 0", "still read-only")
        west.refuses("link failover dr", "--yes")

        report = west.json("link failover dr --yes")
        same(report["aborted_transactions"], [{"topic": "orders", "partition": 0, "count": 1}])
        same(report["topics"][0]["end_offsets"], [2])
        west.open_transaction("orders", "local").commit_transaction(TIMEOUT)
        eventually(lambda: west.records("orders"), ["1:a", "3:local"])


def interrupted_promotion() -> None:
    partitions = range(6)
    with ProxiedSite() as east, Site(3) as west, concurrent.futures.ThreadPoolExecutor() as background:
        east.ok(f"topic create orders -p {len(partitions)}")
        link = Link(east, west)
        for partition in partitions:
            east.produce("orders", "a", partition=partition)
            link.wait_for_copy("orders", partition)

        # Partition 0 cannot close while its only broker is down, which holds the promotion in its middle.
        leader = 3 if west.controller() == 2 else 2
        west.ok(f"partition move orders/0 --replicas {leader}")

        def begin_promotion() -> concurrent.futures.Future[subprocess.CompletedProcess[str]]:
            eventually(lambda: west.json("link promote dr --dry-run")["state"], "ready")

            # Of a link without groups, only a promotion reads offsets. Its third read follows its check of the copies.
            last_read = east.request_counts[LIST_OFFSETS] + 3

            def kill_leader(request: bytes) -> bytes:
                if east.request_counts[LIST_OFFSETS] == last_read:
                    east.rewrite_request = unchanged
                    west.processes[leader].kill()
                return request

            east.rewrite_request = kill_leader
            attempt = background.submit(west.run, "link promote dr --wait 1s")
            eventually(lambda: attempt.done() or link.describe()["topics"][0]["phase"] == "promoting")
            return attempt

        # The CLI asks a random broker. If that is the killed one, another broker checks the copies again and refuses.
        for _ in range(15):
            promotion = begin_promotion()
            if not promotion.done():
                break

            same(promotion.result().returncode, 1)
            same(link.describe()["topics"][0]["phase"], "copying")
            west.kill(leader)
            west.start(leader)

        same(link.describe()["topics"][0]["phase"], "promoting")
        eventually(lambda: {link.partition("orders", partition)["state"] for partition in partitions[1:]}, {"closed"})
        west.refuses("produce orders -p 1", "link", "early")

        victims = (leader, west.controller())
        for broker in victims:
            west.kill(broker)
        east.produce("orders", "late", partition=1)
        for broker in victims:
            west.start(broker)

        eventually(lambda: link.describe()["topics"][0]["phase"], "promoted")
        promotion.result()
        same(west.json("link promote dr", FOUND_ERROR)["late_records"], [{"topic": "orders", "partition": 1, "count": 1}])
        for partition in partitions:
            west.produce("orders", "local", partition=partition)
            same(west.records("orders", partition), ["0:a", "1:local"])


def reversal() -> None:
    with Site(3) as east, Site() as west:
        east.ok("topic create orders -p 3")
        east.open_transaction("orders", "aborted").abort_transaction(TIMEOUT)
        eventually(lambda: east.end("orders"), 2)
        Link(east, west)

        expected = []
        for offset, (old, new) in enumerate([(east, west), (west, east), (east, west)], 2):
            old.produce("orders", "a")
            old.commit("billing", "orders", offset)
            expected.append(f"{offset}:a")

            new.ok("link promote dr")
            new.ok(f"link reverse dr --to {old.address}")
            new.ok("link delete dr")
            old.refuses("produce orders", "link", "late")
            same(new.records("orders"), expected)
            same(new.offsets("billing"), [f"orders,0,{offset}"])

        east.ok("link promote dr")
        assert east.json("link verify dr")["equal"]
        west.produce("orders", "late")
        same(codes(east.json(f"link reverse dr --to {west.address}", 1)["blockers"]), {("end_offset_differs", "orders/0")})
        west.refuses("produce orders", "read", "later")


def reused_producer_id() -> None:
    """Both clusters issue the same first id. The old source remembers it with a higher epoch than the copied one."""
    with Site() as east, Site() as west:
        east.ok("topic create orders")
        for _ in range(3):
            east.open_transaction("orders", "east").commit_transaction(TIMEOUT)
        Link(east, west)
        west.ok("link promote dr")
        west.ok(f"link reverse dr --to {east.address}")

        expected = ["0:east", "2:east", "4:east"]
        producer = west.open_transaction("orders", "west")
        same(*(site.json("transaction list")[0]["producer_id"] for site in (east, west)))
        eventually(lambda: east.end("orders"), 7)
        same(east.records("orders"), expected)

        producer.abort_transaction(TIMEOUT)
        west.open_transaction("orders", "west").commit_transaction(TIMEOUT)
        west.open_transaction("orders", "west")
        eventually(lambda: east.end("orders"), 11)
        east.restart_all()
        east.ok("link failover dr --yes")
        east.open_transaction("orders", "east").commit_transaction(TIMEOUT)
        eventually(lambda: east.records("orders"), [*expected, "8:west", "12:east"])


def reversal_after_failover() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders audit")
        producer = east.open_transaction("orders", "disputed")
        east.produce("audit", "a")
        link = Link(east, west)
        link.wait_for_copy("orders")
        link.wait_for_copy("audit")
        west.ok("link failover dr --yes")

        # The ends are equal, but the old source can still commit what the failover has aborted.
        line = f"link reverse dr --to {east.address}"
        same(codes(west.json(line, 1)["blockers"]), {("no_status", "orders/0")})
        producer.commit_transaction(TIMEOUT)
        same(codes(west.json(line, 1)["blockers"]), {("end_offset_differs", "orders/0")})

        west.ok(f"{line} --topic audit")
        west.produce("audit", "b")
        eventually(lambda: east.records("audit"), ["0:a", "1:b"])
