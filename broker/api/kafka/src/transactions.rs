//! The requests of idempotent and transactional producers: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn,
//! TxnOffsetCommit and EndTxn.

use super::call::Call;
use super::committed_offsets::{self, Codes};
use super::errors::{self, KafkaError, OK};
use super::listener::ListenerState;
use super::metadata;
use raftline_coordinators::consumer_groups::types::{CommitOffset, GroupError, OffsetCommit};
use raftline_coordinators::transactions::limits::IDS_MAX;
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::{Operation, TransactionError};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages as m;
use raftline_kafka::leader::NodeEndpoint;
use raftline_kafka::topic_ids::TXN_OFFSET_IDS_FROM;
use raftline_kafka::transactions::{added_partitions, committed_offsets as offsets_response};
use raftline_proto::access::Operation::{Describe, Read, Write};
use raftline_proto::access::Resource;
use raftline_proto::ids::ProducerId;
use raftline_proto::transactions::{Outcome, Producer};
use raftline_services::cluster::Reason;
use raftline_services::partitions::Writable;
use raftline_services::transactions::{
    NoCoordinator, Reach, Refusal, TransactionVersion, TransactionalSender,
};
use raftline_shard::controller::internal_topics::GROUPS;

/// The first version of InitProducerId whose clients know `PRODUCER_FENCED`.
const INIT_FENCED_FROM: i16 = 4;
/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn whose clients know `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;
/// The first version of TxnOffsetCommit whose clients retry after `COORDINATOR_LOAD_IN_PROGRESS`.
const LOADING_FROM: i16 = 2;
/// The first version of TxnOffsetCommit whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 4;
/// The first version of EndTxn and TxnOffsetCommit that belongs to transaction version 2.
const VERSION_TWO_FROM: i16 = 5;

/// Finds the coordinator of a transactional id, for FindCoordinator.
pub(crate) async fn coordinator(
    listener: &ListenerState,
    call: &Call,
    id: &str,
) -> Result<NodeEndpoint, KafkaError> {
    listener.require(call, Describe, Resource::transactional_id(id))?;
    let leader = metadata::leader(listener, &find(listener, call, id).await?).id;
    let why = "the transactional id has no coordinator at the moment: try again";
    let endpoint = metadata::endpoints(listener).find(|endpoint| endpoint.id == leader);
    endpoint.ok_or_else(|| (ErrorCode::CoordinatorNotAvailable, why.to_owned()))
}

/// Logs why a producer cannot start, because the response has no message, or the client shows only its code.
fn log_rejection(listener: &ListenerState, call: &Call, why: &str) {
    let client = &*call.context.client_id;
    if listener
        .transactional
        .admit(client, listener.broker.clock.monotonic())
    {
        tracing::warn!(
            event_type = "transactional_producer_rejected",
            peer = call.context.address.map(tracing::field::display),
            client,
            "{why}"
        );
    }
}

/// Returns the partition that stores a transactional id.
async fn find(
    listener: &ListenerState,
    call: &Call,
    id: &str,
) -> Result<raftline_proto::metadata::PartitionRecord, KafkaError> {
    listener
        .broker
        .transactions
        .find(id)
        .await
        .map_err(|why| match why {
            NoCoordinator::NotYet(why) => (ErrorCode::CoordinatorNotAvailable, why),
            NoCoordinator::Unsupported(why) => {
                log_rejection(listener, call, &why);
                // This code is fatal for every client, and does not suggest an ACL problem.
                (ErrorCode::InvalidRequest, why)
            }
        })
}

/// Handles InitProducerId.
pub(crate) async fn init_producer(
    listener: &ListenerState,
    call: &Call,
    request: m::InitProducerIdRequest,
) -> m::InitProducerIdResponse {
    let issued = match &request.transactional_id {
        Some(id) => init_transactional(listener, call, id, &request).await,
        None => init_idempotent(listener, call)
            .await
            .map_err(ErrorCode::code),
    };
    let (id, epoch) = wire(issued.ok());
    let answer = m::InitProducerIdResponse::default()
        .with_producer_id(id)
        .with_producer_epoch(epoch);

    answer.with_error_code(issued.err().unwrap_or(OK))
}

async fn init_idempotent(listener: &ListenerState, call: &Call) -> Result<Producer, ErrorCode> {
    listener
        .broker
        .admission
        .require_producer_id(&call.context)
        .or(Err(ErrorCode::ClusterAuthorizationFailed))?;

    let id = listener
        .broker
        .cluster
        .producer_id()
        .await
        .map_err(|refused| match refused.reason {
            // Java producers retry after this code.
            Reason::NotLeader | Reason::Busy => ErrorCode::CoordinatorNotAvailable,
            reason => errors::controller_code(reason),
        })?;

    Ok(Producer {
        id: ProducerId(id),
        epoch: 0,
    })
}

async fn init_transactional(
    listener: &ListenerState,
    call: &Call,
    id: &str,
    request: &m::InitProducerIdRequest,
) -> Result<Producer, i16> {
    listener
        .require(call, Write, Resource::transactional_id(id))
        .map_err(|(code, _)| code.code())?;

    let resumes = producer(request.producer_id, request.producer_epoch).ok();
    if resumes.is_none() && (request.producer_id.0, request.producer_epoch) != (-1, -1) {
        return Err(ErrorCode::InvalidRequest.code());
    }

    find(listener, call, id)
        .await
        .map_err(|(code, _)| code.code())?;

    let operation = Operation::Init {
        timeout_ms: request.transaction_timeout_ms,
        resumes,
    };
    let owner = listener
        .broker
        .transactions
        .ask_owner(id, operation, Reach::Local)
        .await;

    if let Err(
        error @ (TransactionError::InvalidId
        | TransactionError::InvalidTimeout
        | TransactionError::OverLimit),
    ) = owner
    {
        let why = match error {
            TransactionError::OverLimit => format!(
                "its coordinator already has {IDS_MAX} transactional ids. Reuse ids, or lower \
                 --transactional-id-expiration-ms"
            ),
            _ => error.to_string(),
        };

        log_rejection(
            listener,
            call,
            &format!("rejected a transactional producer: {why}"),
        );
    }

    owner.map_err(|error| code(error, call.version() >= INIT_FENCED_FROM))
}

/// Handles AddPartitionsToTxn. Either all partitions are added, or none.
pub(crate) async fn add_partitions(
    listener: &ListenerState,
    call: &Call,
    request: m::AddPartitionsToTxnRequest,
) -> m::AddPartitionsToTxnResponse {
    let resolve = |name: &m::TopicName, index: i32| {
        listener.require_topic(call, Write, name)?;
        let unknown = || listener.missing_partition(ErrorCode::UnknownTopicOrPartition);
        let topic = metadata::topic(listener, name).ok_or_else(unknown)?;
        Writable::of(&topic).or(Err(ErrorCode::TopicAuthorizationFailed))?;

        let record = usize::try_from(index)
            .ok()
            .and_then(|at| topic.partitions.get(at))
            .ok_or_else(unknown)?;

        Ok(Participant {
            topic: topic.name.clone(),
            partition: index,
            group: record.group,
        })
    };

    let named = request
        .v3_and_below_topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (topic, *it)));
    let resolved: Vec<Result<Participant, ErrorCode>> = named
        .map(|(topic, index)| resolve(&topic.name, index))
        .collect();
    if resolved.iter().any(Result::is_err) {
        let mut errors = resolved.into_iter().map(|resolved| match resolved {
            // Producers do not expect this code here.
            Err(ErrorCode::NotLeaderOrFollower) => ErrorCode::CoordinatorLoadInProgress,
            resolved => resolved.err().unwrap_or(ErrorCode::OperationNotAttempted),
        });
        return added_partitions(&request, |_, _| errors.next().map_or(OK, ErrorCode::code));
    }

    let sender = producer(
        request.v3_and_below_producer_id,
        request.v3_and_below_producer_epoch,
    );
    let participants = resolved.into_iter().flatten().collect();
    let code = add(
        listener,
        call,
        (&request.v3_and_below_transactional_id, sender),
        participants,
    )
    .await;

    added_partitions(&request, |_, _| code)
}

/// Handles AddOffsetsToTxn.
pub(crate) async fn add_offsets(
    listener: &ListenerState,
    call: &Call,
    request: m::AddOffsetsToTxnRequest,
) -> m::AddOffsetsToTxnResponse {
    let transactions = &listener.broker.transactions;
    let group = &request.group_id;
    let adding = async {
        listener.require_group(call, Read, group)?;
        if transactions.offsets_participant(group).is_none() {
            // A failure is already logged, and leaves the group without a coordinator.
            drop(listener.broker.cluster.create_internal_topic(&GROUPS).await);
        }

        let partition = transactions
            .offsets_participant(group)
            .ok_or(TransactionError::Loading.code())?;
        let sender = producer(request.producer_id, request.producer_epoch);

        Ok(add(
            listener,
            call,
            (&request.transactional_id, sender),
            vec![partition],
        )
        .await)
    };

    m::AddOffsetsToTxnResponse::default().with_error_code(adding.await.unwrap_or_else(|code| code))
}

async fn add(
    listener: &ListenerState,
    call: &Call,
    (id, sender): (&str, Result<Producer, TransactionError>),
    participants: Vec<Participant>,
) -> i16 {
    let adding = async {
        listener
            .broker
            .transactions
            .ask(
                id,
                Operation::Add {
                    producer: sender?,
                    participants,
                },
                Reach::Local,
            )
            .await
    };

    adding
        .await
        .map_or_else(|error| code(error, call.version() >= FENCED_FROM), |_| OK)
}

/// Handles EndTxn. Responds once the decision is committed, which is before the markers are written.
pub(crate) async fn end(
    listener: &ListenerState,
    call: &Call,
    request: m::EndTxnRequest,
) -> m::EndTxnResponse {
    let raises_epoch = call.version() >= VERSION_TWO_FROM;
    let ending = async {
        let producer = producer(request.producer_id, request.producer_epoch)?;
        let outcome = if request.committed {
            Outcome::Commit
        } else {
            Outcome::Abort
        };
        let operation = Operation::End {
            producer,
            outcome,
            raises_epoch,
        };

        listener
            .broker
            .transactions
            .ask_owner(&request.transactional_id, operation, Reach::Local)
            .await
    };
    let ended = ending.await;
    let (id, epoch) = wire(ended.ok().filter(|_| raises_epoch));
    let answer = m::EndTxnResponse::default()
        .with_producer_id(id)
        .with_producer_epoch(epoch);

    answer.with_error_code(
        ended.map_or_else(|error| code(error, call.version() >= FENCED_FROM), |_| OK),
    )
}

/// Handles TxnOffsetCommit.
pub(crate) async fn commit_offsets(
    listener: &ListenerState,
    call: &Call,
    mut request: m::TxnOffsetCommitRequest,
) -> m::TxnOffsetCommitResponse {
    if let Err(code) = listener.require_group(call, Read, &request.group_id) {
        return offsets_response(&request, |_| code);
    }

    // Verifying the commit would add a partition to the transaction.
    if request.group_id.is_empty() {
        return offsets_response(&request, |_| GroupError::InvalidGroupId.code());
    }

    let has_ids = call.version() >= TXN_OFFSET_IDS_FROM;
    let topics = request
        .topics
        .iter_mut()
        .map(|topic| (&mut topic.name, has_ids.then_some(topic.topic_id)));
    let rejected = committed_offsets::resolve_topics(listener, call, topics);

    let offsets = request
        .topics
        .iter()
        .filter(|topic| !rejected.contains_key(&topic.name))
        .flat_map(|topic| {
            topic.partitions.iter().map(|partition| CommitOffset {
                topic_partition: committed_offsets::topic_partition(
                    &topic.name,
                    partition.partition_index,
                ),
                offset: partition.committed_offset,
                leader_epoch: partition.committed_leader_epoch,
                metadata: partition
                    .committed_metadata
                    .as_deref()
                    .unwrap_or_default()
                    .into(),
            })
        });

    let commit = OffsetCommit {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.as_deref().map(String::from),
        generation: request.generation_id_or_member_epoch,
        retention_ms: None,
        offsets: offsets.collect(),
    };
    if listener.broker.shares.conflicts_with(&commit).await {
        return offsets_response(&request, |_| GroupError::GroupIdNotFound.code());
    }

    let committing = async {
        let producer =
            producer(request.producer_id, request.producer_epoch).map_err(Refusal::Coordinator)?;
        let is_two = call.version() >= VERSION_TWO_FROM;
        let version = if is_two {
            TransactionVersion::Two
        } else {
            TransactionVersion::One
        };
        let sender = TransactionalSender {
            id: &request.transactional_id,
            producer,
            version,
        };

        listener
            .broker
            .transactions
            .commit_offsets(sender, commit)
            .await
    };

    let mut codes = match committing.await {
        Ok(response) => committed_offsets::codes(Ok(response)),
        Err(refusal) => Codes::all(commit_code(refusal, call.version())),
    };

    offsets_response(&request, |topic| {
        rejected.get(topic).copied().unwrap_or_else(|| codes.next())
    })
}

fn commit_code(refusal: Refusal<GroupError>, version: i16) -> i16 {
    let code = match refusal {
        // `NOT_COORDINATOR` would send the client looking for the group's coordinator.
        Refusal::Coordinator(error) if error.is_retriable() => TransactionError::Loading.code(),
        Refusal::Coordinator(error) => code(error, false),
        // Producers know these two errors only since KIP-1319.
        Refusal::Participant(GroupError::StaleMemberEpoch | GroupError::GroupIdNotFound)
            if version < TXN_OFFSET_IDS_FROM =>
        {
            GroupError::IllegalGeneration.code()
        }
        Refusal::Participant(error) => error.code(),
    };

    match ErrorCode::from_code(code) {
        Some(ErrorCode::CoordinatorLoadInProgress) if version < LOADING_FROM => {
            ErrorCode::CoordinatorNotAvailable.code()
        }
        Some(ErrorCode::InvalidTxnState) if version >= ABORTABLE_FROM => {
            ErrorCode::TransactionAbortable.code()
        }
        _ => code,
    }
}

/// Converts a request's producer id and epoch, which must not be negative.
pub(crate) fn producer(id: m::ProducerId, epoch: i16) -> Result<Producer, TransactionError> {
    Ok(Producer {
        id: ProducerId(u64::try_from(id.0).or(Err(TransactionError::WrongProducerId))?),
        epoch: u16::try_from(epoch).or(Err(TransactionError::Fenced))?,
    })
}

/// Returns a producer's id and epoch for a response, or -1 for both.
pub(crate) fn wire(producer: Option<Producer>) -> (m::ProducerId, i16) {
    producer.map_or((m::ProducerId(-1), -1), |it| {
        (m::ProducerId(it.id.0.cast_signed()), it.epoch.cast_signed())
    })
}

/// Returns an error's code. Clients that do not know `PRODUCER_FENCED` get `INVALID_PRODUCER_EPOCH`.
pub(crate) const fn code(error: TransactionError, knows_fenced: bool) -> i16 {
    match error {
        TransactionError::Fenced if !knows_fenced => ErrorCode::InvalidProducerEpoch.code(),
        _ => error.code(),
    }
}
