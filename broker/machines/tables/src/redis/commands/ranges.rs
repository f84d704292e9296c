//! The commands for ranges of sorted sets. Every kind of range is first converted to ranks.

use super::arguments::{End, SYNTAX, integer, is, magnitude, ranks};
use super::elements::Layout;
use super::numbers::parse_float;
use super::{CommandCall, Done, scores};
use crate::redis::cell::{Cell, Kind, score_position};
use crate::redis::database::Failure;
use crate::redis::sorted_cells::SortedCells;
use alloc::vec::Vec;
use core::ops::Range;

/// The meaning of a range's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

pub(super) fn count(CommandCall { db, args, out }: CommandCall<'_>, by: By) -> Done {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    out.count(
        bounds
            .ranks(
                &db.read_ranked(args[1], Kind::SortedSet)?.by_score,
                End::Low,
            )
            .len(),
    );
    Ok(())
}

pub(super) fn remove(CommandCall { db, args, out }: CommandCall<'_>, by: By) -> Done {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    let mut set = db.open_ranked(args[1], Kind::SortedSet)?;
    let all = &db.content(&set).by_score;
    let members: Vec<Cell> = all.range(bounds.ranks(all, End::Low)).cloned().collect();
    out.count(members.len());
    db.remove_all(&mut set, &members)
}

/// Implements `ZRANGE`, and the older commands whose name fixes the kind of bounds and the direction.
pub(super) fn read(
    CommandCall { db, args, out }: CommandCall<'_>,
    fixed: Option<(By, End)>,
) -> Done {
    let query = RangeQuery::parse(&args[2..], fixed)?;
    let all = &db.read_ranked(args[1], Kind::SortedSet)?.by_score;
    let ranks = query.ranks(all);
    Layout::of_option(query.has_scores, out).write(
        out,
        Kind::SortedSet,
        ranks.len(),
        query.from.walk(all.range(ranks)),
    );
    Ok(())
}

pub(super) fn store(call: CommandCall<'_>) -> Done {
    let query = Some(RangeQuery::parse(&call.args[3..], None)?)
        .filter(|query| !query.has_scores)
        .ok_or(SYNTAX)?;
    let all = &call.db.read_ranked(call.args[2], Kind::SortedSet)?.by_score;
    let members: Vec<Cell> = all.range(query.ranks(all)).cloned().collect();
    scores::store(call, &members)
}

struct RangeQuery<'a> {
    bounds: Bounds<'a>,
    from: End,
    /// The members to skip, and the number to return. A negative number means all.
    limit: (i64, i64),
    has_scores: bool,
}

impl<'a> RangeQuery<'a> {
    /// Parses two bounds and the options after them.
    fn parse(arguments: &[&'a [u8]], fixed: Option<(By, End)>) -> Result<Self, Failure> {
        let (mut by, mut from) = fixed.unzip();
        let mut limit = (0, -1);
        let mut has_scores = false;
        let mut options = &arguments[2..];

        while let [word, rest @ ..] = options {
            options = rest;
            match rest {
                _ if is(word, "withscores") => has_scores = true,
                [offset, count, rest @ ..] if is(word, "limit") => {
                    limit = (integer(offset)?, integer(count)?);
                    options = rest;
                }
                _ if from.is_none() && is(word, "rev") => from = Some(End::High),
                _ if by.is_none() && is(word, "byscore") => by = Some(By::Score),
                _ if by.is_none() && is(word, "bylex") => by = Some(By::Name),
                _ => return Err(SYNTAX),
            }
        }

        let by = by.unwrap_or(By::Rank);
        let from = from.unwrap_or(End::Low);
        let bounds = match (by, from) {
            (By::Rank, _) if limit.1 != -1 => {
                return Err(
                    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                        .into(),
                );
            }
            (By::Name, _) if has_scores => {
                return Err(
                    "ERR syntax error, WITHSCORES not supported in combination with BYLEX".into(),
                );
            }
            (By::Rank, _) | (_, End::Low) => Bounds::parse(by, arguments[0], arguments[1])?,
            (_, End::High) => Bounds::parse(by, arguments[1], arguments[0])?,
        };

        Ok(Self {
            bounds,
            from,
            limit: if by == By::Rank { (0, -1) } else { limit },
            has_scores,
        })
    }

    fn ranks(&self, all: &SortedCells) -> Range<usize> {
        let within = self.bounds.ranks(all, self.from);
        let at_most = |number: i64, max: usize| {
            if number < 0 {
                max
            } else {
                magnitude(number).min(max)
            }
        };
        let skipped = at_most(self.limit.0, within.len());
        let count = at_most(self.limit.1, within.len() - skipped);
        let start = if self.from == End::Low {
            within.start + skipped
        } else {
            within.end - skipped - count
        };

        start..start + count
    }
}

enum Bounds<'a> {
    Ranks(i64, i64),
    Values(Bound<'a>, Bound<'a>),
}

/// A bound by value. The flag is true if the value itself is outside the range.
enum Bound<'a> {
    Score(u64, bool),
    Name(&'a [u8], bool),
    Extreme(End),
}

impl<'a> Bounds<'a> {
    fn parse(by: By, low: &'a [u8], high: &'a [u8]) -> Result<Self, Failure> {
        let score = |text: &[u8]| {
            let (number, is_open) = text
                .strip_prefix(b"(")
                .map_or((text, false), |number| (number, true));
            let score = parse_float(number).ok_or("ERR min or max is not a float")?;
            Ok::<_, Failure>(Bound::Score(score_position(score), is_open))
        };

        let name = |text: &'a [u8]| match text {
            b"-" => Ok(Bound::Extreme(End::Low)),
            b"+" => Ok(Bound::Extreme(End::High)),
            [mark @ (b'(' | b'['), name @ ..] => Ok(Bound::Name(name, *mark == b'(')),
            _ => Err("ERR min or max not valid string range item"),
        };

        Ok(match by {
            By::Rank => Self::Ranks(integer(low)?, integer(high)?),
            By::Score => Self::Values(score(low)?, score(high)?),
            By::Name => Self::Values(name(low)?, name(high)?),
        })
    }

    /// Returns the ascending ranks of the members in the range. Bounds by rank count from the end `from`.
    fn ranks(&self, all: &SortedCells, from: End) -> Range<usize> {
        match self {
            Self::Ranks(first, last) => {
                let counted = ranks(*first, *last, all.len());
                if from == End::Low {
                    counted
                } else {
                    all.len() - counted.end..all.len() - counted.start
                }
            }
            Self::Values(low, high) => {
                let start = low.rank(all, End::Low);
                start..high.rank(all, End::High).max(start)
            }
        }
    }
}

impl Bound<'_> {
    /// Returns the number of members below this bound, if it is the range's `end`.
    fn rank(&self, all: &SortedCells, end: End) -> usize {
        let is_below = |order: core::cmp::Ordering, is_open: bool| {
            order.is_lt() || (order.is_eq() && is_open == (end == End::Low))
        };
        all.rank(|member| match self {
            Self::Score(position, is_open) => is_below(member.position.cmp(position), *is_open),
            Self::Name(name, is_open) => is_below(member.name().cmp(name), *is_open),
            Self::Extreme(extreme) => *extreme == End::High,
        })
    }
}
