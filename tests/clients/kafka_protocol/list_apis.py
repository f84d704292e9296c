"""The table of the Kafka requests that take a list of independent items, for the check `list_requests`."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from support.harness import wait_for
from support.kafka_schemas import Message
from support.kafka_wire import build_batch

from kafka_protocol.kafka_comparison.case import TIMEOUT_MS, TOPIC_RESOURCE
from kafka_protocol.kafka_comparison.servers import Server

ITEMS = 1000
LONG_TIMEOUT_MS = 6 * TIMEOUT_MS
ELECTION_NOT_NEEDED = 84

# The lists of these requests are filters, or describe one thing, and cause no work for each item.
WITHOUT_ITEMS = {
    *("JoinGroup", "SyncGroup", "ListGroups", "ListTransactions", "ListConfigResources"),
    *("DescribeClientQuotas", "DescribeQuorum", "UpdateFeatures"),
}


class Fixtures:
    """The items of one round. Broker 1 leads the topics' partitions, and coordinates the groups and the transactions."""

    def __init__(self, server: Server, label: str) -> None:
        self.server = server
        self.label = label
        self.topics = self.names("topic")
        self.ids: list = []

    def names(self, kind: str) -> list[str]:
        return [f"{kind}-{self.label}-{item}" for item in range(ITEMS)]

    def send_each(self, api: str, requests: list[Message], version: int | None = None) -> list[Message]:
        """Sends the requests that prepare a list, on several connections."""

        def send(part: list[Message]) -> list[Message]:
            server = Server(self.server.port, self.server.apis)
            return [server.must(api, request, version) for request in part]

        with ThreadPoolExecutor(20) as pool:
            parts = pool.map(send, [requests[first : first + 50] for first in range(0, len(requests), 50)])
        return [response for part in parts for response in part]

    def each_topic(self, name_field: str, list_field: str, item: object) -> list[Message]:
        return [{name_field: topic, list_field: [item]} for topic in self.topics]

    def offsets(self, count: int = ITEMS) -> list[Message]:
        return [{"Name": name, "TopicId": topic_id, "Partitions": [{}]} for name, topic_id in zip(self.topics[:count], self.ids, strict=False)]

    def name(self, kind: str) -> str:
        return f"{kind}-{self.label}"

    def groups_with_offsets(self) -> list[str]:
        groups = self.names("group")
        self.send_each("OffsetCommit", [{"GroupId": group, "Topics": self.offsets(1)} for group in groups])
        return groups

    def consumer_groups(self) -> list[str]:
        groups = self.names("consumers")
        self.send_each("ConsumerGroupHeartbeat", [self.consumer(group, self.topics[:1]) for group in groups])
        return groups

    def consumer(self, group: str, topics: list[str]) -> Message:
        return {"GroupId": group, "MemberId": "member", "RebalanceTimeoutMs": TIMEOUT_MS, "SubscribedTopicNames": topics, "TopicPartitions": []}

    def static_members(self) -> Message:
        """Names members of a group that does not exist, which costs as much as removing them."""
        return {"GroupId": self.name("classic"), "Members": [{"GroupInstanceId": name} for name in self.names("member")]}

    def share_offsets(self, group: str, count: int = ITEMS) -> Message:
        return {"GroupId": group, "Topics": self.each_topic("TopicName", "Partitions", {})[:count]}

    def share_groups(self) -> list[str]:
        groups = self.names("shares")
        self.send_each("AlterShareGroupOffsets", [self.share_offsets(group, 1) for group in groups])
        return groups

    def share_session(self, epoch: int, acknowledgements: list[Message]) -> Message:
        topics = [{"TopicId": topic_id, "Partitions": [{"AcknowledgementBatches": acknowledgements}]} for topic_id in self.ids]
        return {"GroupId": self.name("queue"), "MemberId": "m" * 21 + "A", "ShareSessionEpoch": epoch, "Topics": topics}

    def producer(self, kind: str) -> Message:
        transaction = {"TransactionalId": self.name(kind)}
        issued = self.server.must("InitProducerId", transaction | {"TransactionTimeoutMs": 900_000})
        return transaction | {name: issued[name] for name in ("ProducerId", "ProducerEpoch")}

    def transactions(self) -> list[str]:
        ids = self.names("idle")
        self.send_each("InitProducerId", [{"TransactionalId": name, "TransactionTimeoutMs": TIMEOUT_MS} for name in ids])
        return ids

    def batches(self, batch: bytes) -> Message:
        topics = [{"TopicId": topic_id, "PartitionData": [{"Records": batch}]} for topic_id in self.ids]
        return {"Acks": -1, "TimeoutMs": LONG_TIMEOUT_MS, "TopicData": topics}

    def markers(self) -> Message:
        """Opens a transaction in every partition, and returns the request that aborts it."""
        producer = self.producer("open")
        batch = build_batch([b"t"], producer["ProducerId"], 0, epoch=producer["ProducerEpoch"], is_transactional=True)
        self.server.must("Produce", self.batches(batch) | {"TransactionalId": producer.pop("TransactionalId")})
        return {"Markers": [producer | {"Topics": self.each_topic("Name", "PartitionIndexes", 0)}]}

    def configs(self, name: str) -> Message:
        config = {"Name": name, "Value": "9000000000"}
        return {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": [config]} for topic in self.topics]}

    def acls(self, suffix: str) -> list[Message]:
        acl = {f"ResourceType{suffix}": TOPIC_RESOURCE, f"Principal{suffix}": "User:ann", f"Host{suffix}": "*", "Operation": 3, "PermissionType": 3}
        return [acl | {f"ResourceName{suffix}": topic} for topic in self.topics]


@dataclass(frozen=True)
class ListApi:
    name: str
    # Prepares the items, and returns the request.
    request: Callable[[Fixtures], Message]
    version: int | None = None
    expected_code: int = 0
    # Such a request also waits for the files of its logs.
    changes_logs: bool = False


def pin_coordinators(server: Server) -> None:
    """Makes broker 1 the coordinator of all groups and transactions."""
    names = ["__consumer_offsets", "__transaction_state"]
    partitions = [{"PartitionIndex": index, "Replicas": [1, 2, 3]} for index in range(16)]
    server.must("AlterPartitionReassignments", {"Topics": [{"Name": name, "Partitions": partitions} for name in names]})

    def leads_all() -> bool:
        server.ask("ElectLeaders", {"TopicPartitions": None})
        topics = server.must("Metadata", {"Topics": [{"Name": name} for name in names]})["Topics"]
        return all(partition["LeaderId"] == 1 for topic in topics for partition in topic["Partitions"])

    wait_for("broker 1 leads the internal topics", leads_all)


def create_topics(it: Fixtures) -> Message:
    topic = {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"BrokerIds": [1, 2, 3]}]}
    return {"Topics": [topic | {"Name": name} for name in it.topics]}


