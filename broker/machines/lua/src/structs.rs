//! The `struct` library, with the sizes and byte order of a little-endian 64-bit machine.

use mlua::{Error, Lua, MultiValue, Result, Value};
use raftline_proto::resp::signed;

use crate::limits::RESULTS_MAX;
use crate::meter::{self, Buffer};
use crate::native::{Arguments, Library};
use crate::numbers;

/// A reader of a format string.
struct Format<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

struct Field {
    kind: Kind,
    /// The size in bytes, or 0 if it depends on the value.
    size: usize,
    /// The bytes before the field that align it.
    padding: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Filler,
    Characters,
    ZeroTerminated,
}

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "struct")?;
    library.define("pack", pack)?;
    library.define("unpack", unpack)?;
    library.define("size", size)
}

impl<'a> Format<'a> {
    fn new(lua: &'a Lua, text: &'a [u8]) -> Self {
        Self {
            lua,
            rest: text,
            is_big_endian: false,
            alignment_max: 1,
        }
    }

    /// Reads the next field, which follows `position` bytes of data.
    fn next_field(&mut self, position: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            meter::spend_value(self.lua, 0)?;
            let integer = if option.is_ascii_lowercase() {
                Kind::Signed
            } else {
                Kind::Unsigned
            };
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'i' | b'I' => (integer, self.number(4)?),
                b'l' | b'L' | b'T' => (integer, 8),
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Float, 8),
                b'x' => (Kind::Filler, 1),
                b'c' => (Kind::Characters, self.number(1)?),
                b's' => (Kind::ZeroTerminated, 0),
                _ => {
                    self.configure(option)?;
                    continue;
                }
            };

            if kind == integer && !(1..=INTEGER_BYTES_MAX).contains(&size) {
                return Err(Error::runtime(format!(
                    "integral size {size} is not between 1 and {INTEGER_BYTES_MAX}"
                )));
            }

            let alignment = if kind == Kind::Characters {
                1
            } else {
                size.clamp(1, self.alignment_max)
            };
            let padding = position.next_multiple_of(alignment) - position;
            return Ok(Some(Field {
                kind,
                size,
                padding,
            }));
        }

        Ok(None)
    }

    fn configure(&mut self, option: u8) -> Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.number(8)? {
                alignment if alignment.is_power_of_two() => self.alignment_max = alignment,
                other => {
                    return Err(Error::runtime(format!(
                        "alignment {other} is not a power of 2"
                    )));
                }
            },
            _ => {
                return Err(Error::runtime(format!(
                    "invalid format option '{}'",
                    option.escape_ascii()
                )));
            }
        }

        Ok(())
    }

    fn number(&mut self, default: usize) -> Result<usize> {
        let length = self
            .rest
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if length == 0 {
            return Ok(default);
        }

        meter::spend(self.lua, length)?;
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;

        let number = String::from_utf8_lossy(digits).parse::<u32>();
        number
            .map(|number| number as usize)
            .map_err(|_| Error::runtime("integral size overflow"))
    }

    fn encode(&self, field: &Field, number: f64) -> Vec<u8> {
        #[expect(clippy::cast_possible_truncation, reason = "integers wrap around")]
        let bits = match (field.kind, field.size) {
            (Kind::Float, 4) => numbers::narrow(number).to_bits().into(),
            (Kind::Float, _) => number.to_bits(),
            _ => number as i128 as u64,
        };

        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(field.size, 0);
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }

    fn decode(&self, kind: Kind, bytes: &[u8]) -> f64 {
        let mut bytes = bytes.to_vec();
        if !self.is_big_endian {
            bytes.reverse();
        }

        let low_bytes = &bytes[bytes.len().saturating_sub(8)..];
        if kind == Kind::Float {
            numbers::read_float(low_bytes)
        } else if kind == Kind::Signed {
            numbers::read_signed(low_bytes) as f64
        } else {
            numbers::read_unsigned(low_bytes) as f64
        }
    }
}

fn pack(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    let text = arguments.bytes(1)?;
    let mut format = Format::new(lua, &text);
    let mut out = Buffer::new(lua);
    let mut index = 1;

    while let Some(field) = format.next_field(out.position())? {
        out.put(&[0; INTEGER_BYTES_MAX][..field.padding])?;
        index += usize::from(field.kind != Kind::Filler);

        match field.kind {
            Kind::Filler => out.put(&[0])?,
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                out.put(&format.encode(&field, arguments.number(index)?))?
            }
            Kind::Characters if field.size == 0 => out.put(&arguments.bytes(index)?)?,
            Kind::Characters => match arguments.bytes(index)?.get(..field.size) {
                Some(prefix) => out.put(prefix)?,
                None => return Err(arguments.invalid(index, "string too short")),
            },
            Kind::ZeroTerminated => {
                out.put(&arguments.bytes(index)?)?;
                out.put(&[0])?;
            }
        }
    }

    out.finish()
}

fn unpack(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let text = arguments.bytes(1)?;
    let data = arguments.bytes(2)?;
    let mut position = usize::try_from(arguments.integer_or(3, 1)?.saturating_sub(1))
        .map_err(|_| arguments.invalid(3, "offset must be 1 or greater"))?;

    let too_short = || arguments.invalid(2, "data string too short");
    let mut format = Format::new(lua, &text);
    let mut values = MultiValue::new();
    while let Some(field) = format.next_field(position)? {
        if values.len() == RESULTS_MAX {
            return Err(Error::runtime("too many results to unpack"));
        }

        let rest = data.get(position + field.padding..).ok_or_else(too_short)?;
        let size = if field.kind == Kind::ZeroTerminated {
            1 + memchr::memchr(0, rest)
                .ok_or_else(|| Error::runtime("unfinished string in data"))?
        } else if field.size == 0 {
            let previous = lua.coerce_number(values.pop_back().unwrap_or_default())?;
            let previous =
                previous.ok_or_else(|| Error::runtime("format 'c0' needs a previous size"))?;
            usize::try_from(numbers::truncate(previous)).map_err(|_| too_short())?
        } else {
            field.size
        };

        let bytes = rest.get(..size).ok_or_else(too_short)?;
        position += field.padding + size;
        values.push_back(match field.kind {
            Kind::Filler => continue,
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                Value::Number(format.decode(field.kind, bytes))
            }
            Kind::Characters => meter::string(lua, bytes)?,
            Kind::ZeroTerminated => meter::string(lua, &bytes[..size - 1])?,
        });
    }

    values.push_back(Value::Integer(signed(position + 1)));
    Ok(values)
}

fn size(lua: &Lua, arguments: &Arguments<'_>) -> Result<usize> {
    let text = arguments.bytes(1)?;
    let mut format = Format::new(lua, &text);

    let mut position = 0;
    while let Some(field) = format.next_field(position)? {
        if field.size == 0 {
            return Err(arguments.invalid(1, "options 'c0' and 's' have no fixed size"));
        }
        position += field.padding + field.size;
    }

    Ok(position)
}

const INTEGER_BYTES_MAX: usize = 32;
