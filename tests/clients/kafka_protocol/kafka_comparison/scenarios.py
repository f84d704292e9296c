"""For each API, valid requests, and the later requests that show their effects.

A scenario is a generator. It prepares its fixtures, yields the request, and then observes the result. A request has the fields of all versions.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from kafka_protocol.kafka_comparison.case import (
    FIRST_TIME_MS,
    GROUP_RESOURCE,
    TIMEOUT_MS,
    TOPIC_RESOURCE,
    Case,
    fetch_request,
    produce_request,
)
from support.kafka_schemas import Message
from support.kafka_wire import build_batch

type Steps = Iterator[Message]
type Generator = Callable[[Case], Steps]

TOPIC_KEYS = ["retention.ms", "cleanup.policy", "max.message.bytes"]
ANY = 1


@dataclass(frozen=True)
class Scenario:
    api: str
    title: str
    steps: Generator
    # Further values that are worth trying, by the names of fields.
    values: dict[str, list[Any]]
    first_version: int


SCENARIOS: list[Scenario] = []


def scenario(api: str, title: str = "", first_version: int = 0, **values: list[Any]) -> Callable[[Generator], Generator]:
    def register(steps: Generator) -> Generator:
        SCENARIOS.append(Scenario(api, title, steps, values, first_version))
        return steps

    return register


# Records


@scenario("Produce", Acks=[1])
def produce(case: Case) -> Steps:
    yield produce_request(case.topic, build_batch([b"d"], time_ms=FIRST_TIME_MS))
    case.observe_log(case.topic)


@scenario("Fetch", IsolationLevel=[1], FetchOffset=[1, 3], SessionEpoch=[1])
def fetch(case: Case) -> Steps:
    yield fetch_request(case.shared_topic)


@scenario("Fetch", "in a session", first_version=7)
def fetch_in_session(case: Case) -> Steps:
    topic = case.shared_topic
    session = case.server.must("Fetch", fetch_request(topic) | {"SessionEpoch": 0}, case.version)["SessionId"]
    forgotten = [{"Topic": topic.name, "TopicId": topic.id, "Partitions": [0]}]
    yield {"SessionId": session, "SessionEpoch": 1, "ForgottenTopicsData": forgotten}
    case.server.ask("Fetch", {"SessionId": session, "SessionEpoch": -1}, case.version)


@scenario("ListOffsets", IsolationLevel=[1], Timestamp=[-2, -3, -4, -5, -6, -7, FIRST_TIME_MS + 1, FIRST_TIME_MS + 2])
def list_offsets(case: Case) -> Steps:
    yield {"ReplicaId": -1, "TimeoutMs": TIMEOUT_MS, "Topics": [{"Name": case.shared_topic.name, "Partitions": [{"Timestamp": -1}]}]}


@scenario("OffsetForLeaderEpoch")
def end_of_epoch(case: Case) -> Steps:
    name = case.shared_topic.name
    epoch = case.server.must("Metadata", {"Topics": [{"Name": name}]})["Topics"][0]["Partitions"][0]["LeaderEpoch"]
    yield {"Topics": [{"Topic": name, "Partitions": [{"LeaderEpoch": epoch}]}]}


@scenario("OffsetForLeaderEpoch", "of epoch 0")
def end_of_epoch_zero(case: Case) -> Steps:
    yield {"Topics": [{"Topic": case.shared_topic.name, "Partitions": [{"LeaderEpoch": 0}]}]}


@scenario("DeleteRecords")
def delete_records(case: Case) -> Steps:
    yield {"TimeoutMs": TIMEOUT_MS, "Topics": [{"Name": case.topic.name, "Partitions": [{"Offset": 1}]}]}
    case.observe_log(case.topic)


# Topics and the cluster


def observe_topic(case: Case, name: str) -> None:
    case.server.settle()
    case.observe("Metadata", {"Topics": [{"Name": name}], "AllowAutoTopicCreation": False})


@scenario("ApiVersions")
def api_versions(_: Case) -> Steps:
    yield {"ClientSoftwareName": "apache-kafka-java", "ClientSoftwareVersion": "4.4.0"}


@scenario("SaslHandshake")
def sasl_handshake(_: Case) -> Steps:
    yield {"Mechanism": "PLAIN"}


@scenario("SaslAuthenticate")
def sasl_authenticate(_: Case) -> Steps:
    yield {"AuthBytes": b"\0ann\0secret"}


@scenario("Metadata", Name=["not valid"])
def metadata(case: Case) -> Steps:
    yield {"Topics": [{"Name": case.shared_topic.name}], "AllowAutoTopicCreation": False}


@scenario("Metadata", "by id", first_version=10)
def metadata_by_id(case: Case) -> Steps:
    yield {"Topics": [{"TopicId": case.shared_topic.id}], "AllowAutoTopicCreation": False}


@scenario("DescribeTopicPartitions", Name=["not valid"], ResponsePartitionLimit=[1])
def describe_topic_partitions(case: Case) -> Steps:
    name = case.shared_topic.name
    yield {"Topics": [{"Name": name}], "Cursor": {"TopicName": name}}


@scenario("DescribeCluster", EndpointType=[2])
def describe_cluster(_: Case) -> Steps:
    yield {}


@scenario("CreateTopics", Name=["not valid", "."])
def create_topics(case: Case) -> Steps:
    name = case.name("topic")
    yield {"Topics": [{"Name": name, "NumPartitions": 2, "ReplicationFactor": 1, "Configs": [{"Name": "retention.ms", "Value": "5000"}]}]}
    observe_topic(case, name)
    case.observe_configs(TOPIC_RESOURCE, name, TOPIC_KEYS)


@scenario("CreateTopics", "with an assignment")
def create_assigned_topics(case: Case) -> Steps:
    name = case.name("topic")
    yield {"Topics": [{"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, "Assignments": [{"BrokerIds": [1]}]}]}
    observe_topic(case, name)


@scenario("CreateTopics", "with a similar name", first_version=7)
def create_similar_topics(case: Case) -> Steps:
    case.create_topic(case.name("a.b"))
    yield {"Topics": [{"Name": case.name("a_b"), "NumPartitions": 1, "ReplicationFactor": 1}]}


@scenario("DeleteTopics")
def delete_topics(case: Case) -> Steps:
    yield {"TimeoutMs": TIMEOUT_MS, "TopicNames": [case.topic.name], "Topics": [{"Name": case.topic.name}]}
    observe_topic(case, case.topic.name)


@scenario("DeleteTopics", "by id", first_version=6)
def delete_topics_by_id(case: Case) -> Steps:
    yield {"TimeoutMs": TIMEOUT_MS, "Topics": [{"TopicId": case.topic.id}]}
    observe_topic(case, case.topic.name)


@scenario("CreatePartitions", Count=[2])
def create_partitions(case: Case) -> Steps:
    yield {"TimeoutMs": TIMEOUT_MS, "Topics": [{"Name": case.topic.name, "Count": 3, "Assignments": [{"BrokerIds": [1]}]}]}
    observe_topic(case, case.topic.name)


@scenario("ElectLeaders", ElectionType=[1])
def elect_leaders(case: Case) -> Steps:
    yield {"TopicPartitions": [{"Topic": case.shared_topic.name, "Partitions": [0]}]}


@scenario("AlterPartitionReassignments")
def reassign(case: Case) -> Steps:
    yield {"Topics": [{"Name": case.shared_topic.name, "Partitions": [{"Replicas": [1]}]}]}
    observe_topic(case, case.shared_topic.name)


@scenario("ListPartitionReassignments")
def list_reassignments(case: Case) -> Steps:
    yield {"Topics": [{"Name": case.shared_topic.name, "PartitionIndexes": [0]}]}


@scenario("DescribeLogDirs")
def describe_log_dirs(case: Case) -> Steps:
    yield {"Topics": [{"Topic": case.shared_topic.name, "Partitions": [0]}]}


@scenario("DescribeQuorum")
def describe_quorum(_: Case) -> Steps:
    yield {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]}


@scenario("UpdateFeatures")
def update_features(_: Case) -> Steps:
    yield {"FeatureUpdates": [{"Feature": "group.version", "MaxVersionLevel": 1}]}


@scenario("UnregisterBroker")
def unregister_broker(_: Case) -> Steps:
    yield {"BrokerId": 7}


# Configs


@scenario("DescribeConfigs", ResourceType=[4, 8, 16])
def describe_configs(case: Case) -> Steps:
    yield {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": case.shared_topic.name, "ConfigurationKeys": TOPIC_KEYS}]}


@scenario("DescribeConfigs", "of a group")
def describe_group_configs(case: Case) -> Steps:
    yield {"Resources": [{"ResourceType": GROUP_RESOURCE, "ResourceName": case.group, "ConfigurationKeys": ["share.auto.offset.reset"]}]}


@scenario("AlterConfigs", ResourceType=[4, 8], Value=[" compact , delete ", "delete,delete"])
@scenario("IncrementalAlterConfigs", ResourceType=[4, 8], ConfigOperation=[1, 2, 3])
def alter_configs(case: Case) -> Steps:
    config = {"Name": "cleanup.policy", "Value": "compact"}
    yield {"Resources": [{"ResourceType": TOPIC_RESOURCE, "ResourceName": case.topic.name, "Configs": [config]}]}
    case.observe_configs(TOPIC_RESOURCE, case.topic.name, TOPIC_KEYS)


@scenario("ListConfigResources", ResourceTypes=[4, 8, 16, 32])
def list_config_resources(_: Case) -> Steps:
    yield {"ResourceTypes": [TOPIC_RESOURCE]}


# ACLs, quotas and users


def acl(case: Case) -> Message:
    names = {"ResourceName": case.name("topic"), "Principal": f"User:{case.name('user')}", "Host": "*"}
    return names | {"ResourceType": TOPIC_RESOURCE, "Operation": 3, "PermissionType": 3}


def acl_filter(case: Case) -> Message:
    """Creates an ACL, and returns its exact filter."""
    case.server.must("CreateAcls", {"Creations": [acl(case)]})
    case.server.settle()
    return {name if name in {"Operation", "PermissionType"} else f"{name}Filter": value for name, value in acl(case).items()}


def observe_acls(case: Case) -> None:
    case.server.settle()
    wildcards = dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], ANY)
    case.observe("DescribeAcls", wildcards | {"ResourceNameFilter": None, "HostFilter": None, "PrincipalFilter": acl(case)["Principal"]})


ACL_FILTER_VALUES = {"ResourceTypeFilter": [1], "PatternTypeFilter": [1, 2, 4], "Operation": [1, 2], "PermissionType": [1, 2]}


@scenario("CreateAcls", ResourceType=[1, 3, 4, 5, 6, 7], ResourcePatternType=[1, 2, 4], Operation=[1, 2, 13], PermissionType=[1, 2])
def create_acls(case: Case) -> Steps:
    yield {"Creations": [acl(case)]}
    observe_acls(case)


@scenario("DescribeAcls", **ACL_FILTER_VALUES)
def describe_acls(case: Case) -> Steps:
    yield acl_filter(case)


@scenario("DeleteAcls", **ACL_FILTER_VALUES)
def delete_acls(case: Case) -> Steps:
    yield {"Filters": [acl_filter(case)]}
    observe_acls(case)


def quota_change(case: Case) -> Message:
    entity = [{"EntityType": "user", "EntityName": case.name("user")}]
    return {"Entries": [{"Entity": entity, "Ops": [{"Key": "consumer_byte_rate", "Value": 1e9}]}]}


def quota_filter(case: Case) -> Message:
    case.server.settle()
    return {"Components": [{"EntityType": "user", "Match": case.name("user")}]}


@scenario("AlterClientQuotas", EntityType=["client-id", "ip"], Key=["request_percentage", "connection_creation_rate"], Value=[1.5])
def alter_quotas(case: Case) -> Steps:
    yield quota_change(case)
    case.observe("DescribeClientQuotas", quota_filter(case))


@scenario("DescribeClientQuotas", MatchType=[1, 2])
def describe_quotas(case: Case) -> Steps:
    case.server.must("AlterClientQuotas", quota_change(case))
    yield quota_filter(case)


def credential_change(case: Case) -> Message:
    return {"Upsertions": [{"Name": case.name("user"), "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": bytes(32)}]}


def user_list(case: Case) -> Message:
    case.server.settle()
    return {"Users": [{"Name": case.name("user")}]}


@scenario("AlterUserScramCredentials", Iterations=[16_384, 16_385])
def set_credential(case: Case) -> Steps:
    yield credential_change(case)
    case.observe("DescribeUserScramCredentials", user_list(case))


@scenario("AlterUserScramCredentials", "to delete", Mechanism=[2])
def delete_credential(case: Case) -> Steps:
    case.server.must("AlterUserScramCredentials", credential_change(case))
    yield {"Deletions": [{"Name": case.name("user"), "Mechanism": 1}]}
    case.observe("DescribeUserScramCredentials", user_list(case))


@scenario("DescribeUserScramCredentials")
def describe_credentials(case: Case) -> Steps:
    case.server.must("AlterUserScramCredentials", credential_change(case))
    yield user_list(case)


# Groups


def observe_group(case: Case) -> None:
    case.observe("DescribeGroups", {"Groups": [case.group]})


@scenario("FindCoordinator", KeyType=[1, 2])
def find_coordinator(case: Case) -> Steps:
    yield {"Key": case.group, "CoordinatorKeys": [case.group]}


@scenario("JoinGroup")
def join_group(case: Case) -> Steps:
    yield case.join_request(case.new_member_id() if case.version >= 4 else "")


@scenario("SyncGroup")
def sync_group(case: Case) -> Steps:
    yield case.sync_request()
    observe_group(case)


@scenario("Heartbeat")
def heartbeat(case: Case) -> Steps:
    yield case.member


@scenario("LeaveGroup")
def leave_group(case: Case) -> Steps:
    member = {"MemberId": case.member["MemberId"]}
    yield {"GroupId": case.group, "Members": [member], **member}
    observe_group(case)


@scenario("DescribeGroups")
def describe_groups(case: Case) -> Steps:
    yield {"Groups": [case.member["GroupId"]]}


@scenario("ListGroups", StatesFilter=["STABLE", "Empty"], TypesFilter=["CLASSIC", "consumer"])
def list_groups(case: Case) -> Steps:
    assert case.member
    yield {"StatesFilter": ["Stable"], "TypesFilter": ["classic"]}


@scenario("DeleteGroups")
def delete_groups(case: Case) -> Steps:
    case.commit_offset()
    yield {"GroupsNames": [case.group]}
    case.observe_offsets()


@scenario("OffsetCommit")
def commit_offsets(case: Case) -> Steps:
    yield {"GroupId": case.group, "Topics": case.offsets()}
    if case.request.get("RetentionTimeMs") != 0:
        case.observe_offsets()


@scenario("OffsetCommit", "of a member")
def commit_member_offsets(case: Case) -> Steps:
    member = {"MemberId": case.member["MemberId"], "GenerationIdOrMemberEpoch": case.member["GenerationId"]}
    yield {"GroupId": case.group, "Topics": case.offsets(), **member}
    case.observe_offsets()


@scenario("OffsetCommit", "of a KIP-848 member", first_version=8)
def commit_consumer_offsets(case: Case) -> Steps:
    yield {"GroupId": case.group, "Topics": case.offsets(), "MemberId": "member", "GenerationIdOrMemberEpoch": case.consumer["MemberEpoch"]}
    case.observe_offsets()


@scenario("OffsetFetch")
def fetch_offsets(case: Case) -> Steps:
    case.commit_offset()
    topic = {"Name": case.shared_topic.name, "PartitionIndexes": [0, 1]}
    yield {"GroupId": case.group, "Topics": [topic], "Groups": [{"GroupId": case.group, "Topics": [topic | {"TopicId": case.shared_topic.id}]}]}


@scenario("OffsetFetch", "of a KIP-848 member", first_version=9)
def fetch_consumer_offsets(case: Case) -> Steps:
    case.commit_offset()
    yield {"Groups": [case.consumer | {"Topics": None}]}


@scenario("OffsetDelete")
def delete_offsets(case: Case) -> Steps:
    case.commit_offset()
    yield {"GroupId": case.group, "Topics": [{"Name": case.shared_topic.name, "Partitions": [{}]}]}
    case.observe_offsets()


@scenario("OffsetDelete", "of the last offset")
def delete_last_offset(case: Case) -> Steps:
    yield next(delete_offsets(case))
    observe_group(case)


def observe_consumer_group(case: Case) -> None:
    case.observe("ConsumerGroupDescribe", {"GroupIds": [case.group]})


@scenario("ConsumerGroupHeartbeat", "to join", MemberEpoch=[-2], ServerAssignor=["range"], SubscribedTopicRegex=["("])
def join_consumer_group(case: Case) -> Steps:
    yield case.consumer_join_request()
    observe_consumer_group(case)


@scenario("ConsumerGroupHeartbeat", MemberEpoch=[-2])
def consumer_heartbeat(case: Case) -> Steps:
    yield case.consumer | {"TopicPartitions": [{"TopicId": case.shared_topic.id, "Partitions": [0, 1]}]}
    observe_consumer_group(case)


@scenario("ConsumerGroupDescribe")
def describe_consumer_groups(case: Case) -> Steps:
    yield {"GroupIds": [case.consumer["GroupId"]]}


# Transactions


@scenario("InitProducerId", TransactionTimeoutMs=[900_001])
def init_producer(case: Case) -> Steps:
    yield {"TransactionalId": case.transactional_id, "TransactionTimeoutMs": 900_000}
    case.observe_transaction()


@scenario("InitProducerId", "to resume", first_version=3)
def resume_producer(case: Case) -> Steps:
    yield case.transaction | {"TransactionTimeoutMs": 900_000}
    case.observe_transaction()


@scenario("AddPartitionsToTxn")
def add_partitions(case: Case) -> Steps:
    yield case.add_partition_request(case.shared_topic)
    case.observe_transaction()


@scenario("AddOffsetsToTxn")
def add_offsets(case: Case) -> Steps:
    yield case.transaction | {"GroupId": case.group}
    case.observe_transaction()


@scenario("TxnOffsetCommit")
def commit_transactional_offsets(case: Case) -> Steps:
    case.server.must("AddOffsetsToTxn", case.transaction | {"GroupId": case.group})
    yield case.transaction | {"GroupId": case.group, "Topics": case.offsets()}
    case.server.must("EndTxn", case.transaction | {"Committed": True})
    case.observe_transaction()
    case.observe_offsets()


@scenario("EndTxn")
def end_transaction(case: Case) -> Steps:
    case.open_transaction()
    yield case.transaction | {"Committed": True}
    case.observe_transaction()
    case.observe_log(case.topic, isolation=1)


@scenario("WriteTxnMarkers")
def abort_transaction(case: Case) -> Steps:
    case.open_transaction()
    yield {"Markers": [case.producer.fields | {"Topics": [{"Name": case.topic.name, "PartitionIndexes": [0]}], "CoordinatorEpoch": 5}]}
    case.observe_log(case.topic, isolation=1)


@scenario("DescribeProducers")
def describe_producers(case: Case) -> Steps:
    case.open_transaction()
    yield {"Topics": [{"Name": case.topic.name, "PartitionIndexes": [0]}]}


@scenario("DescribeTransactions")
def describe_transactions(case: Case) -> Steps:
    case.server.must("AddPartitionsToTxn", case.add_partition_request(case.shared_topic), 3)
    yield {"TransactionalIds": [case.transactional_id]}


@scenario("ListTransactions", StateFilters=["Ongoing", "empty"], TransactionalIdPattern=[".*transaction", "transaction", "("])
def list_transactions(case: Case) -> Steps:
    yield {"StateFilters": ["Empty"], "ProducerIdFilters": [case.producer.id], "TransactionalIdPattern": None}


# Share groups


def observe_share_offsets(case: Case) -> None:
    case.observe("DescribeShareGroupOffsets", {"Groups": [{"GroupId": case.group, "Topics": [{"TopicName": case.shared_topic.name, "Partitions": [0]}]}]})


def observe_unfinished_records(case: Case) -> None:
    """Observes the session's epoch and the state of the second record, by acknowledging it with the old epoch and the next."""
    for epoch in (1, 2):
        case.observe("ShareAcknowledge", case.share_request(epoch, ACCEPT_SECOND_RECORD))


