//! `XINFO` and `XPENDING`, with the fields of Redis 7.0.

use super::handles::{OpenGroup, OpenStream};
use super::ids::parse_bound;
use super::replies::{
    ENTRY_UNITS, find_subcommand, no_group, subcommand_syntax, take_ids, write_entries,
    write_entry, write_help,
};
use crate::redis::commands::arguments::{End, NO_SUCH_KEY, SYNTAX, integer, is, magnitude};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::limits::STREAM_BLOCK_ENTRIES;
use crate::redis::stream_cells::{Delivery, EntryId, GroupState};
use crate::redis::stream_index::{GroupContent, StreamIndex};
use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_proto::resp::reply::ReplyWriter;

pub(super) fn describe(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let subcommand = find_subcommand(args, SUBCOMMANDS)?;
    if subcommand == "help" {
        write_help(HELP, out);
        return Ok(());
    }

    let stream = OpenStream::open(db, args[2])?;
    if !stream.exists {
        return Err(NO_SUCH_KEY);
    }

    match (subcommand, &args[3..]) {
        ("groups", _) => write_groups(&stream, out),
        ("consumers", _) => {
            let group = stream
                .into_group(args[3])
                .ok_or_else(|| no_group(args[2], args[3]))?;
            write_consumers(&group, out)
        }
        (_, []) => write_overview(&stream, out),
        (_, [full]) if is(full, "full") => write_full(&stream, FULL_COUNT, out),
        (_, [full, word, count]) if is(full, "full") && is(word, "count") => {
            let count = match integer(count)? {
                0 => usize::MAX,
                count => usize::try_from(count).unwrap_or(FULL_COUNT),
            };
            write_full(&stream, count, out)
        }
        _ => Err(subcommand_syntax(args)),
    }
}

pub(super) fn pending(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (idle_min, range) = match &args[3..] {
        [] => return write_pending_summary(&OpenGroup::open(db, args[1], args[2])?, out),
        [word, idle, range @ ..] if is(word, "idle") => (integer(idle)?, range),
        range => (0, range),
    };
    if !(3..=4).contains(&range.len()) {
        return Err(SYNTAX);
    }

    let count = magnitude(integer(range[2])?.max(0));
    let first = parse_bound(range[0], End::Low)?;
    let last = parse_bound(range[1], End::High)?;

    let now = db.now;
    let group = OpenGroup::open(db, args[1], args[2])?;
    let content = group.content();
    let ids: Box<dyn Iterator<Item = &EntryId> + '_> =
        match range.get(3).map(|name| content.consumers.get(*name)) {
            None => Box::new(content.pending.range(first..).map(|(id, _)| id)),
            Some(Some(consumer)) => Box::new(consumer.pending.range(first..)),
            Some(None) => Box::new(core::iter::empty()),
        };

    let mut rows = Vec::new();
    for id in ids {
        if *id > last || rows.len() == count {
            break;
        }

        group.stream.db.work.spend(ENTRY_UNITS)?;
        let delivery = Delivery::of(&content.pending[id]);
        if delivery.idle(now) >= idle_min {
            rows.push((*id, delivery));
        }
    }

    out.array(rows.len());
    for (id, delivery) in rows {
        out.array(4);
        out.bulk(id.to_string());
        out.bulk(delivery.consumer);
        out.integer(delivery.idle(now));
        out.integer(delivery.count);
    }
    Ok(())
}

fn write_pending_summary(group: &OpenGroup<'_>, out: &mut ReplyWriter) -> Done {
    let content = group.content();
    out.array(4);
    out.count(content.pending.len());
    for end in [
        content.pending.first_key_value(),
        content.pending.last_key_value(),
    ] {
        match end {
            Some((id, _)) => out.bulk(id.to_string()),
            None => out.null(),
        }
    }
    if content.pending.is_empty() {
        out.null_array();
        return Ok(());
    }

    group.stream.db.work.spend(content.consumers.len())?;
    let owners = content
        .consumers
        .iter()
        .filter(|(_, consumer)| !consumer.pending.is_empty());
    out.array(owners.clone().count());
    for (name, consumer) in owners {
        out.array(2);
        out.bulk(name);
        out.bulk(consumer.pending.len().to_string());
    }
    Ok(())
}

fn write_groups(stream: &OpenStream<'_>, out: &mut ReplyWriter) -> Done {
    let index = stream.index();
    stream.db.work.spend(index.groups().len() * ENTRY_UNITS)?;

    out.array(index.groups().len());
    for (name, group) in index.groups() {
        out.map(6);
        field(out, "name").bulk(name);
        field(out, "consumers").count(index.content(group).consumers.len());
        field(out, "pending").count(index.content(group).pending.len());
        write_position(index, group, out);
    }
    Ok(())
}

