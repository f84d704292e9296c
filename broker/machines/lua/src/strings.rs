//! The functions of the `string` library whose originals can run without bound. `sandbox.lua` adds those that call a script back.

use std::ops::Range;

use mlua::{IntoLuaMulti, Lua, MultiValue, Result, Value};
use raftline_proto::resp::signed;

use crate::meter::{self, Buffer};
use crate::native::{Arguments, Library};
use crate::pattern::Matcher;

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "string")?;
    library.define("find", find)?;
    library.define("match", first_match)?;
    library.define("gsub", substitute)?;
    library.define("rep", repeat)
}

/// Continues an iteration after a number of bytes. Returns the half-open range of the match, and then its captures.
/// If the fourth argument is true, only the first capture is returned.
pub(crate) fn next_match(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let subject = arguments.bytes(1)?;
    let from = usize::try_from(arguments.integer(3)?).unwrap_or(0);

    let mut matcher = Matcher::new(lua, &subject);
    match matcher.search(&arguments.bytes(2)?, from)? {
        Some(found) if matches!(arguments.value(4), Value::Boolean(true)) => {
            (found.start, found.end, matcher.capture(0, &found)?).into_lua_multi(lua)
        }
        Some(found) => (found.start, found.end, matcher.captures(&found)?).into_lua_multi(lua),
        None => Ok(MultiValue::new()),
    }
}

fn find(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let subject = arguments.bytes(1)?;
    let pattern = arguments.bytes(2)?;
    let from = start_position(arguments, subject.len())?;
    meter::spend(lua, pattern.len())?;

    let is_plain = !matches!(arguments.value(4), Value::Nil | Value::Boolean(false));
    let mut matcher = Matcher::new(lua, &subject);
    let found = if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let distance = memchr::memmem::find(&subject[from..], &pattern);
        meter::spend_value(lua, distance.unwrap_or(subject.len() - from))?;
        distance.map(|distance| from + distance..from + distance + pattern.len())
    } else {
        matcher.search(&pattern, from)?
    };

    match found {
        Some(found) if matcher.has_captures() => {
            (found.start + 1, found.end, matcher.captures(&found)?).into_lua_multi(lua)
        }
        Some(found) => (found.start + 1, found.end).into_lua_multi(lua),
        None => Value::Nil.into_lua_multi(lua),
    }
}

fn first_match(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let subject = arguments.bytes(1)?;
    let pattern = arguments.bytes(2)?;
    let from = start_position(arguments, subject.len())?;

    let mut matcher = Matcher::new(lua, &subject);
    match matcher.search(&pattern, from)? {
        Some(found) => matcher.captures(&found),
        None => Value::Nil.into_lua_multi(lua),
    }
}

/// Implements `gsub` with a string as the replacement.
fn substitute(lua: &Lua, arguments: &Arguments<'_>) -> Result<(Value, i64)> {
    let subject = arguments.bytes(1)?;
    let pattern = arguments.bytes(2)?;
    let template = arguments.bytes(3)?;
    let mut count_max = arguments.integer_or(4, i64::MAX)?;
    if pattern.starts_with(b"^") {
        count_max = count_max.min(1);
    }

    let mut matcher = Matcher::new(lua, &subject);
    let mut out = Buffer::new(lua);
    let mut count = 0;
    let mut copied = 0;
    let mut from = 0;
    while count < count_max
        && let Some(found) = matcher.search(&pattern, from)?
    {
        out.put(&subject[copied..found.start])?;
        expand(lua, &template, &matcher, &subject, &found, &mut out)?;

        count += 1;
        copied = found.end;
        from = found.end + usize::from(found.is_empty());
    }

    out.put(&subject[copied..])?;
    Ok((out.finish()?, count))
}

fn expand(
    lua: &Lua,
    template: &[u8],
    matcher: &Matcher<'_>,
    subject: &[u8],
    found: &Range<usize>,
    out: &mut Buffer<'_>,
) -> Result<()> {
    meter::spend(lua, template.len())?;

    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.put(&[byte])?;
            continue;
        }

        match bytes.next().unwrap_or(0) {
            b'0' => out.put(&subject[found.clone()])?,
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), found)? {
                Value::String(text) => out.put(&text.as_bytes())?,
                position => out.put(position.to_string()?.as_bytes())?,
            },
            escaped => out.put(&[escaped])?,
        }
    }

    Ok(())
}

fn repeat(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    let text = arguments.bytes(1)?;
    let count = usize::try_from(arguments.integer(2)?).unwrap_or(0);

    meter::reserve(lua, text.len().saturating_mul(count))?;
    lua.create_string(text.repeat(count)).map(Value::String)
}

/// Converts the third argument, which counts from 1 or from the end, to a position in the subject.
fn start_position(arguments: &Arguments<'_>, length: usize) -> Result<usize> {
    let index = arguments.integer_or(3, 1)?;
    let position = if index < 0 {
        signed(length) + index
    } else {
        index - 1
    };
    Ok(usize::try_from(position).unwrap_or(0).min(length))
}
