"""Clients that keep writing to the tables of an `AgedSite`."""

import concurrent.futures
import contextlib
import itertools
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from support.harness import CLI, plain_environment, wait_for
from support.redis_cluster import Connection
from transfers.link_cases.sites import TIMEOUT

from .sites import TABLES, AgedSite

PAUSE_SECONDS = 0.02


class Writer:
    """Writes one new key after another, and notes when each was acknowledged."""

    def __init__(self, put: Callable[[str], bool]) -> None:
        self.put = put
        self.acknowledged: dict[str, float] = {}

    def run(self, is_done: threading.Event) -> None:
        """Ends with an acknowledged write, so that a pause at the end counts."""
        deadline = None
        for number in itertools.count():
            key = f"live:{number}"
            if is_done.wait(PAUSE_SECONDS) and deadline is None:
                deadline = time.monotonic() + TIMEOUT

            if self.put(key):
                self.acknowledged[key] = time.monotonic()
                if deadline:
                    return
            elif deadline:
                assert time.monotonic() < deadline, "the table accepts no writes"
                time.sleep(PAUSE_SECONDS)

    def longest_pause(self) -> float:
        return max(later - earlier for earlier, later in itertools.pairwise(self.acknowledged.values()))


@contextlib.contextmanager
def writing(site: AgedSite) -> Iterator[dict[str, Writer]]:
    """Runs a writer for each table during the block. Both have written a key before it begins."""
    ports = itertools.cycle(site.redis[: site.size])
    brokers = ",".join(f"127.0.0.1:{port}" for port in site.grpc[: site.size])

    def put_etcd(key: str) -> bool:
        command = [CLI, "--brokers", brokers, "--timeout", str(TIMEOUT), "table", "put", "etcd", key, "value"]
        return subprocess.run(command, env=plain_environment(), capture_output=True, check=False).returncode == 0

    def put_redis(key: str) -> bool:
        with contextlib.suppress(OSError), Connection(next(ports)) as connection:
            return connection("SET", key, "value") == "OK"

        return False

    writers = {table: Writer(put) for table, put in zip(TABLES, (put_etcd, put_redis), strict=True)}
    is_done = threading.Event()

    with concurrent.futures.ThreadPoolExecutor() as threads:
        runs = [threads.submit(writer.run, is_done) for writer in writers.values()]
        try:
            wait_for("the first writes", lambda: all(writer.acknowledged for writer in writers.values()), TIMEOUT)
            yield writers
        finally:
            is_done.set()

        for run in runs:
            run.result()