def delete_topics(it: Fixtures) -> Message:
    return {"Topics": [{"Name": name} for name in it.topics], "TimeoutMs": LONG_TIMEOUT_MS}


def list_offsets(it: Fixtures) -> Message:
    return {"ReplicaId": -1, "TimeoutMs": TIMEOUT_MS, "Topics": it.each_topic("Name", "Partitions", {"Timestamp": -1})}


def add_partitions_to_transaction(it: Fixtures) -> Message:
    fields = it.producer("adding") | {"Topics": it.each_topic("Name", "Partitions", 0)}
    return {f"V3AndBelow{name}": value for name, value in fields.items()}


QUOTA = {"Key": "producer_byte_rate", "Value": 1e6}
CREDENTIAL = {"Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": bytes(32)}
SHARE_LIMITS = {"MaxWaitMs": TIMEOUT_MS, "MinBytes": 1, "MaxRecords": ITEMS, "BatchSize": ITEMS}
UNKNOWN_MEMBER_ID, INVALID_RECORD_STATE = 25, 121

# Each request may rely on the effects of the earlier ones.
APIS = [
    ListApi("CreateTopics", create_topics, changes_logs=True),
    ListApi("Metadata", lambda it: {"Topics": [{"Name": name} for name in it.topics]}),
    ListApi("DescribeTopicPartitions", lambda it: {"Topics": [{"Name": name} for name in it.topics]}),
    ListApi("Produce", lambda it: it.batches(build_batch([b"record"]))),
    ListApi("Fetch", lambda it: {"Topics": [{"TopicId": topic_id, "Partitions": [{"PartitionMaxBytes": 1000}]} for topic_id in it.ids]}),
    ListApi("ListOffsets", list_offsets),
    ListApi("OffsetForLeaderEpoch", lambda it: {"Topics": it.each_topic("Topic", "Partitions", {"LeaderEpoch": 1})}),
    ListApi("DescribeLogDirs", lambda it: {"Topics": it.each_topic("Topic", "Partitions", 0)}),
    ListApi("DescribeProducers", lambda it: {"Topics": it.each_topic("Name", "PartitionIndexes", 0)}),
    ListApi("ElectLeaders", lambda it: {"TopicPartitions": it.each_topic("Topic", "Partitions", 0)}, expected_code=ELECTION_NOT_NEEDED),
    ListApi("AlterPartitionReassignments", lambda it: {"Topics": it.each_topic("Name", "Partitions", {"Replicas": [1, 3, 2]})}),
    ListApi("ListPartitionReassignments", lambda it: {"Topics": it.each_topic("Name", "PartitionIndexes", 0)}),
    ListApi("AlterConfigs", lambda it: it.configs("retention.ms")),
    ListApi("IncrementalAlterConfigs", lambda it: it.configs("segment.ms")),
    ListApi("DescribeConfigs", lambda it: {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": name} for name in it.topics]}),
    ListApi("CreateAcls", lambda it: {"Creations": it.acls("")}),
    ListApi("DeleteAcls", lambda it: {"Filters": it.acls("Filter")}),
    ListApi(
        "AlterClientQuotas",
        lambda it: {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": name}], "Ops": [QUOTA]} for name in it.names("user")]},
    ),
    ListApi("AlterUserScramCredentials", lambda it: {"Upsertions": [CREDENTIAL | {"Name": name} for name in it.names("user")]}),
    ListApi("DescribeUserScramCredentials", lambda it: {"Users": [{"Name": name} for name in it.names("user")]}),
    ListApi("FindCoordinator", lambda it: {"CoordinatorKeys": it.names("group")}),
    ListApi("OffsetCommit", lambda it: {"GroupId": it.name("wide"), "Topics": it.offsets()}),
    ListApi("OffsetDelete", lambda it: {"GroupId": it.name("wide"), "Topics": it.each_topic("Name", "Partitions", {})}),
    ListApi("OffsetFetch", lambda it: {"Groups": [{"GroupId": group, "Topics": None} for group in it.groups_with_offsets()]}),
    ListApi("DescribeGroups", lambda it: {"Groups": it.names("group")}),
    ListApi("DeleteGroups", lambda it: {"GroupsNames": it.names("group")}),
    ListApi("LeaveGroup", Fixtures.static_members, expected_code=UNKNOWN_MEMBER_ID),
    ListApi("ConsumerGroupHeartbeat", lambda it: it.consumer(it.name("subscriber"), it.topics)),
    ListApi("ConsumerGroupDescribe", lambda it: {"GroupIds": it.consumer_groups()}),
    ListApi("ShareGroupDescribe", lambda it: {"GroupIds": it.share_groups()}),
    ListApi("DescribeShareGroupOffsets", lambda it: {"Groups": [{"GroupId": group, "Topics": None} for group in it.names("shares")]}),
    ListApi("AlterShareGroupOffsets", lambda it: it.share_offsets(it.name("queue"))),
    ListApi("ShareFetch", lambda it: it.share_session(0, []) | SHARE_LIMITS),
    # The fetch may have returned before it had acquired every record.
    ListApi("ShareAcknowledge", lambda it: it.share_session(-1, [{"AcknowledgeTypes": [1]}]), expected_code=INVALID_RECORD_STATE),
    ListApi("DeleteShareGroupOffsets", lambda it: {"GroupId": it.name("queue"), "Topics": [{"TopicName": name} for name in it.topics]}),
    ListApi("ShareGroupHeartbeat", lambda it: {"GroupId": it.name("workers"), "MemberId": "member", "SubscribedTopicNames": it.topics}),
    ListApi("AddPartitionsToTxn", add_partitions_to_transaction, version=3),
    ListApi("TxnOffsetCommit", lambda it: it.producer("offsets") | {"GroupId": it.name("transactional"), "Topics": it.offsets()}),
    ListApi("DescribeTransactions", lambda it: {"TransactionalIds": it.transactions()}),
    ListApi("WriteTxnMarkers", Fixtures.markers),
    ListApi("DeleteRecords", lambda it: {"Topics": it.each_topic("Name", "Partitions", {"Offset": -1}), "TimeoutMs": LONG_TIMEOUT_MS}),
    ListApi("CreatePartitions", lambda it: {"Topics": [{"Name": name, "Count": 2, "Assignments": None} for name in it.topics]}),
    ListApi("DeleteTopics", delete_topics, changes_logs=True),
]
