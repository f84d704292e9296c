//! The schema registry. The metadata group stores the subjects and schemas, and any broker reads and checks them.
//!
//! This module has the lookups. `draft` parses a client's schema, `equivalence` finds an equivalent stored one, and
//! `registration` and `deletion` change a subject's versions. `settings` holds compatibility levels and modes.

mod contexts;
mod deletion;
mod draft;
mod equivalence;
mod error;
mod explanation;
mod guid;
mod import;
mod names;
mod record_subjects;
mod registration;
pub mod settings;

pub use contexts::{context_of_id, find_anywhere};
pub use deletion::Deletion;
pub use draft::{Details, SchemaDraft};
pub use error::SchemaRefusal;
pub use guid::Guid;
pub use names::{has_prefix, normal_name, subject_name};
pub(crate) use record_subjects::WriterSchema;
pub use settings::{Compatibility, Mode, Settings};

use super::cluster::Cluster;
use crate::limits;
use raftline_collections::CollectOrdered;
use raftline_common::clock::Clock;
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_engine::view::NodeView;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_proto::time::Monotonic;
use raftline_schemas::avro::resolve_references;
use raftline_schemas::{Language, ParsedSchema, Reference, SchemaError, Validation, protobuf};
use raftline_shard::image::schemas::{SubjectImage, SubjectVersion, context_of, qualified};
use raftline_shard::image::{MetadataImage, Schemas};
use raftline_shard::types::{ControllerCommand, ControllerReply, SchemaChange};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The service behind the schema requests of the HTTP and gRPC APIs.
pub struct SchemaRegistry {
    cluster: Arc<Cluster>,
    view: Arc<NodeView>,
    clock: Clock,
    /// A limit on how many schemas are parsed or compared at once, because a malicious schema can take a long time.
    readers: Arc<Semaphore>,
    /// Cached record type names, for the subject naming strategies that use them.
    names: record_subjects::RecordNames,
    forms: Arc<equivalence::CanonicalForms>,
}

/// One version of a subject, with its schema.
#[derive(Clone, Debug)]
pub struct RegisteredSchema {
    pub subject: String,
    pub version: u32,
    pub id: SchemaId,
    pub schema: Arc<Schema>,
}

/// The version of a subject that a request refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhichVersion {
    Latest,
    Number(u32),
}

/// A filter on soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    Excluded,
    Included,
    Only,
}

impl Deleted {
    pub fn admits(self, version: &SubjectVersion) -> bool {
        match self {
            Self::Excluded => !version.is_deleted,
            Self::Included => true,
            Self::Only => version.is_deleted,
        }
    }
}

impl SchemaRegistry {
    pub(crate) fn new(cluster: Arc<Cluster>, view: Arc<NodeView>, clock: Clock) -> Self {
        Self {
            cluster,
            view,
            clock,
            readers: Arc::new(Semaphore::new(limits::SCHEMA_READERS)),
            names: record_subjects::RecordNames::default(),
            forms: Arc::default(),
        }
    }

    /// Returns metadata that includes every change acknowledged before this call.
    ///
    /// # Errors
    /// Fails if the controller cannot confirm its commit index, or this broker does not catch up in time.
    pub async fn current(
        &self,
        deadline: Option<Monotonic>,
    ) -> Result<Arc<MetadataImage>, SchemaRefusal> {
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        Ok(self
            .cluster
            .confirmed_image(Some(deadline))
            .await?
            .ok_or_else(stale_metadata)?)
    }

    /// Returns the schema with this GUID, and its id in each schema context (namespace) that has it.
    ///
    /// # Errors
    /// Fails if no schema has the GUID.
    pub async fn by_guid(
        &self,
        guid: Guid,
        deadline: Option<Monotonic>,
    ) -> Result<(Arc<Schema>, Vec<(Arc<str>, SchemaId)>), SchemaRefusal> {
        if let Some(found) = self.find_guid(guid, self.view.image()).await? {
            return Ok(found);
        }

        let found = self.find_guid(guid, self.current(deadline).await?).await?;
        found.ok_or(SchemaRefusal::SchemaNotFound(None))
    }

