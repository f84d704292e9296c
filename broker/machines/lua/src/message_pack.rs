//! The `cmsgpack` library. As in Redis, it lacks MessagePack's binary and extension types.

use mlua::{Error, Lua, MultiValue, Result, Table, Value};
use raftline_proto::resp::signed;

use crate::limits::{DOCUMENT_DEPTH_MAX, PACK_DEPTH_MAX, RESULTS_MAX};
use crate::meter::{self, Buffer};
use crate::native::{Arguments, Library, Shape, descend};
use crate::numbers;

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "cmsgpack")?;
    library.define("pack", pack)?;
    library.define("unpack", |lua, arguments| {
        unpack(lua, &arguments.bytes(1)?, 0, 0)
    })?;
    library.define("unpack_one", |lua, arguments| {
        unpack(lua, &arguments.bytes(1)?, 1, arguments.integer_or(2, 0)?)
    })?;
    library.define("unpack_limit", |lua, arguments| {
        unpack(
            lua,
            &arguments.bytes(1)?,
            arguments.integer(2)?,
            arguments.integer_or(3, 0)?,
        )
    })
}

fn pack(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() == 0 {
        return Err(arguments.invalid(0, "MessagePack pack needs input."));
    }

    let mut encoder = Encoder {
        lua,
        out: Buffer::new(lua),
    };
    for value in &arguments.values {
        encoder.value(value, 0)?;
    }
    encoder.out.finish()
}

/// Returns the next offset (-1 at the end), and up to `limit` values. If `limit` and `offset` are 0, returns all values and no offset.
fn unpack(lua: &Lua, bytes: &[u8], limit: i64, offset: i64) -> Result<MultiValue> {
    let (Ok(count), Ok(from)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return Err(Error::runtime(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        )));
    };
    let Some(rest) = bytes.get(from..) else {
        return Err(Error::runtime(format!(
            "Start offset {offset} greater than input length {}.",
            bytes.len()
        )));
    };

    let wants_all = count == 0 && from == 0;
    let mut decoder = Decoder { lua, rest };
    let mut values = MultiValue::new();
    while !decoder.rest.is_empty() && (wants_all || values.len() < count) {
        if values.len() == RESULTS_MAX {
            return Err(Error::runtime("too many results to unpack"));
        }
        values.push_back(decoder.value(0)?);
    }

    if !wants_all {
        let next = if decoder.rest.is_empty() {
            -1
        } else {
            signed(bytes.len() - decoder.rest.len())
        };
        values.push_front(Value::Integer(next));
    }
    Ok(values)
}

