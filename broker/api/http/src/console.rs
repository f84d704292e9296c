//! The web console at `/console`, and the JSON API behind it (docs/console.md). Its static files are in
//! `broker/api/http/console`.
//!
//! In reading order: this file (routes, and the viewer's identity), `sessions` (cookies), `event_stream` (views as event
//! streams), then one module for each subject.
//!
//! Every route that changes something uses PUT or DELETE, which another site cannot make a browser send without a CORS
//! preflight. `cross_origin` and the session's CSRF token protect these routes too.

mod access;
mod backups;
mod balancer;
mod brokers;
mod changes;
mod codecs;
mod encoding;
mod event_stream;
mod groups;
mod lags;
mod letters;
mod link_actions;
mod links;
mod messages;
mod offsets;
mod protobuf_json;
mod records;
mod restores;
mod sessions;
mod share_configs;
mod shares;
mod table_keys;
mod tables;
mod topics;
mod transactions;
#[cfg(test)]
mod typescript;
mod views;
mod writes;

use super::Routes;
use super::json::{HttpError, JsonBody, QueryParams};
use crate::limits::ROWS_MAX;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, delete, get, put};
use axum::{Extension, Json};
use parking_lot::Mutex;
use raftline_admin::inspection::answer_cache::RecentAnswers;
use raftline_admin::table::TypedOperation;
use raftline_admin::{Admin, OperationError};
use raftline_codec::Format;
use raftline_collections::Order;
use raftline_listener::client_identity::ClientIdentity;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::{self, ErrorCode};
use raftline_proto::ids::{NodeId, TopicId};
use raftline_services::admission::logins::Login;
use raftline_services::admission::permissions::RequiredPermission::{
    self, ByName, OnCluster, Public,
};
use raftline_services::broker::Broker;
use raftline_services::groups::router::AllGroups;
use raftline_services::inquiry::documents::ReplicaLogState;
use raftline_services::inquiry::{InquiryError, json_text};
use raftline_services::request::RequestContext;
use raftline_services::request::Work::{Alter, Describe, Fetch, Produce};
use raftline_shard::image::TopicImage;
use serde::{Deserialize, Serialize};
pub(crate) use sessions::BrowserSession;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};

#[derive(Default)]
pub(crate) struct Console {
    /// Login sessions, oldest first.
    sessions: Mutex<VecDeque<Arc<BrowserSession>>>,
    /// The principal of each open server-sent event stream. The weak reference expires when its stream ends.
    streams: Mutex<Vec<Weak<Arc<str>>>>,
    /// A lock that allows only one job to decompress, decode or encode at a time, because data can expand a thousandfold.
    decompression_lock: Arc<tokio::sync::Mutex<()>>,
    codecs: codecs::CodecCache,
    /// The cached JSON of the console's page of broker configs, which do not change while the broker runs.
    broker_configs: OnceLock<String>,
    /// A short-lived cache of replica states, keyed by the Raft groups of the partitions on one page of the console.
    replicas: RecentAnswers<Vec<u64>, ReplicaLogStates>,
    groups: RecentAnswers<(), AllGroups>,
    lags: RecentAnswers<lags::GroupKind, lags::LagSurvey>,
    /// A lock that bounds memory by building one page of dead letters at a time.
    letter_pages: tokio::sync::Mutex<()>,
    /// A lock that bounds memory by running one redrive at a time.
    redrives: tokio::sync::Mutex<()>,
    usage: topics::UsageCache,
    bucket: backups::BucketAnswers,
}

/// Each broker's response to a query about replicas: one state per requested Raft group, or an error.
type ReplicaLogStates = BTreeMap<NodeId, Result<Vec<Option<ReplicaLogState>>, InquiryError>>;

/// A console request that has passed authentication, ACLs and quotas, and the identity of its user.
#[derive(Clone)]
pub(crate) struct Viewer {
    pub(crate) admin: Arc<Admin>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) context: Arc<RequestContext>,
    pub(crate) console: Arc<Console>,
    pub(crate) identity: Arc<ClientIdentity>,
    pub(crate) right: RequiredPermission,
    /// The session, if the request authenticated with a cookie.
    pub(crate) session: Option<Arc<BrowserSession>>,
    /// The login, if the request authenticated with an `Authorization` header.
    pub(crate) login: Option<Login>,
}

