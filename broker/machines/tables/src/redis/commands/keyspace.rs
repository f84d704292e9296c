//! The commands that concern all keys of a region, and the SCAN family.
//!
//! A cursor is the position of the next cell. A scan therefore returns every cell that exists throughout exactly once,
//! whatever happens between its calls.

use super::arguments::{SYNTAX, integer, is, magnitude, shown};
use super::elements::listed;
use super::glob::matches_within;
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, CollectionId, Kind, cursor_of, first_position};
use crate::redis::database::{Database, Failure};
use crate::redis::limits::{DATABASES, PATTERN_BYTES_MAX, SCAN_COUNT_MAX, SMALL_COLLECTION_MAX};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_proto::resp::reply::ReplyWriter;
use raftline_proto::resp::slots::SLOTS;

pub(super) fn size(CommandCall { db, out, .. }: CommandCall<'_>) -> Done {
    count_key_total(db);
    out.count(db.store.key_count());
    Ok(())
}

pub(super) fn flush_all(call: CommandCall<'_>) -> Done {
    flush(call, 0..DATABASES)
}

pub(super) fn flush_selected(call: CommandCall<'_>) -> Done {
    let selected = call.db.store.selected();
    flush(call, selected..selected + 1)
}

/// Hides all keys of some databases at once. The leader deletes them afterwards.
fn flush(CommandCall { db, args, out }: CommandCall<'_>, databases: Range<u8>) -> Done {
    if args.len() > 2
        || args
            .get(1)
            .is_some_and(|mode| !is(mode, "sync") && !is(mode, "async"))
    {
        return Err(SYNTAX);
    }

    count_key_total(db);
    for database in databases {
        db.store.flush(database);
    }
    out.ok();
    Ok(())
}

pub(super) fn keys(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let store = &db.store;
    let pattern = checked_pattern(args[1])?;
    let keys = store
        .keys_of(&store.owned(), 0)
        .filter(|key| is_visible(db, key));
    out.strings(matching(db, keys, pattern)?.into_iter().map(Cell::name));
    Ok(())
}

pub(super) fn random_key(CommandCall { db, out, .. }: CommandCall<'_>) -> Done {
    let ranks = db.store.key_ranks(db.store.selected());
    let rank = ranks.start + db.random_below(ranks.len().max(1));
    let store = &db.store;
    let owned = db.store.owned();
    let start = store
        .cells(CollectionId::KEYS)
        .nth(rank)
        .map_or(0, |key| cursor_of(key.position));
    let mut keys = store.keys_of(&owned, start).chain(store.keys_of(&owned, 0));
    db.work.add(store.cells(CollectionId::KEYS).rank_units());
    out.optional(keys.find(|key| is_visible(db, key)).map(Cell::name));
    Ok(())
}

pub(super) fn scan(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let cursor = parse_cursor(args[1])?;
    let options = ScanOptions::parse(&args[2..], None)?;
    let store = &db.store;
    let owned = db.store.owned();
    let (keys, next) = page(store.keys_of(&owned, cursor), options.count);
    let has_type = |key: &Cell| {
        options
            .type_name
            .is_none_or(|name| is(name, key.info().type_name()))
    };

    let visible = keys
        .into_iter()
        .filter(|key| is_visible(db, key) && has_type(key));
    let keys = matching(db, visible, options.pattern)?;

    // At the end of a region, the scan continues in the next one.
    begin_page(
        out,
        next.map_or(first_position(owned.end % SLOTS), cursor_of),
    );
    out.strings(keys.into_iter().map(Cell::name));
    Ok(())
}

pub(super) fn scan_elements(CommandCall { db, args, out }: CommandCall<'_>, kind: Kind) -> Done {
    let cursor = parse_cursor(args[2])?;
    let collection = db.read(args[1], kind)?;
    let options = ScanOptions::parse(&args[3..], Some(kind))?;
    let (cells, next) = match cursor == 0 && collection.len() <= SMALL_COLLECTION_MAX {
        true => (listed(collection.elements.iter()), None),
        false => page(collection.elements.starting_at(cursor), options.count),
    };
    let cells = matching(db, cells.into_iter(), options.pattern)?;
    begin_page(out, next.unwrap_or(0));

    let parts = if kind == Kind::Set || options.omits_payloads {
        1
    } else {
        2
    };
    out.array(cells.len() * parts);

    for it in cells
        .iter()
        .flat_map(|cell| [cell.name(), cell.payload()].into_iter().take(parts))
    {
        out.bulk(it);
    }

    Ok(())
}

