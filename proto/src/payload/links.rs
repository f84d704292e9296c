//! The encoding of cluster links in metadata records. A `u32` kind follows the record's tag:
//!
//! ```text
//! 1 Set      text name, texts source, text source cluster, optional texts credentials and registry, texts topics,
//!            excluded topics and groups, optional u64 rate, u8 each: follows deletions, copies ACLs, copies quotas,
//!            phase
//! 2 Deleted  text name
//! 3 Topic    u128 id, text link, optional u128 source id, u32 generation, u8 phase, u32 resumptions, u32 gaps, each:
//!            u32 partition (ascending) and u64 offset; u32 end offsets, u64 each; optional restore
//! 4 Access   text link, and an ACL or a quota as in `access.rs`
//! 5 Adopted  as Topic, and then i64 time of the last sync; since feature level 17
//! restore    u128 cluster, text backup, u128 source id, u8 with groups, u32 partitions, each: u64 start and end
//! texts      u32 count, text each
//! optional   u8 1 if the value follows
//! ```

use super::access::{get_access, put_access};
use super::{PayloadError, at_most, get_flag, put_count, put_text};
use crate::cursor::{Reader, Writer};
use crate::ids::{ClusterId, Offset, TopicId};
use crate::limits::{LINK_LIST_ITEMS_MAX, LINK_NAME_BYTES_MAX, PARTITIONS_MAX, TEXT_BYTES_MAX};
use crate::links::{
    CopyPhase, Cutover, LinkChange, LinkPhase, LinkRecord, TopicLink, TopicRestore,
};
use crate::time::Timestamp;
use alloc::string::String;
use alloc::vec::Vec;

pub(super) fn put_change(writer: &mut Writer, change: &LinkChange) -> Result<(), PayloadError> {
    match change {
        LinkChange::Set(link) => {
            writer.u32(SET);
            put_link(writer, link)
        }
        LinkChange::Deleted { name } => {
            writer.u32(DELETED);
            put_name(writer, name)
        }
        LinkChange::Topic { id, link } => {
            writer.u32(match link.adopted_synced_at {
                Some(_) => ADOPTED_TOPIC,
                None => TOPIC,
            });
            writer.u128(id.0);
            put_topic(writer, link)?;

            if let Some(time) = link.adopted_synced_at {
                writer.u64(time.get().cast_unsigned());
            }
            Ok(())
        }
        LinkChange::Access { link, change } => {
            writer.u32(ACCESS);
            put_name(writer, link)?;
            put_access(writer, change)
        }
    }
}

pub(super) fn get_change(reader: &mut Reader<'_>) -> Result<LinkChange, PayloadError> {
    match reader.u32()? {
        SET => Ok(LinkChange::Set(get_link(reader)?.into())),
        DELETED => Ok(LinkChange::Deleted {
            name: reader.text(LINK_NAME_BYTES_MAX)?,
        }),
        TOPIC => Ok(LinkChange::Topic {
            id: TopicId(reader.u128()?),
            link: get_topic(reader)?.into(),
        }),
        ADOPTED_TOPIC => {
            let id = TopicId(reader.u128()?);
            let mut link = get_topic(reader)?;
            link.adopted_synced_at = Some(Timestamp(reader.u64()?.cast_signed()));

            Ok(LinkChange::Topic {
                id,
                link: link.into(),
            })
        }
        ACCESS => Ok(LinkChange::Access {
            link: reader.text(LINK_NAME_BYTES_MAX)?,
            change: get_access(reader)?.into(),
        }),
        _ => Err(PayloadError::Invalid {
            what: "link record",
        }),
    }
}

fn put_link(writer: &mut Writer, link: &LinkRecord) -> Result<(), PayloadError> {
    put_name(writer, &link.name)?;
    put_list(writer, &link.source)?;
    put_text(writer, "cluster id", &link.source_cluster, TEXT_BYTES_MAX)?;

    for (what, text) in [
        ("credentials file name", &link.credentials),
        ("registry URL", &link.registry),
    ] {
        writer.u8(text.is_some().into());
        if let Some(text) = text {
            put_text(writer, what, text, TEXT_BYTES_MAX)?;
        }
    }

    for patterns in [&link.topics, &link.excluded_topics, &link.groups] {
        put_list(writer, patterns)?;
    }

    writer.u8(link.bytes_per_second.is_some().into());
    if let Some(rate) = link.bytes_per_second {
        writer.u64(rate);
    }

    for flag in [link.follows_deletions, link.copies_acls, link.copies_quotas] {
        writer.u8(flag.into());
    }
    writer.u8(match link.phase {
        LinkPhase::Active => 0,
        LinkPhase::Paused => 1,
        LinkPhase::Ended => 2,
    });

    Ok(())
}

fn get_link(reader: &mut Reader<'_>) -> Result<LinkRecord, PayloadError> {
    Ok(LinkRecord {
        name: reader.text(LINK_NAME_BYTES_MAX)?,
        source: get_list(reader)?,
        source_cluster: reader.text(TEXT_BYTES_MAX)?,
        credentials: get_flag(reader)?
            .then(|| reader.text(TEXT_BYTES_MAX))
            .transpose()?,
        registry: get_flag(reader)?
            .then(|| reader.text(TEXT_BYTES_MAX))
            .transpose()?,
        topics: get_list(reader)?,
        excluded_topics: get_list(reader)?,
        groups: get_list(reader)?,
        bytes_per_second: get_flag(reader)?.then(|| reader.u64()).transpose()?,
        follows_deletions: get_flag(reader)?,
        copies_acls: get_flag(reader)?,
        copies_quotas: get_flag(reader)?,
        phase: match reader.u8()? {
            0 => LinkPhase::Active,
            1 => LinkPhase::Paused,
            2 => LinkPhase::Ended,
            _ => return Err(NO_PHASE),
        },
    })
}

