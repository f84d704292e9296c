//! The gRPC `Broker` service, which authorises each call and passes it to its handler.

use crate::errors::{self, ErrorReply};
use crate::fetch_body::FetchBody;
use crate::message_reader::ReaderExtension;
use crate::middleware::{self, context};
use crate::permissions::RequiresPermissions;
use crate::{
    ReplyStream, access, admin, deletion, diagnostics, fetch, groups, metadata, produce, schemas,
    status, transaction_admin, transactions,
};
use futures_util::FutureExt as _;
use raftline_peer::forwarding::{CLIENT_HOST, FORWARDED_HEADER};
use raftline_proto::api as pb;
use raftline_services::broker::Broker;
use raftline_services::metrics::exposition::ExpositionFormat;
use raftline_services::request::RequestContext;
use raftline_shard::limits::FORWARDING_LEVEL;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};

/// The gRPC `Broker` service. tonic clones it for every connection.
/// It must be wrapped in `GatedService`, which attaches a context to each request and a body to each fetch reply.
#[derive(Clone)]
pub struct BrokerService(pub Arc<Broker>);

impl pb::broker_server::Broker for BrokerService {
    type ProduceStream = ReplyStream<pb::ProduceReply>;
    type SubscribeStream = tokio_stream::Empty<Result<pb::FetchReply, Status>>;

    async fn produce(
        &self,
        request: Request<Streaming<pb::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let context = context(&request)?;
        let replies = produce::serve(
            Arc::clone(&self.0),
            context,
            ReaderExtension::take(&request)?,
        );
        Ok(Response::new(Box::pin(replies)))
    }

    async fn trace_produce(
        &self,
        request: Request<pb::ProduceRequest>,
    ) -> Result<Response<pb::TraceProduceReply>, Status> {
        let context = context(&request)?;
        // The request is admitted and counted like one request of a produce stream.
        let traced = produce::trace(Arc::clone(&self.0), context, request.into_inner()).await;
        Ok(Response::new(traced.unwrap_or_else(ErrorReply::refused)))
    }

    async fn produce_at(
        &self,
        request: Request<pb::ProduceAtRequest>,
    ) -> Result<Response<pb::ProduceAtReply>, Status> {
        let produced = produce::at(
            Arc::clone(&self.0),
            context(&request)?,
            request.into_inner(),
        )
        .await;
        Ok(Response::new(produced.unwrap_or_else(ErrorReply::refused)))
    }

    async fn fetch(
        &self,
        request: Request<pb::FetchRequest>,
    ) -> Result<Response<pb::FetchReply>, Status> {
        let (sender, body) = FetchBody::channel();
        let context = self.authorize(&request)?;
        drop(sender.try_send(fetch::fetch(&self.0, &context, request.into_inner()).await));
        Ok(body.respond(pb::FetchReply::default()))
    }

    async fn subscribe(
        &self,
        request: Request<pb::FetchRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let (sender, body) = FetchBody::channel();
        let context = context(&request)?;
        tokio::spawn(
            fetch::subscribe(Arc::clone(&self.0), context, request.into_inner(), sender).boxed(),
        );
        Ok(body.respond(tokio_stream::empty()))
    }

    async fn list_offset(
        &self,
        request: Request<pb::ListOffsetRequest>,
    ) -> Result<Response<pb::ListOffsetReply>, Status> {
        self.authorize(&request)?;
        Ok(respond(
            fetch::list_offset(&self.0, request.into_inner()).await,
        ))
    }

