//! The management operations of the service `Broker` (`api.proto`). Its other methods serve producers and consumers,
//! and belong to the gRPC API.

use super::{access, controller, diagnostics, status};
use raftline_proto::api as pb;

crate::operations! {
    service pb::broker_server::SERVICE_NAME;

    CreateTopic(CreateTopicRequest) -> CreateTopicReply: Alter, ByName, AnyBroker, controller::create_topic;
    DeleteTopic(DeleteTopicRequest) -> AdminReply: Alter, ByName, AnyBroker, controller::delete_topic;
    AlterTopic(AlterTopicRequest) -> AdminReply: Alter, ByName, AnyBroker, controller::alter_topic;
    AddPartitions(AddPartitionsRequest) -> AdminReply: Alter, ByName, AnyBroker, controller::add_partitions;
    MovePartition(MovePartitionRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, controller::move_partition;
    Transfer(TransferRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, status::transfer;
    RecoverPartition(RecoverPartitionRequest) -> AdminReply:
        Alter, OnCluster(Alter), AnyBroker, controller::recover_partition;

    FinalizeUpgrade(FinalizeUpgradeRequest) -> FinalizeUpgradeReply:
        Alter, OnCluster(Alter), AnyBroker, controller::finalize_upgrade;
    RemoveBroker(RemoveBrokerRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, controller::remove_broker;
    CountVoters(CountVotersRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, controller::count_voters;
    CordonBroker(CordonBrokerRequest) -> AdminReply:
        Alter, OnCluster(AlterConfigs), AnyBroker, controller::cordon_broker;
    PrioritizeBroker(PrioritizeBrokerRequest) -> AdminReply:
        Alter, OnCluster(AlterConfigs), AnyBroker, controller::prioritize_broker;
    SnapshotMetadata(SnapshotMetadataRequest) -> AdminReply:
        Alter, OnCluster(Alter), AnyBroker, controller::snapshot_metadata;
    RecoverMetadata(RecoverMetadataRequest) -> AdminReply:
        Alter, OnCluster(Alter), AnyBroker, controller::recover_metadata;

    NodeStatus(NodeStatusRequest) -> NodeStatusReply: Describe, OnCluster(Describe), ThisBroker, status::node_status;
    ReadMetrics(ReadMetricsRequest) -> ReadMetricsReply:
        Describe, OnCluster(Describe), ThisBroker, diagnostics::read_metrics;
    // These two need `Alter`, because they reveal users, addresses and every topic's name.
    ReadDiagnostics(ReadDiagnosticsRequest) -> ReadDiagnosticsReply:
        Describe, OnCluster(Alter), ThisBroker, diagnostics::read_diagnostics;
    ListClients(ListClientsRequest) -> ListClientsReply:
        Describe, OnCluster(Alter), ThisBroker, diagnostics::list_clients;
    GetLogLevel(GetLogLevelRequest) -> LogLevelReply:
        Describe, OnCluster(DescribeConfigs), ThisBroker, diagnostics::log_level;
    SetLogLevel(SetLogLevelRequest) -> LogLevelReply:
        Alter, OnCluster(AlterConfigs), ThisBroker, diagnostics::set_log_level;
    TrustClock(TrustClockRequest) -> TrustClockReply: Alter, OnCluster(Alter), ThisBroker, diagnostics::trust_clock;

    ListUsers(ListUsersRequest) -> ListUsersReply: Describe, OnCluster(Describe), AnyBroker, access::list_users;
    SetUser(SetUserRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, access::set_user;
    ListAcls(ListAclsRequest) -> ListAclsReply: Describe, OnCluster(Describe), AnyBroker, access::list_acls;
    AlterAcls(AlterAclsRequest) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, access::alter_acls;
    TestAcl(TestAclRequest) -> TestAclReply: Describe, OnCluster(Describe), AnyBroker, access::test_acl;
    ListQuotas(ListQuotasRequest) -> ListQuotasReply:
        Describe, OnCluster(DescribeConfigs), AnyBroker, access::list_quotas;
    AlterQuotas(AlterQuotasRequest) -> AdminReply: Alter, OnCluster(AlterConfigs), AnyBroker, access::alter_quotas;
    ListTableBindings(ListTableBindingsRequest) -> ListTableBindingsReply:
        Describe, OnCluster(Describe), AnyBroker, access::list_table_bindings;
    BindTable(TableBinding) -> AdminReply: Alter, OnCluster(Alter), AnyBroker, access::bind_table;
}
