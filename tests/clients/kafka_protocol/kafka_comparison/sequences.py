"""Seeded sequences of requests, most of them valid, for groups, offsets, transactions and configs.

Both servers get the same choices as long as their responses agree.
"""

import functools
import random
import struct
from collections.abc import Iterator

from kafka_protocol.kafka_comparison.case import (
    FIRST_TIME_MS,
    GROUP_RESOURCE,
    TOPIC_RESOURCE,
    Case,
    Producer,
    fetch_request,
    produce_request,
)
from kafka_protocol.kafka_comparison.servers import error_codes
from kafka_protocol.kafka_comparison.wire import Script
from support.harness import wait_for
from support.kafka_schemas import Connection, Message, decode_response
from support.kafka_wire import build_batch

STEPS = 40
SUBTRACT = 3
# The consumer protocol's assignment without partitions.
NO_PARTITIONS = struct.pack(">hii", 0, 0, -1)


def scripts(seeds: range) -> Iterator[tuple[str, Script]]:
    for seed in seeds:
        for sequence in (ClassicGroup, ConsumerGroup, Offsets, Transactions, IdempotentProducer, Configs):
            yield f"{sequence.__name__} sequence, seed {seed}", functools.partial(run, sequence, seed)


def run(kind: type[Sequence], seed: int, case: Case) -> None:
    sequence = kind(case, random.Random(seed))
    actions = sorted(name for name in dir(kind) if name.startswith("do_"))
    for _ in range(STEPS):
        getattr(sequence, sequence.random.choice(actions))()
        sequence.observe()


class Sequence:
    """Each method whose name starts with `do_` is an action."""

    def __init__(self, case: Case, source: random.Random) -> None:
        self.case = case
        self.random = source

    def observe(self) -> None:
        """Observes the state after an action."""

    def send(self, api: str, request: Message, versions: range | None = None) -> Message:
        version = self.random.choice(versions or self.case.server.versions[api][-3:])
        return self.case.observe(api, request, version, f"v{version} {request}") or {"ErrorCode": -1}

    def mostly[T](self, usual: T, *others: T) -> T:
        return usual if self.random.random() < 0.8 else self.random.choice(others)


class Offsets(Sequence):
    """Commits without a member, while the topic is deleted and created again."""

    def __init__(self, case: Case, source: random.Random) -> None:
        super().__init__(case, source)
        self.topic = case.topic

    def observe(self) -> None:
        # Without any offset, the group would exist only in Kafka. The list of deliberate differences has that case.
        self.case.observe_offsets()
        self.case.commit_offset()

    def do_commit(self) -> None:
        partitions = [
            {"PartitionIndex": index, "CommittedOffset": self.random.randrange(-1, 9), "CommittedMetadata": self.mostly("note", None, "x" * 4097)}
            for index in self.random.sample(range(3), 2)
        ]
        topics = [{"Name": self.topic.name, "TopicId": self.topic.id, "Partitions": partitions}]
        self.send("OffsetCommit", {"GroupId": self.case.group, "Topics": topics}, range(2, 11))

    do_commit_again = do_commit

    def do_fetch(self) -> None:
        topics = [{"Name": self.topic.name, "PartitionIndexes": self.random.sample(range(3), 2)}]
        self.send("OffsetFetch", {"GroupId": self.case.group, "Topics": topics}, range(1, 8))

    def do_delete_offset(self) -> None:
        topics = [{"Name": self.topic.name, "Partitions": [{"PartitionIndex": self.random.randrange(3)}]}]
        self.send("OffsetDelete", {"GroupId": self.case.group, "Topics": topics})

    def do_delete_group_or_topic(self) -> None:
        if self.random.random() < 0.7:
            self.send("DeleteGroups", {"GroupsNames": [self.case.group]})
            return

        server = self.case.server
        server.must("DeleteTopics", {"Topics": [{"Name": self.topic.name}], "TimeoutMs": 10_000})
        server.settle()
        every_offset = {"GroupId": self.case.group, "Topics": None}

        def has_offsets() -> bool:
            return any(topic["Name"] == self.topic.name for topic in server.must("OffsetFetch", every_offset, 7)["Topics"])

        wait_for("the deletion of a topic's offsets", lambda: not has_offsets())
        self.topic = self.case.create_topic(self.topic.name)

    def do_list(self) -> None:
        self.send("ListGroups", {})


