//! The table of the unary methods in `api.proto` that serve producers and consumers. `raftline-admin` has the
//! management methods, and `service` the few that a row cannot describe.

use crate::errors::ErrorReply;
use crate::{deletion, fetch, groups, metadata, produce, schemas, transaction_admin, transactions};
use raftline_admin::OperationError;
use raftline_admin::table::Call;
use raftline_proto::api as pb;
use std::sync::Arc;

raftline_admin::operations! {
    service pb::broker_server::SERVICE_NAME;

    TraceProduce(ProduceRequest) -> TraceProduceReply: Produce, InFunction, AnyBroker, trace_produce;
    ProduceAt(ProduceAtRequest) -> ProduceAtReply: Produce, InFunction, AnyBroker, produce_at;
    InitProducer(InitProducerRequest) -> InitProducerReply: Produce, ByName, AnyBroker, init_producer;
    ListOffset(ListOffsetRequest) -> ListOffsetReply: Describe, ByName, AnyBroker, fetch::list_offset;
    DeleteRecords(DeleteRecordsRequest) -> DeleteRecordsReply: Alter, ByName, AnyBroker, deletion::delete_records;
    DescribeTopic(DescribeTopicRequest) -> DescribeTopicReply: Describe, ByName, AnyBroker, metadata::describe_topic;

    DescribeConsumerGroup(DescribeConsumerGroupRequest) -> DescribeConsumerGroupReply:
        Describe, ByName, AnyBroker, groups::describe_consumer_group;
    HoldHeartbeat(HoldHeartbeatRequest) -> HoldHeartbeatReply: Groups, ByName, AnyBroker, groups::hold_heartbeat;
    CommitOffsets(CommitOffsetsRequest) -> CommitOffsetsReply: Groups, ByName, AnyBroker, groups::commit_offsets;
    FetchOffsets(FetchOffsetsRequest) -> FetchOffsetsReply: Groups, ByName, AnyBroker, groups::fetch_offsets;
    DeleteOffsets(DeleteOffsetsRequest) -> DeleteOffsetsReply: Alter, ByName, AnyBroker, groups::delete_offsets;
    DeleteConsumerGroup(DeleteConsumerGroupRequest) -> AdminReply:
        Alter, ByName, AnyBroker, groups::delete_consumer_group;

    InitTransactions(InitTransactionsRequest) -> TransactionReply: Produce, ByName, AnyBroker, transactions::init;
    CommitTransactionOffsets(CommitTransactionOffsetsRequest) -> CommitOffsetsReply:
        Groups, ByName, AnyBroker, transactions::commit_offsets;
    EndTransaction(EndTransactionRequest) -> TransactionReply: Produce, ByName, AnyBroker, transactions::end;
    ListTransactions(ListTransactionsRequest) -> ListTransactionsReply:
        Describe, InFunction, AnyBroker, transaction_admin::list;
    DescribeTransaction(DescribeTransactionRequest) -> DescribeTransactionReply:
        Describe, ByName, AnyBroker, transaction_admin::describe;
    AbortTransaction(AbortTransactionRequest) -> AdminReply: Alter, ByName, AnyBroker, transaction_admin::abort;
    DescribeProducers(DescribeProducersRequest) -> DescribeProducersReply:
        Describe, ByName, AnyBroker, transaction_admin::describe_producers;
    AbortPartitionTransaction(AbortPartitionTransactionRequest) -> AdminReply:
        Alter, OnCluster(Alter), AnyBroker, transaction_admin::abort_in_partition;

    RegisterSchema(RegisterSchemaRequest) -> RegisterSchemaReply: Alter, ByName, AnyBroker, schemas::register_schema;
    CheckSchema(CheckSchemaRequest) -> CheckSchemaReply: Describe, ByName, AnyBroker, schemas::check_schema;
    GetSchema(GetSchemaRequest) -> GetSchemaReply: Describe, ByName, AnyBroker, schemas::get_schema;
    ListSubjects(ListSubjectsRequest) -> ListSubjectsReply: Describe, InFunction, AnyBroker, schemas::list_subjects;
    DeleteSchema(DeleteSchemaRequest) -> DeleteSchemaReply: Alter, ByName, AnyBroker, schemas::delete_schema;
    DescribeSubject(DescribeSubjectRequest) -> DescribeSubjectReply:
        Describe, ByName, AnyBroker, schemas::describe_subject;
    AlterSubject(AlterSubjectRequest) -> AdminReply: Alter, ByName, AnyBroker, schemas::alter_subject;
}

/// The request is admitted, and its error counted, like one request of a produce stream.
async fn trace_produce(
    call: Call<'_>,
    request: pb::ProduceRequest,
) -> Result<pb::TraceProduceReply, OperationError> {
    let traced = produce::trace(Arc::clone(call.broker), Arc::clone(call.context), request);
    Ok(traced.await.unwrap_or_else(ErrorReply::refused))
}

async fn produce_at(
    call: Call<'_>,
    request: pb::ProduceAtRequest,
) -> Result<pb::ProduceAtReply, OperationError> {
    let produced = produce::at(Arc::clone(call.broker), Arc::clone(call.context), request);
    Ok(produced.await.unwrap_or_else(ErrorReply::refused))
}

async fn init_producer(
    call: Call<'_>,
    _: pb::InitProducerRequest,
) -> Result<pb::InitProducerReply, pb::Error> {
    let producer_id = call.broker.cluster.producer_id().await;

    Ok(pb::InitProducerReply {
        producer_id: producer_id.map_err(crate::errors::rejection)?,
        ..<_>::default()
    })
}
