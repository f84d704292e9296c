//! The commands that read and write strings.

use super::arguments::{SYNTAX, integer, is, magnitude, pairs, ranks};
use super::expiry::TimeUnit;
use super::{CommandCall, Done};
use crate::redis::cell::{Cell, KeyInfo};
use crate::redis::database::Failure;
use crate::redis::limits::STRING_BYTES_MAX;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_proto::resp::signed;

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.optional(db.string(args[1])?);
    Ok(())
}

pub(super) fn get_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.array(args.len() - 1);
    for name in args[1..].iter() {
        out.optional(db.string(name).unwrap_or(None));
    }
    Ok(())
}

pub(super) fn length(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.count(db.string(args[1])?.map_or(0, <[u8]>::len));
    Ok(())
}

pub(super) fn get_range(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let first = integer(args[2])?;
    let last = integer(args[3])?;
    let value = db.string(args[1])?.unwrap_or_default();
    out.bulk(&value[substring(first, last, value.len())]);
    Ok(())
}

/// Converts inclusive indexes into a string. Unlike in a list, an end before the start of the string means index 0.
pub(super) fn substring(first: i64, last: i64, len: usize) -> Range<usize> {
    if last < 0 && first < 0 && first > last {
        0..0
    } else {
        ranks(first, last.max(-signed(len)), len)
    }
}

pub(super) fn set(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let name = args[1];
    let options = SetOptions::parse(&args[3..], "keepttl")?;
    let expires_at = match options.lifetime {
        Some(Lifetime::Until(unit, amount)) => Some(unit.positive_deadline(amount, db.now, args)?),
        Some(Lifetime::Keyword) => db.store.key(name).and_then(|key| key.info().expires_at),
        None => None,
    };

    let is_allowed = match options.condition {
        None => true,
        Some(Condition::Absent) => db.store.key(name).is_none(),
        Some(Condition::Present) => db.store.key(name).is_some(),
        Some(Condition::Equal(expected)) => db.string(name)? == Some(expected),
    };

    match (options.returns_old, is_allowed) {
        (true, _) => out.optional(db.string(name)?),
        (false, true) => out.ok(),
        (false, false) => out.null(),
    }

    if is_allowed {
        db.set_string(name, args[2], expires_at)
    } else {
        Ok(())
    }
}

pub(super) fn set_expiring(CommandCall { db, args, out }: CommandCall<'_>, unit: TimeUnit) -> Done {
    out.ok();
    db.set_string(
        args[1],
        args[3],
        Some(unit.positive_deadline(args[2], db.now, args)?),
    )
}

pub(super) fn set_many(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.ok();
    pairs(args, 1)?
        .iter()
        .try_for_each(|[name, value]| db.set_string(name, value, None))
}

pub(super) fn set_many_if_absent(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let pairs = pairs(args, 1)?;
    let are_absent = pairs.iter().all(|[name, _]| db.store.key(name).is_none());
    out.flag(are_absent);
    pairs
        .iter()
        .filter(|_| are_absent)
        .try_for_each(|[name, value]| db.set_string(name, value, None))
}

pub(super) fn get_and_set(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.optional(db.string(args[1])?);
    db.set_string(args[1], args[2], None)
}

pub(super) fn get_and_delete(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.optional(db.string(args[1])?);
    db.delete(args[1]).map(drop)
}

pub(super) fn get_and_expire(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let SetOptions {
        lifetime,
        condition: None,
        returns_old: false,
    } = SetOptions::parse(&args[2..], "persist")?
    else {
        return Err(SYNTAX);
    };

    let expires_at = match lifetime {
        Some(Lifetime::Until(unit, amount)) => Some(unit.positive_deadline(amount, db.now, args)?),
        Some(Lifetime::Keyword) | None => None,
    };
    let key = db.string_key(args[1])?.cloned();
    out.optional(key.as_ref().map(Cell::value));

    match key.filter(|key| lifetime.is_some() && key.info().expires_at.or(expires_at).is_some()) {
        Some(key) => db.set_key(
            args[1],
            KeyInfo {
                expires_at,
                ..key.info()
            },
            key.value(),
        ),
        None => Ok(()),
    }
}

