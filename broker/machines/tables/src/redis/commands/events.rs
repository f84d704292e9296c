//! Derives a command's keyspace notifications from its name and its changes, so that no handler has to send any. The
//! names and classes are Valkey's.

use super::arguments::is;
use super::counted_keys;
use super::numbers::parse_float;
use crate::redis::cell::{Cell, CollectionId, Kind};
use crate::redis::database::Database;
use crate::redis::notifications::KeyEvent;
use crate::redis::record::{Cause, CellChange};
use crate::redis::stream_cells::StreamPart;
use alloc::vec;
use alloc::vec::Vec;

/// A change of a key or of one of its elements.
struct KeyChange<'a> {
    key: &'a Cell,
    change: &'a CellChange,
    /// Whether the changed cell did not exist before.
    is_new: bool,
}

/// The consecutive changes that a command has made to one key. There is at least one.
struct KeyUpdate<'a> {
    command: &'static str,
    args: &'a [&'a [u8]],
    /// Whether the command has changed no other key before.
    is_first: bool,
    changes: &'a [KeyChange<'a>],
}

/// Adds the events of a command that has succeeded, given the index of its first pending change.
pub(in crate::redis) fn note_events(
    db: &mut Database,
    command: &'static str,
    args: &[&[u8]],
    first_change: usize,
) {
    if db.notifications.is_none() {
        return;
    }

    for event in derive_events(db, command, args, first_change) {
        db.notify(event);
    }
}

fn derive_events(
    db: &Database,
    command: &'static str,
    args: &[&[u8]],
    first_change: usize,
) -> Vec<KeyEvent> {
    let mut changes = Vec::new();
    for (change, inverse) in db.changes_from(first_change) {
        // An expiry has already added its own event.
        if let Some(key) = change.key()
            && change.cause != Cause::Expiry
        {
            changes.push(KeyChange {
                key,
                change,
                is_new: inverse.is_deletion,
            });
        }
    }

    // The push and the pop of a move are two updates, even if they change the same list.
    let moves_item = matches!(command, "blmove" | "brpoplpush" | "lmove" | "rpoplpush");
    let updates = changes.chunk_by(|earlier, later| {
        let starts_pop = moves_item && later.change.is_deletion && !earlier.change.is_deletion;
        earlier.key.is_same_key(later.key) && !starts_pop
    });

    let mut events = Vec::new();
    for (index, changes) in updates.enumerate() {
        let update = KeyUpdate {
            command,
            args,
            is_first: index == 0,
            changes,
        };

        for (class, name) in update.events() {
            let key = update.last().key.clone();
            events.push(KeyEvent { class, name, key });
        }
    }

    events
}

impl<'a> KeyUpdate<'a> {
    fn last(&self) -> &KeyChange<'a> {
        &self.changes[self.changes.len() - 1]
    }

    /// Returns the class and the name of each event.
    fn events(&self) -> Vec<(char, &'static str)> {
        let KeyChange { key, change, .. } = self.last();
        let is_deleted = change.is_deletion && change.collection == CollectionId::KEYS;
        let expires = key.info().expires_at.is_some();
        let own = (class_of(key), self.name());

        match self.command {
            "move" if self.is_first => vec![('g', "move_from")],
            "move" => vec![('g', "move_to")],
            "rename" | "renamenx" if self.is_first => vec![('g', "rename_from")],
            "rename" | "renamenx" => vec![('g', "rename_to")],
            "copy" => vec![('g', "copy_to")],
            "expire" | "expireat" | "getex" | "pexpire" | "pexpireat" if expires => vec![EXPIRE],
            "getex" | "persist" => vec![('g', "persist")],
            "del" | "delifeq" | "getdel" | "unlink" => vec![DELETE],

            // An empty result deletes the destination.
            "bitop" | "sort" if is_deleted => vec![DELETE],
            command if is_deleted && command.ends_with("store") => vec![DELETE],
            _ if is_deleted => vec![own, DELETE],

            "set" if self.args[3..].iter().any(|word| is(word, "keepttl")) => vec![own],
            "psetex" | "set" | "setex" if expires => vec![own, EXPIRE],

            "xadd" if self.has_deletions() => vec![own, ('t', "xtrim")],
            "xdel" | "xtrim" if !self.has_deletions() => vec![],
            "xautoclaim" | "xclaim" | "xreadgroup" if !self.creates_consumer() => vec![],
            "xack" => vec![],
            _ => vec![own],
        }
    }

    /// Returns the name of the command's event in the class of the key's type.
    fn name(&self) -> &'static str {
        let args = self.args;

        match self.command {
            "bitop" | "getset" | "mset" | "msetnx" | "psetex" | "setex" | "setnx" => "set",
            "decr" | "decrby" | "incr" => "incrby",
            "bitfield" => "setbit",
            "pfmerge" => "pfadd",
            "hmset" | "hsetnx" => "hset",

            "lpushx" => "lpush",
            "rpushx" => "rpush",
            "brpoplpush" | "rpoplpush" if self.is_first => "lpush",
            "blmove" | "lmove" if self.is_first && is(args[4], "left") => "lpush",
            "blmove" | "lmove" if self.is_first => "rpush",
            "blmove" | "lmove" if is(args[3], "left") => "lpop",
            "blmpop" | "lmpop" if is(self.word_after_keys(), "left") => "lpop",
            "blpop" => "lpop",
            "blmove" | "blmpop" | "brpop" | "brpoplpush" | "lmove" | "lmpop" | "rpoplpush" => {
                "rpop"
            }
            "sort" => "sortstore",

            "smove" if self.is_first => "srem",
            "smove" => "sadd",

            "zadd" if self.has_increment_option() => "zincr",
            "zincrby" => "zincr",
            "bzmpop" | "zmpop" if is(self.word_after_keys(), "min") => "zpopmin",
            "bzpopmin" => "zpopmin",
            "bzmpop" | "bzpopmax" | "zmpop" => "zpopmax",

            "xgroup" if is(args[1], "create") => "xgroup-create",
            "xgroup" if is(args[1], "delconsumer") => "xgroup-delconsumer",
            "xgroup" if is(args[1], "destroy") => "xgroup-destroy",
            "xgroup" if is(args[1], "setid") => "xgroup-setid",
            "xautoclaim" | "xclaim" | "xgroup" | "xreadgroup" => "xgroup-createconsumer",
            command => command,
        }
    }

    /// Returns the end that `LMPOP`, `ZMPOP` or a blocking form pops from.
    fn word_after_keys(&self) -> &[u8] {
        let count_at = if self.command.starts_with('b') { 2 } else { 1 };
        self.args[counted_keys(self.args, count_at).end]
    }

    fn has_increment_option(&self) -> bool {
        self.args[2..]
            .iter()
            .take_while(|word| parse_float(word).is_none())
            .any(|word| is(word, "incr"))
    }

    fn has_deletions(&self) -> bool {
        self.changes.iter().any(|it| it.change.is_deletion)
    }

    fn creates_consumer(&self) -> bool {
        self.changes.iter().any(|it| {
            let part = StreamPart::parse(it.change.cell.name());
            it.is_new && matches!(part, Some(StreamPart::Consumer(..)))
        })
    }
}

fn class_of(key: &Cell) -> char {
    match key.info().collection.and_then(CollectionId::kind) {
        None => '$',
        Some(Kind::Hash) => 'h',
        Some(Kind::List) => 'l',
        Some(Kind::Set) => 's',
        Some(Kind::SortedSet) => 'z',
        Some(Kind::Stream) => 't',
    }
}

const DELETE: (char, &str) = ('g', "del");
const EXPIRE: (char, &str) = ('g', "expire");
