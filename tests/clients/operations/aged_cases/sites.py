"""A cluster with the data of a long life: compacted logs with a long past, and large tables."""

import pathlib
import urllib.request

from support.directory_bucket import DirectoryBucket
from support.harness import BROKER, TARGET
from transfers.link_cases.sites import TIMEOUT, Site, same

from operations.balancing_cases.sites import BalancedSite

from . import logs

RELEASE = TARGET.resolve() / "releases/e586279a/debug/raftline"
COMPACTED_TOPICS = ("__consumer_offsets", "settings")
TABLES = ("etcd", "redis")
LOADING_SECONDS_MAX = 600


class AgedSite(BalancedSite):
    """Three brokers with a bucket. They run this checkout's broker, or the previous release's until they are upgraded."""

    def __init__(self, is_released: bool = False) -> None:
        super().__init__(3, etcd=False, switches=("--backup-all-topics",), binary=self.program)
        self.bucket = DirectoryBucket()
        self.flags |= {"bucket": self.bucket.path, "backup-interval-ms": 0, "shards": 1}
        self.released_brokers = {1, 2, 3} if is_released else set()
        # The Raft groups of the logs that have a past, by partition.
        self.aged_groups: dict[str, int] = {}

        self.released_binary = self.directory / "raftlined"
        self.released_binary.symlink_to(RELEASE)

    def program(self, broker: int) -> pathlib.Path:
        return self.released_binary if broker in self.released_brokers else BROKER

    def cli_command(self, line: str) -> list[str | pathlib.Path]:
        """Keeps the previous release's CLI until the first broker is upgraded, as docs/upgrades.md says."""
        program, *arguments = super().cli_command(line)
        return [RELEASE if self.released_brokers == {1, 2, 3} else program, *arguments]

    def fill(self, table_keys: int) -> None:
        self.ok("topic create orders")
        self.produce("orders", "a", "b", "c")
        self.commit("billing", "orders", 2)

        self.ok("topic create settings -c cleanup.policy=compact")
        self.ok("produce settings -K =", "owner=alice\n")
        self.ok("produce settings -K =", "version=last\n")

        for table, kind in zip(TABLES, ("", "--redis"), strict=True):
            line = f"bench table --table {table} {kind} --keys {table_keys} --size 20 --reads 100 --pipeline 64 --duration 1"
            done = self.cli(f"{line} --timeout {TIMEOUT}", LOADING_SECONDS_MAX)
            assert done.returncode == 0, done.stdout

    def stop_and_age(self, past_batches: int, absent_broker: int | None = None) -> None:
        """Stops the brokers, and adds a past to the logs of the group `billing` and the topic `settings`.

        The absent broker misses that past.
        """
        partitions = [partition for topic in COMPACTED_TOPICS for partition in self.partitions(topic)]
        data_dirs = [self.data_dir(broker) for broker in self.processes]
        absent_dir = None if absent_broker is None else self.data_dir(absent_broker)
        for broker in list(self.processes):
            self.stop(broker)

        for partition in partitions:
            if logs.has_records(data_dirs[0], partition["group"]):
                logs.add_past(data_dirs, partition["group"], past_batches, absent_dir)
                self.aged_groups[f"{partition['topic']}/{partition['partition']}"] = partition["group"]
        same(len(self.aged_groups), len(COMPACTED_TOPICS))

    def wait_until_loaded(self) -> None:
        done = self.cli(f"cluster health --wait --timeout {LOADING_SECONDS_MAX}", LOADING_SECONDS_MAX + TIMEOUT)
        assert done.returncode == 0, done.stdout

    def roll(self) -> None:
        """Follows the rolling restart of docs/operations.md. Each broker comes back with this checkout's program."""
        for broker in list(self.processes):
            self.wait_until_loaded()
            self.stop(broker)
            self.released_brokers.discard(broker)
            self.start(broker)

        self.wait_until_loaded()

    def appended_bytes(self, broker: int) -> int:
        """Returns the bytes that the broker has written to its logs, including the segment files that it has received."""
        with urllib.request.urlopen(f"{self.registries[broker - 1]}/metrics", timeout=TIMEOUT) as page:
            lines = page.read().decode().splitlines()

        return next(int(float(line.split()[-1])) for line in lines if line.startswith("raftline_log_appended_bytes_total"))

    def move_to(self, broker: int, partition: str) -> float:
        """Moves an aged partition's replica and leader, and returns the bytes received as a multiple of the log's size."""
        size = logs.log_bytes(self.data_dir(1), self.aged_groups[partition])
        before = self.appended_bytes(broker)

        self.ok(f"partition move {partition} --replicas {broker},1,2 --timeout {TIMEOUT}")
        return (self.appended_bytes(broker) - before) / size


def check_contents(site: Site, past_batches: int, table_keys: int) -> None:
    """Checks the data of `AgedSite.fill` and `AgedSite.stop_and_age`."""
    same(site.offsets("billing"), ["orders,0,2"])
    same(site.records("settings")[0], "0:alice")
    same(site.records("settings")[-1], f"{past_batches + 2}:last")

    for table in TABLES:
        same(len(site.ok(f"table scan {table} --prefix bench: --keys-only").split()), table_keys)
