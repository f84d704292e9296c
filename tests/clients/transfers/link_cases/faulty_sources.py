"""Sources that send bad data, hang, or are no longer what the link copied."""

import struct
import threading

from .proxy import LENGTH_AT, ProxiedSite, Rewrite, in_batch, unchanged, with_valid_crc
from .sites import FOUND_ERROR, Link, Site, codes, eventually, same

VICTIM = b"the-victim"
FORGERY = b"an-imposer"


def check_stop(rewrite: Rewrite, code: str) -> None:
    """Requires that a fault stops only its partition, and that both of the advised remedies work."""
    with ProxiedSite() as east, Site() as west:
        east.ok("topic create orders -p 2")
        east.produce("orders", "a")
        link = Link(east, west)
        link.wait_for_copy("orders")

        east.rewrite_response = rewrite
        east.produce("orders", VICTIM.decode())
        link.wait_for_stop("orders", code, "raftline link resume dr")
        east.produce("orders", "other", partition=1)
        link.wait_for_copy("orders", 1)
        same(link.describe()["stopped_partitions"], 1)
        same(west.records("orders"), ["0:a"])
        same(codes(west.json("link promote dr --dry-run", FOUND_ERROR)["blockers"]), {(code, "orders/0")})
        eventually(lambda: "link_stopped" in west.ok("cluster health -o json"))

        east.rewrite_response = unchanged
        west.ok("link resume dr")
        link.wait_for_copy("orders")
        link.verify(3)

        east.rewrite_response = rewrite
        east.produce("orders", VICTIM.decode())
        east.produce("orders", "b")
        link.wait_for_stop("orders", code, "--accept-gap")
        west.ok("link resume dr --accept-gap")
        link.wait_for_copy("orders")
        same(west.records("orders"), ["0:a", "1:the-victim", "3:b"])


def corrupt_batch() -> None:
    check_stop(lambda frame: frame.replace(VICTIM, FORGERY), "invalid_batch")


def oversized_frame() -> None:
    check_stop(lambda frame: struct.pack(">i", 1 << 30) + frame[4:] if VICTIM in frame else frame, "invalid_response")


def large_gap() -> None:
    # The proxy recognises the log's end by its bytes, so it must be an unusual number.
    count = 4321

    def add_gap(site: ProxiedSite, gap: int) -> None:
        real_end = struct.pack(">q", count + 1)
        shown_end = struct.pack(">q", count + 1 + gap)
        move_batch = in_batch(VICTIM, lambda batch: struct.pack(">q", count + gap) + batch[LENGTH_AT:])
        site.rewrite_request = lambda frame: frame.replace(shown_end, real_end)
        site.rewrite_response = lambda frame: move_batch(frame).replace(real_end, shown_end)

    with ProxiedSite() as east, Site(3) as west:
        east.ok("topic create orders")
        east.produce("orders", *range(count))
        link = Link(east, west)
        link.wait_for_copy("orders")

        add_gap(east, 1 << 51)
        east.produce("orders", VICTIM.decode())
        link.wait_for_stop("orders", "invalid_batch", "Fix the source")

        gap = 1 << 34
        add_gap(east, gap)
        west.ok("link resume dr")
        west.ok("link promote dr")
        west.restart_all()
        west.produce("orders", "local")
        same(west.records("orders")[-3:], [f"{count - 1}:{count - 1}", f"{count + gap}:the-victim", f"{count + gap + 1}:local"])


def hanging_source() -> None:
    release = threading.Event()

    def hang(frame: bytes) -> bytes:
        if VICTIM in frame:
            release.wait()
        return frame

    with ProxiedSite() as east, Site() as west:
        east.ok("topic create orders audit other")
        link = Link(east, west, "--exclude-topics other")
        west.ok(f"link create second --source {east.bootstrap} --topics other")
        link.wait_for_copy("orders")

        east.rewrite_response = hang
        east.produce("orders", VICTIM.decode())
        eventually(lambda: link.partition("orders")["state"], "retrying")
        assert link.partition("orders")["problem"]["next_step"]

        east.produce("other", "a")
        eventually(lambda: west.records("other"), ["0:a"])
        west.ok("link failover dr --topic audit --yes")
        west.produce("audit", "local")

        release.set()
        link.wait_for_copy("orders")
        same(west.records("orders"), ["0:the-victim"])


def planted_difference() -> None:
    with ProxiedSite() as east, Site() as west:
        east.ok("topic create orders")
        east.ok("topic create prices -c cleanup.policy=compact")
        east.rewrite_response = in_batch(VICTIM, lambda batch: with_valid_crc(batch.replace(VICTIM, FORGERY)))
        link = Link(east, west)
        for topic in ("orders", "prices"):
            for key, value in enumerate(("a", VICTIM.decode(), "b")):
                east.ok(f"produce {topic} --key {key}", value)
            link.wait_for_copy(topic)

        east.rewrite_response = unchanged
        report = west.json("link verify dr", FOUND_ERROR)
        found = [(partition["topic"], difference["offset"], difference["code"]) for partition in report["partitions"] for difference in partition["differences"]]
        same(found, [("orders", 1, "value"), ("prices", 1, "value")])


def replaced_source() -> None:
    with Site() as east, Site() as west:
        east.ok("topic create orders audit")
        east.produce("orders", "a")
        east.produce("audit", "old")
        link = Link(east, west)
        link.wait_for_copy("orders")
        link.wait_for_copy("audit")

        east.ok("topic delete audit")
        link.wait_for_stop("audit", "topic_deleted", "raftline topic delete audit")
        east.ok("topic create audit")
        east.produce("audit", "new", "newer")
        link.wait_for_stop("audit", "topic_recreated", "raftline topic delete audit")
        same(west.records("audit"), ["0:old"])

        east.restore()
        east.produce("orders", "restored")
        link.wait_for_stop("orders", "cluster_changed", "raftline link failover dr")
        west.ok("link failover dr --yes")
        same(west.records("orders"), ["0:a"])


def diverged_source() -> None:
    with Site(5) as east, Site() as west:
        east.ok("topic create orders")
        east.produce("orders", "a")
        east.leave_replica_behind("orders/0")
        east.produce("orders", "lost")
        link = Link(east, west)
        link.wait_for_copy("orders")
        east.commit("billing", "orders", 1)
        eventually(lambda: west.offsets("billing"), ["orders,0,1"])

        # When the link looks again, the source's log is longer than the copy.
        link.pause()
        east.recover_from_stale_replica("orders/0")
        east.produce("orders", "b")
        east.produce("orders", "c")
        east.commit("billing", "orders", 2)
        west.ok("link resume dr")
        link.wait_for_stop("orders", "diverged", "raftline topic delete orders")
        link.wait_for_offsets()
        same(west.offsets("billing"), ["orders,0,1"])
        same(west.records("orders"), ["0:a", "1:lost"])

        west.ok("topic delete orders")
        eventually(lambda: west.records("orders"), ["0:a", "1:b", "2:c"])