/// The query parameters of all console views (the JSON documents behind the pages). Each view reads only the parameters
/// that apply to it.
#[derive(Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ViewQuery {
    /// The name of the topic, group or subject.
    name: String,
    /// A search text. Only names, or record keys, that contain it are listed.
    filter: String,
    /// Zero-based index of the first row to return.
    first: usize,
    /// The numbered database of a Redis table.
    database: u8,
    /// A table's key, in base64.
    key: String,
    partition: Option<usize>,
    /// Where to start reading: `start`, `end`, `offset` or `time`. The default is the latest records.
    from: String,
    /// An offset, a timestamp, a subject's version or a schema id, depending on the view.
    number: Option<u64>,
    /// The position at which to continue reading records, from an earlier response.
    cursor: String,
    /// The records of transactions to read: `all` or `committed`. The default is all.
    transactions: String,
    /// The column to sort by. A leading minus sign sorts in descending order.
    sort: String,
    /// A topic id in hex. If it is set, the request fails for a topic that was recreated under the same name.
    id: String,
    /// The offsets to scan, as a comma-separated list of `PARTITION:FROM:UP_TO`.
    ranges: String,
    /// A field filter that messages must match.
    condition: String,
    key_format: Format,
    value_format: Format,
    /// Whether to return long messages untruncated.
    whole: bool,
    /// A Protobuf message type.
    message: Option<String>,
    /// The time zone of the times in `condition` that name none.
    zone: String,
}

/// A request that changes something: its user, and the query parameters that name its resource.
struct Action(Viewer, ViewQuery);

/// The JSON body of an [`Action`]. A handler checks permissions before it reports a malformed body.
type Body<T> = Result<JsonBody<T>, HttpError>;

/// The response to an [`Action`].
type Done<Outcome = Empty> = Result<Json<Outcome>, HttpError>;

/// The response to an action that has nothing to report.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Empty {}

/// The length of a list that has only the rows that the viewer may see.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct VisibleTotal {
    total: usize,
    /// Whether missing permissions may hide further rows.
    may_hide: bool,
}

/// One page of a list.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Listing<Row> {
    rows: Vec<Row>,
    /// The number of rows on all pages.
    total: usize,
}

impl<S: Sync> FromRequestParts<S> for Action {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let QueryParams(query) = QueryParams::from_request_parts(parts, state).await?;
        Ok(Self(
            parts
                .extensions
                .remove()
                .expect("the admission middleware has put it there"),
            query,
        ))
    }
}

/// The content of a console page: one line of JSON, or an error.
type ViewResult = Result<String, HttpError>;

/// A console view that contains a list. Its rows are serialised directly to JSON text.
#[derive(Serialize)]
struct ListView<Row, Rest> {
    rows: Vec<Row>,
    /// A struct with the view's other fields.
    #[serde(flatten)]
    rest: Rest,
}

/// A function that renders the JSON for one console page. It may advance the query's cursor, so that the next refresh
/// continues from there.
type ConsoleView = for<'a> fn(
    &'a Viewer,
    &'a mut ViewQuery,
) -> Pin<Box<dyn Future<Output = ViewResult> + Send + 'a>>;

macro_rules! view {
    ($make:path) => {
        route(|viewer, query| Box::pin($make(viewer, query)))
    };
}

