"""Maintenance and failures of the target while a link runs."""

import contextlib
import pathlib
from collections.abc import Iterator

from .sites import TIMEOUT, Link, Site, eventually, same

FILLER = "x" * 1000


@contextlib.contextmanager
def open_transactions(size: int) -> Iterator[Link]:
    """Yields a link that has copied two open transactions. Afterwards one commits, and a failover aborts the other."""
    with Site() as east, Site(size) as west:
        east.ok("topic create orders")
        for _ in range(2):
            east.produce("orders", "deleted")
        east.ok("topic delete-records orders --before 2 --yes")
        committing = east.open_transaction("orders", "committed")
        east.open_transaction("orders", "aborted")
        link = Link(east, west)
        copy_more(link)

        yield link

        copy_more(link)
        end = east.end("orders")
        committing.commit_transaction(TIMEOUT)
        eventually(lambda: link.partition("orders")["copied_end"], end + 1)
        same(west.records("orders"), ["2:committed"])
        assert west.json("link verify dr")["equal"]

        west.ok("link failover dr --yes")
        west.produce("orders", "local")
        same(west.records("orders"), ["2:committed", *(f"{offset}:{FILLER}" for offset in range(4, end)), f"{end + 2}:local"])


def copy_more(link: Link) -> None:
    link.source.produce("orders", FILLER)
    link.wait_for_copy("orders")
    same(link.target.records("orders"), [])


def replicas(site: Site) -> list[int]:
    return [broker for broker in site.processes if segment_with_filler(site, broker)]


def segment_with_filler(site: Site, broker: int) -> pathlib.Path | None:
    segments = site.data_dir(broker).glob("groups/*/*.segment")
    return next((segment for segment in segments if FILLER.encode() in segment.read_bytes()), None)


def moves_and_witness() -> None:
    with open_transactions(5) as link:
        west = link.target
        eventually(lambda: len(replicas(west)), 3)
        kept = replicas(west)[0]
        added, witness = set(west.processes) - set(replicas(west))

        west.ok(f"partition move orders/0 --replicas {added},{kept} --witness {witness}")
        west.ok(f"partition transfer orders/0 --to {added}")
        eventually(lambda: west.leader("orders"), added)
        copy_more(link)

        west.kill(kept)
        copy_more(link)
        west.start(kept)
        west.wait_until_healthy()
        west.kill(added)


def corrupt_replica() -> None:
    with open_transactions(3) as link:
        west = link.target
        copy_more(link)
        victim = west.leader("orders")
        west.stop(victim)

        with segment_with_filler(west, victim).open("r+b") as segment:
            segment.seek(segment.read().index(FILLER.encode()))
            segment.write(b"damage")
        copy_more(link)
        west.start(victim)
        eventually(lambda: "replica_closed" in west.log(victim).read_text())
        west.wait_until_healthy()

        # Only the repaired replica remains.
        west.ok(f"partition move orders/0 --replicas {victim}")


def recovered_partition() -> None:
    with open_transactions(5) as link:
        west = link.target
        west.leave_replica_behind("orders/0")
        copy_more(link)
        west.recover_from_stale_replica("orders/0")

        # The target's own coordinators must leave the source's transactions alone.
        west.ok("topic create local")
        west.open_transaction("local", "a").commit_transaction(TIMEOUT)
        link.wait_for_metadata()


def restored_target() -> None:
    with open_transactions(3) as link:
        west = link.target
        west.ok("topic create local")
        west.open_transaction("local", "a").commit_transaction(TIMEOUT)

        west.restore()
        same(link.describe()["state"], "paused")
        west.refuses("produce orders", "link", "early")
        west.ok("link resume dr")
        link.wait_for_metadata()


def recreated_copy() -> None:
    with open_transactions(3) as link:
        west = link.target
        leader = west.leader("orders")
        west.kill(leader)
        west.ok("topic delete orders")
        link.source.produce("orders", FILLER)
        west.start(leader)

        copy_more(link)
        west.wait_until_healthy()
        west.ok(f"partition move orders/0 --replicas {leader}")
