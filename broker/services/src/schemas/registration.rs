//! Registers schemas. This broker checks a schema's compatibility against its own metadata. The controller accepts the
//! registration only if the subject has not changed since; otherwise the check is repeated.

use super::contexts::in_other_contexts;
use super::draft::{Details, ParsedDraft, SchemaDraft};
use super::equivalence::Matcher;
use super::explanation::{Reader, explain};
use super::settings::{compatibility, compatibility_group, is_normalizing, mode, validation};
use super::{
    Compatibility, Deleted, Guid, Mode, RegisteredSchema, SchemaRefusal, SchemaRegistry,
    WhichVersion, find, parse, referenced, versions,
};
use futures_util::future::BoxFuture;
use raftline_engine::threads::controller::Reason;
use raftline_proto::limits::SCHEMA_DETAILS_BYTES_MAX;
use raftline_proto::metadata::Schema;
use raftline_proto::time::Monotonic;
use raftline_schemas::{Language, ParsedSchema, TooComplex, Validation};
use raftline_shard::image::Schemas;
use raftline_shard::image::schemas::{SubjectVersion, context_of};
use raftline_shard::types::{ControllerReply, SchemaChange};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The highest id or version of an imported schema. It is below Java clients' limit of 2,147,483,647, to leave numbers
/// for later registrations.
pub(super) const IMPORTED_NUMBER_MAX: u32 = 2_000_000_000;

/// The result of checking a schema for registration.
enum RegistrationPlan {
    /// The subject already has this schema.
    Existing(RegisteredSchema),
    New {
        version: u32,
        schema: Arc<Schema>,
    },
}

impl SchemaRegistry {
    /// Adds a schema as a new version of a subject, or returns the version that already has it.
    ///
    /// # Errors
    /// Fails if the schema is invalid or incompatible, or the subject's mode forbids the change.
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        wanted: SchemaDraft,
        wants_normal_form: bool,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<RegisteredSchema, SchemaRefusal>> {
        Box::pin(async move {
            let id = wanted.id;
            let wanted = Arc::new(wanted);
            loop {
                let image = self.current(deadline).await?;
                let permitted = check_mode(&image.schemas, subject, id.is_some());
                let at = Arc::clone(&image);
                let name = subject.to_owned();
                let asked = Arc::clone(&wanted);
                let forms = Arc::clone(&self.forms);
                let judge = move |cancelled: &CancellationToken| {
                    let mut plan = plan_registration(
                        Matcher {
                            schemas: &at.schemas,
                            forms: &forms,
                            cancelled,
                        },
                        &name,
                        &asked,
                        wants_normal_form,
                    )?;

                    if let RegistrationPlan::New { schema, .. } = &mut plan {
                        assign_guid(&at.schemas, context_of(&name), &asked, schema)?;
                    }
                    Ok::<_, SchemaRefusal>(plan)
                };
                let judged = self.run_blocking(judge).await?;
                let (version, schema) = match judged {
                    // Allowed in any mode: serialisers register an existing schema to learn its id.
                    Ok(RegistrationPlan::Existing(registered)) => return Ok(registered),
                    Ok(RegistrationPlan::New { version, schema }) => {
                        permitted.map(|()| (version, schema))
                    }
                    Err(refusal) => permitted.and(Err(refusal)),
                }?;

                let subject = subject.to_owned();
                let kept = Arc::clone(&schema);
                let change = SchemaChange::Register {
                    subject: subject.clone(),
                    version,
                    id,
                    schema,
                };

                match self
                    .change(&image.schemas, &subject, change, deadline)
                    .await
                {
                    Ok(ControllerReply::SchemaRegistered(id)) => {
                        return Ok(RegisteredSchema {
                            subject,
                            version,
                            id,
                            schema: kept,
                        });
                    }
                    Ok(_) => return Err(SchemaRefusal::UnexpectedReply),
                    // The subject changed concurrently, or the schema may already be registered. Check again.
                    Err(refused)
                        if matches!(
                            refused.reason,
                            Reason::SchemasChanged | Reason::OutcomeUnknown
                        ) =>
                    {
                        if deadline.is_some_and(|deadline| self.clock.monotonic() >= deadline) {
                            return Err(refused.into());
                        }
                    }
                    Err(refused) => return Err(refused.into()),
                }
            }
        })
    }

