"""The rows of the Kafka API, beside three Kafka brokers."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any

from kafka_protocol.kafka_comparison.servers import Server  # type: ignore[import-not-found]
from kafka_protocol.list_apis import pin_coordinators  # type: ignore[import-not-found]
from support.harness import Cluster  # type: ignore[import-not-found]
from support.java import VERSION, fetched_class_path  # type: ignore[import-not-found]
from support.kafka_cluster import Kafka  # type: ignore[import-not-found]
from support.kafka_schemas import load_apis  # type: ignore[import-not-found]

from wide_cases.kafka_apis import NOT_MEASURED, WORKLOADS, Workload
from wide_cases.kafka_site import SIZES, TIMEOUT_MS, Site, Size
from wide_cases.rows import Contender, Row, cpu_clock

RATIO_MAX = 1.5
FLAGS = {"acls": "log", "super-users": "User:ANONYMOUS", "group-consumer-session-timeout-ms": TIMEOUT_MS}
KAFKA_SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "offsets.topic.num.partitions": 16,
    "share.coordinator.state.topic.num.partitions": 16,
    "group.initial.rebalance.delay.ms": 0,
}


def rows() -> Iterator[Row]:
    with contextlib.ExitStack() as stack:
        raftline = stack.enter_context(contextlib.closing(Cluster(**FLAGS)))
        class_path = fetched_class_path(raftline.directory, f"org.apache.kafka:kafka_2.13:{VERSION}")
        clusters = [raftline, stack.enter_context(contextlib.closing(Kafka(class_path, settings=KAFKA_SETTINGS)))]

        apis = load_apis(class_path)
        servers = [connect(cluster, apis) for cluster in clusters]
        missing = servers[0].versions.keys() - NOT_MEASURED - {api for workload in WORKLOADS for api in workload.apis}
        assert not missing, f"no workload has {missing}"

        @functools.cache
        def sites(size: Size) -> list[Site]:
            return [Site(server, size) for server in servers]

        def prepare(workload: Workload, size: Size) -> list[Contender]:
            return [
                Contender(functools.partial(site.timed, workload.prepare(site)), cpu_clock(cluster.processes.values()))
                for site, cluster in zip(sites(size), clusters, strict=True)
            ]

        # Idle partitions slow Kafka down, so the large topics exist only after all small rows.
        for size in SIZES:
            for workload in WORKLOADS:
                if workload.has_sizes or size == SIZES[0]:
                    yield Row(f"{' + '.join(workload.apis)}, {size.name}", functools.partial(prepare, workload, size), RATIO_MAX)


def connect(cluster: Any, apis: dict[str, Any]) -> Any:
    server = Server(cluster.kafka[0], apis, 2 * TIMEOUT_MS / 1000)
    server.wait_for_coordinators()
    pin_coordinators(server)
    return server
