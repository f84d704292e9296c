//! `SORT` and `SORT_RO`.

use crate::redis::cell::{Cell, CollectionId, Kind};
use crate::redis::commands::arguments::{End, SYNTAX, integer, is, magnitude};
use crate::redis::commands::lists::push_one;
use crate::redis::commands::numbers::parse_float;
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::{Database, Failure, WRONG_TYPE};
use crate::tables::limits::{CHANGE_BYTES_MAX, ENTRY_OVERHEAD_BYTES};
use crate::tables::work::sort_units;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_collections::Order;

pub(super) fn find_keys(args: &[&[u8]]) -> [Range<usize>; 2] {
    let destination = SortOptions::parse(args)
        .ok()
        .and_then(|options| options.destination);
    [1..2, destination.map_or(0..0, |index| index..index + 1)]
}

pub(super) fn sort(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let options = SortOptions::parse(args)?;
    if db.is_sharded && options.weights.is_some() {
        return Err("ERR BY option of SORT denied in Cluster mode.".into());
    }
    if db.is_sharded && options.outputs.iter().any(|pattern| !is(pattern, "#")) {
        return Err("ERR GET option of SORT denied in Cluster mode.".into());
    }

    let items = ordered_items(db, args[1], &options)?;
    let count = items.len() * options.outputs.len();
    db.work.check(count)?;

    let mut stored = Vec::new();
    if options.destination.is_some() {
        out.count(count);
    } else {
        out.array(count);
    }
    for item in &items {
        for pattern in &options.outputs {
            let value = look_up(db, pattern, item)?;
            if options.destination.is_none() {
                out.optional(value.as_ref().map(Text::bytes));
            } else if stored.len() as u64 > CHANGE_BYTES_MAX / ENTRY_OVERHEAD_BYTES {
                return Err(Failure::ChangeTooLarge);
            } else {
                stored.push(value);
            }
        }
    }

    // A pattern can name the destination, so it changes only after the last lookup.
    if let Some(index) = options.destination {
        let mut list = db.replace(args[index], Kind::List)?;
        for value in &stored {
            push_one(
                db,
                &mut list,
                End::High,
                value.as_ref().map(Text::bytes).unwrap_or_default(),
            )?;
        }
    }
    Ok(())
}

#[derive(Default)]
struct SortOptions<'a> {
    /// The pattern of `BY`.
    weights: Option<&'a [u8]>,
    keeps_order: bool,
    /// The patterns of `GET`. There is at least one.
    outputs: Vec<&'a [u8]>,
    offset: usize,
    count: Option<usize>,
    is_descending: bool,
    is_alphabetic: bool,
    /// The index of the argument after `STORE`.
    destination: Option<usize>,
}

/// A string in a cell, which is shared with the store instead of copied.
#[derive(Clone)]
struct Text {
    cell: Cell,
    part: TextPart,
}

type TextPart = fn(&Cell) -> &[u8];

/// An item with the keys by which it is sorted.
struct WeightedItem {
    score: f64,
    label: Option<Text>,
    item: Text,
}

impl<'a> SortOptions<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut index: usize = 2;
        while let Some(word) = args.get(index) {
            index += match (&word.to_ascii_lowercase()[..], &args[index + 1..]) {
                (b"asc" | b"desc", _) => {
                    options.is_descending = is(word, "desc");
                    1
                }
                (b"alpha", _) => {
                    options.is_alphabetic = true;
                    1
                }
                (b"limit", [offset, count, ..]) => {
                    options.offset = magnitude(integer(offset)?.max(0));
                    options.count = usize::try_from(integer(count)?).ok();
                    3
                }
                (b"by", [pattern, ..]) => {
                    options.weights = pattern.contains(&b'*').then_some(*pattern);
                    options.keeps_order |= options.weights.is_none();
                    2
                }
                (b"get", [pattern, ..]) => {
                    options.outputs.push(*pattern);
                    2
                }
                (b"store", [_, ..]) if is(args[0], "sort") => {
                    options.destination = Some(index + 1);
                    2
                }
                _ => return Err(SYNTAX),
            };
        }

        if options.outputs.is_empty() {
            options.outputs.push(b"#");
        }
        Ok(options)
    }

    /// Applies `LIMIT`.
    fn window(&self, items: impl Iterator<Item = Text>) -> Vec<Text> {
        items
            .skip(self.offset)
            .take(self.count.unwrap_or(usize::MAX))
            .collect()
    }
}

impl Text {
    fn new(cell: &Cell, part: TextPart) -> Self {
        Self {
            cell: cell.clone(),
            part,
        }
    }