fn put_topic(writer: &mut Writer, topic: &TopicLink) -> Result<(), PayloadError> {
    check_gaps(&topic.accepted_gaps)?;
    at_most(
        "end offsets",
        topic.end_offsets.len(),
        PARTITIONS_MAX as usize,
    )?;

    put_name(writer, &topic.link)?;
    writer.u8(topic.source_id.is_some().into());
    if let Some(id) = topic.source_id {
        writer.u128(id.0);
    }

    writer.u32(topic.generation);
    writer.u8(match topic.phase {
        CopyPhase::Copying => 0,
        CopyPhase::Ending(Cutover::Promotion) => 1,
        CopyPhase::Ending(Cutover::Failover) => 2,
        CopyPhase::Ended(Cutover::Promotion) => 3,
        CopyPhase::Ended(Cutover::Failover) => 4,
    });
    writer.u32(topic.resumptions);

    put_count(writer, topic.accepted_gaps.len());
    for (partition, offset) in &topic.accepted_gaps {
        writer.u32(*partition);
        writer.u64(offset.0);
    }

    put_count(writer, topic.end_offsets.len());
    for offset in &topic.end_offsets {
        writer.u64(offset.0);
    }

    writer.u8(topic.restore.is_some().into());
    if let Some(restore) = &topic.restore {
        put_restore(writer, restore)?;
    }
    Ok(())
}

fn get_topic(reader: &mut Reader<'_>) -> Result<TopicLink, PayloadError> {
    let mut topic = TopicLink {
        link: reader.text(LINK_NAME_BYTES_MAX)?,
        source_id: get_flag(reader)?
            .then(|| reader.u128().map(TopicId))
            .transpose()?,
        generation: reader.u32()?,
        phase: match reader.u8()? {
            0 => CopyPhase::Copying,
            1 => CopyPhase::Ending(Cutover::Promotion),
            2 => CopyPhase::Ending(Cutover::Failover),
            3 => CopyPhase::Ended(Cutover::Promotion),
            4 => CopyPhase::Ended(Cutover::Failover),
            _ => return Err(NO_PHASE),
        },
        resumptions: reader.u32()?,
        accepted_gaps: Vec::new(),
        end_offsets: Vec::new(),
        restore: None,
        adopted_synced_at: None,
    };

    for _ in 0..reader.count(PARTITIONS_MAX as usize, size_of::<u32>() + size_of::<u64>())? {
        topic
            .accepted_gaps
            .push((reader.u32()?, Offset(reader.u64()?)));
    }
    check_gaps(&topic.accepted_gaps)?;

    for _ in 0..reader.count(PARTITIONS_MAX as usize, size_of::<u64>())? {
        topic.end_offsets.push(Offset(reader.u64()?));
    }

    if get_flag(reader)? {
        topic.restore = Some(get_restore(reader)?.into());
    }
    Ok(topic)
}

fn put_restore(writer: &mut Writer, restore: &TopicRestore) -> Result<(), PayloadError> {
    at_most(
        "restored partitions",
        restore.offsets.len(),
        PARTITIONS_MAX as usize,
    )?;

    writer.u128(restore.cluster.0);
    put_text(writer, "backup id", &restore.backup, TEXT_BYTES_MAX)?;
    writer.u128(restore.source.0);
    writer.u8(restore.with_groups.into());

    put_count(writer, restore.offsets.len());
    for offsets in &restore.offsets {
        writer.u64(offsets.start.0);
        writer.u64(offsets.end.0);
    }
    Ok(())
}

fn get_restore(reader: &mut Reader<'_>) -> Result<TopicRestore, PayloadError> {
    let mut restore = TopicRestore {
        cluster: ClusterId(reader.u128()?),
        backup: reader.text(TEXT_BYTES_MAX)?,
        source: TopicId(reader.u128()?),
        with_groups: get_flag(reader)?,
        offsets: Vec::new(),
    };

    for _ in 0..reader.count(PARTITIONS_MAX as usize, 2 * size_of::<u64>())? {
        restore
            .offsets
            .push(Offset(reader.u64()?)..Offset(reader.u64()?));
    }
    Ok(restore)
}

fn check_gaps(gaps: &[(u32, Offset)]) -> Result<(), PayloadError> {
    let what = "accepted gaps";
    if gaps.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
        return Err(PayloadError::Order { what });
    }

    at_most(what, gaps.len(), PARTITIONS_MAX as usize)
}

fn put_name(writer: &mut Writer, name: &str) -> Result<(), PayloadError> {
    put_text(writer, "link name", name, LINK_NAME_BYTES_MAX)
}

fn put_list(writer: &mut Writer, texts: &[String]) -> Result<(), PayloadError> {
    at_most(
        "addresses or patterns in one list",
        texts.len(),
        LINK_LIST_ITEMS_MAX,
    )?;

    put_count(writer, texts.len());
    for text in texts {
        put_text(writer, "address or pattern", text, TEXT_BYTES_MAX)?;
    }

    Ok(())
}

fn get_list(reader: &mut Reader<'_>) -> Result<Vec<String>, PayloadError> {
    let count = reader.count(LINK_LIST_ITEMS_MAX, size_of::<u16>())?;
    (0..count)
        .map(|_| Ok(reader.text(TEXT_BYTES_MAX)?))
        .collect()
}

// The kinds have 32 bits, so that a deletion reaches the minimum size of a record.
const SET: u32 = 1;
const DELETED: u32 = 2;
const TOPIC: u32 = 3;
const ACCESS: u32 = 4;
const ADOPTED_TOPIC: u32 = 5;

const NO_PHASE: PayloadError = PayloadError::Invalid { what: "link phase" };
