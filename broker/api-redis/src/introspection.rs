//! `COMMAND`, `CONFIG` and `INFO`, with the fields that clients and tools read.

use crate::limits::{CONFIG_BYTES_MAX, INFO_WAIT, REDIS_VERSION};
use crate::local_commands::{LOCAL_COMMANDS, shown, subcommand, unknown_subcommand};
use crate::session::{Refusal, Session};
use futures_util::future::join_all;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::redis::Usage;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_shard::topic_configs::tables::quota_bytes;
use raftline_tables::redis::commands::{self, Access, COMMANDS, KeySpec, WATCH, matches};
use raftline_tables::redis::limits::{PATTERN_BYTES_MAX, STRING_BYTES_MAX};
use std::fmt::Write;
use std::sync::atomic::Ordering;

/// A command's name, arity, access and keys. Cluster clients find a command's slot with them.
type CommandEntry = (&'static str, i8, Option<Access>, KeySpec);

pub(crate) fn command(args: &[&[u8]], out: &mut ReplyWriter) -> Result<(), Refusal> {
    let local_keys = |name| {
        if name == WATCH.name {
            WATCH.key_spec
        } else {
            KeySpec::None
        }
    };
    let local = LOCAL_COMMANDS
        .into_iter()
        .map(|(name, arity)| (name, arity, None, local_keys(name)));

    let all: Vec<CommandEntry> = COMMANDS
        .iter()
        .map(|it| (it.name, it.arity, Some(it.access), it.key_spec))
        .chain(local)
        .collect();

    match (&*subcommand(args), args.get(2..).unwrap_or_default()) {
        ("" | "info", []) => {
            out.array(all.len());
            for entry in all.iter() {
                write_entry(out, *entry);
            }
        }
        ("info", names) if names.len() <= all.len() * 4 => {
            out.array(names.len());
            for name in names {
                match all
                    .iter()
                    .find(|(known, ..)| name.eq_ignore_ascii_case(known.as_bytes()))
                {
                    Some(entry) => write_entry(out, *entry),
                    None => out.null(),
                }
            }
        }
        ("count", []) => out.count(all.len()),
        ("list", []) => out.strings(all.iter().map(|(name, ..)| name)),
        ("getkeys", call @ [name, ..]) => {
            let command = commands::find(name).ok_or("ERR Invalid command specified")?;
            if !command.accepts(call.len()) {
                return Err("ERR Invalid number of arguments specified for command".into());
            }
            let keys = Some(command.keys(call).collect::<Vec<_>>()).filter(|keys| !keys.is_empty());
            out.strings(
                keys.ok_or("ERR The command has no key arguments")?
                    .into_iter(),
            );
        }
        _ => return Err(unknown_subcommand(args)),
    }

    Ok(())
}

fn write_entry(out: &mut ReplyWriter, (name, arity, access, keys): CommandEntry) {
    let (positions, is_movable) = match keys {
        KeySpec::None | KeySpec::All => ([0, 0, 0], false),
        KeySpec::One => ([1, 1, 1], false),
        KeySpec::Two => ([1, 2, 1], false),
        KeySpec::AfterSubcommand => ([2, 2, 1], false),
        KeySpec::Every => ([1, -1, 1], false),
        KeySpec::Pairs => ([1, -1, 2], false),
        KeySpec::Counted => ([0, 0, 0], true),
        KeySpec::OneAndCounted => ([1, 1, 1], true),
    };

    let access = access.map(|access| {
        if access == Access::Read {
            "readonly"
        } else {
            "write"
        }
    });
    let flags: Vec<_> = access
        .into_iter()
        .chain(is_movable.then_some("movablekeys"))
        .collect();

    out.array(10);
    out.bulk(name);
    out.integer(arity.into());
    out.set(flags.len());
    for flag in flags.iter() {
        out.status(flag);
    }
    for position in positions {
        out.integer(position);
    }

    // The ACL categories, tips, key specifications and subcommands.
    for _ in 0..4 {
        out.array(0);
    }
}

pub(crate) fn config(
    session: &Session,
    args: &[&[u8]],
    out: &mut ReplyWriter,
) -> Result<(), Refusal> {
    if args
        .iter()
        .map(|argument| argument.len() + 1)
        .sum::<usize>()
        > CONFIG_BYTES_MAX
    {
        return Err(
            "ERR the arguments of CONFIG may have at most 16 KiB. Use several commands".into(),
        );
    }

    let string_bytes_max = STRING_BYTES_MAX.to_string();
    let mut settings = vec![
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        (
            "cluster-enabled",
            if session.mode() == "cluster" {
                "yes"
            } else {
                "no"
            },
        ),
        ("databases", "1"),
        ("maxmemory-policy", "noeviction"),
        ("notify-keyspace-events", ""),
        ("proto-max-bulk-len", &string_bytes_max),
        ("save", ""),
        ("timeout", "0"),
    ];

    match (&*subcommand(args), &args[2..]) {
        ("get", patterns @ [_, ..]) => {
            let patterns = || {
                patterns
                    .iter()
                    .filter(|it| it.len() <= PATTERN_BYTES_MAX)
                    .map(|it| it.to_ascii_lowercase())
            };
            settings
                .retain(|(name, _)| patterns().any(|pattern| matches(&pattern, name.as_bytes())));
            out.map(settings.len());

            for text in settings.iter().flat_map(|(name, value)| [name, value]) {
                out.bulk(text);
            }
        }
        ("set", pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            // Tables have one encoding for each type, so the thresholds between Redis' encodings are ignored.
            let encodings = [
                &b"*-max-*list*-*"[..],
                b"set-max-intset-entries",
                b"list-compress-depth",
            ];
            let is_encoding = |name: &[u8]| encodings.iter().any(|pattern| matches(pattern, name));
            let is_unchanged = |pair: &[&[u8]]| {
                settings
                    .iter()
                    .any(|(name, value)| pair == [name.as_bytes(), value.as_bytes()])
            };

            if let Some([name, _]) = pairs
                .chunks(2)
                .find(|pair| !is_encoding(pair[0]) && !is_unchanged(pair))
            {
                let name = shown(name);
                return Err(format!(
                    "ERR CONFIG SET failed, because '{name}' cannot be changed in Raftline. Redis data is \
                     stored in a Raftline table, whose size limit is the topic config \
                     raftline.table.quota.bytes"
                ));
            }

            out.ok();
        }
        _ => return Err(unknown_subcommand(args)),
    }

    Ok(())
}

/// Builds the text of `INFO`. The sizes are those of this broker's regions, and need permission to describe the table.
pub(crate) async fn info(session: &Session, wanted: &[&[u8]]) -> String {
    let listener = &session.listener;
    let mode = session.mode();
    let has = |name: &str| {
        wanted
            .iter()
            .any(|section| section.eq_ignore_ascii_case(name.as_bytes()))
    };
    let is_wanted = |name: &str| {
        wanted.is_empty() || [name, "all", "default", "everything"].into_iter().any(has)
    };

    let usage = if is_wanted("memory") || is_wanted("keyspace") {
        usage(session).await
    } else {
        Usage::default()
    };
    let version = env!("CARGO_PKG_VERSION");
    let uptime = listener
        .broker
        .clock
        .monotonic()
        .since(listener.started)
        .as_secs();

    let Usage {
        keys,
        expiring_keys,
        bytes,
        quota_bytes,
        ..
    } = usage;
    let sections = [
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION} raftline_version:{version} redis_mode:{mode} arch_bits:64 uptime_in_seconds:{uptime}"
            ),
        ),
        (
            "Clients",
            format!(
                "connected_clients:{} blocked_clients:0",
                listener.connections.load(Ordering::Relaxed)
            ),
        ),
        (
            "Memory",
            format!("used_memory:{bytes} maxmemory:{quota_bytes} maxmemory_policy:noeviction"),
        ),
        (
            "Persistence",
            "loading:0 aof_enabled:1 rdb_bgsave_in_progress:0 aof_rewrite_in_progress:0".to_owned(),
        ),
        ("Replication", "role:master connected_slaves:0".to_owned()),
        (
            "Cluster",
            format!("cluster_enabled:{}", u8::from(mode == "cluster")),
        ),
        (
            "Keyspace",
            if keys == 0 {
                String::new()
            } else {
                format!("db0:keys={keys},expires={expiring_keys},avg_ttl=0")
            },
        ),
    ];

    let section = |(name, fields): &(&str, String)| {
        fields
            .split_whitespace()
            .fold(format!("# {name}\r\n"), |mut text, field| {
                let _ = write!(text, "{field}\r\n");
                text
            })
    };

    sections
        .iter()
        .filter(|(name, _)| is_wanted(name))
        .map(section)
        .collect::<Vec<_>>()
        .join("\r\n")
}

