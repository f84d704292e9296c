//! The payloads of entries that carry no records: a [`Membership`], or a list of [`MetadataRecord`]s.
//!
//! Both start with a `u16` format version, 1 unless noted. Integers are little-endian. A text is a `u16` size and UTF-8.
//!
//! ```text
//! membership  u16 version, u8 voters, u32 each, u8 learners, u32 each          both ascending, disjoint
//!             in version 2: u8 outgoing voters, u32 each, u64 assignment epoch ascending; not both empty and zero
//! metadata    u16 version, u32 records, each: u8 tag and
//!   1 Cluster          u128 id, text name, u32 feature level
//!   2 Broker           u32 node, u64 incarnation, text grpc address
//!   3 TopicCreated     u128 id, text name, partitions, configs
//!   4 TopicDeleted     u128 id
//!   5 TopicConfigured  u128 id, configs
//!   6 PartitionsAdded  u128 id, partitions
//!   7 ProducerIds      u64 next
//!   8 Broker           as 2, and text kafka address of its only listener, PLAINTEXT
//!   9 Broker           as 2, and its listeners
//!  10 FeatureLevel     u32 level; since feature level 2
//!  11 Groups           u64 next, u32 ranges, each: u64 first, u64 one past the last; in snapshots only, since level 3
//!  12 Schema           text context, u32 id, schema; this and all later tags since level 5
//!  13 SubjectVersion   text subject, u32 version, u32 schema id, u8 1 if it is marked as deleted
//!  14 VersionRemoved   text subject, u32 version
//!  15 SubjectConfigured text subject, configs
//!  16 SchemaIds        text context, u32 next; in snapshots only
//!  17 PartitionPlaced  u128 id, u32 partition, u64 group, u64 term, u64 assignment epoch, and seven lists of
//!                      brokers, each: u32 count, u32 each; this and all later tags since level 6
//!  18 BrokerRemoved    u32 node, u64 incarnation
//!  19 CoordinatorVoters u32 configured count or 0, u8 voters, u32 each
//!  20 Broker           as 2, text rack, and any number of listeners
//!  21 BrokerConfigured u32 node, configs
//!  22 PartitionPlaced  as 17, u8 witnesses, u32 each, u32 recovery epoch, and unless that is 0: u64 its term, u8 survivors (0 or 1),
//!                      u32 each; this and the next tag since level 7
//!  23 CoordinatorRecovered u64 epoch
//!  24 LeadersPinned    u128 id, u8 1 if they are pinned, u32 partitions, u32 each, ascending; since level 8
//!  25 Access           a user, an ACL or a quota, see `payload/access.rs`; since level 10
//!  26 GroupConfigured  text group, configs; since level 15
//!  27 PartitionPlaced  as 22, u32 setbacks (at least 1), each: u64 stamp, u64 end offset; since level 16
//!  28 Broker           as 2, u8 1 if a text rack follows, any number of listeners, u32 machines (at least 1), text
//!                      each, ascending; since level 16
//!  29 TableBound       text user, text `etcd` or `redis`, text table or empty; since level 16
//!  30 Link             a change to a cluster link, see `payload/links.rs`; since level 16
//!  31 TopicDefaults    configs; since level 16
//!  32 Balancer         the balancer's state, see `payload/balancer.rs`; since level 16
//!  33 MovesMarked      u128 id, marks, see `payload/balancer.rs`; since level 16
//!  34 Backups          the bucket and the backup settings, see `payload/backups.rs`; since level 17
//!  35 TopicChange      the progress of a deletion or config change, see `payload/topic_change.rs`; since level 18
//! partitions  u32 count, each: u64 group, u8 replicas, u32 each               preferred leader first
//! listeners   u32 count, each: text name, text kafka address                  names ascending
//! configs     u32 count, each: text name, text value                          names ascending
//! schema      text language, 32 bytes digest, long text, long text details, u32 references, each: text name, text subject,
//!             u32 version; a long text is a u32 size and UTF-8
//! ```
//!
//! Each value has exactly one encoding, so replicas that apply the same records hold the same bytes. A new tag needs a
//! feature level that allows it (docs/decisions/0013). Changing an existing layout needs a new tag.

