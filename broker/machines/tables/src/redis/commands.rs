//! Redis' data commands. This file describes a command, `FAMILIES` lists all, and the modules implement them.
//!
//! A handler gets the right number of arguments, and never sees an expired key. If it fails, its changes and its partial
//! reply are discarded.

mod arguments;
mod attempts;
mod bits;
mod blocking;
mod channels;
mod counters;
mod elements;
mod events;
mod expiry;
mod extras;
mod glob;
mod hashes;
mod keys;
mod keyspace;
mod lists;
mod numbers;
mod ranges;
mod sampling;
mod scores;
mod script_host;
mod scripting;
mod set_algebra;
mod sets;
pub(super) mod streams;
mod strings;
mod table;
mod weighted;

pub use attempts::AttemptResult;
pub use glob::matches;
pub use scripting::parse_digest;

pub(super) use attempts::attempt;
pub(super) use channels::{Publications, count_receivers};
pub(super) use events::note_events;

use super::Region;
use super::database::{Database, Failure};
use super::limits::DATABASES;
use super::watches::encode_stamp;
use core::ops::Range;
use raftline_proto::redis::Commands;
use raftline_proto::resp::parse_integer;
use raftline_proto::resp::reply::ReplyWriter;

/// The properties of a command.
#[derive(Debug)]
pub struct CommandSpec {
    /// In lower case.
    pub name: &'static str,
    /// The number of arguments including the name. A negative number is a minimum.
    pub arity: i8,
    pub access: Access,
    pub key_spec: KeySpec,
    /// Whether the command goes beyond the basic data types, as scripts, streams and blocking commands do. A failover
    /// then closes the connection, whatever the table's setting.
    pub is_extension: bool,
    /// True for all writes, and for the reads that a follower cannot serve.
    pub needs_leader: bool,
    pub(super) run: Handler,
}

/// The function that implements a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Handler {
    Data(fn(CommandCall<'_>) -> Done),
    Region(fn(RegionCall<'_>) -> Done),
}

/// What a command does with the table, and so which permissions it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    /// The reply reveals at most the existence and the size of data.
    Write,
    /// The command writes, and returns or copies stored values.
    ReadWrite,
}

/// The arguments of a command that are keys.
#[derive(Clone, Copy, Debug)]
pub enum KeySpec {
    None,
    /// The command names no key, and concerns all.
    All,
    One,
    Two,
    /// A subcommand is followed by one key.
    AfterSubcommand,
    Every,
    /// Keys alternate with values.
    Pairs,
    /// The first argument is the number of keys that follow.
    Counted,
    /// A destination key is followed by counted keys.
    OneAndCounted,
    /// The positions depend on the arguments in another way.
    Found(KeyFinder),
}

/// A function that returns the indexes of the keys among a command's arguments.
pub type KeyFinder = fn(&[&[u8]]) -> [Range<usize>; 2];

/// The input and output of a command's handler.
pub(super) struct CommandCall<'a> {
    pub db: &'a mut Database,
    /// The command's name and its arguments.
    pub args: &'a [&'a [u8]],
    pub out: &'a mut ReplyWriter,
}

/// The input and output of a command that needs more than the data, such as the subscribers.
pub(super) struct RegionCall<'a> {
    pub region: &'a mut Region,
    pub request: &'a Commands,
    pub args: &'a [&'a [u8]],
    pub out: &'a mut ReplyWriter,
}

type Done = Result<(), Failure>;

/// The tables of the commands that clients can send. Each is sorted by name.
const FAMILIES: [&[CommandSpec]; 6] = [
    table::COMMANDS,
    scripting::COMMANDS,
    blocking::COMMANDS,
    channels::COMMANDS,
    streams::COMMANDS,
    extras::COMMANDS,
];

/// The command that changes the database for the rest of a transaction or script.
pub(super) const SELECT: CommandSpec = extension(
    "select",
    2,
    Access::Read,
    KeySpec::None,
    |CommandCall { db, args, out }| {
        db.store.select(parse_database(args[1], db.is_sharded)?);
        out.ok();
        Ok(())
    },
);

/// The command that returns a stamp for each key. The connection keeps the stamps, and answers its client with `OK`.
pub const WATCH: CommandSpec = spec(
    "watch",
    -2,
    Access::Read,
    KeySpec::Every,
    |CommandCall { db, args, out }| {
        let stamp = |name: &&[u8]| {
            let exists = db.store.key(name).is_some();
            let stamp = db
                .watches
                .watch(db.store.position_of(name), exists, db.user);
            encode_stamp(stamp, db.store.selected())
        };
        out.strings(args[1..].iter().map(stamp));
        Ok(())
    },
);

/// The start of a transaction, whose arguments are the watched keys and their stamps.
pub(super) const EXEC: CommandSpec = spec("exec", -1, Access::Read, KeySpec::Pairs, |_| {
    Err(arguments::SYNTAX)
});

/// The command that returns its argument as an encoded reply.
pub(super) const REPLY: CommandSpec = spec(
    "reply",
    2,
    Access::Read,
    KeySpec::None,
    |CommandCall { args, out, .. }| {
        out.raw(args[1]);
        Ok(())
    },
);

/// Returns all commands that clients can send.
pub fn all() -> impl Iterator<Item = &'static CommandSpec> {
    FAMILIES.into_iter().flatten()
}

/// Looks up a command by its name in any case.
#[must_use]
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    FAMILIES
        .into_iter()
        .find_map(|family| find_in(family, name))
}

