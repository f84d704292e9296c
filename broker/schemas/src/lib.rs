//! The schemas of records: what is a sound one, and whether what was written by one can be read by another. Functions over text;
//! nothing here opens a file or a connection, whatever a schema asks for.
//!
//! In reading order: this file (a schema of any language), [`avro`], [`json`], [`protobuf`], `comparison` (what comparing has in common),
//! [`framing`] (what stands in front of a record), [`record_name`], [`limits`].
#![forbid(unsafe_code)]

pub mod avro;
mod comparison;
pub mod framing;
pub mod json;
mod json_text;
pub mod limits;
pub mod protobuf;
mod record_name;

pub use comparison::{Misfit, TooComplex};
pub use record_name::record_name;

use avro::AvroSchema;
use json::JsonSchema;
use limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use protobuf::ProtobufSchema;

/// What schemas are written in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Language {
    Avro,
    Json,
    Protobuf,
}

impl Language {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// As Confluent's registry calls it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// The language of this name, in capitals or not.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|language| language.name().eq_ignore_ascii_case(name))
    }
}

/// A schema that another one names.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// As the other calls it: of Protobuf's the name of the file, of JSON's the URI. Of Avro's it is not looked at: types have names.
    pub name: &'a str,
    pub text: &'a str,
}

/// Why a text is no schema.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("the schema has {bytes} bytes; the limit is {SCHEMA_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error("the schema references {count} schemas; the limit is {REFERENCES_MAX}")]
    TooManyReferences { count: usize },
    #[error("the schema is not valid JSON: {0}")]
    NotJson(#[source] serde_json::Error),
    /// What is wrong, and where.
    #[error("{0}")]
    Invalid(String),
    #[error("the schema names `{0}`, which neither it nor a schema that it refers to defines")]
    Unknown(String),
}

/// How much of a schema is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validation {
    /// The checks for a new schema.
    Strict,
    /// Only the checks that every registry applies. Used for schemas that are imported or already stored.
    Lenient,
}

/// A schema that passed its checks.
#[derive(Clone, Debug)]
pub enum ParsedSchema {
    Avro(AvroSchema),
    Json(JsonSchema),
    Protobuf(ProtobufSchema),
    /// The syntax is valid but the types cannot be resolved, so the schema cannot be compared. Only a lenient parse returns this.
    Unresolved {
        language: Language,
        normal_form: String,
    },
}

/// Reads a schema, with all that it refers to, and what those refer to: each before those that name it.
///
/// # Errors
/// Says what of it is no schema.
pub fn parse(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
) -> Result<ParsedSchema, SchemaError> {
    parse_with(language, text, references, Validation::Strict)
}

/// Parses like [`parse`], with a choice of checks. References are always read leniently.
///
/// # Errors
/// The schema fails a check.
pub fn parse_with(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<ParsedSchema, SchemaError> {
    if references.len() > REFERENCES_MAX {
        return Err(SchemaError::TooManyReferences { count: references.len() });
    }
    Ok(match language {
        Language::Avro => ParsedSchema::Avro(avro::parse(text, references, validation)?),
        Language::Json => json::parse(text, references, validation)?,
        Language::Protobuf => protobuf::parse(text, references, validation)?,
    })
}

/// Returns a text that is equal for two schemas that mean the same, however their authors or serialisers spell them.
///
/// It is for comparing in memory and may change between releases. Stored digests use [`ParsedSchema::normal_form`], which must not.
/// An Avro schema's form includes the types that it uses from its references.
///
/// # Errors
/// The schema cannot be parsed or resolved.
pub fn canonical_form(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
) -> Result<String, SchemaError> {
    match language {
        Language::Avro => avro::written_out(text, references),
        Language::Json => Ok(json_text::sorted(&json_text::read(text)?)),
        Language::Protobuf => protobuf::canonical_form(text, references),
    }
}

fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// The text of a sound schema as it is kept and told: the writer's own, without what says nothing.
#[must_use]
pub fn kept_text(language: Language, text: &str) -> String {
    match language {
        Language::Avro | Language::Json => json_text::compact(text),
        Language::Protobuf => protobuf::text(text),
    }
}

impl ParsedSchema {
    #[must_use]
    pub const fn language(&self) -> Language {
        match self {
            Self::Avro(_) => Language::Avro,
            Self::Json(_) => Language::Json,
            Self::Protobuf(_) => Language::Protobuf,
            Self::Unresolved { language, .. } => *language,
        }
    }

    /// Returns the `.proto` text, with its custom options, of a schema that was sent as a descriptor.
    #[must_use]
    pub fn printed(&self) -> Option<&str> {
        match self {
            Self::Protobuf(schema) => schema.printed.as_deref(),
            Self::Avro(_) | Self::Json(_) | Self::Unresolved { .. } => None,
        }
    }

    /// The same for all texts that say the same.
    #[must_use]
    pub fn normal_form(&self) -> &str {
        match self {
            Self::Avro(schema) => &schema.normal_form,
            Self::Json(schema) => &schema.normal_form,
            Self::Protobuf(schema) => &schema.normal_form,
            Self::Unresolved { normal_form, .. } => normal_form,
        }
    }

    /// What a reader with this schema cannot read of what was written by another one. Nothing: it reads everything.
    ///
    /// # Errors
    /// [`TooComplex`].
    pub fn misfits(&self, writer: &Self) -> Result<Vec<Misfit>, TooComplex> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => avro::misfits(reader, writer),
            (Self::Json(reader), Self::Json(writer)) => json::misfits(reader, writer),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => protobuf::misfits(reader, writer),
            _ if self.language() == writer.language() => {
                let about = "one of the schemas was stored without validation and cannot be compared; set the subject's compatibility to NONE to register this version";
                Ok(vec![Misfit { code: "UNRESOLVED_SCHEMA", path: "/".to_owned(), about: about.to_owned() }])
            }
            _ => {
                let about =
                    format!("{} is written, {} is read", writer.language().name(), self.language().name());
                Ok(vec![Misfit { code: "SCHEMA_TYPE_CHANGED", path: "/".to_owned(), about }])
            }
        }
    }
}