mod access;
mod backups;
mod balancer;
mod error;
mod links;
mod machines;
mod partitions;
mod schemas;
mod tags;
mod topic_change;

pub use error::PayloadError;
pub(crate) use error::{BUG_ADVICE, UPGRADE_ADVICE};

use crate::cursor::{Reader, Writer};
use crate::ids::{
    ClusterId, GroupId, Incarnation, Membership, NodeId, PartitionIndex, ProducerId, SchemaId,
    TopicId,
};
use crate::limits;
use crate::metadata::{BrokerRecord, MetadataRecord, PLAINTEXT};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use partitions::{
    get_extended, get_partitions, get_placed, get_set_back, is_extended, put_partitions, put_placed,
};
use tags::*;

/// The base version of the layouts described in the module documentation.
pub const VERSION: u16 = 1;

/// The version for a membership that has changed, or is changing.
const CHANGED_VERSION: u16 = 2;
/// The membership layout that also lists witnesses: a u8 count, and a u32 each. Since feature level 7.
const WITNESS_VERSION: u16 = 3;

/// Encodes a membership.
///
/// # Errors
/// Rejects anything that [`decode_membership`] would reject, so that every committed entry can be read back.
pub fn encode_membership(membership: &Membership) -> Result<Vec<u8>, PayloadError> {
    check_membership(membership)?;
    let mut writer = Writer::new();
    let has_changed = membership.is_joint() || membership.assignment_epoch > 0;
    let has_witnesses = !membership.witnesses.is_empty();
    writer.u16(match has_changed {
        true if has_witnesses => WITNESS_VERSION,
        true => CHANGED_VERSION,
        false => VERSION,
    });

    put_nodes(&mut writer, &membership.voters);
    put_nodes(&mut writer, &membership.learners);
    if has_changed {
        put_nodes(&mut writer, &membership.outgoing);
        writer.u64(membership.assignment_epoch);
        if has_witnesses {
            put_voters(&mut writer, &membership.witnesses)?;
        }
    }

    Ok(writer.into_bytes())
}

/// Decodes a membership that fills `bytes` exactly.
///
/// # Errors
/// Fails if the input is malformed, out of order or over a limit.
pub fn decode_membership(bytes: &[u8]) -> Result<Membership, PayloadError> {
    let mut reader = Reader::new(bytes);
    let version = reader.u16()?;
    let has_changed = match version {
        VERSION => false,
        CHANGED_VERSION | WITNESS_VERSION => true,
        found => return Err(PayloadError::Version { found }),
    };

    let voters = get_nodes(&mut reader)?;
    let learners = get_nodes(&mut reader)?;
    let outgoing = if has_changed {
        get_nodes(&mut reader)?
    } else {
        Vec::new()
    };

    let assignment_epoch = if has_changed { reader.u64()? } else { 0 };
    let witnesses = if version == WITNESS_VERSION {
        get_voters(&mut reader)?
    } else {
        Vec::new()
    };

    reader.finish()?;
    if has_changed && outgoing.is_empty() && assignment_epoch == 0 {
        return Err(PayloadError::NoVoters);
    }

    let membership = Membership {
        voters,
        learners,
        outgoing,
        assignment_epoch,
        witnesses,
    };
    check_membership(&membership)?;
    Ok(membership)
}

/// Encodes the metadata records of one entry.
///
/// # Errors
/// Rejects anything that [`decode_metadata`] would reject, so that every committed entry can be read back.
pub fn encode_metadata(records: &[MetadataRecord]) -> Result<Vec<u8>, PayloadError> {
    let mut writer = Writer::new();
    writer.u16(VERSION);
    put_records(&mut writer, records)?;
    Ok(writer.into_bytes())
}

