//! The messages of share groups that are encoded by hand, because the `kafka-protocol` crate lacks their latest
//! versions: ShareFetch, ShareAcknowledge and DescribeShareGroupOffsets.
//!
//! Version 2 of the first two adds lock renewal (KIP-1222) and the strict record limit (KIP-1206).

pub mod offsets;
mod response;

pub use response::{AcquiredRecords, ShareError, SharePartitionResponse, ShareResponse};

use crate::api::Api;
use crate::limits::{REQUEST_ELEMENTS_MAX, SHARE_ACKNOWLEDGEMENTS_MAX};
use crate::wire::{Encoding, Input, WireError};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

/// A decoded ShareFetch or ShareAcknowledge request. The decoder does not validate its numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareRequest {
    /// The group's id. Empty if the client sent null.
    pub group_id: StrBytes,
    /// The member's id. Empty if the client sent null.
    pub member_id: StrBytes,
    /// The number of the request within its share session. 0 opens the session, and -1 closes it.
    pub session_epoch: i32,
    /// The limits of a ShareFetch. All 0 in a ShareAcknowledge.
    pub wait_ms_max: i32,
    pub bytes_max: i32,
    pub records_max: i32,
    /// Whether `records_max` applies even within a batch.
    pub is_strict: bool,
    /// Whether the request renews locks. Such a request fetches nothing.
    pub is_renewal: bool,
    /// The partitions to acknowledge. A ShareFetch also adds them to its session.
    pub partitions: Vec<SharePartition>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<(Uuid, i32)>,
}

/// A partition that a request names, with the acknowledgements for it, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharePartition {
    pub topic_id: Uuid,
    pub index: i32,
    pub acknowledgements: Vec<AcknowledgementBatch>,
}

/// The acknowledgements of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    pub first_offset: i64,
    pub last_offset: i64,
    /// One type for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub types: Bytes,
}

impl ShareRequest {
    /// Decodes the body of a ShareFetch or ShareAcknowledge request of a served version.
    ///
    /// # Errors
    /// [`WireError`] if the body is malformed. The caller must close the connection.
    pub fn decode(api: Api, version: i16, body: &Bytes) -> Result<Self, WireError> {
        let input = &mut Input::new(body, Encoding::Flexible, SHARE_ACKNOWLEDGEMENTS_MAX);
        let mut request = Self {
            group_id: input.optional_text()?.unwrap_or_default(),
            member_id: input.optional_text()?.unwrap_or_default(),
            session_epoch: input.i32()?,
            ..Self::default()
        };

        if api == Api::ShareFetch {
            request.wait_ms_max = input.i32()?;
            let _bytes_min = input.i32()?;
            (request.bytes_max, request.records_max) = (input.i32()?, input.i32()?);
            let _batch_size = input.i32()?;
            request.is_strict = version >= RENEWAL_FROM && input.i8()? == RECORD_LIMIT_MODE;
        }

        request.is_renewal = version >= RENEWAL_FROM && input.i8()? != 0;
        for_each_partition(input, |input, topic_id, index| {
            let acknowledgements = (0..input.count(BATCH_BYTES_MIN)?)
                .map(|_| decode_batch(input))
                .collect::<Result<_, _>>()?;
            request.partitions.push(SharePartition {
                topic_id,
                index,
                acknowledgements,
            });
            input.skip_tags()
        })?;

        if api == Api::ShareFetch {
            for_each_partition(input, |_, topic_id, index| {
                request.forgotten.push((topic_id, index));
                Ok(())
            })?;
        }

        input.skip_tags()?;
        input.finish()?;
        Ok(request)
    }
}

/// Reads an array of topics, and calls `visit` after each partition's index.
fn for_each_partition<'a>(
    input: &mut Input<'a>,
    mut visit: impl FnMut(&mut Input<'a>, Uuid, i32) -> Result<(), WireError>,
) -> Result<(), WireError> {
    let mut total = 0;
    for _ in 0..input.count(size_of::<Uuid>())? {
        let topic_id = input.uuid()?;
        let count = input.count(size_of::<i32>())?;
        total += count;

        if total > REQUEST_ELEMENTS_MAX {
            return Err(WireError::TooMany {
                found: total as u64,
                max: REQUEST_ELEMENTS_MAX as u64,
            });
        }

        for _ in 0..count {
            let index = input.i32()?;
            visit(input, topic_id, index)?;
        }
        input.skip_tags()?;
    }

    Ok(())
}

fn decode_batch(input: &mut Input<'_>) -> Result<AcknowledgementBatch, WireError> {
    let first_offset = input.i64()?;
    let last_offset = input.i64()?;
    let types = input
        .optional_bytes()?
        .ok_or(WireError::Size { found: -1 })?;

    input.skip_tags()?;
    Ok(AcknowledgementBatch {
        first_offset,
        last_offset,
        types,
    })
}

/// The first version with lock renewal.
pub const RENEWAL_FROM: i16 = 2;
const RECORD_LIMIT_MODE: i8 = 1;
/// The smallest encoded size of an [`AcknowledgementBatch`].
const BATCH_BYTES_MIN: usize = 2 * size_of::<i64>() + 2;
