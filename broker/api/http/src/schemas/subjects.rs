//! The routes for subjects and their versions.

use super::json_types::{ListParams, SchemaRequest, SchemaResponse};
use super::{BrokerState, Context, JsonResult, context_name, formatted_text, parse_version};
use crate::json::{
    HttpError, JsonBody, PathParams, QueryParams, RegistryJson, SchemaText, flag, stream_json_array,
};
use axum::extract::State;
use axum::response::Response;
use raftline_services::broker::Broker;
use raftline_services::schemas::{
    Deleted, Deletion, Guid, RegisteredSchema, SchemaDraft, SchemaRefusal, WhichVersion, find,
    find_anywhere, normal_name, subject_name, versions as versions_of,
};
use raftline_shard::image::schemas::{SubjectImage, context_of};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The response to a registration.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct SchemaRegistration {
    guid: String,
    id: u32,
    version: u32,
}

/// The response to a compatibility check. Only a verbose one has messages.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct CompatibilityVerdict {
    is_compatible: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    messages: Option<Vec<String>>,
}

/// The query parameters of the routes that change a subject or return a schema.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct VersionOptions {
    #[serde(deserialize_with = "flag")]
    normalize: bool,
    #[serde(deserialize_with = "flag")]
    permanent: bool,
    #[serde(deserialize_with = "flag")]
    deleted: bool,
    #[serde(deserialize_with = "flag")]
    verbose: bool,
    format: Option<String>,
}

impl VersionOptions {
    const fn deleted(&self) -> Deleted {
        if self.deleted {
            Deleted::Included
        } else {
            Deleted::Excluded
        }
    }

    const fn deletion(&self) -> Deletion {
        if self.permanent {
            Deletion::Permanent
        } else {
            Deletion::Soft
        }
    }
}

pub(super) async fn list(
    State(broker): BrokerState,
    context: Context,
    QueryParams(listing): QueryParams<ListParams>,
) -> JsonResult<Vec<String>> {
    let image = broker.schemas.current(context.deadline).await?;
    let deleted = listing.deleted();

    // `deletedOnly` lists only subjects whose versions are all deleted.
    let is_told = |subject: &SubjectImage| match deleted {
        Deleted::Only => {
            !subject.versions.is_empty() && subject.versions.values().all(|v| v.is_deleted)
        }
        _ => subject
            .versions
            .values()
            .any(|version| deleted.admits(version)),
    };

    let subjects = image.schemas.subjects("").filter(|(name, _)| {
        listing.matches_subject(name) && broker.admission.may_see_subject(&context, name)
    });
    let names = subjects
        .filter(|(_, subject)| is_told(subject))
        .map(|(name, _)| name.to_string());
    Ok(RegistryJson(listing.page(names)))
}

pub(super) async fn contexts(
    State(broker): BrokerState,
    context: Context,
    QueryParams(listing): QueryParams<ListParams>,
) -> JsonResult<Vec<String>> {
    let image = broker.schemas.current(context.deadline).await?;
    let is_shown = |within: &str| {
        broker.admission.may_see_subject(&context, within)
            || image.schemas.subjects(within).any(|(name, _)| {
                name.starts_with(within) && broker.admission.may_see_subject(&context, name)
            })
    };

    // The default context is always listed.
    let names = image
        .schemas
        .contexts()
        .filter(|name| !name.is_empty() && is_shown(name))
        .map(|name| context_name(name));
    let names = std::iter::once(context_name("")).chain(names);
    Ok(RegistryJson(listing.page(
        names.filter(|name| name.starts_with(&listing.context_prefix)),
    )))
}

/// The most schemas in one response, whatever limit is requested. Confluent's registry has the same cap.
const SCHEMAS_LISTED_MAX: usize = 1000;