/// Decodes the metadata records of one entry, which must fill `bytes` exactly.
///
/// # Errors
/// Fails if the input is malformed, out of order or over a limit.
pub fn decode_metadata(bytes: &[u8]) -> Result<Vec<MetadataRecord>, PayloadError> {
    no_longer(
        "metadata change",
        bytes.len(),
        limits::ENTRY_PAYLOAD_BYTES_MAX as usize,
    )?;
    let mut reader = Reader::new(bytes);
    check_version(&mut reader)?;
    let records = get_records(&mut reader)?;
    reader.finish()?;
    Ok(records)
}

pub(crate) fn put_records(
    writer: &mut Writer,
    records: &[MetadataRecord],
) -> Result<(), PayloadError> {
    at_most(
        "metadata records",
        records.len(),
        limits::METADATA_RECORDS_MAX,
    )?;
    put_count(writer, records.len());

    for record in records {
        put_record(writer, record)?;
    }

    no_longer(
        "metadata change",
        writer.len(),
        limits::ENTRY_PAYLOAD_BYTES_MAX as usize,
    )
}

pub(crate) fn get_records(reader: &mut Reader<'_>) -> Result<Vec<MetadataRecord>, PayloadError> {
    let count = reader.count(limits::METADATA_RECORDS_MAX, RECORD_BYTES_MIN)?;
    let mut records = Vec::with_capacity(count);
    for _ in 0..count {
        records.push(get_record(reader)?);
    }
    Ok(records)
}

