//! Read-only views of tables: their keys, and an etcd table's leases and locks. Keys and values are sent in base64.

use super::{ViewQuery, ViewResult, Viewer, list_view, listing, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::{LOCK_KEYS_MAX, ROWS_MAX, TABLE_VALUE_BYTES_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftline_collections::Order;
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::etcdserverpb::{
    LeaseLeasesRequest, LeaseTimeToLiveRequest, RangeRequest, RangeResponse,
};
use raftline_proto::resp::reply::{RedisReply, decode_replies};
use raftline_proto::resp::request::encode_command;
use raftline_services::inquiry::json_text;
use raftline_services::tables::OpenError;
use raftline_services::tables::pipeline::Pipeline;
use raftline_shard::topic_configs::tables::{TableKind, quota_bytes};
use raftline_tables::redis::commands;
use raftline_tables::redis::limits::DATABASES;
use raftline_tables::tables::{Operation as TableOperation, Outcome, TableError};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TableRow {
    name: String,
    api: &'static str,
    regions: usize,
    keys: Option<u64>,
    bytes: Option<u64>,
    quota_bytes: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TableListFacts {
    total: usize,
    /// Whether the viewer may describe every table. It ignores the filter, which could otherwise probe names.
    sees_all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyPage {
    rows: Vec<KeyRow>,
    api: &'static str,
    cursor: Option<String>,
    /// The id of the table's topic.
    id: String,
    /// The database of these keys.
    database: u8,
    /// The number of databases in the table.
    databases: u8,
    may_write: bool,
}

/// A key. The fields of the other API are null.
#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct KeyRow {
    key: String,
    /// If this is false, `key` is truncated, and could name another key.
    is_key_whole: bool,
    value: Option<String>,
    size: Option<u64>,
    revision: Option<i64>,
    lease: Option<String>,
    r#type: Option<String>,
    ttl_ms: Option<u64>,
    /// The number of items in a Redis collection.
    items: Option<u64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LeaseRow {
    id: String,
    ttl: i64,
    granted: i64,
    keys: usize,
    first_key: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LockRow {
    name: String,
    lease: String,
    revision: i64,
    waiting: usize,
    /// The value of the holder's key, in which a holder can name itself.
    holder: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LockListFacts {
    total: usize,
    is_whole: bool,
}

/// Lists the visible tables. The sizes are null if a table does not answer in time.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let image = viewer.broker.view.image();
    let mut all: Vec<_> = image
        .topics
        .iter()
        .filter_map(|it| Some((it, TableKind::of(&it.configs)?)))
        .collect();

    let count = all.len();
    all.retain(|(it, _)| broker.admission.may_see_topic(context, &it.name));
    let sees_all = all.len() == count;

    all.retain(|(it, _)| it.name.contains(&query.filter));
    all.order_by_key(|(it, _)| &it.name);

    let (total, shown) = query.window(all);
    let slots = &viewer.broker.lists;
    let items = shown.into_iter().map(|(topic, kind)| {
        slots.item(&topic.name, async move {
            (
                topic,
                kind,
                raftline_admin::inspection::usage::of_table(&viewer.broker, topic).await,
            )
        })
    });

    let mut rows = Vec::new();
    for (topic, kind, usage) in slots.run(items).collect().await {
        rows.push(TableRow {
            name: topic.name.clone(),
            api: if kind.is_redis() { "Redis" } else { "etcd" },
            regions: topic.partitions.len(),
            keys: usage.map(|it| it.0),
            bytes: usage.map(|it| it.1),
            quota_bytes: quota_bytes(&topic.configs).saturating_mul(topic.partitions.len() as u64),
        });
    }

    Ok(list_view(rows, TableListFacts { total, sees_all }))
}

/// Returns one page of the keys that start with `filter`, and the cursor of the next page if there is one.
pub(super) async fn keys(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Read, &query.name)?;
    let kind = TableKind::of(&topic.configs);
    let (api, (rows, cursor)) = if kind.is_some_and(TableKind::is_redis) {
        ("Redis", Box::pin(redis_keys(viewer, query)).await?)
    } else {
        ("etcd", etcd_keys(viewer, query).await?)
    };

    let has_databases = kind == Some(TableKind::Redis);
    let page = KeyPage {
        rows,
        api,
        cursor,
        id: topic.id.to_string(),
        database: query.database,
        databases: if has_databases { DATABASES } else { 1 },
        may_write: viewer.may(Operation::Write, Resource::topic(&topic.name)),
    };
    Ok(charged(viewer, json_text(&page)).await)
}

pub(super) async fn leases(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.topic(Operation::Read, &query.name)?;
    let (total, shown) = query.window(lease_ids(viewer, query).await?);
    let slots = &viewer.broker.lists;
    let items = shown
        .into_iter()
        .map(|id| slots.item(id, lease_row(viewer, query, id)));

    let rows = slots.run(items).collect().await;
    let rows = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(charged(viewer, listing(rows, total)).await)
}

async fn lease_row(viewer: &Viewer, query: &ViewQuery, id: i64) -> Result<LeaseRow, HttpError> {
    let request = TableOperation::TimeToLive(LeaseTimeToLiveRequest { id, keys: true });
    let Outcome::TimeToLive(it) = ask(viewer, query, request).await? else {
        return Err(unexpected());
    };

    Ok(LeaseRow {
        id: format!("{id:x}"),
        ttl: it.ttl.max(0),
        granted: it.granted_ttl,
        keys: it.keys.len(),
        first_key: it.keys.first().map(|key| shortened(key)),
    })
}

/// Lists locks and elections. Each contender has the key `NAME/LEASE`, and the oldest key is the holder's.
pub(super) async fn locks(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.topic(Operation::Read, &query.name)?;
    let request = RangeRequest {
        limit: LOCK_KEYS_MAX,
        keys_only: true,
        ..with_prefix(&query.filter)
    };
    let found = range(viewer, query, request).await?;
    let mut locks = BTreeMap::<_, Vec<_>>::new();

    // A range without values omits each key's lease, so the end of the key is compared with the live leases.
    let live: HashMap<_, _> = lease_ids(viewer, query)
        .await?
        .into_iter()
        .map(|id| (format!("{id:x}").into_bytes(), id))
        .collect();

    for it in &found.kvs {
        if let Some(at) = memchr::memrchr(b'/', &it.key)
            && let Some(lease) = live.get(&it.key[at + 1..])
        {
            locks.entry(&it.key[..at]).or_default().push((
                it.create_revision,
                *lease,
                it.key.clone(),
            ));
        }
    }

    let (total, shown) = query.window(locks);
    let slots = &viewer.broker.lists;
    let mut items = Vec::new();
    for (name, contenders) in shown {
        let waiting = contenders.len() - 1;
        let Some((revision, lease, key)) = contenders.into_iter().min() else {
            continue;
        };

        let request = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        items.push(slots.item(name, async move {
            range(viewer, query, request).await.map(|held| LockRow {
                name: shortened(name),
                lease: format!("{lease:x}"),
                revision,
                waiting,
                holder: held.kvs.first().map(|it| shortened(&it.value)),
            })
        }));
    }

    let rows = slots.run(items.into_iter()).collect().await;
    let rows = rows.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(charged(
        viewer,
        list_view(
            rows,
            LockListFacts {
                total,
                is_whole: !found.more,
            },
        ),
    )
    .await)
}

async fn lease_ids(viewer: &Viewer, query: &ViewQuery) -> Result<Vec<i64>, HttpError> {
    let Outcome::Leases(all) =
        ask(viewer, query, TableOperation::Leases(LeaseLeasesRequest {})).await?
    else {
        return Err(unexpected());
    };
    Ok(all.leases.into_iter().map(|lease| lease.id).collect())
}

async fn etcd_keys(
    viewer: &Viewer,
    query: &ViewQuery,
) -> Result<(Vec<KeyRow>, Option<String>), HttpError> {
    let mut request = RangeRequest {
        limit: 50,
        ..with_prefix(&query.filter)
    };

    if !query.cursor.is_empty() {
        let from = STANDARD.decode(&query.cursor);
        request.key = from
            .map_err(|_| HttpError::malformed("`cursor` must be a value from an earlier response"))?
            .into();
    }

    let found = range(viewer, query, request).await?;
    let cursor = found
        .kvs
        .last()
        .filter(|_| found.more)
        .map(|last| STANDARD.encode([&last.key[..], b"\0"].concat()));

    let rows = found.kvs.iter().map(|it| KeyRow {
        value: Some(shortened(&it.value)),
        size: Some(it.value.len() as u64),
        revision: Some(it.mod_revision),
        lease: (it.lease != 0).then(|| format!("{:x}", it.lease)),
        ..key_row(&it.key)
    });
    Ok((rows.collect(), cursor))
}

async fn redis_keys(
    viewer: &Viewer,
    query: &ViewQuery,
) -> Result<(Vec<KeyRow>, Option<String>), HttpError> {
    let escaped = query.filter.bytes().flat_map(|byte| {
        [b'\\', byte]
            .into_iter()
            .skip(usize::from(!b"*?[]\\".contains(&byte)))
    });
    let pattern: Vec<u8> = escaped.chain(*b"*").collect();
    let cursor = if query.cursor.is_empty() {
        "0"
    } else {
        &query.cursor
    };

    let count = ROWS_MAX.to_string();
    let scan: Vec<&[u8]> = vec![
        b"SCAN",
        cursor.as_bytes(),
        b"MATCH",
        &pattern,
        b"COUNT",
        count.as_bytes(),
    ];

    let page = match run(viewer, query, &[scan]).await?.pop() {
        Some(RedisReply::Array(page)) => page,
        Some(RedisReply::Error(why)) => return Err(unavailable(why)),
        _ => return Err(unexpected()),
    };
    let [RedisReply::Bytes(cursor), RedisReply::Array(keys)] = &page[..] else {
        return Err(unexpected());
    };

    let keys: Vec<&[u8]> = keys
        .iter()
        .filter_map(|it| {
            if let RedisReply::Bytes(key) = it {
                Some(&key[..])
            } else {
                None
            }
        })
        .collect();

    let last = (TABLE_VALUE_BYTES_MAX - 1).to_string();
    let mut reads = Vec::<Vec<&[u8]>>::new();
    for &key in &keys {
        reads.extend([
            vec![&b"TYPE"[..], key],
            vec![b"PTTL", key],
            vec![b"STRLEN", key],
            vec![b"GETRANGE", key, b"0", last.as_bytes()],
        ]);
    }

    let replies = run(viewer, query, &reads).await?;
    let mut rows = Vec::new();
    let mut counts = Vec::new();
    let mut collections = Vec::new();
    for (&key, [kind, ttl, size, value]) in keys.iter().zip(replies.as_chunks::<4>().0) {
        // The string commands fail for other types, whose value and size are then null.
        let mut row = KeyRow {
            ttl_ms: number(ttl),
            size: number(size),
            ..key_row(key)
        };
        if let RedisReply::Bytes(value) = value {
            row.value = Some(shortened(value));
        }

        if let RedisReply::Status(kind) = kind {
            row.r#type = Some(kind.clone());
            if let Some(command) = count_command(kind) {
                counts.push(vec![command.as_bytes(), key]);
                collections.push(rows.len());
            }
        }
        rows.push(row);
    }

    let counted = run(viewer, query, &counts).await?;
    for (index, count) in collections.into_iter().zip(&counted) {
        rows[index].items = number(count);
    }

    let next = (cursor != b"0").then(|| String::from_utf8_lossy(cursor).into_owned());
    Ok((rows, next))
}

fn key_row(key: &[u8]) -> KeyRow {
    KeyRow {
        key: shortened(key),
        is_key_whole: key.len() <= TABLE_VALUE_BYTES_MAX,
        ..KeyRow::default()
    }
}

fn number(reply: &RedisReply) -> Option<u64> {
    let RedisReply::Integer(number) = reply else {
        return None;
    };
    u64::try_from(*number).ok()
}

/// Returns the command that counts the items in a Redis collection of this type.
fn count_command(kind: &str) -> Option<&'static str> {
    match kind {
        "list" => Some("LLEN"),
        "hash" => Some("HLEN"),
        "set" => Some("SCARD"),
        "zset" => Some("ZCARD"),
        "stream" => Some("XLEN"),
        _ => None,
    }
}

/// Runs Redis commands, and returns one reply for each.
pub(super) async fn run(
    viewer: &Viewer,
    query: &ViewQuery,
    steps: &[Vec<&[u8]>],
) -> Result<Vec<RedisReply>, HttpError> {
    let tables = &viewer.broker.tables;
    let budgets = &viewer.broker.budgets;
    let mut pipeline = Pipeline::new(budgets, budgets.responses.account(None));
    let mut replies = Vec::new();
    let mut table = tables
        .redis_table(&query.name, None)
        .map_err(|error| cannot_open(error, "the table no longer exists".to_owned()))?;

    if query.database != 0 {
        let number = query.database.to_string();
        pipeline.database = commands::parse_database(number.as_bytes(), table.is_sharded)
            .map_err(|_| not_found("the table has no database with this number"))?;
    }

    for arguments in steps {
        let route =
            commands::find(arguments[0]).and_then(|command| table.route(command, arguments));
        pipeline.push(route.ok_or_else(unexpected)?, &[&encode_command(arguments)]);
    }

    while !pipeline.is_empty() {
        match pipeline.pop_reply() {
            Some(reply) => replies.extend(decode_replies(&reply).ok_or_else(unexpected)?),
            None => tables.advance(&mut table, &mut pipeline, &|_| true).await,
        }
    }

    Ok(replies)
}

fn with_prefix(prefix: &str) -> RangeRequest {
    let mut key = prefix.as_bytes().to_vec();
    let mut end = prefix.as_bytes().to_vec();
    match end.last_mut() {
        // UTF-8 has no byte 0xff, so this cannot overflow.
        Some(last) => *last += 1,
        None => (key, end) = (vec![0], vec![0]),
    }

    RangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..RangeRequest::default()
    }
}

pub(super) async fn range(
    viewer: &Viewer,
    query: &ViewQuery,
    request: RangeRequest,
) -> Result<RangeResponse, HttpError> {
    let Outcome::Range(found) = ask(viewer, query, TableOperation::Range(request)).await? else {
        return Err(unexpected());
    };
    Ok(found)
}

async fn ask(
    Viewer { broker, .. }: &Viewer,
    query: &ViewQuery,
    request: TableOperation,
) -> Result<Outcome, HttpError> {
    let group = broker.tables.find(&query.name).map_err(|error| {
        cannot_open(error, format!(
            "there is no etcd table named {}. `raftline table list` shows the tables and their kinds",
            query.name
        ))
    })?;
    let account = broker.budgets.responses.account(None);
    let answer = Box::pin(broker.tables.ask_whole(group, request, None, &account)).await;
    let answer = answer.map(|answer| answer.outcome);

    answer.map_err(|error| match error {
        TableError::Unavailable | TableError::OutcomeUnknown => unavailable(
            "the table could not be read, because no leader of it answered. Try again. If this persists, run \
             `raftline cluster health`",
        ),
        TableError::ResponseTooLarge => unavailable(
            "the table could not be read, because the matching keys and values exceed 64 MiB. Filter by a \
             longer key prefix",
        ),
        _ => unavailable(format!(
            "the table could not be read. Reload the page. If this repeats, please report the error code {} \
             with `raftline debug bundle`",
            error.as_str_name()
        )),
    })
}

/// Counts a response against the viewer's fetch quota, as the tables' own APIs do.
pub(super) async fn charged(
    Viewer {
        broker, context, ..
    }: &Viewer,
    response: String,
) -> String {
    broker
        .admission
        .throttle(
            broker
                .admission
                .charge(context, QuotaKind::Fetch, response.len()),
        )
        .await;
    response
}

/// Encodes the displayed start of a key or value in base64.
pub(super) fn shortened(bytes: &[u8]) -> String {
    STANDARD.encode(&bytes[..bytes.len().min(TABLE_VALUE_BYTES_MAX)])
}

pub(super) fn unexpected() -> HttpError {
    unavailable(
        "internal error: the table could not be read. Reload the page. If this repeats, please report it \
         with `raftline debug bundle`",
    )
}

/// Explains why a table cannot be shown. `missing` is the message for a table that does not exist.
pub(super) fn cannot_open(error: OpenError, missing: String) -> HttpError {
    match error {
        OpenError::ReadOnly(fence) => unavailable(format!("the table serves no requests: {fence}")),
        OpenError::NotATable | OpenError::Topic(_) => not_found(missing),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<TableRow>();
    types.add::<TableListFacts>();
    types.add::<KeyPage>();
    types.add::<LeaseRow>();
    types.add::<LockRow>();
    types.add::<LockListFacts>();
    super::table_keys::declare(types);
}