pub(crate) fn routes(paths: Routes) -> Routes {
    paths
        .serve("/console", ("ConsoleFile", Describe, Public), get(file))
        .serve(
            "/console/{file}",
            ("ConsoleFile", Describe, Public),
            get(file),
        )
        .serve(
            "/console/api/session",
            ("ConsoleSession", Describe, Public),
            get(sessions::describe),
        )
        .serve(
            "/console/api/session",
            ("ConsoleLogIn", Describe, ByName),
            put(sessions::log_in),
        )
        .serve(
            "/console/api/session",
            ("ConsoleLogOut", Describe, ByName),
            delete(sessions::log_out),
        )
        .serve(
            "/console/api/overview",
            ("ConsoleOverview", Describe, OnCluster(Operation::Describe)),
            view!(views::overview),
        )
        .serve(
            "/console/api/topics",
            ("ConsoleTopics", Describe, ByName),
            view!(topics::list),
        )
        .serve(
            "/console/api/partitions",
            ("ConsolePartitions", Describe, ByName),
            view!(views::partitions),
        )
        .serve(
            "/console/api/records",
            ("ConsoleRecords", Fetch, ByName),
            view!(records::records),
        )
        .serve(
            "/console/api/topic-configs",
            ("ConsoleTopicConfigs", Describe, ByName),
            view!(views::topic_configs),
        )
        .serve(
            "/console/api/broker-configs",
            (
                "ConsoleBrokerConfigs",
                Describe,
                OnCluster(Operation::DescribeConfigs),
            ),
            view!(brokers::configs),
        )
        .serve(
            "/console/api/groups",
            ("ConsoleGroups", Describe, ByName),
            view!(groups::groups),
        )
        .serve(
            "/console/api/group",
            ("ConsoleGroup", Describe, ByName),
            view!(groups::group),
        )
        .serve(
            "/console/api/lagging-groups",
            ("ConsoleLaggingGroups", Describe, DESCRIBES),
            view!(groups::troubled),
        )
        .serve(
            "/console/api/group-lag",
            ("ConsoleGroupLag", Describe, ByName),
            view!(groups::lag),
        )
        .serve(
            "/console/api/plan",
            ("ConsolePlan", Describe, ByName),
            put(changes::plan),
        )
        .serve(
            "/console/api/changes",
            ("ConsoleApply", Alter, ByName),
            put(changes::apply),
        )
        .serve(
            "/console/api/timestamp",
            ("ConsoleCheckTimestamp", Describe, ByName),
            view!(writes::check_timestamp),
        )
        .serve(
            "/console/api/subjects",
            ("ConsoleSubjects", Describe, ByName),
            view!(views::subjects),
        )
        .serve(
            "/console/api/subject",
            ("ConsoleSubject", Describe, ByName),
            view!(views::subject),
        )
        .serve(
            "/console/api/schema",
            ("ConsoleSchema", Describe, ByName),
            get(schema),
        )
        .serve(
            "/console/api/users",
            ("ConsoleUsers", Describe, OnCluster(Operation::Describe)),
            view!(views::users),
        )
        .serve(
            "/console/api/acls",
            ("ConsoleAcls", Describe, OnCluster(Operation::Describe)),
            view!(views::acls),
        )
        .serve(
            "/console/api/leader",
            ("ConsoleTransfer", Alter, OnCluster(Operation::Alter)),
            put(changes::transfer),
        )
        .serve(
            "/console/api/topic",
            ("ConsoleTopic", Describe, ByName),
            view!(topics::describe),
        )
        .serve(
            "/console/api/messages",
            ("ConsoleMessages", Fetch, ByName),
            view!(messages::search),
        )
        .serve(
            "/console/api/template",
            ("ConsoleTemplate", Describe, ByName),
            view!(encoding::template),
        )
        .serve(
            "/console/api/encoding",
            ("ConsoleEncode", Produce, ByName),
            put(encoding::encode),
        )
        .serve(
            "/console/api/lines",
            ("ConsoleParseLines", Produce, ByName),
            put(encoding::parse_lines),
        )
        .serve(
            "/console/api/batch",
            ("ConsoleProduceBatch", Produce, ByName),
            put(writes::produce_batch),
        )
        .serve(
            "/console/api/records",
            ("ConsoleProduce", Produce, ByName),
            put(writes::produce),
        )
        .serve(
            "/console/api/offsets",
            ("ConsoleOffsets", Describe, ByName),
            view!(offsets::list),
        )
        .serve(
            "/console/api/readers",
            ("ConsoleReaders", Describe, ByName),
            view!(groups::readers),
        )
        .serve(
            "/console/api/quotas",
            ("ConsoleQuotas", Describe, READS_CONFIGS),
            view!(access::quotas),
        )
        .serve(
            "/console/api/history",
            ("ConsoleHistory", Describe, DESCRIBES),
            view!(brokers::history),
        )
        .serve(
            "/console/api/broker",
            ("ConsoleAlterBroker", Alter, CONFIGURES),
            put(brokers::alter),
        )
        .serve(
            "/console/api/broker-replicas",
            ("ConsoleBrokerReplicas", Describe, DESCRIBES),
            view!(brokers::replicas),
        )
        .serve(
            "/console/api/drain",
            ("ConsolePreviewDrain", Describe, DESCRIBES),
            view!(brokers::preview_drain),
        )
        .serve(
            "/console/api/drain",
            ("ConsoleDrain", Alter, ALTERS),
            put(brokers::drain),
        )
        .serve(
            "/console/api/drain",
            ("ConsoleUndrain", Alter, ALTERS),
            delete(brokers::undrain),
        )
        .serve(
            "/console/api/moves",
            ("ConsoleMoves", Describe, DESCRIBES),
            view!(brokers::moves),
        )
        .serve(
            "/console/api/moves",
            ("ConsoleCancelMove", Alter, ALTERS),
            delete(brokers::cancel_move),
        )
        .serve(
            "/console/api/balancer",
            ("ConsoleBalancer", Describe, DESCRIBES),
            view!(balancer::describe),
        )
        .serve(
            "/console/api/balancer",
            ("ConsoleSwitchBalancer", Alter, ALTERS),
            put(balancer::switch),
        )
        .serve(
            "/console/api/rebalance",
            ("ConsolePreviewRebalance", Describe, DESCRIBES),
            view!(balancer::preview),
        )
        .serve(
            "/console/api/rebalance",
            ("ConsoleStartRebalance", Alter, ALTERS),
            put(balancer::start),
        )
        .serve(
            "/console/api/rebalance",
            ("ConsoleCancelRebalance", Alter, ALTERS),
            delete(balancer::cancel),
        )
        .serve(
            "/console/api/transactions",
            ("ConsoleTransactions", Describe, ByName),
            view!(transactions::list),
        )
        .serve(
            "/console/api/transaction",
            ("ConsoleTransaction", Describe, ByName),
            view!(transactions::describe),
        )
        .serve(
            "/console/api/share-groups",
            ("ConsoleShareGroups", Describe, ByName),
            view!(shares::list),
        )
        .serve(
            "/console/api/share-group",
            ("ConsoleShareGroup", Describe, ByName),
            view!(shares::describe),
        )
        .serve(
            "/console/api/share-configs",
            ("ConsoleShareConfigs", Describe, ByName),
            view!(share_configs::list),
        )
        .serve(
            "/console/api/letters",
            ("ConsoleLetters", Fetch, ByName),
            view!(letters::list),
        )
        .serve(
            "/console/api/redrive",
            ("ConsoleRedrive", Produce, ByName),
            put(letters::redrive),
        )
        .serve(
            "/console/api/key",
            ("ConsoleKey", Fetch, ByName),
            view!(table_keys::read),
        )
        .serve(
            "/console/api/key",
            ("ConsoleChangeKey", Produce, ByName),
            put(table_keys::change),
        )
        .serve(
            "/console/api/links",
            ("ConsoleLinks", Describe, DESCRIBES),
            view!(links::list),
        )
        .serve(
            "/console/api/link",
            ("ConsoleLink", Describe, DESCRIBES),
            view!(links::describe),
        )
        .serve(
            "/console/api/link-pause",
            ("ConsolePauseLink", Alter, ALTERS),
            put(link_actions::pause),
        )
        .serve(
            "/console/api/link-pause",
            ("ConsoleResumeLink", Alter, ALTERS),
            delete(link_actions::resume),
        )
        .serve(
            "/console/api/link-comparison",
            ("ConsoleVerifyLink", Alter, ALTERS),
            put(link_actions::verify),
        )
        .serve(
            "/console/api/link-promotion",
            ("ConsolePromoteLink", Alter, ALTERS),
            put(link_actions::promote),
        )
        .serve(
            "/console/api/backups",
            ("ConsoleBackups", Describe, DESCRIBES),
            view!(backups::list),
        )
        .serve(
            "/console/api/backup",
            ("ConsoleBackup", Describe, DESCRIBES),
            view!(backups::describe),
        )
        .serve(
            "/console/api/backup",
            ("ConsoleCreateBackup", Alter, ALTERS),
            put(backups::create),
        )
        .serve(
            "/console/api/backup-status",
            ("ConsoleBackupStatus", Describe, DESCRIBES),
            view!(backups::status),
        )
        .serve(
            "/console/api/restore",
            ("ConsoleRestore", Describe, DESCRIBES),
            view!(restores::describe),
        )
        .serve(
            "/console/api/restore",
            ("ConsoleRestoreTopic", Alter, ALTERS),
            put(restores::start),
        )
        .serve(
            "/console/api/uploads",
            ("ConsoleUploads", Describe, DESCRIBES),
            view!(backups::uploads),
        )
        .serve(
            "/console/api/tables",
            ("ConsoleTables", Describe, ByName),
            view!(tables::list),
        )
        .serve(
            "/console/api/keys",
            ("ConsoleKeys", Fetch, ByName),
            view!(tables::keys),
        )
        .serve(
            "/console/api/leases",
            ("ConsoleLeases", Fetch, ByName),
            view!(tables::leases),
        )
        .serve(
            "/console/api/locks",
            ("ConsoleLocks", Fetch, ByName),
            view!(tables::locks),
        )
}