    /// Finds the version of a subject that has this schema.
    ///
    /// # Errors
    /// Fails if the schema is invalid or no version has it.
    pub async fn look_up(
        &self,
        subject: &str,
        wanted: SchemaDraft,
        deleted: Deleted,
        deadline: Option<Monotonic>,
    ) -> Result<RegisteredSchema, SchemaRefusal> {
        let image = self.current(deadline).await?;
        let name = subject.to_owned();
        let forms = Arc::clone(&self.forms);
        let look = move |left: &CancellationToken| {
            let schemas = &image.schemas;
            let matcher = Matcher {
                schemas,
                forms: &forms,
                cancelled: left,
            };

            look_up(matcher, &name, &wanted, deleted).or_else(|refusal| {
                let mut others =
                    in_other_contexts(schemas, &name).take_while(|_| !left.is_cancelled());
                others
                    .find_map(|name| look_up(matcher, &name, &wanted, deleted).ok())
                    .ok_or(refusal)
            })
        };

        self.run_blocking(look).await?
    }

    /// Returns the schema's incompatibilities with the version `beside`, or with the whole subject. An empty list means
    /// compatible.
    ///
    /// # Errors
    /// Fails if the schema is invalid or the version does not exist.
    pub fn check<'a>(
        &'a self,
        subject: &'a str,
        wanted: SchemaDraft,
        beside: Option<WhichVersion>,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, Result<Vec<String>, SchemaRefusal>> {
        Box::pin(async move {
            let image = self.current(deadline).await?;
            let name = subject.to_owned();
            let check = move |left: &CancellationToken| {
                let schemas = &image.schemas;
                let before = match beside {
                    None => live(schemas, &name),
                    Some(which) => match find(schemas, &name, which, Deleted::Excluded) {
                        Ok(found) => BTreeMap::from([(
                            found.version,
                            SubjectVersion {
                                id: found.id,
                                is_deleted: false,
                            },
                        )]),
                        // A subject's first version is always compatible.
                        Err(_) if which == WhichVersion::Latest => BTreeMap::new(),
                        Err(_) => return Err(SchemaRefusal::VersionNotFound(which)),
                    },
                };

                let ParsedDraft { parsed, .. } =
                    wanted.read(schemas, &name, false, validation(schemas, &name))?;
                incompatibilities((schemas, left), &name, (&parsed, &wanted.details), &before)
            };

            self.run_blocking(check).await?
        })
    }
}

fn look_up(
    matcher: Matcher<'_>,
    subject: &str,
    wanted: &SchemaDraft,
    deleted: Deleted,
) -> Result<RegisteredSchema, SchemaRefusal> {
    let schemas = matcher.schemas;
    let versions = versions(schemas, subject, deleted)?;

    // The subject may hold an imported schema that would not be valid as a new one.
    let as_said = wanted.read(schemas, subject, false, Validation::Lenient)?;
    if let Some(found) = matcher.version(subject, &versions, &as_said.schema, &wanted.text) {
        return Ok(found);
    }

    // The schema may have inherited its metadata and rules from the previous version.
    let last = find(schemas, subject, WhichVersion::Latest, deleted)?;
    let wanted = wanted.clone().completed(Some(&last.schema))?;
    let completed = wanted.read(schemas, subject, false, Validation::Lenient)?;
    let found = matcher.version(subject, &versions, &completed.schema, &wanted.text);
    found.ok_or(SchemaRefusal::SchemaNotFound(None))
}

