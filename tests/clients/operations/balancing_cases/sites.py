"""Clusters that brokers can join, with views of the balancer's work."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from typing import Any

from transfers.link_cases.sites import Site, eventually, same

FOUNDERS = 3
BROKERS_MAX = 5
REPORT_SECONDS = 0.3
# Longer than the 30 report intervals for which the balancer measures, and than the cooldown.
QUIET_SECONDS = 15
SETTLING_SECONDS_MAX = 300
SHORT_PERIODS = f"--report-interval {REPORT_SECONDS * 1000:.0f}ms --cooldown 10s --replace-after 10s --traffic-min 32KiB"


class BalancedSite(Site):
    """An audited cluster whose first three brokers are the metadata voters."""

    def __init__(self, size: int, **options: Any) -> None:
        super().__init__(size, capacity=BROKERS_MAX, founders=FOUNDERS, audit="true", **options)

    @property
    def bootstrap(self) -> str:
        return ",".join(f"127.0.0.1:{self.kafka[broker - 1]}" for broker in self.processes)

    def diagnosis(self) -> str:
        return self.health() + self.cli("cluster balancer --timeout 5").stdout

    def join(self) -> int:
        """Starts one more broker, and returns its id."""
        self.size += 1
        self.start(self.size)
        self.wait_until_ready()
        self.wait_until_healthy()
        return self.size

    def restore(self) -> None:
        self.founders = self.size
        super().restore()

    def shorten_periods(self) -> None:
        same(self.json(f"cluster balancer {SHORT_PERIODS}")["settings"]["automatic"], True)

    def balancer(self) -> Any:
        return self.json("cluster balancer")

    def wait_for_pause(self, code: str | None) -> None:
        eventually(lambda: (self.balancer()["pause"] or {}).get("code"), code)

    def partitions(self, topic: str | None = None) -> list[Any]:
        return self.json(f"partition list --topic {topic}" if topic else "partition list")

    def placement(self, topic: str | None = None) -> dict[tuple[str, int], set[int]]:
        return {(found["topic"], found["partition"]): set(found["replicas"]) for found in self.partitions(topic)}

    def replica_count(self, broker: int, topic: str | None = None) -> int:
        return sum(broker in replicas for replicas in self.placement(topic).values())

    def is_moving(self) -> bool:
        return any(found["adding"] or found["removing"] for found in self.partitions())

    def audited(self, action: str) -> list[Any]:
        records = map(json.loads, self.ok("consume __audit --until-end").splitlines())
        return [record for record in records if record["action"] == action and record["outcome"] == "done"]

    def moves(self, reason: str | None = None) -> list[Any]:
        """Returns the audit records of the balancer's moves."""
        records = [record for record in self.audited("move-partition") if record["client_id"] == "balancer"]
        return [record for record in records if reason in (None, record["details"]["reason"])]

    def wait_until_settled(self, quiet_seconds: float = QUIET_SECONDS) -> None:
        """Waits until no replica and no leader has changed for `quiet_seconds`, although the balancer is free to act."""
        began = time.monotonic()
        changed = began
        previous = None
        while time.monotonic() - changed < quiet_seconds:
            assert time.monotonic() - began < SETTLING_SECONDS_MAX, "the moves do not stop"
            time.sleep(1)

            state = self.balancer()
            layout = [(found["leader"], found["replicas"]) for found in self.partitions()]
            is_running = state["rebalance"] and state["rebalance"]["state"] == "running"
            if layout != previous or is_running or state["pause"] or state["delay"]:
                changed = time.monotonic()
            previous = layout


class SmallDiskSite(BalancedSite):
    """A cluster in which each broker has its own tmpfs."""

    def __init__(self, size: int, disk_bytes: int) -> None:
        super().__init__(size)
        self.disk_bytes = disk_bytes
        self.mounts = contextlib.ExitStack()

    def data_dir(self, broker: int) -> Any:
        return super().data_dir(broker) / "data"

    def start(self, broker: int) -> None:
        disk = self.data_dir(broker).parent
        if not disk.exists():
            disk.mkdir()
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={self.disk_bytes}", "tmpfs", disk], check=True)
            self.mounts.callback(subprocess.run, ["umount", disk], check=True)

        super().start(broker)

    def close(self) -> None:
        with self.mounts:
            for broker in list(self.processes):
                self.kill(broker)

        super().close()

    def disk_percent(self, broker: int) -> float:
        return shutil.disk_usage(self.data_dir(broker)).used * 100 / self.disk_bytes

    def fill_disk(self, broker: int, percent: int) -> None:
        """Takes disk space, as another program would."""
        missing_bytes = int((percent - self.disk_percent(broker)) * self.disk_bytes / 100)
        with self.data_dir(broker).with_name("filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, missing_bytes)
