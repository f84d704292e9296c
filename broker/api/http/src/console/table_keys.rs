//! Opens, writes and deletes one key of a table. Keys and values are sent in base64.

use super::tables::{cannot_open, charged, range, run, shortened, unexpected};
use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer, done, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::{EDITED_VALUE_BYTES_MAX, ROWS_MAX, STREAM_FIELDS_MAX};
use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use raftline_proto::etcdserverpb::request_op::Request;
use raftline_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use raftline_proto::resp::reply::RedisReply;
use raftline_services::audit::{self, changes};
use raftline_services::inquiry::json_text;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_tables::tables::{Operation as TableOperation, Outcome, TableError};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyContent {
    /// The whole value, or null for a collection.
    value: Option<String>,
    /// The revision of an etcd key.
    revision: Option<i64>,
    /// The first items of a collection. Each has one or more truncated parts, such as a field and its value.
    items: Vec<Vec<String>>,
}

/// A change that takes effect only if the key is as the user saw it. Without `revision` and `previous`, a written key
/// must be new, and a Redis key is deleted whatever it holds.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct KeyChange {
    key: String,
    /// Null deletes the key. The field must be present.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    /// The revision that an etcd key must have.
    revision: Option<i64>,
    /// The value that a Redis string must have.
    previous: Option<String>,
}

/// The details of a change's audit event. They omit the value, which may be a secret.
#[derive(Serialize)]
struct AuditedKey {
    key: String,
    database: u8,
}

enum KeyFailure {
    /// The key is not as the user saw it.
    Conflict,
    Rejected(HttpError),
    /// The change may have taken effect.
    Unconfirmed(String),
}

pub(super) async fn read(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let kind = table_kind(viewer, query)?;
    let key = decode(&query.key)?;

    let content = if kind.is_redis() {
        Box::pin(read_redis(viewer, query, &key)).await?
    } else {
        let request = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        let found = range(viewer, query, request)
            .await?
            .kvs
            .pop()
            .ok_or_else(no_key)?;
        KeyContent {
            revision: Some(found.mod_revision),
            ..whole_value(&found.value)?
        }
    };

    Ok(charged(viewer, json_text(&content)).await)
}

/// Needs `read` as well as `write`, because the outcome of a condition reveals the key's state.
pub(super) async fn change(Action(viewer, query): Action, body: Body<KeyChange>) -> Done {
    viewer.require(Operation::Write, Resource::topic(&query.name))?;
    let kind = table_kind(&viewer, &query)?;

    let wanted = body?.0;
    let key = decode(&wanted.key)?;
    let value = wanted.value.as_deref().map(decode).transpose()?;
    let previous = wanted.previous.as_deref().map(decode).transpose()?;

    let value_bytes = value.as_ref().map_or(0, Bytes::len);
    check_size(key.len().max(value_bytes))?;
    let admission = &viewer.broker.admission;
    let delay = admission.charge(&viewer.context, QuotaKind::Produce, key.len() + value_bytes);
    admission.throttle(delay).await;

    let action = if value.is_some() {
        "put-key"
    } else {
        "delete-key"
    };
    let details = AuditedKey {
        key: format!("{:.255}", String::from_utf8_lossy(&key)),
        database: query.database,
    };
    let details = serde_json::to_value(details).unwrap_or_default();
    let audited = changes::one(action, format!("topic:{}", query.name), details);

    let writing = Box::pin(async {
        if kind.is_redis() {
            change_redis(&viewer, &query, &key, value, previous).await
        } else {
            change_etcd(&viewer, &query, key, value, wanted.revision).await
        }
    });

    match audit::recorded(|| audited, writing, audited_outcome).await {
        Ok(()) => Ok(done(())),
        Err(KeyFailure::Conflict) => Err(HttpError::new(StatusCode::CONFLICT, 409, CONFLICT)),
        Err(KeyFailure::Rejected(error)) => Err(error),
        Err(KeyFailure::Unconfirmed(why)) => Err(unavailable(why)),
    }
}