/// Gives `schema` the GUID of an import. A schema that the context already stores keeps the GUID that it has.
pub(super) fn assign_guid(
    schemas: &Schemas,
    context: &str,
    wanted: &SchemaDraft,
    schema: &mut Arc<Schema>,
) -> Result<(), SchemaRefusal> {
    let id = wanted.id.or_else(|| schemas.id_of(context, &schema.digest));
    let computed = Guid::from(&**schema);
    if let Some(stored) = id.and_then(|id| schemas.schema(context, id)) {
        if stored.digest == schema.digest && Guid::from(&**stored) != computed {
            *schema = Arc::clone(stored);
        }
        return Ok(());
    }

    let Some(guid) = wanted.guid.filter(|guid| *guid != computed) else {
        return Ok(());
    };

    // The digest of a schema with references depends on its context, so equal contents count as the same schema too.
    let is_same = |other: &Arc<Schema>| {
        other.digest == schema.digest
            || (other.text == schema.text
                && other.references == schema.references
                && Details::of(other) == wanted.details)
    };
    let places = [guid.computed_places(schemas), guid.imported_places(schemas)].concat();
    if !places
        .iter()
        .filter_map(|(context, id)| schemas.schema(context, *id))
        .all(is_same)
    {
        return Err(SchemaRefusal::NotPermitted(format!(
            "The GUID {guid} already belongs to a different schema. Import this schema without a GUID"
        )));
    }

    let details = guid.stored_in(&schema.details);
    if details.len() > SCHEMA_DETAILS_BYTES_MAX {
        return Err(SchemaRefusal::InvalidSchema(format!(
            "the schema's GUID, metadata and rules exceed the limit of {SCHEMA_DETAILS_BYTES_MAX} bytes"
        )));
    }

    Arc::make_mut(schema).details = details;
    Ok(())
}

fn live(schemas: &Schemas, subject: &str) -> BTreeMap<u32, SubjectVersion> {
    versions(schemas, subject, Deleted::Excluded).unwrap_or_default()
}

fn check_mode(schemas: &Schemas, subject: &str, is_copied: bool) -> Result<(), SchemaRefusal> {
    let needed = if is_copied {
        Mode::Import
    } else {
        Mode::ReadWrite
    };

    match mode(schemas, subject) {
        mode if mode == needed => Ok(()),
        mode => Err(SchemaRefusal::NotPermitted(format!(
            "Subject {subject} is in mode {0}, but this request is allowed only in mode {1}. To change the \
             mode, run `raftline schema mode {subject} --set {1}`",
            mode.name(),
            needed.name()
        ))),
    }
}

fn plan_registration(
    matcher: Matcher<'_>,
    subject: &str,
    wanted: &SchemaDraft,
    wants_normal_form: bool,
) -> Result<RegistrationPlan, SchemaRefusal> {
    let Matcher {
        schemas,
        cancelled: left,
        ..
    } = matcher;
    let live = live(schemas, subject);
    let last = find(schemas, subject, WhichVersion::Latest, Deleted::Excluded).ok();
    let is_copied = wanted.id.is_some();

    for (what, number) in [
        ("id", wanted.id.map(|id| id.0)),
        ("version", wanted.version),
    ] {
        let Some(number) = number.filter(|number| *number > IMPORTED_NUMBER_MAX) else {
            continue;
        };
        let why = format!(
            "the {what} {number} is too large: an imported schema's {what} is at most {IMPORTED_NUMBER_MAX}"
        );
        return Err(SchemaRefusal::InvalidSchema(why));
    }

    let mut wanted = wanted.clone();
    if !is_copied {
        wanted = wanted.completed(last.as_ref().map(|last| &*last.schema))?;
    }

    let is_normalizing = wants_normal_form || is_normalizing(schemas, subject);
    let read = |validation| wanted.read(schemas, subject, is_normalizing, validation);

    // A serialiser registers its schema to learn the id, which must work for an imported schema that is invalid as a new one.
    let (ParsedDraft { parsed, schema }, invalid) = match read(validation(schemas, subject)) {
        Ok(read) => (read, None),
        Err(refusal) => (
            read(Validation::Lenient).map_err(|_| refusal.clone())?,
            Some(refusal),
        ),
    };
    if wanted.version.is_none()
        && let Some(found) = matcher.version(subject, &live, &schema, &wanted.text)
        && wanted.id.is_none_or(|id| id == found.id)
    {
        return Ok(RegistrationPlan::Existing(found));
    }

    if let Some(refusal) = invalid {
        return Err(refusal);
    }

    let all = versions(schemas, subject, Deleted::Included).unwrap_or_default();
    if let (Some(id), Some(version)) = (wanted.id, wanted.version)
        && let Some(there) = all.get(&version)
    {
        let found = find(
            schemas,
            subject,
            WhichVersion::Number(version),
            Deleted::Included,
        )?;
        if there.id == id && !there.is_deleted && found.schema.digest == schema.digest {
            return Ok(RegistrationPlan::Existing(found));
        }

        let why = format!(
            "Version {version} of subject {subject} already exists, with schema id {}. To replace that \
             version, first delete it permanently",
            there.id
        );
        return Err(SchemaRefusal::NotPermitted(why));
    }

    let next = all.last_key_value().map_or(1, |(last, _)| last + 1);
    let version = match wanted.version {
        Some(version) if is_copied || version == next => version,
        Some(version) => {
            let why = format!(
                "version {version} was requested, but the subject's next version must be {next}"
            );
            return Err(SchemaRefusal::InvalidSchema(why));
        }
        None => next,
    };

    if !is_copied {
        let why = incompatibilities((schemas, left), subject, (&parsed, &wanted.details), &live)?;
        if !why.is_empty() {
            return Err(SchemaRefusal::Incompatible {
                subject: subject.to_owned(),
                why,
            });
        }
    }

    let shared =
        (is_normalizing && !is_copied).then(|| matcher.shared(context_of(subject), &schema));
    Ok(RegistrationPlan::New {
        version,
        schema: shared.flatten().unwrap_or(schema),
    })
}

