//! The commands for single members of sorted sets, and for the members at either end.

use super::arguments::{End, MultiPop, NOT_POSITIVE, SYNTAX, at_least, is, wrong_arity};
use super::elements::Layout;
use super::numbers::{NOT_FLOAT, format_score, parse_float};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind, score_position};
use crate::redis::database::{Database, Failure};
use alloc::vec::Vec;
use raftline_proto::resp::reply::ReplyWriter;

/// Implements `ZADD`, and `ZINCRBY` if `always_increments` is set.
pub(super) fn add(CommandCall { db, args, out }: CommandCall<'_>, always_increments: bool) -> Done {
    const OPTIONS: [&str; 6] = ["nx", "xx", "gt", "lt", "ch", "incr"];

    let option_count = args[2..]
        .iter()
        .take_while(|word| OPTIONS.iter().any(|option| is(word, option)))
        .count();
    let (options, rest) = args[2..].split_at(option_count);
    let [nx, xx, gt, lt, counts_changed, incr] =
        OPTIONS.map(|option| options.iter().any(|word| is(word, option)));

    let (pairs @ [_, ..], []) = rest.as_chunks::<2>() else {
        return Err(SYNTAX);
    };

    let increments = incr || always_increments;
    if nx && xx {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    } else if (nx && (gt || lt)) || (gt && lt) {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    } else if increments && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }

    let scores: Vec<f64> = pairs
        .iter()
        .map(|[score, _]| parse_float(score))
        .collect::<Option<_>>()
        .ok_or(NOT_FLOAT)?;
    let mut set = db.open(args[1], Kind::SortedSet)?;
    let mut counted = 0;
    let mut result = None;

    for ([_, member], score) in pairs.iter().zip(scores) {
        let old = db.content(&set).get(member).map(Cell::score);
        if (nx && old.is_some()) || (xx && old.is_none()) {
            continue;
        }

        let score = old.filter(|_| increments).map_or(score, |old| old + score);
        if score.is_nan() {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        if old.is_some_and(|old| (gt && score <= old) || (lt && score >= old)) {
            continue;
        }

        let text = result.insert(format_score(score));
        if old != Some(score) {
            counted += usize::from(db.put(&mut set, member, text.as_bytes())? || counts_changed);
        }
    }

    if increments {
        write_score(out, result.as_ref().map(|text| text.as_bytes()))
    } else {
        out.count(counted)
    }
    Ok(())
}

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    write_score(
        out,
        db.read(args[1], Kind::SortedSet)?
            .get(args[2])
            .map(Cell::payload),
    );
    Ok(())
}

pub(super) fn get_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let set = db.read(args[1], Kind::SortedSet)?;
    out.array(args.len() - 2);
    for member in args[2..].iter() {
        write_score(out, set.get(member).map(Cell::payload));
    }
    Ok(())
}

pub(super) fn rank(CommandCall { db, args, out }: CommandCall<'_>, from: End) -> Done {
    let has_score = match args[3..] {
        [] => false,
        [option] => is(option, "withscore").then_some(true).ok_or(SYNTAX)?,
        _ => return Err(wrong_arity(args)),
    };
    let set = db.read_ranked(args[1], Kind::SortedSet)?;
    let Some(member) = set.get(args[2]) else {
        if has_score {
            out.null_array()
        } else {
            out.null()
        }
        return Ok(());
    };

    let place = (score_position(member.score()), member.name());
    let rank = set
        .by_score
        .rank(|other| (other.position, other.name()) < place);
    if has_score {
        out.array(2);
    }

    out.count(if from == End::Low {
        rank
    } else {
        set.len() - 1 - rank
    });

    if has_score {
        out.double(member.payload());
    }
    Ok(())
}

pub(super) fn pop(CommandCall { db, args, out }: CommandCall<'_>, end: End) -> Done {
    if args.len() > 3 {
        return Err(SYNTAX);
    }

    let count = args
        .get(2)
        .map(|count| at_least(0, count, NOT_POSITIVE))
        .transpose()?;
    let members = take(db, args[1], end, count.unwrap_or(1))?;
    let layout = if count.is_some() {
        Layout::of_option(true, out)
    } else {
        Layout::Flat
    };

    layout.write(out, Kind::SortedSet, members.len(), members.iter());
    Ok(())
}

pub(super) fn pop_first_of(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, ["min", "max"])?;
    let Some(name) = keys.iter().find(|name| db.store.key(name).is_some()) else {
        out.null_array();
        return Ok(());
    };
    let members = take(db, name, end, count)?;
    out.array(2);
    out.bulk(name);
    Layout::Nested.write(out, Kind::SortedSet, members.len(), members.iter());
    Ok(())
}

/// Replaces a key by a sorted set with these members, or deletes it if there are none.
pub(super) fn store(CommandCall { db, args, out }: CommandCall<'_>, members: &[Cell]) -> Done {
    out.count(members.len());
    db.store_members(args[1], Kind::SortedSet, members)
}

pub(super) fn take(
    db: &mut Database,
    name: &[u8],
    end: End,
    count: usize,
) -> Result<Vec<Cell>, Failure> {
    let mut set = db.open(name, Kind::SortedSet)?;
    let members: Vec<Cell> = end
        .walk(db.content(&set).by_score.iter())
        .take(count)
        .cloned()
        .collect();
    db.remove_all(&mut set, &members).map(|()| members)
}

fn write_score(out: &mut ReplyWriter, score: Option<&[u8]>) {
    match score {
        Some(score) => out.double(score),
        None => out.null(),
    }
}