async fn usage(session: &Session) -> Usage {
    let broker = &session.listener.broker;
    let name = session.listener.table_name();
    let may_describe =
        broker
            .admission
            .may(&session.context, Operation::Describe, Resource::topic(name));
    let Some(table) = session.existing_table().filter(|_| may_describe) else {
        return Usage::default();
    };

    let nodes = if table.is_sharded {
        Some(session.listener.directory.nodes().await)
    } else {
        None
    };
    let partitions = table
        .map
        .regions()
        .iter()
        .map(|region| table.partition(region.partition));

    let own = partitions.filter(|partition| {
        nodes
            .as_ref()
            .is_none_or(|nodes| nodes.is_own(broker, partition))
    });
    let asked: Vec<_> = own
        .map(|partition| {
            broker
                .tables
                .region_usage(partition, broker.clock.after(INFO_WAIT))
        })
        .collect();
    let quota_bytes = quota_bytes(&table.topic.configs).saturating_mul(asked.len() as u64);

    join_all(asked).await.into_iter().flatten().fold(
        Usage {
            quota_bytes,
            ..Usage::default()
        },
        |sum, usage| Usage {
            keys: sum.keys + usage.keys,
            expiring_keys: sum.expiring_keys + usage.expiring_keys,
            bytes: sum.bytes + usage.bytes,
            ..sum
        },
    )
}
