//! `raftline table get`, `put`, `delete` and `scan` for Redis tables. They read and write strings in database 0; a
//! Redis client is needed for other databases, and for the elements of collections.

use super::reads::{GetArgs, RowWriter, ScanArgs, missing_key, print_value};
use super::selection::{KeySelection, key_text};
use super::writes::{DeleteKeysArgs, FenceArgs, PutArgs, deleted_text};
use crate::support::failure::{Code, fail, require};
use crate::support::format::put_bytes;
use crate::support::global_options::GlobalOptions;
use crate::support::output::printable;
use anyhow::bail;
use raftline_client::{RedisReply, RedisTable};
use raftline_collections::Order;
use serde_json::{Value, json};
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;

pub(super) async fn get(common: &GlobalOptions, args: GetArgs) -> anyhow::Result<()> {
    let table = common.client().await?.redis_table(&args.table);
    let table = args.database.of(&table);
    reject_if(args.serializable, &table, NO_STALE_READS).await?;
    match read_entries(&table, &[args.key.to_vec()], true)
        .await?
        .pop()
    {
        Some(RedisEntry {
            value: Some(value),
            document,
            ..
        }) => print_value(common, &value, &document),
        Some(RedisEntry { key, kind, .. }) => {
            fail!(
                Code::WrongType,
                "key `{}` is a {kind}, not a string: read it with a Redis client",
                key_text(&key)
            )
        }
        None => Err(missing_key(&args)),
    }
}

pub(super) async fn put(
    common: &GlobalOptions,
    args: &PutArgs,
    value: Vec<u8>,
) -> anyhow::Result<()> {
    let table = open_unfenced(common, &args.table, &args.fence).await?;
    let table = args.database.of(&table);
    let mut command: Vec<&[u8]> = vec![b"SET", &args.key, &value];
    command.extend(args.if_absent.then_some(&b"NX"[..]));
    command.extend(
        args.if_value
            .iter()
            .flat_map(|expected| [b"IFEQ", expected.as_bytes()]),
    );
    require!(
        execute(&table, &[command]).await? != [RedisReply::Null],
        Code::ConditionFailed,
        "{}",
        args.unmet_condition()
    );

    let mut document = json!({ "table": args.table });
    put_bytes(&mut document, "key", Some(&args.key));
    common.print(&format!("Stored {}\n", key_text(&args.key)), &document)
}

pub(super) async fn delete(common: &GlobalOptions, args: DeleteKeysArgs) -> anyhow::Result<()> {
    let table = open_unfenced(common, &args.table, &args.fence).await?;
    let table = args.database.of(&table);
    let mut replies = Vec::new();
    if args.all {
        replies = execute(&table, &[vec![b"DBSIZE"], vec![b"FLUSHDB"]]).await?;
    } else {
        for keys in selected_keys(&table, &args.selection)
            .await?
            .chunks(KEYS_AT_ONCE)
        {
            replies.extend(
                execute(
                    &table,
                    &keys
                        .iter()
                        .map(|key| vec![&b"DEL"[..], key])
                        .collect::<Vec<_>>(),
                )
                .await?,
            );
        }
    }

    let count = |reply| {
        if let RedisReply::Integer(count) = reply {
            count.unsigned_abs()
        } else {
            0
        }
    };
    let deleted: u64 = replies.into_iter().map(count).sum();

    common.print(
        &deleted_text(deleted),
        &json!({ "table": args.table, "deleted": deleted }),
    )
}

pub(super) async fn scan(common: &GlobalOptions, args: ScanArgs) -> anyhow::Result<()> {
    let table = common.client().await?.redis_table(&args.table);
    let table = args.database.of(&table);
    reject_if(args.revision.is_some(), &table, NO_REVISIONS).await?;
    reject_if(args.serializable, &table, NO_STALE_READS).await?;

    let mut keys = selected_keys(&table, &args.selection).await?;
    if args.reverse {
        keys.reverse();
    }

    keys.truncate(
        args.limit
            .and_then(|limit| limit.try_into().ok())
            .unwrap_or(usize::MAX),
    );

    let mut rows = RowWriter::new(common);
    // Seven values of the largest size fit one reply.
    for keys in keys.chunks(if args.keys_only { KEYS_AT_ONCE } else { 7 }) {
        for RedisEntry {
            key,
            kind,
            value,
            document,
        } in read_entries(&table, keys, !args.keys_only).await?
        {
            let value = value.unwrap_or_else(|| format!("({kind})").into_bytes());
            rows.write(
                &[&key[..], &value][..if args.keys_only { 1 } else { 2 }],
                || document,
            )?;
        }
    }

    Ok(rows.stdout.flush()?)
}

pub(super) const NO_REVISIONS: &str = "a Redis table has no revisions: leave out --revision";
const NO_STALE_READS: &str =
    "a Redis table does not support possibly stale reads: leave out --serializable";

