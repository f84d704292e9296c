//! The schema registry's state: schemas, subject versions and subject settings. The cost of a clone or a change hardly
//! depends on the registry's size.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use core::ops::Bound;
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::Schema;
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

/// All subjects and schemas. Clones share their common structure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schemas {
    subjects: RedBlackTreeMapSync<Arc<str>, Arc<SubjectImage>>,
    contexts: RedBlackTreeMapSync<Arc<str>, ContextImage>,
    /// An index of all schema references. Each item is the referenced subject and version, then the schema context
    /// (namespace) and id of the referring schema.
    referrers: RedBlackTreeSetSync<(Arc<str>, u32, Arc<str>, SchemaId)>,
    schema_count: usize,
    /// Estimated memory of the schemas, versions and subjects.
    bytes: u64,
}

/// Estimated memory of one entry in a tree, beyond the strings that it holds.
const ENTRY_BYTES: u64 = 128;

/// Estimated memory of a version: one entry in its subject and one in the index by id.
pub(crate) const VERSION_BYTES: u64 = 2 * ENTRY_BYTES;

/// Estimates the memory of a stored schema and its index entries.
pub(crate) fn schema_bytes(context: &str, schema: &Schema) -> u64 {
    // The index of referrers holds a second, qualified copy of the subject's name.
    let references = schema.references.iter().map(|reference| {
        2 * ENTRY_BYTES
            + (reference.name.len() + 2 * reference.subject.len() + context.len()) as u64
    });
    let strings = schema.language.len() + schema.text.len() + schema.details.len();
    3 * ENTRY_BYTES + strings as u64 + references.sum::<u64>()
}

/// Estimates the memory of a subject without its versions.
pub(crate) fn subject_bytes(name: &str, configs: &BTreeMap<String, String>) -> u64 {
    let configs = configs
        .iter()
        .map(|(key, value)| 4 * ENTRY_BYTES + (key.len() + value.len()) as u64);
    3 * ENTRY_BYTES + name.len() as u64 + configs.sum::<u64>()
}

/// A subject's versions and settings. This type also holds the settings of a whole schema context (namespace).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubjectImage {
    /// The versions by number, including soft-deleted ones.
    pub versions: BTreeMap<u32, SubjectVersion>,
    /// The subject's own settings, without inherited ones.
    pub configs: BTreeMap<String, String>,
}

/// The schema that a subject version uses, and whether the version is soft-deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubjectVersion {
    pub id: SchemaId,
    pub is_deleted: bool,
}

/// A schema context: a set of schemas that share one id sequence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ContextImage {
    schemas: RedBlackTreeMapSync<SchemaId, Arc<Schema>>,
    /// The schema ids by digest. An import from another registry can give one schema several ids.
    ids: RedBlackTreeSetSync<([u8; 32], SchemaId)>,
    /// The subject versions that use each schema. Invariant: every stored schema has at least one.
    versions: RedBlackTreeSetSync<(SchemaId, Arc<str>, u32)>,
    /// The next id to allocate. Invariant: above every id ever used.
    next: SchemaId,
}

/// Returns the prefix of a subject name that selects its schema context, or namespace (`:.context:`). Returns an empty
/// string for the default context.
#[must_use]
pub fn context_of(subject: &str) -> &str {
    let end = subject
        .starts_with(CONTEXT_START)
        .then(|| subject[1..].find(':'))
        .flatten();
    end.map_or("", |end| &subject[..end + 2])
}

/// Returns the full name of a subject that is referenced by a schema in the schema context (namespace) `context`.
#[must_use]
pub fn qualified(context: &str, subject: &str) -> String {
    match subject.strip_prefix(DEFAULT_CONTEXT) {
        Some(subject) => subject.into(),
        None if context_of(subject).is_empty() => [context, subject].concat(),
        None => subject.into(),
    }
}

/// The characters that begin a subject name with a schema context (namespace) prefix.
const CONTEXT_START: &str = ":.";

/// The subject name prefix that explicitly selects the default schema context (namespace).
pub const DEFAULT_CONTEXT: &str = ":.:";

