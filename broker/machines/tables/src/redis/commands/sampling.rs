//! The commands that choose random elements. `SPOP` logs the members that it took.

use super::arguments::{NOT_POSITIVE, SYNTAX, at_least, is, magnitude, negatable};
use super::elements::Layout;
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::Database;
use crate::redis::limits::SAMPLES_MAX;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Implements `SRANDMEMBER`, `HRANDFIELD` and `ZRANDMEMBER`. A negative count allows repetitions.
pub(super) fn sample(CommandCall { db, args, out }: CommandCall<'_>, kind: Kind) -> Done {
    let count = args.get(2).map(|count| negatable(count)).transpose()?;
    let has_payloads = match (kind, args.get(3..).unwrap_or_default()) {
        (_, []) => false,
        (Kind::Hash, [option]) if is(option, "withvalues") => true,
        (Kind::SortedSet, [option]) if is(option, "withscores") => true,
        _ => return Err(SYNTAX),
    };

    if count.is_some_and(|count| count < 0 && count.unsigned_abs() > SAMPLES_MAX) {
        return Err(
            "ERR value is out of range: a negative count can request at most 1,000,000 elements"
                .into(),
        );
    }

    let len = db.read_ranked(args[1], kind)?.len();
    let ranks = match count.unwrap_or(1) {
        count if count < 0 && len > 0 => (count..0).map(|_| db.random_below(len)).collect(),
        count => distinct_ranks(db, len, magnitude(count)),
    };
    db.work.add(ranks.len() * 4);
    let cells = db.read(args[1], kind)?.elements.pick(ranks.into_iter());

    match count {
        None => out.optional(cells.first().map(|cell| cell.name())),
        Some(_) => {
            Layout::of_option(has_payloads, out).write(out, kind, cells.len(), cells.into_iter())
        }
    }

    Ok(())
}

pub(super) fn pop(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    if args.len() > 3 {
        return Err(SYNTAX);
    }

    let count = args
        .get(2)
        .map(|count| at_least(0, count, NOT_POSITIVE))
        .transpose()?;
    let mut set = db.open_ranked(args[1], Kind::Set)?;
    let ranks = distinct_ranks(db, db.content(&set).len(), count.unwrap_or(1));
    let members: Vec<Cell> = db
        .content(&set)
        .elements
        .pick(ranks.into_iter())
        .into_iter()
        .cloned()
        .collect();

    if count.is_some() {
        out.set(members.len());
        for member in members.iter() {
            out.bulk(member.name());
        }
    } else {
        out.optional(members.first().map(Cell::name));
    }

    db.remove_all(&mut set, &members)
}

/// Draws up to `count` different numbers below `len`, with Floyd's algorithm.
fn distinct_ranks(db: &mut Database, len: usize, count: usize) -> Vec<usize> {
    let mut drawn = BTreeSet::new();
    for last in len.saturating_sub(count)..len {
        if !drawn.insert(db.random_below(last + 1)) {
            drawn.insert(last);
        }
    }
    drawn.into_iter().collect()
}
