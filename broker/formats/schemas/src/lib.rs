//! Parses and validates Avro, JSON Schema and Protobuf schemas, and checks their compatibility. All functions work on
//! text, and never open a file or a connection, whatever a schema refers to.
//!
//! Suggested reading order: this file (the API for all languages), [`avro`], [`json`], [`protobuf`], `comparison` (the
//! shared algorithm), [`framing`] (the header of a record), [`record_name`], [`limits`].
#![forbid(unsafe_code)]
// Only JSON Schema uses some parts of the shared comparison.
#![cfg_attr(not(feature = "parsers"), allow(dead_code))]

pub mod avro;
mod comparison;
pub mod framing;
#[cfg(feature = "parsers")]
pub mod json;
mod json_text;
pub mod limits;
pub mod protobuf;
mod record_name;
pub mod released_texts;

pub use comparison::{Incompatibility, TooComplex};
pub use record_name::record_name;

use avro::AvroSchema;
use limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use protobuf::ProtobufSchema;

/// Whether this build can parse every schema language.
pub const HAS_PARSERS: bool = cfg!(feature = "parsers");

/// The format of a schema, which Confluent's registry calls its schema type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Language {
    Avro,
    Json,
    Protobuf,
}

impl Language {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// Returns the schema type as Confluent's registry spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// Returns the language with this name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|language| language.name().eq_ignore_ascii_case(name))
    }
}

/// A schema that another schema depends on.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    /// The file name for Protobuf, or the URI for JSON Schema. Avro ignores it, because it resolves types by their
    /// names.
    pub name: &'a str,
    pub text: &'a str,
}

/// The reason why a text is not a valid schema.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("the schema has {bytes} bytes; the limit is {SCHEMA_BYTES_MAX}")]
    TooLong { bytes: usize },
    #[error("the schema references {count} schemas; the limit is {REFERENCES_MAX}")]
    TooManyReferences { count: usize },
    #[error("the schema is not valid JSON: {0}")]
    NotJson(#[source] serde_json::Error),
    /// Any other problem, with its cause and location.
    #[error("{0}")]
    Invalid(String),
    #[error("the schema uses `{0}`, which is not defined in the schema or its references")]
    Unknown(String),
    /// The parser is not part of this build.
    #[error(
        "this broker cannot parse schemas, because it was built without the Cargo feature `schema-registry`. \
         Enable that feature, or use another broker"
    )]
    NoParser,
}

/// The strictness with which a schema is checked.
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
    #[cfg(feature = "parsers")]
    Json(json::JsonSchema),
    Protobuf(ProtobufSchema),
    /// A schema whose syntax is valid but whose types cannot be resolved, so it cannot be compared. Only lenient
    /// parsing returns this.
    Unresolved {
        language: Language,
        normal_form: String,
    },
}

/// Parses and strictly validates a schema. `references` must include indirect references, each before the schemas that
/// use it.
///
/// # Errors
/// Fails if the schema is invalid, too large, or uses an undefined name.
pub fn parse(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
) -> Result<ParsedSchema, SchemaError> {
    parse_with(language, text, references, Validation::Strict)
}

/// Parses a schema like [`parse`], but lets the caller choose strict or lenient validation. References are always
/// validated leniently.
///
/// # Errors
/// Fails if the schema does not pass the chosen validation.
pub fn parse_with(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<ParsedSchema, SchemaError> {
    if references.len() > REFERENCES_MAX {
        return Err(SchemaError::TooManyReferences {
            count: references.len(),
        });
    }
    Ok(match language {
        Language::Avro => ParsedSchema::Avro(avro::parse(text, references, validation)?),
        #[cfg(feature = "parsers")]
        Language::Json => json::parse(text, references, validation)?,
        #[cfg(not(feature = "parsers"))]
        Language::Json => return Err(SchemaError::NoParser),
        Language::Protobuf => protobuf::parse(text, references, validation)?,
    })
}

/// Returns a text that is equal for two schemas that mean the same, however their authors or serialisers spell them.
/// For Avro, the text includes the types that the schema uses from its references.
///
/// The text is only for comparing schemas in memory, and may change between releases. Stored digests use
/// [`ParsedSchema::normal_form`], which must never change.
///
/// # Errors
/// Fails if the schema cannot be parsed or resolved.
pub fn canonical_form(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
) -> Result<String, SchemaError> {
    match language {
        Language::Avro => avro::inline_references(text, references),
        Language::Json => Ok(json_text::sorted(&json_text::read(text)?)),
        Language::Protobuf => protobuf::canonical_form(text, references),
    }
}

fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// Returns the text of a valid schema as it is stored and served: the author's text, with JSON compacted and a Protobuf
/// descriptor printed as source.
#[must_use]
pub fn stored_text(language: Language, text: &str) -> String {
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
            #[cfg(feature = "parsers")]
            Self::Json(_) => Language::Json,
            Self::Protobuf(_) => Language::Protobuf,
            Self::Unresolved { language, .. } => *language,
        }
    }

    /// Returns the `.proto` text, with its custom options, of a schema that was sent as a descriptor.
    #[must_use]
    pub fn printed(&self) -> Option<&str> {
        let Self::Protobuf(schema) = self else {
            return None;
        };

        schema.printed.as_deref()
    }

    /// Returns a text that is equal for schemas that differ only in formatting.
    #[must_use]
    pub fn normal_form(&self) -> &str {
        match self {
            Self::Avro(schema) => &schema.normal_form,
            #[cfg(feature = "parsers")]
            Self::Json(schema) => &schema.normal_form,
            Self::Protobuf(schema) => &schema.normal_form,
            Self::Unresolved { normal_form, .. } => normal_form,
        }
    }

    /// Returns the reasons why this schema cannot read data written with `writer`. An empty list means that it can.
    ///
    /// # Errors
    /// [`TooComplex`] if the comparison exceeds its limits.
    pub fn incompatibilities(&self, writer: &Self) -> Result<Vec<Incompatibility>, TooComplex> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => avro::incompatibilities(reader, writer),
            #[cfg(feature = "parsers")]
            (Self::Json(reader), Self::Json(writer)) => json::incompatibilities(reader, writer),
            (Self::Protobuf(reader), Self::Protobuf(writer)) => {
                protobuf::incompatibilities(reader, writer)
            }
            _ if self.language() == writer.language() => {
                let about = if matches!(self, Self::Unresolved { .. }) {
                    "reader"
                } else {
                    "writer"
                };

                Ok(vec![Incompatibility {
                    code: "UNRESOLVED_SCHEMA",
                    path: "/".to_owned(),
                    detail: about.to_owned(),
                }])
            }
            _ => {
                let about = format!(
                    "the writer's schema type is {}, but the reader's is {}",
                    writer.language().name(),
                    self.language().name()
                );

                Ok(vec![Incompatibility {
                    code: "SCHEMA_TYPE_CHANGED",
                    path: "/".to_owned(),
                    detail: about,
                }])
            }
        }
    }
}
