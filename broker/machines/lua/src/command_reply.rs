//! Converts a command's reply, in RESP2 or RESP3, to a Lua value.

use std::str::FromStr;

use mlua::{Error, Lua, Result, Value};

use crate::native::tagged;
use crate::{errors, meter};

/// Reads one reply, and advances `input`. The host's commands nest their replies only a few levels deep.
pub(crate) fn read(lua: &Lua, input: &mut &[u8]) -> Result<Value> {
    meter::spend_value(lua, 0)?;
    let line_bytes = memchr::memchr(b'\r', input).ok_or_else(malformed)?;
    let (marker, line) = take_line(input, line_bytes)?
        .split_first()
        .ok_or_else(malformed)?;

    match marker {
        b'$' | b'*' if line == b"-1" => Ok(Value::Boolean(false)),
        b'_' => Ok(Value::Nil),
        b'#' => Ok(Value::Boolean(line == b"t")),
        b':' => parse(line).map(Value::Number),
        b'$' => meter::string(lua, take_line(input, parse(line)?)?),
        b'+' => tagged(lua, "ok", meter::string(lua, line)?),
        b'-' => tagged(lua, "err", meter::string(lua, line)?),
        b'(' => tagged(lua, "big_number", meter::string(lua, line)?),
        b',' => tagged(lua, "double", parse::<f64>(line)?),
        b'=' => {
            let content = take_line(input, parse(line)?)?;
            let (prefix, text) = content.split_at_checked(4).ok_or_else(malformed)?;
            let fields = [
                ("format", meter::string(lua, &prefix[..3])?),
                ("string", meter::string(lua, text)?),
            ];
            tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        b'*' => {
            let items = parse(line)?;
            let array = lua.create_table_with_capacity(items, 0)?;
            for index in 1..=items {
                array.raw_seti(index, read(lua, input)?)?;
            }
            Ok(Value::Table(array))
        }
        b'%' => {
            let map = lua.create_table()?;
            for _ in 0..parse::<usize>(line)? {
                map.raw_set(read(lua, input)?, read(lua, input)?)?;
            }
            tagged(lua, "map", map)
        }
        b'~' => {
            let set = lua.create_table()?;
            for _ in 0..parse::<usize>(line)? {
                set.raw_set(read(lua, input)?, true)?;
            }
            tagged(lua, "set", set)
        }
        _ => Err(malformed()),
    }
}

fn take_line<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8]> {
    let (line, rest) = input.split_at_checked(bytes).ok_or_else(malformed)?;
    *input = rest.strip_prefix(b"\r\n").ok_or_else(malformed)?;
    Ok(line)
}

fn parse<T: FromStr>(line: &[u8]) -> Result<T> {
    String::from_utf8_lossy(line)
        .parse()
        .map_err(|_| malformed())
}

fn malformed() -> Error {
    errors::reply("failed to read the command's reply")
}
