"""The rows of a Redis table on three brokers, beside one Valkey that fsyncs every write."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any

from support.redis_cluster import (  # type: ignore[import-not-found]
    DURABLE,
    TABLE,
    Brokers,
    Connection,
    Error,
    Valkey,
)

from wide_cases.rows import Contender, Row, cpu_clock, timed

VALUE = "v" * 100
PIPELINES = {"small": 1, "large": 100}
# Each write precedes the read that needs its keys. `{}` stands for the command's place in the pipeline.
WORKLOADS = [
    [f"SET string:{{}} {VALUE}"],
    ["GET string:{}"],
    ["INCR counter:{}"],
    [f"HSET hash field:{{}} {VALUE}"],
    ["HGET hash field:{}"],
    [f"LPUSH list {VALUE}", "RPOP list"],
    ["ZINCRBY scores 1 member:{}"],
    ["ZRANGE scores 0 9"],
    [f"XADD stream MAXLEN 1000 * field {VALUE}"],
]


def rows() -> Iterator[Row]:
    with contextlib.closing(Brokers()) as raftline, contextlib.closing(Valkey(*DURABLE)) as valkey:
        raftline.ok(f"table create {TABLE} --redis")

        def prepare(commands: list[list[str]]) -> list[Contender]:
            return [contender(cluster, commands) for cluster in (raftline, valkey)]

        for size, length in PIPELINES.items():
            for lines in WORKLOADS:
                commands = [line.format(place).split() for place in range(length) for line in lines]
                name = " + ".join(line.split()[0] for line in lines)
                yield Row(f"{name}, {size}", functools.partial(prepare, commands))


def contender(cluster: Any, commands: list[list[str]]) -> Contender:
    connection = Connection(cluster.redis[cluster.leader(TABLE) - 1])

    def send() -> None:
        errors = [reply for reply in connection.pipeline(commands) if isinstance(reply, Error)]
        assert not errors, errors[0]

    return Contender(timed(send), cpu_clock(cluster.processes.values()))
