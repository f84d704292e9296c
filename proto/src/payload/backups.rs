//! The encoding of the state of backups. Durations and times are in milliseconds.
//!
//! ```text
//! state     optional u128 bucket, u32 excluded brokers, u32 each, u32 brokers, each: u32 node, settings;
//!           optional u8 all topics, optional u64 interval, optional u64 retention, u8 flags;
//!           with flag 1: i64 time of the restore;  with flag 2, since level 18: u64 term, u64 number, u64 recoveries
//! settings  u8 all topics, u64 interval, u64 retention
//! optional  u8 1 if the value follows;  brokers are ascending
//! ```

use super::balancer::put_duration;
use super::{PayloadError, get_flag, put_count};
use crate::backups::{BackupSettings, BackupState, BucketId, IssuedId, StoredSettings};
use crate::cursor::{Reader, Writer};
use crate::ids::{NodeId, Term};
use crate::time::Timestamp;
use alloc::collections::BTreeMap;
use core::time::Duration;

type Decoded<T> = Result<T, PayloadError>;

pub(super) fn put_state(writer: &mut Writer, state: &BackupState) -> Result<(), PayloadError> {
    writer.u8(state.bucket.is_some().into());
    if let Some(bucket) = state.bucket {
        writer.u128(bucket.0);
    }

    put_count(writer, state.excluded.len());
    for node in &state.excluded {
        writer.u32(node.0);
    }

    put_count(writer, state.options.len());
    for (node, settings) in &state.options {
        writer.u32(node.0);
        writer.u8(settings.all_topics.into());
        put_duration(writer, settings.interval)?;
        put_duration(writer, settings.retention)?;
    }

    writer.u8(state.stored.all_topics.is_some().into());
    if let Some(all_topics) = state.stored.all_topics {
        writer.u8(all_topics.into());
    }

    for duration in [state.stored.interval, state.stored.retention] {
        writer.u8(duration.is_some().into());
        if let Some(duration) = duration {
            put_duration(writer, duration)?;
        }
    }

    let restore_flag = state.restored_at.map_or(0, |_| HAS_RESTORE_TIME);
    writer.u8(restore_flag | state.last_id.map_or(0, |_| HAS_LAST_ID));
    if let Some(time) = state.restored_at {
        writer.u64(time.0.cast_unsigned());
    }
    if let Some(id) = state.last_id {
        writer.u64(id.term.0);
        writer.u64(id.number);
        writer.u64(id.recoveries);
    }

    Ok(())
}

pub(super) fn get_state(reader: &mut Reader<'_>) -> Decoded<BackupState> {
    let mut state = BackupState {
        bucket: get_optional(reader, |reader| Ok(BucketId(reader.u128()?)))?,
        excluded: get_by_broker(reader, |_| Ok(()))?.into_keys().collect(),
        options: get_by_broker(reader, get_settings)?,
        stored: StoredSettings {
            all_topics: get_optional(reader, get_flag)?,
            interval: get_optional(reader, get_duration)?,
            retention: get_optional(reader, get_duration)?,
        },
        restored_at: None,
        last_id: None,
    };

    let flags = reader.u8()?;
    if flags > HAS_RESTORE_TIME | HAS_LAST_ID {
        return Err(PayloadError::Tag { found: flags });
    }

    if flags & HAS_RESTORE_TIME != 0 {
        state.restored_at = Some(Timestamp(reader.u64()?.cast_signed()));
    }
    if flags & HAS_LAST_ID != 0 {
        state.last_id = Some(IssuedId {
            term: Term(reader.u64()?),
            number: reader.u64()?,
            recoveries: reader.u64()?,
        });
    }

    Ok(state)
}

fn get_settings(reader: &mut Reader<'_>) -> Decoded<BackupSettings> {
    Ok(BackupSettings {
        all_topics: get_flag(reader)?,
        interval: get_duration(reader)?,
        retention: get_duration(reader)?,
    })
}

fn get_by_broker<T>(
    reader: &mut Reader<'_>,
    get: fn(&mut Reader<'_>) -> Decoded<T>,
) -> Decoded<BTreeMap<NodeId, T>> {
    let count = reader.count(usize::MAX, size_of::<u32>())?;
    let mut values = BTreeMap::new();

    for _ in 0..count {
        let node = NodeId(reader.u32()?);
        if values
            .last_key_value()
            .is_some_and(|(last, _)| *last >= node)
        {
            return Err(PayloadError::Order { what: "brokers" });
        }

        values.insert(node, get(reader)?);
    }

    Ok(values)
}

fn get_optional<T>(
    reader: &mut Reader<'_>,
    get: fn(&mut Reader<'_>) -> Decoded<T>,
) -> Decoded<Option<T>> {
    get_flag(reader)?.then(|| get(reader)).transpose()
}

fn get_duration(reader: &mut Reader<'_>) -> Decoded<Duration> {
    Ok(Duration::from_millis(reader.u64()?))
}

const HAS_RESTORE_TIME: u8 = 1;
const HAS_LAST_ID: u8 = 2;
