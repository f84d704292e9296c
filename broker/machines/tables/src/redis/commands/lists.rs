//! The commands for lists.
//!
//! Each item has a fixed position, and neighbours start [`STRIDE`] apart. A push, pop or removal therefore changes one
//! cell, and so does an insertion while there is a free position between the neighbours.

use super::arguments::{
    End, MultiPop, NO_SUCH_KEY, NOT_POSITIVE, SYNTAX, at_least, integer, is, magnitude, negatable,
    ranks, wrong_arity,
};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind, item_name};
use crate::redis::database::{Database, Failure, OpenCollection};
use crate::redis::sorted_cells::SortedCells;
use alloc::vec::Vec;

const STRIDE: u64 = 1 << 16;

/// The smallest distance between items that have been spread out.
const SPREAD_STRIDE_MIN: u64 = 1 << 8;

const SIDES: [&str; 2] = ["left", "right"];

pub(super) fn push(CommandCall { db, args, out }: CommandCall<'_>, end: End) -> Done {
    let mut list = db.open(args[1], Kind::List)?;
    args[2..]
        .iter()
        .try_for_each(|value| push_one(db, &mut list, end, value))?;
    out.count(db.content(&list).len());
    Ok(())
}

pub(super) fn push_if_exists(call: CommandCall<'_>, end: End) -> Done {
    if call.db.store.key(call.args[1]).is_some() {
        return push(call, end);
    }
    call.out.count(0);
    Ok(())
}

pub(super) fn pop(CommandCall { db, args, out }: CommandCall<'_>, end: End) -> Done {
    if args.len() > 3 {
        return Err(wrong_arity(args));
    }

    let count = args
        .get(2)
        .map(|count| at_least(0, count, NOT_POSITIVE))
        .transpose()?;
    let exists = db.store.key(args[1]).is_some();
    let items = take(db, args[1], end, count.unwrap_or(1))?;

    match count {
        None => out.optional(items.first().map(Cell::payload)),
        Some(_) if exists => out.strings(items.iter().map(Cell::payload)),
        Some(_) => out.null_array(),
    }
    Ok(())
}

pub(super) fn pop_first_of(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, SIDES)?;
    match keys.iter().find(|name| db.store.key(name).is_some()) {
        Some(name) => {
            out.array(2);
            out.bulk(name);
            out.strings(take(db, name, end, count)?.iter().map(Cell::payload));
        }
        None => out.null_array(),
    }
    Ok(())
}

pub(super) fn move_item(call: CommandCall<'_>) -> Done {
    let from = End::parse(call.args[3], SIDES)?;
    let to = End::parse(call.args[4], SIDES)?;
    move_between(call, from, to)
}

pub(super) fn move_between(
    CommandCall { db, args, out }: CommandCall<'_>,
    from: End,
    to: End,
) -> Done {
    let mut source = db.open(args[1], Kind::List)?;
    let item = from
        .walk(db.content(&source).elements.iter())
        .next()
        .cloned();
    out.optional(item.as_ref().map(Cell::payload));
    let Some(item) = item else { return Ok(()) };
    // The push comes first, so that rotating a list of one item does not delete its key and time to live.
    push_one(db, &mut db.open(args[2], Kind::List)?, to, item.payload())?;
    db.remove(&mut source, item.name()).map(drop)
}

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let items = &db.read_ranked(args[1], Kind::List)?.elements;
    let item = if items.is_empty() {
        None
    } else {
        at_index(items, integer(args[2])?)
    };
    out.optional(item.map(Cell::payload));
    Ok(())
}

pub(super) fn set(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut list = db.open_ranked(args[1], Kind::List)?;
    let items = Some(&db.content(&list).elements)
        .filter(|items| !items.is_empty())
        .ok_or(NO_SUCH_KEY)?;
    let item = at_index(items, integer(args[2])?)
        .ok_or("ERR index out of range")?
        .clone();
    out.ok();
    db.put(&mut list, item.name(), args[3]).map(drop)
}

pub(super) fn range(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let first = integer(args[2])?;
    let last = integer(args[3])?;
    let items = &db.read_ranked(args[1], Kind::List)?.elements;
    let ranks = ranks(first, last, items.len());
    out.array(ranks.len());
    for item in items.range(ranks) {
        out.bulk(item.payload());
    }
    Ok(())
}

pub(super) fn trim(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let first = integer(args[2])?;
    let last = integer(args[3])?;
    let mut list = db.open_ranked(args[1], Kind::List)?;
    let items = &db.content(&list).elements;
    let kept = ranks(first, last, items.len());
    let removed: Vec<Cell> = items
        .range(0..kept.start)
        .chain(items.range(kept.end..items.len()))
        .cloned()
        .collect();

    out.ok();
    db.remove_all(&mut list, &removed)
}

pub(super) fn remove(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let count = negatable(args[2])?;
    let mut list = db.open(args[1], Kind::List)?;
    let items =
        if count < 0 { End::High } else { End::Low }.walk(db.content(&list).elements.iter());
    let limit = if count == 0 {
        usize::MAX
    } else {
        magnitude(count)
    };
    let removed: Vec<Cell> = items
        .filter(|item| has_value(db, item, args[3]))
        .take(limit)
        .cloned()
        .collect();

    out.count(removed.len());
    db.remove_all(&mut list, &removed)
}

