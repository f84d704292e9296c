//! Plans the registration of schemas, each after the schemas that it refers to.

use super::{Action, Plan};
use crate::topic_files::cluster_state::{ClusterState, SubjectState};
use crate::topic_files::desired::{Desired, Schema, referenced_subject};
use anyhow::{anyhow, bail};
use raftline_client::descriptions::{SchemaReference, SchemaText, SubjectChange};
use raftline_collections::CollectOrdered;
use raftline_schemas::{
    Language, ParsedSchema, Reference, Validation, canonical_form, parse_with, stored_text,
};
use raftline_services::schemas::{Compatibility, Mode};
use std::collections::{BTreeSet, HashMap, HashSet};

/// The registry as it will be after the changes that are planned so far.
struct Registry {
    subjects: HashMap<String, SubjectState>,
    /// The subjects that get a new version.
    changed: BTreeSet<String>,
}

impl Plan {
    pub(super) fn add_schemas(
        &mut self,
        desired: &Desired,
        cluster: &ClusterState,
    ) -> anyhow::Result<()> {
        let mut registry = Registry {
            subjects: cluster.subjects.clone(),
            changed: BTreeSet::new(),
        };

        let mut waiting: BTreeSet<&str> = desired.schemas.keys().map(String::as_str).collect_set();
        while let Some(&first) = waiting.first() {
            let is_ready = |subject: &&str| {
                desired.schemas[*subject]
                    .source
                    .references
                    .iter()
                    .all(|reference| {
                        let target = referenced_subject(subject, reference);
                        !waiting.contains(target.as_str())
                            || registry.schema(&target, reference.version).is_some()
                    })
            };

            let Some(subject) = waiting.iter().copied().find(is_ready) else {
                let cause = format!(
                    "the references of {first} lead to a cycle: give them the versions that exist"
                );
                return Err(desired.schemas[first].place.error(cause));
            };
            waiting.remove(subject);

            let schema = &desired.schemas[subject];
            self.add_schema(subject, schema, &mut registry)
                .map_err(|cause| schema.place.error(format!("subject {subject}: {cause}")))?;
        }

        Ok(())
    }

    fn add_schema(
        &mut self,
        subject: &str,
        schema: &Schema,
        registry: &mut Registry,
    ) -> anyhow::Result<()> {
        let mut state = registry.subjects.get(subject).cloned().unwrap_or_default();
        let current_level = Compatibility::named(&state.settings.compatibility);
        let is_writable = Mode::named(&state.settings.mode) == Some(Mode::ReadWrite);
        let read_only = || {
            anyhow!(
                "its mode is {}: see `raftline schema mode`",
                state.settings.mode
            )
        };

        let lacks_own_level = !state.settings.own_compatibility && !schema.inherits_compatibility;
        if let Some(level) = schema.compatibility
            && (Some(level) != current_level || lacks_own_level)
        {
            if !is_writable {
                return Err(read_only());
            }

            let change = SubjectChange::default()
                .subject(subject.to_owned())
                .compatibility(level.name().to_owned());
            let description = format!("set compatibility of {subject}: {}", level.name());
            self.push(&schema.place, Action::SetCompatibility(change), description);
        }

        let source = registry.with_versions(subject, &schema.source)?;
        let references = registry.references(subject, &source)?;
        let form = canonical_form(schema.language, &source.text, &references).ok();
        let mut stored = state
            .versions
            .iter()
            .filter_map(|version| state.schemas.get(version));
        if stored.any(|stored| registry.is_same(subject, stored, &source, form.as_deref())) {
            return Ok(());
        }

        if !is_writable {
            return Err(read_only());
        }

        let level = schema.compatibility.or(current_level);
        let has_new_reference = source.references.iter().any(|reference| {
            registry
                .changed
                .contains(&referenced_subject(subject, reference))
        });
        let can_registry_check = level == current_level && !has_new_reference;
        if !can_registry_check {
            let parsed = registry.parse(subject, &source, Validation::Strict)?;
            registry.check_compatible(
                subject,
                &state,
                &parsed,
                level.unwrap_or(Compatibility::None),
            )?;
        }

        let version = state.versions.last().map_or(1, |last| last + 1);
        state.versions.push(version);
        state.schemas.insert(version, source);
        registry.subjects.insert(subject.to_owned(), state);
        registry.changed.insert(subject.to_owned());

        // The registry numbers the references itself, because deleted versions can make it skip numbers.
        let action = Action::RegisterSchema {
            subject: subject.to_owned(),
            schema: schema.source.clone(),
            can_registry_check,
        };
        let description = format!("register schema of {subject}: {}", schema.language.name());
        self.push(&schema.place, action, description);
        Ok(())
    }
}

