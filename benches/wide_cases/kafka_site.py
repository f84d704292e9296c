"""The topics and groups of one size on one cluster, and the timed connection that the Kafka rows use."""

import functools
import itertools
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from kafka_protocol.kafka_comparison.servers import (  # type: ignore[import-not-found]
    TRANSIENT_CODES,
    error_codes,
)
from support.harness import wait_for  # type: ignore[import-not-found]
from support.kafka_schemas import (  # type: ignore[import-not-found]
    decode_response,
    encode_request,
)
from support.kafka_wire import build_batch  # type: ignore[import-not-found]

type Message = dict[str, Any]
type Action = Callable[[], object]

TIMEOUT_MS = 60_000
# Decoding takes far longer than the brokers do, so only some responses are checked.
CHECK_INTERVAL = 50
ASSIGNMENT = {"BrokerIds": [1, 2, 3]}


@dataclass(frozen=True)
class Size:
    name: str
    # The number of topics, and of other named items such as groups and ACLs.
    items: int
    partitions_per_topic: int


SIZES = [Size("small", 1, 1), Size("large", 100, 10)]


class Site:
    """Broker 1 leads all partitions, and coordinates all groups and transactions. Each partition starts with one record."""

    def __init__(self, server: Any, size: Size) -> None:
        self.server = server
        self.size = size
        self.waited_seconds = 0.0
        self.topics = self.names("topic")

        assignments = [ASSIGNMENT | {"PartitionIndex": index} for index in range(size.partitions_per_topic)]
        creations = [{"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": assignments} for name in self.topics]
        created = server.must("CreateTopics", {"Topics": creations, "TimeoutMs": TIMEOUT_MS})["Topics"]
        self.ids = {topic["Name"]: topic["TopicId"] for topic in created}

        wait_for("broker 1 leads every partition", self.leads_all, 180)
        server.must("Produce", self.produce_request())

    def leads_all(self) -> bool:
        self.server.ask("ElectLeaders", {"TopicPartitions": None})
        return not any(error_codes(self.server.ask("ListOffsets", self.end_offsets_request())))

    def name(self, kind: str) -> str:
        return f"{kind}-{self.size.name}"

    def names(self, kind: str) -> list[str]:
        return [f"{self.name(kind)}-{item}" for item in range(self.size.items)]

    def partitions(self, topic_field: str, list_field: str, index_field: str | None = None, **fields: object) -> list[Message]:
        """Lists all partitions by topic: as indexes, or with `index_field` as items that have `fields`."""
        indexes = range(self.size.partitions_per_topic)
        items = [{index_field: index, **fields} if index_field else index for index in indexes]
        return [{topic_field: self.ids[name] if topic_field == "TopicId" else name, list_field: items} for name in self.topics]

    def produce_request(self) -> Message:
        topics = self.partitions("TopicId", "PartitionData", "Index", Records=build_batch([bytes(100)]))
        return {"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": topics}

    def end_offsets_request(self) -> Message:
        return {"ReplicaId": -1, "TimeoutMs": TIMEOUT_MS, "Topics": self.partitions("Name", "Partitions", "PartitionIndex", Timestamp=-1)}

    def offsets(self) -> list[Message]:
        topics = self.partitions("Name", "Partitions", "PartitionIndex")
        return [topic | {"TopicId": self.ids[topic["Name"]]} for topic in topics]

    def first_offset(self) -> list[Message]:
        return [self.offsets()[0] | {"Partitions": [{}]}]

    @functools.cached_property
    def groups(self) -> list[str]:
        """Empty groups with one committed offset each."""
        for group in self.names("group"):
            self.server.must("OffsetCommit", {"GroupId": group, "Topics": self.first_offset()})
        return self.names("group")

    @functools.cached_property
    def transactions(self) -> list[str]:
        for name in self.names("idle"):
            self.producer(name)
        return self.names("idle")

    def producer(self, name: str) -> Message:
        issued = self.server.must("InitProducerId", {"TransactionalId": name, "TransactionTimeoutMs": TIMEOUT_MS})
        return {"TransactionalId": name, "ProducerId": issued["ProducerId"], "ProducerEpoch": issued["ProducerEpoch"]}

    def exchange(self, frame: bytes) -> bytes:
        connection = self.server.connection
        began = time.perf_counter()
        connection.socket.sendall(frame)
        response = connection.receive_frame()
        self.waited_seconds += time.perf_counter() - began
        return bytes(response)

    def ask(self, api: str, request: Message, version: int | None = None) -> Message:
        version = version or self.server.versions[api][-1]
        return self.exchange_checked(api, version, encode_request(self.server.apis[api], version, request))

    def exchange_checked(self, api: str, version: int, frame: bytes, expected_code: int = 0) -> Message:
        """Sends a request that must succeed, and retries it after an error that every client retries."""
        deadline = time.monotonic() + TIMEOUT_MS / 1000
        while True:
            response = decode_response(self.server.apis[api], version, self.exchange(frame))
            codes = set(error_codes(response)) - {expected_code}
            if not codes:
                return dict(response)
            assert codes <= TRANSIENT_CODES and time.monotonic() < deadline, f"{api} failed with {codes}"
            time.sleep(0.001)

    def prepared(self, api: str, request: Message, expected_code: int = 0) -> Action:
        """Encodes a request once, and returns the function that sends it."""
        version = self.server.versions[api][-1]
        frame = encode_request(self.server.apis[api], version, request)
        numbers = itertools.count()

        def send() -> None:
            if next(numbers) % CHECK_INTERVAL == 0:
                self.exchange_checked(api, version, frame, expected_code)
            else:
                self.exchange(frame)

        return send

    def timed(self, actions: list[Action]) -> float:
        self.waited_seconds = 0.0
        for action in actions:
            action()
        return self.waited_seconds
