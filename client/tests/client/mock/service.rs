//! The gRPC service of one mock broker.

use super::Shared;
use super::log::{Fault, error};
use raftline_proto::api::broker_server::Broker;
use raftline_proto::api::{self, *};
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

pub struct Node {
    pub node: u32,
    pub shared: Arc<Shared>,
}

type Answer<T> = Result<Response<T>, Status>;

impl Shared {
    /// Waits while the node is frozen.
    async fn awake(&self, node: u32) {
        // Cannot fail, because `self` holds the sender.
        let _ = self
            .paused
            .subscribe()
            .wait_for(|paused| !paused.contains(&node))
            .await;
    }
}

impl Broker for Node {
    type ProduceStream = ReceiverStream<Result<ProduceReply, Status>>;
    type SubscribeStream = ReceiverStream<Result<FetchReply, Status>>;

    async fn produce(
        &self,
        request: Request<Streaming<ProduceRequest>>,
    ) -> Answer<Self::ProduceStream> {
        self.shared.awake(self.node).await;
        let (replies, receiver) = mpsc::channel(64);
        let node = self.node;
        let shared = self.shared.clone();
        tokio::spawn(async move {
            let mut requests = request.into_inner();
            while let Ok(Some(request)) = requests.message().await {
                shared.awake(node).await;
                if !answer(node, &shared, request, &replies).await {
                    let _ = replies
                        .send(Err(Status::unavailable("the mock broke the stream")))
                        .await;
                    return;
                }
            }
        });

        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn fetch(&self, _: Request<FetchRequest>) -> Answer<FetchReply> {
        Err(Status::unimplemented("the client subscribes"))
    }

    async fn subscribe(&self, request: Request<FetchRequest>) -> Answer<Self::SubscribeStream> {
        self.shared.awake(self.node).await;
        let (replies, receiver) = mpsc::channel(1);
        let node = self.node;
        let shared = self.shared.clone();
        let request = request.into_inner();
        tokio::spawn(async move {
            let mut next = None;
            loop {
                let changed = shared.changed.notified();
                let (reply, ended) = read(node, &shared, &request, &mut next);
                if let Some(reply) = reply
                    && (replies.send(Ok(reply)).await.is_err() || ended)
                {
                    return;
                }

                tokio::select! {
                    () = changed => {}
                    () = replies.closed() => return,
                }
            }
        });

        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn list_offset(&self, request: Request<ListOffsetRequest>) -> Answer<ListOffsetReply> {
        self.shared.awake(self.node).await;
        let request = request.into_inner();
        let mut state = self.shared.state.lock();
        Ok(Response::new(
            match state.partition(self.node, &request.topic, request.partition) {
                Ok(partition) => {
                    let end = matches!(request.at, Some(list_offset_request::At::End(_)));
                    let offset = if end { partition.end } else { partition.start };
                    ListOffsetReply {
                        offset,
                        error: None,
                        freshness: 0,
                    }
                }
                Err(error) => ListOffsetReply {
                    offset: 0,
                    error: Some(error),
                    freshness: 0,
                },
            },
        ))
    }

    async fn metadata(&self, request: Request<MetadataRequest>) -> Answer<MetadataReply> {
        self.shared.awake(self.node).await;
        let request = request.into_inner();
        let mut state = self.shared.state.lock();
        state.metadata_requests += 1;

        let mut topics = Vec::new();
        for name in request.topics {
            if request.auto_create && !state.topics.contains_key(&name) && name != "!" {
                state.create(&name, 2, self.node);
            }

            topics.push(match state.topics.get(&name) {
                Some(partitions) => TopicInfo {
                    name,
                    id: "1".into(),
                    partitions: partitions
                        .iter()
                        .zip(0..)
                        .map(|(partition, index)| PartitionInfo {
                            partition: index,
                            leader_node: Some(partition.leader).filter(|leader| *leader != 0),
                            term: partition.term,
                            ..PartitionInfo::default()
                        })
                        .collect(),
                    ..TopicInfo::default()
                },
                None => TopicInfo {
                    name,
                    error: Some(error(
                        api::ErrorCode::UnknownTopicOrPartition,
                        "no such topic",
                    )),
                    ..TopicInfo::default()
                },
            });
        }

        let brokers = state.brokers.iter().map(|(node, address)| BrokerInfo {
            node: *node,
            grpc_address: address.clone(),
            ..BrokerInfo::default()
        });

        Ok(Response::new(MetadataReply {
            brokers: brokers.collect(),
            topics,
            coordinator_node: Some(1),
            answering_node: self.node,
            ..MetadataReply::default()
        }))
    }

    async fn init_producer(&self, _: Request<InitProducerRequest>) -> Answer<InitProducerReply> {
        self.shared.awake(self.node).await;
        let mut state = self.shared.state.lock();
        if let Some(left) = state.identity_refusals.checked_sub(1) {
            state.identity_refusals = left;
            let error = Some(error(api::ErrorCode::TimedOut, "injected by the test"));
            return Ok(Response::new(InitProducerReply {
                error,
                ..InitProducerReply::default()
            }));
        }

        state.producers += 1;
        Ok(Response::new(InitProducerReply {
            producer_id: state.producers,
            ..InitProducerReply::default()
        }))
    }

    /// Deletes the topic, but loses the response. An empty name is malformed.
    async fn delete_topic(&self, request: Request<DeleteTopicRequest>) -> Answer<AdminReply> {
        let name = request.into_inner().name;
        if name.is_empty() {
            return Err(Status::invalid_argument("the name is empty"));
        }

        if self.shared.state.lock().topics.remove(&name).is_some() {
            return Err(Status::unavailable("the mock lost the response"));
        }

        let error = Some(error(
            api::ErrorCode::UnknownTopicOrPartition,
            "no such topic",
        ));
        Ok(Response::new(AdminReply { error }))
    }

    async fn create_topic(&self, request: Request<CreateTopicRequest>) -> Answer<CreateTopicReply> {
        self.shared.awake(self.node).await;
        let request = request.into_inner();
        if self.node != 1 {
            let error = api::Error {
                leader_node: Some(1),
                ..error(api::ErrorCode::NotCoordinator, "node 1")
            };
            return Ok(Response::new(CreateTopicReply {
                error: Some(error),
                ..CreateTopicReply::default()
            }));
        }

        let mut state = self.shared.state.lock();
        if state.topics.contains_key(&request.name) {
            let error = Some(error(api::ErrorCode::TopicExists, "it exists"));
            return Ok(Response::new(CreateTopicReply {
                error,
                ..CreateTopicReply::default()
            }));
        }

        state.create(&request.name, request.partitions, 1);
        Ok(Response::new(CreateTopicReply {
            partitions: request.partitions,
            ..CreateTopicReply::default()
        }))
    }

    async fn alter_topic(&self, _: Request<AlterTopicRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn add_partitions(&self, _: Request<AddPartitionsRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn move_partition(&self, _: Request<api::MovePartitionRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn remove_broker(&self, _: Request<api::RemoveBrokerRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn init_transactions(
        &self,
        _: Request<InitTransactionsRequest>,
    ) -> Answer<TransactionReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn commit_transaction_offsets(
        &self,
        _: Request<CommitTransactionOffsetsRequest>,
    ) -> Answer<CommitOffsetsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn end_transaction(&self, _: Request<EndTransactionRequest>) -> Answer<TransactionReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_transactions(
        &self,
        _: Request<ListTransactionsRequest>,
    ) -> Answer<ListTransactionsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn describe_transaction(
        &self,
        _: Request<DescribeTransactionRequest>,
    ) -> Answer<DescribeTransactionReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn abort_transaction(&self, _: Request<AbortTransactionRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn describe_producers(
        &self,
        _: Request<DescribeProducersRequest>,
    ) -> Answer<DescribeProducersReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn abort_partition_transaction(
        &self,
        _: Request<AbortPartitionTransactionRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn delete_records(&self, _: Request<DeleteRecordsRequest>) -> Answer<DeleteRecordsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn hold_heartbeat(&self, _: Request<HoldHeartbeatRequest>) -> Answer<HoldHeartbeatReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn produce_at(&self, request: Request<ProduceAtRequest>) -> Answer<ProduceAtReply> {
        let ProduceAtRequest {
            produce,
            expected_offset,
        } = request.into_inner();
        let produce = produce.unwrap_or_default();
        let mut state = self.shared.state.lock();

        let fault = state.faults.pop_front().unwrap_or(Fault::None);
        let mut append = || {
            let partition = state.partition(self.node, &produce.topic, produce.partition)?;
            partition.append_at(expected_offset, &produce.batch)
        };
        let refused = |code| Err(error(code, "injected by the test"));
        let result = match fault {
            Fault::None => append(),
            Fault::Refuse(code) => refused(code),
            Fault::AppendThen(code) => append().and(refused(code)),
            Fault::BreakBefore => return Err(Status::unavailable("the mock broke the call")),
            Fault::BreakAfter | Fault::Hold | Fault::Silent => {
                drop(append());
                return Err(Status::unavailable("the mock broke the call"));
            }
        };

        Ok(Response::new(ProduceAtReply {
            error: result.clone().err(),
            produced: result.ok(),
        }))
    }

    async fn trace_produce(&self, _: Request<ProduceRequest>) -> Answer<TraceProduceReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn read_metrics(&self, _: Request<ReadMetricsRequest>) -> Answer<ReadMetricsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn read_diagnostics(
        &self,
        _: Request<ReadDiagnosticsRequest>,
    ) -> Answer<ReadDiagnosticsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_clients(
        &self,
        _: Request<api::ListClientsRequest>,
    ) -> Answer<api::ListClientsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn get_log_level(
        &self,
        _: Request<api::GetLogLevelRequest>,
    ) -> Answer<api::LogLevelReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn set_log_level(
        &self,
        _: Request<api::SetLogLevelRequest>,
    ) -> Answer<api::LogLevelReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_users(&self, _: Request<api::ListUsersRequest>) -> Answer<api::ListUsersReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn set_user(&self, _: Request<api::SetUserRequest>) -> Answer<api::AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_acls(&self, _: Request<api::ListAclsRequest>) -> Answer<api::ListAclsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn alter_acls(&self, _: Request<api::AlterAclsRequest>) -> Answer<api::AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn test_acl(&self, _: Request<api::TestAclRequest>) -> Answer<api::TestAclReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_table_bindings(
        &self,
        _: Request<api::ListTableBindingsRequest>,
    ) -> Answer<api::ListTableBindingsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn bind_table(&self, _: Request<api::TableBinding>) -> Answer<api::AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_quotas(
        &self,
        _: Request<api::ListQuotasRequest>,
    ) -> Answer<api::ListQuotasReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn alter_quotas(&self, _: Request<api::AlterQuotasRequest>) -> Answer<api::AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn count_voters(&self, _: Request<api::CountVotersRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn cordon_broker(&self, _: Request<api::CordonBrokerRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn prioritize_broker(
        &self,
        _: Request<api::PrioritizeBrokerRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn recover_metadata(
        &self,
        _: Request<api::RecoverMetadataRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn recover_partition(
        &self,
        _: Request<api::RecoverPartitionRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn snapshot_metadata(
        &self,
        _: Request<api::SnapshotMetadataRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn describe_topic(&self, _: Request<DescribeTopicRequest>) -> Answer<DescribeTopicReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn finalize_upgrade(
        &self,
        _: Request<FinalizeUpgradeRequest>,
    ) -> Answer<FinalizeUpgradeReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn trust_clock(&self, _: Request<TrustClockRequest>) -> Answer<TrustClockReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn node_status(&self, _: Request<NodeStatusRequest>) -> Answer<NodeStatusReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn transfer(&self, _: Request<TransferRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_consumer_groups(
        &self,
        _: Request<ListConsumerGroupsRequest>,
    ) -> Answer<ListConsumerGroupsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn describe_consumer_group(
        &self,
        _: Request<DescribeConsumerGroupRequest>,
    ) -> Answer<DescribeConsumerGroupReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn consumer_group_heartbeat(
        &self,
        _: Request<ConsumerGroupHeartbeatRequest>,
    ) -> Answer<ConsumerGroupHeartbeatReply> {
        let mut heartbeats = self.shared.heartbeats.lock();
        heartbeats.push(tokio::time::Instant::now());
        self.shared.changed.notify_waiters();

        if heartbeats.len() > 1 {
            return Err(Status::permission_denied("not any more"));
        }

        let heartbeat_interval_ms = 3_000;
        let session_timeout_ms = 45_000;
        let reply = ConsumerGroupHeartbeatReply {
            member_epoch: 1,
            heartbeat_interval_ms,
            session_timeout_ms,
            ..ConsumerGroupHeartbeatReply::default()
        };
        Ok(Response::new(reply))
    }

    async fn commit_offsets(&self, _: Request<CommitOffsetsRequest>) -> Answer<CommitOffsetsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn fetch_offsets(&self, _: Request<FetchOffsetsRequest>) -> Answer<FetchOffsetsReply> {
        self.shared.awake(self.node).await;
        Ok(Response::new(FetchOffsetsReply::default()))
    }

    async fn delete_offsets(&self, _: Request<DeleteOffsetsRequest>) -> Answer<DeleteOffsetsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn delete_consumer_group(
        &self,
        _: Request<DeleteConsumerGroupRequest>,
    ) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn register_schema(
        &self,
        _: Request<RegisterSchemaRequest>,
    ) -> Answer<RegisterSchemaReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn check_schema(&self, _: Request<CheckSchemaRequest>) -> Answer<CheckSchemaReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn get_schema(&self, _: Request<GetSchemaRequest>) -> Answer<GetSchemaReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn list_subjects(&self, _: Request<ListSubjectsRequest>) -> Answer<ListSubjectsReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn delete_schema(&self, _: Request<DeleteSchemaRequest>) -> Answer<DeleteSchemaReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn describe_subject(
        &self,
        _: Request<DescribeSubjectRequest>,
    ) -> Answer<DescribeSubjectReply> {
        Err(Status::unimplemented("not in the mock"))
    }

    async fn alter_subject(&self, _: Request<AlterSubjectRequest>) -> Answer<AdminReply> {
        Err(Status::unimplemented("not in the mock"))
    }
}

/// Handles one produce request. Returns false if the stream should break.
async fn answer(
    node: u32,
    shared: &Arc<Shared>,
    request: ProduceRequest,
    replies: &mpsc::Sender<Result<ProduceReply, Status>>,
) -> bool {
    use produce_reply::Result as Outcome;

    let (fault, result) = {
        let mut state = shared.state.lock();
        state.produce_requests += 1;
        let fault = state.faults.pop_front().unwrap_or(Fault::None);
        let mut append = || {
            let partition = state.partition(node, &request.topic, request.partition)?;
            partition.append(&request.batch)
        };

        let refused = |code| Err(error(code, "injected by the test"));
        let result = match fault {
            Fault::BreakBefore => return false,
            Fault::Refuse(code) => refused(code),
            Fault::AppendThen(code) => append().and(refused(code)),
            Fault::None | Fault::BreakAfter | Fault::Hold | Fault::Silent => append(),
        };
        (fault, result)
    };

    shared.changed.notify_waiters();
    let result = match result {
        Ok(produced) => Outcome::Produced(produced),
        Err(error) => Outcome::Error(error),
    };
    let reply = ProduceReply {
        correlation_id: request.correlation_id,
        result: Some(result),
    };

    match fault {
        Fault::BreakAfter => return false,
        Fault::Silent => return true,
        Fault::Hold => {
            let shared = shared.clone();
            let replies = replies.clone();
            shared.state.lock().held += 1;
            tokio::spawn(async move {
                shared.release.notified().await;
                let _ = replies.send(Ok(reply)).await;
            });
        }
        Fault::None | Fault::Refuse(_) | Fault::AppendThen(_) | Fault::BreakBefore => {
            let _ = replies.send(Ok(reply)).await;
        }
    }

    true
}

/// Returns a subscription's next response, if any, and whether it is the last one.
fn read(
    node: u32,
    shared: &Shared,
    request: &FetchRequest,
    next: &mut Option<u64>,
) -> (Option<FetchReply>, bool) {
    use fetch_request::From;

    let mut state = shared.state.lock();
    let partition = match state.partition(node, &request.topic, request.partition) {
        Ok(partition) => partition,
        Err(error) => {
            return (
                Some(FetchReply {
                    error: Some(error),
                    ..FetchReply::default()
                }),
                true,
            );
        }
    };

    let from = *next.get_or_insert(match request.from {
        Some(From::Offset(offset)) => offset,
        Some(From::End(_)) => partition.end,
        Some(From::Start(_) | From::TimestampMs(_)) | None => partition.start,
    });
    let range = (partition.start, partition.end);
    if from < range.0 || from > range.1 {
        let error = api::Error {
            start_offset: Some(range.0),
            high_watermark: Some(range.1),
            ..error(api::ErrorCode::OffsetOutOfRange, "not there")
        };

        return (
            Some(FetchReply {
                error: Some(error),
                ..FetchReply::default()
            }),
            true,
        );
    }

    let batches = partition.read(from, usize::MAX);
    if batches.is_empty() {
        return (None, false);
    }

    *next = Some(partition.end);
    let (start_offset, high_watermark) = range;
    (
        Some(FetchReply {
            batches,
            start_offset,
            high_watermark,
            from_offset: from,
            ..FetchReply::default()
        }),
        false,
    )
}