fn put_record(writer: &mut Writer, record: &MetadataRecord) -> Result<(), PayloadError> {
    match record {
        MetadataRecord::Cluster {
            id,
            name,
            feature_level,
        } => {
            writer.u8(TAG_CLUSTER);
            writer.u128(id.0);
            put_text(writer, "cluster name", name, limits::TEXT_BYTES_MAX)?;
            writer.u32(*feature_level);
        }
        MetadataRecord::Broker(broker) if !broker.machines.is_empty() => {
            writer.u8(TAG_BROKER_WITH_MACHINES);
            machines::put_broker(writer, broker)?;
        }
        MetadataRecord::Broker(broker) => {
            let plain = only_plain(&broker.kafka);
            writer.u8(match plain {
                _ if broker.rack.is_some() => TAG_BROKER_IN_RACK,
                _ if broker.kafka.is_empty() => TAG_BROKER,
                Some(_) => TAG_BROKER_WITH_KAFKA,
                None => TAG_BROKER_WITH_LISTENERS,
            });
            writer.u32(broker.node.0);
            writer.u64(broker.incarnation.0);
            put_text(
                writer,
                "broker address",
                &broker.grpc_address,
                limits::TEXT_BYTES_MAX,
            )?;

            if let Some(rack) = &broker.rack {
                put_text(writer, "rack", rack, limits::TEXT_BYTES_MAX)?;
                return put_listeners(writer, &broker.kafka);
            }

            match plain {
                _ if broker.kafka.is_empty() => {}
                Some(address) => {
                    put_text(writer, "broker address", address, limits::TEXT_BYTES_MAX)?
                }
                None => put_listeners(writer, &broker.kafka)?,
            }
        }
        MetadataRecord::TopicCreated {
            id,
            name,
            partitions,
            configs,
        } => {
            writer.u8(TAG_TOPIC_CREATED);
            writer.u128(id.0);
            put_text(writer, "topic name", name, limits::TOPIC_NAME_BYTES_MAX)?;
            put_partitions(writer, partitions)?;
            put_configs(writer, configs)?;
        }
        MetadataRecord::TopicDeleted { id } => {
            writer.u8(TAG_TOPIC_DELETED);
            writer.u128(id.0);
        }
        MetadataRecord::TopicConfigured { id, configs } => {
            writer.u8(TAG_TOPIC_CONFIGURED);
            writer.u128(id.0);
            put_configs(writer, configs)?;
        }
        MetadataRecord::PartitionsAdded { id, partitions } => {
            writer.u8(TAG_PARTITIONS_ADDED);
            writer.u128(id.0);
            put_partitions(writer, partitions)?;
        }
        MetadataRecord::PartitionPlaced {
            id,
            index,
            partition,
        } => {
            writer.u8(if !partition.setbacks().is_empty() {
                TAG_PARTITION_SET_BACK
            } else if is_extended(partition) {
                TAG_PARTITION_EXTENDED
            } else {
                TAG_PARTITION_PLACED
            });
            writer.u128(id.0);
            writer.u32(index.0);
            put_placed(writer, partition)?;
        }
        MetadataRecord::BrokerRemoved { node, incarnation } => {
            writer.u8(TAG_BROKER_REMOVED);
            writer.u32(node.0);
            writer.u64(incarnation.0);
        }
        MetadataRecord::GroupConfigured { group, configs } => {
            writer.u8(TAG_GROUP_CONFIGURED);
            put_text(writer, "group id", group, limits::TEXT_BYTES_MAX)?;
            put_configs(writer, configs)?;
        }
        MetadataRecord::TopicDefaults { configs } => {
            writer.u8(TAG_TOPIC_DEFAULTS);
            put_configs(writer, configs)?;
        }
        MetadataRecord::BrokerConfigured { node, configs } => {
            writer.u8(TAG_BROKER_CONFIGURED);
            writer.u32(node.0);
            put_configs(writer, configs)?;
        }
        MetadataRecord::CoordinatorVoters { voters, wanted } => {
            writer.u8(TAG_COORDINATOR_VOTERS);
            writer.u32(*wanted);
            put_voters(writer, voters)?;
        }
        MetadataRecord::CoordinatorRecovered { epoch } => {
            writer.u8(TAG_COORDINATOR_RECOVERED);
            writer.u64(*epoch);
        }
        MetadataRecord::LeadersPinned {
            id,
            partitions,
            is_pinned,
        } => {
            writer.u8(TAG_LEADERS_PINNED);
            writer.u128(id.0);
            writer.u8((*is_pinned).into());
            partitions::put_indexes(writer, partitions)?;
        }
        MetadataRecord::FeatureLevel { level } => {
            writer.u8(TAG_FEATURE_LEVEL);
            // 64 bits, so that the record reaches the minimum record size of the version that introduced it.
            writer.u64(u64::from(*level));
        }
        MetadataRecord::Groups { next, deleted } => {
            writer.u8(TAG_GROUPS);
            writer.u64(next.0);
            put_ranges(writer, deleted)?;
        }
        MetadataRecord::ProducerIds { next } => {
            writer.u8(TAG_PRODUCER_IDS);
            writer.u64(next.0);
        }
        MetadataRecord::Schema {
            context,
            id,
            schema,
        } => {
            writer.u8(TAG_SCHEMA);
            put_text(writer, "context name", context, limits::TEXT_BYTES_MAX)?;
            writer.u32(id.0);
            schemas::put_schema(writer, schema)?;
        }
        MetadataRecord::SubjectVersion {
            subject,
            version,
            id,
            is_deleted,
        } => {
            writer.u8(TAG_SUBJECT_VERSION);
            put_text(writer, "subject name", subject, limits::TEXT_BYTES_MAX)?;
            writer.u32(*version);
            writer.u32(id.0);
            writer.u8((*is_deleted).into());
        }
        MetadataRecord::SubjectVersionRemoved { subject, version } => {
            writer.u8(TAG_SUBJECT_VERSION_REMOVED);
            put_text(writer, "subject name", subject, limits::TEXT_BYTES_MAX)?;
            writer.u32(*version);
        }
        MetadataRecord::SubjectConfigured { subject, configs } => {
            writer.u8(TAG_SUBJECT_CONFIGURED);
            put_text(writer, "subject name", subject, limits::TEXT_BYTES_MAX)?;
            put_configs(writer, configs)?;
        }
        MetadataRecord::Backups(state) => {
            writer.u8(TAG_BACKUPS);
            backups::put_state(writer, state)?;
        }
        MetadataRecord::TopicChange(change) => {
            writer.u8(TAG_TOPIC_CHANGE);
            topic_change::put_change(writer, change)?;
        }
        MetadataRecord::Balancer(state) => {
            writer.u8(TAG_BALANCER);
            balancer::put_state(writer, state)?;
        }
        MetadataRecord::MovesMarked { id, marks } => {
            writer.u8(TAG_MOVES_MARKED);
            writer.u128(id.0);
            balancer::put_marks(writer, marks)?;
        }
        MetadataRecord::Link(change) => {
            writer.u8(TAG_LINK);
            links::put_change(writer, change)?;
        }
        MetadataRecord::TableBound(binding) => {
            writer.u8(TAG_TABLE_BOUND);
            access::put_binding(writer, binding)?;
        }
        MetadataRecord::Access(record) => {
            writer.u8(TAG_ACCESS);
            access::put_access(writer, record)?;
        }
        MetadataRecord::SchemaIds { context, next } => {
            writer.u8(TAG_SCHEMA_IDS);
            put_text(writer, "context name", context, limits::TEXT_BYTES_MAX)?;
            writer.u32(next.0);
        }
    }

    Ok(())
}