/// Lists the versions of all subjects, ordered by subject name.
pub(super) async fn schemas(
    State(broker): BrokerState,
    context: Context,
    QueryParams(listing): QueryParams<ListParams>,
) -> Result<Response, HttpError> {
    let image = broker.schemas.current(context.deadline).await?;
    let schemas = &image.schemas;
    let subjects = schemas.subjects("").filter(|(name, _)| {
        listing.matches_subject(name) && broker.admission.may_see_subject(&context, name)
    });
    let all = subjects.flat_map(|(name, _)| {
        let versions = versions_of(schemas, name, listing.deleted()).unwrap_or_default();
        let before = if listing.latest_only {
            versions.len().saturating_sub(1)
        } else {
            0
        };

        versions
            .into_keys()
            .skip(before)
            .map(move |number| (Arc::clone(name), number))
    });
    let page = listing.page_of(all, SCHEMAS_LISTED_MAX);
    let found = page.into_iter().filter_map(move |(name, number)| {
        let found = find(
            &image.schemas,
            &name,
            WhichVersion::Number(number),
            Deleted::Included,
        )
        .ok()?;
        Some(SchemaResponse::of(&found, found.schema.text.clone()))
    });

    Ok(stream_json_array(found))
}

pub(super) async fn versions(
    State(broker): BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(listing): QueryParams<ListParams>,
) -> JsonResult<Vec<u32>> {
    let image = broker.schemas.current(context.deadline).await?;
    let found = versions_of(&image.schemas, normal_name(&subject), listing.deleted())?;
    Ok(RegistryJson(listing.page(found.into_keys())))
}

/// Looks up a version, and renders its text in the requested format.
async fn find_version(
    State(broker): BrokerState,
    context: Context,
    (subject, version): (String, String),
    options: &VersionOptions,
) -> Result<(RegisteredSchema, String), HttpError> {
    let which = parse_version(&version)?;
    let image = broker.schemas.current(context.deadline).await?;
    let found = find_anywhere(
        &image.schemas,
        normal_name(&subject),
        which,
        options.deleted(),
    )?;
    let text = formatted_text(
        &broker,
        &context,
        context_of(&found.subject),
        &found.schema,
        options.format.as_deref(),
    )
    .await?;

    Ok((found, text))
}

pub(super) async fn version(
    broker: BrokerState,
    context: Context,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(options): QueryParams<VersionOptions>,
) -> JsonResult<SchemaResponse> {
    let (found, text) = find_version(broker, context, place, &options).await?;
    Ok(RegistryJson(SchemaResponse::of(&found, text)))
}

/// Returns the latest version whose metadata has the requested properties. The pair `?key=major&value=2` can be
/// repeated.
pub(super) async fn with_metadata(
    State(broker): BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(asked): QueryParams<Vec<(String, String)>>,
    QueryParams(options): QueryParams<VersionOptions>,
) -> JsonResult<SchemaResponse> {
    let all = |name: &str| {
        asked
            .iter()
            .filter(|(key, _)| key == name)
            .map(|(_, value)| value.clone())
            .collect()
    };
    let keys: Vec<String> = all("key");
    let values: Vec<String> = all("value");
    let properties: Vec<(String, String)> = keys.into_iter().zip(values).collect();
    let subject = normal_name(&subject);
    let found = broker
        .schemas
        .with_metadata(subject, properties, options.deleted(), context.deadline)
        .await?;

    let text = formatted_text(
        &broker,
        &context,
        context_of(subject),
        &found.schema,
        options.format.as_deref(),
    )
    .await?;
    Ok(RegistryJson(SchemaResponse::of(&found, text)))
}

/// Returns only the schema's text.
pub(super) async fn text(
    broker: BrokerState,
    context: Context,
    PathParams(place): PathParams<(String, String)>,
    QueryParams(options): QueryParams<VersionOptions>,
) -> Result<SchemaText, HttpError> {
    Ok(SchemaText(
        find_version(broker, context, place, &options).await?.1,
    ))
}

/// Returns the ids of the schemas that reference a version.
pub(super) async fn referrers(
    State(broker): BrokerState,
    context: Context,
    PathParams((subject, version)): PathParams<(String, String)>,
    QueryParams(listing): QueryParams<ListParams>,
) -> JsonResult<Vec<u32>> {
    let which = parse_version(&version)?;
    let image = broker.schemas.current(context.deadline).await?;
    let schemas = &image.schemas;
    let found = find(schemas, normal_name(&subject), which, Deleted::Included)?;
    let is_told = |name: &str, number: u32| {
        let version = schemas
            .subject(name)
            .and_then(|subject| subject.versions.get(&number));
        version.is_some_and(|version| listing.deleted().admits(version))
    };

    let referrers = schemas
        .referrers(&found.subject, found.version)
        .filter(|(within, id)| {
            schemas.versions_of(within, *id).any(|(name, number)| {
                is_told(name, number) && broker.admission.may_see_subject(&context, name)
            })
        });
    Ok(RegistryJson(listing.page(referrers.map(|(_, id)| id.0))))
}

