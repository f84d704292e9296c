//! The union, intersection and difference of sorted sets. A plain set counts as one whose scores are all 1.

use super::arguments::{SYNTAX, command_name, integer, is, magnitude};
use super::elements::Layout;
use super::numbers::{format_score, parse_float};
use super::sets::{SetOperation, checked_inputs, parse_limit};
use super::{CommandCall, Done, scores};
use crate::redis::cell::{Cell, Kind, score_position};
use crate::redis::database::{Database, Failure};
use crate::redis::store::Collection;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

pub(super) fn combine(
    CommandCall { db, args, out }: CommandCall<'_>,
    operation: SetOperation,
) -> Done {
    let (members, has_scores) = evaluate(read_inputs(db, args, 1)?, operation, format_signed)?;
    Layout::of_option(has_scores, out).write(out, Kind::SortedSet, members.len(), members.iter());
    Ok(())
}

pub(super) fn store(call: CommandCall<'_>, operation: SetOperation) -> Done {
    let (members, false) = evaluate(read_inputs(call.db, call.args, 2)?, operation, format_score)?
    else {
        return Err(SYNTAX);
    };
    scores::store(call, &members)
}

pub(super) fn count_intersection(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (sets, options) = read_inputs(db, args, 1)?;
    out.count(parse_limit(options)?.min(SetOperation::Intersection.members(&sets).len()));
    Ok(())
}

/// Formats a score that is returned without being stored. Redis keeps the sign of such a zero.
fn format_signed(score: f64) -> String {
    if score == 0.0 && score.is_sign_negative() {
        "-0".into()
    } else {
        format_score(score)
    }
}

/// The input sets of a command, and the options after their keys.
type InputSets<'a> = (Vec<&'a Collection>, &'a [&'a [u8]]);

/// Reads the sets whose number is the argument at `count_at`.
fn read_inputs<'a>(
    db: &'a Database,
    args: &'a [&'a [u8]],
    count_at: usize,
) -> Result<InputSets<'a>, Failure> {
    let count = integer(args[count_at])?;
    if count < 1 {
        return Err(format!(
            "ERR at least 1 input key is needed for '{}' command",
            command_name(args)
        )
        .into());
    }

    let (names, options) = args[count_at + 1..]
        .split_at_checked(magnitude(count))
        .ok_or(SYNTAX)?;
    let read = |name: &&[u8]| {
        db.read(name, Kind::SortedSet)
            .or_else(|_| db.read(name, Kind::Set))
    };

    Ok((
        checked_inputs(names.iter().map(read).collect::<Result<_, _>>()?)?,
        options,
    ))
}

/// Returns the members of the result in order, and whether `WITHSCORES` was given.
fn evaluate(
    (sets, mut options): InputSets<'_>,
    operation: SetOperation,
    format: fn(f64) -> String,
) -> Result<(Vec<Cell>, bool), Failure> {
    let sum: fn(f64, f64) -> f64 = |left, right| left + right;
    let mut weights = vec![1.0; sets.len()];
    let mut aggregate = sum;
    let mut has_scores = false;
    let is_weighted = operation != SetOperation::Difference;

    while let [word, rest @ ..] = options {
        options = rest;
        if is(word, "withscores") {
            has_scores = true;
        } else if is_weighted && is(word, "weights") && rest.len() >= sets.len() {
            let parsed = rest[..sets.len()]
                .iter()
                .map(|weight| parse_float(weight))
                .collect::<Option<_>>();
            weights = parsed.ok_or("ERR weight value is not a float")?;
            options = &rest[sets.len()..];
        } else {
            let (name, rest) = rest
                .split_first()
                .filter(|_| is_weighted && is(word, "aggregate"))
                .ok_or(SYNTAX)?;
            let min = |first: f64, next: f64| if next < first { next } else { first };
            let max = |first: f64, next: f64| if next > first { next } else { first };
            let known = [("sum", sum), ("min", min), ("max", max)];

            aggregate = known
                .into_iter()
                .find(|(it, _)| is(name, it))
                .ok_or(SYNTAX)?
                .1;
            options = rest;
        }
    }

    // Redis adds the scores from the smallest set to the largest, and the order matters for infinities.
    let mut inputs: Vec<_> = sets.iter().zip(weights).collect();
    inputs.sort_by_key(|(set, _)| set.len());

    let zero_if_nan = |score: f64| if score.is_nan() { 0.0 } else { score };
    let scored = |member: &Cell| {
        let terms = inputs.iter().filter_map(|(set, weight)| {
            let cell = set.elements.get(member.position, member.name())?;
            Some(zero_if_nan(
                weight
                    * if cell.payload().is_empty() {
                        1.0
                    } else {
                        cell.score()
                    },
            ))
        });

        let score = terms
            .reduce(|total, term| zero_if_nan(aggregate(total, term)))
            .unwrap_or(0.0);
        Cell::new(
            score_position(score),
            member.name(),
            [format(score).as_bytes(), &[]],
        )
    };
    let mut members: Vec<Cell> = operation.members(&sets).into_iter().map(scored).collect();

    members.sort_unstable_by(|left, right| {
        (left.position, left.name()).cmp(&(right.position, right.name()))
    });
    Ok((members, has_scores))
}