fn write_consumers(group: &OpenGroup<'_>, out: &mut ReplyWriter) -> Done {
    let consumers = &group.content().consumers;
    group.stream.db.work.spend(consumers.len() * ENTRY_UNITS)?;

    out.array(consumers.len());
    for (name, consumer) in consumers {
        let idle = group
            .stream
            .db
            .now
            .saturating_sub(consumer.seen_at().unwrap_or(0));
        out.map(3);
        field(out, "name").bulk(name);
        field(out, "pending").count(consumer.pending.len());
        field(out, "idle").integer(idle.max(0));
    }
    Ok(())
}

fn write_overview(stream: &OpenStream<'_>, out: &mut ReplyWriter) -> Done {
    let index = stream.index();
    out.map(10);
    write_counters(index, out);
    field(out, "groups").count(index.groups().len());

    for (name, end) in [("first-entry", End::Low), ("last-entry", End::High)] {
        out.bulk(name);
        match end.walk(index.entries()).next() {
            Some((id, _)) => write_entry(stream, id, out)?,
            None => out.null(),
        }
    }
    Ok(())
}

/// Writes the reply to `XINFO STREAM FULL`, with at most `count` entries in each list.
fn write_full(stream: &OpenStream<'_>, count: usize, out: &mut ReplyWriter) -> Done {
    let index = stream.index();
    out.map(9);
    write_counters(index, out);
    write_entries(
        stream,
        &take_ids(stream, index.entries(), count)?,
        field(out, "entries"),
    )?;

    field(out, "groups").array(index.groups().len());
    for (name, group) in index.groups() {
        let content = index.content(group);
        let listed = content.pending.len().min(count);
        stream.db.work.spend((1 + listed) * ENTRY_UNITS)?;

        out.map(7);
        field(out, "name").bulk(name);
        write_position(index, group, out);
        field(out, "pel-count").count(content.pending.len());
        field(out, "pending").array(listed);
        for (id, cell) in content.pending.iter().take(listed) {
            let delivery = Delivery::of(cell);
            out.array(4);
            out.bulk(id.to_string());
            out.bulk(delivery.consumer);
            out.integer(delivery.at);
            out.integer(delivery.count);
        }

        write_full_consumers(stream, content, count, field(out, "consumers"))?;
    }
    Ok(())
}

fn write_full_consumers(
    stream: &OpenStream<'_>,
    content: &GroupContent,
    count: usize,
    out: &mut ReplyWriter,
) -> Done {
    out.array(content.consumers.len());
    for (name, consumer) in &content.consumers {
        let listed = consumer.pending.len().min(count);
        stream.db.work.spend((1 + listed) * ENTRY_UNITS)?;

        out.map(4);
        field(out, "name").bulk(name);
        field(out, "seen-time").integer(consumer.seen_at().unwrap_or(0));
        field(out, "pel-count").count(consumer.pending.len());
        field(out, "pending").array(listed);
        for id in consumer.pending.iter().take(listed) {
            let delivery = Delivery::of(&content.pending[id]);
            out.array(3);
            out.bulk(id.to_string());
            out.integer(delivery.at);
            out.integer(delivery.count);
        }
    }
    Ok(())
}

/// Writes seven fields. Clients require the two about Redis' radix tree, so they are estimated from the length.
fn write_counters(index: &StreamIndex, out: &mut ReplyWriter) {
    let state = index.state();
    let blocks = index.len().div_ceil(STREAM_BLOCK_ENTRIES);

    field(out, "length").count(index.len());
    field(out, "radix-tree-keys").count(blocks);
    field(out, "radix-tree-nodes").count(blocks + 1);
    field(out, "last-generated-id").bulk(state.last_id.to_string());
    field(out, "max-deleted-entry-id").bulk(state.deleted_max.to_string());
    field(out, "entries-added").integer(state.entries_added);
    field(out, "recorded-first-entry-id").bulk(index.first_id().to_string());
}

/// Writes three fields.
fn write_position(index: &StreamIndex, group: &GroupState, out: &mut ReplyWriter) {
    field(out, "last-delivered-id").bulk(group.last_delivered.to_string());
    for (name, count) in [
        ("entries-read", group.entries_read),
        ("lag", index.lag(group)),
    ] {
        match count {
            Some(count) => field(out, name).integer(count),
            None => field(out, name).null(),
        }
    }
}

/// Writes a map's key, and returns the writer for its value.
fn field<'a>(out: &'a mut ReplyWriter, name: &str) -> &'a mut ReplyWriter {
    out.bulk(name);
    out
}

/// The default `COUNT` of `XINFO STREAM FULL`.
const FULL_COUNT: usize = 10;

const SUBCOMMANDS: &[(&str, i8)] = &[("consumers", 4), ("groups", 3), ("help", 2), ("stream", -3)];

const HELP: &[&str] = &[
    "XINFO <subcommand> takes one of these forms:",
    "CONSUMERS key group",
    "GROUPS key",
    "STREAM key [FULL [COUNT count]]",
];