fn draft(
    broker: &Broker,
    context: &Context,
    sent: SchemaRequest,
) -> Result<SchemaDraft, HttpError> {
    let draft = sent.into_draft()?;
    broker
        .admission
        .require_references(context, &draft.references)?;
    Ok(draft)
}

pub(super) async fn register(
    State(broker): BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(options): QueryParams<VersionOptions>,
    JsonBody(sent): JsonBody<SchemaRequest>,
) -> JsonResult<SchemaRegistration> {
    let subject = subject_name(&subject)?;
    let registered = broker
        .schemas
        .register(
            subject,
            draft(&broker, &context, sent)?,
            options.normalize,
            context.deadline,
        )
        .await?;
    let guid = Guid::from(&*registered.schema).to_string();

    Ok(RegistryJson(SchemaRegistration {
        guid,
        id: registered.id.0,
        version: registered.version,
    }))
}

pub(super) async fn look_up(
    State(broker): BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(options): QueryParams<VersionOptions>,
    JsonBody(sent): JsonBody<SchemaRequest>,
) -> JsonResult<SchemaResponse> {
    let subject = normal_name(&subject);
    let found = broker
        .schemas
        .look_up(
            subject,
            draft(&broker, &context, sent)?,
            options.deleted(),
            context.deadline,
        )
        .await?;

    let text = formatted_text(
        &broker,
        &context,
        context_of(&found.subject),
        &found.schema,
        options.format.as_deref(),
    )
    .await?;
    Ok(RegistryJson(SchemaResponse::of(&found, text)))
}

pub(super) async fn delete(
    State(broker): BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(options): QueryParams<VersionOptions>,
) -> JsonResult<Vec<u32>> {
    let subject = normal_name(&subject);
    Ok(RegistryJson(
        broker
            .schemas
            .delete(subject, None, options.deletion(), context.deadline)
            .await?,
    ))
}

pub(super) async fn delete_version(
    State(broker): BrokerState,
    context: Context,
    PathParams((subject, version)): PathParams<(String, String)>,
    QueryParams(options): QueryParams<VersionOptions>,
) -> JsonResult<Option<u32>> {
    let subject = normal_name(&subject);
    let which = parse_version(&version)?;
    let deleted = broker
        .schemas
        .delete(subject, Some(which), options.deletion(), context.deadline)
        .await?;
    Ok(RegistryJson(deleted.first().copied()))
}

pub(super) async fn check(
    broker: BrokerState,
    context: Context,
    PathParams((subject, version)): PathParams<(String, String)>,
    QueryParams(options): QueryParams<VersionOptions>,
    JsonBody(sent): JsonBody<SchemaRequest>,
) -> JsonResult<CompatibilityVerdict> {
    let which = parse_version(&version)?;
    compare(broker, context, (&subject, Some(which)), &options, sent).await
}

pub(super) async fn check_all(
    broker: BrokerState,
    context: Context,
    PathParams(subject): PathParams<String>,
    QueryParams(options): QueryParams<VersionOptions>,
    JsonBody(sent): JsonBody<SchemaRequest>,
) -> JsonResult<CompatibilityVerdict> {
    compare(broker, context, (&subject, None), &options, sent).await
}

async fn compare(
    State(broker): BrokerState,
    context: Context,
    (subject, which): (&str, Option<WhichVersion>),
    options: &VersionOptions,
    sent: SchemaRequest,
) -> JsonResult<CompatibilityVerdict> {
    let subject = normal_name(subject);
    let found = match broker
        .schemas
        .check(
            subject,
            draft(&broker, &context, sent)?,
            which,
            context.deadline,
        )
        .await
    {
        // In verbose mode, an invalid schema is reported as an incompatibility, with the reason.
        Err(SchemaRefusal::InvalidSchema(why)) if options.verbose => vec![why],
        found => found?,
    };

    Ok(RegistryJson(CompatibilityVerdict {
        is_compatible: found.is_empty(),
        messages: options.verbose.then_some(found),
    }))
}
