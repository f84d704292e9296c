//! The schema registry: subjects whose versions are schemas, held by the coordinator group, read and judged by any broker.
//!
//! In reading order: this file (what there is), `names` (of subjects), `contexts` (where they are), `guid` (of schemas), `settings` (what is set for them), `draft` (a schema that a client
//! sends), `matching` (which stored schema it is), `registering` (how it becomes a version), `deleting`, `validation` (of the records that topics take), `refusal`.

mod contexts;
mod deleting;
mod draft;
mod guid;
mod matching;
mod names;
mod record_subjects;
mod refusal;
mod registering;
pub(crate) mod settings;

pub(crate) use contexts::{context_of_id, find_anywhere};
pub(crate) use deleting::Deletion;
pub(crate) use draft::{Details, SchemaDraft};
pub(crate) use guid::Guid;
pub(crate) use names::{has_prefix, normal_name, subject_name};
pub(super) use record_subjects::WrittenBy;
pub(crate) use refusal::SchemaRefusal;
pub(crate) use settings::{Compatibility, Mode, Settings};

use super::cluster::Cluster;
use crate::clock::Clock;
use crate::engine::coordinator::{Reason, Refused};
use crate::engine::view::NodeView;
use crate::limits;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_proto::time::Monotonic;
use raftline_schemas::{Language, ParsedSchema, Reference, SchemaError, Validation, protobuf};
use raftline_shard::image::schemas::{SubjectImage, SubjectVersion, context_of, qualified};
use raftline_shard::image::{MetadataImage, Schemas};
use raftline_shard::limits::SCHEMAS_LEVEL;
use raftline_shard::types::{CoordinatorCommand, CoordinatorReply, SchemaChange};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The registry, as this broker's clients ask it.
pub(crate) struct SchemaRegistry {
    cluster: Arc<Cluster>,
    view: Arc<NodeView>,
    clock: Clock,
    /// So many schemas are read or compared at once: a hostile one may take long.
    readers: Arc<Semaphore>,
    /// What types are called, by which records are looked up.
    names: record_subjects::RecordNames,
    forms: Arc<matching::CanonicalForms>,
}

/// A version of a subject, with what it says.
#[derive(Clone, Debug)]
pub(crate) struct RegisteredSchema {
    pub(crate) subject: String,
    pub(crate) version: u32,
    pub(crate) id: SchemaId,
    pub(crate) schema: Arc<Schema>,
}

/// Which version of a subject somebody means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhichVersion {
    Latest,
    Number(u32),
}

/// Whether versions count that are marked as deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    LeftOut,
    Included,
    Only,
}

