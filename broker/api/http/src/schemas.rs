//! The schema registry's routes, as in version 1 of Confluent's API reference.
//!
//! In reading order: this file (the routes), `json_types` (request and response types), `subjects`, `ids`, `settings`.

mod ids;
mod json_types;
mod settings;
mod subjects;

#[cfg(test)]
pub(crate) use subjects::{CompatibilityVerdict, SchemaRegistration};

use super::Routes;
use super::json::{HttpError, RegistryJson};
use axum::Extension;
use axum::extract::State;
use axum::routing::{delete, get, post, put};
use raftline_proto::access::Operation;
use raftline_proto::metadata::Schema;
use raftline_schemas::Language;
use raftline_services::admission::permissions::RequiredPermission::{self, ByName};
use raftline_services::broker::Broker;
use raftline_services::request::RequestContext;
use raftline_services::request::Work::{Alter, Describe};
use raftline_services::schemas::WhichVersion;
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) fn routes(mut paths: Routes) -> Routes {
    const SUBJECT: &str = "/subjects/{subject}";
    const VERSIONS: &str = "/subjects/{subject}/versions";
    const VERSION: &str = "/subjects/{subject}/versions/{version}";

    paths = paths
        .serve(
            "/",
            ("DescribeRegistry", Describe, ByName),
            get(async || RegistryJson(json!({}))),
        )
        .serve(
            "/v1/metadata/id",
            ("DescribeRegistry", Describe, ByName),
            get(cluster_id),
        )
        .serve(
            "/v1/metadata/version",
            ("DescribeRegistry", Describe, ByName),
            get(server_version),
        )
        .serve(
            "/schemas/types",
            ("ListSchemaTypes", Describe, ByName),
            get(types),
        )
        .serve(
            "/schemas",
            ("ListSchemas", Describe, ByName),
            get(subjects::schemas),
        )
        .serve(
            "/schemas/ids/{id}",
            ("GetSchema", Describe, ByName),
            get(ids::schema),
        )
        .serve(
            "/schemas/ids/{id}/schema",
            ("GetSchema", Describe, ByName),
            get(ids::text),
        )
        .serve(
            "/schemas/ids/{id}/subjects",
            ("ListSchemaSubjects", Describe, ByName),
            get(ids::subjects),
        )
        .serve(
            "/schemas/ids/{id}/versions",
            ("ListSchemaVersions", Describe, ByName),
            get(ids::versions),
        )
        .serve(
            "/schemas/guids/{guid}",
            ("GetSchema", Describe, ByName),
            get(ids::by_guid),
        )
        .serve(
            "/schemas/guids/{guid}/ids",
            ("ListSchemaIds", Describe, ByName),
            get(ids::of_guid),
        )
        .serve(
            "/contexts",
            ("ListContexts", Describe, ByName),
            get(subjects::contexts),
        )
        .serve(
            "/subjects",
            ("ListSubjects", Describe, ByName),
            get(subjects::list),
        )
        .serve(
            SUBJECT,
            ("LookUpSchema", Describe, READS),
            post(subjects::look_up),
        )
        .serve(
            SUBJECT,
            ("DeleteSubject", Alter, DELETES),
            delete(subjects::delete),
        )
        .serve(
            &format!("{SUBJECT}/metadata"),
            ("GetVersion", Describe, READS),
            get(subjects::with_metadata),
        )
        .serve(
            VERSIONS,
            ("ListVersions", Describe, READS),
            get(subjects::versions),
        )
        .serve(
            VERSIONS,
            ("RegisterSchema", Alter, WRITES),
            post(subjects::register),
        )
        .serve(
            VERSION,
            ("GetVersion", Describe, READS),
            get(subjects::version),
        )
        .serve(
            VERSION,
            ("DeleteVersion", Alter, DELETES),
            delete(subjects::delete_version),
        )
        .serve(
            &format!("{VERSION}/schema"),
            ("GetVersion", Describe, READS),
            get(subjects::text),
        )
        .serve(
            &format!("{VERSION}/referencedby"),
            ("ListReferrers", Describe, READS),
            get(subjects::referrers),
        )
        .serve(
            &format!("/compatibility{VERSIONS}"),
            ("CheckCompatibility", Describe, READS),
            post(subjects::check_all),
        )
        .serve(
            &format!("/compatibility{VERSION}"),
            ("CheckCompatibility", Describe, READS),
            post(subjects::check),
        );

    for path in ["/config", "/config/{subject}"] {
        paths = paths
            .serve(
                path,
                ("GetCompatibility", Describe, READS_CONFIGS),
                get(settings::config),
            )
            .serve(
                path,
                ("SetCompatibility", Alter, CONFIGURES),
                put(settings::set_config),
            )
            .serve(
                path,
                ("ResetCompatibility", Alter, CONFIGURES),
                delete(settings::reset_config),
            );
    }

    for path in ["/mode", "/mode/{subject}"] {
        paths = paths
            .serve(
                path,
                ("GetMode", Describe, READS_CONFIGS),
                get(settings::mode),
            )
            .serve(
                path,
                ("SetMode", Alter, CONFIGURES),
                put(settings::set_mode),
            )
            .serve(
                path,
                ("ResetMode", Alter, CONFIGURES),
                delete(settings::reset_mode),
            );
    }

    paths
}

