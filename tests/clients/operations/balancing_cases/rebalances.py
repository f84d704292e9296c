"""Requested rebalances. With the default report interval, the automatic mode fills no broker for five minutes."""

import concurrent.futures

from transfers.link_cases.sites import eventually, same

from .sites import BalancedSite
from .traffic import Writer, check_records, create_filled, repeating


def start_slow_rebalance(site: BalancedSite) -> int:
    """Starts a rebalance that copies one replica at a time. Returns the time of the request."""
    site.ok("cluster balancer --copies-per-broker 1")
    return site.json("cluster rebalance --no-wait")["requested_at_ms"]


def wait_for_progress(site: BalancedSite) -> None:
    eventually(lambda: (site.balancer()["rebalance"] or {})["moves_done"] >= 3)


def previewed_and_cancelled() -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool, BalancedSite(3) as site:
        writer = create_filled(site, "orders", 40, 2)
        joined = site.join()

        plan = site.json("cluster rebalance --dry-run")
        same([move["reason"] for move in plan["moves"]], ["fill"] * 30)
        assert all(move["bytes"] > 0 for move in plan["moves"]), plan
        same([plan["brokers"][-1][moment]["replicas"] for moment in ("before", "after")], [0, 30])
        same(site.replica_count(joined), 0)

        start_slow_rebalance(site)
        follower = pool.submit(site.refuses, "cluster rebalance --follow", "cancelled")
        wait_for_progress(site)
        same(site.json("cluster rebalance --cancel"), {"cancelled": True})
        follower.result()

        eventually(site.is_moving, False)
        same(site.json("cluster rebalance --status")["rebalance"]["state"], "cancelled")
        assert 3 <= site.replica_count(joined) < 22, site.placement()

        same(site.json("cluster rebalance")["rebalance"]["state"], "finished")
        same(site.replica_count(joined), 30)
        same(site.json("cluster rebalance --dry-run")["moves"], [])
        eventually(lambda: [len(site.audited(f"{verb}-rebalance")) for verb in ("start", "cancel", "finish")], [2, 1, 1])
        check_records(site, writer)


def leader_moves() -> None:
    with BalancedSite(3) as site:
        site.ok("cluster balancer off --report-interval 500ms --traffic-min 32KiB")
        site.ok("topic create orders -p 12 -r 3")
        busy = [found["partition"] for found in site.partitions("orders") if found["replicas"][0] == 1]

        writer = Writer(site, "orders", busy)
        with repeating(writer.send, 40):
            eventually(lambda: site.json("cluster rebalance --dry-run")["moves_total"] >= 2)
            moves = site.json("cluster rebalance")["rebalance"]["moves"]
            leaders = {found["partition"]: found["leader"] for found in site.partitions("orders")}

        moves = [move for move in moves if move["topic"] == "orders"]
        assert moves, "the traffic was even"
        same([(move["state"], leaders[move["partition"]]) for move in moves], [("done", move["to"][0]) for move in moves])
        writer.flush()


def controller_failover() -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool, BalancedSite(3) as site:
        create_filled(site, "drafts", 16, 2, "deleted")
        orders = create_filled(site, "orders", 32, 2)
        joined = site.join()

        requested_at = start_slow_rebalance(site)
        follower = pool.submit(site.json, "cluster rebalance --follow")
        wait_for_progress(site)

        controller = site.controller()
        site.kill(controller)
        site.ok("topic delete drafts --timeout 60")
        drafts = create_filled(site, "drafts", 4, 1, "recreated")
        eventually(lambda: f"waiting for broker {controller}" in site.ok("cluster rebalance --status"))
        site.start(controller)

        state = follower.result()
        same((state["rebalance"]["started_at_ms"], state["rebalance"]["state"]), (requested_at, "finished"))
        assert site.replica_count(joined) >= 21, f"the rebalance ended early: {site.placement()}"

        site.wait_until_healthy()
        same({len(replicas) for replicas in site.placement().values()}, {3})
        check_records(site, orders)
        check_records(site, drafts)


def restored_cluster() -> None:
    with BalancedSite(3) as site:
        writer = create_filled(site, "orders", 40, 2)
        site.join()
        site.ok("cluster balancer --replace-after 42m --usage-percent-max 85")
        requested_at = start_slow_rebalance(site)
        wait_for_progress(site)

        before = site.balancer()
        same(before["requested_at_ms"], requested_at)
        site.restore()

        after = site.balancer()
        same(after["settings"], before["settings"])
        same((after["requested_at_ms"], after["rebalance"]), (None, None))
        check_records(site, writer)