impl Schemas {
    /// Returns the number of schemas.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.schema_count
    }

    /// Returns true if there are no schemas.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.schema_count == 0
    }

    /// Estimates the memory of all schemas, versions and subjects, in bytes. Schema contexts are not counted, because
    /// their number has its own limit.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts the subjects, including those that have only settings.
    #[must_use]
    pub fn subject_count(&self) -> usize {
        self.subjects.size()
    }

    /// Counts the schema contexts (namespaces) other than the default one.
    #[must_use]
    pub fn named_context_count(&self) -> usize {
        self.contexts.size() - usize::from(self.has_context(""))
    }

    /// Returns true if a schema was ever registered in this schema context (namespace).
    #[must_use]
    pub fn has_context(&self, context: &str) -> bool {
        self.contexts.contains_key(context)
    }

    /// Looks up a subject. The settings of a schema context (namespace) are stored like a subject, under the context's
    /// prefix. The global settings are stored under the empty name.
    #[must_use]
    pub fn subject(&self, name: &str) -> Option<&Arc<SubjectImage>> {
        self.subjects.get(name)
    }

    /// Returns the subjects whose names start with `prefix`, sorted by name. Entries that hold the settings of a schema
    /// context (namespace) are included.
    pub fn subjects<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<SubjectImage>)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.subjects
            .range::<str, _>(from)
            .take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Returns every schema context (namespace) that ever existed, sorted by name.
    pub fn contexts(&self) -> impl Iterator<Item = &Arc<str>> {
        self.contexts.keys()
    }

    /// Looks up a schema by its schema context (namespace) and id.
    #[must_use]
    pub fn schema(&self, context: &str, id: SchemaId) -> Option<&Arc<Schema>> {
        self.contexts.get(context)?.schemas.get(&id)
    }

    /// Returns the schemas of a schema context (namespace), sorted by id.
    pub fn schemas(
        &self,
        context: &str,
    ) -> impl DoubleEndedIterator<Item = (SchemaId, &Arc<Schema>)> {
        let context = self.contexts.get(context);
        context
            .into_iter()
            .flat_map(|context| context.schemas.iter().map(|(id, schema)| (*id, schema)))
    }

    /// Returns the lowest id of the schema with this digest.
    #[must_use]
    pub fn id_of(&self, context: &str, digest: &[u8; 32]) -> Option<SchemaId> {
        let (found, id) = self
            .contexts
            .get(context)?
            .ids
            .range((*digest, SchemaId(0))..)
            .next()?;
        (found == digest).then_some(*id)
    }

    /// Returns the schema context (namespace) and id of every schema whose digest begins with `start`.
    pub fn with_digest(&self, start: [u8; 16]) -> impl Iterator<Item = (&Arc<str>, SchemaId)> {
        let mut from = [0; 32];
        from[..start.len()].copy_from_slice(&start);
        self.contexts.iter().flat_map(move |(name, context)| {
            let found = context.ids.range((from, SchemaId(0))..);
            let found = found.take_while(move |(digest, _)| digest.starts_with(&start));
            found.map(move |(_, id)| (name, *id))
        })
    }

    /// Returns the id that the next new schema in this schema context (namespace) will get.
    #[must_use]
    pub fn next_id(&self, context: &str) -> SchemaId {
        self.contexts
            .get(context)
            .map_or(SchemaId(1), |context| context.next)
    }

    /// Returns the subject and number of every version that uses a schema.
    pub fn versions_of(
        &self,
        context: &str,
        id: SchemaId,
    ) -> impl Iterator<Item = (&Arc<str>, u32)> {
        let from = (id, Arc::from(""), 0);
        let context = self.contexts.get(context);
        let versions = context
            .into_iter()
            .flat_map(move |context| context.versions.range(from.clone()..));
        versions
            .take_while(move |(of, ..)| *of == id)
            .map(|(_, subject, version)| (subject, *version))
    }

    /// Returns the schema context (namespace) and id of every schema that references a subject version.
    pub fn referrers(
        &self,
        subject: &str,
        version: u32,
    ) -> impl Iterator<Item = (&Arc<str>, SchemaId)> {
        let subject: Arc<str> = Arc::from(subject);
        let from = (Arc::clone(&subject), version, Arc::from(""), SchemaId(0));
        let found = self.referrers.range(from..);
        let found = found.take_while(move |(of, at, ..)| *of == subject && *at == version);
        found.map(|(_, _, context, id)| (context, *id))
    }

    /// Adds a schema, which stays until the last version that uses it is removed.
    ///
    /// # Errors
    /// Fails if the id is in use.
    pub(crate) fn add(
        &mut self,
        context: &str,
        id: SchemaId,
        schema: &Arc<Schema>,
    ) -> Result<(), &'static str> {
        let (name, mut changed) = self.context(context);
        if changed.schemas.contains_key(&id) {
            return Err("the schema id is already in use");
        }

        for reference in &schema.references {
            let subject = Arc::from(qualified(context, &reference.subject));
            self.referrers
                .insert_mut((subject, reference.version, Arc::clone(&name), id));
        }
        self.schema_count += 1;
        self.bytes += schema_bytes(context, schema);
        changed.schemas.insert_mut(id, Arc::clone(schema));
        changed.ids.insert_mut((schema.digest, id));
        changed.next = changed.next.max(SchemaId(id.0.saturating_add(1)));
        self.contexts.insert_mut(name, changed);
        Ok(())
    }

    /// Adds a subject version, or changes its soft-deleted flag.
    ///
    /// # Errors
    /// Fails if the schema does not exist, or if the version already uses another schema.
    pub(crate) fn set_version(
        &mut self,
        subject: &str,
        number: u32,
        version: SubjectVersion,
    ) -> Result<(), &'static str> {
        let (context, mut changed) = self.context(context_of(subject));
        if !changed.schemas.contains_key(&version.id) {
            return Err("a subject version refers to an unknown schema id");
        }

        let (name, mut image) = self.named(subject);
        if image
            .versions
            .get(&number)
            .is_some_and(|known| known.id != version.id)
        {
            return Err("an existing version of a subject cannot be given a different schema");
        }

        Arc::make_mut(&mut image).versions.insert(number, version);
        changed
            .versions
            .insert_mut((version.id, Arc::clone(&name), number));
        self.put(name, image);
        self.contexts.insert_mut(context, changed);
        Ok(())
    }

    /// Removes a subject version permanently, and also its schema if no other version uses it.
    ///
    /// # Errors
    /// Fails if the version does not exist.
    pub(crate) fn remove_version(
        &mut self,
        subject: &str,
        number: u32,
    ) -> Result<(), &'static str> {
        let (name, mut image) = self.named(subject);
        let version = Arc::make_mut(&mut image).versions.remove(&number);
        let id = version
            .ok_or("the schema version to remove does not exist")?
            .id;
        let (context, mut changed) = self.context(context_of(subject));
        changed
            .versions
            .remove_mut(&(id, Arc::clone(&name), number));
        self.contexts.insert_mut(Arc::clone(&context), changed);
        self.put(name, image);

        if self.versions_of(&context, id).next().is_none() {
            self.forget(&context, id);
        }
        Ok(())
    }

    /// Replaces a subject's settings.
    pub(crate) fn configure(&mut self, subject: &str, configs: &BTreeMap<String, String>) {
        let (name, mut image) = self.named(subject);
        Arc::make_mut(&mut image).configs.clone_from(configs);
        self.put(name, image);
    }

    /// Marks the ids below `next` as allocated in a schema context (namespace).
    ///
    /// # Errors
    /// Fails if the next id would decrease, which would reuse ids.
    pub(crate) fn set_next_id(
        &mut self,
        context: &str,
        next: SchemaId,
    ) -> Result<(), &'static str> {
        let (name, mut changed) = self.context(context);
        if next < changed.next {
            return Err("schema ids would be allocated twice");
        }
        changed.next = next;
        self.contexts.insert_mut(name, changed);
        Ok(())
    }

    fn forget(&mut self, context: &str, id: SchemaId) {
        let (name, mut changed) = self.context(context);
        let Some(schema) = changed.schemas.get(&id).cloned() else {
            return;
        };

        changed.schemas.remove_mut(&id);
        changed.ids.remove_mut(&(schema.digest, id));
        for reference in &schema.references {
            let subject = Arc::from(qualified(context, &reference.subject));
            self.referrers
                .remove_mut(&(subject, reference.version, Arc::clone(&name), id));
        }

        self.schema_count -= 1;
        self.bytes -= schema_bytes(context, &schema);
        self.contexts.insert_mut(name, changed);
    }

    /// Returns a copy of a schema context (namespace), or a new one, for the caller to modify and store.
    fn context(&self, name: &str) -> (Arc<str>, ContextImage) {
        let known = self.contexts.get_key_value(name);
        let known = known.map(|(name, context)| (Arc::clone(name), context.clone()));
        known.unwrap_or_else(|| {
            (
                name.into(),
                ContextImage {
                    next: SchemaId(1),
                    ..ContextImage::default()
                },
            )
        })
    }

    /// Returns a copy of a subject, or a new one, for the caller to modify and store.
    fn named(&self, name: &str) -> (Arc<str>, Arc<SubjectImage>) {
        let known = self.subjects.get_key_value(name);
        let known = known.map(|(name, subject)| (Arc::clone(name), Arc::clone(subject)));
        known.unwrap_or_else(|| (name.into(), Arc::default()))
    }

    /// Stores a subject, or removes it if it has no versions and no settings.
    fn put(&mut self, name: Arc<str>, image: Arc<SubjectImage>) {
        let bytes = |image: &SubjectImage| {
            subject_bytes(&name, &image.configs) + VERSION_BYTES * image.versions.len() as u64
        };
        self.bytes -= self.subjects.get(&name).map_or(0, |before| bytes(before));
        if *image == SubjectImage::default() {
            self.subjects.remove_mut(&name);
        } else {
            self.bytes += bytes(&image);
            self.subjects.insert_mut(name, image);
        }
    }
}
