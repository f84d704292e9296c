//! The calls with which operators examine and abort transactions.

use crate::errors::{self, PartitionName, display_name};
use crate::{find_group, transactions};
use raftline_admin::operations::open_transaction;
use raftline_admin::table::Call;
use raftline_collections::CollectOrdered;
use raftline_coordinators::transactions::record::{Participant, TransactionState};
use raftline_coordinators::transactions::types::{TransactionError, TransactionListing};
use raftline_proto::access::Operation::Describe;
use raftline_proto::access::Resource;
use raftline_proto::api::{
    AbortPartitionTransactionRequest, AbortTransactionRequest, AdminReply, DescribeProducersReply,
    DescribeProducersRequest, DescribeTransactionReply, DescribeTransactionRequest, Error,
    ErrorCode, ListTransactionsReply, ListTransactionsRequest, ProducerInfo, TopicPartitions,
    TransactionInfo,
};
use raftline_proto::ids::{NodeId, ProducerId};
use raftline_proto::time::Timestamp;
use raftline_services::broker::Broker;
use raftline_services::transactions::{ProducerSummary, Reach};
use raftline_shard::controller::internal_topics::GROUPS;

pub(crate) async fn list(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsReply, Error> {
    let named = request
        .states
        .iter()
        .map(|name| state(name))
        .collect::<Result<Vec<_>, _>>()?;
    let states = TransactionState::ALL
        .into_iter()
        .filter(|state| named.contains(state))
        .collect();

    let producers = request.producer_ids.into_iter().collect_set();
    let mut listed = list_all(broker, states).await?;
    listed.retain(|it| producers.is_empty() || producers.contains(&it.producer.id.0));

    let matching = listed.len();
    listed.retain(|it| {
        broker
            .admission
            .may(context, Describe, Resource::transactional_id(&it.id))
    });

    let is_incomplete =
        listed.len() < matching && broker.admission.may(context, Describe, Resource::CLUSTER);
    Ok(ListTransactionsReply {
        error: None,
        transactions: listed.into_iter().map(info).collect(),
        is_incomplete,
    })
}

pub(crate) async fn describe(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DescribeTransactionRequest,
) -> Result<DescribeTransactionReply, Error> {
    let id = request.transactional_id;
    let described = broker.transactions.describe(&id, Reach::Anywhere).await;
    let found = described.map_err(|error| errors::transaction(&id, error))?;
    let participants: Vec<&Participant> = found.participants.iter().collect();
    let partitions = participants
        .chunk_by(|left, right| left.topic == right.topic)
        .filter(|all| broker.admission.may_see_topic(context, &all[0].topic))
        .map(|all| TopicPartitions {
            topic: all[0].topic.clone(),
            partitions: all
                .iter()
                .map(|one| one.partition.cast_unsigned())
                .collect(),
        })
        .collect();

    let coordinator = transactions::coordinator(broker, &id).await.ok().flatten();
    let listing = TransactionListing {
        id,
        producer: found.producer,
        state: found.state,
        started: found.started,
    };

    Ok(DescribeTransactionReply {
        error: None,
        transaction: Some(info(listing)),
        timeout_ms: found.timeout.as_millis().try_into().unwrap_or(u32::MAX),
        partitions,
        coordinator_node: coordinator.map(NodeId::get),
    })
}

pub(crate) async fn abort(
    Call { broker, .. }: Call<'_>,
    request: AbortTransactionRequest,
) -> Result<AdminReply, Error> {
    let id = &request.transactional_id;
    match broker.transactions.abort(id, None).await {
        Ok(()) => Ok(AdminReply::default()),
        Err(TransactionError::InvalidState) => Err(errors::error(
            ErrorCode::InvalidTransactionState,
            format!(
                "transactional id `{}` has no ongoing transaction",
                display_name(id)
            ),
        )),
        Err(error) => Err(errors::transaction(id, error)),
    }
}

pub(crate) async fn describe_producers(
    Call { broker, .. }: Call<'_>,
    request: DescribeProducersRequest,
) -> Result<DescribeProducersReply, Error> {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };
    let producers = producers(broker, place)
        .await?
        .into_iter()
        .map(|it| ProducerInfo {
            producer_id: it.producer.id.0,
            producer_epoch: it.producer.epoch.into(),
            last_sequence: it.last_sequence,
            last_timestamp_ms: it.last_timestamp.get(),
            open_transaction: it
                .open
                .map(|(first, age)| open_transaction(it.producer.id, first, age)),
        });

    Ok(DescribeProducersReply {
        error: None,
        producers: producers.collect(),
    })
}