pub(super) fn insert(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let side = End::parse(args[2], ["before", "after"])?;
    let mut list = db.open_ranked(args[1], Kind::List)?;
    let items = &db.content(&list).elements;
    let Some(pivot) = items.iter().position(|item| has_value(db, item, args[3])) else {
        out.integer(if items.is_empty() { 0 } else { -1 });
        return Ok(());
    };

    out.count(items.len() + 1);
    match pivot + usize::from(side == End::High) {
        0 => push_one(db, &mut list, End::Low, args[4]),
        rank if rank == items.len() => push_one(db, &mut list, End::High, args[4]),
        rank => insert_inside(db, &mut list, rank, args[4]),
    }
}

pub(super) fn find(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let mut rank = 1;
    let mut count = None;
    let mut examined = 0;
    for option in args[3..].chunks(2) {
        match option {
            [word, value] if is(word, "rank") => {
                rank = Some(negatable(value)?)
                    .filter(|it| *it != 0)
                    .ok_or(ZERO_RANK)?
            }
            [word, value] if is(word, "count") => {
                count = Some(at_least(0, value, "ERR COUNT can't be negative")?)
            }
            [word, value] if is(word, "maxlen") => {
                examined = at_least(0, value, "ERR MAXLEN can't be negative")?
            }
            _ => return Err(SYNTAX),
        }
    }

    let items = &db.read(args[1], Kind::List)?.elements;
    let from = if rank < 0 { End::High } else { End::Low };
    let or_all = |limit| {
        if limit == 0 { usize::MAX } else { limit }
    };
    let indexed = from
        .walk(0..items.len())
        .zip(from.walk(items.iter()))
        .take(or_all(examined));
    let matches = indexed
        .filter(|(_, item)| has_value(db, item, args[2]))
        .skip(magnitude(rank) - 1);

    let indexes: Vec<usize> = matches
        .take(or_all(count.unwrap_or(1)))
        .map(|(index, _)| index)
        .collect();
    match count {
        Some(_) => out.array(indexes.len()),
        None if indexes.is_empty() => out.null(),
        None => {}
    }

    for index in indexes {
        out.count(index);
    }
    Ok(())
}

const ZERO_RANK: &str = "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
     negative to start from the end of the list";

const NO_POSITION: &str = "ERR no item can be added here, because the list has reached an internal limit on \
    insertions at this place. Move its items to a new list";

/// Compares an item during a search, and counts that work.
fn has_value(db: &Database, item: &Cell, value: &[u8]) -> bool {
    db.work.add(1);
    db.work.add_bytes(item.payload().len().min(value.len()));
    item.payload() == value
}

fn at_index(items: &SortedCells, index: i64) -> Option<&Cell> {
    items.nth(if index < 0 {
        items.len().checked_sub(magnitude(index))?
    } else {
        magnitude(index)
    })
}

pub(super) fn take(
    db: &mut Database,
    name: &[u8],
    end: End,
    count: usize,
) -> Result<Vec<Cell>, Failure> {
    let mut list = db.open(name, Kind::List)?;
    let items: Vec<Cell> = end
        .walk(db.content(&list).elements.iter())
        .take(count)
        .cloned()
        .collect();
    db.remove_all(&mut list, &items).map(|()| items)
}

pub(super) fn push_one(
    db: &mut Database,
    list: &mut OpenCollection<'_>,
    end: End,
    value: &[u8],
) -> Done {
    let items = &db.content(list).elements;
    let position = match end {
        End::Low => items
            .first()
            .map(|first| first.position.checked_sub(STRIDE)),
        End::High => items.last().map(|last| last.position.checked_add(STRIDE)),
    };

    db.put(
        list,
        item_name(position.unwrap_or(Some(1 << 63)).ok_or(NO_POSITION)?).as_bytes(),
        value,
    )
    .map(drop)
}

/// Inserts an item at `rank`, between two others. If no position is free there, the nearest items are spread out.
fn insert_inside(
    db: &mut Database,
    list: &mut OpenCollection<'_>,
    rank: usize,
    value: &[u8],
) -> Done {
    let items = &db.content(list).elements;
    let position = |rank| items.nth(rank).map_or(0, |item| item.position);
    let mut radius = 0;

    // Finds the items to move, the position below them, and their new distance.
    let (moved, base, stride) = loop {
        let moved = rank - radius.min(rank - 1)..items.len().min(rank + radius);
        let base = position(moved.start - 1);
        let gaps = moved.len() as u64 + 2;
        let limit = items
            .nth(moved.end)
            .map_or(base.saturating_add(gaps * STRIDE), |item| item.position);
        let stride = (limit - base) / gaps;
        if stride >= if radius == 0 { 1 } else { SPREAD_STRIDE_MIN } {
            break (moved, base, stride);
        }

        radius = Some(radius * 2 + 1)
            .filter(|radius| *radius <= items.len() * 2)
            .ok_or(NO_POSITION)?;
    };
    let old: Vec<Cell> = items.range(moved.clone()).cloned().collect();

    old.iter()
        .try_for_each(|item| db.remove(list, item.name()).map(drop))?;
    let (before, after) = old.split_at(rank - moved.start);
    let values = before
        .iter()
        .map(Cell::payload)
        .chain([value])
        .chain(after.iter().map(Cell::payload));

    (1..).zip(values).try_for_each(|(nth, value)| {
        db.put(list, item_name(base + nth * stride).as_bytes(), value)
            .map(drop)
    })
}
