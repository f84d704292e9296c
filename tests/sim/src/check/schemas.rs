//! Checks the schema registry. Ids and schemas map one-to-one and never change, and a subject's versions have no gaps.
//! Once a subject is marked as accepting no new versions, it gets none, even from a request that was validated earlier.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::ids::{Index, SchemaId};
use raftline_shard::image::Schemas;

use super::{Check, Ledger};
use crate::clients::schema_registrar::is_closed;
use crate::facts::Fact;

#[derive(Debug, Default)]
pub(super) struct SchemaIds {
    given: BTreeMap<SchemaId, [u8; 32]>,
    /// The contents of the schema registry after each of the most recent metadata log entries.
    known: BTreeMap<Index, Schemas>,
}

/// The number of recent metadata entries whose schemas the checker remembers.
const ENTRIES: usize = 200;

impl Check for SchemaIds {
    fn name(&self) -> &'static str {
        "a schema has one id, and an id one schema"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::Published { life, image } = fact else {
            return Ok(());
        };
        if image.schemas.is_empty() || self.known.contains_key(&image.applied) {
            return Ok(());
        }

        let mut digests = BTreeSet::new();
        for (id, schema) in image.schemas.schemas("") {
            let given = self.given.entry(id).or_insert(schema.digest);
            if *given != schema.digest || !digests.insert(schema.digest) {
                return Err(format!(
                    "{life} knows id {id} of a schema that has another, or that another has"
                ));
            }
        }

        let before = image
            .applied
            .previous()
            .and_then(|before| self.known.get(&before));

        for (name, subject) in image.schemas.subjects("") {
            let numbers: Vec<u32> = subject.versions.keys().copied().collect();
            if !numbers
                .iter()
                .copied()
                .eq(1..=u32::try_from(numbers.len()).unwrap_or(u32::MAX))
            {
                return Err(format!("{life} knows the versions {numbers:?} of {name}"));
            }

            let was = before.and_then(|before| before.subject(name));
            if was.is_some_and(|was| is_closed(was) && was.versions.len() < subject.versions.len())
            {
                return Err(format!(
                    "{life} knows a new version of {name}, which was closed"
                ));
            }
        }

        self.known.insert(image.applied, image.schemas.clone());
        if self.known.len() > ENTRIES {
            self.known.pop_first();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_proto::ids::ClusterId;
    use raftline_proto::metadata::{MetadataRecord, Schema};
    use raftline_shard::controller::apply::apply;
    use raftline_shard::image::MetadataImage;
    use std::sync::Arc;

    /// Applies the metadata log entries in order, and returns the resulting metadata after each one.
    fn images(entries: &[&[MetadataRecord]]) -> Vec<Arc<MetadataImage>> {
        let mut image = MetadataImage::default();
        let cluster = MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level: 5,
        };
        apply(&mut image, &cluster).unwrap();

        let after = |(at, records): (u64, &&[MetadataRecord])| {
            for record in records.iter() {
                apply(&mut image, record).unwrap();
            }
            image.applied = Index(at);
            Arc::new(image.clone())
        };
        (1..).zip(entries).map(after).collect()
    }

    fn schema(id: u32, number: u8) -> MetadataRecord {
        let text = String::new();
        let details = String::new();
        let references = Vec::new();
        let schema = Schema {
            language: "AVRO".into(),
            text,
            references,
            details,
            digest: [number; 32],
        };

        MetadataRecord::Schema {
            context: String::new(),
            id: SchemaId(id),
            schema: Arc::new(schema),
        }
    }

    fn version(version: u32, id: u32) -> MetadataRecord {
        MetadataRecord::SubjectVersion {
            subject: "s".into(),
            version,
            id: SchemaId(id),
            is_deleted: false,
        }
    }

    #[test]
    fn rejects_reused_ids_version_gaps_and_new_versions_of_closed_subjects() {
        let trip = |entries: &[&[MetadataRecord]], what: &str| {
            let images = images(entries);
            let facts: Vec<Fact<'_>> = images
                .iter()
                .map(|image| Fact::Published {
                    life: life(1),
                    image,
                })
                .collect();

            if what.is_empty() {
                must_pass(SchemaIds::default(), &facts);
            } else {
                must_fail(SchemaIds::default(), &facts, what);
            }
        };

        let gone = MetadataRecord::SubjectVersionRemoved {
            subject: "s".into(),
            version: 1,
        };
        let closed = [("closed".to_owned(), "true".to_owned())].into();
        let closed = MetadataRecord::SubjectConfigured {
            subject: "s".into(),
            configs: closed,
        };

        trip(
            &[
                &[schema(1, 1), version(1, 1)],
                &[schema(2, 2), version(2, 2)],
            ],
            "",
        );
        trip(
            &[
                &[schema(1, 1), version(1, 1)],
                &[gone, schema(1, 2), version(1, 1)],
            ],
            "id 1",
        );

        trip(
            &[&[schema(1, 1), version(1, 1), schema(2, 1), version(2, 2)]],
            "id 2",
        );
        trip(&[&[schema(1, 1), version(2, 1)]], "the versions [2]");

        let closes: &[MetadataRecord] = &[schema(1, 1), version(1, 1), closed];
        trip(&[closes, &[schema(2, 2), version(2, 2)]], "was closed");
    }
}