async fn change_etcd(
    Viewer {
        broker, context, ..
    }: &Viewer,
    query: &ViewQuery,
    key: Bytes,
    value: Option<Bytes>,
    revision: Option<i64>,
) -> Result<(), KeyFailure> {
    let group = broker.tables.find(&query.name).map_err(|error| {
        KeyFailure::Rejected(cannot_open(error, "the table no longer exists".to_owned()))
    })?;

    // A missing key has the revision 0.
    let revision = revision.unwrap_or(0);
    let compare = Compare {
        key: key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let request = match value {
        Some(value) => Request::RequestPut(PutRequest {
            key,
            value,
            ignore_lease: revision != 0,
            ..PutRequest::default()
        }),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            ..DeleteRangeRequest::default()
        }),
    };
    let transaction = TableOperation::Txn(TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp {
            request: Some(request),
        }],
        failure: Vec::new(),
    });

    let account = broker.budgets.responses.account(None);
    let answer = Box::pin(
        broker
            .tables
            .ask_whole(group, transaction, context.deadline, &account),
    )
    .await;
    let why = match answer.map(|answer| answer.outcome) {
        Ok(Outcome::Txn(response)) if response.succeeded => return Ok(()),
        Ok(Outcome::Txn(_)) => return Err(KeyFailure::Conflict),
        Ok(_) | Err(TableError::OutcomeUnknown) => {
            return Err(KeyFailure::Unconfirmed(UNCONFIRMED.to_owned()));
        }
        Err(TableError::Unavailable) => "the table has no leader. Try again",
        Err(TableError::EmptyKey) => "a key must not be empty",
        Err(TableError::QuotaExceeded) => "the table is full. Raise raftline.table.quota.bytes",
        Err(error) => error.as_str_name(),
    };

    let text = format!("nothing was changed: {why}");
    Err(KeyFailure::Rejected(HttpError::unprocessable(422, text)))
}

async fn change_redis(
    viewer: &Viewer,
    query: &ViewQuery,
    key: &[u8],
    value: Option<Bytes>,
    previous: Option<Bytes>,
) -> Result<(), KeyFailure> {
    let command = match (value.as_deref(), previous.as_deref()) {
        (Some(value), Some(previous)) => {
            vec![&b"SET"[..], key, value, b"IFEQ", previous, b"KEEPTTL"]
        }
        (Some(value), None) => vec![&b"SET"[..], key, value, b"NX"],
        (None, Some(previous)) => vec![&b"DELIFEQ"[..], key, previous],
        (None, None) => vec![&b"DEL"[..], key],
    };

    let replies = run(viewer, query, &[command]).await;
    match replies.map_err(KeyFailure::Rejected)?.pop() {
        Some(RedisReply::Status(_) | RedisReply::Integer(1)) => Ok(()),
        Some(RedisReply::Null | RedisReply::Integer(0)) => Err(KeyFailure::Conflict),
        Some(RedisReply::Error(why)) => Err(KeyFailure::Unconfirmed(why)),
        _ => Err(KeyFailure::Unconfirmed(UNCONFIRMED.to_owned())),
    }
}

