//! Redis' data commands. This file describes a command, `table` lists all, and the other modules implement them.
//!
//! A handler gets the right number of arguments, and never sees an expired key. If it fails, its changes and its partial
//! reply are discarded.

mod arguments;
mod bits;
mod counters;
mod elements;
mod expiry;
mod glob;
mod hashes;
mod keys;
mod keyspace;
mod lists;
mod numbers;
mod ranges;
mod sampling;
mod scores;
mod set_algebra;
mod sets;
mod strings;
mod table;
mod weighted;

pub use glob::matches;
pub use table::COMMANDS;

use super::cell::key_position;
use super::database::{Database, Failure};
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
    pub(super) run: fn(CommandCall<'_>) -> Done,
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
}

/// The input and output of a command's handler.
pub(super) struct CommandCall<'a> {
    pub db: &'a mut Database,
    /// The command's name and its arguments.
    pub args: &'a [&'a [u8]],
    pub out: &'a mut ReplyWriter,
}

type Done = Result<(), Failure>;

/// The command that returns a stamp for each key. The connection keeps the stamps, and answers its client with `OK`.
pub const WATCH: CommandSpec = spec(
    "watch",
    -2,
    Access::Read,
    KeySpec::Every,
    |CommandCall { db, args, out }| {
        let stamp = |name: &&[u8]| {
            db.watches
                .watch(key_position(name), db.store.key(name).is_some())
                .to_le_bytes()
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

/// Looks up one of [`COMMANDS`] by its name in any case.
#[must_use]
pub fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let compare = |command: &CommandSpec| {
        command
            .name
            .bytes()
            .cmp(name.iter().map(u8::to_ascii_lowercase))
    };
    COMMANDS
        .binary_search_by(compare)
        .ok()
        .map(|at| &COMMANDS[at])
}

/// Looks up a command, which may also be one that only brokers send.
pub(super) fn find_any(name: &[u8]) -> Option<&'static CommandSpec> {
    find(name).or_else(|| {
        [&WATCH, &EXEC, &REPLY]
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
    /// Returns whether the command may have `count` arguments, including its name.
    #[must_use]
    pub fn accepts(&self, count: usize) -> bool {
        has_arity(self.arity, count)
    }

    /// Returns the keys among the arguments, whose number the command must accept.
    pub fn keys<'a>(&self, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let counted = |at: usize| {
            let count = parse_integer(args[at]).and_then(|count| usize::try_from(count).ok());
            count
                .and_then(|count| args[at + 1..].get(..count))
                .unwrap_or_default()
        };
        let (first, rest, step): (&[_], &[_], _) = match self.key_spec {
            KeySpec::None | KeySpec::All => (&[], &[], 1),
            KeySpec::One => (&args[1..2], &[], 1),
            KeySpec::Two => (&args[1..3], &[], 1),
            KeySpec::AfterSubcommand => (&args[2..3], &[], 1),
            KeySpec::Every => (&args[1..], &[], 1),
            KeySpec::Pairs => (&[], &args[1..], 2),
            KeySpec::Counted => (&[], counted(1), 1),
            KeySpec::OneAndCounted => (&args[1..2], counted(2), 1),
        };

        first.iter().chain(rest.iter().step_by(step)).copied()
    }

    /// Returns the access that a call needs. An option can make a write return a stored value.
    #[must_use]
    pub fn access_for(&self, args: &[&[u8]]) -> Access {
        let has = |from: usize, word| args.iter().skip(from).any(|arg| arguments::is(arg, word));
        match self.name {
            "set" if has(3, "get") || has(3, "ifeq") => Access::ReadWrite,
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
    CommandSpec {
        name,
        arity,
        access,
        key_spec,
        run,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_found_in_any_case_but_internal_ones_are_not() {
        for command in COMMANDS {
            assert_eq!(
                find(command.name.to_uppercase().as_bytes()).map(|it| it.name),
                Some(command.name)
            );
        }
        assert!(find(b"reply").is_none() && find(b"exec").is_none());
    }
}
