//! The table of the commands for sorting, bit strings, HyperLogLogs, common subsequences and moving keys.

mod bit_fields;
mod hyperloglog;
mod sorting;
mod subsequences;

use super::Access::{Read, ReadWrite, Write};
use super::KeySpec::{Every, Found, One, Two};
use super::{CommandSpec, bits, extension, keys};

/// The commands, sorted by name.
pub(super) const COMMANDS: &[CommandSpec] = &[
    extension("bitfield", -2, ReadWrite, One, bit_fields::run),
    extension("bitfield_ro", -2, Read, One, bit_fields::run),
    extension(
        "bitop",
        -4,
        ReadWrite,
        Found(|args| [2..args.len(), 0..0]),
        bits::combine,
    ),
    extension("bitpos", -3, Read, One, bits::find),
    extension("lcs", -3, Read, Two, subsequences::longest),
    extension("move", 3, ReadWrite, One, keys::move_to_database),
    extension("pfadd", -2, Write, One, hyperloglog::add),
    extension("pfcount", -2, Read, Every, hyperloglog::count),
    extension("pfmerge", -2, ReadWrite, Every, hyperloglog::merge),
    extension(
        "sort",
        -2,
        ReadWrite,
        Found(sorting::find_keys),
        sorting::sort,
    ),
    // A pattern can name a key that has expired, which only the leader can delete.
    extension("sort_ro", -2, Read, One, sorting::sort).on_leader(),
];
