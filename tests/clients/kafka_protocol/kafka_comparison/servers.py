"""One Kafka broker and one Raftline broker with the same settings."""

import itertools
import time
from collections.abc import Iterator
from typing import Any

from support.harness import Cluster, wait_for
from support.kafka_cluster import Kafka
from support.kafka_schemas import Api, Connection, Message

SESSION_TIMEOUT_MS = 600_000
HEARTBEAT_INTERVAL_MS = 500
# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR and CONCURRENT_TRANSACTIONS.
TRANSIENT_CODES = {14, 15, 16, 51}
TRANSIENT_SECONDS_MAX = 2
# Kafka never answers some requests.
RESPONSE_SECONDS_MAX = 6


def start_kafka(class_path: str) -> Kafka:
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "num.partitions": 4,
        "offsets.topic.num.partitions": 16,
        "share.coordinator.state.topic.num.partitions": 1,
        "group.initial.rebalance.delay.ms": 0,
        "group.min.session.timeout.ms": 1000,
        # By default, Kafka delays writes and assignments, to batch them.
        "controller.quorum.append.linger.ms": 0,
        "group.coordinator.append.linger.ms": 0,
        "share.coordinator.append.linger.ms": 0,
    }
    for protocol in ("consumer", "share"):
        settings |= {
            f"group.{protocol}.assignment.interval.ms": 0,
            f"group.{protocol}.assignor.offload.enable": "false",
            f"group.{protocol}.heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS,
            f"group.{protocol}.min.heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS,
        }
    settings |= dict.fromkeys(["group.consumer.session.timeout.ms", "group.consumer.max.session.timeout.ms"], SESSION_TIMEOUT_MS)

    single_replica = ["min.insync.replicas", "offsets.topic.replication.factor"]
    for topic in ("transaction.state.log", "share.coordinator.state.topic"):
        single_replica += [f"{topic}.replication.factor", f"{topic}.min.isr"]
    settings |= dict.fromkeys(single_replica, 1)

    return Kafka(class_path, size=1, settings=settings, jvm_flags=("-Xmx2G", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"))


def start_raftline() -> Cluster:
    flags = {
        "acls": "log",
        "super-users": "User:ANONYMOUS",
        "group-consumer-session-timeout-ms": SESSION_TIMEOUT_MS,
        "group-consumer-heartbeat-interval-ms": HEARTBEAT_INTERVAL_MS,
    }
    return Cluster(size=1, **flags)


def error_codes(value: Any) -> Iterator[int]:
    """Yields the error codes, other than 0, at every depth of a response."""
    if isinstance(value, list):
        for item in value:
            yield from error_codes(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if not name.endswith("ErrorCode"):
                yield from error_codes(item)
            elif item != 0:
                yield item


class Server:
    """Sends requests to one broker, by default in the newest version that the broker and the definitions have."""

    def __init__(self, port: int, apis: dict[str, Api], timeout_seconds: float = RESPONSE_SECONDS_MAX) -> None:
        self.port = port
        self.apis = apis
        self.timeout_seconds = timeout_seconds
        self.connection = Connection(port, timeout_seconds)
        self.barriers = itertools.count(1)

        advertised = {it["ApiKey"]: it for it in self.ask("ApiVersions", {}, 0)["ApiKeys"]}
        self.versions = {
            name: [version for version in api.versions if it["MinVersion"] <= version <= it["MaxVersion"]]
            for name, api in apis.items()
            if (it := advertised.get(api.key))
        }

    def reconnect(self) -> None:
        self.connection.close()
        self.connection = Connection(self.port, self.timeout_seconds)

    def ask(self, api: str, request: Message, version: int | None = None) -> Message:
        """Sends a request, and repeats it briefly after an error that every client retries."""
        if version is None:
            version = self.versions[api][-1]

        deadline = time.monotonic() + TRANSIENT_SECONDS_MAX
        while True:
            response = self.connection.ask(self.apis[api], version, request)
            if TRANSIENT_CODES.isdisjoint(error_codes(response)) or time.monotonic() > deadline:
                return response
            time.sleep(0.005)

    def must(self, api: str, request: Message, version: int | None = None) -> Message:
        """Sends a request that must succeed."""
        response = self.ask(api, request, version)
        assert not any(error_codes(response)), f"{api} failed: {response}"
        return response

    def settle(self) -> None:
        """Waits until all metadata changes so far are in force. Kafka answers before its broker has applied them.

        A later change serves as a barrier. It takes two, because the first may become visible while its batch is applied.
        """
        entity = {"EntityType": "client-id", "EntityName": "barrier"}
        query = {"Components": [{"EntityType": "client-id", "MatchType": 0, "Match": "barrier"}]}

        for rate in itertools.islice(self.barriers, 2):
            value = {"Key": "producer_byte_rate", "Value": rate}
            self.must("AlterClientQuotas", {"Entries": [{"Entity": [entity], "Ops": [value]}]})

            deadline = time.monotonic() + 30
            while [it["Values"] for it in self.must("DescribeClientQuotas", query)["Entries"]] != [[value]]:
                assert time.monotonic() < deadline, "a changed quota did not become visible"

    def wait_for_coordinators(self) -> None:
        """Creates the internal topics, and waits until all their partitions are loaded."""
        for key_type, listing in enumerate(["ListGroups", "ListTransactions"]):
            for api, request in [("FindCoordinator", {"KeyType": key_type, "CoordinatorKeys": ["any"]}), (listing, {})]:
                wait_for(api, lambda api=api, request=request: not any(error_codes(self.ask(api, request))), 60)
                self.settle()
