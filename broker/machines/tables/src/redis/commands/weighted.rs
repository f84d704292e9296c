//! The union, intersection and difference of sorted sets. A plain set counts as one whose scores are all 1.

use super::arguments::{SYNTAX, command_name, integer, is, magnitude};
use super::elements::Layout;
use super::numbers::{format_score, parse_float};
use super::set_algebra::{SetOperation, intersection};
use super::sets::parse_limit;
use super::{CommandCall, Done, scores};
use crate::redis::cell::{Cell, Kind, score_position};
use crate::redis::database::{Database, Failure};
use crate::redis::store::Collection;
use crate::tables::limits::{CHANGE_BYTES_MAX, WORK_UNIT_BYTES};
use crate::tables::work::{WorkMeter, sort_units};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_collections::Order;

pub(super) fn combine(
    CommandCall { db, args, out }: CommandCall<'_>,
    operation: SetOperation,
) -> Done {
    let (mut members, has_scores) = evaluate(read_inputs(db, args, 1)?, operation, &db.work)?;
    let units: usize = members
        .iter()
        .map(|(_, member)| 1 + member.name().len() / WORK_UNIT_BYTES)
        .sum();
    db.work.spend(units * sort_units(members.len()))?;
    members.sort_unstable_by_key(|&(score, member)| (score_position(score), member.name()));

    let cells = members
        .iter()
        .map(|member| with_score(*member, format_signed));
    Layout::of_option(has_scores, out).write(out, Kind::SortedSet, members.len(), cells);
    Ok(())
}

pub(super) fn store(call: CommandCall<'_>, operation: SetOperation) -> Done {
    let (members, false) = evaluate(
        read_inputs(call.db, call.args, 2)?,
        operation,
        &call.db.work,
    )?
    else {
        return Err(SYNTAX);
    };

    let target = call.db.read(call.args[1], Kind::SortedSet).ok();
    let mut cells = Vec::new();
    let mut bytes = 0;
    for member in members {
        let cell = with_score(member, format_score);

        // A member that the destination keeps takes no new memory, and need not be logged.
        if let Some(stored) = target.and_then(|target| target.get(cell.name()))
            && stored.payload() == cell.payload()
        {
            cells.push(stored.at(cell.position));
            continue;
        }

        bytes += cell.cost();
        if bytes > CHANGE_BYTES_MAX {
            return Err(Failure::ChangeTooLarge);
        }
        cells.push(cell);
    }

    cells.order_by(|left, right| (left.position, left.name()).cmp(&(right.position, right.name())));
    scores::store(call, &cells)
}

pub(super) fn count_intersection(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (sets, options) = read_inputs(db, args, 1)?;
    out.count(intersection(
        &sets,
        parse_limit(options)?,
        &db.work,
        |_| {},
    )?);
    Ok(())
}

/// A member's score in the result, and its cell in one of the inputs.
type ScoredMember<'a> = (f64, &'a Cell);

fn with_score((score, member): ScoredMember<'_>, format: fn(f64) -> String) -> Cell {
    Cell::new(
        score_position(score),
        member.name(),
        [format(score).as_bytes(), &[]],
    )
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

    Ok((names.iter().map(read).collect::<Result<_, _>>()?, options))
}

/// Returns the members of the result, and whether `WITHSCORES` was given.
fn evaluate<'a>(
    (sets, mut options): InputSets<'a>,
    operation: SetOperation,
    work: &WorkMeter,
) -> Result<(Vec<ScoredMember<'a>>, bool), Failure> {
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

    let zero_if_nan = |score: f64| if score.is_nan() { 0.0 } else { score };
    let mut members = Vec::new();
    operation.visit(&sets, work, |occurrences| {
        work.add(occurrences.len());
        let terms = occurrences.iter().map(|(set, cell)| {
            let score = if cell.payload().is_empty() {
                1.0
            } else {
                cell.score()
            };
            let term = weights[*set] * score;

            // As in Redis, an intersection corrects only its first term.
            let is_corrected = operation != SetOperation::Intersection || *set == occurrences[0].0;
            if is_corrected {
                zero_if_nan(term)
            } else {
                term
            }
        });

        let score = terms.reduce(|total, term| zero_if_nan(aggregate(total, term)));
        members.push((score.unwrap_or(0.0), occurrences[0].1));
    })?;

    Ok((members, has_scores))
}
