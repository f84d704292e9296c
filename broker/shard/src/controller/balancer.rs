//! Plans the balancer's commands: changes of its state, and its moves (docs/internals/balancer.md).

use super::broker_configs::preferred_leader;
use super::reassignment::{find_partition, placement_records, reassigned};
use super::situation::{Plan, Situation};
use crate::image::MetadataImage;
use crate::limits::{
    BALANCER_COOLDOWN, BALANCER_COPIES, BALANCER_REPLACE_AFTER, BALANCER_REPORT_INTERVAL,
    BALANCER_TRAFFIC, BALANCER_USAGE_PERCENT,
};
use crate::topic_configs::invalid;
use crate::types::{BalancerCommand, ConfigFault, ControllerError, ControllerReply, PartitionMove};
use alloc::vec::Vec;
use alloc::{format, vec};
use core::fmt::Debug;
use core::ops::RangeInclusive;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::balancer::{BalancerSettings, BalancerState, MoveMark, MoveReason};
use raftline_proto::metadata::MetadataRecord;

/// Checks each setting against its range in [`crate::limits`].
///
/// # Errors
/// Names the first invalid setting and its range.
pub fn check_settings(settings: &BalancerSettings) -> Result<(), ControllerError> {
    check_duration(
        "report_interval",
        settings.report_interval,
        BALANCER_REPORT_INTERVAL,
    )?;
    check_duration(
        "replace_after",
        settings.replace_after,
        BALANCER_REPLACE_AFTER,
    )?;
    check_duration("cooldown", settings.cooldown, BALANCER_COOLDOWN)?;

    check_range(
        "usage_percent_max",
        settings.usage_percent_max,
        BALANCER_USAGE_PERCENT,
    )?;
    check_range("traffic_min", settings.traffic_min, BALANCER_TRAFFIC)?;
    check_range(
        "copies_per_broker",
        settings.copies_per_broker,
        BALANCER_COPIES,
    )
}

pub(super) fn plan(situation: Situation<'_>, command: &BalancerCommand) -> Plan {
    match command {
        BalancerCommand::Update { expected, state } => update(situation.image, expected, state),
        BalancerCommand::Move(order) => move_partition(situation, order),
    }
}

/// Returns the record that turns the automatic mode on in a new cluster.
pub(super) fn initial_record() -> MetadataRecord {
    let mut state = BalancerState::default();
    state.settings.is_automatic = true;
    MetadataRecord::Balancer(state)
}

fn update(image: &MetadataImage, expected: &BalancerState, state: &BalancerState) -> Plan {
    // This also answers the retry of an update whose reply was lost.
    if *image.balancer == *state {
        return Ok((Vec::new(), ControllerReply::Done));
    }
    if *image.balancer != *expected {
        return Err(ControllerError::BalancerOutdated);
    }

    check_settings(&state.settings)?;
    if let Some(&node) = state
        .drained
        .iter()
        .find(|node| !image.brokers.contains_key(node))
    {
        return Err(ControllerError::UnknownBroker { node });
    }

    Ok((
        vec![MetadataRecord::Balancer(state.clone())],
        ControllerReply::Done,
    ))
}

fn move_partition(situation: Situation<'_>, order: &PartitionMove) -> Plan {
    let image = situation.image;
    let topic = image
        .topics
        .get(order.topic)
        .ok_or(ControllerError::BalancerOutdated)?;
    let partition = find_partition(topic, order.index)?;
    let earlier = topic.current_move_mark(order.index);

    let state = &image.balancer;
    let is_cancellation = order.replicas.is_empty();
    let is_allowed = if is_cancellation {
        earlier.is_some()
    } else {
        state.settings.is_automatic || state.requested_at.is_some()
    };
    let fills_drained_broker = order
        .replicas
        .iter()
        .any(|node| state.drained.contains(node) && !partition.replicas.contains(node));
    if !is_allowed
        || fills_drained_broker
        || topic.pinned.contains(&order.index)
        || partition.assignment_epoch() != order.assignment_epoch
    {
        return Err(ControllerError::BalancerOutdated);
    }

    // The epoch rises even if the replicas stay the same, so that the balancer always sees the outcome.
    let assignment_epoch = order.assignment_epoch + 1;
    let mut placed = reassigned(
        situation,
        topic,
        order.index,
        &order.replicas,
        order.witness,
    )?;
    placed.changes.get_or_insert_default().assignment_epoch = assignment_epoch;

    let mut counted_leader = earlier.and_then(|mark| mark.counted_leader);
    if order.reason == MoveReason::Traffic && !is_cancellation {
        counted_leader = counted_leader.or_else(|| preferred_leader(image, partition));
    }
    let mark = MoveMark {
        assignment_epoch,
        at: order.at,
        reason: order.reason,
        counted_leader,
    };

    let mut records = placement_records(topic, order.index, placed);
    records.push(MetadataRecord::MovesMarked {
        id: topic.id,
        marks: [(order.index, mark)].into_iter().collect_map(),
    });
    Ok((records, ControllerReply::Done))
}

fn check_duration(
    name: &str,
    value: Duration,
    range: RangeInclusive<Duration>,
) -> Result<(), ControllerError> {
    if !value.subsec_nanos().is_multiple_of(1_000_000) {
        let fault = ConfigFault::Value("it must be a whole number of milliseconds".into());
        return Err(invalid(name, &format!("{value:?}"), fault));
    }

    check_range(name, value, range)
}

fn check_range<T: Copy + Debug + PartialOrd>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), ControllerError> {
    if range.contains(&value) {
        return Ok(());
    }

    let (min, max) = range.into_inner();
    let fault = ConfigFault::Value(format!("it must be from {min:?} to {max:?}"));
    Err(invalid(name, &format!("{value:?}"), fault))
}