fn get_record(reader: &mut Reader<'_>) -> Result<MetadataRecord, PayloadError> {
    Ok(match reader.u8()? {
        TAG_CLUSTER => MetadataRecord::Cluster {
            id: ClusterId(reader.u128()?),
            name: reader.text(limits::TEXT_BYTES_MAX)?,
            feature_level: reader.u32()?,
        },
        tag @ (TAG_BROKER
        | TAG_BROKER_WITH_KAFKA
        | TAG_BROKER_WITH_LISTENERS
        | TAG_BROKER_IN_RACK) => MetadataRecord::Broker(BrokerRecord {
            node: NodeId(reader.u32()?),
            incarnation: Incarnation(reader.u64()?),
            grpc_address: reader.text(limits::TEXT_BYTES_MAX)?,
            rack: (tag == TAG_BROKER_IN_RACK)
                .then(|| reader.text(limits::TEXT_BYTES_MAX))
                .transpose()?,
            kafka: match tag {
                TAG_BROKER_IN_RACK => {
                    get_texts(reader, limits::KAFKA_LISTENERS_MAX, "listener names")?
                }
                TAG_BROKER => BTreeMap::new(),
                TAG_BROKER_WITH_KAFKA => {
                    let address = reader.text(limits::TEXT_BYTES_MAX)?;
                    core::iter::once((PLAINTEXT.to_owned(), address)).collect()
                }
                _ => get_listeners(reader)?,
            },
            machines: BTreeSet::new(),
        }),
        TAG_BROKER_WITH_MACHINES => MetadataRecord::Broker(machines::get_broker(reader)?),
        TAG_TOPIC_CREATED => MetadataRecord::TopicCreated {
            id: TopicId(reader.u128()?),
            name: reader.text(limits::TOPIC_NAME_BYTES_MAX)?,
            partitions: get_partitions(reader)?,
            configs: get_configs(reader)?,
        },
        TAG_TOPIC_DELETED => MetadataRecord::TopicDeleted {
            id: TopicId(reader.u128()?),
        },
        TAG_TOPIC_CONFIGURED => MetadataRecord::TopicConfigured {
            id: TopicId(reader.u128()?),
            configs: get_configs(reader)?,
        },
        TAG_PARTITIONS_ADDED => MetadataRecord::PartitionsAdded {
            id: TopicId(reader.u128()?),
            partitions: get_partitions(reader)?,
        },
        TAG_COORDINATOR_RECOVERED => MetadataRecord::CoordinatorRecovered {
            epoch: reader.u64()?,
        },
        tag @ (TAG_PARTITION_PLACED | TAG_PARTITION_EXTENDED | TAG_PARTITION_SET_BACK) => {
            MetadataRecord::PartitionPlaced {
                id: TopicId(reader.u128()?),
                index: PartitionIndex(reader.u32()?),
                partition: match tag {
                    TAG_PARTITION_PLACED => get_placed(reader)?,
                    TAG_PARTITION_EXTENDED => get_extended(reader)?,
                    _ => get_set_back(reader)?,
                },
            }
        }
        TAG_BROKER_REMOVED => MetadataRecord::BrokerRemoved {
            node: NodeId(reader.u32()?),
            incarnation: Incarnation(reader.u64()?),
        },
        TAG_GROUP_CONFIGURED => {
            let group = reader.text(limits::TEXT_BYTES_MAX)?;
            MetadataRecord::GroupConfigured {
                group,
                configs: get_configs(reader)?,
            }
        }
        TAG_TOPIC_DEFAULTS => MetadataRecord::TopicDefaults {
            configs: get_configs(reader)?,
        },
        TAG_BROKER_CONFIGURED => MetadataRecord::BrokerConfigured {
            node: NodeId(reader.u32()?),
            configs: get_configs(reader)?,
        },
        TAG_COORDINATOR_VOTERS => {
            let wanted = reader.u32()?;
            MetadataRecord::CoordinatorVoters {
                voters: get_voters(reader)?,
                wanted,
            }
        }
        TAG_FEATURE_LEVEL => {
            let level = reader.u64()?;
            let level = u32::try_from(level).map_err(|_| PayloadError::TooHigh {
                what: "feature level",
                found: level,
                max: u32::MAX.into(),
            })?;
            MetadataRecord::FeatureLevel { level }
        }
        TAG_GROUPS => MetadataRecord::Groups {
            next: GroupId(reader.u64()?),
            deleted: get_ranges(reader)?,
        },
        TAG_PRODUCER_IDS => MetadataRecord::ProducerIds {
            next: ProducerId(reader.u64()?),
        },
        TAG_SCHEMA => MetadataRecord::Schema {
            context: reader.text(limits::TEXT_BYTES_MAX)?,
            id: SchemaId(reader.u32()?),
            schema: Arc::new(schemas::get_schema(reader)?),
        },
        TAG_SUBJECT_VERSION => MetadataRecord::SubjectVersion {
            subject: reader.text(limits::TEXT_BYTES_MAX)?,
            version: reader.u32()?,
            id: SchemaId(reader.u32()?),
            is_deleted: get_flag(reader)?,
        },
        TAG_LEADERS_PINNED => MetadataRecord::LeadersPinned {
            id: TopicId(reader.u128()?),
            is_pinned: get_flag(reader)?,
            partitions: partitions::get_indexes(reader)?,
        },
        TAG_SUBJECT_VERSION_REMOVED => MetadataRecord::SubjectVersionRemoved {
            subject: reader.text(limits::TEXT_BYTES_MAX)?,
            version: reader.u32()?,
        },
        TAG_SUBJECT_CONFIGURED => MetadataRecord::SubjectConfigured {
            subject: reader.text(limits::TEXT_BYTES_MAX)?,
            configs: get_configs(reader)?,
        },
        TAG_BACKUPS => MetadataRecord::Backups(Arc::new(backups::get_state(reader)?)),
        TAG_BALANCER => MetadataRecord::Balancer(balancer::get_state(reader)?),
        TAG_TOPIC_CHANGE => MetadataRecord::TopicChange(topic_change::get_change(reader)?),
        TAG_MOVES_MARKED => MetadataRecord::MovesMarked {
            id: TopicId(reader.u128()?),
            marks: balancer::get_marks(reader)?,
        },
        TAG_LINK => MetadataRecord::Link(links::get_change(reader)?),
        TAG_TABLE_BOUND => MetadataRecord::TableBound(access::get_binding(reader)?),
        TAG_ACCESS => MetadataRecord::Access(access::get_access(reader)?),
        TAG_SCHEMA_IDS => MetadataRecord::SchemaIds {
            context: reader.text(limits::TEXT_BYTES_MAX)?,
            next: SchemaId(reader.u32()?),
        },
        found => return Err(PayloadError::Tag { found }),
    })
}

