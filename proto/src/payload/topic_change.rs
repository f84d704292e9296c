//! The layout of a [`TopicChange`].
//!
//! ```text
//! text topic, u64 index, u8 stage (0 pending, 1 in force, 2 complete), u32 quorums, each: u8 brokers, u32 each
//! ```

use super::{PayloadError, at_most, get_nodes, put_count, put_nodes, put_text};
use crate::cursor::{Reader, Writer};
use crate::ids::Index;
use crate::limits::{PARTITIONS_MAX, REPLICAS_MAX, TOPIC_NAME_BYTES_MAX};
use crate::topic_change::{ChangeStage, TopicChange};
use alloc::vec::Vec;

pub(super) fn put_change(writer: &mut Writer, change: &TopicChange) -> Result<(), PayloadError> {
    put_text(writer, "topic name", &change.topic, TOPIC_NAME_BYTES_MAX)?;
    writer.u64(change.index.0);
    writer.u8(match change.stage {
        ChangeStage::Pending => 0,
        ChangeStage::InForce => 1,
        ChangeStage::Complete => 2,
    });

    at_most("replica sets", change.deleted_quorums.len(), QUORUMS_MAX)?;
    put_count(writer, change.deleted_quorums.len());
    for quorum in &change.deleted_quorums {
        at_most("replicas", quorum.len(), REPLICAS_MAX)?;
        put_nodes(writer, quorum);
    }

    Ok(())
}

pub(super) fn get_change(reader: &mut Reader<'_>) -> Result<TopicChange, PayloadError> {
    let topic = reader.text(TOPIC_NAME_BYTES_MAX)?;
    let index = Index(reader.u64()?);
    let stage = match reader.u8()? {
        0 => ChangeStage::Pending,
        1 => ChangeStage::InForce,
        2 => ChangeStage::Complete,
        found => return Err(PayloadError::Tag { found }),
    };

    let mut deleted_quorums = Vec::new();
    for _ in 0..reader.count(QUORUMS_MAX, 1)? {
        deleted_quorums.push(get_nodes(reader)?);
    }

    Ok(TopicChange {
        topic,
        index,
        stage,
        deleted_quorums,
    })
}

/// A partition has two quorums while it is reassigned.
const QUORUMS_MAX: usize = 2 * PARTITIONS_MAX as usize;
