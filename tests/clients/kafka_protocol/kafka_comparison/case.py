"""The state of one case on one server: its names, its fixtures, and the rows that it has observed."""

import functools
import struct
import time
import uuid
import zlib
from dataclasses import dataclass

from kafka_protocol.kafka_comparison.rows import RowWriter
from kafka_protocol.kafka_comparison.servers import (
    SESSION_TIMEOUT_MS,
    Server,
    error_codes,
)
from support.harness import text, wait_for
from support.kafka_schemas import Message
from support.kafka_wire import build_batch

TIMEOUT_MS = 10_000
# The timestamp of a topic's first batch. It is in the past, and within the retention.
FIRST_TIME_MS = int(time.time() // 86_400 - 1) * 86_400_000
TOPIC_RESOURCE, GROUP_RESOURCE = 2, 32


@dataclass(frozen=True)
class Topic:
    name: str
    id: uuid.UUID


@dataclass
class Producer:
    id: int
    epoch: int

    @property
    def fields(self) -> Message:
        return {"ProducerId": self.id, "ProducerEpoch": self.epoch}


class Case:
    """Each fixture is created when it is first used."""

    def __init__(self, server: Server, title: str, shared_topic: Topic | None = None) -> None:
        self.server = server
        self.prefix = f"c{zlib.crc32(title.encode()):08x}-"
        self.group = self.name("group")
        self.transactional_id = self.name("transaction")
        # A topic that no case changes.
        self.shared_topic = shared_topic
        self.topic_names = {shared_topic.id: shared_topic.name} if shared_topic else {}
        # The request that a scenario tests, after its variation, and its version.
        self.request: Message = {}
        self.version = 0
        # The rows of each observed request.
        self.steps: list[tuple[str, list[str]]] = []

    def name(self, kind: str) -> str:
        return self.prefix + kind

    def observe(self, api: str, request: Message, version: int | None = None, note: str = "") -> Message | None:
        """Sends a request, and records its response for the comparison. Returns `None` if there is no response."""
        try:
            response = self.server.ask(api, request, version)
        except (ConnectionError, TimeoutError) as error:
            self.server.reconnect()
            outcome = "is not answered" if isinstance(error, TimeoutError) else "closes the connection"
            self.record(f"{api} {note}", [f"{api} {outcome}"])
            return None

        self.record_response(api, response, note)
        return response

    def record_response(self, api: str, response: Message, note: str = "") -> None:
        self.record(f"{api} {note}", list(RowWriter(self.prefix, self.topic_names).rows(api, response)))

    def record(self, step: str, rows: list[str]) -> None:
        self.steps.append((step.replace(self.prefix, "").strip(), sorted(set(rows))))

    def create_topic(self, name: str, partitions: int = 2) -> Topic:
        """Creates a topic whose partition 0 has a batch of two records, and a later one with one record."""
        creation = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": [{"Name": "retention.ms", "Value": "-1"}]}
        topic = Topic(name, self.server.must("CreateTopics", {"Topics": [creation]})["Topics"][0]["TopicId"])
        self.topic_names[topic.id] = name
        self.server.settle()

        for delay, values in enumerate([[b"a", b"b"], [b"c"]]):
            self.server.must("Produce", produce_request(topic, build_batch(values, time_ms=FIRST_TIME_MS + delay)))
        return topic

    @functools.cached_property
    def topic(self) -> Topic:
        return self.create_topic(self.name("topic"))

    def join_request(self, member_id: str) -> Message:
        # The consumer protocol's subscription, in version 0.
        subscription = struct.pack(">hi", 0, 1) + text(self.shared_topic.name) + struct.pack(">i", -1)
        return {
            "GroupId": self.group,
            "SessionTimeoutMs": SESSION_TIMEOUT_MS,
            "RebalanceTimeoutMs": SESSION_TIMEOUT_MS,
            "MemberId": member_id,
            "ProtocolType": "consumer",
            "Protocols": [{"Name": "range", "Metadata": subscription}],
        }

    def new_member_id(self) -> str:
        return self.server.ask("JoinGroup", self.join_request(""))["MemberId"]

    @functools.cached_property
    def joined_member(self) -> Message:
        """The only member of a classic group, which has not sent its assignment yet."""
        joined = self.server.must("JoinGroup", self.join_request(self.new_member_id()))
        return {"GroupId": self.group, "MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}

    def sync_request(self) -> Message:
        assignment = {"MemberId": self.joined_member["MemberId"], "Assignment": b"assignment"}
        return self.joined_member | {"ProtocolType": "consumer", "ProtocolName": "range", "Assignments": [assignment]}

    @functools.cached_property
    def member(self) -> Message:
        """The only member of a stable classic group."""
        self.server.must("SyncGroup", self.sync_request())
        return self.joined_member

    def consumer_join_request(self, member: str = "member") -> Message:
        return {
            "GroupId": self.group,
            "MemberId": member,
            "RebalanceTimeoutMs": SESSION_TIMEOUT_MS,
            "SubscribedTopicNames": [self.shared_topic.name],
            "TopicPartitions": [],
        }

    @functools.cached_property
    def consumer(self) -> Message:
        """The only member of a KIP-848 group."""
        joined = self.server.must("ConsumerGroupHeartbeat", self.consumer_join_request())
        return {"GroupId": self.group, "MemberId": "member", "MemberEpoch": joined["MemberEpoch"]}

    @functools.cached_property
    def share_member(self) -> Message:
        """The only member of a share group that starts at the earliest offset, once it has its partitions."""
        config = {"Name": "share.auto.offset.reset", "Value": "earliest"}
        self.server.must("IncrementalAlterConfigs", {"Resources": [{"ResourceType": GROUP_RESOURCE, "ResourceName": self.group, "Configs": [config]}]})
        self.server.settle()

        member = {"GroupId": self.group, "MemberId": f"{self.prefix}{'m' * 11}A", "MemberEpoch": 0}

        def is_assigned() -> bool:
            response = self.server.must("ShareGroupHeartbeat", member | {"SubscribedTopicNames": [self.shared_topic.name]})
            member["MemberEpoch"] = response["MemberEpoch"]
            return bool(response["Assignment"] and response["Assignment"]["TopicPartitions"])

        wait_for("a share group's assignment", is_assigned)
        return member

    def share_request(self, epoch: int, acknowledgements: list[Message]) -> Message:
        partition = {"PartitionIndex": 0, "AcknowledgementBatches": acknowledgements}
        return {
            "GroupId": self.group,
            "MemberId": self.share_member["MemberId"],
            "ShareSessionEpoch": epoch,
            "Topics": [{"TopicId": self.shared_topic.id, "Partitions": [partition]}],
        }

    def share_fetch_request(self, epoch: int, acknowledgements: list[Message], records: int = 100) -> Message:
        limits = {"MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": records, "BatchSize": records}
        return self.share_request(epoch, acknowledgements) | limits

    def acquire_first_batch(self) -> None:
        """Opens a share session, which acquires the records 0 and 1."""
        response = self.server.must("ShareFetch", self.share_fetch_request(0, [], records=2) | {"MaxWaitMs": TIMEOUT_MS})
        assert response["Responses"][0]["Partitions"][0]["AcquiredRecords"], response

    def empty_share_group(self) -> None:
        self.server.must("ShareGroupHeartbeat", self.share_member | {"MemberEpoch": -1})
        self.server.must("AlterShareGroupOffsets", self.share_offsets_request(1))

    def share_offsets_request(self, offset: int) -> Message:
        partitions = [{"PartitionIndex": 0, "StartOffset": offset}]
        return {"GroupId": self.group, "Topics": [{"TopicName": self.shared_topic.name, "Partitions": partitions}]}

    def offsets(self, offset: int = 2) -> list[Message]:
        partition = {"PartitionIndex": 0, "CommittedOffset": offset, "CommittedLeaderEpoch": 3, "CommittedMetadata": "note"}
        return [{"Name": self.shared_topic.name, "TopicId": self.shared_topic.id, "Partitions": [partition]}]

    def commit_offset(self) -> None:
        self.server.must("OffsetCommit", {"GroupId": self.group, "Topics": self.offsets(1)})

    @functools.cached_property
    def producer(self) -> Producer:
        """A transactional producer that has not started a transaction."""
        issued = self.server.must("InitProducerId", {"TransactionalId": self.transactional_id, "TransactionTimeoutMs": 900_000})
        return Producer(issued["ProducerId"], issued["ProducerEpoch"])

    @property
    def transaction(self) -> Message:
        return {"TransactionalId": self.transactional_id} | self.producer.fields

    def add_partition_request(self, topic: Topic, partition: int = 0) -> Message:
        fields = self.transaction | {"Topics": [{"Name": topic.name, "Partitions": [partition]}]}
        return {f"V3AndBelow{name}": value for name, value in fields.items()}

    def open_transaction(self) -> None:
        """Starts a transaction with one record in the case's own topic."""
        self.server.must("AddPartitionsToTxn", self.add_partition_request(self.topic), 3)
        batch = build_batch([b"t"], self.producer.id, 0, FIRST_TIME_MS, self.producer.epoch, is_transactional=True)
        self.server.must("Produce", produce_request(self.topic, batch) | {"TransactionalId": self.transactional_id}, 11)

    def observe_transaction(self) -> None:
        """Describes the transaction once its markers are written."""
        request = {"TransactionalIds": [self.transactional_id]}

        def is_settled() -> bool:
            response = self.server.ask("DescribeTransactions", request)
            return any(error_codes(response)) or not response["TransactionStates"][0]["TransactionState"].startswith("Prepare")

        wait_for("the end of a transaction", is_settled)
        self.observe("DescribeTransactions", request)

    def observe_offsets(self) -> None:
        self.observe("OffsetFetch", {"Groups": [{"GroupId": self.group, "Topics": None}], "RequireStable": True})

    def observe_log(self, topic: Topic, isolation: int = 0) -> None:
        self.observe("Fetch", fetch_request(topic) | {"MaxWaitMs": 0, "IsolationLevel": isolation})

    def observe_configs(self, resource_type: int, name: str, keys: list[str]) -> None:
        self.server.settle()
        self.observe("DescribeConfigs", {"Resources": [{"ResourceType": resource_type, "ResourceName": name, "ConfigurationKeys": keys}]})


def produce_request(topic: Topic, batch: bytes, partition: int = 0) -> Message:
    data = {"Name": topic.name, "TopicId": topic.id, "PartitionData": [{"Index": partition, "Records": batch}]}
    return {"Acks": -1, "TimeoutMs": TIMEOUT_MS, "TopicData": [data]}


def fetch_request(topic: Topic) -> Message:
    partitions = [{"Partition": 0, "FetchOffset": 2, "PartitionMaxBytes": 1 << 20}]
    return {"MaxWaitMs": 10, "MinBytes": 1, "Topics": [{"Topic": topic.name, "TopicId": topic.id, "Partitions": partitions}]}
