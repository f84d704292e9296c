//! The commands that treat a string as bits.

use super::arguments::{SYNTAX, integer, is, ranks};
use super::strings::{overwritten, substring};
use super::{CommandCall, Done};
use crate::redis::database::Failure;
use alloc::vec;
use raftline_proto::resp::{parse_integer, signed};

pub(super) fn get(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (index, mask) = bit(args[2])?;
    out.flag(
        db.string(args[1])?
            .and_then(|value| value.get(index))
            .is_some_and(|byte| byte & mask != 0),
    );
    Ok(())
}

pub(super) fn set(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (index, mask) = bit(args[2])?;
    let new_bit = match args[3] {
        b"0" => 0,
        b"1" => mask,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };

    let old = db.string(args[1])?.unwrap_or_default();
    let byte = old.get(index).copied().unwrap_or(0);
    out.flag(byte & mask != 0);

    if index < old.len() && byte & mask == new_bit {
        return Ok(());
    }

    db.update_string(
        args[1],
        &overwritten(old, index, &[byte & !mask | new_bit])?,
    )
}

pub(super) fn count(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let (first, last, unit_bits) = parse_range(&args[2..])?;
    let value = db.string(args[1])?.unwrap_or_default();
    let units = substring(first, last, value.len() * 8 / unit_bits);
    let from = units.start * unit_bits;
    let up_to = units.end * unit_bits;

    let bytes = &value[from / 8..up_to / 8];
    db.work.add_bytes(bytes.len());
    let ones: u32 = bytes.iter().map(|byte| byte.count_ones()).sum();

    // Counts the ones that precede a bit within its byte.
    let leading = |bit: usize| {
        value
            .get(bit / 8)
            .map_or(0, |byte| (byte & !(0xff_u8 >> (bit % 8))).count_ones())
    };
    out.integer((ones + leading(up_to) - leading(from)).into());
    Ok(())
}

/// Implements `BITPOS`.
pub(super) fn find(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let seeks_one = match integer(args[2])? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let (first, last, unit_bits) = parse_range(&args[3..])?;
    let Some(value) = db.string(args[1])? else {
        out.integer(if seeks_one { -1 } else { 0 });
        return Ok(());
    };

    let length = value.len() * 8 / unit_bits;
    let units = ranks(first, last.max(-signed(length)), length);
    let from = units.start * unit_bits;
    let up_to = units.end * unit_bits;

    let skipped_byte = if seeks_one { 0 } else { u8::MAX };
    let mut offset = from;
    while offset < up_to {
        let matching = (value[offset / 8] ^ skipped_byte) << (offset % 8);
        if matching != 0 {
            offset += matching.leading_zeros() as usize;
            break;
        }
        offset += 8 - offset % 8;
    }
    db.work.add_bytes((offset - from) / 2);

    // Without an explicit end, zeros follow the string.
    let is_padded = !seeks_one && args.len() < 5 && from < up_to;
    out.integer(if offset < up_to || is_padded {
        signed(offset)
    } else {
        -1
    });
    Ok(())
}

/// Implements `BITOP`. Shorter strings are padded with zeros.
pub(super) fn combine(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let sources = &args[3..];
    let (initial, operation): (u8, fn(u8, u8) -> u8) = match &args[1].to_ascii_lowercase()[..] {
        b"and" => (u8::MAX, |left, right| left & right),
        b"or" => (0, |left, right| left | right),
        b"xor" => (0, |left, right| left ^ right),
        b"not" if sources.len() == 1 => (0, |_, right| !right),
        b"not" => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        _ => return Err(SYNTAX),
    };

    let mut length = 0_usize;
    for name in sources {
        length = length.max(db.string(name)?.unwrap_or_default().len());
    }
    let units = length.saturating_mul(sources.len()) / 8;
    db.work.check(units)?;
    db.work.add(units);

    let mut result = vec![initial; length];
    for name in sources {
        let value = db.string(name)?.unwrap_or_default();
        for (index, byte) in result.iter_mut().enumerate() {
            *byte = operation(*byte, value.get(index).copied().unwrap_or(0));
        }
    }

    out.count(length);
    if result.is_empty() {
        db.delete(args[2]).map(drop)
    } else {
        db.set_string(args[2], &result, None)
    }
}

/// Parses an optional range into its first and last index, and the bits in the unit of those indexes.
fn parse_range(arguments: &[&[u8]]) -> Result<(i64, i64, usize), Failure> {
    Ok(match *arguments {
        [] => (0, -1, 8),
        [first] => (integer(first)?, -1, 8),
        [first, last] => (integer(first)?, integer(last)?, 8),
        [first, last, unit] if is(unit, "byte") => (integer(first)?, integer(last)?, 8),
        [first, last, unit] if is(unit, "bit") => (integer(first)?, integer(last)?, 1),
        _ => return Err(SYNTAX),
    })
}

/// Parses a bit offset into the index of its byte and its mask.
fn bit(argument: &[u8]) -> Result<(usize, u8), Failure> {
    let offset = parse_integer(argument).and_then(|offset| u32::try_from(offset).ok());
    let offset = offset.ok_or("ERR bit offset is not an integer or out of range")?;
    Ok(((offset / 8) as usize, 0x80 >> (offset % 8)))
}