class ClassicGroup(Sequence):
    """Dynamic and static members join and leave. A rebalance ends when all of them have joined again."""

    def __init__(self, case: Case, source: random.Random) -> None:
        super().__init__(case, source)
        # The instance id of each member, in the order of their first joins.
        self.members: dict[str, str | None] = {}
        self.former_ids = ["stranger"]
        self.generation = 0
        self.leader = ""
        self.rebalance({case.new_member_id(): None})

    def observe(self) -> None:
        self.case.observe("DescribeGroups", {"Groups": [self.case.group]})

    def state(self) -> str:
        return self.case.server.ask("DescribeGroups", {"Groups": [self.case.group]})["Groups"][0]["GroupState"]

    def some_member(self) -> Message:
        member = self.mostly(self.random.choice([*self.members] or self.former_ids), *self.former_ids)
        return {"MemberId": member, "GroupInstanceId": self.mostly(self.members.get(member), None, "instance-0")}

    def some_generation(self) -> int:
        return self.mostly(self.generation, self.generation - 1, self.generation + 1)

    def do_add_member(self) -> None:
        instance = self.random.choice([None, f"instance-{len(self.former_ids) + len(self.members)}"])
        self.rebalance({"" if instance else self.case.new_member_id(): instance})

    def do_finish_rebalance(self) -> None:
        if self.state() == "PreparingRebalance":
            self.rebalance({})

    def rebalance(self, new_members: dict[str, str | None]) -> None:
        server = self.case.server
        api = server.apis["JoinGroup"]
        joins = []
        for member, instance in (new_members | self.members).items():
            connection = Connection(server.port)
            connection.send(api, 9, self.case.join_request(member) | {"GroupInstanceId": instance})
            joins.append((connection, instance))
            if member in new_members:
                count = len(self.members) + 1
                wait_for("a new member", lambda count=count: self.member_count() == count)

        self.members = {}
        for connection, instance in joins[len(new_members) :] + joins[: len(new_members)]:
            joined = decode_response(api, 9, connection.receive_frame())
            connection.close()
            self.case.record("JoinGroup", [f"JoinGroup ErrorCode={joined['ErrorCode']} GenerationId={joined['GenerationId']}"])
            self.members[joined["MemberId"]] = instance
            self.generation, self.leader = joined["GenerationId"], joined["Leader"]

    def member_count(self) -> int:
        return len(self.case.server.ask("DescribeGroups", {"Groups": [self.case.group]})["Groups"][0]["Members"])

    def do_sync(self) -> None:
        assignments = [{"MemberId": member, "Assignment": NO_PARTITIONS} for member in self.members]
        request = {"GroupId": self.case.group, "MemberId": self.leader, "GenerationId": self.some_generation(), "Assignments": assignments}
        # Which member leads is the server's choice, and so is whether the leader has left.
        if self.leader in self.members and self.state() != "PreparingRebalance":
            self.case.observe("SyncGroup", request, 3)

    def do_heartbeat(self) -> None:
        self.send("Heartbeat", {"GroupId": self.case.group, "GenerationId": self.some_generation(), **self.some_member()})

    def do_commit(self) -> None:
        request = {"GroupId": self.case.group, "GenerationIdOrMemberEpoch": self.some_generation(), **self.some_member()}
        self.send("OffsetCommit", request | {"Topics": self.case.offsets()})

    def do_leave(self) -> None:
        member = self.some_member()
        response = self.send("LeaveGroup", {"GroupId": self.case.group, "Members": [member]})
        if not any(error_codes(response)) and member["MemberId"] in self.members:
            del self.members[member["MemberId"]]
            self.former_ids.append(member["MemberId"])
            self.generation += not self.members

    def do_delete(self) -> None:
        topics = [{"Name": self.case.shared_topic.name, "Partitions": [{}]}]
        self.send("OffsetDelete", {"GroupId": self.case.group, "Topics": topics})


