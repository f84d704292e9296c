//! Encodes the responses that have a field which the `kafka-protocol` crate's type lacks.

use super::base_version;
use crate::messages::{self, EncodeError, Response};
use crate::wire::{Encoding, FrameWriter};
use bytes::{BufMut, Bytes};
use kafka_protocol::messages as m;
use uuid::Uuid;

/// A response whose newest version adds a field to each element of its outermost list.
pub trait ExtendedResponse: Response {
    /// The type of the added field.
    type Added;

    /// Encodes the frame of the newest version. Elements beyond the end of `added` get the field's default.
    fn encode_extended(&self, correlation_id: i32, added: &[Self::Added]) -> Bytes;
}

/// Encodes a response frame in any served version.
///
/// # Errors
/// Fails like [`messages::encode`].
pub fn encode<A: ExtendedResponse>(
    version: i16,
    correlation_id: i32,
    response: &A,
    added: &[A::Added],
) -> Result<Bytes, EncodeError> {
    if version <= base_version(A::API, version) {
        return messages::encode(version, correlation_id, response);
    }

    Ok(response.encode_extended(correlation_id, added))
}

impl ExtendedResponse for m::TxnOffsetCommitResponse {
    /// The topic's id, which replaces its name.
    type Added = Uuid;

    fn encode_extended(&self, correlation_id: i32, ids: &[Uuid]) -> Bytes {
        let mut ids = ids.iter().copied();

        frame(correlation_id, self.throttle_time_ms, |output| {
            list(output, &self.topics, |output, topic| {
                output.uuid(ids.next().unwrap_or_default());
                list(output, &topic.partitions, |output, partition| {
                    output.i32(partition.partition_index);
                    output.i16(partition.error_code);
                });
            });
        })
    }
}

impl ExtendedResponse for m::DeleteGroupsResponse {
    /// The error message.
    type Added = Option<String>;

    fn encode_extended(&self, correlation_id: i32, causes: &[Option<String>]) -> Bytes {
        let mut causes = causes.iter().map(Option::as_deref);

        frame(correlation_id, self.throttle_time_ms, |output| {
            list(output, &self.results, |output, result| {
                output.text(&result.group_id);
                output.i16(result.error_code);
                output.optional_text(causes.next().flatten());
            });
        })
    }
}

impl ExtendedResponse for m::DescribeLogDirsResponse {
    /// Whether the directory is cordoned (KIP-1066).
    type Added = bool;

    fn encode_extended(&self, correlation_id: i32, cordons: &[bool]) -> Bytes {
        let mut cordons = cordons.iter().copied().map(u8::from);

        frame(correlation_id, self.throttle_time_ms, |output| {
            output.i16(self.error_code);
            list(output, &self.results, |output, directory| {
                output.i16(directory.error_code);
                output.text(&directory.log_dir);
                list(output, &directory.topics, directory_topic);
                output.i64(directory.total_bytes);
                output.i64(directory.usable_bytes);
                output.buffer().put_u8(cordons.next().unwrap_or_default());
            });
        })
    }
}

fn directory_topic(
    output: &mut FrameWriter,
    topic: &m::describe_log_dirs_response::DescribeLogDirsTopic,
) {
    output.text(&topic.name);
    list(output, &topic.partitions, |output, partition| {
        output.i32(partition.partition_index);
        output.i64(partition.partition_size);
        output.i64(partition.offset_lag);
        output.buffer().put_u8(partition.is_future_key.into());
    });
}

fn frame(correlation_id: i32, throttle_ms: i32, fields: impl FnOnce(&mut FrameWriter)) -> Bytes {
    let mut output = FrameWriter::frame(Encoding::Flexible, 0);
    output.i32(correlation_id);
    output.no_tags();

    output.i32(throttle_ms);
    fields(&mut output);
    output.no_tags();
    output.finish(0)
}

/// Writes an array of structures.
pub(crate) fn list<T>(
    output: &mut FrameWriter,
    structures: &[T],
    mut fields: impl FnMut(&mut FrameWriter, &T),
) {
    output.size(Some(structures.len()));
    for structure in structures {
        fields(output, structure);
        output.no_tags();
    }
}