fn find_in(family: &'static [CommandSpec], name: &[u8]) -> Option<&'static CommandSpec> {
    let compare = |command: &CommandSpec| {
        command
            .name
            .bytes()
            .cmp(name.iter().map(u8::to_ascii_lowercase))
    };
    family.binary_search_by(compare).ok().map(|at| &family[at])
}

/// Parses the argument of `SELECT`.
///
/// # Errors
/// Returns the text of the error reply.
pub fn parse_database(argument: &[u8], is_sharded: bool) -> Result<u8, &'static str> {
    let number = parse_integer(argument).ok_or("ERR value is not an integer or out of range")?;
    if is_sharded && number != 0 {
        return Err("ERR SELECT is not allowed in cluster mode");
    }

    u8::try_from(number)
        .ok()
        .filter(|number| *number < DATABASES)
        .ok_or("ERR DB index is out of range")
}

/// Returns the indexes of the keys whose number is the argument at `at`.
fn counted_keys(args: &[&[u8]], at: usize) -> Range<usize> {
    let first = at + 1;
    let count = parse_integer(args[at])
        .and_then(|count| usize::try_from(count).ok())
        .filter(|count| *count <= args.len() - first);

    first..first + count.unwrap_or(0)
}

/// Looks up a command, which may also be one that only brokers send.
pub(super) fn find_any(name: &[u8]) -> Option<&'static CommandSpec> {
    find(name).or_else(|| {
        [&WATCH, &EXEC, &REPLY, &SELECT]
            .into_iter()
            .find(|it| arguments::is(name, it.name))
    })
}

/// Returns whether a command with this arity may have `count` arguments, including its name.
#[must_use]
pub fn has_arity(arity: i8, count: usize) -> bool {
    let wanted = usize::from(arity.unsigned_abs());
    count == wanted || (arity < 0 && count > wanted)
}

impl CommandSpec {
    const fn on_leader(self) -> Self {
        Self {
            needs_leader: true,
            ..self
        }
    }

    #[must_use]
    pub const fn concerns_all_keys(&self) -> bool {
        matches!(self.key_spec, KeySpec::All)
    }

    /// Returns true for `SCRIPT` and the commands that run a script.
    #[must_use]
    pub fn is_scripting(&self) -> bool {
        self.is_extension && find_in(scripting::COMMANDS, self.name.as_bytes()).is_some()
    }

    /// Returns whether the command may have `count` arguments, including its name.
    #[must_use]
    pub fn accepts(&self, count: usize) -> bool {
        has_arity(self.arity, count)
    }

    /// Returns the keys among the arguments, whose number the command must accept.
    pub fn keys<'a>(&self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let counted = |at: usize| &args[counted_keys(args, at)];

        let (first, rest, step): (&[_], &[_], _) = match self.key_spec {
            KeySpec::None | KeySpec::All => (&[], &[], 1),
            KeySpec::One => (&args[1..2], &[], 1),
            KeySpec::Two => (&args[1..3], &[], 1),
            KeySpec::AfterSubcommand => (args.get(2..3).unwrap_or_default(), &[], 1),
            KeySpec::Every => (&args[1..], &[], 1),
            KeySpec::Pairs => (&[], &args[1..], 2),
            KeySpec::Counted => (&[], counted(1), 1),
            KeySpec::OneAndCounted => (&args[1..2], counted(2), 1),
            KeySpec::Found(find_keys) => {
                let [first, rest] = find_keys(args);
                (&args[first], &args[rest], 1)
            }
        };

        first.iter().chain(rest.iter().step_by(step)).copied()
    }

    /// Returns the access that a call needs. An option can make a write return a stored value.
    #[must_use]
    pub fn access_for(&self, args: &[&[u8]]) -> Access {
        let has = |from: usize, word| args.iter().skip(from).any(|arg| arguments::is(arg, word));
        match self.name {
            "set" if has(3, "get") || has(3, "ifeq") => Access::ReadWrite,
            "script" if args.get(1).is_some_and(|arg| arguments::is(arg, "flush")) => Access::Write,
            "zadd" if has(2, "incr") => Access::ReadWrite,
            _ => self.access,
        }
    }
}

const fn spec(
    name: &'static str,
    arity: i8,
    access: Access,
    key_spec: KeySpec,
    run: fn(CommandCall<'_>) -> Done,
) -> CommandSpec {
    let needs_leader = !matches!(access, Access::Read);
    CommandSpec {
        name,
        arity,
        access,
        key_spec,
        is_extension: false,
        needs_leader,
        run: Handler::Data(run),
    }
}

const fn extension(
    name: &'static str,
    arity: i8,
    access: Access,
    key_spec: KeySpec,
    run: fn(CommandCall<'_>) -> Done,
) -> CommandSpec {
    CommandSpec {
        is_extension: true,
        ..spec(name, arity, access, key_spec, run)
    }
}

const fn region_command(
    name: &'static str,
    arity: i8,
    access: Access,
    key_spec: KeySpec,
    run: fn(RegionCall<'_>) -> Done,
) -> CommandSpec {
    CommandSpec {
        name,
        arity,
        access,
        key_spec,
        is_extension: true,
        needs_leader: true,
        run: Handler::Region(run),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_any_case_but_internal_ones_are_not() {
        for command in all() {
            assert_eq!(
                find(command.name.to_uppercase().as_bytes()).map(|it| it.name),
                Some(command.name)
            );
        }
        assert!(find(b"reply").is_none() && find(b"exec").is_none());
    }
}