class ConsumerGroup(Sequence):
    """KIP-848 members join, reconcile their assignments, commit and leave. The range assignor leaves the server no choice."""

    def __init__(self, case: Case, source: random.Random) -> None:
        super().__init__(case, source)
        self.epochs: dict[str, int] = {}
        self.assignments: dict[str, list[Message]] = {}

    def observe(self) -> None:
        self.case.observe("ConsumerGroupDescribe", {"GroupIds": [self.case.group]})

    def some_member(self) -> str:
        return self.random.choice("abc")

    def heartbeat(self, request: Message) -> None:
        member = request["MemberId"]
        response = self.send("ConsumerGroupHeartbeat", {"GroupId": self.case.group} | request)
        if response["ErrorCode"] or response["MemberEpoch"] < 0:
            return

        self.epochs[member] = response["MemberEpoch"]
        if response["Assignment"]:
            self.assignments[member] = response["Assignment"]["TopicPartitions"]

    def do_join(self) -> None:
        self.heartbeat(self.case.consumer_join_request(self.some_member()) | {"ServerAssignor": "range"})

    def do_heartbeat(self) -> None:
        member = self.some_member()
        epoch = self.mostly(self.epochs.get(member, 1000), 1000)
        self.heartbeat({"MemberId": member, "MemberEpoch": epoch, "TopicPartitions": self.assignments.get(member, [])})

    do_heartbeat_again = do_heartbeat

    def do_leave(self) -> None:
        self.heartbeat({"MemberId": self.some_member(), "MemberEpoch": -1})

    def do_commit(self) -> None:
        member = self.some_member()
        request = {"GroupId": self.case.group, "MemberId": member, "GenerationIdOrMemberEpoch": self.mostly(self.epochs.get(member, 1000), 1000, -1)}
        self.send("OffsetCommit", request | {"Topics": self.case.offsets()}, range(9, 11))

    def do_delete(self) -> None:
        self.send("DeleteGroups", {"GroupsNames": [self.case.group]})


class Transactions(Sequence):
    """A transactional producer and its fenced predecessors. The seed chooses the version of the transaction protocol."""

    def __init__(self, case: Case, source: random.Random) -> None:
        super().__init__(case, source)
        self.is_version_two = source.random() < 0.5
        self.fenced: list[Producer] = []
        self.sequence = 0

    def observe(self) -> None:
        self.case.observe_transaction()
        self.case.observe_log(self.case.topic, isolation=1)
        self.case.observe_offsets()

    def some_producer(self) -> Producer:
        return self.mostly(self.case.producer, *self.fenced or [self.case.producer])

    def transaction(self) -> Message:
        return self.case.transaction | self.some_producer().fields

    def adopt(self, response: Message) -> None:
        if response["ErrorCode"] == 0 and response.get("ProducerId", -1) >= 0:
            self.case.producer = Producer(response["ProducerId"], response["ProducerEpoch"])
            self.sequence = 0

    def do_init(self) -> None:
        self.fenced.append(self.case.producer)
        self.adopt(self.send("InitProducerId", {"TransactionalId": self.case.transactional_id, "TransactionTimeoutMs": 900_000}))

    def do_produce(self) -> None:
        if not self.is_version_two and self.mostly(True, False):
            self.send("AddPartitionsToTxn", self.case.add_partition_request(self.case.topic), range(4))

        producer = self.some_producer()
        batch = build_batch([b"t"], producer.id, self.sequence, FIRST_TIME_MS, producer.epoch, is_transactional=True)
        request = produce_request(self.case.topic, batch) | {"TransactionalId": self.case.transactional_id}
        response = self.send("Produce", request, range(12, 14) if self.is_version_two else range(9, 12))
        self.sequence += not any(error_codes(response))

    do_produce_again = do_produce

    def do_commit_offsets(self) -> None:
        group = {"GroupId": self.case.group}
        if not self.is_version_two and self.mostly(True, False):
            self.send("AddOffsetsToTxn", self.transaction() | group)

        request = self.transaction() | group | {"Topics": self.case.offsets(self.random.randrange(9))}
        self.send("TxnOffsetCommit", request, range(5, 7) if self.is_version_two else range(2, 5))

    def do_end(self) -> None:
        request = self.transaction() | {"Committed": self.random.random() < 0.6}
        self.adopt(self.send("EndTxn", request, range(5, 6) if self.is_version_two else range(1, 5)))

    do_end_again = do_end


