//! Schema registry requests over gRPC.

use super::errors;
use raftline_admin::table::Call;
use raftline_proto::api as pb;
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::ids::SchemaId;
use raftline_proto::metadata::{Schema, SchemaReference};
use raftline_schemas::Language;
use raftline_services::schemas::{
    Compatibility, Deleted, Deletion, Details, Mode, RegisteredSchema, SchemaDraft, SchemaRefusal,
    Settings, WhichVersion, find, has_prefix, normal_name, settings, subject_name, versions,
};
use std::sync::Arc;

fn schema_error(found: SchemaRefusal) -> Error {
    let code = match found {
        SchemaRefusal::Undecided(refused) => return errors::rejection(refused),
        SchemaRefusal::UnexpectedReply => {
            return errors::error(ErrorCode::StorageError, found.to_string());
        }
        SchemaRefusal::Failed(why) => {
            let text = format!(
                "internal error: the schema request failed. Please report it with `raftline debug bundle`. \
                 Detail for developers: {why}"
            );
            return errors::error(ErrorCode::StorageError, text);
        }
        SchemaRefusal::SubjectNotFound(_)
        | SchemaRefusal::VersionNotFound(_)
        | SchemaRefusal::SchemaNotFound(_)
        | SchemaRefusal::NoCompatibility(_)
        | SchemaRefusal::NoMode(_) => ErrorCode::SchemaNotFound,
        SchemaRefusal::SubjectDeleted(_)
        | SchemaRefusal::SubjectNotDeleted(_)
        | SchemaRefusal::VersionDeleted(..)
        | SchemaRefusal::VersionNotDeleted(..)
        | SchemaRefusal::Incompatible { .. }
        | SchemaRefusal::InvalidSubject(_)
        | SchemaRefusal::InvalidSchema(_)
        | SchemaRefusal::NotPermitted(_)
        | SchemaRefusal::Referenced(_) => ErrorCode::SchemaRefused,
    };

    let text = match &found {
        // The default texts are those of Confluent's registry, and mention its HTTP query parameters.
        SchemaRefusal::SubjectDeleted(subject) => {
            format!(
                "all versions of `{}` are already soft-deleted. To remove them permanently, use `raftline \
                 schema delete --permanent`",
                errors::display_name(subject)
            )
        }
        SchemaRefusal::VersionDeleted(subject, version) => {
            format!(
                "version {version} of `{}` is already soft-deleted. To remove it permanently, use `raftline \
                 schema delete --version {version} --permanent`",
                errors::display_name(subject)
            )
        }
        SchemaRefusal::SubjectNotDeleted(subject)
        | SchemaRefusal::VersionNotDeleted(subject, _) => {
            format!(
                "`{}` must be soft-deleted before it can be deleted permanently. First run the same `raftline \
                 schema delete` command without --permanent",
                errors::display_name(subject)
            )
        }
        found => found.to_string(),
    };

    errors::error(code, text)
}

pub(crate) async fn register_schema(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::RegisterSchemaRequest,
) -> Result<pb::RegisterSchemaReply, Error> {
    let subject = subject_name(&request.subject).map_err(schema_error)?;
    let draft = draft(request.schema)?;
    let registered = broker
        .schemas
        .register(subject, draft, request.normalize, context.deadline)
        .await
        .map_err(schema_error)?;

    Ok(pb::RegisterSchemaReply {
        registered: Some(encode_registered(&registered)),
        error: None,
    })
}

pub(crate) async fn check_schema(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::CheckSchemaRequest,
) -> Result<pb::CheckSchemaReply, Error> {
    let subject = subject_name(&request.subject).map_err(schema_error)?;
    let beside = Some(request.version)
        .filter(|version| *version > 0)
        .map(WhichVersion::Number);
    let misfits = broker
        .schemas
        .check(subject, draft(request.schema)?, beside, context.deadline)
        .await
        .map_err(schema_error)?;

    Ok(pb::CheckSchemaReply {
        misfits,
        error: None,
    })
}

pub(crate) async fn get_schema(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::GetSchemaRequest,
) -> Result<pb::GetSchemaReply, Error> {
    let deadline = context.deadline;
    let schema = match request.id {
        0 => {
            let image = broker
                .schemas
                .current(deadline)
                .await
                .map_err(schema_error)?;
            let deleted = deleted(request.deleted);
            let which = match request.version {
                0 => WhichVersion::Latest,
                version => WhichVersion::Number(version),
            };

            encode_registered(
                &find(
                    &image.schemas,
                    normal_name(&request.subject),
                    which,
                    deleted,
                )
                .map_err(schema_error)?,
            )
        }
        id => {
            let (schema, within) = broker
                .schemas
                .by_id(None, SchemaId(id), deadline)
                .await
                .map_err(schema_error)?;
            broker
                .admission
                .require_schema(context, [(&*within, SchemaId(id))])
                .map_err(errors::not_authorized)?;

            pb::RegisteredSchema {
                id,
                schema: Some(text(&schema)),
                ..pb::RegisteredSchema::default()
            }
        }
    };

    Ok(pb::GetSchemaReply {
        schema: Some(schema),
        error: None,
    })
}

