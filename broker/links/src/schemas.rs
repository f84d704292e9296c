//! Copies the schemas and settings of the source's registry, through its HTTP API.
//!
//! Soft-deleted versions are copied too, because old records use their ids. Permanent deletions are not copied.

use crate::context::{Mode, concurrently};
use crate::limits::SCHEMA_PASSES_MAX;
use crate::problems::{Problem, Problems, error, unavailable, unreadable, warning};
use crate::settings::Job;
use parking_lot::Mutex;
use raftline_kafka_client::{ClientError, RegistryClient, percent_encode};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::SchemaReference;
use raftline_schemas::Language;
use raftline_services::schemas::settings::{NewSettings, compatibility};
use raftline_services::schemas::{
    Compatibility, Deletion, Details, Guid, SchemaDraft, SchemaRefusal, Settings, WhichVersion,
    subject_name,
};
use raftline_shard::image::schemas::{SubjectVersion, context_of, qualified};
use raftline_shard::limits::{SUBJECT_VERSIONS_MAX, SUBJECTS_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap, HashSet};

/// The results of earlier copies, which spare requests. It holds only subjects that this cluster's registry accepted.
#[derive(Default)]
pub(crate) struct SchemaCache {
    /// The versions that are known to be equal on both clusters.
    versions: Mutex<HashSet<(String, u32)>>,
    /// The settings that were last copied, by subject. The registry's own have the empty name.
    settings: Mutex<HashMap<String, SourceSettings>>,
}

struct Importer<'a> {
    job: Job<'a>,
    registry: RegistryClient,
    cache: &'a SchemaCache,
    mode: Mode,
    problems: Mutex<&'a mut Problems>,
    /// The imported versions that are soft-deleted on the source.
    deletions: Mutex<Vec<(String, u32)>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceVersion {
    id: u32,
    guid: Option<String>,
    schema_type: Option<String>,
    schema: String,
    references: Option<Vec<SourceReference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
}

#[derive(Deserialize)]
struct SourceReference {
    name: String,
    subject: String,
    /// Negative for the latest version.
    version: i64,
}

#[derive(PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SourceSettings {
    compatibility_level: Option<String>,
    compatibility_group: Option<String>,
    normalize: Option<bool>,
    validate_new_schemas: Option<bool>,
}

/// Returns the URL of the source's registry, from the link or else from its credentials file.
pub(crate) fn registry_url(job: Job<'_>) -> Option<&str> {
    job.link
        .registry
        .as_deref()
        .or(job.source.credentials().registry_url())
}

/// Copies the registry, if the link has one, and returns its number of subjects.
pub(crate) async fn copy(
    job: Job<'_>,
    cache: &SchemaCache,
    mode: Mode,
    problems: &mut Problems,
) -> Result<usize, Problem> {
    let Some(url) = registry_url(job) else {
        return Ok(0);
    };
    let registry = job
        .source
        .registry(url)
        .map_err(|cause| unreadable("the schema registry", "", &cause))?;

    let importer = Importer {
        job,
        registry,
        cache,
        mode,
        problems: Mutex::new(problems),
        deletions: Mutex::default(),
    };
    Box::pin(importer.run()).await
}