const DESCRIBES: RequiredPermission = OnCluster(Operation::Describe);
const ALTERS: RequiredPermission = OnCluster(Operation::Alter);
const READS_CONFIGS: RequiredPermission = OnCluster(Operation::DescribeConfigs);
const CONFIGURES: RequiredPermission = OnCluster(Operation::AlterConfigs);

/// The public path that answers a browser's request for `/` with a redirect.
const HOME: &str = "/console/home";

/// Sends a browser that opens `/` to the console. Schema registry clients also request `/`, and Java's send
/// `Accept: text/html` by default, so a browser is recognised by the XHTML media type.
pub(crate) fn reroute_browser<B>(request: &mut hyper::Request<B>) {
    let is_browser =
        || super::header_text(request.headers(), "accept").contains("application/xhtml+xml");
    if request.uri().path() == "/" && request.method() == Method::GET && is_browser() {
        *request.uri_mut() = Uri::from_static(HOME);
    }
}

fn route(view: ConsoleView) -> MethodRouter<Arc<Broker>> {
    get(move |Extension(viewer), QueryParams(query), headers| {
        event_stream::respond(view, viewer, query, headers)
    })
}

/// Returns a schema as one JSON response. A schema never changes, so it needs no event stream with updates.
async fn schema(
    Extension(viewer): Extension<Viewer>,
    QueryParams(query): QueryParams<ViewQuery>,
) -> Result<Response, HttpError> {
    views::schema(&viewer, &query)
        .await
        .map(event_stream::document)
}