pub(crate) async fn list_subjects(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::ListSubjectsRequest,
) -> Result<pb::ListSubjectsReply, Error> {
    let image = broker
        .schemas
        .current(context.deadline)
        .await
        .map_err(schema_error)?;
    let subjects = image.schemas.subjects("").filter(|(name, _)| {
        has_prefix(name, &request.prefix) && broker.admission.may_see_subject(context, name)
    });
    let subjects = subjects.filter_map(|(name, _)| {
        let versions = versions(&image.schemas, name, deleted(request.deleted)).ok()?;
        Some(pb::SubjectInfo {
            name: name.to_string(),
            versions: versions.into_keys().collect(),
        })
    });

    Ok(pb::ListSubjectsReply {
        subjects: subjects.collect(),
        error: None,
    })
}

pub(crate) async fn delete_schema(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::DeleteSchemaRequest,
) -> Result<pb::DeleteSchemaReply, Error> {
    let deletion = if request.permanent {
        Deletion::Permanent
    } else {
        Deletion::Soft
    };
    let which = Some(request.version)
        .filter(|version| *version > 0)
        .map(WhichVersion::Number);
    let versions = broker
        .schemas
        .delete(
            normal_name(&request.subject),
            which,
            deletion,
            context.deadline,
        )
        .await
        .map_err(schema_error)?;

    Ok(pb::DeleteSchemaReply {
        versions,
        error: None,
    })
}

pub(crate) async fn describe_subject(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::DescribeSubjectRequest,
) -> Result<pb::DescribeSubjectReply, Error> {
    let image = broker
        .schemas
        .current(context.deadline)
        .await
        .map_err(schema_error)?;
    let schemas = &image.schemas;
    let scope = normal_name(&request.subject);

    Ok(pb::DescribeSubjectReply {
        compatibility: settings::compatibility(schemas, scope).name().to_owned(),
        own_compatibility: settings::own_compatibility(schemas, scope).is_some(),
        mode: settings::mode(schemas, scope).name().to_owned(),
        own_mode: settings::own_mode(schemas, scope).is_some(),
        error: None,
    })
}

pub(crate) async fn alter_subject(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: pb::AlterSubjectRequest,
) -> Result<pb::AdminReply, Error> {
    let schemas = &broker.schemas;
    let scope = normal_name(&request.subject);
    let invalid = |what, name: &str, known| {
        let text = format!(
            "unknown {what} `{}`: choose one of {known}",
            errors::display_name(name)
        );
        errors::error(ErrorCode::InvalidRequest, text)
    };
    let compatibility = match request.compatibility.as_str() {
        "" => None,
        name => Some(
            Compatibility::named(name)
                .ok_or_else(|| invalid("compatibility", name, Compatibility::names()))?,
        ),
    };

    let mode = match request.mode.as_str() {
        "" => None,
        name => Some(Mode::named(name).ok_or_else(|| invalid("mode", name, Mode::names()))?),
    };

    if let Some(compatibility) = compatibility {
        schemas
            .configure(
                scope,
                settings::NewSettings {
                    compatibility: Some(compatibility),
                    ..Default::default()
                },
                context.deadline,
            )
            .await
            .map_err(schema_error)?;
    }

    if let Some(mode) = mode {
        schemas
            .set_mode(scope, mode, request.force, context.deadline)
            .await
            .map_err(schema_error)?;
    }

    if request.reset_compatibility {
        schemas
            .reset(scope, Settings::Compatibility, context.deadline)
            .await
            .map_err(schema_error)?;
    }

    if request.reset_mode {
        schemas
            .reset(scope, Settings::Mode, context.deadline)
            .await
            .map_err(schema_error)?;
    }

    Ok(pb::AdminReply { error: None })
}

const fn deleted(is_included: bool) -> Deleted {
    if is_included {
        Deleted::Included
    } else {
        Deleted::Excluded
    }
}

fn draft(sent: Option<pb::SchemaText>) -> Result<SchemaDraft, Error> {
    let pb::SchemaText {
        language,
        text,
        references,
    } = sent.unwrap_or_default();
    let language = match language.as_str() {
        "" => Language::Avro,
        name => Language::named(name).ok_or_else(|| {
            let text = format!(
                "unknown schema type `{}`: choose AVRO, JSON or PROTOBUF",
                errors::display_name(name)
            );
            errors::error(ErrorCode::InvalidRequest, text)
        })?,
    };

    let reference = |pb::SchemaReference {
                         name,
                         subject,
                         version,
                     }| SchemaReference {
        name,
        subject,
        version,
    };
    let references = references.into_iter().map(reference).collect();

    Ok(SchemaDraft {
        language,
        text,
        references,
        details: Details::default(),
        id: None,
        guid: None,
        version: None,
    })
}

fn encode_registered(registered: &RegisteredSchema) -> pb::RegisteredSchema {
    let RegisteredSchema {
        subject,
        version,
        id,
        schema,
    } = registered;

    pb::RegisteredSchema {
        subject: subject.clone(),
        version: *version,
        id: id.0,
        schema: Some(text(schema)),
    }
}

fn text(schema: &Arc<Schema>) -> pb::SchemaText {
    let reference = |reference: &SchemaReference| {
        let SchemaReference {
            name,
            subject,
            version,
        } = reference.clone();

        pb::SchemaReference {
            name,
            subject,
            version,
        }
    };

    pb::SchemaText {
        language: schema.language.clone(),
        text: schema.text.clone(),
        references: schema.references.iter().map(reference).collect(),
    }
}
