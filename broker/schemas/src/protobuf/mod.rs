//! Protobuf's schemas: one `.proto` file each, with those that it imports.
//!
//! In reading order: [`graph`] (the messages of a file), `reading` (how a text becomes one), `bounds` (what is too much), `difference` (what a reader of one cannot read
//! that another wrote), `order` and `tokens` (when two texts are one schema), `printing` (a file whose text is not there).

mod bounds;
mod difference;
pub mod graph;
mod known;
mod order;
mod outline;
mod printing;
mod reading;
mod tokens;

pub use outline::outline;

pub(crate) use difference::misfits;

use crate::{Reference, SchemaError, framing};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graph::ProtobufGraph;
use prost_reflect::FileDescriptor;

/// A schema that is sound.
#[derive(Clone, Debug)]
pub struct ProtobufSchema {
    /// The same for all texts that differ only in white space, comments, and the order of what has none: imports, options, fields.
    pub normal_form: String,
    pub graph: ProtobufGraph,
    /// As protoc describes it: an encoded `google.protobuf.FileDescriptorProto`.
    pub descriptor: Vec<u8>,
}

impl ProtobufSchema {
    /// The descriptor in base64, as some clients send and expect it.
    #[must_use]
    pub fn described(&self) -> String {
        STANDARD.encode(&self.descriptor)
    }
}

/// Reads a schema: a text, or a file descriptor in base64, which some clients send in its place.
pub(crate) fn parse(text: &str, references: &[Reference<'_>]) -> Result<ProtobufSchema, SchemaError> {
    let file = reading::read(text, references)?;
    let normal_form = match reading::described(text) {
        Some(_) => order::ordered(&printing::text(file.file_descriptor_proto())),
        None => order::ordered(text),
    };
    Ok(ProtobufSchema { normal_form, graph: ProtobufGraph::new(&file), descriptor: file.encode_to_vec() })
}

/// Reads a schema, for whoever writes and reads messages by it.
///
/// # Errors
/// Says what of it is no schema.
pub fn file(text: &str, references: &[Reference<'_>]) -> Result<FileDescriptor, SchemaError> {
    reading::read(text, references)
}

/// The full name of a message, by its place in the file, then in that message, and so on; nothing for a place: the first one.
pub(crate) fn message_name(
    text: &str,
    references: &[Reference<'_>],
    place: &[usize],
) -> Result<Option<String>, SchemaError> {
    Ok(framing::message_at(&file(text, references)?, place).map(|found| found.full_name().to_owned()))
}

/// The text of a schema, whichever way it was sent.
#[must_use]
pub fn text(schema: &str) -> String {
    use prost_reflect::prost::Message;
    let described = reading::described(schema);
    let described = described
        .and_then(|bytes| prost_reflect::prost_types::FileDescriptorProto::decode(bytes.as_slice()).ok());
    described.map_or_else(|| schema.to_owned(), |file| printing::text(&file))
}