impl Importer<'_> {
    async fn run(&self) -> Result<usize, Problem> {
        let mut waiting = self.subjects().await?;
        let subject_count = waiting.len();

        for _ in 0..SCHEMA_PASSES_MAX {
            let known = self.cache.versions.lock().len();
            let pass = concurrently(waiting, move |subject: String| async move {
                let outcome = self.copy_subject(&subject).await;
                let is_complete = self.problems.lock().note(outcome)?;
                (!is_complete).then_some(subject)
            });

            waiting = pass.await.into_iter().flatten().collect();
            if waiting.is_empty() || self.cache.versions.lock().len() == known {
                break;
            }
        }

        if self.mode == Mode::Apply {
            for subject in &waiting {
                let message =
                    "a version is not copied, because a schema that it references is missing";
                self.problems.lock().add(error(
                    "schema_reference",
                    subject,
                    message,
                    "Resolve the problem of the referenced subject",
                ));
            }

            self.copy_deletions().await;
            self.copy_settings("").await?;
        }

        Ok(subject_count)
    }

    async fn subjects(&self) -> Result<Vec<String>, Problem> {
        let mut names: BTreeSet<String> = self
            .get("", "/subjects?deleted=true")
            .await?
            .ok_or_else(|| {
                error(
                    "source_failed",
                    "",
                    "the registry's URL has no list of subjects",
                    "Correct the link's registry URL",
                )
            })?;

        // A registry without contexts takes this prefix literally, or ignores it.
        let of_contexts: Option<Vec<String>> = self
            .get("", "/subjects?deleted=true&subjectPrefix=%3A%2A%3A")
            .await?;
        names.extend(of_contexts.unwrap_or_default());
        if names.len() > SUBJECTS_MAX {
            return Err(unsupported(
                "",
                format!("the registry has more than {SUBJECTS_MAX} subjects"),
            ));
        }

        Ok(names.into_iter().collect())
    }

    /// Returns false if a version waits for a schema that it references.
    async fn copy_subject(&self, name: &str) -> Result<bool, Problem> {
        let subject = subject_name(name).map_err(|cause| unsupported(name, cause))?;
        let path = format!("/subjects/{}/versions", percent_encode(subject));

        // In the other order, a version that is registered between the two requests would look deleted.
        let all: BTreeSet<u32> = self
            .get(subject, &format!("{path}?deleted=true"))
            .await?
            .unwrap_or_default();
        let live: BTreeSet<u32> = self.get(subject, &path).await?.unwrap_or_default();
        if all.len() > SUBJECT_VERSIONS_MAX {
            return Err(unsupported(
                subject,
                format!("the subject has more than {SUBJECT_VERSIONS_MAX} versions"),
            ));
        }

        let mut is_complete = true;
        for version in all {
            let outcome = self.copy_version(subject, version, &path).await;
            let is_copied = self.problems.lock().note(outcome);

            is_complete &= is_copied != Some(false);
            if is_copied == Some(true) && self.mode == Mode::Apply && !live.contains(&version) {
                self.deletions.lock().push((subject.to_owned(), version));
            }
        }

        if self.mode == Mode::Apply && !live.is_empty() {
            self.copy_settings(subject).await?;
        }
        Ok(is_complete)
    }

    /// Returns false if the version waits for a schema that it references.
    async fn copy_version(
        &self,
        subject: &str,
        version: u32,
        versions_path: &str,
    ) -> Result<bool, Problem> {
        let key = (subject.to_owned(), version);
        if self.local(subject, version).is_some() && self.cache.versions.lock().contains(&key) {
            return Ok(true);
        }

        let path = format!("{versions_path}/{version}?deleted=true");
        let Some(found) = self.get::<SourceVersion>(subject, &path).await? else {
            return Err(warning(
                "schema_skipped",
                subject,
                format!("the registry lists version {version}, but does not return it"),
                "",
            ));
        };

        let id = SchemaId(found.id);
        let draft = found.into_draft(subject, version)?;
        if !self.has_references(subject, &draft) {
            // An equal schema would have its references here.
            if self
                .job
                .context
                .broker
                .view
                .image()
                .schemas
                .schema(context_of(subject), id)
                .is_some()
                && self.mode == Mode::DryRun
            {
                let cause = format!("id {id} belongs to a different schema on this cluster");
                return Err(refused(subject, SchemaRefusal::NotPermitted(cause)));
            }
            return Ok(false);
        }

        let schemas = &self.job.context.broker.schemas;
        let is_new = schemas
            .check_import(subject, &draft)
            .await
            .map_err(|cause| refused(subject, cause))?;
        if self.mode == Mode::Apply {
            if is_new {
                schemas
                    .import(subject, &draft)
                    .await
                    .map_err(|cause| refused(subject, cause))?;
                self.job
                    .context
                    .confirmed_image()
                    .await
                    .map_err(unavailable)?;
            }
            self.cache.versions.lock().insert(key);
        }

        Ok(true)
    }

    /// Runs after the imports and in their reverse order, because a referenced version must not be deleted.
    async fn copy_deletions(&self) {
        let mut deletions = std::mem::take(&mut *self.deletions.lock());
        while let Some((subject, version)) = deletions.pop() {
            if self
                .local(&subject, version)
                .is_none_or(|local| local.is_deleted)
            {
                continue;
            }

            let which = Some(WhichVersion::Number(version));
            if let Err(cause) = self
                .job
                .context
                .broker
                .schemas
                .delete(&subject, which, Deletion::Soft, None)
                .await
            {
                self.problems
                    .lock()
                    .add(warning("schema_not_deleted", &subject, cause, ""));
            }
        }
    }

    async fn copy_settings(&self, scope: &str) -> Result<(), Problem> {
        let broker = &self.job.context.broker;
        let path = format!("/config/{}", percent_encode(scope));
        let found: Option<SourceSettings> = self.get(scope, path.trim_end_matches('/')).await?;
        if self.cache.settings.lock().get(scope) == found.as_ref() {
            return Ok(());
        }

        let Some(found) = found else {
            self.cache.settings.lock().remove(scope);
            return match broker
                .schemas
                .reset(scope, Settings::Compatibility, None)
                .await
            {
                Ok(()) | Err(SchemaRefusal::SubjectNotFound(_)) => Ok(()),
                Err(cause) => Err(refused(scope, cause)),
            };
        };

        let level = match &found.compatibility_level {
            Some(name) => Some(
                Compatibility::named(name)
                    .ok_or_else(|| unsupported(scope, "the compatibility level is unknown"))?,
            ),
            None => None,
        };
        let settings = NewSettings {
            // The source reports its global level even if it is only the default.
            compatibility: level.filter(|level| {
                !scope.is_empty() || *level != compatibility(&broker.view.image().schemas, scope)
            }),
            compatibility_group: found.compatibility_group.clone(),
            is_normalizing: found.normalize,
            validates_new_schemas: found.validate_new_schemas,
        };
        broker
            .schemas
            .configure(scope, settings, None)
            .await
            .map_err(|cause| refused(scope, cause))?;

        if scope.is_empty() || broker.view.image().schemas.subject(scope).is_some() {
            self.cache.settings.lock().insert(scope.to_owned(), found);
        }
        Ok(())
    }

    fn has_references(&self, subject: &str, draft: &SchemaDraft) -> bool {
        let image = self.job.context.broker.view.image();

        draft.references.iter().all(|reference| {
            let stored = image
                .schemas
                .subject(&qualified(context_of(subject), &reference.subject));
            stored.is_some_and(|stored| {
                reference.version == 0 || stored.versions.contains_key(&reference.version)
            })
        })
    }

    fn local(&self, subject: &str, version: u32) -> Option<SubjectVersion> {
        let image = self.job.context.broker.view.image();
        image
            .schemas
            .subject(subject)?
            .versions
            .get(&version)
            .copied()
    }

    /// Returns `None` if the registry has no such resource.
    async fn get<T: DeserializeOwned>(
        &self,
        subject: &str,
        path: &str,
    ) -> Result<Option<T>, Problem> {
        let parsed = match self.registry.get(path).await {
            Ok(body) => serde_json::from_value(body)
                .map_err(|cause| ClientError::Malformed(cause.to_string())),
            Err(ClientError::Http { status: 404, .. }) => return Ok(None),
            Err(cause) => Err(cause),
        };

        parsed
            .map(Some)
            .map_err(|cause| unreadable("the schema registry", subject, &cause))
    }
}

