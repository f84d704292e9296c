//! Decodes, encodes, exports and filters records for the CLI and the console. The caller fetches the schemas, and the
//! only I/O is to read the system's time zones. Records, schemas and filters are untrusted, so the work, memory and stack
//! for each are bounded.
//!
//! Suggested reading order: [`Record`], [`decode`], [`Codec`], [`Line`], [`Search`], [`Filter`].
#![forbid(unsafe_code)]

mod avro_reader;
mod avro_writer;
mod codec;
mod decimal;
mod fields;
mod filter;
mod format;
mod internal;
mod json;
mod limits;
mod line;
mod marks;
mod protobuf_cost;
mod protobuf_reader;
mod protobuf_types;
mod protobuf_writer;
mod record;
mod search;
mod template;
#[cfg(test)]
mod tests;
mod time;

pub use codec::{Codec, Codecs, schema_id};
pub use fields::{Field, FieldKind};
pub use filter::Filter;
pub use format::{Decoded, Format, decode};
pub use line::Line;
pub use raftline_schemas::{Language, Reference};
pub use record::{DecodedRecord, Record};
pub use search::Search;
pub use time::{TimeError, TimeType, parse_date, parse_zone, rfc3339};

/// The reason why something cannot be decoded, encoded or matched.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    #[error("the value is not valid JSON ({0})")]
    NotJson(serde_json::Error),
    /// A fault in the schema itself, which no record can avoid.
    #[error("the schema is invalid or unsupported: {0}")]
    Schema(String),
    /// The input does not fit the schema or format.
    #[error("{0}")]
    Mismatch(String),
    /// The stored bytes do not fit the schema or format.
    #[error("{0}")]
    Undecodable(String),
    /// The Protobuf message type is unknown, or must be chosen.
    #[error("{0}")]
    Message(String),
    /// A line of JSON does not describe a record.
    #[error("{0}")]
    Line(String),
    /// A filter or a search text is invalid.
    #[error("{0}")]
    Filter(String),
    #[error("the record needs more work than the limit allows")]
    OverBudget,
}
