//! Whether the records of a batch are written by schemas that their topic wants (`confluent.value.schema.validation`).

use super::{Deleted, SchemaRefusal, SchemaRegistry, referenced};
use crate::services::batches::scanning::{RecordVisitor, ScanBudget};
use crate::services::batches::{BatchRefusal, part_of};
use crate::services::broker::Broker;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::batch::{BatchError, Record, RecordError, RecordPart};
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, Reference, framing, record_name};
use raftline_shard::coordinator::configs::SubjectNameStrategy;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// What types are called, where somebody has asked. By digest: an import may give a deleted schema's id to another one.
#[derive(Debug, Default)]
pub(super) struct RecordNames(Mutex<HashMap<NamedType, Option<Arc<str>>>>);

/// A schema's digest, and of Protobuf the place of a message in it.
type NamedType = ([u8; 32], Vec<usize>);

/// So many names are known before they are forgotten.
const NAMES_MAX: usize = 10_000;

/// By what something is written: a schema, and of Protobuf one of its messages.
type WrittenBy = (SchemaId, Vec<usize>);

impl Broker {
    /// Checks that the keys or values of a batch use schemas that are registered for the topic.
    pub(in crate::services) async fn check_schemas(
        &self,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        bytes: &Bytes,
        budget: &mut ScanBudget<'_>,
    ) -> Result<(), BatchRefusal> {
        let (mut image, mut is_latest) = (self.view.image(), false);
        loop {
            let used =
                UsedSchemas { image: Arc::clone(&image), part, strategy, last: None, found: BTreeMap::new() };
            let (used, outcome) = self.scan(budget, bytes, used).await?;
            outcome.map_err(BatchRefusal::Invalid)?;
            let Some(((id, message), at)) = self.schemas.unwanted(topic, used).await? else { return Ok(()) };
            if is_latest {
                let of_message = !message.is_empty();
                let reason = RecordError::SchemaRefused { part, id: id.0, of_message };
                return Err(BatchRefusal::Invalid(BatchError::Record { at, reason }));
            }
            // It may have been registered a moment ago, through another broker.
            image = self.schemas.current(None).await.map_err(|_| BatchRefusal::Undecided)?;
            is_latest = true;
        }
    }
}

impl SchemaRegistry {
    /// Returns the first used schema that the topic does not accept, and the first record that uses it.
    async fn unwanted(
        &self,
        topic: &TopicImage,
        UsedSchemas { image, part, strategy, found, .. }: UsedSchemas,
    ) -> Result<Option<(WrittenBy, u32)>, BatchRefusal> {
        for (written, at) in found {
            if !self.is_wanted(&image, topic, (part, strategy), &written).await? {
                return Ok(Some((written, at)));
            }
        }
        Ok(None)
    }

    /// Whether the schema is a version of the subject that the topic wants.
    async fn is_wanted(
        &self,
        image: &Arc<MetadataImage>,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        written: &WrittenBy,
    ) -> Result<bool, BatchRefusal> {
        let subject = match strategy {
            SubjectNameStrategy::Topic => format!("{}-{}", topic.name, part.name()),
            SubjectNameStrategy::Record | SubjectNameStrategy::TopicRecord => {
                let Some(name) = self.name_of(image, written).await? else { return Ok(false) };
                match strategy {
                    SubjectNameStrategy::TopicRecord => format!("{}-{name}", topic.name),
                    _ => name.to_string(),
                }
            }
        };
        let versions =
            image.schemas.subject(&subject).into_iter().flat_map(|subject| subject.versions.values());
        Ok(versions.into_iter().any(|version| version.id == written.0 && Deleted::LeftOut.admits(version)))
    }

    /// What the type is called; `None` if there is no such schema, or it has no name.
    async fn name_of(
        &self,
        image: &Arc<MetadataImage>,
        written: &WrittenBy,
    ) -> Result<Option<Arc<str>>, BatchRefusal> {
        let Some(schema) = image.schemas.schema("", written.0).cloned() else { return Ok(None) };
        let named = (schema.digest, written.1.clone());
        if let Some(known) = self.names.0.lock().get(&named) {
            return Ok(known.clone());
        }
        let (image, (_, message)) = (Arc::clone(image), written.clone());
        let read = move |_: &CancellationToken| {
            let language = Language::named(&schema.language)?;
            let others = referenced(&image.schemas, "", &schema.references).ok()?;
            let others: Vec<Reference<'_>> =
                others.iter().map(|(name, schema)| Reference { name, text: &schema.text }).collect();
            record_name(language, &schema.text, &others, &message).ok()?
        };
        let name: Option<Arc<str>> =
            self.beside(read).await.map_err(|_: SchemaRefusal| BatchRefusal::Undecided)?.map(Arc::from);
        let mut names = self.names.0.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(named, name.clone());
        Ok(name)
    }
}

/// Collects the schemas that the keys or values of a batch use.
#[derive(Clone)]
struct UsedSchemas {
    image: Arc<MetadataImage>,
    part: RecordPart,
    strategy: SubjectNameStrategy,
    /// The previous record's schema, and whether its subject depends on the Protobuf message. Most batches use one schema.
    last: Option<(SchemaId, bool)>,
    /// Each schema with the index of the first record that uses it.
    found: BTreeMap<WrittenBy, u32>,
}

impl UsedSchemas {
    fn has_messages(&self, id: SchemaId) -> bool {
        let schema =
            self.image.schemas.schema("", id).filter(|_| self.strategy != SubjectNameStrategy::Topic);
        schema.is_some_and(|schema| schema.language == Language::Protobuf.name())
    }
}

impl RecordVisitor for UsedSchemas {
    fn visit(&mut self, at: u32, record: &Record<'_>) -> Result<(), RecordError> {
        // Tombstones and records without a key have nothing to check.
        let Some(data) = part_of(record, self.part) else { return Ok(()) };
        let (id, rest) = framing::split(data).ok_or(RecordError::NoSchemaId { part: self.part })?;
        let id = SchemaId(id);
        match self.last {
            Some((known, false)) if known == id => return Ok(()),
            Some((known, true)) if known == id => {}
            _ => self.last = Some((id, self.has_messages(id))),
        }
        let message = match self.last {
            Some((_, true)) => framing::message(rest).map_or_else(Vec::new, |(message, _)| message),
            _ => Vec::new(),
        };
        self.found.entry((id, message)).or_insert(at);
        Ok(())
    }
}