class IdempotentProducer(Sequence):
    """Batches in order, retries, gaps and new epochs."""

    def __init__(self, case: Case, source: random.Random) -> None:
        super().__init__(case, source)
        self.producer_id = case.server.must("InitProducerId", {"TransactionalId": None})["ProducerId"]
        self.epoch = 0
        self.sequence = 0
        self.produce(0, 0)

    def produce(self, epoch: int, sequence: int) -> None:
        batch = build_batch([b"i"], self.producer_id, sequence, FIRST_TIME_MS, epoch)
        response = self.case.observe("Produce", produce_request(self.case.topic, batch), note=f"epoch {epoch}, sequence {sequence}")
        if not any(error_codes(response)):
            self.epoch, self.sequence = max((self.epoch, self.sequence), (epoch, sequence + 1))

    def do_next(self) -> None:
        self.produce(self.epoch, self.sequence)

    do_next_again = do_next

    def do_out_of_order(self) -> None:
        self.produce(self.epoch, max(self.sequence + self.random.randrange(-7, 3), 0))

    def do_other_epoch(self) -> None:
        self.produce(max(self.epoch + self.random.choice([-1, -1, 1]), 0), self.random.randrange(3))

    def do_fetch(self) -> None:
        self.send("Fetch", fetch_request(self.case.topic))


class Configs(Sequence):
    """Changes of a topic's and a group's configs, with valid and invalid values."""

    TOPIC_VALUES = (
        ("cleanup.policy", ["delete", "compact", "compact,delete", "other"]),
        ("retention.ms", ["-1", "-2", "9000000000", " 9000000000 ", "1.5", "+9000000000"]),
        ("max.message.bytes", ["1000", "-1", "3000000000"]),
        ("message.timestamp.type", ["CreateTime", "LogAppendTime", "createtime"]),
        ("min.compaction.lag.ms", ["0", "5000", "-1"]),
        ("max.compaction.lag.ms", ["0", "1000", "9000"]),
        ("min.cleanable.dirty.ratio", ["0.25", "1.5", "-0.5"]),
        ("compression.type", ["producer", "lz4", "LZ4", "uncompressed", "none"]),
        ("preallocate", ["true", "TRUE", "yes"]),
        ("no.such.config", ["1"]),
    )
    GROUP_VALUES = (
        ("share.auto.offset.reset", ["earliest", "latest", "by_duration:PT1H", "none"]),
        ("share.isolation.level", ["read_committed", "other"]),
        ("share.record.lock.duration.ms", ["20000", "0"]),
        ("no.such.config", ["1"]),
    )

    def observe(self) -> None:
        self.case.observe_configs(TOPIC_RESOURCE, self.case.topic.name, [name for name, _ in self.TOPIC_VALUES])
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": self.case.group, "ConfigurationKeys": [name for name, _ in self.GROUP_VALUES]}
        self.case.observe("DescribeConfigs", {"Resources": [resource]})

    def some_configs(self, table: tuple[tuple[str, list[str]], ...]) -> list[Message]:
        return [{"Name": name, "Value": self.random.choice(values)} for name, values in self.random.sample(table, self.mostly(1, 2))]

    def policies(self) -> list[str]:
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": self.case.topic.name, "ConfigurationKeys": ["cleanup.policy"]}
        return self.case.server.must("DescribeConfigs", {"Resources": [resource]})["Results"][0]["Configs"][0]["Value"].split(",")

    def change(self, api: str, resource_type: int, name: str, configs: list[Message]) -> None:
        # Only Kafka accepts a topic without any cleanup policy.
        for config in configs:
            if config["Name"] == "cleanup.policy" and config.get("ConfigOperation") == SUBTRACT:
                first, *others = self.policies()
                config["Value"] = first if others else "other"

        resource = {"ResourceType": resource_type, "ResourceName": name, "Configs": configs}
        self.send(api, {"Resources": [resource], "ValidateOnly": self.mostly(False, True)})

    def do_change_topic(self) -> None:
        configs = [config | {"ConfigOperation": self.mostly(0, 1, 2, 3)} for config in self.some_configs(self.TOPIC_VALUES)]
        self.change("IncrementalAlterConfigs", TOPIC_RESOURCE, self.case.topic.name, configs)

    def do_change_policy(self) -> None:
        config = self.some_configs(self.TOPIC_VALUES[:1] * 2)[0] | {"ConfigOperation": self.random.randrange(4)}
        self.change("IncrementalAlterConfigs", TOPIC_RESOURCE, self.case.topic.name, [config])

    def do_replace_topic(self) -> None:
        self.change("AlterConfigs", TOPIC_RESOURCE, self.case.topic.name, self.some_configs(self.TOPIC_VALUES))

    def do_change_group(self) -> None:
        configs = [config | {"ConfigOperation": self.mostly(0, 1, 2)} for config in self.some_configs(self.GROUP_VALUES)]
        self.change("IncrementalAlterConfigs", GROUP_RESOURCE, self.case.group, configs)
