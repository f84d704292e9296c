"""Steady Kafka traffic, and its measurement in the kernel."""

import concurrent.futures
import contextlib
import itertools
import re
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from confluent_kafka import Consumer, Producer
from transfers.link_cases.sites import TIMEOUT, same

from .sites import BalancedSite

RECORD_BYTES = 6 << 10


@contextlib.contextmanager
def repeating(step: Callable[[], object], per_second: float) -> Iterator[None]:
    """Calls `step` at a steady rate on another thread. Its error is raised at the end of the block."""
    stopping = threading.Event()

    def run() -> None:
        for due in itertools.count(time.monotonic(), 1 / per_second):
            if stopping.wait(max(due - time.monotonic(), 0)):
                return
            step()

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        thread = pool.submit(run)
        try:
            yield
        finally:
            stopping.set()
            thread.result()


class Writer:
    """An idempotent producer that writes numbered records to the partitions in `schedule`, in turn."""

    def __init__(self, site: BalancedSite, topic: str, schedule: list[int], name: str = "writer") -> None:
        self.producer = Producer({"bootstrap.servers": site.bootstrap, "enable.idempotence": True, "linger.ms": 0, "log_level": 0})
        self.producer.list_topics(topic, TIMEOUT)
        self.topic = topic
        self.name = name
        self.schedule = enumerate(itertools.cycle(schedule))

        self.acknowledged: list[tuple[int, bytes]] = []
        self.failures: list[str] = []

    def send(self) -> None:
        number, partition = next(self.schedule)
        key = f"{self.name}-{number}".encode()
        self.producer.produce(self.topic, key.ljust(RECORD_BYTES), key, partition, on_delivery=self._note_delivery)
        self.producer.poll(0)

    def flush(self) -> None:
        same(self.producer.flush(TIMEOUT), 0)
        same(self.failures, [])

    def _note_delivery(self, error: object, message: Any) -> None:
        if error:
            self.failures.append(str(error))
        else:
            self.acknowledged.append((message.partition(), message.key()))


class Reader:
    """The only member of a consumer group. Its buffer is small, so it fetches no faster than it reads."""

    def __init__(self, site: BalancedSite, topic: str, group: str) -> None:
        buffer = {"queued.max.messages.kbytes": 512, "max.partition.fetch.bytes": 2 * RECORD_BYTES, "fetch.queue.backoff.ms": 20}
        self.consumer = Consumer({"bootstrap.servers": site.bootstrap, "group.id": group, "auto.offset.reset": "earliest", "log_level": 0, **buffer})
        self.consumer.subscribe([topic])
        self.seen: set[tuple[int, bytes]] = set()

    def read(self, count: int = 1000) -> None:
        for message in self.consumer.consume(count, 0.01):
            assert not message.error(), message.error()
            same(message.value(), message.key().ljust(RECORD_BYTES))
            self.seen.add((message.partition(), message.key()))

    def close(self) -> None:
        self.consumer.close()


def create_filled(site: BalancedSite, topic: str, partitions: int, records_each: int, name: str = "writer") -> Writer:
    site.ok(f"topic create {topic} -p {partitions} -r 3 --timeout {TIMEOUT}")
    writer = Writer(site, topic, list(range(partitions)), name)
    for number in range(partitions * records_each):
        writer.send()
        if number % 2000 == 0:
            writer.flush()

    writer.flush()
    return writer


def check_records(site: BalancedSite, *writers: Writer) -> None:
    """Checks that the writers' topic has each acknowledged record once and in order, and no other record."""
    lines = site.ok(rf"consume {writers[0].topic} --until-end -f '%p %k\n'").splitlines()
    stored = [(int(partition), key.encode()) for partition, key in map(str.split, lines)]
    same(len(stored), sum(len(writer.acknowledged) for writer in writers))

    for writer in writers:
        own = [record for record in stored if record[1].startswith(writer.name.encode())]
        same(sorted(own, key=lambda record: record[0]), sorted(writer.acknowledged, key=lambda record: record[0]))


def skewed_schedule(site: BalancedSite, topic: str) -> list[int]:
    """Returns a schedule in which the partitions that broker 1 leads get four times the records of the others."""
    partitions = site.partitions(topic)
    hot = [found["partition"] for found in partitions if found["replicas"][0] == 1]
    cold = [found["partition"] for found in partitions if found["replicas"][0] != 1]
    return [partition for quarter in range(4) for partition in hot + cold[quarter::4]]


def socket_bytes(site: BalancedSite) -> dict[tuple[int, str, str], int]:
    """Returns the bytes that each TCP connection of each broker has sent and received."""
    listing = subprocess.run(["ss", "-tinpHO", "dst", "127.0.0.1"], capture_output=True, text=True, check=True).stdout
    totals = {}
    for line in listing.splitlines():
        for broker, process in site.processes.items():
            if f"pid={process.pid}," in line:
                local, remote = line.split()[3:5]
                totals[broker, local, remote] = sum(map(int, re.findall(r"bytes_(?:acked|received):(\d+)", line)))
    return totals


def busiest_over_mean(site: BalancedSite, seconds: float) -> float:
    """Measures the brokers' network traffic for `seconds`."""
    earlier = socket_bytes(site)
    time.sleep(seconds)

    traffic = dict.fromkeys(site.processes, 0)
    for connection, total in socket_bytes(site).items():
        traffic[connection[0]] += total - earlier.get(connection, 0)
    return max(traffic.values()) / statistics.mean(traffic.values())
