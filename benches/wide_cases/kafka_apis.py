"""The workload of each Kafka API. Requests that cannot be repeated alone, such as a creation and a deletion, share one workload."""

import itertools
import struct
from collections.abc import Callable
from dataclasses import dataclass

from support.harness import text, wait_for  # type: ignore[import-not-found]

from wide_cases.kafka_site import ASSIGNMENT, TIMEOUT_MS, Action, Message, Site

type Preparation = Callable[[Site], list[Action]]

TOPIC_RESOURCE = 2
ELECTION_NOT_NEEDED = 84
ACCEPT = 1

NOT_MEASURED = {
    # The password hash dominates a login.
    *("SaslHandshake", "SaslAuthenticate"),
    # Operators send these a few times in a cluster's life.
    *("UpdateFeatures", "UnregisterBroker", "WriteTxnMarkers"),
}


@dataclass(frozen=True)
class Workload:
    apis: tuple[str, ...]
    prepare: Preparation
    # False if the requests are the same in every size.
    has_sizes: bool


WORKLOADS: list[Workload] = []


def workload(*apis: str, has_sizes: bool = True) -> Callable[[Preparation], Preparation]:
    def register(prepare: Preparation) -> Preparation:
        WORKLOADS.append(Workload(apis, prepare, has_sizes))
        return prepare

    return register


def repeated(api: str, request: Callable[[Site], Message], expected_code: int = 0, has_sizes: bool = True) -> None:
    workload(api, has_sizes=has_sizes)(lambda site: [site.prepared(api, request(site), expected_code)])


def alternating(api: str, request: Callable[[Site, int], Message]) -> None:
    """Registers a request that sets one of two values in turn, so that each request is a change."""

    @workload(api)
    def prepare(site: Site) -> list[Action]:
        requests = itertools.cycle([site.prepared(api, request(site, value)) for value in (9_000_000, 9_000_001)])
        return [lambda: next(requests)()]


# Records

repeated("ApiVersions", lambda _: {"ClientSoftwareName": "wide", "ClientSoftwareVersion": "1"}, has_sizes=False)
repeated("Metadata", lambda site: {"Topics": [{"Name": name} for name in site.topics]})
repeated("Fetch", lambda site: {"Topics": site.partitions("TopicId", "Partitions", "Partition", PartitionMaxBytes=1000)})
repeated("Produce", Site.produce_request)
repeated("ListOffsets", Site.end_offsets_request)
repeated("DescribeProducers", lambda site: {"Topics": site.partitions("Name", "PartitionIndexes")})
repeated("OffsetForLeaderEpoch", lambda site: {"Topics": site.partitions("Topic", "Partitions", "Partition")})
repeated("DeleteRecords", lambda site: {"Topics": site.partitions("Name", "Partitions", "PartitionIndex"), "TimeoutMs": TIMEOUT_MS})

# The cluster

repeated("DescribeCluster", lambda _: {}, has_sizes=False)
repeated("DescribeQuorum", lambda _: {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}, has_sizes=False)
repeated("DescribeTopicPartitions", lambda site: {"Topics": [{"Name": name} for name in site.topics]})
repeated("DescribeLogDirs", lambda site: {"Topics": site.partitions("Topic", "Partitions")})
repeated("ElectLeaders", lambda site: {"TopicPartitions": site.partitions("Topic", "Partitions")}, ELECTION_NOT_NEEDED)
repeated("ListPartitionReassignments", lambda site: {"Topics": site.partitions("Name", "PartitionIndexes")})
repeated("AlterPartitionReassignments", lambda site: {"Topics": site.partitions("Name", "Partitions", "PartitionIndex", Replicas=[1, 2, 3])})

# Configs, ACLs, quotas and users


