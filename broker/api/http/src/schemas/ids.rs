//! Routes that look up schemas by id or GUID, as found in the prefix of a record.

use super::json_types::{ListParams, SchemaResponse};
use super::{BrokerState, Context, JsonResult, context_name, formatted_text};
use crate::json::{HttpError, PathParams, QueryParams, RegistryJson, SchemaText, flag};
use axum::extract::State;
use raftline_proto::ids::SchemaId;
use raftline_services::schemas::{Deleted, Guid, SchemaRefusal, context_of_id};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct IdOptions {
    /// A subject name, which selects the schema context (namespace) in which the id is looked up.
    subject: Option<String>,
    format: Option<String>,
    #[serde(deserialize_with = "flag")]
    fetch_max_id: bool,
}

fn id_of(text: &str) -> Result<SchemaId, HttpError> {
    let id = text.parse().map(SchemaId);
    id.map_err(|_| {
        HttpError::malformed(format!(
            "`{text}` is not a schema id: expected a positive number"
        ))
    })
}

pub(super) async fn schema(
    State(broker): BrokerState,
    context: Context,
    PathParams(id): PathParams<String>,
    QueryParams(options): QueryParams<IdOptions>,
) -> JsonResult<SchemaResponse> {
    let subject = options.subject.as_deref();
    let (schema, within) = broker
        .schemas
        .by_id(subject, id_of(&id)?, context.deadline)
        .await?;
    broker
        .admission
        .require_schema(&context, [(&*within, id_of(&id)?)])?;

    let text = formatted_text(
        &broker,
        &context,
        &within,
        &schema,
        options.format.as_deref(),
    )
    .await?;

    let mut told = SchemaResponse::new(&schema, text);
    if options.fetch_max_id {
        told.max_id = Some(broker.view.image().schemas.next_id(&within).0 - 1);
    }
    Ok(RegistryJson(told))
}

/// Returns only the schema's text.
pub(super) async fn text(
    State(broker): BrokerState,
    context: Context,
    PathParams(id): PathParams<String>,
    QueryParams(options): QueryParams<IdOptions>,
) -> Result<SchemaText, HttpError> {
    let subject = options.subject.as_deref();
    let (schema, within) = broker
        .schemas
        .by_id(subject, id_of(&id)?, context.deadline)
        .await?;
    broker
        .admission
        .require_schema(&context, [(&*within, id_of(&id)?)])?;

    Ok(SchemaText(
        formatted_text(
            &broker,
            &context,
            &within,
            &schema,
            options.format.as_deref(),
        )
        .await?,
    ))
}

pub(super) fn guid_of(text: &str) -> Result<Guid, HttpError> {
    text.parse().map_err(|()| {
        HttpError::malformed(format!(
            "`{text}` is not a GUID: expected 32 hexadecimal digits"
        ))
    })
}

/// Returns the schema with this GUID. A schema has the same GUID in every schema context (namespace).
pub(super) async fn by_guid(
    State(broker): BrokerState,
    context: Context,
    PathParams(guid): PathParams<String>,
    QueryParams(options): QueryParams<IdOptions>,
) -> JsonResult<SchemaResponse> {
    let (schema, places) = broker
        .schemas
        .by_guid(guid_of(&guid)?, context.deadline)
        .await?;
    broker
        .admission
        .require_schema(&context, places.iter().map(|(within, id)| (&**within, *id)))?;

    let within = places.first().map_or("", |(within, _)| within);
    let text = formatted_text(
        &broker,
        &context,
        within,
        &schema,
        options.format.as_deref(),
    )
    .await?;
    Ok(RegistryJson(SchemaResponse::new(&schema, text)))
}

/// A schema id and the schema context (namespace) that it belongs to.
#[derive(Debug, Serialize)]
pub(super) struct ContextId {
    context: String,
    id: u32,
}

pub(super) async fn of_guid(
    State(broker): BrokerState,
    context: Context,
    PathParams(guid): PathParams<String>,
) -> JsonResult<Vec<ContextId>> {
    let (_, places) = broker
        .schemas
        .by_guid(guid_of(&guid)?, context.deadline)
        .await?;
    broker
        .admission
        .require_schema(&context, places.iter().map(|(within, id)| (&**within, *id)))?;

    let told = |(within, id): (Arc<str>, SchemaId)| ContextId {
        context: context_name(&within),
        id: id.0,
    };
    Ok(RegistryJson(places.into_iter().map(told).collect()))
}

/// A subject version that uses a given schema.
#[derive(Debug, Serialize)]
pub(super) struct VersionResponse {
    subject: String,
    version: u32,
}

pub(super) async fn versions(
    State(broker): BrokerState,
    context: Context,
    PathParams(id): PathParams<String>,
    QueryParams(listing): QueryParams<ListParams>,
) -> JsonResult<Vec<VersionResponse>> {
    let id = id_of(&id)?;
    let image = broker.schemas.current(context.deadline).await?;
    let schemas = &image.schemas;
    let (within, _) = context_of_id(schemas, listing.subject.as_deref(), id);
    if schemas.schema(within, id).is_none() {
        return Err(SchemaRefusal::SchemaNotFound(Some(id)).into());
    }

    let is_told = |name: &str, number: u32| {
        let version = schemas
            .subject(name)
            .and_then(|subject| subject.versions.get(&number));
        listing.deleted() != Deleted::Excluded || version.is_some_and(|version| !version.is_deleted)
    };
    let versions = schemas.versions_of(within, id).filter(|(name, number)| {
        is_told(name, *number) && broker.admission.may_see_subject(&context, name)
    });

    Ok(RegistryJson(listing.page(versions.map(
        |(name, version)| VersionResponse {
            subject: name.to_string(),
            version,
        },
    ))))
}

pub(super) async fn subjects(
    broker: BrokerState,
    context: Context,
    id: PathParams<String>,
    listing: QueryParams<ListParams>,
) -> JsonResult<Vec<String>> {
    let RegistryJson(versions) = versions(broker, context, id, listing).await?;
    let mut names: Vec<String> = versions
        .into_iter()
        .map(|version| version.subject)
        .collect();
    names.dedup();
    Ok(RegistryJson(names))
}
