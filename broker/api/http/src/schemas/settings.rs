//! The routes for subject settings: `/config` (the compatibility that new versions need) and `/mode` (the changes that
//! are allowed). Without a subject, they apply to the default schema context (namespace).

use super::{BrokerState, Context, JsonResult};
use crate::json::{HttpError, JsonBody, QueryParams, RegistryJson, flag};
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use raftline_services::schemas::{
    Compatibility, Mode, SchemaRefusal, Settings, normal_name, settings,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::NewSettings;
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SettingOptions {
    /// Whether to return the inherited setting if the subject has none of its own.
    #[serde(deserialize_with = "flag")]
    default_to_global: bool,
    #[serde(deserialize_with = "flag")]
    force: bool,
}

/// The response body of `GET /config`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ConfigResponse {
    compatibility_level: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    validate_new_schemas: Option<bool>,
}

/// The request body of `PUT /config`, which is echoed in the response.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ConfigRequest {
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    compatibility_group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    normalize: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    validate_new_schemas: Option<bool>,
    /// Other settings of Confluent's registry. They are unsupported, and accepted only if empty or false.
    #[serde(flatten, skip_serializing)]
    others: BTreeMap<String, Value>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ModeBody {
    #[serde(default)]
    mode: String,
}

/// The subject in the request's path, or an empty string if there is none.
#[derive(Clone, Debug)]
pub(super) struct Scope(String);

impl<S: Send + Sync> FromRequestParts<S> for Scope {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let subject = Option::<axum::extract::Path<String>>::from_request_parts(parts, state).await;
        let subject = subject.map_err(|error| HttpError::malformed(error.body_text()))?;
        Ok(Self(
            subject
                .map(|subject| normal_name(&subject.0).to_owned())
                .unwrap_or_default(),
        ))
    }
}

pub(super) async fn config(
    State(broker): BrokerState,
    context: Context,
    Scope(scope): Scope,
    QueryParams(options): QueryParams<SettingOptions>,
) -> JsonResult<ConfigResponse> {
    let scope = scope.as_str();
    let image = broker.schemas.current(context.deadline).await?;
    let schemas = &image.schemas;
    let is_set = settings::has_own_config(schemas, scope);
    if !(is_set || settings::is_for_all(scope) || options.default_to_global) {
        return Err(SchemaRefusal::NoCompatibility(scope.to_owned()).into());
    }

    let normalize = settings::is_normalizing(schemas, scope).then_some(true);
    Ok(RegistryJson(ConfigResponse {
        compatibility_level: settings::compatibility(schemas, scope).name(),
        compatibility_group: settings::compatibility_group(schemas, scope).map(str::to_owned),
        normalize,
        validate_new_schemas: settings::validates_new_schemas(schemas, scope),
    }))
}

pub(super) async fn set_config(
    State(broker): BrokerState,
    context: Context,
    Scope(scope): Scope,
    JsonBody(sent): JsonBody<ConfigRequest>,
) -> JsonResult<ConfigRequest> {
    let compatibility = sent.compatibility.as_deref().map(|name| {
        Compatibility::named(name).ok_or_else(|| {
            let text = "Invalid compatibility level. Valid values are none, backward, forward, full, \
                        backward_transitive, forward_transitive, and full_transitive";
            HttpError::unprocessable(42203, text)
        })
    });

    let says_nothing = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        _ => false,
    };
    if let Some((name, _)) = sent.others.iter().find(|(_, value)| !says_nothing(value)) {
        let text = match name.as_str() {
            "alias" => {
                "subject aliases are not supported: register the schema under both subject names instead"
                    .to_owned()
            }
            name => format!(
                "Raftline does not support the setting `{name}`. The supported settings are compatibility, \
                 compatibilityGroup, normalize and validateNewSchemas"
            ),
        };

        return Err(HttpError::unprocessable(42205, text));
    }

    let set = NewSettings {
        compatibility: compatibility.transpose()?,
        compatibility_group: sent.compatibility_group.clone(),
        is_normalizing: sent.normalize,
        validates_new_schemas: sent.validate_new_schemas,
    };
    broker
        .schemas
        .configure(&scope, set, context.deadline)
        .await?;

    Ok(RegistryJson(sent))
}

/// Resets the config, and returns the config that applied before.
pub(super) async fn reset_config(
    broker: BrokerState,
    context: Context,
    scope: Scope,
) -> JsonResult<ConfigResponse> {
    let options = SettingOptions {
        default_to_global: true,
        ..SettingOptions::default()
    };
    let before = config(
        broker.clone(),
        context.clone(),
        scope.clone(),
        QueryParams(options),
    )
    .await?;

    broker
        .schemas
        .reset(&scope.0, Settings::Compatibility, context.deadline)
        .await?;
    Ok(before)
}

pub(super) async fn mode(
    State(broker): BrokerState,
    context: Context,
    Scope(scope): Scope,
    QueryParams(options): QueryParams<SettingOptions>,
) -> JsonResult<ModeBody> {
    let scope = scope.as_str();
    let image = broker.schemas.current(context.deadline).await?;
    let is_set = settings::own_mode(&image.schemas, scope).is_some();
    if !(is_set || settings::is_for_all(scope) || options.default_to_global) {
        return Err(SchemaRefusal::NoMode(scope.to_owned()).into());
    }
    Ok(RegistryJson(ModeBody {
        mode: settings::mode(&image.schemas, scope).name().to_owned(),
    }))
}

pub(super) async fn set_mode(
    State(broker): BrokerState,
    context: Context,
    Scope(scope): Scope,
    QueryParams(options): QueryParams<SettingOptions>,
    JsonBody(sent): JsonBody<ModeBody>,
) -> JsonResult<ModeBody> {
    let mode = Mode::named(&sent.mode).ok_or_else(|| {
        let text =
            "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT";
        HttpError::unprocessable(42204, text)
    })?;
    broker
        .schemas
        .set_mode(&scope, mode, options.force, context.deadline)
        .await?;
    Ok(RegistryJson(sent))
}

/// Resets the mode, and returns the mode that applied before.
pub(super) async fn reset_mode(
    broker: BrokerState,
    context: Context,
    scope: Scope,
) -> JsonResult<ModeBody> {
    let options = SettingOptions {
        default_to_global: true,
        ..SettingOptions::default()
    };
    let before = mode(
        broker.clone(),
        context.clone(),
        scope.clone(),
        QueryParams(options),
    )
    .await?;

    broker
        .schemas
        .reset(&scope.0, Settings::Mode, context.deadline)
        .await?;
    Ok(before)
}
