//! Plans schema registry changes. The broker that received the request has already checked validity and compatibility
//! against its view of the subjects. This module checks that those subjects are unchanged, and that ids and references
//! stay consistent.

use super::situation::{Plan, at_most, at_most_bytes, check_value_length};
use crate::image::MetadataImage;
use crate::image::schemas::{
    Schemas, SubjectImage, VERSION_BYTES, context_of, qualified, schema_bytes, subject_bytes,
};
use crate::limits::{SCHEMA_CONTEXTS_MAX, SCHEMAS_BYTES_MAX, SUBJECT_VERSIONS_MAX, SUBJECTS_MAX};
use crate::types::{ControllerError, ControllerReply, LimitUnit, SchemaChange};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::SchemaId;
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_proto::metadata::{MetadataRecord, Schema};

pub(super) fn plan(
    image: &MetadataImage,
    judged: &BTreeMap<String, SubjectImage>,
    change: &SchemaChange,
) -> Plan {
    let schemas = &image.schemas;
    let nothing = SubjectImage::default();
    let is_same = |(subject, judged): (&String, &SubjectImage)| {
        schemas
            .subject(subject)
            .map_or(&nothing, |subject| &**subject)
            == judged
    };
    if !judged.iter().all(is_same) {
        return Err(ControllerError::SchemasChanged);
    }

    match change {
        SchemaChange::Register {
            subject,
            version,
            id,
            schema,
        } => register(schemas, (subject, *version), *id, schema),
        SchemaChange::Delete { subject, versions } => {
            check_unreferenced(schemas, subject, versions, Referrers::Live)?;
            let versions = known(schemas, subject, versions)?;
            let record = |(version, id): (u32, SchemaId)| MetadataRecord::SubjectVersion {
                subject: subject.clone(),
                version,
                id,
                is_deleted: true,
            };

            Ok((
                versions.into_iter().map(record).collect(),
                ControllerReply::Done,
            ))
        }
        SchemaChange::Remove { subject, versions } => {
            check_unreferenced(schemas, subject, versions, Referrers::All)?;
            let gone = known(schemas, subject, versions)?;
            let records = gone.keys().map(|version| removed(subject, *version));
            let mut records: Vec<MetadataRecord> = records.collect();
            let is_left = schemas
                .subject(subject)
                .is_some_and(|subject| subject.versions.len() > gone.len());

            if !is_left {
                let configs = BTreeMap::new();
                records.push(MetadataRecord::SubjectConfigured {
                    subject: subject.clone(),
                    configs,
                });
            }

            Ok((records, ControllerReply::Done))
        }
        SchemaChange::Configure { subject, configs } => {
            check_name(subject)?;
            check_settings(schemas, subject, configs)?;
            let record = MetadataRecord::SubjectConfigured {
                subject: subject.clone(),
                configs: configs.clone(),
            };
            Ok((Vec::from([record]), ControllerReply::Done))
        }
    }
}

fn register(
    schemas: &Schemas,
    (subject, version): (&str, u32),
    wanted: Option<SchemaId>,
    schema: &Arc<Schema>,
) -> Plan {
    check_name(subject)?;
    let context = context_of(subject);
    for reference in &schema.references {
        let named = qualified(context, &reference.subject);
        let found = schemas
            .subject(&named)
            .and_then(|subject| subject.versions.get(&reference.version));
        if found.is_none_or(|version| version.is_deleted) {
            return Err(ControllerError::UnknownReference {
                subject: named,
                version: reference.version,
            });
        }
    }

    let id = wanted
        .or_else(|| schemas.id_of(context, &schema.digest))
        .unwrap_or(schemas.next_id(context));
    let taken = schemas.schema(context, id);
    if taken.is_some_and(|taken| taken.digest != schema.digest) {
        return Err(ControllerError::SchemaIdTaken { id });
    }

    if !context.is_empty() && !schemas.has_context(context) {
        at_most(
            "number of schema contexts",
            schemas.named_context_count() + 1,
            SCHEMA_CONTEXTS_MAX,
            "Use an existing context",
        )?;
    }

    let mut added_bytes = VERSION_BYTES;
    if schemas.subject(subject).is_none() {
        check_subject_count(schemas)?;
        added_bytes += subject_bytes(subject, &BTreeMap::new());
    }

    if taken.is_none() {
        added_bytes += schema_bytes(context, schema);
    }
    check_memory(schemas, added_bytes)?;

    let mut records = Vec::new();
    if taken.is_none() {
        let context = context.to_owned();
        let schema = Arc::clone(schema);
        records.push(MetadataRecord::Schema {
            context,
            id,
            schema,
        });
    }

    let versions = schemas.subject(subject).map(|subject| &subject.versions);
    if versions.is_some_and(|versions| versions.get(&version).is_some_and(|known| known.id != id)) {
        return Err(ControllerError::SchemasChanged);
    }

    at_most(
        "number of versions of a subject",
        versions.map_or(0, BTreeMap::len) + 1,
        SUBJECT_VERSIONS_MAX,
        "Permanently delete old versions first",
    )?;
    records.push(MetadataRecord::SubjectVersion {
        subject: subject.to_owned(),
        version,
        id,
        is_deleted: false,
    });

    // The new version replaces earlier soft-deleted, unreferenced versions of the same schema.
    let replaced = versions.into_iter().flatten().filter(|(number, known)| {
        known.id == id
            && known.is_deleted
            && **number < version
            && schemas.referrers(subject, **number).next().is_none()
    });
    records.extend(replaced.map(|(number, _)| removed(subject, *number)));
    Ok((records, ControllerReply::SchemaRegistered(id)))
}

