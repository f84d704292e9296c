//! The console: a page for people at `/console`, and the JSON that it shows (docs/console.md). Its files are in `broker/node/console`.
//!
//! In reading order: this file (paths, and who looks), `sessions` (cookies), `live` (views as streams),
//! `views`, `groups`, `records`, `changes`.

mod changes;
mod groups;
mod live;
mod records;
mod sessions;
mod views;

use super::Paths;
use super::answers::{HttpRefusal, Params};
use crate::doors::visitor::Visitor;
use crate::limits::console::ROWS_MAX;
use crate::services::admission::logins::Login;
use crate::services::admission::rights::Right::{self, ByName, OnCluster, Public};
use crate::services::broker::Broker;
use crate::services::groups::routing::AllGroups;
use crate::services::inquiry::json_text;
use crate::services::inspection::ToldLog;
use crate::services::inspection::recent::RecentAnswers;
use crate::services::request::RequestContext;
use crate::services::request::Work::{Alter, Describe, Fetch};
use axum::Extension;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, delete, get, put};
use parking_lot::Mutex;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::NodeId;
use raftline_shard::image::TopicImage;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub(super) use sessions::BrowserSession;
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};

#[derive(Default)]
pub(super) struct Console {
    /// Oldest first.
    sessions: Mutex<VecDeque<Arc<BrowserSession>>>,
    /// The principal of each page that is kept up to date, for as long as it is.
    streams: Mutex<Vec<Weak<Arc<str>>>>,
    /// One batch is unpacked at a time: it may grow a thousand times.
    unpacking: Arc<tokio::sync::Mutex<()>>,
    /// That view, which stays as it is while the broker runs.
    broker_configs: OnceLock<String>,
    /// By the groups of a page of partitions.
    replicas: RecentAnswers<Vec<u64>, ToldLogs>,
    groups: RecentAnswers<(), AllGroups>,
}

/// By broker, an item for each group that was asked for.
type ToldLogs = BTreeMap<NodeId, Result<Vec<Option<ToldLog>>, String>>;

/// A request that was let in.
#[derive(Clone)]
pub(super) struct Viewer {
    pub(super) broker: Arc<Broker>,
    pub(super) context: Arc<RequestContext>,
    pub(super) console: Arc<Console>,
    pub(super) visitor: Arc<Visitor>,
    pub(super) right: Right,
    /// By its cookie,
    pub(super) session: Option<Arc<BrowserSession>>,
    /// or by its header `Authorization`.
    pub(super) login: Option<Login>,
}

/// What is asked of any view; each reads what concerns it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ViewQuery {
    /// Of the topic, group or subject.
    name: String,
    /// What names, or the keys of records, have to contain.
    filter: String,
    /// The first row of a list, from 0.
    first: usize,
    partition: Option<usize>,
    /// `start`, `end`, `offset` or `time`; else the latest records.
    from: String,
    /// The offset, the time, the version of a subject or the id of a schema.
    number: Option<u64>,
    /// Where records go on, as an answer has told it.
    cursor: String,
}

/// In JSON, on one line.
type Viewed = Result<String, HttpRefusal>;

/// A view whose rows are written straight to text.
#[derive(Serialize)]
struct ListView<Row> {
    rows: Vec<Row>,
    /// An object with its other fields.
    #[serde(flatten)]
    rest: Value,
}

/// May move the query on, for the next time.
type ConsoleView =
    for<'a> fn(&'a Viewer, &'a mut ViewQuery) -> Pin<Box<dyn Future<Output = Viewed> + Send + 'a>>;

macro_rules! view {
    ($make:path) => {
        route(|viewer, query| Box::pin($make(viewer, query)))
    };
}

