//! `XGROUP`, which manages consumer groups and their consumers.

use super::handles::{OpenGroup, OpenStream};
use super::ids::parse_id;
use super::replies::{find_subcommand, no_group, subcommand_syntax, write_help};
use crate::redis::commands::arguments::{integer, is};
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use crate::redis::stream_cells::{EntryId, GroupState, StreamPart, StreamState};
use alloc::vec::Vec;

pub(super) fn manage(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let subcommand = find_subcommand(args, SUBCOMMANDS)?;
    let options = match subcommand {
        "help" => {
            write_help(HELP, out);
            return Ok(());
        }
        "create" | "setid" => GroupOptions::parse(args)?,
        _ => GroupOptions::default(),
    };

    let name = args[3];
    let mut stream = OpenStream::open(db, args[2])?;
    if !stream.exists {
        if !options.creates_stream {
            return Err(KEY_REQUIRED.into());
        }
        stream.set_state(StreamState::NEW)?;
    }

    if subcommand == "destroy" {
        out.flag(stream.remove(StreamPart::Group(name))?);
        return Ok(());
    }
    if subcommand == "create" {
        out.ok();
        return create(&mut stream, name, args[4], options.entries_read);
    }

    let mut group = stream
        .into_group(name)
        .ok_or_else(|| no_group(args[2], name))?;
    match subcommand {
        "setid" => {
            set_position(&mut group, args[4], options.entries_read)?;
            out.ok();
        }
        "createconsumer" if group.content().consumers.contains_key(args[4]) => out.flag(false),
        "createconsumer" => {
            group.note_contact(args[4], 0)?;
            out.flag(true);
        }
        _ => out.count(delete_consumer(&mut group, args[4])?),
    }
    Ok(())
}

#[derive(Default)]
struct GroupOptions {
    creates_stream: bool,
    entries_read: Option<i64>,
}

impl GroupOptions {
    fn parse(args: &[&[u8]]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut words = args[5..].iter();
        while let Some(word) = words.next() {
            if is(word, "mkstream") && is(args[1], "create") {
                options.creates_stream = true;
            } else if is(word, "entriesread")
                && let Some(value) = words.next()
            {
                options.entries_read = match integer(value)? {
                    -1 => None,
                    count @ 0.. => Some(count),
                    _ => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                };
            } else {
                return Err(subcommand_syntax(args));
            }
        }
        Ok(options)
    }
}

fn create(stream: &mut OpenStream<'_>, name: &[u8], id: &[u8], entries_read: Option<i64>) -> Done {
    let index = stream.index();
    let last_delivered = match id {
        b"$" => index.state().last_id,
        _ => parse_id(id)?,
    };
    if index.groups().contains_key(name) {
        return Err("BUSYGROUP Consumer Group name already exists".into());
    }

    let group = GroupState {
        number: index.unused_group_number(),
        last_delivered,
        entries_read,
    };
    stream.put(StreamPart::Group(name), &group.encode())
}

fn set_position(group: &mut OpenGroup<'_>, id: &[u8], entries_read: Option<i64>) -> Done {
    let state = group.stream.index().state();
    group.state.entries_read = entries_read;
    group.state.last_delivered = match id {
        b"$" => state.last_id,
        b"-" => EntryId::ZERO,
        b"+" => EntryId::MAX,
        _ => parse_id(id)?,
    };
    group.save()?;

    // This write wakes the blocked readers, for which the group may now have entries.
    group.stream.set_state(state)
}

/// Deletes a consumer with its pending entries, and returns their number.
fn delete_consumer(group: &mut OpenGroup<'_>, name: &[u8]) -> Result<usize, Failure> {
    let Some(consumer) = group.content().consumers.get(name) else {
        return Ok(0);
    };

    let pending: Vec<EntryId> = consumer.pending.iter().copied().collect();
    group.stream.db.work.spend(pending.len())?;
    for id in &pending {
        group.acknowledge(*id)?;
    }

    group
        .stream
        .remove(StreamPart::Consumer(group.state.number, name))?;
    Ok(pending.len())
}

const SUBCOMMANDS: &[(&str, i8)] = &[
    ("create", -5),
    ("createconsumer", 5),
    ("delconsumer", 5),
    ("destroy", 4),
    ("help", 2),
    ("setid", -5),
];

const HELP: &[&str] = &[
    "XGROUP <subcommand> takes one of these forms:",
    "CREATE key group id|$ [MKSTREAM] [ENTRIESREAD count]",
    "CREATECONSUMER key group consumer",
    "DELCONSUMER key group consumer",
    "DESTROY key group",
    "SETID key group id|$ [ENTRIESREAD count]",
];

const KEY_REQUIRED: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want \
    to use the MKSTREAM option to create an empty stream automatically.";
