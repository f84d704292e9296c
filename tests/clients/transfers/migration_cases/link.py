"""Drives one cluster link through the CLI."""

import time
from collections.abc import Callable
from typing import Any

from support.harness import ServerGroup
from transfers.migration_cases.clients import assert_same, read
from transfers.migration_cases.clusters import Target

# The exit code of a check that finds an error.
NOT_HEALTHY = 10


class Link:
    def __init__(self, source: ServerGroup, target: Target, name: str) -> None:
        self.source = source
        self.target = target
        self.name = name

    @classmethod
    def create(cls, source: ServerGroup, target: Target, name: str, options: str = "", address: str | None = None) -> Link:
        """Links the topics whose names start with the link's name."""
        link = cls(source, target, name)
        link.run(f"create --source {address or source.bootstrap} --topics {name}.* {options}")
        return link

    def run(self, line: str, status: int = 0) -> Any:
        verb, _, options = line.partition(" ")
        return self.target.json(f"link {verb} {self.name} {options}", status)

    def wait_for(self, what: str, condition: Callable[[], object], seconds: int = 60) -> None:
        """Polls slowly, because most conditions start a process. A failure shows the link's state."""
        deadline = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < deadline, f"no {what} after {seconds} s:\n{self.target.cli(f'link describe {self.name} --partitions').stdout}"
            time.sleep(0.25)

    def partitions(self, topic: str) -> list[dict]:
        return [partition for found in self.run("describe")["topics"] if found["topic"] == topic for partition in found["partitions"]]

    def catch_up(self, topic: str) -> None:
        """Waits until the copy has the records that the source has now."""
        ends = [self.source.end(topic, partition) for partition in range(len(self.source.metadata()[1][topic]))]

        def is_copied() -> bool:
            copied = [partition["copied_end"] for partition in self.partitions(topic) if partition["state"] == "copying"]
            return len(copied) == len(ends) and all(copied_end >= end for copied_end, end in zip(copied, ends, strict=True))

        self.wait_for(f"copy of {topic} up to {ends}", is_copied)

    def wait_for_stop(self, topic: str, code: str) -> dict:
        """Returns the status of a topic's only partition, once it has stopped with this cause."""
        self.wait_for(f"stop with {code}", lambda: any(it["state"] == "stopped" and it["problem"]["code"] == code for it in self.partitions(topic)))
        return self.partitions(topic)[0]

    def pause(self, topic: str) -> None:
        self.run("pause")
        self.wait_for("pause", lambda: all(partition["state"] == "paused" for partition in self.partitions(topic)))

    def assert_copied(self, topic: str) -> None:
        """Compares both sides with librdkafka at both isolation levels, and with `link verify`."""
        self.catch_up(topic)
        for isolation in ("read_committed", "read_uncommitted"):
            assert_same(read(self.target, topic, isolation), read(self.source, topic, isolation))

        report = self.run(f"verify --topic {topic}")
        assert report["equal"] and report["compared_records"] > 0, report

    def promote(self) -> None:
        """Promotes and deletes the link."""
        report = self.run("promote")
        assert report["state"] == "done" and not report["aborted_transactions"], report
        self.run("delete")


def codes(problems: list[dict]) -> set[tuple[str, str]]:
    return {(problem["code"], problem["resource"]) for problem in problems}
