"""The rows of a key-value table on three brokers, beside three etcd members."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any

from support.etcd_cluster import (  # type: ignore[import-not-found]
    TABLE,
    Brokers,
    EtcdMembers,
    build,
)

from wide_cases.grpc_client import GrpcClient
from wide_cases.rows import Contender, Row, cpu_clock, timed

type Call = tuple[str, dict[str, Any]]

VALUE = bytes(100)
# The number of keys in a transaction or a range. A single Put has that many times the bytes.
SIZES = {"small": 1, "large": 100}


def workloads(name: str, count: int) -> dict[str, list[Call]]:
    """Returns the calls of each row. Each write precedes the read that needs its keys."""
    puts = {"success": [{"request_put": {"key": f"{name}/{number}".encode(), "value": VALUE}} for number in range(count)]}
    prefix = {"key": f"{name}/".encode(), "range_end": f"{name}0".encode()}
    return {
        "Put": [("KV.Put", {"key": b"key", "value": VALUE * count})],
        "Txn": [("KV.Txn", puts)],
        "Range": [("KV.Range", prefix)],
        "Serializable Range": [("KV.Range", prefix | {"serializable": True})],
        "Txn + DeleteRange": [("KV.Txn", puts), ("KV.DeleteRange", prefix)],
        "LeaseGrant + Txn + LeaseRevoke": [("Lease.LeaseGrant", {"ID": 1, "TTL": 60}), ("KV.Txn", puts), ("Lease.LeaseRevoke", {"ID": 1})],
    }


def rows() -> Iterator[Row]:
    build("etcd")
    with contextlib.closing(Brokers()) as raftline, contextlib.closing(EtcdMembers()) as etcd:

        def prepare(calls: list[Call]) -> list[Contender]:
            return [contender(cluster, calls) for cluster in (raftline, etcd)]

        for size, count in SIZES.items():
            for name, calls in workloads(size, count).items():
                yield Row(f"{name}, {size}", functools.partial(prepare, calls))


def contender(cluster: Any, calls: list[Call]) -> Contender:
    client = GrpcClient("etcd.binpb", cluster.etcd[cluster.leader(TABLE) - 1])
    actions = [client.prepared(f"etcdserverpb.{method}", fields) for method, fields in calls]

    def send() -> None:
        for action in actions:
            action()

    return Contender(timed(send), cpu_clock(cluster.processes.values()))
