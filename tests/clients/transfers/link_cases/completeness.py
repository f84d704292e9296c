"""Copies that reach the source's end offsets, but lack some of its data or keep what it has deleted."""

from transfers.backup_cases.sites import BucketSite, RestoredSite, selecting

from .sites import COMPACTED, FOUND_ERROR, Link, Site, codes, eventually, same

KEYS = [f"key-{number}" for number in range(20)]


def compacting_site() -> Site:
    return Site().with_flags({"cleanup-interval-ms": 200})


def fail_over_and_delete(east: Site, west: Site) -> Link:
    """Copies 20 keys, fails over, and deletes half of them on the new primary."""
    east.ok(f"topic create prices {COMPACTED}")
    east.put("prices", dict.fromkeys(KEYS, "old"))
    link = Link(east, west)
    link.wait_for_copy("prices")

    west.ok("link failover dr --yes")
    west.put("prices", dict.fromkeys(KEYS[:10], "new"))
    west.put("prices", dict.fromkeys(KEYS[:10]))
    west.put("prices", {"last": "new"})
    return link


def late_reversal() -> None:
    """The old primary still has the default delete.retention.ms when it adopts its log."""
    with compacting_site() as east, compacting_site() as west:
        link = fail_over_and_delete(east, west)
        west.ok("topic alter prices -c delete.retention.ms=1000")
        west.wait_until_purged("prices")

        link = link.reverse()
        link.wait_for_stop("prices", "compaction_lag", "raftline topic delete prices")

        # The advised config does not bring the tombstones back.
        west.ok("topic alter prices -c delete.retention.ms=111111111")
        eventually(lambda: "111111111" in east.ok("topic describe prices"))
        east.restart_all()
        eventually(link.blockers, {("compaction_lag", "prices/0")})

        east.ok("topic delete prices")
        east.ok("link promote dr")
        same(set(east.live_keys("prices")), {*KEYS[10:], "last"})


def timely_reversal() -> None:
    """The new primary has compacted the records that follow the old one's log, but keeps their tombstones."""
    with compacting_site() as east, compacting_site() as west:
        link = fail_over_and_delete(east, west)
        eventually(lambda: (KEYS[0], "new") not in west.keyed_records("prices"))

        link.reverse()
        east.ok("link promote dr")
        same(set(east.live_keys("prices")), {*KEYS[10:], "last"})


def reversal_after_recovery() -> None:
    """The old source loses a copied record, and its log then grows to the same end."""
    with Site(5) as east, Site() as west:
        east.ok("topic create orders")
        east.produce("orders", "a")
        east.leave_replica_behind("orders/0")
        east.produce("orders", "lost")
        Link(east, west).wait_for_copy("orders")
        west.ok("link failover dr --yes")

        east.recover_from_stale_replica("orders/0")
        east.produce("orders", "other")
        same(codes(west.json(f"link reverse dr --to {east.address}", 1)["blockers"]), {("diverged", "orders/0")})


def left_out_topic() -> None:
    with Site() as east, BucketSite() as west:
        east.ok("topic create orders")
        east.produce("orders", *range(500))
        east.commit("billing", "orders", 100)
        Link(east, west)
        eventually(lambda: west.offsets("billing"), ["orders,0,100"])
        west.ok("topic alter orders -c raftline.backup=false")
        backup = west.back_up()
        west.kill(1)

        with RestoredSite(west.bucket, selecting(backup)) as restored:
            east.produce("orders", *range(500, 550))
            restored.ok("link resume dr")
            restored.ok("link promote dr")

            Link(east, restored, None).verify(550)
            same(restored.records("orders"), east.records("orders"))
            same(restored.offsets("billing"), ["orders,0,100"])


def hidden_topic() -> None:
    with Site().with_acls() as east, Site() as west:
        east.ok("topic create orders payments")
        east.produce("payments", "a")
        east.commit("billing", "payments", 1)
        denial = "'*' all topic:payments --deny"
        east.ok(f"acl create {denial}")

        missing = {("named_topic_missing", "payments")}
        options = "--topics orders --topics payments --groups billing"
        problems = west.json(f"link check --source {east.bootstrap} {options}")["problems"]
        same({(problem["code"], problem["resource"]) for problem in problems if "may not describe" in problem["message"]}, missing)

        link = Link(east, west, options)
        link.wait_for_copy("orders")
        eventually(link.blockers, missing)
        same(codes(west.json("link verify dr", FOUND_ERROR)["problems"]), missing)

        east.ok(f"acl delete {denial}")
        west.ok("link promote dr")
        same(west.records("payments"), ["0:a"])
        same(west.offsets("billing"), ["payments,0,1"])


def offsets_of_recreated_topic() -> None:
    with Site() as east, Site() as west:

        def write_and_consume(offset: int) -> None:
            east.ok("topic create orders")
            east.produce("orders", *range(400))
            east.commit("billing", "orders", offset)
            east.ok(f"share reset workers --topic orders --to-offset {offset} --new")

        write_and_consume(100)
        link = Link(east, west)
        link.wait_for_copy("orders")
        link.wait_for_offsets()

        east.ok("topic delete orders")
        write_and_consume(300)
        link.wait_for_stop("orders", "topic_recreated", "raftline link failover dr")
        link.wait_for_offsets()

        west.ok("link failover dr --yes")
        same(west.offsets("billing"), ["orders,0,100"])
        same(west.ok("consume orders --share workers -n 1").split(), ["100"])
