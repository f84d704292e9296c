//! The commands that add to a number in a string or in a hash's field. The log gets the result, not the increment.

use super::arguments::integer;
use super::numbers::{NOT_FLOAT, add_decimals, parse_float};
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, Kind};
use crate::redis::database::{Database, Failure};
use alloc::string::ToString;
use raftline_proto::resp::parse_integer;

/// Adds `increment`, or the command's argument if that is `None`.
pub(super) fn add(CommandCall { db, args, out }: CommandCall<'_>, increment: Option<i64>) -> Done {
    let increment = increment.map_or_else(|| integer(args[2]), Ok)?;
    let sum = checked_sum(db.string(args[1])?.map_or(Ok(0), integer)?, increment)?;
    out.integer(sum);
    db.update_string(args[1], sum.to_string().as_bytes())
}

pub(super) fn subtract(call: CommandCall<'_>) -> Done {
    let increment = integer(call.args[2])?
        .checked_neg()
        .ok_or("ERR decrement would overflow")?;
    add(call, Some(increment))
}

pub(super) fn add_float(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let term = |text| {
        parse_stored(db, text)
            .map(|number| (text, number))
            .ok_or(NOT_FLOAT)
    };
    let sum = add_decimals([term(db.string(args[1])?.unwrap_or(b"0"))?, term(args[2])?])
        .ok_or(NOT_FINITE)?;
    out.bulk(&sum);
    db.update_string(args[1], sum.as_bytes())
}

pub(super) fn add_to_field(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let increment = integer(args[3])?;
    let mut hash = db.open(args[1], Kind::Hash)?;
    let old = db
        .content(&hash)
        .get(args[2])
        .map_or(Some(0), |field| parse_integer(field.payload()));
    let sum = checked_sum(old.ok_or("ERR hash value is not an integer")?, increment)?;
    out.integer(sum);
    db.put(&mut hash, args[2], sum.to_string().as_bytes())
        .map(drop)
}

pub(super) fn add_float_to_field(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let increment = parse_float(args[3]).ok_or(NOT_FLOAT)?;
    if increment.is_infinite() {
        return Err("ERR value is NaN or Infinity".into());
    }

    let mut hash = db.open(args[1], Kind::Hash)?;
    let old = db
        .content(&hash)
        .get(args[2])
        .map_or(&b"0"[..], Cell::payload);
    let old = (
        old,
        parse_stored(db, old).ok_or("ERR hash value is not a float")?,
    );
    let sum = add_decimals([old, (args[3], increment)]).ok_or(NOT_FINITE)?;

    out.bulk(&sum);
    db.put(&mut hash, args[2], sum.as_bytes()).map(drop)
}

/// Parses a value that can be megabytes long, and counts that work.
fn parse_stored(db: &Database, text: &[u8]) -> Option<f64> {
    db.work.add(text.len() / 16);
    parse_float(text)
}

fn checked_sum(old: i64, increment: i64) -> Result<i64, Failure> {
    old.checked_add(increment)
        .ok_or("ERR increment or decrement would overflow".into())
}

const NOT_FINITE: &str = "ERR increment would produce NaN or Infinity";
