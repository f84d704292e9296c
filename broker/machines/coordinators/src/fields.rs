//! Readers and writers for the Kafka field types that the coordinators' records consist of.

use alloc::borrow::ToOwned;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use raftline_machines::machine::LoadError;
use raftline_proto::cursor::{CursorError, Reader, Writer};

pub(crate) type Read<T> = Result<T, RecordError>;

pub(crate) fn int16(reader: &mut Reader<'_>) -> Read<i16> {
    Ok(reader.array().map(i16::from_be_bytes)?)
}

pub(crate) fn int32(reader: &mut Reader<'_>) -> Read<i32> {
    Ok(reader.array().map(i32::from_be_bytes)?)
}

pub(crate) fn int64(reader: &mut Reader<'_>) -> Read<i64> {
    Ok(reader.array().map(i64::from_be_bytes)?)
}

pub(crate) fn uuid(reader: &mut Reader<'_>) -> Read<u128> {
    Ok(reader.array().map(u128::from_be_bytes)?)
}

/// Reads a duration in milliseconds, which must not be negative.
pub(crate) fn millis(reader: &mut Reader<'_>) -> Read<u32> {
    let found = int32(reader)?;
    u32::try_from(found).map_err(|_| RecordError::Number { found })
}

/// Reads an unsigned varint. The reader supports only signed varints, so this undoes their zigzag decoding.
fn unsigned(reader: &mut Reader<'_>) -> Read<u32> {
    let signed = reader.varint()?;
    Ok(((signed << 1) ^ (signed >> 31)).cast_unsigned())
}

pub(crate) fn text(reader: &mut Reader<'_>) -> Read<String> {
    borrowed_text(reader).map(String::from)
}

pub(crate) fn borrowed_text<'a>(reader: &mut Reader<'a>) -> Read<&'a str> {
    let size = i32::from(int16(reader)?);
    text_of(reader, size)
}

pub(crate) fn optional_text(reader: &mut Reader<'_>) -> Read<Option<String>> {
    match i32::from(int16(reader)?) {
        -1 => Ok(None),
        size => text_of(reader, size).map(|text| Some(text.into())),
    }
}

pub(crate) fn byte_string(reader: &mut Reader<'_>, max: usize) -> Read<Vec<u8>> {
    let size = int32(reader)?;
    Ok(counted(reader, size, max, 1)
        .and_then(|size| Ok(reader.bytes(size)?))?
        .to_owned())
}

pub(crate) fn list<T>(
    reader: &mut Reader<'_>,
    max: usize,
    item_bytes_min: usize,
    read: impl FnMut(&mut Reader<'_>) -> Read<T>,
) -> Read<Vec<T>> {
    let count = int32(reader)?;
    items(reader, count, max, item_bytes_min, read)
}

pub(crate) fn compact_text(reader: &mut Reader<'_>) -> Read<String> {
    let size = compact_size(reader)?;
    text_of(reader, size).map(String::from)
}

pub(crate) fn optional_compact_text(reader: &mut Reader<'_>) -> Read<Option<String>> {
    match compact_size(reader)? {
        -1 => Ok(None),
        size => text_of(reader, size).map(|text| Some(text.into())),
    }
}

pub(crate) fn compact_bytes(reader: &mut Reader<'_>, max: usize) -> Read<Vec<u8>> {
    let size = compact_size(reader)?;
    Ok(counted(reader, size, max, 1)
        .and_then(|size| Ok(reader.bytes(size)?))?
        .to_owned())
}

pub(crate) fn compact_list<T>(
    reader: &mut Reader<'_>,
    max: usize,
    item_bytes_min: usize,
    read: impl FnMut(&mut Reader<'_>) -> Read<T>,
) -> Read<Vec<T>> {
    let count = compact_size(reader)?;
    items(reader, count, max, item_bytes_min, read)
}

/// Reads the tagged fields at the end of a structure. The callback `known` must either read a field completely, or
/// return `false` to skip it.
pub(crate) fn tagged_fields<'a>(
    reader: &mut Reader<'a>,
    mut known: impl FnMut(u32, &mut Reader<'a>) -> Read<bool>,
) -> Read<()> {
    // Each field consumes at least two bytes, so the input size bounds this loop.
    for _ in 0..unsigned(reader)? {
        let tag = unsigned(reader)?;
        let size = unsigned(reader)?;
        let size = usize::try_from(size).unwrap_or(usize::MAX);
        let mut field = Reader::new(reader.bytes(size)?);
        if known(tag, &mut field)? {
            field.finish()?;
        }
    }

    Ok(())
}

/// Skips the tagged fields of a structure that has no known tags.
pub(crate) fn no_tagged_fields(reader: &mut Reader<'_>) -> Read<()> {
    tagged_fields(reader, |_, _| Ok(false))
}

/// Reads a size in Kafka's compact encoding, which stores the size plus one. Returns -1 for null.
fn compact_size(reader: &mut Reader<'_>) -> Read<i32> {
    let raw = unsigned(reader)?;
    Ok(raw.wrapping_sub(1).cast_signed())
}

fn text_of<'a>(reader: &mut Reader<'a>, size: i32) -> Read<&'a str> {
    let size = counted(reader, size, TEXT_BYTES_MAX, 1)?;
    let bytes = reader.bytes(size)?;
    Ok(core::str::from_utf8(bytes).map_err(|_| CursorError::Text)?)
}