impl Deleted {
    pub(crate) fn admits(self, version: &SubjectVersion) -> bool {
        match self {
            Self::LeftOut => !version.is_deleted,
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

    /// The metadata with everything that anybody was told of before this was asked.
    ///
    /// # Errors
    /// Nobody can say how much that is, or this broker does not hear of it.
    pub(crate) async fn current(
        &self,
        deadline: Option<Monotonic>,
    ) -> Result<Arc<MetadataImage>, SchemaRefusal> {
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        let mut changes = self.view.changes();
        loop {
            let image = self.view.image();
            if image.feature_level >= SCHEMAS_LEVEL {
                break;
            }
            // A broker that has just begun may not even know the level yet.
            if !self.view.may_lack_topics(self.cluster.identity.node()) {
                return Ok(image);
            }
            let left = deadline.since(self.clock.monotonic());
            let news = tokio::time::timeout(left, changes.changed()).await;
            news.map_err(|_| behind())?.map_err(|_| behind())?;
        }
        Ok(self.cluster.confirmed_image(Some(deadline)).await?.ok_or_else(behind)?)
    }

    /// Where a schema is: in each context that has it, with its id there.
    ///
    /// # Errors
    /// There is none.
    pub(crate) async fn by_guid(
        &self,
        guid: Guid,
        deadline: Option<Monotonic>,
    ) -> Result<(Arc<Schema>, Vec<(Arc<str>, SchemaId)>), SchemaRefusal> {
        let find = |image: &MetadataImage| {
            let places = image.schemas.with_digest(guid.0).map(|(context, id)| (Arc::clone(context), id));
            let places: Vec<(Arc<str>, SchemaId)> = places.collect();
            let (context, id) = places.first()?;
            Some((Arc::clone(image.schemas.schema(context, *id)?), places))
        };
        if let Some(found) = find(&self.view.image()) {
            return Ok(found);
        }
        find(&*self.current(deadline).await?).ok_or(SchemaRefusal::SchemaNotFound(None))
    }

    /// The text of a schema in the form that is asked for: of Protobuf's `serialized` is what protoc makes of it, in base64. There is no
    /// other, and whoever asks for one gets the text as it is, as from Confluent's registry.
    pub(crate) async fn text(
        &self,
        context: &str,
        schema: &Arc<Schema>,
        format: Option<&str>,
    ) -> Result<String, SchemaRefusal> {
        if format != Some("serialized") || schema.language != Language::Protobuf.name() {
            return Ok(schema.text.clone());
        }
        let image = self.view.image();
        let (context, schema) = (context.to_owned(), Arc::clone(schema));
        let describe = move |_: &CancellationToken| {
            let others = referenced(&image.schemas, &context, &schema.references)?;
            match parse(Language::Protobuf, &schema.text, &others, Validation::Lenient)? {
                ParsedSchema::Protobuf(parsed) => Ok(parsed.described()),
                ParsedSchema::Avro(_) | ParsedSchema::Json(_) | ParsedSchema::Unresolved { .. } => {
                    Ok(schema.text.clone())
                }
            }
        };
        self.beside(describe).await?
    }

    /// What the console decodes records by: the texts of a schema and of those that it uses, itself last; of Protobuf an outline.
    /// With every reference on the way, for their rights.
    pub(crate) async fn for_readers(
        &self,
        id: SchemaId,
    ) -> Result<(String, Vec<SchemaReference>), SchemaRefusal> {
        let image = self.view.image();
        let describe = move |_: &CancellationToken| {
            let schema = image.schemas.schema("", id).ok_or(SchemaRefusal::SchemaNotFound(None))?;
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
                false => others.iter().map(|other| other.text).chain([&*schema.text]).collect(),
            };
            Ok((
                serde_json::json!({ "language": schema.language, "definition": definition }).to_string(),
                used,
            ))
        };
        self.beside(describe).await?
    }

    /// Returns the newest version of a subject whose metadata has all of `properties`.
    ///
    /// # Errors
    /// The subject does not exist, or no version matches.
    pub(crate) async fn with_metadata(
        &self,
        subject: &str,
        properties: Vec<(String, String)>,
        deleted: Deleted,
        deadline: Option<Monotonic>,
    ) -> Result<RegisteredSchema, SchemaRefusal> {
        let (image, subject) = (self.current(deadline).await?, subject.to_owned());
        let search = move |cancelled: &CancellationToken| {
            let numbers = versions(&image.schemas, &subject, deleted)?.into_keys().rev();
            let version = |number| find(&image.schemas, &subject, WhichVersion::Number(number), deleted).ok();
            let mut found = numbers.take_while(|_| !cancelled.is_cancelled()).filter_map(version);
            found
                .find(|found| Details::of(&found.schema).has(&properties))
                .ok_or(SchemaRefusal::SchemaNotFound(None))
        };
        self.beside(search).await?
    }

    async fn change(
        &self,
        schemas: &Schemas,
        subject: &str,
        change: SchemaChange,
        deadline: Option<Monotonic>,
    ) -> Result<CoordinatorReply, Refused> {
        let scopes = settings::scopes(subject);
        let judged = scopes.iter().map(|name| ((*name).to_owned(), subject_of(schemas, name))).collect();
        self.cluster.execute(CoordinatorCommand::ChangeSchemas { judged, change }, deadline).await
    }

    /// Does something that may take long beside those who serve sockets. It is told once nobody waits for it any more, and keeps its place
    /// until it has ended.
    async fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CancellationToken) -> T + Send + 'static,
    ) -> Result<T, SchemaRefusal> {
        let left = CancellationToken::new();
        let _waiting = left.clone().drop_guard();
        // It is never closed.
        let reader = Arc::clone(&self.readers).acquire_owned().await;
        let work = move || {
            let _reader = reader;
            work(&left)
        };
        tokio::task::spawn_blocking(work).await.map_err(|error| SchemaRefusal::Failed(error.to_string()))
    }
}