    async fn find_guid(
        &self,
        guid: Guid,
        image: Arc<MetadataImage>,
    ) -> Result<Option<(Arc<Schema>, Vec<(Arc<str>, SchemaId)>)>, SchemaRefusal> {
        let mut places = guid.computed_places(&image.schemas);
        if places.is_empty() {
            let image = Arc::clone(&image);
            places = self
                .run_blocking(move |_| guid.imported_places(&image.schemas))
                .await?;
        }

        let schema = places
            .first()
            .and_then(|(context, id)| image.schemas.schema(context, *id))
            .cloned();
        Ok(schema.map(|schema| (schema, places)))
    }

    /// Returns every direct and indirect reference of a schema, with the subject's full name.
    ///
    /// # Errors
    /// Fails if a referenced version does not exist.
    pub fn all_references(
        &self,
        context: &str,
        schema: &Schema,
    ) -> Result<Vec<SchemaReference>, SchemaRefusal> {
        let others = referenced(&self.view.image().schemas, context, &schema.references)?;
        let indirect = others.iter().flat_map(|(_, other)| &other.references);
        let qualify = |reference: &SchemaReference| SchemaReference {
            subject: qualified(context, &reference.subject),
            ..reference.clone()
        };
        Ok(schema
            .references
            .iter()
            .chain(indirect)
            .map(qualify)
            .collect())
    }

    /// Returns an Avro schema's text with its references inlined. The caller checks the permissions on
    /// [`SchemaRegistry::all_references`].
    ///
    /// # Errors
    /// Fails if the schema and its references are too large together.
    pub async fn resolved_text(
        &self,
        context: &str,
        schema: &Arc<Schema>,
    ) -> Result<String, SchemaRefusal> {
        let others = referenced(&self.view.image().schemas, context, &schema.references)?;
        let bytes: usize = others.iter().map(|(_, other)| other.text.len()).sum();
        if bytes > limits::RESOLVED_REFERENCES_BYTES_MAX {
            return Err(SchemaRefusal::InvalidSchema(format!(
                "the schema's references have {bytes} bytes, and at most {} can be inlined. Request it without \
                 format=resolved",
                limits::RESOLVED_REFERENCES_BYTES_MAX
            )));
        }

        let schema = Arc::clone(schema);
        let resolve =
            move |_: &CancellationToken| resolve_references(&schema.text, &as_references(&others));
        Ok(self.run_blocking(resolve).await??)
    }

    /// Returns a schema's text in the requested format. `serialized` gives a Protobuf schema's file descriptor in
    /// base64. Any other format gives the stored text, as in Confluent's registry.
    pub async fn text(
        &self,
        context: &str,
        schema: &Arc<Schema>,
        format: Option<&str>,
    ) -> Result<String, SchemaRefusal> {
        if format != Some("serialized") || schema.language != Language::Protobuf.name() {
            return Ok(schema.text.clone());
        }

        let image = self.view.image();
        let context = context.to_owned();
        let schema = Arc::clone(schema);
        let describe = move |_: &CancellationToken| {
            let others = referenced(&image.schemas, &context, &schema.references)?;
            match parse(
                Language::Protobuf,
                &schema.text,
                &others,
                Validation::Lenient,
            )? {
                ParsedSchema::Protobuf(parsed) => Ok(parsed.descriptor_base64()),
                // The other variants depend on the Cargo features.
                _ => Ok(schema.text.clone()),
            }
        };

        self.run_blocking(describe).await?
    }

    /// Returns the definition that `/console/api/schema` serves. For Protobuf, that is a JSON summary of the
    /// schema. Otherwise it is the texts of the referenced schemas, followed by the schema's own text. Also returns all
    /// references used, so that the caller can check permissions on them.
    pub async fn decoder_definition(
        &self,
        id: SchemaId,
    ) -> Result<(String, Vec<SchemaReference>), SchemaRefusal> {
        let image = self.view.image();
        let describe = move |_: &CancellationToken| {
            let schema = image
                .schemas
                .schema("", id)
                .ok_or(SchemaRefusal::SchemaNotFound(None))?;
            let others = referenced(&image.schemas, "", &schema.references)?;
            let used = others
                .iter()
                .map(|(_, other)| other)
                .chain([schema])
                .flat_map(|it| it.references.clone())
                .collect();

            let others = as_references(&others);
            let definition = match schema.language == Language::Protobuf.name() {
                true => protobuf::outline(&protobuf::file(&schema.text, &others)?),
                false => others
                    .iter()
                    .map(|other| other.text)
                    .chain([&*schema.text])
                    .collect(),
            };

            Ok((
                serde_json::json!({ "language": schema.language, "definition": definition })
                    .to_string(),
                used,
            ))
        };

        self.run_blocking(describe).await?
    }