def topic_resources(site: Site, **fields: object) -> Message:
    return {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": name, **fields} for name in site.topics]}


def acls(site: Site, kind: str, suffix: str = "") -> list[Message]:
    acl = {f"ResourceType{suffix}": TOPIC_RESOURCE, f"Principal{suffix}": f"User:{site.name(kind)}", f"Host{suffix}": "*"}
    return [acl | {f"ResourceName{suffix}": name, "Operation": 3, "PermissionType": 3} for name in site.names(kind)]


def quotas(site: Site, rate: int) -> Message:
    change = {"Key": "producer_byte_rate", "Value": rate}
    return {"Entries": [{"Entity": [{"EntityType": "user", "EntityName": name}], "Ops": [change]} for name in site.names("user")]}


def credentials(site: Site, salt: int) -> Message:
    credential = {"Mechanism": 1, "Iterations": 4096, "Salt": salt.to_bytes(4), "SaltedPassword": bytes(32)}
    return {"Upsertions": [credential | {"Name": name} for name in site.names("user")]}


def stored_acls(site: Site) -> Message:
    site.server.must("CreateAcls", {"Creations": acls(site, "kept")})
    any_acl = {"ResourceTypeFilter": 1, "ResourceNameFilter": None, "PatternTypeFilter": 1, "HostFilter": None, "Operation": 1, "PermissionType": 1}
    return any_acl | {"PrincipalFilter": f"User:{site.name('kept')}"}


def stored_users(site: Site) -> Message:
    site.server.must("AlterUserScramCredentials", credentials(site, 0))
    site.server.settle()
    return {"Users": [{"Name": name} for name in site.names("user")]}


def stored_quotas(site: Site) -> Message:
    site.server.must("AlterClientQuotas", quotas(site, 1_000_000))
    return {"Components": [{"EntityType": "user", "MatchType": 2, "Match": None}]}


repeated("DescribeConfigs", lambda site: topic_resources(site, ConfigurationKeys=None))
repeated("ListConfigResources", lambda _: {"ResourceTypes": [TOPIC_RESOURCE]}, has_sizes=False)
repeated("DescribeAcls", stored_acls)
repeated("DescribeClientQuotas", stored_quotas)
repeated("DescribeUserScramCredentials", stored_users)
alternating("AlterConfigs", lambda site, value: topic_resources(site, Configs=[{"Name": "max.message.bytes", "Value": str(value)}]))
alternating("IncrementalAlterConfigs", lambda site, value: topic_resources(site, Configs=[{"Name": "segment.ms", "Value": str(value)}]))
alternating("AlterClientQuotas", quotas)
alternating("AlterUserScramCredentials", credentials)


@workload("CreateAcls", "DeleteAcls")
def change_acls(site: Site) -> list[Action]:
    return [site.prepared("CreateAcls", {"Creations": acls(site, "brief")}), site.prepared("DeleteAcls", {"Filters": acls(site, "brief", "Filter")})]


# Consumer groups


def stored_offsets(site: Site) -> Message:
    site.server.must("OffsetCommit", {"GroupId": site.name("wide"), "Topics": site.offsets()})
    return {"Groups": [{"GroupId": site.name("wide"), "Topics": site.partitions("TopicId", "PartitionIndexes")}]}


repeated("FindCoordinator", lambda site: {"CoordinatorKeys": site.groups})
repeated("OffsetCommit", lambda site: {"GroupId": site.name("wide"), "Topics": site.offsets()})
repeated("OffsetFetch", stored_offsets)
repeated("DescribeGroups", lambda site: {"Groups": site.groups})
repeated("ListGroups", lambda site: {"StatesFilter": ["Empty"] if site.groups else []})


@workload("OffsetCommit", "OffsetDelete", "DeleteGroups")
def delete_offsets(site: Site) -> list[Action]:
    group = {"GroupId": site.name("brief")}
    commit = site.prepared("OffsetCommit", group | {"Topics": site.offsets()})
    delete = site.prepared("OffsetDelete", group | {"Topics": site.partitions("Name", "Partitions", "PartitionIndex")})
    return [commit, delete, commit, site.prepared("DeleteGroups", {"GroupsNames": [group["GroupId"]]})]


def join_classic_group(site: Site, group: str) -> Message:
    """Joins as the only member, and returns the fields that identify it."""
    subscription = struct.pack(">hi", 0, len(site.topics)) + b"".join(map(text, site.topics)) + struct.pack(">i", -1)
    timeouts = {"SessionTimeoutMs": TIMEOUT_MS, "RebalanceTimeoutMs": TIMEOUT_MS}
    protocol = {"ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": subscription}]}
    joined = site.ask("JoinGroup", {"GroupId": group, "GroupInstanceId": "member"} | timeouts | protocol)

    member = {"GroupId": group, "MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}
    assignment = {"MemberId": joined["MemberId"], "Assignment": subscription}
    site.ask("SyncGroup", member | {"ProtocolType": "consumer", "ProtocolName": "range", "Assignments": [assignment]})
    return member


repeated("Heartbeat", lambda site: join_classic_group(site, site.name("stable")), has_sizes=False)


@workload("JoinGroup", "SyncGroup", "LeaveGroup")
def join_and_leave(site: Site) -> list[Action]:
    group = site.name("classic")
    leave = site.prepared("LeaveGroup", {"GroupId": group, "Members": [{"GroupInstanceId": "member"}]})
    return [lambda: join_classic_group(site, group), leave]


def assigned_member(site: Site, api: str, group: str, **fields: object) -> Message:
    """Joins a group of KIP-848 or a share group, and returns the heartbeat of a member that has all partitions."""
    member: Message = {"GroupId": site.name(group), "MemberId": "m" * 21 + "A", "MemberEpoch": 0}

    def is_assigned() -> bool:
        response = site.ask(api, member | {"SubscribedTopicNames": site.topics} | fields)
        member["MemberEpoch"] = response["MemberEpoch"]
        return response["Assignment"] is not None and len(response["Assignment"]["TopicPartitions"]) == len(site.topics)

    wait_for("an assignment", is_assigned, 120)
    return member


def consumer(site: Site, group: str) -> Message:
    return assigned_member(site, "ConsumerGroupHeartbeat", group, RebalanceTimeoutMs=TIMEOUT_MS, TopicPartitions=[])


repeated("ConsumerGroupHeartbeat", lambda site: consumer(site, "consumers"))
repeated("ConsumerGroupDescribe", lambda site: {"GroupIds": [consumer(site, "described")["GroupId"]]})

# Transactions

repeated("InitProducerId", lambda site: {"TransactionalId": site.name("restarted"), "TransactionTimeoutMs": TIMEOUT_MS}, has_sizes=False)
repeated("DescribeTransactions", lambda site: {"TransactionalIds": site.transactions})
repeated("ListTransactions", lambda site: {"StateFilters": ["Empty"] if site.transactions else []})

# The last version of these requests that keeps the producer's epoch.
FIXED_EPOCH_VERSION = 3


@workload("AddPartitionsToTxn", "EndTxn")
def commit_partitions(site: Site) -> list[Action]:
    producer = site.producer(site.name("writer"))
    fields = producer | {"Topics": site.partitions("Name", "Partitions")}
    request = {f"V3AndBelow{name}": value for name, value in fields.items()}
    return [
        lambda: site.ask("AddPartitionsToTxn", request, FIXED_EPOCH_VERSION),
        lambda: site.ask("EndTxn", producer | {"Committed": True}, FIXED_EPOCH_VERSION),
    ]


@workload("AddOffsetsToTxn", "TxnOffsetCommit", "EndTxn")
def commit_offsets(site: Site) -> list[Action]:
    producer = site.producer(site.name("reader"))
    group = producer | {"GroupId": site.name("transactional")}
    return [
        lambda: site.ask("AddOffsetsToTxn", group, FIXED_EPOCH_VERSION),
        lambda: site.ask("TxnOffsetCommit", group | {"Topics": site.offsets()}, FIXED_EPOCH_VERSION),
        lambda: site.ask("EndTxn", producer | {"Committed": True}, FIXED_EPOCH_VERSION),
    ]


# Share groups


def share_offsets(site: Site, group: str) -> Message:
    return {"GroupId": site.name(group), "Topics": site.partitions("TopicName", "Partitions", "PartitionIndex")}


def stored_share_offsets(site: Site) -> Message:
    site.server.must("AlterShareGroupOffsets", share_offsets(site, "backlog"))
    return {"Groups": [{"GroupId": site.name("backlog"), "Topics": None}]}


def worker(site: Site, group: str) -> Message:
    return assigned_member(site, "ShareGroupHeartbeat", group)


repeated("ShareGroupHeartbeat", lambda site: worker(site, "workers"))
repeated("ShareGroupDescribe", lambda site: {"GroupIds": [worker(site, "queue")["GroupId"]]})
repeated("DescribeShareGroupOffsets", stored_share_offsets)


@workload("AlterShareGroupOffsets", "DeleteShareGroupOffsets")
def reset_share_offsets(site: Site) -> list[Action]:
    deletion = {"GroupId": site.name("reset"), "Topics": [{"TopicName": name} for name in site.topics]}
    return [site.prepared("AlterShareGroupOffsets", share_offsets(site, "reset")), site.prepared("DeleteShareGroupOffsets", deletion)]


@workload("Produce", "ShareFetch", "ShareAcknowledge", has_sizes=False)
def process_job(site: Site) -> list[Action]:
    member = worker(site, "jobs")
    session = {"GroupId": member["GroupId"], "MemberId": member["MemberId"]}
    limits = {"MinBytes": 1, "MaxRecords": 100, "BatchSize": 100, "Topics": site.partitions("TopicId", "Partitions", "PartitionIndex")}
    epochs = itertools.count()

    def fetch(wait_ms: int) -> Message:
        return site.ask("ShareFetch", session | limits | {"ShareSessionEpoch": next(epochs), "MaxWaitMs": wait_ms})

    def fetch_and_acknowledge() -> None:
        (acquired,) = fetch(TIMEOUT_MS)["Responses"][0]["Partitions"][0]["AcquiredRecords"]
        batch = {"FirstOffset": acquired["FirstOffset"], "LastOffset": acquired["LastOffset"], "AcknowledgeTypes": [ACCEPT]}
        topics = site.partitions("TopicId", "Partitions", "PartitionIndex", AcknowledgementBatches=[batch])
        site.ask("ShareAcknowledge", session | {"ShareSessionEpoch": next(epochs), "Topics": topics})

    # The group starts at the log's end, which its first fetch finds.
    fetch(1000)
    return [site.prepared("Produce", site.produce_request()), fetch_and_acknowledge]


# Kafka deletes a topic's files later, so this workload comes last.


@workload("CreateTopics", "CreatePartitions", "DeleteTopics")
def change_topics(site: Site) -> list[Action]:
    numbers = itertools.count()
    steps: dict[str, Message] = {
        "CreateTopics": {"NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [ASSIGNMENT]},
        "CreatePartitions": {"Count": 2, "Assignments": None},
        "DeleteTopics": {},
    }

    def change() -> None:
        names = site.names(f"brief-{next(numbers)}")
        for api, fields in steps.items():
            site.ask(api, {"Topics": [fields | {"Name": name} for name in names], "TimeoutMs": TIMEOUT_MS})

    return [change]
