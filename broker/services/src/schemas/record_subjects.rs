//! Decides whether a record's schema is registered under the subject that its topic's naming strategy requires.

use super::{Deleted, SchemaRefusal, SchemaRegistry, referenced};
use parking_lot::Mutex;
use raftline_proto::batch::RecordPart;
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, Reference, record_name};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::SubjectNameStrategy;
use std::collections::HashMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// A cache of record type names. It is keyed by the schema's digest and not its id, because an import can reuse a
/// deleted schema's id.
#[derive(Debug, Default)]
pub(super) struct RecordNames(Mutex<HashMap<NamedType, Option<Arc<str>>>>);

/// A schema's digest and, for Protobuf, the index path of a message in it.
type NamedType = ([u8; 32], Vec<usize>);

/// The number of names at which the cache is cleared.
const NAMES_MAX: usize = 10_000;

/// A record's writer schema: its id and, for Protobuf, the index path of the message.
pub(crate) type WriterSchema = (SchemaId, Vec<usize>);

impl SchemaRegistry {
    /// Returns whether the schema is an undeleted version of the subject that the topic's subject naming strategy
    /// requires.
    pub(crate) async fn is_accepted(
        &self,
        image: &Arc<MetadataImage>,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        written: &WriterSchema,
    ) -> Result<bool, SchemaRefusal> {
        let subject = match strategy {
            SubjectNameStrategy::Topic => format!("{}-{}", topic.name, part.name()),
            SubjectNameStrategy::Record | SubjectNameStrategy::TopicRecord => {
                let Some(name) = self.name_of(image, written).await? else {
                    return Ok(false);
                };
                match strategy {
                    SubjectNameStrategy::TopicRecord => format!("{}-{name}", topic.name),
                    _ => name.to_string(),
                }
            }
        };

        let versions = image
            .schemas
            .subject(&subject)
            .into_iter()
            .flat_map(|subject| subject.versions.values());
        Ok(versions
            .into_iter()
            .any(|version| version.id == written.0 && Deleted::Excluded.admits(version)))
    }

    /// Returns the record type's name, or `None` if the schema does not exist or has no name.
    async fn name_of(
        &self,
        image: &Arc<MetadataImage>,
        written: &WriterSchema,
    ) -> Result<Option<Arc<str>>, SchemaRefusal> {
        let Some(schema) = image.schemas.schema("", written.0).cloned() else {
            return Ok(None);
        };

        let named = (schema.digest, written.1.clone());
        if let Some(known) = self.names.0.lock().get(&named) {
            return Ok(known.clone());
        }

        let image = Arc::clone(image);
        let (_, message) = written.clone();
        let read = move |_: &CancellationToken| {
            let language = Language::named(&schema.language)?;
            let others = referenced(&image.schemas, "", &schema.references).ok()?;
            let others: Vec<Reference<'_>> = others
                .iter()
                .map(|(name, schema)| Reference {
                    name,
                    text: &schema.text,
                })
                .collect();
            record_name(language, &schema.text, &others, &message).ok()?
        };
        let name: Option<Arc<str>> = self.run_blocking(read).await?.map(Arc::from);

        let mut names = self.names.0.lock();
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names.insert(named, name.clone());
        Ok(name)
    }
}
