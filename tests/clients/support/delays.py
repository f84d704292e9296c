"""Three brokers whose network and disks can be slowed down while they run."""

import contextlib
import pathlib
import socket
from collections.abc import Iterator

from support.harness import Cluster, checked


class SlowDisks:
    """Adds 5 ms to each fsync of the programs that `launcher` starts."""

    def __init__(self, directory: pathlib.Path) -> None:
        library = directory / "slow_sync.so"
        source = pathlib.Path(__file__).with_name("slow_sync.c")
        checked(f"compile {source}", ["gcc", "-std=c23", "-Wall", "-Werror", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"])

        self.switch = directory / "slow_sync"
        self.launcher = ["env", f"LD_PRELOAD={library}", f"SLOW_SYNC_SWITCH={self.switch}"]

    @contextlib.contextmanager
    def slowed(self) -> Iterator[None]:
        self.switch.touch()
        try:
            yield
        finally:
            self.switch.unlink()


class DelayedCluster(Cluster):
    def __init__(self, **options: object) -> None:
        super().__init__(links=True, start=False, **options)
        self.disks = SlowDisks(self.directory)
        self.launcher = self.disks.launcher
        self.launch()

    def connect(self, broker: int) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.kafka[broker - 1]), timeout=600)

    @contextlib.contextmanager
    def delayed(self, round_trip_seconds: float) -> Iterator[None]:
        """Gives the links between the brokers this round trip, and slows the disks down."""
        self.links.delay = round_trip_seconds / 2
        try:
            with self.disks.slowed():
                yield
        finally:
            self.links.delay = 0