impl SourceVersion {
    fn into_draft(self, subject: &str, version: u32) -> Result<SchemaDraft, Problem> {
        let name = self.schema_type.as_deref().unwrap_or(Language::Avro.name());
        let language = Language::named(name)
            .ok_or_else(|| unsupported(subject, format!("the schema type {name} is unknown")))?;
        let guid = self
            .guid
            .map(|text| text.parse::<Guid>())
            .transpose()
            .map_err(|()| unsupported(subject, "a GUID is malformed"))?;

        let references = self
            .references
            .into_iter()
            .flatten()
            .map(|reference| SchemaReference {
                name: reference.name,
                subject: reference.subject,
                version: u32::try_from(reference.version).unwrap_or(0),
            });

        Ok(SchemaDraft {
            language,
            text: self.schema,
            references: references.collect(),
            details: Details {
                metadata: self.metadata,
                rule_set: self.rule_set,
            },
            id: Some(SchemaId(self.id)),
            guid,
            version: Some(version),
        })
    }
}

fn refused(subject: &str, cause: SchemaRefusal) -> Problem {
    if matches!(cause, SchemaRefusal::NotPermitted(_)) {
        error(
            "schema_conflict",
            subject,
            cause,
            "Permanently delete the conflicting local version, or make the subject writable",
        )
    } else if matches!(cause, SchemaRefusal::Undecided(_)) {
        unavailable(cause)
    } else {
        unsupported(subject, cause)
    }
}

fn unsupported(subject: &str, cause: impl std::fmt::Display) -> Problem {
    error(
        "schema_unsupported",
        subject,
        cause,
        "Delete it permanently on the source, or remove the registry from the link",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn draft(body: Value) -> Result<SchemaDraft, Problem> {
        serde_json::from_value::<SourceVersion>(body)
            .unwrap()
            .into_draft("orders-value", 3)
    }

    #[test]
    fn a_version_keeps_its_numbers_guid_and_references() {
        let guid = "00112233-4455-6677-8899-aabbccddeeff";
        let references = json!([{ "name": "Item", "subject": "item", "version": 2 }]);

        let draft = draft(
            json!({ "id": 41, "guid": guid, "schema": "\"Item\"", "references": references }),
        )
        .unwrap();

        assert_eq!(draft.language.name(), "AVRO");
        assert_eq!((draft.id, draft.version), (Some(SchemaId(41)), Some(3)));
        assert_eq!(draft.guid.unwrap().to_string(), guid);
        assert_eq!(draft.references[0].version, 2);
    }

    #[test]
    fn an_unknown_schema_type_is_a_problem() {
        let problem = draft(json!({ "id": 1, "schemaType": "XML", "schema": "" })).unwrap_err();
        assert_eq!(problem.code, "schema_unsupported");
    }
}
