"""A cluster with a bucket, and a tiered topic whose values follow from their numbers."""

import contextlib
import hashlib
import json
import time
import urllib.request
from collections.abc import Iterable, Iterator
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from support.object_stores import MinIO, ObjectStore, Proxy

from transfers.link_cases.sites import TIMEOUT, Site, eventually, same

TOPIC = "events"
VALUE_BYTES = 1024
SEGMENT_BYTES = 64 << 10
LOCAL_BYTES = 2 * SEGMENT_BYTES
# The records of ten times the local retention.
COUNT = 10 * LOCAL_BYTES // VALUE_BYTES
# Retention deletes whole segments, so more than its limit may remain.
LOCAL_COUNT_MAX = 3 * LOCAL_BYTES // VALUE_BYTES
CONFIGS = {
    "remote.storage.enable": "true",
    "retention.ms": -1,
    "local.retention.bytes": LOCAL_BYTES,
    "segment.bytes": SEGMENT_BYTES,
    "remote.copy.lag.ms": 200,
}


def value(number: int) -> str:
    return f"{number:08}" + hashlib.shake_128(str(number).encode()).hexdigest(VALUE_BYTES // 2 - 4)


def check_values(found: list[str], numbers: Iterable[int]) -> None:
    expected = [value(number) for number in numbers]
    for position, (left, right) in enumerate(zip(found, expected, strict=False)):
        assert left == right, f"record {position} is {left:.20}, not {right:.20}"
    same(len(found), len(expected))


def config_flags(configs: dict[str, object]) -> str:
    """In a config's name, `_` stands for a dot. Later values replace earlier ones."""
    named = {name.replace("_", "."): setting for name, setting in configs.items()}
    return " ".join(f"-c {name}={setting}" for name, setting in named.items())


def record_objects(store: ObjectStore) -> list[str]:
    return [key for key in store.objects() if key.endswith(".batches")]


class TieredSite(Site):
    """A cluster without periodic backups, whose retention reacts quickly."""

    def __init__(self, flags: dict[str, str], size: int = 1, **options: Any) -> None:
        super().__init__(size, **options)
        self.flags |= {"cleanup-interval-ms": 200, "backup-interval-ms": 0, **flags}

    def diagnosis(self) -> str:
        return self.cli(f"bucket status --topic {TOPIC} --timeout 5").stdout

    def create_tiered(self, options: str = "", **configs: object) -> None:
        self.ok(f"topic create {TOPIC} {options} {config_flags(CONFIGS | configs)}")

    def alter(self, **configs: object) -> None:
        self.ok(f"topic alter {TOPIC} {config_flags(configs)}")

    def client_settings(self) -> dict[str, object]:
        running = ",".join(f"127.0.0.1:{self.kafka[broker - 1]}" for broker in self.processes)
        return {"bootstrap.servers": running, "log_level": 0, "enable.metrics.push": False, "reconnect.backoff.max.ms": 500}

    def write(self, numbers: Iterable[int], topic: str = TOPIC, base_time: int = 0, keys: dict[int, str] | None = None, batch_bytes: int = 16 << 10) -> None:
        """Produces to partition 0. With `base_time`, a record's timestamp is that plus its number."""
        producer = Producer({**self.client_settings(), "enable.idempotence": True, "batch.size": batch_bytes, "linger.ms": 100})
        producer.list_topics(topic, TIMEOUT)
        errors = set()

        for number in numbers:
            key = keys[number] if keys else None
            producer.produce(topic, value(number), key, 0, timestamp=base_time and base_time + number, on_delivery=lambda error, _: errors.add(error))
        same((producer.flush(TIMEOUT), errors), (0, {None}))

    def fill(self, count: int = COUNT, **configs: object) -> None:
        self.create_tiered(**configs)
        self.write(range(count))
        self.wait_for_trim()

    @contextlib.contextmanager
    def consumer(self, offset: int = 0, **settings: object) -> Iterator[Consumer]:
        """Yields a read_committed librdkafka consumer, which reports an offset out of range as an error."""
        strict = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True, "enable.partition.eof": True}
        with contextlib.closing(Consumer({**self.client_settings(), **strict, **settings})) as consumer:
            consumer.assign([TopicPartition(TOPIC, 0, offset)])
            yield consumer

    def values(self, options: str = "--isolation read-committed") -> list[str]:
        return self.ok(f"consume {TOPIC} --until-end {options}").split()

    def check(self, numbers: range | list[int], offset: int = 0) -> None:
        """Reads from an offset to the end, through both Kafka's API and gRPC."""
        with self.consumer(offset) as consumer:
            check_values(list(polled_values(consumer)), numbers)
        check_values(self.values(f"--isolation read-committed --from {offset}"), numbers)

    def uploads(self) -> Any:
        done = self.run(f"bucket status --topic {TOPIC} -o json")
        assert done.stdout, done
        status = json.loads(done.stdout)[0]["partitions"][0]
        assert status["leader"], status
        return status

    def wait_for_error(self, cause: str) -> None:
        eventually(lambda: cause in (self.uploads()["error"] or ""))

    def wait_for_upload(self) -> None:
        eventually(lambda: self.uploads()["next_upload_offset"] == self.end(TOPIC))

    def wait_for_trim(self, local_count_max: int = LOCAL_COUNT_MAX) -> None:
        self.wait_for_upload()
        eventually(lambda: self.uploads()["local_start_offset"] >= self.end(TOPIC) - local_count_max)

    def holders(self, number: int) -> set[int]:
        """Returns the running brokers that have a record in their segments."""
        brokers = set()
        for broker in self.processes:
            for segment in self.data_dir(broker).glob("groups/*/*.segment"):
                with contextlib.suppress(FileNotFoundError):
                    if value(number).encode() in segment.read_bytes():
                        brokers.add(broker)
        return brokers

    def metric(self, series: str, broker: int = 1) -> float:
        with urllib.request.urlopen(f"{self.registries[broker - 1]}/metrics", timeout=TIMEOUT) as page:
            samples = [float(line.split()[-1]) for line in page.read().decode().splitlines() if line.startswith(series)]
        assert samples, f"no metric is named {series}"
        return sum(samples)

    def kill_leader(self) -> int:
        leader = self.leader(TOPIC)
        self.kill(leader)
        self.lead_elsewhere(TOPIC, 0, leader)
        return leader

    def lead_from(self, broker: int) -> None:
        self.ok(f"partition transfer {TOPIC}/0 --to {broker}")
        eventually(lambda: self.leader(TOPIC), broker)


def polled_values(consumer: Consumer) -> Iterator[str]:
    """Yields the values up to the partition's end, and fails on any error that reaches the application."""
    while True:
        message = consumer.poll(TIMEOUT)
        assert message is not None, f"no record arrived after {consumer.position(consumer.assignment())}"
        if error := message.error():
            assert error.code() == KafkaError._PARTITION_EOF, error
            return
        yield message.value().decode()


def now_ms() -> int:
    return int(time.time() * 1000)


@contextlib.contextmanager
def proxied_site(size: int = 1, **flags: str) -> Iterator[tuple[TieredSite, Proxy]]:
    with MinIO() as store, Proxy(store) as proxy, TieredSite(proxy.flags() | flags, size) as site:
        yield site, proxy