    /// Returns the newest version of a subject whose metadata has all of `properties`.
    ///
    /// # Errors
    /// The subject does not exist, or no version matches.
    pub async fn with_metadata(
        &self,
        subject: &str,
        properties: Vec<(String, String)>,
        deleted: Deleted,
        deadline: Option<Monotonic>,
    ) -> Result<RegisteredSchema, SchemaRefusal> {
        let image = self.current(deadline).await?;
        let subject = subject.to_owned();
        let search = move |cancelled: &CancellationToken| {
            let numbers = versions(&image.schemas, &subject, deleted)?
                .into_keys()
                .rev();
            let version = |number| {
                find(
                    &image.schemas,
                    &subject,
                    WhichVersion::Number(number),
                    deleted,
                )
                .ok()
            };

            let mut found = numbers
                .take_while(|_| !cancelled.is_cancelled())
                .filter_map(version);
            found
                .find(|found| Details::of(&found.schema).has(&properties))
                .ok_or(SchemaRefusal::SchemaNotFound(None))
        };

        self.run_blocking(search).await?
    }

    async fn change(
        &self,
        schemas: &Schemas,
        subject: &str,
        change: SchemaChange,
        deadline: Option<Monotonic>,
    ) -> Result<ControllerReply, Refused> {
        let scopes = settings::scopes(subject);
        let judged = scopes
            .iter()
            .map(|name| ((*name).to_owned(), subject_of(schemas, name)))
            .collect_map();

        self.cluster
            .execute(
                ControllerCommand::ChangeSchemas {
                    expected_subjects: judged,
                    change,
                },
                deadline,
            )
            .await
    }

    /// Runs slow schema work on a blocking thread. The work receives a token that is cancelled if the caller stops
    /// waiting. It counts against the concurrency limit until it actually ends.
    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T, SchemaRefusal> {
        // All parsing passes through here. Some of it ignores errors, and would give a wrong answer without a parser.
        if !raftline_schemas::HAS_PARSERS {
            return Err(SchemaRefusal::NotPermitted(
                SchemaError::NoParser.to_string(),
            ));
        }

        let left = CancellationToken::new();
        let _waiting = left.clone().drop_guard();

        // The semaphore is never closed, so this cannot fail.
        let reader = Arc::clone(&self.readers).acquire_owned().await;
        let work = move || {
            let _reader = reader;
            work(&left)
        };
        tokio::task::spawn_blocking(work)
            .await
            .map_err(|error| SchemaRefusal::Failed(error.to_string()))
    }
}

/// Returns a copy of the subject's state, which is empty if the subject does not exist.
fn subject_of(schemas: &Schemas, name: &str) -> SubjectImage {
    schemas
        .subject(name)
        .map(|subject| SubjectImage::clone(subject))
        .unwrap_or_default()
}

/// Looks up one version of a subject.
///
/// # Errors
/// Fails if the subject or the version does not exist.
pub fn find(
    schemas: &Schemas,
    subject: &str,
    which: WhichVersion,
    deleted: Deleted,
) -> Result<RegisteredSchema, SchemaRefusal> {
    let versions = versions(schemas, subject, deleted)?;
    let found = match which {
        WhichVersion::Latest => versions
            .last_key_value()
            .map(|(number, version)| (*number, *version)),
        WhichVersion::Number(number) => versions.get(&number).map(|version| (number, *version)),
    };
    let (version, SubjectVersion { id, .. }) =
        found.ok_or(SchemaRefusal::VersionNotFound(which))?;
    let schema = schemas.schema(context_of(subject), id).cloned();
    let schema = schema.ok_or(SchemaRefusal::SchemaNotFound(Some(id)))?;

    Ok(RegisteredSchema {
        subject: subject.to_owned(),
        version,
        id,
        schema,
    })
}

