//! The JSON request and response types, with the field names of Confluent's registry.

use super::ids::guid_of;
use crate::json::{HttpError, flag};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_schemas::Language;
use raftline_services::schemas::{
    Deleted, Details, Guid, RegisteredSchema, SchemaDraft, has_prefix,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The JSON body with which a client registers, looks up or tests a schema.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SchemaRequest {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    /// The id of a schema that is imported from another registry. -1 means none.
    id: Option<i64>,
    /// The GUID of an imported schema. It is ignored without an id.
    guid: Option<String>,
    version: Option<i64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reference {
    #[serde(default)]
    name: String,
    subject: String,
    /// The version of the referenced subject. In a request, -1 means the latest version.
    version: i64,
}

impl SchemaRequest {
    pub(super) fn into_draft(self) -> Result<SchemaDraft, HttpError> {
        let language = match self.schema_type.as_deref() {
            None | Some("") => Language::Avro,
            Some(name) => Language::named(name).ok_or_else(|| {
                let text = format!("Invalid schema type {name}: use AVRO, JSON or PROTOBUF");
                HttpError::unprocessable(42201, text)
            })?,
        };

        // A number too large for `u32` saturates, and is later rejected like any other that is too large to import.
        let number = |number: Option<i64>| {
            number
                .filter(|number| *number > 0)
                .map(|number| u32::try_from(number).unwrap_or(u32::MAX))
        };
        let reference = |Reference {
                             name,
                             subject,
                             version,
                         }| {
            let version = if version == -1 {
                Some(0)
            } else {
                number(Some(version))
            };
            let version = version.ok_or_else(|| {
                HttpError::unprocessable(
                    42202,
                    format!("invalid version in reference `{name}`: use 1 or higher, or -1 for the latest"),
                )
            });

            version.map(|version| SchemaReference {
                name,
                subject,
                version,
            })
        };

        let references = self
            .references
            .unwrap_or_default()
            .into_iter()
            .map(reference);

        let id = number(self.id).map(SchemaId);
        let guid = self.guid.filter(|guid| id.is_some() && !guid.is_empty());

        Ok(SchemaDraft {
            language,
            text: self.schema.unwrap_or_default(),
            references: references.collect::<Result<_, _>>()?,
            details: Details {
                metadata: self.metadata,
                rule_set: self.rule_set,
            },
            id,
            guid: guid.as_deref().map(guid_of).transpose()?,
            version: number(self.version),
        })
    }
}

/// The JSON that describes a registered schema to a client.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    guid: Option<String>,
    /// The schema's type. It is omitted for Avro, which is the default type.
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

impl SchemaResponse {
    /// Builds the response to a lookup by id, which has no subject or version.
    pub(super) fn new(schema: &Schema, text: String) -> Self {
        let reference = |reference: &SchemaReference| {
            let SchemaReference {
                name,
                subject,
                version,
            } = reference.clone();

            Reference {
                name,
                subject,
                version: version.into(),
            }
        };

        Self {
            subject: None,
            version: None,
            id: None,
            guid: None,
            schema_type: Some(schema.language.clone())
                .filter(|language| language != Language::Avro.name()),
            references: schema.references.iter().map(reference).collect(),
            details: Details::of(schema),
            schema: text,
            max_id: None,
        }
    }

    /// Builds the response for a version of a subject.
    pub(super) fn of(registered: &RegisteredSchema, text: String) -> Self {
        let RegisteredSchema {
            subject,
            version,
            id,
            schema,
        } = registered;
        let subject = Some(subject.clone());
        let version = Some(*version);
        let id = Some(id.0);
        let guid = Some(Guid::from(&**schema).to_string());

        Self {
            subject,
            version,
            id,
            guid,
            ..Self::new(schema, text)
        }
    }
}

/// The query parameters of the routes that return lists.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ListParams {
    #[serde(deserialize_with = "flag")]
    deleted: bool,
    #[serde(deserialize_with = "flag")]
    deleted_only: bool,
    subject_prefix: String,
    pub(super) context_prefix: String,
    #[serde(deserialize_with = "flag")]
    pub(super) latest_only: bool,
    /// A subject name, which selects the schema context (namespace) in which an id is looked up.
    pub(super) subject: Option<String>,
    offset: usize,
    /// The maximum number of items. Values below 1 mean no limit.
    limit: i64,
}

impl Default for ListParams {
    fn default() -> Self {
        let subject_prefix = String::new();
        let context_prefix = String::new();
        let deleted = false;
        let deleted_only = false;
        let latest_only = false;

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

impl ListParams {
    /// Returns true if the subject matches the requested prefix.
    pub(super) fn matches_subject(&self, subject: &str) -> bool {
        has_prefix(subject, &self.subject_prefix)
    }

    pub(super) const fn deleted(&self) -> Deleted {
        match (self.deleted_only, self.deleted) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::Included,
            (false, false) => Deleted::Excluded,
        }
    }

    /// Returns the requested page of `all`.
    pub(super) fn page<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        self.page_of(all, usize::MAX)
    }

    /// Returns the requested page of `all`, limited to `at_most` items.
    pub(super) fn page_of<T>(&self, all: impl Iterator<Item = T>, at_most: usize) -> Vec<T> {
        let limit = usize::try_from(self.limit)
            .ok()
            .filter(|limit| *limit > 0)
            .unwrap_or(usize::MAX);
        all.skip(self.offset).take(limit.min(at_most)).collect()
    }
}