fn get_flag(reader: &mut Reader<'_>) -> Result<bool, PayloadError> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        found => Err(PayloadError::Tag { found }),
    }
}

fn put_ranges(writer: &mut Writer, ranges: &[(GroupId, GroupId)]) -> Result<(), PayloadError> {
    at_most(
        "ranges of Raft group ids",
        ranges.len(),
        limits::GROUP_RANGES_MAX,
    )?;
    put_count(writer, ranges.len());

    for (first, up_to) in ranges {
        writer.u64(first.0);
        writer.u64(up_to.0);
    }
    check_ranges(ranges)
}

fn get_ranges(reader: &mut Reader<'_>) -> Result<Vec<(GroupId, GroupId)>, PayloadError> {
    let count = reader.count(limits::GROUP_RANGES_MAX, RANGE_BYTES)?;
    let mut ranges = Vec::with_capacity(count);
    for _ in 0..count {
        ranges.push((GroupId(reader.u64()?), GroupId(reader.u64()?)));
    }
    check_ranges(&ranges)?;
    Ok(ranges)
}

fn check_ranges(ranges: &[(GroupId, GroupId)]) -> Result<(), PayloadError> {
    let in_order = ranges.iter().all(|(first, up_to)| first < up_to)
        && ranges.windows(2).all(|pair| pair[0].1 < pair[1].0);
    if in_order {
        Ok(())
    } else {
        Err(PayloadError::Order {
            what: "ranges of Raft group ids",
        })
    }
}