async fn file(uri: Uri) -> Response {
    macro_rules! files {
        ($($path:literal => $name:literal, $media_type:literal;)+) => {
            match uri.path() {
                $($path => ([(header::CONTENT_TYPE, $media_type)], include_str!(concat!("../console/", $name))).into_response(),)+
                HOME => Redirect::temporary("/console").into_response(),
                _ => not_found("the console has no such file: open /console").into_response(),
            }
        };
    }

    files! {
        "/console" => "index.html", "text/html; charset=utf-8";
        "/console/icon.svg" => "icon.svg", "image/svg+xml";
        "/console/main.js" => "dist/main.js", "text/javascript";
        "/console/style.css" => "dist/style.css", "text/css; charset=utf-8";
        "/console/licenses.txt" => "dist/licenses.txt", "text/plain; charset=utf-8";
    }
}

/// Adds security headers to every console response, including errors. Names and records are untrusted input, so the
/// headers enable the browser's Trusted Types policy, which stops text from being interpreted as HTML.
pub(crate) fn add_security_headers(headers: &mut HeaderMap) {
    const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
                          form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

    for (name, value) in [
        ("content-security-policy", POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }

    // With a Basic challenge, the browser would show its own login dialog and remember the password after logout.
    if let Some(challenge) = headers.get_mut(header::WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static(r#"Bearer realm="raftline""#);
    }
}

impl From<OperationError> for HttpError {
    fn from(error: OperationError) -> Self {
        let message = error.to_string();

        match error {
            OperationError::Denied(_) => Self::new(StatusCode::FORBIDDEN, 403, message),
            OperationError::NotFound(_) => not_found(message),
            OperationError::External(_) | OperationError::Unavailable(_) => unavailable(message),
            OperationError::Disabled(_)
            | OperationError::Exists(_)
            | OperationError::Invalid(_)
            | OperationError::Malformed(_) => Self::unprocessable(422, message),
        }
    }
}

impl From<api::Error> for HttpError {
    fn from(error: api::Error) -> Self {
        match error.code() {
            ErrorCode::NotAuthorized => Self::new(StatusCode::FORBIDDEN, 403, error.message),
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::GroupNotFound
            | ErrorCode::TransactionNotFound => not_found(error.message),
            ErrorCode::NotLeader
            | ErrorCode::NotCoordinator
            | ErrorCode::Busy
            | ErrorCode::Stopping
            | ErrorCode::TimedOut => unavailable(error.message),
            _ => Self::unprocessable(422, error.message),
        }
    }
}

/// Fails with the error of a reply, if it has one.
fn refuse(error: Option<api::Error>) -> Result<(), HttpError> {
    error.map_or(Ok(()), |error| Err(error.into()))
}

impl Viewer {
    /// Runs a management operation with the viewer's permissions.
    async fn call<O: TypedOperation>(&self, operation: O) -> Result<O::Response, OperationError> {
        self.admin.call(&self.context, operation).await
    }

    /// Looks up a topic. The permission is checked first, so that a denial does not reveal whether the topic exists.
    fn topic(&self, operation: Operation, name: &str) -> Result<Arc<TopicImage>, HttpError> {
        self.require(operation, Resource::topic(name))?;
        self.broker
            .cluster
            .topic(name)
            .ok_or_else(|| not_found(format!("there is no topic `{name:.255}`")))
    }

    fn require(&self, operation: Operation, resource: Resource<'_>) -> Result<(), HttpError> {
        Ok(self
            .broker
            .admission
            .require(&self.context, operation, resource)?)
    }

    /// Returns whether to warn that a list omits resources. Only a viewer who may describe the cluster learns whether
    /// it really does. `hides_some` must ignore the list's filter, with which hidden names could be guessed.
    fn may_miss_rows(&self, hides_some: impl FnOnce() -> bool) -> bool {
        !self.may(Operation::Describe, Resource::CLUSTER) || hides_some()
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.broker
            .admission
            .may(&self.context, operation, resource)
    }
}

impl ViewQuery {
    fn topic_id(&self) -> Result<Option<TopicId>, HttpError> {
        let id = (!self.id.is_empty()).then(|| u128::from_str_radix(&self.id, 16).map(TopicId));
        id.transpose()
            .map_err(|_| HttpError::malformed("the parameter `id` must be a topic id in hex"))
    }

    /// Returns the total number of rows, and the rows of the requested page.
    fn window<T>(&self, all: impl IntoIterator<Item = T>) -> (usize, Vec<T>) {
        let mut total = 0;
        let mut rows = Vec::new();
        for row in all {
            if total >= self.first && rows.len() < ROWS_MAX {
                rows.push(row);
            }
            total += 1;
        }
        (total, rows)
    }
}

fn list_view(rows: impl IntoIterator<Item: Serialize>, rest: impl Serialize) -> String {
    json_text(&ListView {
        rows: rows.into_iter().collect(),
        rest,
    })
}

/// Renders a [`Listing`].
fn listing(rows: impl IntoIterator<Item: Serialize>, total: usize) -> String {
    json_text(&Listing {
        rows: rows.into_iter().collect(),
        total,
    })
}

fn done<T>(_: T) -> Json<Empty> {
    Json(Empty {})
}

fn not_found(why: impl Into<String>) -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, 404, why)
}

fn unavailable(why: impl Into<String>) -> HttpError {
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, 503, why)
}

/// Sorts stably by a key that is expensive to compute.
fn order_by_cached_key<T: Copy, K: Ord>(rows: &mut [T], key: impl Fn(&T) -> K) {
    let mut keyed: Vec<(K, T)> = rows.iter().map(|row| (key(row), *row)).collect();
    keyed.order_by(|left, right| left.0.cmp(&right.0));

    for (place, (_, row)) in rows.iter_mut().zip(keyed) {
        *place = row;
    }
}
