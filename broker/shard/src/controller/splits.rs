//! Plans the two metadata changes of a region's split: adding the new partition, and making it the owner of its slots.

use super::situation::{Plan, at_most};
use crate::image::TopicImage;
use crate::limits::REGIONS_MAX;
use crate::topic_configs::regions::RegionMap;
use crate::topic_configs::tables::TableKind;
use crate::types::{ControllerError, ControllerReply, SplitPhase};
use alloc::format;
use alloc::vec::Vec;
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};
use raftline_proto::resp::slots::SLOTS;

/// Plans one phase of the split at `slot`. A repeated command changes nothing. `place` chooses the new partition.
pub(super) fn plan(
    topic: &TopicImage,
    (slot, phase): (u16, SplitPhase),
    place: impl FnOnce() -> Result<Vec<PartitionRecord>, ControllerError>,
) -> Plan {
    let id = topic.id;
    let name = &topic.name;
    let mut map = RegionMap::of(&topic.configs);
    let refuse = |why| Err(ControllerError::InvalidSplit { why });
    if TableKind::of(&topic.configs) != Some(TableKind::ShardedRedis) {
        return refuse(format!(
            "{name} is not a sharded table, which is a Redis table that can have several partitions. To \
             create one, use `raftline table create --sharded`"
        ));
    }

    let owner = map.owner(slot).clone();
    let mut records = Vec::new();
    match (
        phase,
        map.split_of(owner.partition).map(|split| split.slots.start),
    ) {
        (SplitPhase::Commit, Some(running)) if running == slot => map.commit_split(slot),
        (SplitPhase::Commit, _) => return Ok((records, ControllerReply::Done)),
        (SplitPhase::Begin, Some(running)) if running == slot => {
            return Ok((records, ControllerReply::Done));
        }
        (SplitPhase::Begin, _) if slot >= SLOTS => {
            return refuse(format!(
                "hash slot {slot} does not exist. Choose a hash slot below {SLOTS}"
            ));
        }
        (SplitPhase::Begin, _) if slot == owner.slots.start => {
            return refuse(format!(
                "a region (a range of hash slots) of {name} already starts at hash slot {slot}. Choose \
                 another hash slot"
            ));
        }
        (SplitPhase::Begin, Some(running)) => {
            let region = owner.partition;
            return refuse(format!(
                "its partition {region} is already splitting at hash slot {running}. Wait until `raftline \
                 table describe` no longer shows that split"
            ));
        }
        (SplitPhase::Begin, None) => {
            at_most(
                "number of regions (ranges of hash slots) of one Redis table",
                topic.partitions.len() + 1,
                REGIONS_MAX.into(),
                "This table cannot be split further: put new keys in another table",
            )?;
            map.begin_split(slot);

            records.push(MetadataRecord::PartitionsAdded {
                id,
                partitions: place()?,
            });
        }
    }

    let mut configs = topic.stored_configs();
    map.store(&mut configs);
    records.push(MetadataRecord::TopicConfigured { id, configs });
    Ok((records, ControllerReply::Done))
}
