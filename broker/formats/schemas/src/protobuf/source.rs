//! Parses one file, sent as text or as a descriptor in base64. Names are not resolved yet.

use super::bounds::{SentAs, check_file, check_nesting};
use super::built_in;
use super::dialects::{TYPE_NAMED_MAP, rewrite};
use super::elements::{file_type, present, string, walk};
use crate::limits::SCHEMA_BYTES_MAX;
use crate::{SchemaError, without_byte_order_mark};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::{DecodeError, Message, decode_length_delimiter};
use prost_reflect::prost_types::{FileDescriptorProto, SourceCodeInfo};
use prost_reflect::{DynamicMessage, UnknownField, Value};

/// The supported editions and their numbers in a descriptor.
const EDITIONS: [(&str, i32); 3] = [("2023", 1000), ("2024", 1001), ("2026", 1002)];

/// The number of the field `option_dependency` in a `FileDescriptorProto`.
const OPTION_DEPENDENCY: u32 = 15;

/// A file whose syntax is valid.
pub(super) struct SourceFile {
    /// The file as a `FileDescriptorProto`, with all of its options.
    pub(super) file: DynamicMessage,
    /// Lines and columns of the elements, if the file was sent as text.
    pub(super) positions: Option<SourceCodeInfo>,
}

impl SourceFile {
    pub(super) fn parse(name: &str, text: &str) -> Result<Self, SchemaError> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLong { bytes: text.len() });
        }

        let mut parsed = match decode_base64(text) {
            Some(bytes) => Self::decode(&bytes)?,
            None => Self::parse_text(without_byte_order_mark(text))?,
        };
        parsed
            .file
            .set_field_by_name("name", Value::String(name.to_owned()));
        Ok(parsed)
    }

    /// Returns the year of the file's edition; `None` for proto2 and proto3.
    pub(super) fn edition(&self) -> Option<&'static str> {
        let number = present(&self.file, "edition")
            .filter(|_| string(&self.file, "syntax") == "editions")?;
        EDITIONS
            .iter()
            .find(|(_, known)| number.as_enum_number() == Some(*known))
            .map(|(year, _)| *year)
    }

    fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        check_file(&FileDescriptorProto::decode(bytes)?, SentAs::Descriptor)?;
        let mut file = DynamicMessage::decode(file_type(), bytes)?;
        file.clear_field_by_name("source_code_info");

        // `import option` is treated as `import`. Serialisers register no reference for it, so only built-in files are kept.
        let built_in = take_option_imports(&mut file)
            .into_iter()
            .filter(|name| built_in::source(name).is_some());

        if let Some(imports) = file
            .get_field_by_name_mut("dependency")
            .and_then(Value::as_list_mut)
        {
            imports.extend(built_in.map(Value::String));
        }

        let parsed = Self {
            file,
            positions: None,
        };

        // The descriptor library panics on a syntax that it does not know.
        if !["", "proto2", "proto3"].contains(&string(&parsed.file, "syntax").as_str())
            && parsed.edition().is_none()
        {
            return Err(unsupported_edition());
        }

        Ok(parsed)
    }

    fn parse_text(text: &str) -> Result<Self, SchemaError> {
        check_nesting(text)?;
        let rewritten = rewrite(text);
        let mut typed = parse_syntax(&rewritten.source)?;
        check_file(&typed, SentAs::Text)?;

        let positions = typed.source_code_info.take();
        let mut file = DynamicMessage::decode(file_type(), typed.encode_to_vec().as_slice())?;
        if rewritten.source.contains(TYPE_NAMED_MAP) {
            walk(&mut file, &mut |element, _| {
                if string(element, "type_name") == TYPE_NAMED_MAP {
                    element.set_field_by_name("type_name", Value::String("map".to_owned()));
                }
            });
        }

        if let Some(year) = rewritten.edition {
            let (_, number) = EDITIONS
                .iter()
                .find(|(known, _)| *known == year)
                .ok_or_else(unsupported_edition)?;
            file.set_field_by_name("syntax", Value::String("editions".to_owned()));
            file.set_field_by_name("edition", Value::EnumNumber(*number));
        }

        Ok(Self { file, positions })
    }
}

/// Decodes the text if it is a descriptor in base64. No `.proto` file that declares anything is valid base64, because
/// each has white space or punctuation.
pub(super) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let text = without_byte_order_mark(text).trim();
    if text.is_empty() {
        None
    } else {
        STANDARD.decode(text).ok()
    }
}

/// Removes the field `option_dependency` from a file descriptor, and returns its file names. The built-in
/// `descriptor.proto` predates that field, so it appears as an unknown field.
fn take_option_imports(file: &mut DynamicMessage) -> Vec<String> {
    let imports = file
        .take_unknown_fields()
        .filter(|field| field.number() == OPTION_DEPENDENCY);
    let name = |field: UnknownField| {
        let mut encoded = Vec::new();
        field.encode(&mut encoded);
        // The field's key is one byte.
        let mut value = encoded.get(1..)?;
        decode_length_delimiter(&mut value).ok()?;
        String::from_utf8(value.to_vec()).ok()
    };

    imports.filter_map(name).collect()
}

fn unsupported_edition() -> SchemaError {
    let years = EDITIONS.map(|(year, _)| year).join(", ");
    SchemaError::Invalid(format!(
        "the file's syntax or edition is not supported; use proto2, proto3 or one of the editions {years}"
    ))
}

#[cfg(feature = "parsers")]
fn parse_syntax(source: &str) -> Result<FileDescriptorProto, SchemaError> {
    let file = protox::file::File::from_source("", source).map_err(syntax_error)?;
    Ok(file.into())
}

#[cfg(not(feature = "parsers"))]
fn parse_syntax(_: &str) -> Result<FileDescriptorProto, SchemaError> {
    Err(SchemaError::NoParser)
}

#[cfg(feature = "parsers")]
fn syntax_error(error: protox::Error) -> SchemaError {
    // The library exposes the position only in its debug output, which begins with `FILE:LINE:COLUMN: `.
    let debug = format!("{error:?}");
    let mut numbers = debug.split(':').skip(1).map(str::parse::<usize>);
    SchemaError::Invalid(match (numbers.next(), numbers.next()) {
        (Some(Ok(line)), Some(Ok(column))) => format!("line {line}, column {column}: {error}"),
        _ => error.to_string(),
    })
}

impl From<DecodeError> for SchemaError {
    fn from(_: DecodeError) -> Self {
        Self::Invalid(
            "the schema is neither a .proto file nor a valid descriptor. Send the text of the .proto file, \
             or a base64-encoded FileDescriptorProto"
                .to_owned(),
        )
    }
}