/// Fails with `message` if an option for etcd tables was given. If `table` is not a Redis table, reports that instead.
async fn reject_if(
    is_given: bool,
    table: &RedisTable,
    message: &'static str,
) -> anyhow::Result<()> {
    if is_given {
        table.status().await?;
        fail!(Code::InvalidArgument, "{message}");
    }
    Ok(())
}

struct RedisEntry {
    key: Vec<u8>,
    kind: String,
    /// The value of a string.
    value: Option<Vec<u8>>,
    document: Value,
}

/// Returns those of the keys that exist.
async fn read_entries(
    table: &RedisTable,
    keys: &[Vec<u8>],
    has_values: bool,
) -> anyhow::Result<Vec<RedisEntry>> {
    let names: &[&[u8]] = if has_values {
        &[b"TYPE", b"MGET"]
    } else {
        &[b"TYPE"]
    };
    let commands: Vec<_> = keys
        .iter()
        .flat_map(|key| names.iter().map(move |name| vec![*name, key]))
        .collect();
    let replies = read(table, &commands).await?;
    let entry = |(key, replies): (&Vec<u8>, &[RedisReply])| {
        let RedisReply::Status(kind) = replies[0].clone() else {
            return None;
        };

        let value = replies.get(1).and_then(|reply| strings(reply).pop());
        let mut document = json!({ "type": kind });
        put_bytes(&mut document, "key", Some(key));
        for value in value.iter() {
            put_bytes(&mut document, "value", Some(value));
        }

        (kind != "none").then(|| RedisEntry {
            key: key.clone(),
            kind,
            value,
            document,
        })
    };

    Ok(keys
        .iter()
        .zip(replies.chunks(names.len()))
        .filter_map(entry)
        .collect())
}

/// Returns the selected keys in order. The table is sorted by hash, so this scans all of it.
pub(super) async fn selected_keys(
    table: &RedisTable,
    selection: &KeySelection,
) -> anyhow::Result<Vec<Vec<u8>>> {
    if let Some(key) = selection.single_key() {
        return Ok(vec![key.to_vec()]);
    }

    let mut keys: Vec<Vec<u8>> = Vec::new();
    let mut cursor = b"0".to_vec();
    loop {
        let replies = read(table, &[vec![b"SCAN", &cursor, b"COUNT", b"5000"]]).await?;
        let [RedisReply::Array(page)] = &replies[..] else {
            bail!(UNEXPECTED)
        };
        let [RedisReply::Bytes(next), found] = &page[..] else {
            bail!(UNEXPECTED)
        };

        keys.extend(
            strings(found)
                .into_iter()
                .filter(|key| selection.contains(key)),
        );

        if next == b"0" {
            keys.order();
            keys.dedup();
            return Ok(keys);
        }

        cursor.clone_from(next);
    }
}

/// Executes commands, and fails with the first error reply.
pub(super) async fn execute(
    table: &RedisTable,
    commands: &[Vec<&[u8]>],
) -> anyhow::Result<Vec<RedisReply>> {
    without_errors(table, table.execute(commands).await?)
}

/// Executes commands that only read, with retries, and fails with the first error reply.
pub(super) async fn read(
    table: &RedisTable,
    commands: &[Vec<&[u8]>],
) -> anyhow::Result<Vec<RedisReply>> {
    without_errors(table, table.execute_idempotent(commands).await?)
}

pub(super) fn without_errors(
    table: &RedisTable,
    replies: Vec<RedisReply>,
) -> anyhow::Result<Vec<RedisReply>> {
    for reply in &replies {
        if let RedisReply::Error(text) = reply {
            require!(
                !text.starts_with("WRONGTYPE"),
                Code::WrongType,
                "a key in table `{}` has the wrong Redis type for this command (WRONGTYPE). Use a Redis \
                 client to check the key's type (`TYPE KEY`) and to access the key",
                table.name()
            );

            bail!(
                "a Redis command on table `{}` failed: {}",
                table.name(),
                printable(text)
            );
        }
    }

    Ok(replies)
}

async fn open_unfenced(
    common: &GlobalOptions,
    name: &str,
    fence: &FenceArgs,
) -> anyhow::Result<RedisTable> {
    require!(
        fence.fence.is_none(),
        Code::WrongType,
        "nothing was changed: --fence needs an etcd table, which is the kind that `raftline table create` \
         makes by default, and `{name}` is not one. Use such a table, or leave out --fence"
    );
    Ok(common.client().await?.redis_table(name))
}

/// Returns the strings in an array.
fn strings(reply: &RedisReply) -> Vec<Vec<u8>> {
    let RedisReply::Array(items) = reply else {
        return Vec::new();
    };

    items
        .iter()
        .filter_map(|item| {
            if let RedisReply::Bytes(bytes) = item {
                Some(bytes.clone())
            } else {
                None
            }
        })
        .collect()
}

const KEYS_AT_ONCE: usize = 1000;
const UNEXPECTED: &str = "the keys cannot be listed, because the broker's reply to SCAN is malformed. \
    Check that this CLI and the brokers run the same Raftline version";
