//! Finds the stored schema that is equivalent to a client's schema, even if their texts differ.
//!
//! Schemas are first matched by digest. Equivalent schemas can have different digests, and the digest algorithm cannot
//! be improved, because brokers of every release derive ids and GUIDs from it. So when no digest matches, the schemas'
//! canonical forms are compared. Those are computed on demand and never stored.

use super::Details;
use super::guid::imported_text;
use super::{RegisteredSchema, as_references, referenced};
use parking_lot::Mutex;
use raftline_proto::metadata::Schema;
use raftline_schemas::{Language, canonical_form, protobuf, record_name};
use raftline_security::digest::sha256;
use raftline_shard::image::Schemas;
use raftline_shard::image::schemas::{SubjectVersion, context_of, qualified};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The number of entries at which the [`CanonicalForms`] cache is cleared. That many take about 8 MiB.
const CACHED_FORMS_MAX: usize = 100_000;

/// How many of the newest schemas in a schema context (namespace) are searched for an equivalent one, whose id a new
/// registration can reuse.
const SEARCHED_SCHEMAS_MAX: usize = 10_000;

/// The maximum number of schemas that one search for an equivalent schema parses and compares.
const COMPARED_SCHEMAS_MAX: usize = 256;

type Hash = [u8; 32];

/// A cache of the hash of each schema's canonical form. The key is a hash over the digests of the schema and its
/// references.
#[derive(Debug, Default)]
pub(super) struct CanonicalForms(Mutex<HashMap<Hash, Option<Hash>>>);

impl CanonicalForms {
    /// Returns the hash of the schema's canonical form, or `None` if the schema cannot be resolved.
    fn get(&self, schemas: &Schemas, context: &str, schema: &Schema) -> Option<Hash> {
        let others = referenced(schemas, context, &schema.references).ok()?;
        let digests = others
            .iter()
            .map(|(_, other)| other.digest)
            .chain([schema.digest]);
        let key = sha256(digests);
        if let Some(form) = self.0.lock().get(&key) {
            return *form;
        }

        let form = canonical_form(
            Language::named(&schema.language)?,
            &schema.text,
            &as_references(&others),
        );
        let form = form.ok().map(|form| sha256([form]));

        let mut forms = self.0.lock();
        if forms.len() >= CACHED_FORMS_MAX {
            forms.clear();
        }
        forms.insert(key, form);
        form
    }
}

/// The state with which one request searches for an equivalent schema on a blocking thread.
#[derive(Clone, Copy)]
pub(super) struct Matcher<'a> {
    pub(super) schemas: &'a Schemas,
    pub(super) forms: &'a CanonicalForms,
    /// A token that is cancelled when the client no longer waits for the answer.
    pub(super) cancelled: &'a CancellationToken,
}

impl Matcher<'_> {
    /// Returns the newest of `versions` whose schema has the same digest as `wanted`, or else a version with an
    /// equivalent schema. `sent` is the text as the client sent it.
    pub(super) fn version(
        self,
        subject: &str,
        versions: &BTreeMap<u32, SubjectVersion>,
        wanted: &Schema,
        sent: &str,
    ) -> Option<RegisteredSchema> {
        let context = context_of(subject);
        let newest = |is_match: &dyn Fn(&Schema) -> bool| {
            let mut versions = versions
                .iter()
                .rev()
                .take_while(|_| !self.cancelled.is_cancelled());

            versions.find_map(|(number, SubjectVersion { id, .. })| {
                let schema = Arc::clone(
                    self.schemas
                        .schema(context, *id)
                        .filter(|schema| is_match(schema))?,
                );

                Some(RegisteredSchema {
                    subject: subject.to_owned(),
                    version: *number,
                    id: *id,
                    schema,
                })
            })
        };

        // An Avro schema without references may contain the definitions that the stored one refers to.
        let is_written_out =
            wanted.language == Language::Avro.name() && wanted.references.is_empty();
        let is_candidate = |stored: &Schema| {
            has_same_details(stored, wanted)
                && (is_written_out || has_same_references(context, stored, wanted))
        };

        newest(&|stored| stored.digest == wanted.digest)
            .or_else(|| {
                newest(&|stored| {
                    is_candidate(stored) && self.has_same_form(context, stored, wanted)
                })
            })
            .or_else(|| {
                let is_old_text = protobuf::is_printed_without_options(sent)?;
                newest(&|stored| is_candidate(stored) && is_old_text(&stored.text))
            })
    }

    /// Searches all subjects of a schema context (namespace) for a schema that is equivalent to `wanted`, so that both
    /// can share an id. The search is bounded. If it misses a match, `wanted` gets a new id.
    pub(super) fn shared(self, context: &str, wanted: &Schema) -> Option<Arc<Schema>> {
        let language =
            Language::named(&wanted.language).filter(|language| *language != Language::Json)?;
        if self.schemas.id_of(context, &wanted.digest).is_some() {
            return None;
        }

        let others = referenced(self.schemas, context, &wanted.references).ok()?;
        let name = record_name(language, &wanted.text, &as_references(&others), &[])
            .ok()?
            .unwrap_or_default();
        let name = name.rsplit('.').next().unwrap_or_default();
        let newest = self
            .schemas
            .schemas(context)
            .rev()
            .take(SEARCHED_SCHEMAS_MAX)
            .map(|(_, stored)| stored);

        let candidates = newest.filter(|stored| {
            has_same_details(stored, wanted)
                && stored.text.contains(name)
                && has_same_references(context, stored, wanted)
        });
        let mut candidates = candidates
            .take(COMPARED_SCHEMAS_MAX)
            .take_while(|_| !self.cancelled.is_cancelled());
        candidates
            .find(|stored| self.has_same_form(context, stored, wanted))
            .cloned()
    }

    fn has_same_form(self, context: &str, stored: &Schema, wanted: &Schema) -> bool {
        let form = |schema| self.forms.get(self.schemas, context, schema);
        form(wanted).is_some_and(|wanted| form(stored) == Some(wanted))
    }
}

fn has_same_details(one: &Schema, other: &Schema) -> bool {
    let has_guid = imported_text(one).or(imported_text(other)).is_some();
    one.language == other.language
        && (one.details == other.details || (has_guid && Details::of(one) == Details::of(other)))
}

/// Compares the references of two schemas, ignoring their order.
fn has_same_references(context: &str, one: &Schema, other: &Schema) -> bool {
    let references = |schema: &Schema| -> HashSet<_> {
        schema
            .references
            .iter()
            .map(|it| (it.name.clone(), qualified(context, &it.subject), it.version))
            .collect()
    };
    references(one) == references(other)
}