/// Returns the versions of a subject that pass the `deleted` filter.
///
/// # Errors
/// Fails if there are none.
pub fn versions(
    schemas: &Schemas,
    subject: &str,
    deleted: Deleted,
) -> Result<BTreeMap<u32, SubjectVersion>, SchemaRefusal> {
    let found = schemas
        .subject(subject)
        .into_iter()
        .flat_map(|subject| &subject.versions);
    let found: BTreeMap<u32, SubjectVersion> = found
        .filter(|(_, version)| deleted.admits(version))
        .map(|(number, version)| (*number, *version))
        .collect_map();

    if found.is_empty() {
        Err(SchemaRefusal::SubjectNotFound(subject.to_owned()))
    } else {
        Ok(found)
    }
}

/// Resolves references transitively. Returns each schema with its reference name, dependencies first.
///
/// # Errors
/// Fails if a referenced version does not exist, or there are too many.
pub fn referenced(
    schemas: &Schemas,
    context: &str,
    references: &[SchemaReference],
) -> Result<Vec<(String, Arc<Schema>)>, SchemaRefusal> {
    let mut found = Vec::new();
    let mut seen = HashSet::new();

    // A depth-first stack. The flag is true once the reference's own dependencies have been pushed.
    let mut waiting: Vec<(SchemaReference, bool)> = references
        .iter()
        .rev()
        .map(|one| (one.clone(), false))
        .collect();

    while let Some((reference, is_ready)) = waiting.pop() {
        let subject = qualified(context, &reference.subject);
        let version = WhichVersion::Number(reference.version);

        // A soft-deleted version can still be resolved.
        let schema = find(schemas, &subject, version, Deleted::Included).map_err(|_| {
            SchemaRefusal::InvalidSchema(format!(
                "the schema refers to version {} of the subject '{subject}' under the name '{}', but that \
                 version does not exist",
                reference.version, reference.name
            ))
        })?;

        if is_ready {
            found.push((reference.name, schema.schema));
        } else if seen.insert(reference.name.clone()) {
            if seen.len() > raftline_schemas::limits::REFERENCES_MAX {
                return Err(SchemaError::TooManyReferences { count: seen.len() }.into());
            }

            waiting.push((reference, true));
            waiting.extend(
                schema
                    .schema
                    .references
                    .iter()
                    .rev()
                    .map(|one| (one.clone(), false)),
            );
        }
    }

    Ok(found)
}

fn parse(
    language: Language,
    text: &str,
    others: &[(String, Arc<Schema>)],
    validation: Validation,
) -> Result<ParsedSchema, SchemaError> {
    raftline_schemas::parse_with(language, text, &as_references(others), validation)
}

/// Converts the result of [`referenced`] for a parser.
pub fn as_references(others: &[(String, Arc<Schema>)]) -> Vec<Reference<'_>> {
    others
        .iter()
        .map(|(name, schema)| Reference {
            name,
            text: &schema.text,
        })
        .collect()
}

fn stale_metadata() -> Refused {
    let text = "this broker's schema metadata is not current: try again in a moment, or use another broker";
    Refused {
        reason: Reason::NotLeader,
        text: text.to_owned(),
        leader: None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::cluster::tests::cluster;
    use super::*;
    use raftline_proto::ids::{Index, NodeId};
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_read_waits_until_the_confirmed_metadata_is_applied() {
        let directory = tempfile::tempdir().unwrap();
        let answers = vec![Ok(ControllerReply::Through(Index(9)))];
        let cluster = Arc::new(cluster(directory.path(), NodeId(1), String::new(), answers));
        let view = Arc::clone(&cluster.view);

        let image = |applied| {
            let applied = Index(applied);
            Arc::new(MetadataImage {
                applied,
                ..MetadataImage::default()
            })
        };
        view.set_image(image(8));

        let schemas = SchemaRegistry::new(cluster, Arc::clone(&view), Clock::start());
        let mut read = std::pin::pin!(schemas.current(None));
        assert!(
            timeout(Duration::from_millis(200), read.as_mut())
                .await
                .is_err(),
            "the image is one entry behind"
        );

        view.set_image(image(9));
        assert_eq!(read.await.unwrap().applied, Index(9));
    }
}