/// What a subject is now; nothing is known of one that there is not.
fn subject_of(schemas: &Schemas, name: &str) -> SubjectImage {
    schemas.subject(name).map(|subject| SubjectImage::clone(subject)).unwrap_or_default()
}

/// A version of a subject.
///
/// # Errors
/// There is no such subject, or it has no such version.
pub(crate) fn find(
    schemas: &Schemas,
    subject: &str,
    which: WhichVersion,
    deleted: Deleted,
) -> Result<RegisteredSchema, SchemaRefusal> {
    let versions = versions(schemas, subject, deleted)?;
    let found = match which {
        WhichVersion::Latest => versions.last_key_value().map(|(number, version)| (*number, *version)),
        WhichVersion::Number(number) => versions.get(&number).map(|version| (number, *version)),
    };
    let (version, SubjectVersion { id, .. }) = found.ok_or(SchemaRefusal::VersionNotFound(which))?;
    let schema = schemas.schema(context_of(subject), id).cloned();
    let schema = schema.ok_or(SchemaRefusal::SchemaNotFound(Some(id)))?;
    Ok(RegisteredSchema { subject: subject.to_owned(), version, id, schema })
}

/// The versions of a subject.
///
/// # Errors
/// There is no such subject.
pub(crate) fn versions(
    schemas: &Schemas,
    subject: &str,
    deleted: Deleted,
) -> Result<BTreeMap<u32, SubjectVersion>, SchemaRefusal> {
    let found = schemas.subject(subject).into_iter().flat_map(|subject| &subject.versions);
    let found: BTreeMap<u32, SubjectVersion> = found
        .filter(|(_, version)| deleted.admits(version))
        .map(|(number, version)| (*number, *version))
        .collect();
    if found.is_empty() { Err(SchemaRefusal::SubjectNotFound(subject.to_owned())) } else { Ok(found) }
}

/// The schemas that one names, and those that they name: each before those that name it, with what it is called.
fn referenced(
    schemas: &Schemas,
    context: &str,
    references: &[SchemaReference],
) -> Result<Vec<(String, Arc<Schema>)>, SchemaRefusal> {
    let (mut found, mut seen) = (Vec::new(), HashSet::new());
    // Each with whether what it names itself is there already.
    let mut waiting: Vec<(SchemaReference, bool)> =
        references.iter().rev().map(|one| (one.clone(), false)).collect();
    while let Some((reference, is_ready)) = waiting.pop() {
        let subject = qualified(context, &reference.subject);
        let version = WhichVersion::Number(reference.version);
        // One that was deleted since is read as long as it is there.
        let schema = find(schemas, &subject, version, Deleted::Included).map_err(|_| {
            SchemaRefusal::InvalidSchema(format!(
                "it refers to version {} of the subject '{subject}' as '{}', and there is none",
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
            waiting.extend(schema.schema.references.iter().rev().map(|one| (one.clone(), false)));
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

fn as_references(others: &[(String, Arc<Schema>)]) -> Vec<Reference<'_>> {
    others.iter().map(|(name, schema)| Reference { name, text: &schema.text }).collect()
}

fn behind() -> Refused {
    let text = "this broker's schema metadata is not current: try again in a moment, or use another broker";
    Refused { reason: Reason::NotLeader, text: text.to_owned(), leader: None }
}

#[cfg(test)]
mod tests {
    use super::super::cluster::tests::cluster;
    use super::*;
    use raftline_proto::ids::{Index, NodeId};
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn nothing_is_read_before_all_that_was_told_is_known() {
        let directory = tempfile::tempdir().unwrap();
        let answers = vec![Ok(CoordinatorReply::Through(Index(9)))];
        let cluster = Arc::new(cluster(directory.path(), NodeId(1), String::new(), answers));
        let view = Arc::clone(&cluster.view);
        let image = |applied| {
            let (applied, feature_level) = (Index(applied), SCHEMAS_LEVEL);
            Arc::new(MetadataImage { applied, feature_level, ..MetadataImage::default() })
        };
        view.set_image(image(8));
        let schemas = SchemaRegistry::new(cluster, Arc::clone(&view), Clock::start());
        let mut read = std::pin::pin!(schemas.current(None));
        assert!(timeout(Duration::from_millis(200), read.as_mut()).await.is_err(), "it lacks an entry");
        view.set_image(image(9));
        assert_eq!(read.await.unwrap().applied, Index(9));
    }
}
