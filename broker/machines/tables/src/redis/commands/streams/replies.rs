//! The replies and errors that several stream commands share.

use super::handles::OpenStream;
use crate::redis::cell::Cell;
use crate::redis::commands::arguments::{command_name, is, shown};
use crate::redis::commands::{Done, has_arity};
use crate::redis::database::Failure;
use crate::redis::stream_cells::EntryId;
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_proto::resp::request::split_command;

/// Writes an entry's id with its fields, which are null if the entry was deleted.
pub(super) fn write_entry(stream: &OpenStream<'_>, id: EntryId, out: &mut ReplyWriter) -> Done {
    out.array(2);
    out.bulk(id.to_string());
    let Some(cell) = stream.index().entry(id) else {
        out.null_array();
        return Ok(());
    };

    let mut fields = Vec::new();
    split_command(cell.payload(), &mut fields);
    stream.db.work.spend(ENTRY_UNITS + fields.len())?;
    out.strings(fields.into_iter());
    Ok(())
}

pub(super) fn write_entries(
    stream: &OpenStream<'_>,
    ids: &[EntryId],
    out: &mut ReplyWriter,
) -> Done {
    out.array(ids.len());
    for id in ids {
        if out.has_overflowed() {
            break;
        }
        write_entry(stream, *id, out)?;
    }
    Ok(())
}

/// Collects the ids of at most `count` entries, and counts that as work.
pub(super) fn take_ids<'a>(
    stream: &OpenStream<'_>,
    entries: impl Iterator<Item = (EntryId, &'a Cell)>,
    count: usize,
) -> Result<Vec<EntryId>, Failure> {
    let ids: Vec<EntryId> = entries.take(count).map(|(id, _)| id).collect();
    stream.db.work.spend(ids.len() * ENTRY_UNITS)?;
    Ok(ids)
}

pub(super) fn write_ids(ids: &[EntryId], out: &mut ReplyWriter) {
    out.strings(ids.iter().map(|id| id.to_string()));
}

pub(super) fn write_help(lines: &[&str], out: &mut ReplyWriter) {
    out.array(lines.len());
    for line in lines {
        out.status(line);
    }
}

/// Finds a call's subcommand among names with their arities, and checks the number of arguments.
pub(super) fn find_subcommand(
    args: &[&[u8]],
    known: &[(&'static str, i8)],
) -> Result<&'static str, Failure> {
    let command = command_name(args);
    let error = match known.iter().find(|(name, _)| is(args[1], name)) {
        Some(&(name, arity)) if has_arity(arity, args.len()) => return Ok(name),
        Some((name, _)) => format!("ERR wrong number of arguments for '{command}|{name}' command"),
        None => format!(
            "ERR unknown subcommand '{}'. Try {} HELP.",
            shown(args[1]),
            command.to_ascii_uppercase()
        ),
    };
    Err(error.into())
}

pub(super) fn subcommand_syntax(args: &[&[u8]]) -> Failure {
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{}'. Try {} HELP.",
        shown(args[1]),
        command_name(args).to_ascii_uppercase()
    )
    .into()
}

pub(super) fn no_key_or_group(key: &[u8], group: &[u8], suffix: &str) -> Failure {
    format!(
        "NOGROUP No such key '{}' or consumer group '{}'{suffix}",
        shown(key),
        shown(group)
    )
    .into()
}

pub(super) fn no_group(key: &[u8], group: &[u8]) -> Failure {
    format!(
        "NOGROUP No such consumer group '{}' for key name '{}'",
        shown(group),
        shown(key)
    )
    .into()
}

/// The work of finding an entry, or of printing its id.
pub(super) const ENTRY_UNITS: usize = 8;