# The first record stays acquired, so that the start offset does not move.
ACCEPT_SECOND_RECORD = [{"FirstOffset": 1, "LastOffset": 1, "AcknowledgeTypes": [1]}]


@scenario("ShareGroupHeartbeat")
def share_heartbeat(case: Case) -> Steps:
    yield case.share_member
    case.observe("ShareGroupDescribe", {"GroupIds": [case.group]})


@scenario("ShareGroupDescribe")
def describe_share_groups(case: Case) -> Steps:
    yield {"GroupIds": [case.share_member["GroupId"]]}


@scenario("ShareFetch", ShareAcquireMode=[1], AcknowledgeTypes=[2, 3, 4])
def share_fetch(case: Case) -> Steps:
    case.acquire_first_batch()
    yield case.share_fetch_request(1, ACCEPT_SECOND_RECORD) | {"ForgottenTopicsData": [{"TopicId": case.shared_topic.id, "Partitions": [1]}]}
    observe_unfinished_records(case)


@scenario("ShareAcknowledge", AcknowledgeTypes=[2, 3, 4])
def share_acknowledge(case: Case) -> Steps:
    case.acquire_first_batch()
    yield case.share_request(1, ACCEPT_SECOND_RECORD)
    observe_unfinished_records(case)


@scenario("DescribeShareGroupOffsets")
def describe_share_offsets(case: Case) -> Steps:
    case.empty_share_group()
    yield {"Groups": [{"GroupId": case.group, "Topics": [{"TopicName": case.shared_topic.name, "Partitions": [0]}]}]}


@scenario("AlterShareGroupOffsets")
def alter_share_offsets(case: Case) -> Steps:
    case.empty_share_group()
    yield case.share_offsets_request(2)
    observe_share_offsets(case)


@scenario("DeleteShareGroupOffsets")
def delete_share_offsets(case: Case) -> Steps:
    case.empty_share_group()
    yield {"GroupId": case.group, "Topics": [{"TopicName": case.shared_topic.name}]}
    observe_share_offsets(case)
