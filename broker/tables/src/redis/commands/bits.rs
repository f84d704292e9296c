//! The commands that treat a string as bits.

use super::arguments::{SYNTAX, integer, is};
use super::strings::{overwritten, substring};
use super::{CommandCall, Done};
use crate::redis::database::Failure;
use raftline_proto::resp::parse_integer;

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
    let (first, last, unit_bits) = match args[2..] {
        [] => (0, -1, 8),
        [first] => (integer(first)?, -1, 8),
        [first, last] => (integer(first)?, integer(last)?, 8),
        [first, last, unit] if is(unit, "byte") => (integer(first)?, integer(last)?, 8),
        [first, last, unit] if is(unit, "bit") => (integer(first)?, integer(last)?, 1),
        _ => return Err(SYNTAX),
    };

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

/// Parses a bit offset into the index of its byte and its mask.
fn bit(argument: &[u8]) -> Result<(usize, u8), Failure> {
    let offset = parse_integer(argument).and_then(|offset| u32::try_from(offset).ok());
    let offset = offset.ok_or("ERR bit offset is not an integer or out of range")?;
    Ok(((offset / 8) as usize, 0x80 >> (offset % 8)))
}