/// Returns the address of a broker's only listener, if that listener has the default name.
fn only_plain(listeners: &BTreeMap<String, String>) -> Option<&String> {
    listeners.get(PLAINTEXT).filter(|_| listeners.len() == 1)
}

fn put_listeners(
    writer: &mut Writer,
    listeners: &BTreeMap<String, String>,
) -> Result<(), PayloadError> {
    at_most("listeners", listeners.len(), limits::KAFKA_LISTENERS_MAX)?;
    put_count(writer, listeners.len());
    for (name, address) in listeners {
        put_text(writer, "listener name", name, limits::TEXT_BYTES_MAX)?;
        put_text(writer, "broker address", address, limits::TEXT_BYTES_MAX)?;
    }
    Ok(())
}

fn get_listeners(reader: &mut Reader<'_>) -> Result<BTreeMap<String, String>, PayloadError> {
    let listeners = get_texts(reader, limits::KAFKA_LISTENERS_MAX, "listener names")?;
    // These two cases have their own tags.
    if listeners.is_empty() || only_plain(&listeners).is_some() {
        return Err(PayloadError::Order { what: "listeners" });
    }
    Ok(listeners)
}

fn put_configs(
    writer: &mut Writer,
    configs: &BTreeMap<String, String>,
) -> Result<(), PayloadError> {
    at_most("configs", configs.len(), limits::TOPIC_CONFIGS_MAX)?;
    put_count(writer, configs.len());
    for (name, value) in configs {
        put_text(writer, "config name", name, limits::TEXT_BYTES_MAX)?;
        put_text(writer, "config value", value, limits::TEXT_BYTES_MAX)?;
    }
    Ok(())
}

fn get_configs(reader: &mut Reader<'_>) -> Result<BTreeMap<String, String>, PayloadError> {
    get_texts(reader, limits::TOPIC_CONFIGS_MAX, "config names")
}

/// Reads pairs of texts whose names must be in ascending order.
fn get_texts(
    reader: &mut Reader<'_>,
    count_max: usize,
    what: &'static str,
) -> Result<BTreeMap<String, String>, PayloadError> {
    let count = reader.count(count_max, PAIR_BYTES_MIN)?;
    let mut texts = BTreeMap::new();
    for _ in 0..count {
        let name = reader.text(limits::TEXT_BYTES_MAX)?;
        if texts
            .last_key_value()
            .is_some_and(|(last, _)| *last >= name)
        {
            return Err(PayloadError::Order { what });
        }
        texts.insert(name, reader.text(limits::TEXT_BYTES_MAX)?);
    }

    Ok(texts)
}

