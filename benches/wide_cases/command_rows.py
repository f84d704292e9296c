"""The rows of the CLI, beside kcat on the same brokers. They measure the CPU time of the command itself."""

import contextlib
import functools
import json
import pathlib
import resource
import subprocess
from collections.abc import Iterator
from typing import Any

from support.harness import (  # type: ignore[import-not-found]
    Cluster,
    needs_program,
    plain_environment,
)

from wide_cases.rows import Contender, Row, timed

LINES = {"small": 10, "large": 200_000}
PARTITIONS = 16
# The name of a row, the CLI's arguments, and kcat's. The topic `{size}` holds the lines of the standard input.
COMMANDS = [
    ("produce", "produce sink", "-P -t sink"),
    ("produce with keys", "produce sink --key-separator :", "-P -t sink -K :"),
    ("consume", "consume {size} --until-end", "-C -t {size} -e -q"),
    ("consume as JSON", "consume {size} --until-end --output json", "-C -t {size} -e -q -J"),
]
RATIO_MAX = 1.0


def rows() -> Iterator[Row]:
    needs_program("kcat", "kcat")
    with contextlib.closing(Cluster()) as cluster:
        cluster.create("sink", PARTITIONS, retention_bytes=1 << 24, segment_bytes=1 << 24)

        for size, count in LINES.items():
            lines = cluster.directory / f"{size}.jsonl"
            lines.write_text("".join(f"{number}:{log_line(number)}\n" for number in range(count)))
            cluster.create(size, PARTITIONS)
            cluster.ok(f"produce {size} --key-separator :", lines.read_text())

            for name, own, kcat in COMMANDS:
                commands = [cluster.cli_command(own.format(size=size)), ["kcat", "-b", cluster.bootstrap, *kcat.format(size=size).split()]]
                yield Row(f"raftline {name}, {size}", functools.partial(contenders, commands, lines), RATIO_MAX)


def log_line(number: int) -> str:
    return json.dumps({"level": "INFO", "message": "request completed", "path": f"/api/v1/orders/{number}", "duration_ms": number % 500})


def contenders(commands: list[list[Any]], lines: pathlib.Path) -> list[Contender]:
    def run(command: list[Any]) -> None:
        with lines.open() as stdin:
            subprocess.run(command, stdin=stdin, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, env=plain_environment(), check=True)

    return [Contender(timed(functools.partial(run, command)), cpu_seconds_of_commands) for command in commands]


def cpu_seconds_of_commands() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
