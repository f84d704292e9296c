//! The encoding of the balancer's metadata. Durations and times are in milliseconds.
//!
//! ```text
//! state  u8 1 if automatic, u64 report interval, u64 replace after, u64 cooldown, u32 usage percent, u64 minimum
//!        traffic, u32 copies per broker, u8 drained brokers, u32 each, ascending, time of request, time of cancellation
//! time   u8 1 if an i64 follows
//! marks  u32 count, each: u32 partition (ascending), u64 assignment epoch, i64 start, u8 reason, u8 1 if a u32 counted
//!        leader follows
//! reason 0 operator, 1 lost replica, 2 rack, 3 disk, 4 memory, 5 traffic, 6 fill
//! ```

use super::{PayloadError, at_most, get_flag, get_nodes, put_count, put_nodes};
use crate::balancer::{BalancerSettings, BalancerState, MoveMark, MoveReason};
use crate::cursor::{Reader, Writer};
use crate::ids::{NodeId, PartitionIndex};
use crate::limits::{PARTITIONS_MAX, REPLICAS_MAX};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

pub(super) fn put_state(writer: &mut Writer, state: &BalancerState) -> Result<(), PayloadError> {
    let settings = &state.settings;
    writer.u8(settings.is_automatic.into());
    put_duration(writer, settings.report_interval)?;
    put_duration(writer, settings.replace_after)?;
    put_duration(writer, settings.cooldown)?;
    writer.u32(settings.usage_percent_max);
    writer.u64(settings.traffic_min);
    writer.u32(settings.copies_per_broker);

    let drained: Vec<NodeId> = state.drained.iter().copied().collect();
    at_most("drained brokers", drained.len(), REPLICAS_MAX)?;
    put_nodes(writer, &drained);

    put_time(writer, state.requested_at);
    put_time(writer, state.cancelled_at);
    Ok(())
}

pub(super) fn get_state(reader: &mut Reader<'_>) -> Result<BalancerState, PayloadError> {
    let settings = BalancerSettings {
        is_automatic: get_flag(reader)?,
        report_interval: Duration::from_millis(reader.u64()?),
        replace_after: Duration::from_millis(reader.u64()?),
        cooldown: Duration::from_millis(reader.u64()?),
        usage_percent_max: reader.u32()?,
        traffic_min: reader.u64()?,
        copies_per_broker: reader.u32()?,
    };

    let drained = get_nodes(reader)?;
    if !drained.is_sorted_by(|left, right| left < right) {
        return Err(PayloadError::Order {
            what: "drained brokers",
        });
    }

    Ok(BalancerState {
        settings,
        drained: drained.into_iter().collect(),
        requested_at: get_time(reader)?,
        cancelled_at: get_time(reader)?,
    })
}

pub(super) fn put_marks(
    writer: &mut Writer,
    marks: &BTreeMap<PartitionIndex, MoveMark>,
) -> Result<(), PayloadError> {
    at_most("partitions", marks.len(), PARTITIONS_MAX as usize)?;
    put_count(writer, marks.len());

    for (index, mark) in marks {
        writer.u32(index.0);
        writer.u64(mark.assignment_epoch);
        writer.u64(mark.at.cast_unsigned());
        put_reason(writer, mark.reason);

        writer.u8(mark.counted_leader.is_some().into());
        if let Some(node) = mark.counted_leader {
            writer.u32(node.0);
        }
    }

    Ok(())
}

pub(super) fn get_marks(
    reader: &mut Reader<'_>,
) -> Result<BTreeMap<PartitionIndex, MoveMark>, PayloadError> {
    let count = reader.count(PARTITIONS_MAX as usize, MARK_BYTES_MIN)?;
    let mut marks = BTreeMap::new();

    for _ in 0..count {
        let index = PartitionIndex(reader.u32()?);
        if marks
            .last_key_value()
            .is_some_and(|(last, _)| *last >= index)
        {
            return Err(PayloadError::Order { what: "partitions" });
        }

        let mark = MoveMark {
            assignment_epoch: reader.u64()?,
            at: reader.u64()?.cast_signed(),
            reason: get_reason(reader)?,
            counted_leader: get_flag(reader)?
                .then(|| reader.u32().map(NodeId))
                .transpose()?,
        };
        marks.insert(index, mark);
    }

    Ok(marks)
}

/// Rejects a duration that would be read back differently, because the controller applies its own unencoded record.
pub(super) fn put_duration(writer: &mut Writer, duration: Duration) -> Result<(), PayloadError> {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    if Duration::from_millis(millis) != duration {
        return Err(PayloadError::Invalid { what: "duration" });
    }

    writer.u64(millis);
    Ok(())
}

fn put_time(writer: &mut Writer, time: Option<i64>) {
    writer.u8(time.is_some().into());
    if let Some(time) = time {
        writer.u64(time.cast_unsigned());
    }
}

fn get_time(reader: &mut Reader<'_>) -> Result<Option<i64>, PayloadError> {
    let time = get_flag(reader)?.then(|| reader.u64()).transpose()?;
    Ok(time.map(u64::cast_signed))
}

fn put_reason(writer: &mut Writer, reason: MoveReason) {
    writer.u8(match reason {
        MoveReason::Operator => 0,
        MoveReason::LostReplica => 1,
        MoveReason::Rack => 2,
        MoveReason::Disk => 3,
        MoveReason::Memory => 4,
        MoveReason::Traffic => 5,
        MoveReason::Fill => 6,
    });
}

fn get_reason(reader: &mut Reader<'_>) -> Result<MoveReason, PayloadError> {
    Ok(match reader.u8()? {
        0 => MoveReason::Operator,
        1 => MoveReason::LostReplica,
        2 => MoveReason::Rack,
        3 => MoveReason::Disk,
        4 => MoveReason::Memory,
        5 => MoveReason::Traffic,
        6 => MoveReason::Fill,
        found => return Err(PayloadError::Tag { found }),
    })
}

/// The size of a mark without a counted leader.
const MARK_BYTES_MIN: usize = 22;
