//! Asks where a tiered partition's local log starts. librdkafka does not support that query.

use super::Topic;
use super::librdkafka::{ASK, admin};
use super::wire::{request_header, take};
use anyhow::bail;
use bytes::{Buf as _, BufMut as _};

/// Returns the number of records of the first partition that are in the bucket, but no longer on its leader's disk.
pub fn records_only_in_bucket(topic: &Topic) -> anyhow::Result<i64> {
    let (log_start, _) = admin(topic)?
        .inner()
        .fetch_watermarks(&topic.name, 0, ASK)?;
    let request = list_offsets_request(&topic.name)?;

    // Only the leader answers without an error.
    for port in topic.cluster.ports {
        let mut connection = topic.cluster.connect(port, ASK)?;
        let rest = &mut connection.ask(&request)?;
        take(rest, 11 + topic.name.len())?; // header, throttle time, topics, name
        take(rest, 5)?; // partitions, and this one's number

        if rest.try_get_i16()? == 0 {
            take(rest, 8)?; // timestamp
            return Ok(rest.try_get_i64()? - log_start);
        }
    }

    bail!("no broker returned the local log start of {}", topic.name)
}

/// Encodes a ListOffsets request in version 8, for a topic whose name has under 127 bytes.
fn list_offsets_request(topic: &str) -> anyhow::Result<Vec<u8>> {
    let mut request = request_header(LIST_OFFSETS, 8)?;
    request.put_u8(0); // no tagged fields
    request.put_i32(-1); // no replica
    request.put_i8(0); // read uncommitted
    request.put_u8(2); // one topic
    request.put_i8((topic.len() + 1).try_into()?);
    request.put_slice(topic.as_bytes());
    request.put_u8(2); // one partition
    request.put_i32(0);
    request.put_i32(-1); // no leader epoch
    request.put_i64(EARLIEST_LOCAL);
    request.put_bytes(0, 3); // no tagged fields in the partition, the topic and the request
    Ok(request)
}

const LIST_OFFSETS: i16 = 2;
const EARLIEST_LOCAL: i64 = -4;