impl Registry {
    fn schema(&self, subject: &str, version: u32) -> Option<&SchemaText> {
        self.subjects.get(subject)?.schemas.get(&version)
    }

    /// Gives each reference without a version the latest version of its subject.
    fn with_versions(&self, subject: &str, schema: &SchemaText) -> anyhow::Result<SchemaText> {
        let mut schema = schema.clone();
        for reference in &mut schema.references {
            if reference.version > 0 {
                continue;
            }

            let target = referenced_subject(subject, reference);
            let Some(latest) = self.subjects.get(&target).and_then(|it| it.versions.last()) else {
                bail!(
                    "it refers to the subject {target}, which neither the cluster nor the files have"
                );
            };
            reference.version = *latest;
        }

        Ok(schema)
    }

    /// Returns the direct and indirect references, each before the schemas that use it.
    fn references<'a>(
        &'a self,
        subject: &str,
        schema: &'a SchemaText,
    ) -> anyhow::Result<Vec<Reference<'a>>> {
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();

        // The flag is true once the reference's own references are on the stack.
        let mut stack: Vec<(&SchemaReference, bool)> = schema
            .references
            .iter()
            .rev()
            .map(|it| (it, false))
            .collect();
        while let Some((reference, is_expanded)) = stack.pop() {
            let target = referenced_subject(subject, reference);
            let Some(schema) = self.schema(&target, reference.version) else {
                bail!(
                    "it refers to version {} of {target}, which does not exist",
                    reference.version
                );
            };

            if is_expanded {
                found.push(Reference {
                    name: &reference.name,
                    text: &schema.text,
                });
            } else if seen.insert(reference.name.as_str()) {
                stack.push((reference, true));
                stack.extend(schema.references.iter().rev().map(|it| (it, false)));
            }
        }

        Ok(found)
    }

    /// Returns whether the registry takes `wanted`, whose canonical form is `form`, for the `stored` schema.
    fn is_same(
        &self,
        subject: &str,
        stored: &SchemaText,
        wanted: &SchemaText,
        form: Option<&str>,
    ) -> bool {
        let language = language_of(wanted);
        if language_of(stored) != language {
            return false;
        }

        let targets = |schema: &SchemaText| -> HashSet<(String, String, u32)> {
            let references = schema.references.iter();
            references
                .map(|it| (it.name.clone(), referenced_subject(subject, it), it.version))
                .collect()
        };
        let has_same_references = targets(stored) == targets(wanted);
        if has_same_references && stored.text == stored_text(language, &wanted.text) {
            return true;
        }

        // An Avro schema can spell out the types that the stored one refers to.
        let is_written_out = language == Language::Avro && wanted.references.is_empty();
        if (has_same_references || is_written_out)
            && let Ok(references) = self.references(subject, stored)
            && let Ok(stored_form) = canonical_form(language, &stored.text, &references)
        {
            return form == Some(stored_form.as_str());
        }

        false
    }

    fn parse(
        &self,
        subject: &str,
        schema: &SchemaText,
        validation: Validation,
    ) -> anyhow::Result<ParsedSchema> {
        let references = self.references(subject, schema)?;
        Ok(parse_with(
            language_of(schema),
            &schema.text,
            &references,
            validation,
        )?)
    }

    fn check_compatible(
        &self,
        subject: &str,
        state: &SubjectState,
        new: &ParsedSchema,
        level: Compatibility,
    ) -> anyhow::Result<()> {
        use Compatibility::{
            Backward, BackwardTransitive, Forward, ForwardTransitive, Full, FullTransitive,
        };

        let compared = match level {
            Compatibility::None => 0,
            Backward | Forward | Full => 1,
            BackwardTransitive | ForwardTransitive | FullTransitive => usize::MAX,
        };

        for version in state.versions.iter().rev().take(compared) {
            let Some(old) = state.schemas.get(version) else {
                continue;
            };
            let old = self.parse(subject, old, Validation::Lenient)?;

            let mut problems = Vec::new();
            if !matches!(level, Forward | ForwardTransitive) {
                problems.extend(new.incompatibilities(&old)?);
            }
            if !matches!(level, Backward | BackwardTransitive) {
                problems.extend(old.incompatibilities(new)?);
            }

            if let Some(problem) = problems.first() {
                bail!(
                    "the schema is not compatible with version {version} at level {}: {} at {} ({})",
                    level.name(),
                    problem.code,
                    problem.path,
                    problem.detail
                );
            }
        }

        Ok(())
    }
}

fn language_of(schema: &SchemaText) -> Language {
    Language::named(&schema.language).unwrap_or(Language::Avro)
}
