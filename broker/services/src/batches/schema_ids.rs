//! Checks that the records of a batch use schemas that are registered for their topic (`confluent.value.schema.validation`).

use super::scan::{RecordVisitor, ScanBudget};
use super::{BatchRefusal, BatchValidator, part_of};
use crate::schemas::WriterSchema;
use bytes::Bytes;
use raftline_proto::batch::{BatchError, Record, RecordError, RecordPart};
use raftline_proto::ids::SchemaId;
use raftline_schemas::{Language, framing};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::SubjectNameStrategy;
use std::collections::BTreeMap;
use std::sync::Arc;

impl BatchValidator {
    /// Checks that the keys or values of a batch use schemas that are registered for the topic.
    pub(super) async fn check_schemas(
        &self,
        topic: &TopicImage,
        (part, strategy): (RecordPart, SubjectNameStrategy),
        bytes: &Bytes,
        budget: &mut ScanBudget<'_>,
    ) -> Result<(), BatchRefusal> {
        let mut image = self.view.image();
        let mut is_latest = false;
        loop {
            let used = UsedSchemas {
                image: Arc::clone(&image),
                part,
                strategy,
                last: None,
                found: BTreeMap::new(),
            };
            let (used, outcome) = self.scan(budget, bytes, used).await?;
            outcome.map_err(BatchRefusal::Invalid)?;

            let Some(((id, message), at)) = self.first_unaccepted(topic, used).await? else {
                return Ok(());
            };

            if is_latest {
                let of_message = !message.is_empty();
                let reason = RecordError::SchemaRefused {
                    part,
                    id: id.0,
                    of_message,
                };
                return Err(BatchRefusal::Invalid(BatchError::Record { at, reason }));
            }

            // The schema may have been registered a moment ago through another broker.
            image = self
                .schemas
                .current(None)
                .await
                .map_err(|_| BatchRefusal::Undecided)?;
            is_latest = true;
        }
    }

    /// Returns the first used schema that the topic does not accept, and the first record that uses it.
    async fn first_unaccepted(
        &self,
        topic: &TopicImage,
        UsedSchemas {
            image,
            part,
            strategy,
            found,
            ..
        }: UsedSchemas,
    ) -> Result<Option<(WriterSchema, u32)>, BatchRefusal> {
        for (written, at) in found {
            let is_wanted = self
                .schemas
                .is_accepted(&image, topic, (part, strategy), &written)
                .await;
            if !is_wanted.map_err(|_| BatchRefusal::Undecided)? {
                return Ok(Some((written, at)));
            }
        }
        Ok(None)
    }
}

/// Collects the schemas that the keys or values of a batch use.
#[derive(Clone)]
struct UsedSchemas {
    image: Arc<MetadataImage>,
    part: RecordPart,
    strategy: SubjectNameStrategy,
    /// The previous record's schema id, and whether its subject depends on the Protobuf message type. This saves
    /// lookups, since most batches use one schema.
    last: Option<(SchemaId, bool)>,
    /// Each schema with the index of the first record that uses it.
    found: BTreeMap<WriterSchema, u32>,
}

impl UsedSchemas {
    fn has_messages(&self, id: SchemaId) -> bool {
        let schema = self
            .image
            .schemas
            .schema("", id)
            .filter(|_| self.strategy != SubjectNameStrategy::Topic);
        schema.is_some_and(|schema| schema.language == Language::Protobuf.name())
    }
}

impl RecordVisitor for UsedSchemas {
    fn visit(&mut self, at: u32, record: &Record<'_>) -> Result<(), RecordError> {
        // Tombstones and records without a key have nothing to check.
        let Some(data) = part_of(record, self.part) else {
            return Ok(());
        };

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
