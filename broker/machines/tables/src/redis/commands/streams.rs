//! The commands for streams and their consumer groups. No handler blocks: a read that finds nothing replies with a
//! null array.

mod claims;
mod entries;
mod groups;
mod handles;
mod ids;
mod info;
mod reads;
mod replies;
mod trimming;

pub(in crate::redis) use reads::ReadArguments;

use super::Access::{Read, ReadWrite, Write};
use super::KeySpec::{AfterSubcommand, Found, One};
use super::arguments::End;
use super::{CommandSpec, extension};
use crate::redis::cell::Kind;
use crate::redis::database::Database;
use crate::redis::record::CellChange;
use crate::redis::stream_cells::{EntryId, StreamPart};
use alloc::string::{String, ToString};

/// The stream commands, sorted by name.
pub(super) const COMMANDS: &[CommandSpec] = &[
    extension("xack", -4, Write, One, claims::acknowledge),
    extension("xadd", -5, Write, One, entries::add),
    extension("xautoclaim", -6, ReadWrite, One, claims::claim_idle),
    extension("xclaim", -6, ReadWrite, One, claims::claim_listed),
    extension("xdel", -3, Write, One, entries::delete),
    extension("xgroup", -2, Write, AfterSubcommand, groups::manage),
    extension("xinfo", -2, Read, AfterSubcommand, info::describe),
    extension("xlen", 2, Read, One, entries::count),
    extension("xpending", -3, Read, One, info::pending),
    extension("xrange", -4, Read, One, |call| {
        entries::range(call, End::Low)
    }),
    extension("xread", -4, Read, Found(reads::find_keys), reads::read),
    extension(
        "xreadgroup",
        -7,
        ReadWrite,
        Found(reads::find_keys),
        reads::read,
    ),
    extension("xrevrange", -4, Read, One, |call| {
        entries::range(call, End::High)
    }),
    extension("xsetid", -3, Write, One, entries::set_id),
    extension("xtrim", -4, Write, One, trimming::trim),
];

/// Returns the id that `$` stands for now. It is 0-0 if the key is not a stream.
pub(in crate::redis) fn last_id(db: &Database, key: &[u8]) -> String {
    db.read(key, Kind::Stream)
        .map_or(EntryId::ZERO, |content| content.stream().state().last_id)
        .to_string()
}

/// Returns whether a change in a stream can end a blocked read. `XGROUP SETID` rewrites the stream's state, which
/// distinguishes it from a delivery.
pub(in crate::redis) fn wakes_readers(change: &CellChange) -> bool {
    if change.collection.kind() != Some(Kind::Stream) {
        return true;
    }

    match StreamPart::parse(change.cell.name()) {
        Some(StreamPart::State | StreamPart::Entry(_)) => !change.is_deletion,
        Some(StreamPart::Group(_)) => change.is_deletion,
        Some(StreamPart::Consumer(..) | StreamPart::Pending(..)) | None => false,
    }
}