/// Writes a list of nodes. The caller must have checked that there are at most [`limits::REPLICAS_MAX`].
fn put_nodes(writer: &mut Writer, nodes: &[NodeId]) {
    writer.u8(u8::try_from(nodes.len()).expect("the bound on replicas fits a byte"));
    for node in nodes {
        writer.u32(node.0);
    }
}

fn get_nodes(reader: &mut Reader<'_>) -> Result<Vec<NodeId>, PayloadError> {
    let count = usize::from(reader.u8()?);
    at_most("replicas", count, limits::REPLICAS_MAX)?;
    (0..count).map(|_| Ok(NodeId(reader.u32()?))).collect()
}

fn put_voters(writer: &mut Writer, voters: &[NodeId]) -> Result<(), PayloadError> {
    check_voters(voters)?;
    put_nodes(writer, voters);
    Ok(())
}

fn get_voters(reader: &mut Reader<'_>) -> Result<Vec<NodeId>, PayloadError> {
    let voters = get_nodes(reader)?;
    check_voters(&voters)?;
    Ok(voters)
}

fn check_voters(voters: &[NodeId]) -> Result<(), PayloadError> {
    check_membership(&Membership {
        voters: voters.to_vec(),
        ..Membership::default()
    })
}

fn put_text(
    writer: &mut Writer,
    what: &'static str,
    text: &str,
    bytes_max: usize,
) -> Result<(), PayloadError> {
    no_longer(what, text.len(), bytes_max)?;
    writer.u16(u16::try_from(text.len()).expect("the bounds on texts fit 16 bits"));
    writer.bytes(text.as_bytes());
    Ok(())
}

fn put_count(writer: &mut Writer, count: usize) {
    writer.u32(u32::try_from(count).expect("the bounds on counts fit 32 bits"));
}

fn check_version(reader: &mut Reader<'_>) -> Result<(), PayloadError> {
    match reader.u16()? {
        VERSION => Ok(()),
        found => Err(PayloadError::Version { found }),
    }
}

fn check_membership(membership: &Membership) -> Result<(), PayloadError> {
    let Membership {
        voters,
        learners,
        outgoing,
        ..
    } = membership;
    at_most(
        "voters",
        voters.len().max(outgoing.len()),
        limits::VOTERS_MAX,
    )?;

    at_most(
        "replicas",
        voters.len() + learners.len(),
        limits::REPLICAS_MAX,
    )?;

    if voters.is_empty() {
        return Err(PayloadError::NoVoters);
    }

    let ascending = |nodes: &[NodeId]| nodes.windows(2).all(|pair| pair[0] < pair[1]);
    if !ascending(voters) || !ascending(learners) || !ascending(outgoing) {
        return Err(PayloadError::Order { what: "replicas" });
    }

    if learners
        .iter()
        .any(|node| voters.binary_search(node).is_ok())
    {
        return Err(PayloadError::Order {
            what: "the broker ids",
        });
    }

    Ok(())
}

fn no_longer(what: &'static str, found: usize, max: usize) -> Result<(), PayloadError> {
    (found <= max).then_some(()).ok_or(PayloadError::TooLong {
        what,
        found: found as u64,
        max: max as u64,
    })
}

fn at_most(what: &'static str, found: usize, max: usize) -> Result<(), PayloadError> {
    if found <= max {
        Ok(())
    } else {
        Err(PayloadError::Limit {
            what,
            found: found as u64,
            max: max as u64,
        })
    }
}

/// The size of a record's tag. A tighter bound would make a new, shorter kind of record unreadable.
const RECORD_BYTES_MIN: usize = 1;
/// The size of a range: its first group, and the group after its last.
const RANGE_BYTES: usize = 16;
/// The size of two empty texts.
const PAIR_BYTES_MIN: usize = 4;

const _: () = assert!(limits::REPLICAS_MAX <= u8::MAX as usize);
const _: () = assert!(limits::TEXT_BYTES_MAX <= u16::MAX as usize);
const _: () = assert!(limits::TOPIC_NAME_BYTES_MAX <= u16::MAX as usize);