struct Encoder<'a> {
    lua: &'a Lua,
    out: Buffer<'a>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        meter::spend_value(self.lua, 0)?;

        match value {
            Value::Boolean(flag) => self.out.put(&[if *flag { TRUE } else { FALSE }]),
            Value::Integer(integer) => self.integer(*integer),
            Value::Number(number) => self.float(*number),
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Table(table) if depth < PACK_DEPTH_MAX => self.table(table, depth + 1),
            _ => self.out.put(&[NIL]),
        }
    }

    fn integer(&mut self, integer: i64) -> Result<()> {
        let (marker, width) = match integer {
            -32..=0x7f => return self.out.put(&integer.to_be_bytes()[7..]),
            0x80..=0xff => (UINT_8, 1),
            0x100..=0xffff => (UINT_8 + 1, 2),
            0x1_0000..=0xffff_ffff => (UINT_8 + 2, 4),
            0x1_0000_0000.. => (UINT_64, 8),
            -0x80..-32 => (INT_8, 1),
            -0x8000..-0x80 => (INT_8 + 1, 2),
            -0x8000_0000..-0x8000 => (INT_8 + 2, 4),
            _ => (INT_64, 8),
        };

        self.put(marker, &integer.to_be_bytes()[8 - width..])
    }

    fn float(&mut self, number: f64) -> Result<()> {
        let single = numbers::narrow(number);
        if f64::from(single) == number {
            self.put(FLOAT_32, &single.to_be_bytes())
        } else {
            self.put(FLOAT_64, &number.to_be_bytes())
        }
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        match u8::try_from(text.len()) {
            Ok(length @ 0..32) => self.out.put(&[SHORT_STRING | length]),
            Ok(length) => self.put(STRING_8, &[length]),
            Err(_) => self.header(SHORT_STRING, STRING_8 + 1, text.len()),
        }?;

        self.out.put(text)
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let shape = Shape::of(self.lua, table)?;
        if shape.last_index != Some(shape.pairs) {
            self.header(SHORT_MAP, MAP_16, shape.pairs)?;
            return table.for_each(|key: Value, value: Value| {
                self.value(&key, depth)?;
                self.value(&value, depth)
            });
        }

        self.header(SHORT_ARRAY, ARRAY_16, shape.pairs)?;
        for index in 1..=shape.pairs {
            self.value(&table.raw_get(index)?, depth)?;
        }

        Ok(())
    }

    fn header(&mut self, short_marker: u8, marker_16: u8, length: usize) -> Result<()> {
        let bytes = (length as u64).to_be_bytes();
        match length {
            0..16 => self.out.put(&[short_marker | bytes[7]]),
            16..=0xffff => self.put(marker_16, &bytes[6..]),
            _ => self.put(marker_16 + 1, &bytes[4..]),
        }
    }

    fn put(&mut self, marker: u8, bytes: &[u8]) -> Result<()> {
        self.out.put(&[marker])?;
        self.out.put(bytes)
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        meter::spend_value(self.lua, 0)?;
        if depth > DOCUMENT_DEPTH_MAX {
            return Err(Error::runtime("Too many nested data structures in input."));
        }

        let marker = self.take(1)?[0];
        match marker {
            NIL => Ok(Value::Nil),
            FALSE | TRUE => Ok(Value::Boolean(marker == TRUE)),
            SHORT_STRING..NIL | STRING_8..=STRING_32 => {
                let length = self.length(marker)?;
                meter::string(self.lua, self.take(length)?)
            }
            SHORT_ARRAY..SHORT_STRING | ARRAY_16 | ARRAY_32 => {
                descend(|| self.array(marker, depth + 1))
            }
            SHORT_MAP..SHORT_ARRAY | MAP_16 | MAP_32 => descend(|| self.map(marker, depth + 1)),
            _ => self.number(marker).map(Value::Number),
        }
    }

    fn number(&mut self, marker: u8) -> Result<f64> {
        Ok(match marker {
            ..SHORT_MAP | SHORT_NEGATIVE.. => marker.cast_signed().into(),
            UINT_8..=UINT_64 => numbers::read_unsigned(self.take(1 << (marker - UINT_8))?) as f64,
            INT_8..=INT_64 => numbers::read_signed(self.take(1 << (marker - INT_8))?) as f64,
            FLOAT_32 => numbers::read_float(self.take(4)?),
            FLOAT_64 => numbers::read_float(self.take(8)?),
            _ => return Err(Error::runtime("Bad data format in input.")),
        })
    }

    fn array(&mut self, marker: u8, depth: usize) -> Result<Value> {
        let array = self.lua.create_table()?;
        for index in 1..=self.length(marker)? {
            array.raw_seti(index, self.value(depth)?)?;
        }

        Ok(Value::Table(array))
    }

    fn map(&mut self, marker: u8, depth: usize) -> Result<Value> {
        let map = self.lua.create_table()?;
        for _ in 0..self.length(marker)? {
            let key = self.value(depth)?;
            if key.is_nil() || numbers::of(&key).is_some_and(f64::is_nan) {
                return Err(Error::runtime("table index is nil or NaN"));
            }
            map.raw_set(key, self.value(depth)?)?;
        }

        Ok(Value::Table(map))
    }

    fn length(&mut self, marker: u8) -> Result<usize> {
        let width = match marker {
            SHORT_MAP..SHORT_STRING => return Ok(usize::from(marker % 16)),
            SHORT_STRING..NIL => return Ok(usize::from(marker % 32)),
            STRING_8 => 1,
            STRING_32 | ARRAY_32 | MAP_32 => 4,
            _ => 2,
        };

        Ok(usize::try_from(numbers::read_unsigned(self.take(width)?)).unwrap_or(usize::MAX))
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.rest
            .split_off(..bytes)
            .ok_or_else(|| Error::runtime("Missing bytes in input."))
    }
}

// The markers of MessagePack. Short forms hold a length or value in their low bits.
// The other markers of a type are consecutive, and each doubles the width.
const SHORT_MAP: u8 = 0x80;
const SHORT_ARRAY: u8 = 0x90;
const SHORT_STRING: u8 = 0xa0;
const NIL: u8 = 0xc0;
const FALSE: u8 = 0xc2;
const TRUE: u8 = 0xc3;
const FLOAT_32: u8 = 0xca;
const FLOAT_64: u8 = 0xcb;
const UINT_8: u8 = 0xcc;
const UINT_64: u8 = 0xcf;
const INT_8: u8 = 0xd0;
const INT_64: u8 = 0xd3;
const STRING_8: u8 = 0xd9;
const STRING_32: u8 = 0xdb;
const ARRAY_16: u8 = 0xdc;
const ARRAY_32: u8 = 0xdd;
const MAP_16: u8 = 0xde;
const MAP_32: u8 = 0xdf;
const SHORT_NEGATIVE: u8 = 0xe0;
