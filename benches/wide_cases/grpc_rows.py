"""The rows of Raftline's own gRPC API, which have no control."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

from support.harness import Cluster, wait_for  # type: ignore[import-not-found]
from support.kafka_wire import build_batch  # type: ignore[import-not-found]

from wide_cases.grpc_client import GrpcClient
from wide_cases.rows import Contender, Row, cpu_clock, timed

# The number of a topic's partitions, and of a batch's records.
SIZES = {"small": 1, "large": 1000}


def requests(name: str, count: int) -> dict[str, dict[str, Any]]:
    """Returns the request of each method. Each write precedes the read that needs its data."""
    first = {"topic": name, "partition": 0}
    return {
        "Produce": first | {"batch": build_batch([bytes(100)] * count)},
        "Fetch": first | {"offset": 0, "max_bytes": 1},
        "ListOffset": first | {"end": True},
        "Metadata": {"topics": [name]},
        "DescribeTopic": {"name": name},
        "CommitOffsets": {"group": name, "member_epoch": -1, "offsets": [{"topic": name, "partition": index, "offset": 0} for index in range(count)]},
        "FetchOffsets": {"group": name},
        "DescribeConsumerGroup": {"group": name},
        "ListConsumerGroups": {},
    }


def succeeds(call: Callable[[], None]) -> bool:
    """A new leader or coordinator rejects its first calls."""
    with contextlib.suppress(AssertionError):
        call()
        return True
    return False


def rows() -> Iterator[Row]:
    with contextlib.closing(Cluster()) as cluster:

        def prepare(topic: str, method: str, fields: dict[str, Any]) -> list[Contender]:
            client = GrpcClient("raftline.api.v1.binpb", cluster.grpc[cluster.leader(topic) - 1])
            call = client.prepared(f"raftline.api.v1.Broker.{method}", fields)
            wait_for(f"{method} succeeds", functools.partial(succeeds, call))
            return [Contender(timed(call), cpu_clock(cluster.processes.values()))]

        for size, count in SIZES.items():
            cluster.create(size, count)
            cluster.wait_until_healthy()
            for method, fields in requests(size, count).items():
                yield Row(f"{method}, {size}", functools.partial(prepare, size, method, fields))