pub(super) fn paths(paths: Paths) -> Paths {
    paths
        .serve("/console", ("ConsoleFile", Describe, Public), get(file))
        .serve("/console/{file}", ("ConsoleFile", Describe, Public), get(file))
        .serve("/console/api/session", ("ConsoleSession", Describe, Public), get(sessions::describe))
        .serve("/console/api/session", ("ConsoleLogIn", Describe, ByName), put(sessions::log_in))
        .serve("/console/api/session", ("ConsoleLogOut", Describe, ByName), delete(sessions::log_out))
        .serve(
            "/console/api/overview",
            ("ConsoleOverview", Describe, OnCluster(Operation::Describe)),
            view!(views::overview),
        )
        .serve("/console/api/topics", ("ConsoleTopics", Describe, ByName), view!(views::topics))
        .serve("/console/api/partitions", ("ConsolePartitions", Describe, ByName), view!(views::partitions))
        .serve("/console/api/records", ("ConsoleRecords", Fetch, ByName), view!(records::records))
        .serve(
            "/console/api/topic-configs",
            ("ConsoleTopicConfigs", Describe, ByName),
            view!(views::topic_configs),
        )
        .serve(
            "/console/api/broker-configs",
            ("ConsoleBrokerConfigs", Describe, OnCluster(Operation::DescribeConfigs)),
            view!(views::broker_configs),
        )
        .serve("/console/api/groups", ("ConsoleGroups", Describe, ByName), view!(groups::groups))
        .serve("/console/api/group", ("ConsoleGroup", Describe, ByName), view!(groups::group))
        .serve("/console/api/subjects", ("ConsoleSubjects", Describe, ByName), view!(views::subjects))
        .serve("/console/api/subject", ("ConsoleSubject", Describe, ByName), view!(views::subject))
        .serve("/console/api/schema", ("ConsoleSchema", Describe, ByName), get(schema))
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
        .serve("/console/api/topic-configs", ("ConsoleAlterTopic", Alter, ByName), put(changes::alter_topic))
        .serve(
            "/console/api/leader",
            ("ConsoleTransfer", Alter, OnCluster(Operation::Alter)),
            put(changes::transfer),
        )
}

fn route(view: ConsoleView) -> MethodRouter<Arc<Broker>> {
    get(move |Extension(viewer), Params(query), headers| live::respond(view, viewer, query, headers))
}

/// Returns a schema as one document. A schema never changes, so it needs no stream.
async fn schema(
    Extension(viewer): Extension<Viewer>,
    Params(query): Params<ViewQuery>,
) -> Result<Response, HttpRefusal> {
    views::schema(&viewer, &query).await.map(live::document)
}

async fn file(uri: Uri) -> Response {
    macro_rules! files {
        ($($path:literal => $name:literal, $media_type:literal;)+) => {
            match uri.path() {
                $($path => ([(header::CONTENT_TYPE, $media_type)], include_str!(concat!("../../../console/", $name))).into_response(),)+
                _ => not_found("the console has no such file: it begins at /console").into_response(),
            }
        };
    }
    files! {
        "/console" => "index.html", "text/html; charset=utf-8";
        "/console/style.css" => "style.css", "text/css; charset=utf-8";
        "/console/icon.svg" => "icon.svg", "image/svg+xml";
        "/console/main.js" => "main.js", "text/javascript";
        "/console/api.js" => "api.js", "text/javascript";
        "/console/parts.js" => "parts.js", "text/javascript";
        "/console/pages.js" => "pages.js", "text/javascript";
        "/console/records.js" => "records.js", "text/javascript";
        "/console/decode.js" => "decode.js", "text/javascript";
    }
}

/// For every answer, refusals too. Names and records are strangers' words: with Trusted Types no text can become markup.
pub(super) fn harden(headers: &mut HeaderMap) {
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
    // For Basic a browser would ask by itself, and remember the password beyond a logout.
    if let Some(challenge) = headers.get_mut(header::WWW_AUTHENTICATE) {
        *challenge = HeaderValue::from_static(r#"Bearer realm="raftline""#);
    }
}

impl Viewer {
    /// Judged before it is looked up: a refusal does not tell whether there is one.
    fn topic(&self, operation: Operation, name: &str) -> Result<Arc<TopicImage>, HttpRefusal> {
        self.broker.admission.demand(&self.context, operation, Resource::topic(name))?;
        self.broker.cluster.topic(name).ok_or_else(|| not_found(format!("there is no topic `{name:.255}`")))
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.broker.admission.may(&self.context, operation, resource)
    }
}

impl ViewQuery {
    /// How many there are, and those that are asked for.
    fn window<T>(&self, all: impl IntoIterator<Item = T>) -> (usize, Vec<T>) {
        let (mut total, mut rows) = (0, Vec::new());
        for row in all {
            if total >= self.first && rows.len() < ROWS_MAX {
                rows.push(row);
            }
            total += 1;
        }
        (total, rows)
    }
}

fn list_view(rows: impl IntoIterator<Item: Serialize>, rest: Value) -> String {
    json_text(&ListView { rows: rows.into_iter().collect(), rest })
}

fn not_found(why: impl Into<String>) -> HttpRefusal {
    HttpRefusal::new(StatusCode::NOT_FOUND, 404, why)
}

fn unavailable(why: impl Into<String>) -> HttpRefusal {
    HttpRefusal::new(StatusCode::SERVICE_UNAVAILABLE, 503, why)
}
