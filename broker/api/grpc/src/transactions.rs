//! The calls of transactional producers, other than Produce.

use crate::errors::{self, display_name};
use crate::groups;
use raftline_admin::table::Call;
use raftline_coordinators::consumer_groups::types::{Answer, GroupError, OffsetCommit};
use raftline_coordinators::transactions::types::{Operation, TransactionError};
use raftline_proto::api::{
    CommitOffsetsReply, CommitTransactionOffsetsRequest, EndTransactionRequest, Error, ErrorCode,
    InitTransactionsRequest, ProducerIdentity, TransactionReply,
};
use raftline_proto::ids::{NodeId, ProducerId};
use raftline_proto::transactions::{EPOCH_MAX, Outcome, Producer};
use raftline_services::broker::Broker;
use raftline_services::groups::no_group_coordinator;
use raftline_services::transactions::{
    NoCoordinator, Reach, Refusal, TransactionVersion, TransactionalSender,
};
use raftline_shard::controller::internal_topics::GROUPS;

pub(crate) async fn init(
    Call { broker, .. }: Call<'_>,
    request: InitTransactionsRequest,
) -> Result<TransactionReply, Error> {
    let id = &request.transactional_id;
    let resumes = request
        .resumes
        .map(|resumes| producer(Some(resumes)))
        .transpose()?;
    let timeout_ms = i32::try_from(request.timeout_ms).unwrap_or(i32::MAX);

    coordinator(broker, id).await?;
    let operation = Operation::Init {
        timeout_ms,
        resumes,
    };

    reply(
        id,
        broker
            .transactions
            .ask_owner(id, operation, Reach::Anywhere)
            .await,
    )
}

/// Ends a transaction, or redirects the client to the coordinator.
///
/// The request is not forwarded, because forwarding retries it. A commit could then succeed unnoticed, and its retry
/// be fenced. The client would take that error as proof that nothing was committed.
pub(crate) async fn end(
    Call { broker, .. }: Call<'_>,
    request: EndTransactionRequest,
) -> Result<TransactionReply, Error> {
    let id = &request.transactional_id;
    let producer = producer(request.producer)?;
    let leader = coordinator(broker, id).await?;
    if leader != Some(broker.identity.node()) {
        let text = match leader {
            Some(node) => {
                format!("is coordinated by broker {node}: send the request to that broker")
            }
            None => "has no coordinator at the moment: try again".to_owned(),
        };
        let error = errors::error(
            ErrorCode::NotCoordinator,
            format!("transactional id `{}` {text}", display_name(id)),
        );

        return Err(Error {
            leader_node: leader.map(NodeId::get),
            ..error
        });
    }

    let outcome = if request.commit {
        Outcome::Commit
    } else {
        Outcome::Abort
    };
    let operation = Operation::End {
        producer,
        outcome,
        raises_epoch: true,
    };

    reply(
        id,
        broker
            .transactions
            .ask_owner(id, operation, Reach::Local)
            .await,
    )
}

pub(crate) async fn commit_offsets(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: CommitTransactionOffsetsRequest,
) -> Result<CommitOffsetsReply, Error> {
    let id = &request.transactional_id;
    let producer = producer(request.producer)?;
    let sender = TransactionalSender {
        id,
        producer,
        version: TransactionVersion::Two,
    };

    let commit = request.commit.unwrap_or_default();
    groups::commit_with(broker, context, commit, |commit| {
        submit_offsets(broker, sender, commit)
    })
    .await
}

async fn submit_offsets(
    broker: &Broker,
    sender: TransactionalSender<'_>,
    commit: OffsetCommit,
) -> Result<Answer, Error> {
    let group = commit.group.clone();
    if broker.groups.partition_of(&group).is_none() {
        // A failure is already logged, and leaves the group without a coordinator.
        drop(broker.cluster.create_internal_topic(&GROUPS).await);
    }

    match broker.transactions.commit_offsets(sender, commit).await {
        Ok(response) => Ok(Ok(response)),
        Err(Refusal::Participant(GroupError::NotCoordinator)) => {
            let leader = broker
                .groups
                .partition_of(&group)
                .and_then(|it| broker.groups.leader_of(&it));
            let elsewhere = leader.filter(|node| *node != broker.identity.node());
            Err(errors::rejection(no_group_coordinator(&group, elsewhere)))
        }
        // A producer cannot refresh the epoch or join the group, so it learns only that the member is not current.
        Err(Refusal::Participant(GroupError::StaleMemberEpoch | GroupError::GroupIdNotFound)) => {
            Ok(Err(GroupError::IllegalGeneration))
        }
        Err(Refusal::Participant(error)) => Ok(Err(error)),
        Err(Refusal::Coordinator(error)) => Err(errors::transaction(sender.id, error)),
    }
}

/// Returns the broker that coordinates a transactional id, if there is one at the moment.
pub(crate) async fn coordinator(broker: &Broker, id: &str) -> Result<Option<NodeId>, Error> {
    match broker.transactions.find(id).await {
        Ok(partition) => Ok(broker
            .view
            .leader(partition.group)
            .and_then(|known| known.leader)),
        Err(NoCoordinator::NotYet(why)) => Err(errors::error(ErrorCode::NotCoordinator, why)),
        Err(NoCoordinator::Unsupported(why)) => Err(errors::error(ErrorCode::InvalidRequest, why)),
    }
}

fn producer(identity: Option<ProducerIdentity>) -> Result<Producer, Error> {
    let valid = identity.and_then(|ProducerIdentity { id, epoch }| {
        let epoch = u16::try_from(epoch)
            .ok()
            .filter(|epoch| *epoch <= EPOCH_MAX)?;
        i64::try_from(id).is_ok().then_some(Producer {
            id: ProducerId(id),
            epoch,
        })
    });

    valid.ok_or_else(|| {
        let text = "the producer id or epoch is missing or out of range: use the values from the transaction \
             coordinator's last response";
        errors::error(ErrorCode::InvalidRequest, text)
    })
}

fn reply(id: &str, owner: Result<Producer, TransactionError>) -> Result<TransactionReply, Error> {
    let owner = owner.map_err(|error| errors::transaction(id, error))?;
    Ok(TransactionReply {
        error: None,
        producer: Some(ProducerIdentity {
            id: owner.id.0,
            epoch: owner.epoch.into(),
        }),
    })
}