fn items<T>(
    reader: &mut Reader<'_>,
    count: i32,
    max: usize,
    item_bytes_min: usize,
    mut read: impl FnMut(&mut Reader<'_>) -> Read<T>,
) -> Read<Vec<T>> {
    let count = counted(reader, count, max, item_bytes_min)?;
    let mut items = Vec::with_capacity(count);
    for _ in 0..count {
        items.push(read(reader)?);
    }
    Ok(items)
}

/// Checks an element count against `max` and against the remaining bytes, so that the caller can safely allocate that
/// many elements.
fn counted(reader: &Reader<'_>, found: i32, max: usize, item_bytes_min: usize) -> Read<usize> {
    let count = usize::try_from(found).map_err(|_| RecordError::Number { found })?;
    if count > max {
        return Err(CursorError::Count {
            found: count as u64,
            max: max as u64,
        }
        .into());
    }

    let needed = count.saturating_mul(item_bytes_min) as u64;
    let available = reader.remaining() as u64;
    if needed > available {
        return Err(CursorError::Truncated { needed, available }.into());
    }

    Ok(count)
}

pub(crate) fn put_int16(writer: &mut Writer, value: i16) {
    writer.bytes(&value.to_be_bytes());
}

pub(crate) fn put_int32(writer: &mut Writer, value: i32) {
    writer.bytes(&value.to_be_bytes());
}

pub(crate) fn put_int64(writer: &mut Writer, value: i64) {
    writer.bytes(&value.to_be_bytes());
}

pub(crate) fn put_uuid(writer: &mut Writer, value: u128) {
    writer.bytes(&value.to_be_bytes());
}

/// Writes a duration in milliseconds. Clients send durations as `i32`, so it always fits.
pub(crate) fn put_millis(writer: &mut Writer, value: u32) {
    put_int32(writer, i32::try_from(value).unwrap_or(i32::MAX));
}

fn put_unsigned(writer: &mut Writer, value: u32) {
    writer.varint((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
}

pub(crate) fn put_text(writer: &mut Writer, text: &str) {
    put_int16(
        writer,
        i16::try_from(text.len()).expect("request validation limits string lengths"),
    );
    writer.bytes(text.as_bytes());
}

pub(crate) fn put_optional_text(writer: &mut Writer, text: Option<&String>) {
    match text {
        Some(text) => put_text(writer, text),
        None => put_int16(writer, -1),
    }
}

pub(crate) fn put_bytes(writer: &mut Writer, bytes: &[u8]) {
    put_count(writer, bytes.len());
    writer.bytes(bytes);
}

pub(crate) fn put_count(writer: &mut Writer, count: usize) {
    put_int32(
        writer,
        i32::try_from(count).expect("request validation limits list lengths"),
    );
}

pub(crate) fn put_compact_text(writer: &mut Writer, text: &str) {
    put_compact_bytes(writer, text.as_bytes());
}

pub(crate) fn put_optional_compact_text(writer: &mut Writer, text: Option<&String>) {
    match text {
        Some(text) => put_compact_text(writer, text),
        None => put_unsigned(writer, 0),
    }
}

pub(crate) fn put_compact_bytes(writer: &mut Writer, bytes: &[u8]) {
    put_compact_count(writer, bytes.len());
    writer.bytes(bytes);
}

pub(crate) fn put_compact_count(writer: &mut Writer, count: usize) {
    put_unsigned(
        writer,
        u32::try_from(count + 1).expect("request validation limits list lengths"),
    );
}

/// Writes a structure's tagged fields, which must be sorted by tag.
pub(crate) fn put_tagged_fields(writer: &mut Writer, fields: &[(u32, Writer)]) {
    put_unsigned(writer, u32::try_from(fields.len()).expect("a few"));
    for (tag, field) in fields {
        put_unsigned(writer, *tag);
        put_unsigned(
            writer,
            u32::try_from(field.len()).expect("request validation limits list lengths"),
        );
        writer.bytes(&field.clone().into_bytes());
    }
}

/// The longest string that an `i16` size can describe.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// The tag of Raftline's own tagged fields, far above the tags that Kafka assigns.
pub const OWN_TAG: u32 = 10_000;

/// The reason why a record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The record is truncated, has trailing bytes, or exceeds a limit.
    Malformed(CursorError),
    /// A record type that this release does not know.
    Kind {
        /// The type number at the start of the key.
        found: i16,
    },
    /// A value version that this release does not know.
    Version {
        /// The version at the start of the value.
        found: i16,
    },
    /// A discriminant byte has an unknown value.
    Tag { found: u8 },
    /// A number or a required size is out of range.
    Number { found: i32 },
    /// A topic has an id but no name, so Raftline did not write the record.
    NoTopicName {
        /// The id of the unnamed topic.
        id: u128,
    },
}

impl From<CursorError> for RecordError {
    fn from(error: CursorError) -> Self {
        Self::Malformed(error)
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(error) => write!(formatter, "{error}"),
            Self::Kind { found } => write!(formatter, "unknown kind {found}"),
            Self::Version { found } => write!(formatter, "unknown version {found}"),
            Self::Tag { found } => write!(formatter, "unknown tag {found}"),
            Self::Number { found } => write!(formatter, "out-of-range number {found}"),
            Self::NoTopicName { id } => write!(formatter, "topic id {id:032x} has no topic name"),
        }
    }
}

impl From<RecordError> for LoadError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Kind { .. } | RecordError::Version { .. } => Self::newer_format(error),
            RecordError::Malformed(_)
            | RecordError::Tag { .. }
            | RecordError::Number { .. }
            | RecordError::NoTopicName { .. } => Self::unreadable(error),
        }
    }
}

impl core::error::Error for RecordError {}
