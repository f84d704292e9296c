//! What is sent and told, in the names of Confluent's registry.

use crate::doors::http::answers::{HttpRefusal, flag};
use crate::services::schemas::{Deleted, Details, Guid, RegisteredSchema, SchemaDraft, has_prefix};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_schemas::Language;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A schema, on its way in.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SentSchema {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    /// Where it is copied from another registry; -1 is none.
    id: Option<i64>,
    version: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reference {
    #[serde(default)]
    name: String,
    subject: String,
    /// -1 is the latest, where it is sent.
    version: i64,
}

impl SentSchema {
    pub(super) fn into_draft(self) -> Result<SchemaDraft, HttpRefusal> {
        let language = match self.schema_type.as_deref() {
            None | Some("") => Language::Avro,
            Some(name) => Language::named(name).ok_or_else(|| {
                let text = format!("Invalid schema type {name}: there are AVRO, JSON and PROTOBUF");
                HttpRefusal::unprocessable(42201, text)
            })?,
        };
        // What is too large for a number is refused with those that are too large for a copy.
        let number = |number: Option<i64>| {
            number.filter(|number| *number > 0).map(|number| u32::try_from(number).unwrap_or(u32::MAX))
        };
        let reference = |Reference { name, subject, version }| {
            let version = if version == -1 { Some(0) } else { number(Some(version)) };
            let version = version.ok_or_else(|| {
                HttpRefusal::unprocessable(
                    42202,
                    format!("`{name}` refers to no version: they are numbered from 1, and -1 is the latest"),
                )
            });
            version.map(|version| SchemaReference { name, subject, version })
        };
        let references = self.references.unwrap_or_default().into_iter().map(reference);
        Ok(SchemaDraft {
            language,
            text: self.schema.unwrap_or_default(),
            references: references.collect::<Result<_, _>>()?,
            details: Details { metadata: self.metadata, rule_set: self.rule_set },
            id: number(self.id).map(SchemaId),
            version: number(self.version),
        })
    }
}

/// A schema, on its way out.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ToldSchema {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    /// Avro is not said.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(flatten)]
    details: Details,
    schema: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_id: Option<u32>,
}

impl ToldSchema {
    /// By its id alone.
    pub(super) fn new(schema: &Schema, text: String) -> Self {
        let reference = |reference: &SchemaReference| {
            let SchemaReference { name, subject, version } = reference.clone();
            Reference { name, subject, version: version.into() }
        };
        Self {
            subject: None,
            version: None,
            id: None,
            guid: None,
            schema_type: Some(schema.language.clone()).filter(|language| language != Language::Avro.name()),
            references: schema.references.iter().map(reference).collect(),
            details: Details::of(schema),
            schema: text,
            max_id: None,
        }
    }

    /// As a version of a subject.
    pub(super) fn of(registered: &RegisteredSchema, text: String) -> Self {
        let RegisteredSchema { subject, version, id, schema } = registered;
        let (subject, version, id) = (Some(subject.clone()), Some(*version), Some(id.0));
        let guid = Some(Guid::from(&**schema).to_string());
        Self { subject, version, id, guid, ..Self::new(schema, text) }
    }
}

/// What may stand behind an address that lists something.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Listing {
    #[serde(deserialize_with = "flag")]
    deleted: bool,
    #[serde(deserialize_with = "flag")]
    deleted_only: bool,
    subject_prefix: String,
    pub(super) context_prefix: String,
    #[serde(deserialize_with = "flag")]
    pub(super) latest_only: bool,
    /// Says the context that an id counts in.
    pub(super) subject: Option<String>,
    offset: usize,
    /// From one; else all.
    limit: i64,
}

impl Default for Listing {
    fn default() -> Self {
        let (subject_prefix, context_prefix) = (String::new(), String::new());
        let (deleted, deleted_only, latest_only) = (false, false, false);
        Self {
            deleted,
            deleted_only,
            subject_prefix,
            context_prefix,
            latest_only,
            subject: None,
            offset: 0,
            limit: -1,
        }
    }
}

impl Listing {
    /// Whether the subject is asked for.
    pub(super) fn names(&self, subject: &str) -> bool {
        has_prefix(subject, &self.subject_prefix)
    }

    pub(super) const fn deleted(&self) -> Deleted {
        match (self.deleted_only, self.deleted) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::Included,
            (false, false) => Deleted::LeftOut,
        }
    }

    /// The page of them that is asked for.
    pub(super) fn page<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        self.page_of(all, usize::MAX)
    }

    /// The same where a page has no more than so many.
    pub(super) fn page_of<T>(&self, all: impl Iterator<Item = T>, at_most: usize) -> Vec<T> {
        let limit = usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        all.skip(self.offset).take(limit.min(at_most)).collect()
    }
}
