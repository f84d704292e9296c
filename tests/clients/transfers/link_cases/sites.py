"""Clusters for one case each, and the link between two of them."""

import json
import shutil
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any, Self

from confluent_kafka import Producer
from support.harness import BROKER, CLI, Cluster, plain_environment

SITE_FLAGS = {"default-partitions": 1, "group-initial-rebalance-delay-ms": 0}
TIMEOUT = 60
# The exit code of a check that found an error.
FOUND_ERROR = 10
# The options of a topic that is compacted at once, on a site with a short `cleanup-interval-ms`.
COMPACTED = "-c cleanup.policy=compact -c max.compaction.lag.ms=100"


def same(found: object, expected: object) -> None:
    assert found == expected, f"expected {expected!r:.1000}, but found {found!r:.1000}"


def eventually(read: Callable[[], object], expected: object = True) -> None:
    """Polls until `read` returns the expected value. Its commands may fail meanwhile."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return same(read(), expected)
        except (AssertionError, LookupError, urllib.error.HTTPError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.25)


def codes(problems: list[dict[str, str]]) -> set[tuple[str, str]]:
    return {(problem["code"], problem["resource"]) for problem in problems if problem["severity"] == "error"}


class Site(Cluster):
    """A cluster with every listener, which runs inside a `with` block on any thread."""

    def __init__(self, size: int = 1, **options: Any) -> None:
        usual = {"http": True, "etcd": True, "redis": True, "binary": BROKER, "defaults": SITE_FLAGS}
        super().__init__(size, start=False, **usual | options)

    def with_flags(self, flags: dict[str, object]) -> Self:
        self.flags |= flags
        return self

    def with_acls(self) -> Self:
        """Makes a single broker enforce ACLs, but allow everything that has none."""
        self.switches = ("--allow-everyone-if-no-acl-found",)
        return self.with_flags({"acls": "enforce"})

    def __enter__(self) -> Self:
        try:
            self.start_all()
            self.wait_until_healthy()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        try:
            if error and self.processes:
                error.add_note(self.diagnosis())

            for broker in range(1, self.size + 1):
                assert "panicked" not in self.log(broker).read_text(), self.tail(broker)
            for broker, process in self.processes.items():
                assert process.poll() is None, self.tail(broker)
        finally:
            self.close()

    def diagnosis(self) -> str:
        """Returns the text that accompanies a failure."""
        return self.cli("link describe dr --partitions --timeout 5").stdout

    def health(self) -> str:
        return self.cli("cluster health --timeout 5").stdout

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.grpc[0]}"

    def json(self, line: str, status: int = 0) -> Any:
        return json.loads(self.ok(f"{line} -o json", status=status))

    def refuses(self, line: str, reason: str, stdin: str = "") -> None:
        done = self.run(line, stdin)
        assert done.returncode == 1 and reason in done.stderr.lower(), done

    def produce(self, topic: str, *values: object, partition: int = 0) -> None:
        self.ok(f"produce {topic} -p {partition}", "".join(f"{value}\n" for value in values))

    def records(self, topic: str, partition: int = 0) -> list[str]:
        """Returns each committed record as `OFFSET:VALUE`."""
        return self.ok(rf"consume {topic} --partition {partition} --until-end --isolation read-committed -f '%o:%s\n'").split()

    def put(self, topic: str, values: dict[str, str | None]) -> None:
        """Writes keys to partition 0. `None` deletes a key."""
        self.ok(f"produce {topic} -p 0 -K : --tombstone", "".join(f"{key}:{value or ''}\n" for key, value in values.items()))

    def keyed_records(self, topic: str) -> list[tuple[str, str | None]]:
        """Returns each record's key and value, which is `None` for a tombstone."""
        rows = map(str.split, self.ok(rf"consume {topic} --until-end -f '%k %S %s\n'").splitlines())
        return [(key, None if size == "-1" else value[0]) for key, size, *value in rows]

    def live_keys(self, topic: str) -> dict[str, str]:
        return {key: value for key, value in dict(self.keyed_records(topic)).items() if value is not None}

    def wait_until_purged(self, topic: str) -> None:
        """Waits until compaction has removed every tombstone, which needs a later record."""
        eventually(lambda: all(value is not None for _, value in self.keyed_records(topic)))

    def commit(self, group: str, topic: str, offset: int) -> None:
        self.ok(f"group reset {group} --topic {topic} -p 0 --to-offset {offset} --new")

    def offsets(self, group: str) -> list[str]:
        return self.ok(f"group export {group}").split()

    def open_transaction(self, topic: str, value: str) -> Producer:
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0, "transactional.id": value, "transaction.timeout.ms": 900_000})
        producer.init_transactions(TIMEOUT)
        producer.list_topics(topic, TIMEOUT)
        producer.begin_transaction()
        producer.produce(topic, value, partition=0)
        same(producer.flush(TIMEOUT), 0)
        return producer

    def registry(self, path: str, body: object = None, method: str | None = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.registries[0] + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.load(response)

    def leave_replica_behind(self, partition: str) -> None:
        """Stops one of a partition's replicas, in a cluster of five brokers."""
        self.ok(f"partition move {partition} --replicas 4,5,1")
        self.wait_until_healthy()
        self.stop(1)

    def recover_from_stale_replica(self, partition: str) -> None:
        self.kill(4)
        self.kill(5)
        self.start(1)
        eventually(lambda: self.run(f"partition recover {partition}", "accept data loss\n").returncode, 0)

        self.start(4)
        self.start(5)
        self.wait_until_healthy()

    def restore(self) -> None:
        """Replaces the cluster with one that is restored from its data directories, at the same addresses."""
        brokers = list(self.processes)
        for broker in brokers:
            self.kill(broker)

        restored = self.directory / "restored"
        command = [CLI, "cluster", "restore", "--to", restored, *map(self.data_dir, brokers)]
        done = subprocess.run(command, env=plain_environment(), capture_output=True, text=True, check=False)
        assert done.returncode == 0, done

        for broker in brokers:
            shutil.rmtree(self.data_dir(broker))
            (restored / f"node-{broker}").rename(self.data_dir(broker))
        self.start_all()
        self.wait_until_healthy()


class Link:
    """Creates the link `dr` on the target, unless `options` is `None`."""

    def __init__(self, source: Site, target: Site, options: str | None = "") -> None:
        self.source = source
        self.target = target
        if options is not None:
            target.ok(f"link create dr --source {source.bootstrap} {options}")

    def reverse(self) -> Link:
        """Turns the link around after its cutover, and returns the new one."""
        self.target.ok(f"link reverse dr --to {self.source.address}")
        self.target.ok("link delete dr")
        return Link(self.target, self.source, None)

    def describe(self) -> Any:
        return self.target.json("link describe dr")

    def errors(self) -> set[tuple[str, str]]:
        return codes(self.describe()["problems"])

    def partition(self, topic: str, partition: int = 0) -> Any:
        return self.target.json(f"link describe dr --topic {topic}")["topics"][0]["partitions"][partition]

    def wait_for_copy(self, topic: str, partition: int = 0) -> None:
        eventually(lambda: self.partition(topic, partition)["copied_end"] == self.source.end(topic, partition))

    def wait_for_stop(self, topic: str, code: str, next_step: str) -> None:
        eventually(lambda: (self.partition(topic)["problem"] or {}).get("code"), code)

        status = self.partition(topic)
        same(status["state"], "stopped")
        assert next_step in status["problem"]["next_step"], status
        assert status["problem"]["message"] in self.target.ok("link describe dr")

    def wait_for_metadata(self) -> None:
        """Waits until the link has finished another copy of the topics."""
        now_ms = time.time() * 1000
        eventually(lambda: (self.describe()["metadata_copied_at_ms"] or 0) > now_ms)

    def wait_for_offsets(self) -> None:
        """Waits until the link has finished another copy of the group offsets."""
        now_ms = time.time() * 1000
        eventually(lambda: (self.describe()["offsets_copied_at_ms"] or 0) > now_ms)

    def blockers(self) -> set[tuple[str, str]]:
        return codes(self.target.json("link promote dr --dry-run", FOUND_ERROR)["blockers"])

    def pause(self) -> None:
        self.target.ok("link pause dr")
        eventually(lambda: {partition["state"] for topic in self.describe()["topics"] for partition in topic["partitions"]}, {"paused"})

    def verify(self, record_count: int) -> None:
        report = self.target.json("link verify dr")
        same((report["difference_count"], report["compared_records"]), (0, record_count))
