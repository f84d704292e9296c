"""The balancer while brokers join, leave, fail and fill up."""

from support.measuring import MIB, judge
from transfers.link_cases.sites import eventually, same

from .sites import BalancedSite, SmallDiskSite
from .traffic import busiest_over_mean, check_records, create_filled, repeating


def joined_and_drained() -> None:
    with BalancedSite(3) as site:
        writer = create_filled(site, "orders", 16, 2)
        site.shorten_periods()
        joined = site.join()
        eventually(lambda: site.replica_count(joined, "orders") >= 11 and not site.is_moving())

        eventually(lambda: len(site.moves("fill")) == site.replica_count(joined))
        for move in site.moves("fill"):
            assert move["principal"].startswith("Node:"), move
            same(set(move["details"]["replicas"]) - set(move["details"]["from"]), {joined})

        site.ok(f"cluster drain {joined}")
        same(site.balancer()["drained"], [joined])
        site.wait_until_settled()
        site.ok("cluster rebalance")
        same(site.replica_count(joined), 0)

        site.ok(f"cluster uncordon {joined}")
        eventually(lambda: site.replica_count(joined, "orders") >= 11)
        check_records(site, writer)


def joined_under_load() -> None:
    site = BalancedSite(4)
    site.flags["preferred-leader-after-ms"] = 5000

    with site:
        writer = create_filled(site, "orders", 60, 1)
        with repeating(writer.send, 60):
            # With the default cooldown, the balancer cannot correct what the balancing by leader counts does afterwards.
            site.ok("cluster balancer --report-interval 500ms --traffic-min 32KiB")
            site.join()
            site.wait_until_settled()
            judge("the busiest broker after a join", busiest_over_mean(site, 10), 1.15, "times the mean")

        writer.flush()
        check_records(site, writer)


def too_many_down() -> None:
    with BalancedSite(5) as site:
        site.ok("topic create orders -p 10 -r 3")
        site.shorten_periods()
        placement = site.placement("orders")

        site.kill(4)
        site.kill(5)
        site.wait_for_pause("too_many_down")
        eventually(lambda: "paused, because too many brokers are down" in site.health())

        eventually(lambda: [found["broker"] for found in site.json("cluster rebalance --dry-run")["brokers"] if found["liveness"] == "lost"], [4, 5])
        same(site.placement("orders"), placement)

        site.start(4)
        site.wait_for_pause(None)
        eventually(lambda: site.replica_count(5), 0)
        assert "paused" not in site.health()


def restarted_spare() -> None:
    """With the default report interval, the only spare broker counts as unsteady for five minutes after its restart."""
    with BalancedSite(3) as site:
        site.ok("topic create orders -p 4 -r 3")
        site.ok("cluster balancer --replace-after 10s")
        spare = site.join()

        lost = site.controller() % 3 + 1
        site.kill(spare)
        eventually(lambda: site.balancer()["brokers"][-1]["liveness"] != "up")
        site.start(spare)
        site.wait_until_healthy()

        site.kill(lost)
        eventually(lambda: site.replica_count(spare, "orders"), 4)


def lost_witness() -> None:
    with BalancedSite(3) as site:
        writer = create_filled(site, "orders", 1, 2)
        witness = site.join()
        site.ok(f"partition move orders/0 --replicas 1,2 --witness {witness} --unpinned")
        site.shorten_periods()

        site.kill(witness)
        eventually(lambda: site.placement("orders") == {("orders", 0): {1, 2, 3}} and not site.is_moving())
        check_records(site, writer)


def new_topic_avoids_full_disk() -> None:
    with SmallDiskSite(4, 256 * MIB) as site:
        site.shorten_periods()
        site.fill_disk(2, 84)
        eventually(lambda: "The disk use of broker 2 is above the balancer's limit" in site.health())

        site.ok("topic create orders -p 12 -r 3")
        same(site.replica_count(2, "orders"), 0)
        same({found["change"] for found in site.partitions("orders")}, {0})

        site.ok("topic create everywhere -r 4")
        same(site.replica_count(2, "everywhere"), 1)