/// Returns a schema's incompatibilities with earlier versions, in the format of Confluent's registry. Each comparison
/// is bounded, but many can take long, so the loop stops when `left` is cancelled.
fn incompatibilities(
    (schemas, left): (&Schemas, &CancellationToken),
    subject: &str,
    (new, details): (&ParsedSchema, &Details),
    before: &BTreeMap<u32, SubjectVersion>,
) -> Result<Vec<String>, SchemaRefusal> {
    let compatibility = compatibility(schemas, subject);
    let context = context_of(subject);
    let group = compatibility_group(schemas, subject);
    let is_of_group = |version: &SubjectVersion| {
        let Some((group, schema)) = group.zip(schemas.schema(context, version.id)) else {
            return true;
        };
        Details::of(schema).property(group) == details.property(group)
    };
    let before: Vec<_> = before
        .iter()
        .filter(|(_, version)| is_of_group(version))
        .collect();

    let count = match compatibility {
        Compatibility::None => 0,
        _ if compatibility.is_transitive() => before.len(),
        _ => 1,
    };

    for (number, version) in before.into_iter().rev().take(count) {
        if left.is_cancelled() {
            return Err(SchemaRefusal::Failed(
                "the request was cancelled".to_owned(),
            ));
        }

        let Some(schema) = schemas.schema(context, version.id) else {
            continue;
        };

        let others = referenced(schemas, context, &schema.references)?;
        let language = Language::named(&schema.language).unwrap_or(Language::Avro);
        let old = parse(language, &schema.text, &others, Validation::Lenient)?;
        let found = compared(compatibility, new, &old);
        let mut why =
            found.map_err(|TooComplex| SchemaRefusal::InvalidSchema(TooComplex.to_string()))?;
        if !why.is_empty() {
            why.push(format!("{{oldSchemaVersion: {number}}}"));
            why.push(format!("{{oldSchema: '{}'}}", schema.text));
            why.push(format!("{{compatibility: '{}'}}", compatibility.name()));
            return Ok(why);
        }
    }

    Ok(Vec::new())
}

fn compared(
    compatibility: Compatibility,
    new: &ParsedSchema,
    old: &ParsedSchema,
) -> Result<Vec<String>, TooComplex> {
    let (reads, is_read) = match compatibility {
        Compatibility::None => (false, false),
        Compatibility::Backward | Compatibility::BackwardTransitive => (true, false),
        Compatibility::Forward | Compatibility::ForwardTransitive => (false, true),
        Compatibility::Full | Compatibility::FullTransitive => (true, true),
    };

    let mut why = Vec::new();
    for (is_checked, side, reader, writer) in [
        (reads, Reader::NewSchema, new, old),
        (is_read, Reader::OldSchema, old, new),
    ] {
        if is_checked {
            let found = reader.incompatibilities(writer)?;
            why.extend(
                found
                    .iter()
                    .map(|found| explain(found, side, new.language())),
            );
        }
    }

    Ok(why)
}
