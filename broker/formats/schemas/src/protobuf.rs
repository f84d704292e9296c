//! Protobuf schemas: one `.proto` file each, with the files that it imports.
//!
//! A file is parsed (`source`, `dialects`, `bounds`), its names are resolved (`structure`, `linker`, `built_in`) and its options are
//! interpreted (`description`, `options`). [`graph`] and `difference` check compatibility. `order` and `canonical` decide when two
//! texts are one schema. `printer` writes the text of a file that was sent as a descriptor.

mod bounds;
mod built_in;
mod canonical;
mod description;
mod dialects;
mod difference;
mod elements;
pub mod graph;
mod linker;
mod options;
mod order;
mod outline;
mod printer;
mod source;
mod structure;
mod tokens;

pub use outline::outline;

pub(crate) use difference::incompatibilities;

use crate::limits::STACK_BYTES;
use crate::{
    Language, ParsedSchema, Reference, SchemaError, Validation, framing, without_byte_order_mark,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use description::Description;
use graph::ProtobufGraph;
use prost_reflect::FileDescriptor;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use source::{SourceFile, decode_base64};

/// A valid Protobuf schema.
#[derive(Clone, Debug)]
pub struct ProtobufSchema {
    /// A text that is equal for all files that differ only in white space, comments, and the order of imports, options
    /// and fields.
    pub normal_form: String,
    pub graph: ProtobufGraph,
    /// The encoded `google.protobuf.FileDescriptorProto`, as protoc would produce it.
    pub descriptor: Vec<u8>,
    /// The file's text, if it was sent as a descriptor.
    pub(crate) printed: Option<String>,
}

impl ProtobufSchema {
    /// Returns the descriptor in base64, as some clients send and expect it.
    #[must_use]
    pub fn descriptor_base64(&self) -> String {
        STANDARD.encode(&self.descriptor)
    }
}

/// Parses a `.proto` text, or a file descriptor in base64, which some clients send instead.
pub(crate) fn parse(
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<ParsedSchema, SchemaError> {
    stacker::grow(STACK_BYTES, || {
        let source = SourceFile::parse(&linker::own_name(references), text)?;
        let is_descriptor = decode_base64(text).is_some();
        let file = match linker::resolve(&source, references, validation) {
            Ok(file) => file,
            // Other registries check only the syntax of a file, unless they normalise it.
            Err(_) if validation == Validation::Lenient && !is_descriptor => {
                let normal_form = order::ordered(without_byte_order_mark(text));
                return Ok(ParsedSchema::Unresolved {
                    language: Language::Protobuf,
                    normal_form,
                });
            }
            Err(error) => return Err(error),
        };
        let Description { encoded, printable } = Description::new(&source, &file)?;

        // The blank line distinguishes this text from one printed without custom options; see
        // `is_printed_without_options`.
        let printed = is_descriptor
            .then(|| printer::text(&printable, source.edition()).replacen('\n', "\n\n", 1));
        let normal_form =
            order::ordered(printed.as_deref().unwrap_or(without_byte_order_mark(text)));
        let graph = ProtobufGraph::new(&file);

        Ok(ParsedSchema::Protobuf(ProtobufSchema {
            normal_form,
            graph,
            descriptor: encoded,
            printed,
        }))
    })
}

pub(crate) fn canonical_form(
    text: &str,
    references: &[Reference<'_>],
) -> Result<String, SchemaError> {
    stacker::grow(STACK_BYTES, || {
        let source = SourceFile::parse(&linker::own_name(references), text)?;
        let file = linker::resolve(&source, references, Validation::Lenient)?;
        Ok(canonical::canonical_form(
            Description::new(&source, &file)?.printable,
            source.edition(),
        ))
    })
}

/// Resolves a stored schema for encoding and decoding records. The result has only the options that affect the encoding.
///
/// # Errors
/// The schema is invalid or an import is missing.
pub fn file(text: &str, references: &[Reference<'_>]) -> Result<FileDescriptor, SchemaError> {
    stacker::grow(STACK_BYTES, || {
        let source = SourceFile::parse(&linker::own_name(references), text)?;
        // A lenient read drops default values, so it comes second.
        linker::resolve(&source, references, Validation::Strict)
            .or_else(|_| linker::resolve(&source, references, Validation::Lenient))
    })
}

/// Returns the full name of the message that a list of indexes selects: first an index among the file's messages, then
/// among that message's nested ones, and so on. An empty list selects the first message.
pub(crate) fn message_name(
    text: &str,
    references: &[Reference<'_>],
    place: &[usize],
) -> Result<Option<String>, SchemaError> {
    Ok(framing::message_at(&file(text, references)?, place)
        .map(|found| found.full_name().to_owned()))
}

/// Returns a schema as `.proto` text. A descriptor is printed without its custom options, because interpreting those
/// requires the imported files.
#[must_use]
pub fn text(schema: &str) -> String {
    printed_without_options(schema).unwrap_or_else(|| without_byte_order_mark(schema).to_owned())
}

/// Returns a predicate that recognises the text which Raftline 0.1 would have stored for the descriptor `sent`. Returns
/// `None` if `sent` is not a descriptor.
///
/// That release dropped custom options from the text. A serialiser that registered such a schema must still be able to
/// look it up.
pub fn is_printed_without_options(sent: &str) -> Option<impl Fn(&str) -> bool + use<>> {
    let printed = printed_without_options(sent)?;
    let normal_form = order::ordered(&printed);
    Some(move |stored: &str| stored == printed || stored == normal_form)
}

fn printed_without_options(schema: &str) -> Option<String> {
    let file = FileDescriptorProto::decode(decode_base64(schema)?.as_slice()).ok()?;
    Some(printer::text(&file, None))
}
