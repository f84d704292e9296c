"""Data that must go away with time, on quiet topics and across restarts."""

import contextlib
import time

from confluent_kafka import Consumer, TopicPartition
from support.harness import wait_for
from transfers.link_cases.sites import TIMEOUT, Site, eventually, same

COMPACTED = "-c cleanup.policy=compact"
LAG_SECONDS = 5
RETENTION_MINUTES = 1


class CleaningSite(Site):
    """One broker that often looks for expired data."""

    def __init__(self) -> None:
        super().__init__()
        self.flags |= {"cleanup-interval-ms": 200, "offsets-retention-minutes": RETENTION_MINUTES, "offsets-retention-check-interval-ms": 200}

    def diagnosis(self) -> str:
        return self.health()

    def values(self, topic: str) -> list[str]:
        return self.ok(f"consume {topic} --until-end").split()


def deleted_value_on_quiet_topic() -> None:
    with CleaningSite() as site:
        site.ok(f"topic create people {COMPACTED} -c segment.ms=1000")
        site.ok("produce people -K =", "alice=private\n")
        site.ok("produce people -K = --tombstone", "alice=\n")
        site.ok("produce people -K =", "bob=public\n")

        eventually(lambda: site.values("people"), ["public"])


def deleted_value_in_quiet_table() -> None:
    def is_stored(value: bytes) -> bool:
        with contextlib.suppress(FileNotFoundError):
            return any(value in segment.read_bytes() for segment in site.data_dir(1).glob("groups/*/*.segment"))

        # A compaction has just replaced a file.
        return True

    with CleaningSite() as site:
        site.ok("table create people")
        site.ok("table put people alice private-address")
        eventually(lambda: is_stored(b"private-address"))

        site.ok("topic alter people -c segment.ms=1000 -c min.compaction.lag.ms=0")
        site.ok("table delete people alice")
        site.ok("table put people bob public-address")

        eventually(lambda: is_stored(b"private-address"), False)
        same(site.ok("table get people bob").strip(), "public-address")


def compaction_despite_frequent_restarts() -> None:
    lag_ms = LAG_SECONDS * 1000

    with CleaningSite() as site:
        site.ok(f"topic create prices {COMPACTED} -c min.compaction.lag.ms={lag_ms} -c max.compaction.lag.ms={lag_ms}")
        site.ok("produce prices -K =", "tea=old\n")
        site.ok("produce prices -K =", "tea=new\n")
        restarted = time.monotonic()

        def values_between_restarts() -> list[str]:
            nonlocal restarted
            if time.monotonic() - restarted > LAG_SECONDS / 2:
                restarted = time.monotonic()
                site.restart_all()

            return site.values("prices")

        eventually(values_between_restarts, ["new"])


def offsets_of_unsubscribed_topic() -> None:
    with CleaningSite() as site:
        site.ok("topic create kept left")
        config = {"bootstrap.servers": site.bootstrap, "log_level": 0, "group.id": "billing", "enable.auto.commit": False}

        with contextlib.closing(Consumer(config)) as consumer:
            consumer.subscribe(["kept", "left"])
            wait_for("both topics are assigned", lambda: not consumer.poll(0.1) and len(consumer.assignment()) == 2, TIMEOUT)
            consumer.commit(offsets=[TopicPartition("kept", 0, 0), TopicPartition("left", 0, 0)], asynchronous=False)
            same(site.offsets("billing"), ["kept,0,0", "left,0,0"])

            consumer.subscribe(["kept"])

            def has_expired() -> bool:
                consumer.poll(2)
                return site.offsets("billing") == ["kept,0,0"]

            wait_for("only the subscribed topic has an offset", has_expired, RETENTION_MINUTES * 60 + TIMEOUT)