pub(crate) async fn abort_in_partition(
    Call { broker, .. }: Call<'_>,
    request: AbortPartitionTransactionRequest,
) -> Result<AdminReply, Error> {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };
    let id = ProducerId(request.producer_id);
    let group = find_group(broker, place)?;
    let partition = Participant {
        topic: request.topic.clone(),
        partition: request.partition.cast_signed(),
        group,
    };

    let refuse = |cause: &str| {
        let text = format!(
            "nothing was aborted in {place}, because producer {} {cause}",
            id.0
        );
        errors::error(ErrorCode::InvalidTransactionState, text)
    };

    let topic = broker.cluster.topic(&request.topic);
    if let Some(link) = topic.as_ref().and_then(|topic| topic.linked_by()) {
        return Err(refuse(&format!(
            "belongs to the source of link {link}. End its transaction there"
        )));
    }

    if topic.as_ref().is_some_and(|topic| topic.is_linked()) {
        return Err(refuse(
            "belongs to a running restore, which ends its transaction",
        ));
    }

    let find_open = || async {
        let open = producers(broker, place)
            .await?
            .into_iter()
            .find(|it| it.producer.id == id && it.open.is_some());
        open.ok_or_else(|| refuse("has no open transaction in that partition"))
    };
    let open = find_open().await?;

    if !request.force {
        // The coordinator's answer applies only if the same transaction was open before and after it.
        let start = |it: &ProducerSummary| {
            let pending_since = (request.topic == GROUPS.name).then_some(it.last_timestamp);
            (it.producer, it.open.map(|(first, _)| first), pending_since)
        };
        if is_coordinated(broker, id, &partition).await?
            || start(&find_open().await?) != start(&open)
        {
            return Err(refuse(
                "still has an active transaction, which its coordinator will end. It is not hanging. To \
                 abort it anyway, find its transactional id with `raftline transaction list`, then run \
                 `raftline transaction abort ID`",
            ));
        }
    }

    let epoch = open.coordinator_epoch.unwrap_or(0);
    match broker
        .transactions
        .abort_in_partition(&partition, open.producer, epoch)
        .await
    {
        Ok(()) => Ok(AdminReply::default()),
        Err(error) if error.is_retriable() => Err(errors::error(
            ErrorCode::TimedOut,
            format!(
                "the leader of {place} did not confirm the abort. If this persists, run `raftline cluster \
                 health`. {}: try again",
                errors::OUTCOME_UNKNOWN
            ),
        )),
        Err(_) => Err(refuse(
            "has already ended its transaction in that partition",
        )),
    }
}

/// Returns whether a coordinator has an open transaction of this producer that includes the partition.
async fn is_coordinated(
    broker: &Broker,
    producer: ProducerId,
    partition: &Participant,
) -> Result<bool, Error> {
    let open = TransactionState::ALL
        .into_iter()
        .filter(|state| state.is_open())
        .collect();
    let Some(TransactionListing { id, .. }) = list_all(broker, open)
        .await?
        .into_iter()
        .find(|it| it.producer.id == producer)
    else {
        return Ok(false);
    };

    let described = broker.transactions.describe(&id, Reach::Anywhere).await;
    // The message omits the id, which the client may not be allowed to see.
    let found = described
        .map_err(|error| errors::error(errors::transaction_code(error), error.message()))?;
    Ok(found.participants.contains(partition))
}

async fn list_all(
    broker: &Broker,
    states: Vec<TransactionState>,
) -> Result<Vec<TransactionListing>, Error> {
    broker.transactions.list(states, Reach::Anywhere).await.map_err(|_| {
        let text =
            "a transaction coordinator did not answer. Check `raftline cluster health`, then try again";
        errors::error(ErrorCode::NotCoordinator, text)
    })
}

async fn producers(
    broker: &Broker,
    place: PartitionName<'_>,
) -> Result<Vec<ProducerSummary>, Error> {
    let described = broker
        .transactions
        .describe_producers(place.topic, find_group(broker, place)?)
        .await;
    described.map_err(|error| errors::fetch(place, &error))
}

fn state(name: &str) -> Result<TransactionState, Error> {
    TransactionState::ALL
        .into_iter()
        .find(|state| state.name().eq_ignore_ascii_case(name))
        .ok_or_else(|| {
            let known = TransactionState::ALL.map(TransactionState::name).join(", ");
            let text = format!(
                "`{}` is not a transaction state: use one of {known}",
                display_name(name)
            );
            errors::error(ErrorCode::InvalidRequest, text)
        })
}

fn info(listing: TransactionListing) -> TransactionInfo {
    TransactionInfo {
        transactional_id: listing.id,
        state: listing.state.name().to_owned(),
        producer_id: listing.producer.id.0,
        producer_epoch: listing.producer.epoch.into(),
        started_ms: listing.started.map(Timestamp::get),
    }
}
