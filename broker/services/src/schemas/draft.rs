//! Parses a schema that a client sends to register, look up or check.

use super::Guid;
use super::{Deleted, SchemaRefusal, WhichVersion, find, parse, referenced};
use raftline_proto::ids::SchemaId;
use raftline_proto::limits::SCHEMA_DETAILS_BYTES_MAX;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_schemas::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use raftline_schemas::{Language, ParsedSchema, SchemaError, Validation, stored_text};
use raftline_security::digest::sha256;
use raftline_shard::image::Schemas;
use raftline_shard::image::schemas::{context_of, qualified};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

/// A schema as the client sent it.
#[derive(Clone, Debug)]
pub struct SchemaDraft {
    pub language: Language,
    /// The schema's text. If it is empty, the text of the subject's latest version is used.
    pub text: String,
    /// The schemas that this schema refers to. In a reference, version 0 means the latest.
    pub references: Vec<SchemaReference>,
    pub details: Details,
    /// The id to keep, when importing from another registry.
    pub id: Option<SchemaId>,
    /// The GUID to keep, when importing.
    pub guid: Option<Guid>,
    pub version: Option<u32>,
}

/// The metadata and rule set that are stored with a schema, for serialisers to read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Details {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
}

impl Details {
    /// Parses the details of a stored schema.
    pub fn of(schema: &Schema) -> Self {
        serde_json::from_str(&schema.details).unwrap_or_default()
    }

    /// Returns whether the metadata has all of these properties.
    pub(crate) fn has(&self, properties: &[(String, String)]) -> bool {
        properties
            .iter()
            .all(|(key, value)| self.property(key) == Some(value))
    }

    /// Returns the value of one entry in the metadata's `properties`.
    pub(super) fn property(&self, name: &str) -> Option<&str> {
        self.metadata
            .as_ref()?
            .get("properties")?
            .get(name)?
            .as_str()
    }

    /// Fills in the metadata or the rule set from `before`, if it is missing here.
    fn or(self, before: Self) -> Self {
        Self {
            metadata: self.metadata.or(before.metadata),
            rule_set: self.rule_set.or(before.rule_set),
        }
    }

    fn written(&self) -> Result<String, SchemaRefusal> {
        if *self == Self::default() {
            return Ok(String::new());
        }

        let text = serde_json::to_string(self)
            .map_err(|error| SchemaRefusal::Failed(error.to_string()))?;
        if text.len() > SCHEMA_DETAILS_BYTES_MAX {
            return Err(SchemaRefusal::InvalidSchema(format!(
                "the schema's metadata and rules have {} bytes; the limit is {SCHEMA_DETAILS_BYTES_MAX}",
                text.len()
            )));
        }

        Ok(text)
    }
}

/// A client's schema after parsing, with the form in which it would be stored.
pub(super) struct ParsedDraft {
    pub(super) parsed: ParsedSchema,
    pub(super) schema: Arc<Schema>,
}

impl SchemaDraft {
    /// Fills the parts that the client omitted from the subject's latest version.
    pub(super) fn completed(self, last: Option<&Schema>) -> Result<Self, SchemaRefusal> {
        let Some(last) = last else {
            return if self.text.trim().is_empty() {
                Err(SchemaRefusal::InvalidSchema(
                    "the schema text is empty, and the subject has no earlier version whose text could be reused".to_owned(),
                ))
            } else {
                Ok(self)
            };
        };

        let details = self.details.or(Details::of(last));
        if !self.text.trim().is_empty() {
            return Ok(Self { details, ..self });
        }

        let language = Language::named(&last.language).unwrap_or(self.language);
        Ok(Self {
            language,
            text: last.text.clone(),
            references: last.references.clone(),
            details,
            ..self
        })
    }

    /// Parses the draft and computes its digest. This can be slow.
    pub(super) fn read(
        &self,
        schemas: &Schemas,
        subject: &str,
        is_normalizing: bool,
        validation: Validation,
    ) -> Result<ParsedDraft, SchemaRefusal> {
        let context = context_of(subject);
        if self.references.len() > REFERENCES_MAX {
            return Err(SchemaError::TooManyReferences {
                count: self.references.len(),
            }
            .into());
        }

        let references = self
            .references
            .iter()
            .map(|reference| numbered(schemas, context, reference));
        let references = references.collect::<Result<Vec<_>, _>>()?;
        let others = referenced(schemas, context, &references)?;
        let parsed = parse(self.language, &self.text, &others, validation)?;
        let details = self.details.written()?;
        let mut hashed = Vec::new();

        // Prefix each part with its length, so that different parts cannot concatenate to the same bytes.
        let mut add = |part: &str| {
            hashed.extend((part.len() as u64).to_be_bytes());
            hashed.extend(part.as_bytes());
        };
        [self.language.name(), parsed.normal_form(), &details]
            .into_iter()
            .for_each(&mut add);

        for reference in &references {
            add(&reference.name);
            add(&qualified(context, &reference.subject));
            add(&reference.version.to_string());
        }

        let text = match parsed.printed() {
            Some(printed) => printed.to_owned(),
            None if is_normalizing => parsed.normal_form().to_owned(),
            None => stored_text(self.language, &self.text),
        };

        // A printed or normalised text can be longer than the one that was sent.
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLong { bytes: text.len() }.into());
        }

        let schema = Schema {
            language: self.language.name().to_owned(),
            text,
            references,
            details,
            digest: sha256([hashed]),
        };

        Ok(ParsedDraft {
            parsed,
            schema: Arc::new(schema),
        })
    }
}

/// Replaces version 0 in a reference with the subject's latest version number.
fn numbered(
    schemas: &Schemas,
    context: &str,
    reference: &SchemaReference,
) -> Result<SchemaReference, SchemaRefusal> {
    if reference.version > 0 {
        return Ok(reference.clone());
    }

    let subject = qualified(context, &reference.subject);
    let latest = find(schemas, &subject, WhichVersion::Latest, Deleted::Excluded).map_err(|_| {
        let subject = &reference.subject;
        let name = &reference.name;
        SchemaRefusal::InvalidSchema(format!(
            "the schema's reference '{name}' points to the subject '{subject}', which has no versions. \
             Register a schema under that subject first"
        ))
    })?;

    Ok(SchemaReference {
        version: latest.version,
        ..reference.clone()
    })
}
