//! The encoding of partitions in metadata records.

use super::{PayloadError, at_most, get_nodes, put_count, put_nodes};
use crate::cursor::{Reader, Writer};
use crate::ids::{GroupId, NodeId, Offset, PartitionIndex, Term};
use crate::limits;
use crate::metadata::{HistoryStamp, PartitionRecord, ReplicaChanges, Setback, UnsafeRecovery};
use alloc::vec::Vec;

pub(super) fn put_partitions(
    writer: &mut Writer,
    partitions: &[PartitionRecord],
) -> Result<(), PayloadError> {
    at_most(
        "partitions",
        partitions.len(),
        limits::PARTITIONS_MAX as usize,
    )?;
    put_count(writer, partitions.len());

    for partition in partitions {
        at_most("replicas", partition.replicas.len(), limits::REPLICAS_MAX)?;
        if partition.changes.is_some() {
            return Err(PayloadError::Order {
                what: "new partitions",
            });
        }
        writer.u64(partition.group.0);
        put_nodes(writer, &partition.replicas);
    }

    Ok(())
}

pub(super) fn get_partitions(
    reader: &mut Reader<'_>,
) -> Result<Vec<PartitionRecord>, PayloadError> {
    let count = reader.count(limits::PARTITIONS_MAX as usize, PARTITION_BYTES_MIN)?;
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        partitions.push(PartitionRecord {
            group: GroupId(reader.u64()?),
            replicas: get_nodes(reader)?,
            changes: None,
        });
    }
    Ok(partitions)
}

/// Writes partition indexes, which must be in ascending order.
pub(super) fn put_indexes(
    writer: &mut Writer,
    indexes: &[PartitionIndex],
) -> Result<(), PayloadError> {
    check_indexes(indexes)?;
    put_count(writer, indexes.len());
    for index in indexes.iter() {
        writer.u32(index.0);
    }
    Ok(())
}

pub(super) fn get_indexes(reader: &mut Reader<'_>) -> Result<Vec<PartitionIndex>, PayloadError> {
    let count = reader.count(limits::PARTITIONS_MAX as usize, size_of::<u32>())?;
    let indexes = (0..count)
        .map(|_| reader.u32().map(PartitionIndex))
        .collect::<Result<Vec<_>, _>>()?;
    check_indexes(&indexes)?;
    Ok(indexes)
}

fn check_indexes(indexes: &[PartitionIndex]) -> Result<(), PayloadError> {
    at_most("partitions", indexes.len(), limits::PARTITIONS_MAX as usize)?;
    let is_sorted = indexes.is_sorted_by(|left, right| left < right);
    if is_sorted {
        Ok(())
    } else {
        Err(PayloadError::Order { what: "partitions" })
    }
}

/// Encodes a partition together with the state of its reassignments.
pub(super) fn put_placed(
    writer: &mut Writer,
    partition: &PartitionRecord,
) -> Result<(), PayloadError> {
    let changes = partition.changes.as_deref().ok_or(PayloadError::Order {
        what: "changes of replicas",
    })?;
    writer.u64(partition.group.0);
    writer.u64(changes.settled.0);
    writer.u64(changes.assignment_epoch);

    let ReplicaChanges {
        first,
        before,
        leaving,
        lost,
        returning,
        former,
        recovery,
        setbacks,
        ..
    } = changes;

    for nodes in [
        &partition.replicas,
        first,
        before,
        leaving,
        lost,
        returning,
        former,
    ] {
        at_most("brokers of a partition", nodes.len(), limits::BROKERS_MAX)?;
        put_count(writer, nodes.len());
        for node in nodes.iter() {
            writer.u32(node.0);
        }
    }

    if is_extended(partition) || !setbacks.is_empty() {
        at_most("witnesses", changes.witnesses.len(), limits::VOTERS_MAX)?;
        put_nodes(writer, &changes.witnesses);
        writer.u32(recovery.map_or(0, |recovery| recovery.epoch));
    }

    if let Some(UnsafeRecovery { term, survivor, .. }) = recovery {
        writer.u64(term.0);
        put_nodes(writer, survivor.as_slice());
    }

    if !setbacks.is_empty() {
        at_most("setbacks", setbacks.len(), limits::SETBACKS_MAX)?;
        put_count(writer, setbacks.len());
        for setback in setbacks {
            writer.u64(setback.stamp.0);
            writer.u64(setback.end.0);
        }
    }

    Ok(())
}

pub(super) fn get_placed(reader: &mut Reader<'_>) -> Result<PartitionRecord, PayloadError> {
    let group = GroupId(reader.u64()?);
    let settled = Term(reader.u64()?);
    let assignment_epoch = reader.u64()?;
    let mut nodes = || -> Result<Vec<NodeId>, PayloadError> {
        let count = reader.count(limits::BROKERS_MAX, size_of::<u32>())?;
        (0..count).map(|_| Ok(NodeId(reader.u32()?))).collect()
    };
    let replicas = nodes()?;
    let first = nodes()?;
    let before = nodes()?;
    let leaving = nodes()?;
    let lost = nodes()?;
    let returning = nodes()?;
    let former = nodes()?;
    let changes = ReplicaChanges {
        first,
        before,
        leaving,
        lost,
        returning,
        former,
        settled,
        assignment_epoch,
        recovery: None,
        witnesses: Vec::new(),
        setbacks: Vec::new(),
    };
    let changes = Some(changes.into());

    Ok(PartitionRecord {
        group,
        replicas,
        changes,
    })
}

/// Returns whether the partition has witnesses or a recovery, which need the layout of feature level 7.
pub(super) fn is_extended(partition: &PartitionRecord) -> bool {
    partition.recovery().is_some() || !partition.witnesses().is_empty()
}

pub(super) fn get_extended(reader: &mut Reader<'_>) -> Result<PartitionRecord, PayloadError> {
    let partition = get_with_recovery(reader)?;
    if !is_extended(&partition) {
        return Err(PayloadError::Order { what: "witnesses" });
    }

    Ok(partition)
}

pub(super) fn get_set_back(reader: &mut Reader<'_>) -> Result<PartitionRecord, PayloadError> {
    let mut partition = get_with_recovery(reader)?;
    let count = reader.count(limits::SETBACKS_MAX, size_of::<Setback>())?;
    if count == 0 {
        return Err(PayloadError::Order { what: "setbacks" });
    }

    let changes = partition.changes.get_or_insert_default();
    for _ in 0..count {
        changes.setbacks.push(Setback {
            stamp: HistoryStamp(reader.u64()?),
            end: Offset(reader.u64()?),
        });
    }

    Ok(partition)
}

fn get_with_recovery(reader: &mut Reader<'_>) -> Result<PartitionRecord, PayloadError> {
    let mut partition = get_placed(reader)?;
    let changes = partition.changes.get_or_insert_default();
    changes.witnesses = get_nodes(reader)?;
    at_most("witnesses", changes.witnesses.len(), limits::VOTERS_MAX)?;

    let is_sorted = changes.witnesses.is_sorted_by(|left, right| left < right);
    if let epoch @ 1.. = reader.u32()? {
        let term = Term(reader.u64()?);
        let survivor = get_nodes(reader)?;
        at_most("survivors", survivor.len(), 1)?;
        changes.recovery = Some(UnsafeRecovery {
            epoch,
            term,
            survivor: survivor.first().copied(),
        });
    }

    if is_sorted {
        Ok(partition)
    } else {
        Err(PayloadError::Order { what: "witnesses" })
    }
}

/// The size of a partition with a group id and no replicas.
const PARTITION_BYTES_MIN: usize = 9;
