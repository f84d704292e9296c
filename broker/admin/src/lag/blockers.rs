//! Finds the open transactions that hold back a group's `read_committed` consumers.

use super::record_of;
use crate::table::Call;
use raftline_coordinators::transactions::record::TransactionState;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::OpenTransaction;
use raftline_proto::management::{Blocker, PartitionLag};
use raftline_services::limits::ENDS_WAIT;
use raftline_services::transactions::Reach;

/// The most blockers in one report.
const BLOCKERS_MAX: usize = 10;

/// How far a committed offset may be below the last stable offset for the consumer to count as waiting there. Some
/// clients commit the offset after their last record, which leaves out the markers that follow it.
const MARKERS_SKIPPED_MAX: u64 = 10;

/// The age below which a transaction is only a part of ordinary traffic.
const AGE_MS_MIN: u64 = 2000;

/// Returns the blockers of some partitions, beginning with those at which the group waits.
pub(super) async fn find(call: Call<'_>, lagging: &[&PartitionLag]) -> Vec<Blocker> {
    let Call {
        admin,
        broker,
        context,
    } = call;
    let image = broker.view.image();
    let (partitions, records): (Vec<&PartitionLag>, Vec<_>) = lagging
        .iter()
        .filter_map(|partition| Some((*partition, record_of(&image, partition)?)))
        .unzip();

    let mut waiting = Vec::new();
    let mut others = Vec::new();

    for (partition, status) in partitions
        .into_iter()
        .zip(admin.leader_statuses(context, &records).await)
    {
        let Some(open) = status
            .and_then(|status| status.oldest_transaction)
            .filter(|open| open.age_ms >= AGE_MS_MIN)
        else {
            continue;
        };

        let position = partition
            .committed_offset
            .max(partition.start_offset)
            .unwrap_or(0);
        if open
            .first_offset
            .checked_sub(position)
            .is_some_and(|gap| gap <= MARKERS_SKIPPED_MAX)
        {
            waiting.push((partition, open, true));
        } else {
            others.push((partition, open, false));
        }
    }

    waiting.extend(others);
    waiting.truncate(BLOCKERS_MAX);
    if waiting.is_empty() {
        return Vec::new();
    }

    let listing = broker
        .transactions
        .list(vec![TransactionState::Ongoing], Reach::Anywhere);
    let ongoing = tokio::time::timeout(ENDS_WAIT, listing)
        .await
        .ok()
        .and_then(Result::ok)
        .unwrap_or_default();
    let may = |operation, resource| broker.admission.may(context, operation, resource);
    let mut blockers = Vec::new();

    for (partition, open, is_waiting) in waiting {
        // As in DescribeProducers, only a reader of the topic learns of its producers.
        let is_named = may(Operation::Read, Resource::topic(&partition.topic));
        let id = ongoing
            .iter()
            .find(|it| it.producer.id.0 == open.producer_id)
            .map(|it| &*it.id);
        let id =
            id.filter(|id| is_named && may(Operation::Describe, Resource::transactional_id(id)));

        blockers.push(Blocker {
            topic: partition.topic.clone(),
            partition: partition.partition,
            last_stable_offset: open.first_offset,
            is_waiting,
            transactional_id: id.map(str::to_owned),
            message: format!(
                "{} holds back read_committed consumers of {}/{} at offset {}",
                name(&open, id, is_named),
                partition.topic,
                partition.partition,
                open.first_offset
            ),
            next_step: if id.is_some() {
                KNOWN_STEP
            } else {
                UNKNOWN_STEP
            }
            .to_owned(),
        });
    }

    blockers
}

fn name(open: &OpenTransaction, id: Option<&str>, has_details: bool) -> String {
    let details = format!(
        "producer {}, open for {} s",
        open.producer_id,
        open.age_ms / 1000
    );

    match id {
        Some(id) => format!("the open transaction of {id:?} ({details})"),
        None if has_details => format!("an open transaction ({details})"),
        None => "an open transaction".to_owned(),
    }
}

const KNOWN_STEP: &str = "Check that producer, wait for the transaction's timeout, or pass the transactional id to `raftline transaction abort`";
const UNKNOWN_STEP: &str = "Find that transaction with `raftline transaction list --state Ongoing` or `raftline transaction find-hanging`";
