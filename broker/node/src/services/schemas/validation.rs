//! Whether the records of a batch are written by schemas that their topic wants (`confluent.value.schema.validation`).

use super::{Deleted, SchemaRefusal, SchemaRegistry, referenced};
use crate::services::batches::part_of;
use crate::services::broker::Broker;
use crate::services::partitions::Writable;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::batch::{BatchError, BatchView, RecordError, RecordPart};
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, Reference, framing, record_name};
use raftline_shard::coordinator::configs::{SubjectNameStrategy, schemas_wanted};
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Why a batch is not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchRefusal {
    Invalid(BatchError),
    /// Nobody can say at the moment whether its schemas are registered.
    Undecided,
}

/// What is said of [`BatchRefusal::Undecided`].
pub(crate) const SCHEMAS_UNDECIDED: &str = "the topic has confluent.key.schema.validation or confluent.value.schema.validation on, and this broker cannot find out now whether \
     the records' schemas are registered: nothing was appended, try again";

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
    /// Checks a batch for a topic.
    ///
    /// # Errors
    /// The first thing found wrong.
    pub(crate) async fn check(&self, topic: Writable<'_>, bytes: &Bytes) -> Result<BatchInfo, BatchRefusal> {
        let info = self.partitions.check(topic, bytes).map_err(BatchRefusal::Invalid)?;
        let topic = topic.topic();
        for part in [RecordPart::Key, RecordPart::Value] {
            if let Some(strategy) = schemas_wanted(&topic.configs, part) {
                // Apart, so that those who do not want this do not carry it with them.
                Box::pin(self.schemas.validate(topic, (part, strategy), bytes)).await?;
            }
        }
        Ok(info)
    }
}

impl SchemaRegistry {
    async fn validate(
        &self,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        bytes: &Bytes,
    ) -> Result<(), BatchRefusal> {
        let (mut image, mut is_latest) = (self.view.image(), false);
        while let Some(((id, message), at)) = self.unwanted(&image, topic, (part, strategy), bytes).await? {
            if is_latest {
                let of_message = !message.is_empty();
                let reason = RecordError::SchemaRefused { part, id: id.0, of_message };
                return Err(BatchRefusal::Invalid(BatchError::Record { at, reason }));
            }
            // It may have been registered a moment ago, through another broker.
            image = self.current(None).await.map_err(|_| BatchRefusal::Undecided)?;
            is_latest = true;
        }
        Ok(())
    }

    /// The first schema that the topic does not want, by what is known in this image, and the first record that is written by it.
    async fn unwanted(
        &self,
        image: &Arc<MetadataImage>,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        bytes: &Bytes,
    ) -> Result<Option<(WrittenBy, u32)>, BatchRefusal> {
        let has_messages = |id| {
            let schema = image.schemas.schema("", id).filter(|_| strategy != SubjectNameStrategy::Topic);
            schema.is_some_and(|schema| schema.language == Language::Protobuf.name())
        };
        for (written, at) in written(bytes, part, has_messages).map_err(BatchRefusal::Invalid)? {
            if !self.is_wanted(image, topic, (part, strategy), &written).await? {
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

/// By what the keys or values of a batch are written, each with the first record that is. Some schemas have messages, and say which.
fn written(
    bytes: &Bytes,
    part: RecordPart,
    has_messages: impl Fn(SchemaId) -> bool,
) -> Result<BTreeMap<WrittenBy, u32>, BatchError> {
    let mut found = BTreeMap::new();
    // Most batches are written by one schema.
    let mut last = None;
    for (record, at) in BatchView::open(bytes)?.records().zip(0..) {
        // There is nothing to read of those that have none: a deletion of a compacted topic.
        let Some(data) = part_of(&record?, part) else { continue };
        let Some((id, rest)) = framing::split(data) else {
            return Err(BatchError::Record { at, reason: RecordError::NoSchemaId { part } });
        };
        let id = SchemaId(id);
        match last {
            Some((known, false)) if known == id => continue,
            Some((known, true)) if known == id => {}
            _ => last = Some((id, has_messages(id))),
        }
        let message = match last {
            Some((_, true)) => framing::message(rest).map_or_else(Vec::new, |(message, _)| message),
            _ => Vec::new(),
        };
        found.entry((id, message)).or_insert(at);
    }
    Ok(found)
}