/// Rejects settings that would take the schema registry past a limit. The global settings and an existing subject's
/// mode are exempt. An operator can therefore always make a full registry writable, in order to delete schemas from it.
fn check_settings(
    schemas: &Schemas,
    subject: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    if let Some((name, value)) = configs.iter().max_by_key(|(_, value)| value.len()) {
        check_value_length(name, value, TEXT_BYTES_MAX)?;
    }

    if subject.is_empty() || configs.is_empty() {
        return Ok(());
    }
    let Some(before) = schemas.subject(subject) else {
        check_subject_count(schemas)?;
        return check_memory(schemas, subject_bytes(subject, configs));
    };

    let counted = |configs: &BTreeMap<String, String>| {
        let mut configs = configs.clone();
        configs.remove("mode");
        subject_bytes(subject, &configs)
    };

    check_memory(
        schemas,
        counted(configs).saturating_sub(counted(&before.configs)),
    )
}

fn check_subject_count(schemas: &Schemas) -> Result<(), ControllerError> {
    at_most(
        "number of subjects",
        schemas.subject_count() + 1,
        SUBJECTS_MAX,
        "Permanently delete unused subjects first",
    )
}

/// Checks that the registry stays within its memory limit after adding `added_bytes`. Only the controller checks this,
/// and only for changes that add data. Replicas apply every committed record, so a registry that is already past the
/// limit still loads.
fn check_memory(schemas: &Schemas, added_bytes: u64) -> Result<(), ControllerError> {
    let asked = schemas.bytes() + added_bytes;
    if added_bytes > 0 && asked > SCHEMAS_BYTES_MAX {
        let what = "total size of the schema registry".into();
        let advice = "Permanently delete unused subjects or versions first";
        return Err(ControllerError::LimitExceeded {
            unit: LimitUnit::Bytes,
            what,
            asked,
            max: SCHEMAS_BYTES_MAX,
            advice,
        });
    }

    Ok(())
}

fn removed(subject: &str, version: u32) -> MetadataRecord {
    MetadataRecord::SubjectVersionRemoved {
        subject: subject.to_owned(),
        version,
    }
}

/// Maps each of `versions` to its schema id. Fails if a version does not exist.
fn known(
    schemas: &Schemas,
    subject: &str,
    versions: &[u32],
) -> Result<BTreeMap<u32, SchemaId>, ControllerError> {
    let found = schemas.subject(subject).map(|subject| &subject.versions);
    let id = |version: &u32| {
        found
            .and_then(|found| found.get(version))
            .map(|found| (*version, found.id))
    };

    let mut ids = BTreeMap::new();
    for version in versions {
        let (version, id) = id(version).ok_or(ControllerError::SchemasChanged)?;
        ids.insert(version, id);
    }
    Ok(ids)
}

/// Which referring schemas prevent the deletion of a subject version that they reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Referrers {
    /// Schemas that have a version which is not soft-deleted.
    Live,
    /// All schemas, including those with only soft-deleted versions.
    All,
}

/// Checks that no schema references any of `versions`, except schemas whose own versions are deleted with them.
fn check_unreferenced(
    schemas: &Schemas,
    subject: &str,
    versions: &[u32],
    which: Referrers,
) -> Result<(), ControllerError> {
    let going: BTreeSet<u32> = versions.iter().copied().collect_set();
    let stays = |(of, number): (&Arc<str>, u32)| {
        let version = schemas
            .subject(of)
            .and_then(|subject| subject.versions.get(&number));
        let counts = which == Referrers::All || version.is_some_and(|version| !version.is_deleted);
        counts && !(**of == *subject && going.contains(&number))
    };

    for version in &going {
        let mut referrers = schemas.referrers(subject, *version);
        if referrers.any(|(context, id)| schemas.versions_of(context, id).any(stays)) {
            return Err(ControllerError::SchemaReferenced {
                subject: subject.to_owned(),
                version: *version,
            });
        }
    }

    Ok(())
}

fn check_name(subject: &str) -> Result<(), ControllerError> {
    at_most_bytes(
        "length of a subject's name",
        subject.len(),
        TEXT_BYTES_MAX,
        "Use a shorter name",
    )
}
