"""Brokers that come back with outdated metadata."""

import contextlib

from support.kafka_wire import build_batch, produce_batch
from transfers.link_cases.sites import eventually, same

from operations.balancing_cases.sites import BalancedSite

RECORDS = 20


def recreated_topic() -> None:
    with BalancedSite(5) as site:
        site.ok("topic create orders")
        site.ok("partition move orders/0 --replicas 4,5,1")
        site.wait_until_healthy()

        # A killed broker might not remember that the topic's creation was committed.
        site.stop(4)
        site.stop(5)
        site.refuses("topic delete orders", "is pending")
        site.refuses("topic create orders", "is pending")

        # Brokers 4 and 5 are a majority of the topic's replicas, and cannot learn of the deletion.
        for broker in (1, 2, 3):
            site.kill(broker)
        site.start(4)
        site.start(5)

        def elected_leader() -> int | None:
            with contextlib.suppress(OSError):
                return next((broker for broker in (4, 5) if site.metadata(broker)[1]["orders"] == [broker]), None)

            return None

        eventually(lambda: elected_leader() is not None)
        leader = elected_leader() or 4

        # These writes precede the deletion's end, so they may succeed. The next topic must not have them.
        for number in range(RECORDS):
            with contextlib.suppress(AssertionError):
                produce_batch(site, leader, "orders", build_batch([str(number).encode()]))

        for broker in (1, 2, 3):
            site.start(broker)
        site.wait_until_ready()
        site.wait_until_healthy()

        site.ok("topic create orders")
        site.produce("orders", "new")
        same(site.records("orders"), ["0:new"])