struct ScanOptions<'a> {
    pattern: &'a [u8],
    count: usize,
    type_name: Option<&'a [u8]>,
    omits_payloads: bool,
}

impl<'a> ScanOptions<'a> {
    /// Parses the options for the elements of a collection, or for keys if `kind` is `None`.
    fn parse(arguments: &[&'a [u8]], kind: Option<Kind>) -> Result<Self, Failure> {
        let mut options = Self {
            pattern: b"*",
            count: 10,
            type_name: None,
            omits_payloads: false,
        };

        let mut arguments = arguments.iter().copied();
        while let Some(word) = arguments.next() {
            let mut value = || arguments.next().ok_or(SYNTAX);
            match kind {
                _ if is(word, "match") => options.pattern = checked_pattern(value()?)?,
                _ if is(word, "count") => {
                    let count = Some(integer(value()?)?)
                        .filter(|count| *count > 0)
                        .ok_or(SYNTAX)?;
                    options.count = magnitude(count).min(SCAN_COUNT_MAX);
                }
                None if is(word, "type") => options.type_name = Some(checked_type(value()?)?),
                Some(Kind::Hash) if is(word, "novalues") => options.omits_payloads = true,
                Some(Kind::SortedSet) if is(word, "noscores") => options.omits_payloads = true,
                _ => return Err(SYNTAX),
            }
        }

        Ok(options)
    }
}

/// Returns whether a key was not flushed, and counts the visit as work.
fn is_visible(db: &Database, key: &Cell) -> bool {
    db.work.add(1);
    db.store.is_current(key)
}

/// Counts the work of finding the number of keys, which is not stored while a split's leftovers remain.
fn count_key_total(db: &Database) {
    let keys = db.store.cells(CollectionId::KEYS);
    let visits_all = db.store.has_foreign_cells() && db.store.has_flushed_keys();
    db.work.add(if visits_all {
        keys.len()
    } else {
        keys.rank_units()
    });
}

/// Returns the cells whose names match a pattern.
fn matching<'a>(
    db: &Database,
    cells: impl Iterator<Item = &'a Cell>,
    pattern: &[u8],
) -> Result<Vec<&'a Cell>, Failure> {
    let mut found = Vec::new();
    for cell in cells {
        if matches_within(pattern, cell.name(), &db.work)? {
            found.push(cell);
        }
    }
    Ok(found)
}

/// Takes `count` cells, and any further ones with the same position as the last. Returns them and the next position.
fn page<'a>(cells: impl Iterator<Item = &'a Cell>, count: usize) -> (Vec<&'a Cell>, Option<u64>) {
    let mut page: Vec<&Cell> = Vec::new();
    for cell in cells {
        if page.len() >= count
            && page
                .last()
                .is_some_and(|last| last.position != cell.position)
        {
            return (page, Some(cell.position));
        }
        page.push(cell);
    }

    (page, None)
}

fn begin_page(out: &mut ReplyWriter, cursor: u64) {
    out.array(2);
    out.bulk(cursor.to_string());
}

fn parse_cursor(argument: &[u8]) -> Result<u64, Failure> {
    str::from_utf8(argument)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or("ERR invalid cursor".into())
}

fn checked_pattern(pattern: &[u8]) -> Result<&[u8], Failure> {
    (pattern.len() <= PATTERN_BYTES_MAX)
        .then_some(pattern)
        .ok_or("ERR a pattern may have at most 4,096 bytes".into())
}

fn checked_type(name: &[u8]) -> Result<&[u8], Failure> {
    let is_known = ["string", "hash", "set", "zset", "list", "stream"]
        .iter()
        .any(|known| is(name, known));
    is_known
        .then_some(name)
        .ok_or_else(|| format!("ERR unknown type name '{}'", shown(name)).into())
}
