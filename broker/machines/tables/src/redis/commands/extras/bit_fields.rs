//! `BITFIELD` and `BITFIELD_RO`, which treat a string as integers of any width.

use crate::redis::commands::arguments::{SYNTAX, integer, is, magnitude};
use crate::redis::commands::strings::overwritten;
use crate::redis::commands::{CommandCall, Done};
use crate::redis::database::Failure;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_proto::resp::parse_integer;

pub(super) fn run(CommandCall { db, args, out }: CommandCall<'_>) -> Done {
    let fields = parse_fields(&args[2..])?;
    let written = fields.iter().filter(|field| field.write.is_some());
    let written_bytes = written.map(|field| field.bits.end.div_ceil(8)).max();
    if written_bytes.is_some() && is(args[0], "bitfield_ro") {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }

    db.work.spend(fields.len() * FIELD_UNITS)?;
    let old = db.string(args[1])?.unwrap_or_default();
    out.array(fields.len());
    let Some(length) = written_bytes else {
        for field in &fields {
            out.integer(field.load(old));
        }
        return Ok(());
    };

    let mut value = overwritten(old, length, &[])?;
    db.work.add_bytes(value.len());
    for field in &fields {
        match field.apply(&mut value) {
            Some(number) => out.integer(number),
            None => out.null(),
        }
    }

    if value == old {
        return Ok(());
    }
    db.update_string(args[1], &value)
}

/// An integer in a string, with the operation on it.
struct BitField {
    bits: Range<usize>,
    is_signed: bool,
    write: Option<FieldWrite>,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
enum FieldWrite {
    Set(i64),
    Increment(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl BitField {
    fn parse(encoding: &[u8], offset: &[u8], overflow: Overflow) -> Result<Self, Failure> {
        let (is_signed, width) = match (encoding.first(), encoding.get(1..).and_then(parse_integer))
        {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width),
            _ => return Err(INVALID_TYPE.into()),
        };

        let first = match offset.strip_prefix(b"#") {
            Some(index) => parse_integer(index).and_then(|index| index.checked_mul(width)),
            None => parse_integer(offset),
        };
        let first = first
            .and_then(|first| u32::try_from(first).ok())
            .ok_or("ERR bit offset is not an integer or out of range")?
            as usize;

        Ok(Self {
            bits: first..first + magnitude(width),
            is_signed,
            write: None,
            overflow,
        })
    }

    fn load(&self, value: &[u8]) -> i64 {
        let bit = |offset: usize| {
            value
                .get(offset / 8)
                .map_or(0, |byte| i64::from((byte >> (7 - offset % 8)) & 1))
        };
        let sign: i64 = if self.is_signed {
            -bit(self.bits.start)
        } else {
            0
        };
        self.bits
            .clone()
            .fold(sign, |number, offset| (number << 1) | bit(offset))
    }

    /// Runs the operation, and returns its reply. Returns `None` if an overflow has prevented it.
    fn apply(&self, value: &mut [u8]) -> Option<i64> {
        let old = self.load(value);
        match self.write {
            None => {}
            Some(FieldWrite::Set(new)) if self.is_signed => self.store(value, new.into())?,
            Some(FieldWrite::Set(new)) => self.store(value, new.cast_unsigned().into())?,
            Some(FieldWrite::Increment(step)) => {
                self.store(value, i128::from(old) + i128::from(step))?;
                return Some(self.load(value));
            }
        }
        Some(old)
    }

    fn store(&self, value: &mut [u8], number: i128) -> Option<()> {
        let span: i128 = 1 << self.bits.len();
        let min = if self.is_signed { -span / 2 } else { 0 };
        let nearest = number.clamp(min, min + span - 1);
        let number = match self.overflow {
            Overflow::Fail if nearest != number => return None,
            Overflow::Fail | Overflow::Saturate => nearest,
            Overflow::Wrap => number,
        };

        for (shift, offset) in self.bits.clone().rev().enumerate() {
            let mask = 0x80_u8 >> (offset % 8);
            if (number >> shift) & 1 == 1 {
                value[offset / 8] |= mask;
            } else {
                value[offset / 8] &= !mask;
            }
        }
        Some(())
    }
}

fn parse_fields(mut rest: &[&[u8]]) -> Result<Vec<BitField>, Failure> {
    let mut fields = Vec::new();
    let mut overflow = Overflow::Wrap;
    loop {
        rest = match rest {
            [] => return Ok(fields),
            [word, mode, after @ ..] if is(word, "overflow") => {
                overflow = match &mode.to_ascii_lowercase()[..] {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                after
            }
            [word, encoding, offset, after @ ..] if is(word, "get") => {
                fields.push(BitField::parse(encoding, offset, overflow)?);
                after
            }
            [word, encoding, offset, number, after @ ..]
                if is(word, "set") || is(word, "incrby") =>
            {
                let mut field = BitField::parse(encoding, offset, overflow)?;
                let number = integer(number)?;
                field.write = Some(if is(word, "set") {
                    FieldWrite::Set(number)
                } else {
                    FieldWrite::Increment(number)
                });
                fields.push(field);
                after
            }
            _ => return Err(SYNTAX),
        };
    }
}

/// The work of one operation.
const FIELD_UNITS: usize = 8;

const INVALID_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
