"""Calls every method of Kafka's Java clients, through programs/java/EveryMethod.java."""

import functools
import subprocess
from collections.abc import Iterator

from kafka_protocol.kafka_comparison.case import Case
from kafka_protocol.kafka_comparison.wire import Script
from support.java_programs import JAVA, LOGGING


def scripts(class_path: str) -> Iterator[tuple[str, Script]]:
    yield "Java", functools.partial(run, class_path)


def run(class_path: str, case: Case) -> None:
    command = [*JAVA, *LOGGING, "-cp", class_path, "EveryMethod", f"127.0.0.1:{case.server.port}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)

    # One step holds all results, so that a difference does not hide the later ones.
    lines = done.stdout.splitlines()
    case.record("EveryMethod", [f"{number:03} {line.replace('\t', ' = ')}" for number, line in enumerate(lines)])
    assert done.returncode == 0, done.stderr[-3000:]
