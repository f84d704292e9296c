//! `COMMAND` and `CONFIG`, with the fields that clients and tools read.

use crate::limits::{CONFIG_BYTES_MAX, SLOW_LOG_ENTRIES_MAX};
use crate::local_commands::{LOCAL_COMMANDS, shown, subcommand, unknown_subcommand};
use crate::notifications::KEYSPACE_EVENTS;
use crate::session::{Refusal, Session};
use crate::statistics::TableCounters;
use raftline_proto::access::Operation;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_tables::redis::commands::{self, Access, KeySpec, WATCH, matches};
use raftline_tables::redis::limits::{DATABASES, PATTERN_BYTES_MAX, STRING_BYTES_MAX};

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

    let all: Vec<CommandEntry> = commands::all()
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

/// Returns the first key, the last key and the step, and whether further keys need `COMMAND GETKEYS`.
fn key_positions(name: &str, keys: KeySpec) -> ([i64; 3], bool) {
    match (name, keys) {
        // Cluster clients route a shard channel like a key.
        ("spublish", _) | (_, KeySpec::One) => ([1, 1, 1], false),
        ("ssubscribe" | "sunsubscribe", _) | (_, KeySpec::Every) => ([1, -1, 1], false),
        ("blpop" | "brpop" | "bzpopmax" | "bzpopmin", _) => ([1, -2, 1], false),
        ("bitop", _) => ([2, -1, 1], false),
        ("sort" | "sort_ro", _) | (_, KeySpec::OneAndCounted) => ([1, 1, 1], true),
        (_, KeySpec::None | KeySpec::All) => ([0, 0, 0], false),
        (_, KeySpec::Two) => ([1, 2, 1], false),
        (_, KeySpec::AfterSubcommand) => ([2, 2, 1], false),
        (_, KeySpec::Pairs) => ([1, -1, 2], false),
        (_, KeySpec::Counted | KeySpec::Found(_)) => ([0, 0, 0], true),
    }
}

fn flags(name: &str, access: Option<Access>) -> &'static [&'static str] {
    match name {
        "eval" | "evalsha" | "script" => &["noscript"],
        "eval_ro" | "evalsha_ro" => &["readonly", "noscript"],
        "blmove" | "blmpop" | "blpop" | "brpop" | "brpoplpush" | "bzmpop" | "bzpopmax"
        | "bzpopmin" | "xreadgroup" => &["write", "blocking"],
        "xread" => &["readonly", "blocking"],
        "publish" | "pubsub" | "spublish" => &["pubsub"],
        _ if name.ends_with("subscribe") => &["pubsub", "noscript"],
        _ => match access {
            None => &[],
            Some(Access::Read) => &["readonly"],
            Some(Access::Write | Access::ReadWrite) => &["write"],
        },
    }
}

fn write_entry(out: &mut ReplyWriter, (name, arity, access, keys): CommandEntry) {
    let (positions, is_movable) = key_positions(name, keys);
    let mut flags = flags(name, access).to_vec();
    flags.extend(is_movable.then_some("movablekeys"));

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

    let is_sharded = session.mode() == "cluster";
    let databases = if is_sharded { 1 } else { DATABASES }.to_string();
    let statistics = session.statistics();
    let slow_log_micros = statistics.lock().slow_log.threshold_micros.to_string();
    let slow_log_length = SLOW_LOG_ENTRIES_MAX.to_string();
    let string_bytes_max = STRING_BYTES_MAX.to_string();
    let keyspace_events = session.notification_flags().text();
    let mut settings = vec![
        ("appendonly", "yes"),
        ("appendfsync", "always"),
        ("cluster-enabled", if is_sharded { "yes" } else { "no" }),
        ("databases", &databases),
        ("latency-tracking", "no"),
        ("maxmemory-policy", "noeviction"),
        (KEYSPACE_EVENTS, &keyspace_events),
        ("proto-max-bulk-len", &string_bytes_max),
        ("save", ""),
        (SLOW_LOG_THRESHOLD, &slow_log_micros),
        ("slowlog-max-len", &slow_log_length),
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
        ("resetstat", []) => {
            session.require(Operation::Alter)?;
            statistics.lock().counters = TableCounters::default();
            out.ok();
        }
        ("set", [name, micros]) if name.eq_ignore_ascii_case(SLOW_LOG_THRESHOLD.as_bytes()) => {
            session.require(Operation::Alter)?;
            let micros =
                parse_integer(micros).ok_or("ERR value is not an integer or out of range")?;

            statistics.lock().slow_log.threshold_micros = micros;
            out.ok();
        }
        ("set", pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            // Tables have one encoding for each type, so the thresholds between Redis' encodings are ignored.
            let encodings = [
                &b"*-max-*list*-*"[..],
                b"set-max-intset-entries",
                b"list-compress-depth",
                b"stream-node-max-*",
                b"hll-sparse-max-bytes",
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
                if name.eq_ignore_ascii_case(KEYSPACE_EVENTS) {
                    return Err(format!(
                        "ERR CONFIG SET failed, because '{name}' needs a command of its own"
                    ));
                }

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

const SLOW_LOG_THRESHOLD: &str = "slowlog-log-slower-than";