    fn bytes(&self) -> &[u8] {
        (self.part)(&self.cell)
    }
}

impl WeightedItem {
    fn label(&self) -> Option<&[u8]> {
        self.label.as_ref().map(Text::bytes)
    }
}

/// Returns the requested part of a collection's items, in the requested order.
fn ordered_items(
    db: &mut Database,
    key: &[u8],
    options: &SortOptions<'_>,
) -> Result<Vec<Text>, Failure> {
    let Some(info) = db.store.key(key).map(Cell::info) else {
        return Ok(Vec::new());
    };
    let kind = info
        .collection
        .and_then(CollectionId::kind)
        .ok_or(WRONG_TYPE)?;
    let collection = db.store.collection(info.collection);
    let (cells, part) = match kind {
        Kind::List => (&collection.elements, Cell::payload as TextPart),
        Kind::Set => (&collection.elements, Cell::name as TextPart),
        Kind::SortedSet => (&collection.by_score, Cell::name as TextPart),
        Kind::Hash | Kind::Stream => return Err(WRONG_TYPE),
    };

    // A set has no order to keep, so it is sorted anyway.
    if options.keeps_order && kind != Kind::Set {
        let start = if options.is_descending {
            End::High
        } else {
            End::Low
        };
        let items = options.window(start.walk(cells.iter()).map(|cell| Text::new(cell, part)));
        db.work
            .spend(options.offset.min(cells.len()) + items.len())?;
        return Ok(items);
    }

    let units = sort_units(cells.len());
    db.work.spend(cells.len() * units)?;
    let mut items: Vec<_> = cells
        .iter()
        .map(|cell| WeightedItem {
            score: 0.0,
            label: None,
            item: Text::new(cell, part),
        })
        .collect();

    // Redis keeps a set of integers in ascending order, and ignores `DESC` for it. For `STORE`, it sorts by name.
    let number = |entry: &WeightedItem| integer(entry.item.bytes()).ok();
    if options.keeps_order
        && options.destination.is_none()
        && items.iter().all(|entry| number(entry).is_some())
    {
        items.sort_by_cached_key(number);
        return Ok(options.window(items.into_iter().map(|entry| entry.item)));
    }

    let pattern = options
        .weights
        .filter(|_| !options.keeps_order)
        .unwrap_or(b"#");
    for entry in &mut items {
        let weight = look_up(db, pattern, &entry.item)?;
        let bytes = weight.as_ref().map(Text::bytes).unwrap_or_default();
        db.work
            .add_bytes((bytes.len() + entry.item.bytes().len()) * units);

        if options.is_alphabetic || options.keeps_order {
            entry.label = weight;
        } else {
            if weight.is_some() {
                // The addition makes both zeros equal.
                entry.score = parse_float(bytes.trim_ascii_start()).ok_or(NOT_A_SCORE)? + 0.0;
            }
            entry.label = Some(entry.item.clone());
        }
    }
    db.work.check(0)?;

    items.order_by(|left, right| {
        let order = left
            .score
            .total_cmp(&right.score)
            .then_with(|| left.label().cmp(&right.label()));
        if options.is_descending {
            order.reverse()
        } else {
            order
        }
    });
    Ok(options.window(items.into_iter().map(|entry| entry.item)))
}

/// Returns the value that a pattern names: the item for `#`, a string for `a*b`, or a hash's field for `a*b->field`.
fn look_up(db: &mut Database, pattern: &[u8], item: &Text) -> Result<Option<Text>, Failure> {
    db.work.spend(1 + pattern.len() / 16)?;
    if pattern == b"#" {
        return Ok(Some(item.clone()));
    }
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok(None);
    };

    let rest = &pattern[star + 1..];
    let arrow = rest.windows(3).position(|window| window.starts_with(b"->"));
    let name = [
        &pattern[..star],
        item.bytes(),
        &rest[..arrow.unwrap_or(rest.len())],
    ]
    .concat();
    db.work.spend(LOOKUP_UNITS + name.len() / 4)?;
    db.expire_if_due(&name)?;

    Ok(match arrow {
        Some(arrow) => db
            .read(&name, Kind::Hash)
            .ok()
            .and_then(|hash| hash.get(&rest[arrow + 2..]))
            .map(|field| Text::new(field, Cell::payload)),
        None => db
            .string_key(&name)
            .ok()
            .flatten()
            .map(|key| Text::new(key, Cell::value)),
    })
}

/// The work of finding a key with a short name.
const LOOKUP_UNITS: usize = 8;

const NOT_A_SCORE: Failure =
    Failure::fixed("ERR One or more scores can't be converted into double");