/// Adds the routes through which the console changes schemas. They accept a session cookie, unlike the registry's own.
pub(crate) fn console_routes(paths: Routes) -> Routes {
    const SUBJECT: &str = "/console/api/subjects/{subject}";

    paths
        .serve(
            SUBJECT,
            ("ConsoleRegisterSchema", Alter, WRITES),
            put(subjects::register),
        )
        .serve(
            SUBJECT,
            ("ConsoleDeleteSubject", Alter, DELETES),
            delete(subjects::delete),
        )
        .serve(
            &format!("{SUBJECT}/{{version}}"),
            ("ConsoleDeleteVersion", Alter, DELETES),
            delete(subjects::delete_version),
        )
        .serve(
            &format!("{SUBJECT}/check"),
            ("ConsoleCheckSchema", Describe, READS),
            put(subjects::check_all),
        )
        .serve(
            &format!("{SUBJECT}/config"),
            ("ConsoleSetCompatibility", Alter, CONFIGURES),
            put(settings::set_config),
        )
}

const READS: RequiredPermission = RequiredPermission::OnSubject(Operation::Describe);
const WRITES: RequiredPermission = RequiredPermission::OnSubject(Operation::Write);
const DELETES: RequiredPermission = RequiredPermission::OnSubject(Operation::Delete);
const READS_CONFIGS: RequiredPermission = RequiredPermission::OnSubject(Operation::DescribeConfigs);
const CONFIGURES: RequiredPermission = RequiredPermission::OnSubject(Operation::AlterConfigs);

type BrokerState = State<Arc<Broker>>;
type Context = Extension<Arc<RequestContext>>;
type JsonResult<T> = Result<RegistryJson<T>, HttpError>;

/// Returns the text of a schema of the context `within`, as the `format` query parameter asks. `resolved` reveals the
/// referenced schemas, so it needs the permission to read them.
async fn formatted_text(
    broker: &Broker,
    client: &RequestContext,
    within: &str,
    schema: &Arc<Schema>,
    format: Option<&str>,
) -> Result<String, HttpError> {
    let inlines = format == Some("resolved")
        && schema.language == Language::Avro.name()
        && !schema.references.is_empty();
    if !inlines {
        return Ok(broker.schemas.text(within, schema, format).await?);
    }

    let references = broker.schemas.all_references(within, schema)?;
    broker.admission.require_references(client, &references)?;
    Ok(broker.schemas.resolved_text(within, schema).await?)
}

/// Formats the name of a schema context (namespace) for a response: `.context`, or `.` for the default context.
fn context_name(within: &str) -> String {
    if within.is_empty() {
        ".".to_owned()
    } else {
        within.trim_matches(':').to_owned()
    }
}

/// Reports the Kafka cluster's id. The response also needs a registry id, which Raftline lacks, so it uses Confluent's
/// default value.
async fn cluster_id(State(broker): BrokerState) -> RegistryJson<Value> {
    let id = broker
        .view
        .image()
        .cluster
        .as_ref()
        .map(|(id, _)| id.to_string())
        .unwrap_or_default();
    let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": "schema-registry" });
    RegistryJson(json!({ "scope": { "path": [], "clusters": clusters }, "id": "" }))
}

async fn server_version() -> RegistryJson<Value> {
    RegistryJson(
        json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": raftline_common::build::Build::current().commit }),
    )
}

async fn types() -> RegistryJson<Vec<&'static str>> {
    RegistryJson(
        Language::ALL
            .iter()
            .rev()
            .map(|language| language.name())
            .collect(),
    )
}

/// Parses a version: `latest`, `-1`, or a number from 1.
fn parse_version(text: &str) -> Result<WhichVersion, HttpError> {
    match text {
        "latest" | "-1" => Ok(WhichVersion::Latest),
        _ => text.parse().ok().filter(|number| (1..=i32::MAX.unsigned_abs()).contains(number)).map(WhichVersion::Number).ok_or_else(|| {
            let text = format!(
                "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and the \
                 string \"latest\""
            );
            HttpError::unprocessable(42202, text)
        }),
    }
}