async fn read_redis(
    viewer: &Viewer,
    query: &ViewQuery,
    key: &[u8],
) -> Result<KeyContent, HttpError> {
    let RedisReply::Status(kind) = ask_redis(viewer, query, key, "TYPE").await? else {
        return Err(unexpected());
    };

    let last = ROWS_MAX - 1;
    let (command, parts_per_item) = match kind.as_str() {
        // The range is inclusive, so one more byte reveals a value that is too large.
        "string" => (format!("GETRANGE 0 {EDITED_VALUE_BYTES_MAX}"), 1),
        "list" => (format!("LRANGE 0 {last}"), 1),
        "zset" => (format!("ZRANGE 0 {last} WITHSCORES"), 2),
        "stream" => (format!("XRANGE - + COUNT {ROWS_MAX}"), 1),
        "hash" => (format!("HSCAN 0 COUNT {ROWS_MAX}"), 2),
        "set" => (format!("SSCAN 0 COUNT {ROWS_MAX}"), 1),
        _ => return Err(no_key()),
    };

    let reply = ask_redis(viewer, query, key, &command).await?;
    let parts = match &reply {
        RedisReply::Bytes(value) => return whole_value(value),
        RedisReply::Array(parts) => match &parts[..] {
            [RedisReply::Bytes(_cursor), RedisReply::Array(scanned)] => scanned,
            _ => parts,
        },
        _ => return Err(unexpected()),
    };

    let mut content = KeyContent::default();
    for item in parts.chunks(parts_per_item).take(ROWS_MAX) {
        let mut strings = Vec::new();
        collect_strings(item, &mut strings);
        content.items.push(strings);
    }

    Ok(content)
}

/// Runs a command, with the key inserted as its first argument.
async fn ask_redis(
    viewer: &Viewer,
    query: &ViewQuery,
    key: &[u8],
    command: &str,
) -> Result<RedisReply, HttpError> {
    let mut arguments: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    arguments.insert(1, key);

    match run(viewer, query, &[arguments]).await?.pop() {
        Some(RedisReply::Error(why)) => Err(unavailable(why)),
        reply => reply.ok_or_else(unexpected),
    }
}

/// Flattens an item. Only the entry of a stream is nested.
fn collect_strings(parts: &[RedisReply], strings: &mut Vec<String>) {
    for part in parts.iter().take(2 * STREAM_FIELDS_MAX) {
        if let RedisReply::Bytes(bytes) = part {
            strings.push(shortened(bytes));
        } else if let RedisReply::Array(inner) = part {
            collect_strings(inner, strings);
        }
    }
}

/// Checks the permission to read the table. A recreated table repeats revisions, so its id is checked too.
fn table_kind(viewer: &Viewer, query: &ViewQuery) -> Result<TableKind, HttpError> {
    let topic = viewer.topic(Operation::Read, &query.name)?;
    if query.topic_id()?.is_some_and(|id| id != topic.id) {
        return Err(not_found("the table was recreated: load the page again"));
    }

    TableKind::of(&topic.configs).ok_or_else(|| not_found("this topic is not a table"))
}

fn whole_value(value: &[u8]) -> Result<KeyContent, HttpError> {
    check_size(value.len())?;
    Ok(KeyContent {
        value: Some(STANDARD.encode(value)),
        ..KeyContent::default()
    })
}

fn check_size(bytes: usize) -> Result<(), HttpError> {
    if bytes > EDITED_VALUE_BYTES_MAX {
        let text = format!(
            "the console edits values of up to {} KiB: use `raftline table` instead",
            EDITED_VALUE_BYTES_MAX >> 10
        );
        return Err(HttpError::unprocessable(422, text));
    }

    Ok(())
}

fn audited_outcome(result: &Result<(), KeyFailure>) -> audit::Outcome {
    match result {
        Ok(()) => audit::Outcome::Done,
        Err(KeyFailure::Conflict | KeyFailure::Rejected(_)) => audit::Outcome::Failed,
        Err(KeyFailure::Unconfirmed(_)) => audit::Outcome::Unknown,
    }
}

fn decode(text: &str) -> Result<Bytes, HttpError> {
    STANDARD
        .decode(text)
        .map(Bytes::from)
        .map_err(|_| HttpError::malformed("keys and values must be in base64"))
}

fn no_key() -> HttpError {
    not_found("the key does not exist")
}

const CONFLICT: &str = "nothing was changed, because another client has created, changed or deleted this key: \
    look at its current value first";

const UNCONFIRMED: &str = "the key may or may not have been changed, because the table's leader did not answer: \
    look at its current value";

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<KeyContent>();
    types.add::<KeyChange>();
}