pub(super) fn delete_if_equal(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    out.flag(db.string(args[1])? == Some(args[2]) && db.delete(args[1])?);
    Ok(())
}

pub(super) fn append(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let old = db.string(args[1])?.unwrap_or_default();
    let value = overwritten(old, old.len(), args[2])?;
    out.count(value.len());
    db.update_string(args[1], &value)
}

pub(super) fn set_range(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let offset = Some(integer(args[2])?)
        .filter(|offset| *offset >= 0)
        .ok_or("ERR offset is out of range")?;
    let old = db.string(args[1])?.unwrap_or_default();
    if args[3].is_empty() {
        out.count(old.len());
        return Ok(());
    }

    let value = overwritten(old, magnitude(offset), args[3])?;
    out.count(value.len());
    db.update_string(args[1], &value)
}

/// Returns a copy of `old` with `part` at `offset`. A gap is filled with zeros.
pub(super) fn overwritten(old: &[u8], offset: usize, part: &[u8]) -> Result<Vec<u8>, Failure> {
    let end = offset.saturating_add(part.len());
    if end > STRING_BYTES_MAX {
        return Err("ERR string exceeds maximum allowed size (8 MiB)".into());
    }
    let mut value = old.to_vec();
    value.resize(old.len().max(end), 0);
    value[offset..end].copy_from_slice(part);
    Ok(value)
}

/// The options of `SET` and `GETEX`.
#[derive(Default)]
struct SetOptions<'a> {
    condition: Option<Condition<'a>>,
    lifetime: Option<Lifetime<'a>>,
    returns_old: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition<'a> {
    Absent,
    Present,
    Equal(&'a [u8]),
}

#[derive(Clone, Copy)]
enum Lifetime<'a> {
    Until(TimeUnit, &'a [u8]),
    /// `KEEPTTL` for `SET`, and `PERSIST` for `GETEX`.
    Keyword,
}

impl<'a> SetOptions<'a> {
    /// Parses the options. As in Redis, an option may be repeated, but may not contradict an earlier one.
    fn parse(arguments: &[&'a [u8]], lifetime_keyword: &str) -> Result<Self, Failure> {
        let mut options = Self::default();
        let mut arguments = arguments.iter().copied();
        while let Some(word) = arguments.next() {
            if is(word, "get") {
                options.returns_old = true;
            } else if is(word, lifetime_keyword) {
                options.set_lifetime(Lifetime::Keyword)?;
            } else if let Some(unit) = TimeUnit::of_option(word) {
                options.set_lifetime(Lifetime::Until(unit, arguments.next().ok_or(SYNTAX)?))?;
            } else {
                let condition = match word {
                    _ if is(word, "nx") => Condition::Absent,
                    _ if is(word, "xx") => Condition::Present,
                    _ if is(word, "ifeq") => Condition::Equal(arguments.next().ok_or(SYNTAX)?),
                    _ => return Err(SYNTAX),
                };
                if options
                    .condition
                    .replace(condition)
                    .is_some_and(|earlier| earlier != condition)
                {
                    return Err(SYNTAX);
                }
            }
        }

        Ok(options)
    }

    fn set_lifetime(&mut self, lifetime: Lifetime<'a>) -> Done {
        match (self.lifetime.replace(lifetime), lifetime) {
            (None, _) | (Some(Lifetime::Keyword), Lifetime::Keyword) => Ok(()),
            (Some(Lifetime::Until(earlier, _)), Lifetime::Until(unit, _)) if earlier == unit => {
                Ok(())
            }
            _ => Err(SYNTAX),
        }
    }
}
