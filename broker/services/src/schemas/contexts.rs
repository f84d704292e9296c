//! Resolves a subject that a client names without a schema context (namespace). Like Confluent's registry, this tries
//! the default context first, and then the other contexts in name order.

use super::{
    Deleted, RegisteredSchema, SchemaRefusal, SchemaRegistry, WhichVersion, find, normal_name,
};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::Schema;
use raftline_proto::time::Monotonic;
use raftline_shard::image::Schemas;
use raftline_shard::image::schemas::context_of;
use std::sync::Arc;

/// Returns the subject's qualified name in each schema context (namespace) other than the default one. Returns nothing
/// if the name already includes a context.
pub(super) fn in_other_contexts<'s>(
    schemas: &'s Schemas,
    subject: &'s str,
) -> impl Iterator<Item = String> {
    let is_named = !subject.is_empty() && context_of(subject).is_empty();
    let contexts = schemas
        .contexts()
        .filter(move |context| is_named && !context.is_empty());
    contexts.map(move |context| format!("{context}{subject}"))
}

/// Looks up a version of a subject. If the default schema context (namespace) lacks it, tries the other contexts.
///
/// # Errors
/// Returns the error for the subject as named, if no context has the version.
pub fn find_anywhere(
    schemas: &Schemas,
    subject: &str,
    which: WhichVersion,
    deleted: Deleted,
) -> Result<RegisteredSchema, SchemaRefusal> {
    find(schemas, subject, which, deleted).or_else(|refusal| {
        let mut others = in_other_contexts(schemas, subject);
        others
            .find_map(|name| find(schemas, &name, which, deleted).ok())
            .ok_or(refusal)
    })
}

/// Returns the schema context (namespace) in which to look up the schema `id` for a client that names `subject`. The
/// flag is false if the subject has no context prefix, and no context has a subject of that name that uses this id.
pub fn context_of_id<'s>(
    schemas: &'s Schemas,
    subject: Option<&'s str>,
    id: SchemaId,
) -> (&'s str, bool) {
    let subject = normal_name(subject.unwrap_or_default());
    let within = context_of(subject);
    let is_of = |name: &str| {
        schemas
            .versions_of(context_of(name), id)
            .any(|(known, _)| **known == *name)
    };
    if !within.is_empty() || subject.is_empty() || is_of(subject) {
        return (within, true);
    }

    let found = in_other_contexts(schemas, subject).find(|name| is_of(name));
    let context = found.and_then(|name| {
        schemas
            .contexts()
            .find(|context| ***context == *context_of(&name))
    });
    context.map_or((within, false), |context| (context, true))
}

impl SchemaRegistry {
    /// Returns the schema with this id and its context (namespace), which `subject` selects. Ids never change, so a
    /// schema found in the local metadata needs no confirmation from the controller.
    ///
    /// # Errors
    /// Fails if no schema has the id.
    pub async fn by_id(
        &self,
        subject: Option<&str>,
        id: SchemaId,
        deadline: Option<Monotonic>,
    ) -> Result<(Arc<Schema>, String), SchemaRefusal> {
        let look = |schemas: &Schemas, is_current: bool| {
            let (context, is_of_subject) = context_of_id(schemas, subject, id);
            let schema = schemas
                .schema(context, id)
                .filter(|_| is_of_subject || is_current)?;
            Some((Arc::clone(schema), context.to_owned()))
        };
        if let Some(found) = look(&self.view.image().schemas, false) {
            return Ok(found);
        }

        let image = self.current(deadline).await?;
        look(&image.schemas, true).ok_or(SchemaRefusal::SchemaNotFound(Some(id)))
    }
}