    async fn delete_records(
        &self,
        request: Request<pb::DeleteRecordsRequest>,
    ) -> Result<Response<pb::DeleteRecordsReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            deletion::delete_records(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn metadata(
        &self,
        request: Request<pb::MetadataRequest>,
    ) -> Result<Response<pb::MetadataReply>, Status> {
        let broker = Arc::clone(&self.0);
        let context = middleware::context(&request)?;

        // The request may auto-create several topics. It runs in its own task, so that all are created even if the
        // client stops waiting.
        let asked = async move {
            broker
                .admission
                .serve(
                    &context,
                    std::pin::pin!(metadata::metadata(&broker, &context, request.into_inner())),
                )
                .await
        };
        let told = tokio::spawn(asked).await;
        let mut response = Response::new(told.map_err(|_| {
            Status::internal(
                "internal error: the broker failed while looking up metadata. Try again. If this \
                     repeats, please report it with `raftline debug bundle`",
            )
        })??);

        // A client asks for an invalid topic name to get only the broker list. That does not count as an error.
        let is_refused = |topic: &pb::TopicInfo| {
            topic.error.is_some()
                && raftline_shard::controller::topic_names::check_topic_name(&topic.name).is_ok()
        };
        if response.get_ref().topics.iter().any(is_refused) {
            response.extensions_mut().insert(errors::HasError);
        }

        Ok(response)
    }

    async fn init_producer(
        &self,
        request: Request<pb::InitProducerRequest>,
    ) -> Result<Response<pb::InitProducerReply>, Status> {
        self.authorize(&request)?;
        Ok(respond(admin::init_producer(&self.0).await))
    }

    async fn create_topic(
        &self,
        request: Request<pb::CreateTopicRequest>,
    ) -> Result<Response<pb::CreateTopicReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond(
            admin::create_topic(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn delete_topic(
        &self,
        request: Request<pb::DeleteTopicRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond(
            admin::delete_topic(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn alter_topic(
        &self,
        request: Request<pb::AlterTopicRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond(
            admin::alter_topic(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn add_partitions(
        &self,
        request: Request<pb::AddPartitionsRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond(
            admin::add_partitions(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn move_partition(
        &self,
        request: Request<pb::MovePartitionRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::move_partition(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn describe_topic(
        &self,
        request: Request<pb::DescribeTopicRequest>,
    ) -> Result<Response<pb::DescribeTopicReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond(metadata::describe_topic(
            &self.0,
            &context,
            &request.into_inner(),
        )))
    }

    async fn node_status(
        &self,
        request: Request<pb::NodeStatusRequest>,
    ) -> Result<Response<pb::NodeStatusReply>, Status> {
        Ok(Response::new(
            status::node_status(&self.0, request.into_inner()).await,
        ))
    }

    async fn read_metrics(
        &self,
        _: Request<pb::ReadMetricsRequest>,
    ) -> Result<Response<pb::ReadMetricsReply>, Status> {
        Ok(Response::new(pb::ReadMetricsReply {
            text: self.0.metrics.text(ExpositionFormat::Prometheus).await,
        }))
    }

    async fn read_diagnostics(
        &self,
        _: Request<pb::ReadDiagnosticsRequest>,
    ) -> Result<Response<pb::ReadDiagnosticsReply>, Status> {
        Ok(Response::new(pb::ReadDiagnosticsReply {
            config: self.0.settings.listing(),
            log: raftline_config::logging::recent(),
        }))
    }

    async fn list_clients(
        &self,
        _: Request<pb::ListClientsRequest>,
    ) -> Result<Response<pb::ListClientsReply>, Status> {
        Ok(Response::new(diagnostics::list_clients(&self.0)))
    }

    async fn get_log_level(
        &self,
        _: Request<pb::GetLogLevelRequest>,
    ) -> Result<Response<pb::LogLevelReply>, Status> {
        Ok(respond_with_result(diagnostics::log_level()))
    }

    async fn set_log_level(
        &self,
        request: Request<pb::SetLogLevelRequest>,
    ) -> Result<Response<pb::LogLevelReply>, Status> {
        Ok(respond_with_result(
            diagnostics::set_log_level(&self.0, request.into_inner()).await,
        ))
    }

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond(
            status::transfer(&self.0, request.into_inner()).await,
        ))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<pb::FinalizeUpgradeRequest>,
    ) -> Result<Response<pb::FinalizeUpgradeReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::finalize_upgrade(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn remove_broker(
        &self,
        request: Request<pb::RemoveBrokerRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::remove_broker(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn count_voters(
        &self,
        request: Request<pb::CountVotersRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::count_voters(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn cordon_broker(
        &self,
        request: Request<pb::CordonBrokerRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::cordon_broker(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn prioritize_broker(
        &self,
        request: Request<pb::PrioritizeBrokerRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::prioritize_broker(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn recover_metadata(
        &self,
        request: Request<pb::RecoverMetadataRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::recover_metadata(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn recover_partition(
        &self,
        request: Request<pb::RecoverPartitionRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::recover_partition(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn snapshot_metadata(
        &self,
        request: Request<pb::SnapshotMetadataRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = context(&request)?.deadline;
        Ok(respond(
            admin::snapshot_metadata(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn trust_clock(
        &self,
        _: Request<pb::TrustClockRequest>,
    ) -> Result<Response<pb::TrustClockReply>, Status> {
        let wall = self.0.clock_trust.restore().await;
        Ok(Response::new(pb::TrustClockReply {
            wall_time_ms: wall.0,
        }))
    }

    async fn list_consumer_groups(
        &self,
        request: Request<pb::ListConsumerGroupsRequest>,
    ) -> Result<Response<pb::ListConsumerGroupsReply>, Status> {
        let context = context(&request)?;
        // A broker of an older version collects the lists of all brokers itself.
        let here_only = self.is_forwarded(&request);
        Ok(respond(
            groups::list(&self.0, &context, request.into_inner(), here_only).await,
        ))
    }

    async fn describe_consumer_group(
        &self,
        request: Request<pb::DescribeConsumerGroupRequest>,
    ) -> Result<Response<pb::DescribeConsumerGroupReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::describe_consumer_group(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn consumer_group_heartbeat(
        &self,
        request: Request<pb::ConsumerGroupHeartbeatRequest>,
    ) -> Result<Response<pb::ConsumerGroupHeartbeatReply>, Status> {
        let context = self.authorize(&request)?;
        let host = self.client_host(&request).unwrap_or_else(|| context.host());
        Ok(respond_with_result(
            groups::consumer_group_heartbeat(&self.0, &context, request.into_inner(), host).await,
        ))
    }

    async fn hold_heartbeat(
        &self,
        request: Request<pb::HoldHeartbeatRequest>,
    ) -> Result<Response<pb::HoldHeartbeatReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::hold_heartbeat(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn commit_offsets(
        &self,
        request: Request<pb::CommitOffsetsRequest>,
    ) -> Result<Response<pb::CommitOffsetsReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::commit_offsets(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn fetch_offsets(
        &self,
        request: Request<pb::FetchOffsetsRequest>,
    ) -> Result<Response<pb::FetchOffsetsReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::fetch_offsets(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn delete_offsets(
        &self,
        request: Request<pb::DeleteOffsetsRequest>,
    ) -> Result<Response<pb::DeleteOffsetsReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::delete_offsets(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn delete_consumer_group(
        &self,
        request: Request<pb::DeleteConsumerGroupRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            groups::delete_consumer_group(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn init_transactions(
        &self,
        request: Request<pb::InitTransactionsRequest>,
    ) -> Result<Response<pb::TransactionReply>, Status> {
        self.authorize(&request)?;
        Ok(respond_with_result(
            transactions::init(&self.0, request.into_inner()).await,
        ))
    }

    async fn commit_transaction_offsets(
        &self,
        request: Request<pb::CommitTransactionOffsetsRequest>,
    ) -> Result<Response<pb::CommitOffsetsReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            transactions::commit_offsets(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn end_transaction(
        &self,
        request: Request<pb::EndTransactionRequest>,
    ) -> Result<Response<pb::TransactionReply>, Status> {
        self.authorize(&request)?;
        Ok(respond_with_result(
            transactions::end(&self.0, request.into_inner()).await,
        ))
    }

    async fn list_transactions(
        &self,
        request: Request<pb::ListTransactionsRequest>,
    ) -> Result<Response<pb::ListTransactionsReply>, Status> {
        let context = context(&request)?;
        Ok(respond_with_result(
            transaction_admin::list(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn describe_transaction(
        &self,
        request: Request<pb::DescribeTransactionRequest>,
    ) -> Result<Response<pb::DescribeTransactionReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            transaction_admin::describe(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn abort_transaction(
        &self,
        request: Request<pb::AbortTransactionRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        self.authorize(&request)?;
        Ok(respond_with_result(
            transaction_admin::abort(&self.0, request.into_inner()).await,
        ))
    }

    async fn describe_producers(
        &self,
        request: Request<pb::DescribeProducersRequest>,
    ) -> Result<Response<pb::DescribeProducersReply>, Status> {
        self.authorize(&request)?;
        Ok(respond_with_result(
            transaction_admin::describe_producers(&self.0, request.into_inner()).await,
        ))
    }

    async fn abort_partition_transaction(
        &self,
        request: Request<pb::AbortPartitionTransactionRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond_with_result(
            transaction_admin::abort_in_partition(&self.0, request.into_inner()).await,
        ))
    }

    async fn register_schema(
        &self,
        request: Request<pb::RegisterSchemaRequest>,
    ) -> Result<Response<pb::RegisterSchemaReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            schemas::register_schema(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn check_schema(
        &self,
        request: Request<pb::CheckSchemaRequest>,
    ) -> Result<Response<pb::CheckSchemaReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            schemas::check_schema(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn get_schema(
        &self,
        request: Request<pb::GetSchemaRequest>,
    ) -> Result<Response<pb::GetSchemaReply>, Status> {
        let context = self.authorize(&request)?;
        Ok(respond_with_result(
            schemas::get_schema(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn list_subjects(
        &self,
        request: Request<pb::ListSubjectsRequest>,
    ) -> Result<Response<pb::ListSubjectsReply>, Status> {
        let context = context(&request)?;
        Ok(respond_with_result(
            schemas::list_subjects(&self.0, &context, request.into_inner()).await,
        ))
    }

    async fn delete_schema(
        &self,
        request: Request<pb::DeleteSchemaRequest>,
    ) -> Result<Response<pb::DeleteSchemaReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            schemas::delete_schema(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn describe_subject(
        &self,
        request: Request<pb::DescribeSubjectRequest>,
    ) -> Result<Response<pb::DescribeSubjectReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            schemas::describe_subject(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn alter_subject(
        &self,
        request: Request<pb::AlterSubjectRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        let deadline = self.authorize(&request)?.deadline;
        Ok(respond_with_result(
            schemas::alter_subject(&self.0, request.into_inner(), deadline).await,
        ))
    }

    async fn list_users(
        &self,
        request: Request<pb::ListUsersRequest>,
    ) -> Result<Response<pb::ListUsersReply>, Status> {
        Ok(respond_with_result(
            access::list_users(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn set_user(
        &self,
        request: Request<pb::SetUserRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond_with_result(
            access::set_user(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn list_acls(
        &self,
        request: Request<pb::ListAclsRequest>,
    ) -> Result<Response<pb::ListAclsReply>, Status> {
        Ok(respond_with_result(
            access::list_acls(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn alter_acls(
        &self,
        request: Request<pb::AlterAclsRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond_with_result(
            access::alter_acls(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn test_acl(
        &self,
        request: Request<pb::TestAclRequest>,
    ) -> Result<Response<pb::TestAclReply>, Status> {
        Ok(respond_with_result(
            access::test_acl(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn list_table_bindings(
        &self,
        request: Request<pb::ListTableBindingsRequest>,
    ) -> Result<Response<pb::ListTableBindingsReply>, Status> {
        Ok(respond_with_result(
            access::list_table_bindings(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn bind_table(
        &self,
        request: Request<pb::TableBinding>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond_with_result(
            access::bind_table(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasReply>, Status> {
        Ok(respond_with_result(
            access::list_quotas(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }

    async fn alter_quotas(
        &self,
        request: Request<pb::AlterQuotasRequest>,
    ) -> Result<Response<pb::AdminReply>, Status> {
        Ok(respond_with_result(
            access::alter_quotas(&self.0, &*context(&request)?, request.into_inner()).await,
        ))
    }
}

impl BrokerService {
    /// Checks that the client has permission for every resource that the request names, and returns the request's
    /// context.
    fn authorize(
        &self,
        request: &Request<impl RequiresPermissions>,
    ) -> Result<Arc<RequestContext>, Status> {
        let context = context(request)?;
        request
            .get_ref()
            .check_permissions(&self.0, &context)
            .map_err(errors::denial_status)?;
        Ok(context)
    }

    /// Returns true if a header says that a broker of an older version forwarded the request. The header is ignored
    /// once the cluster's feature level is too high for such brokers to be members.
    fn is_forwarded<T>(&self, request: &Request<T>) -> bool {
        let may_be_older = self.0.view.image().feature_level < FORWARDING_LEVEL;
        may_be_older && request.metadata().contains_key(FORWARDED_HEADER)
    }

    /// Returns the original client's host, for a request that a broker of an older version forwarded.
    fn client_host<T>(&self, request: &Request<T>) -> Option<String> {
        let told = request
            .metadata()
            .get(CLIENT_HOST)
            .filter(|_| self.is_forwarded(request))?;
        told.to_str().ok().map(str::to_owned)
    }
}

/// Wraps a result in a response. An error becomes a reply with its `error` field set.
pub(crate) fn respond_with_result<R: ErrorReply>(decided: Result<R, pb::Error>) -> Response<R> {
    respond(decided.unwrap_or_else(R::refused))
}

fn respond<R: ErrorReply>(reply: R) -> Response<R> {
    let mut response = Response::new(reply);
    if response.get_ref().is_refusal() {
        response.extensions_mut().insert(errors::HasError);
    }
    response
}
