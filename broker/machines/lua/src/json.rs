//! The `cjson` library and its settings.

mod decoder;
mod encoder;

use std::ops::RangeInclusive;

use mlua::{IntoLua, Lua, Result, Value};

use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::native::{Arguments, Library, run_state};

/// The settings of one run.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    encode_depth_max: usize,
    decode_depth_max: usize,
    digits: usize,
    /// Whether NaN and the infinities are encoded.
    encode_invalid_numbers: Switch,
    decode_invalid_numbers: Switch,
    /// Has no effect, but scripts can read it back.
    keep_buffer: Switch,
    /// Whether an array that is too sparse becomes an object instead of an error.
    convert_sparse: Switch,
    /// An array is too sparse if its last index exceeds both `sparse_safe` and this multiple of its items.
    sparse_ratio: usize,
    sparse_safe: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Switch {
    Off,
    On,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            encode_depth_max: DOCUMENT_DEPTH_MAX,
            decode_depth_max: DOCUMENT_DEPTH_MAX,
            digits: 14,
            encode_invalid_numbers: Switch::Off,
            decode_invalid_numbers: Switch::On,
            keep_buffer: Switch::On,
            convert_sparse: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
        }
    }
}

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "cjson")?;
    library.table.raw_set("null", Value::NULL)?;
    library.define("encode", |lua, arguments| {
        expect_one(arguments)?;
        encoder::encode(lua, arguments.value(1))
    })?;
    library.define("decode", |lua, arguments| {
        expect_one(arguments)?;
        decoder::decode(lua, &arguments.bytes(1)?)
    })?;

    library.define("encode_max_depth", |lua, arguments| {
        set_number(lua, arguments, 1, 1..=SETTING_MAX, |settings| {
            &mut settings.encode_depth_max
        })
    })?;
    library.define("decode_max_depth", |lua, arguments| {
        set_number(lua, arguments, 1, 1..=SETTING_MAX, |settings| {
            &mut settings.decode_depth_max
        })
    })?;
    library.define("encode_number_precision", |lua, arguments| {
        set_number(lua, arguments, 1, 1..=14, |settings| &mut settings.digits)
    })?;

    library.define("encode_invalid_numbers", |lua, arguments| {
        set_switch(lua, arguments, |settings| {
            &mut settings.encode_invalid_numbers
        })
    })?;
    library.define("decode_invalid_numbers", |lua, arguments| {
        set_switch(lua, arguments, |settings| {
            &mut settings.decode_invalid_numbers
        })
    })?;
    library.define("encode_keep_buffer", |lua, arguments| {
        set_switch(lua, arguments, |settings| &mut settings.keep_buffer)
    })?;

    library.define("encode_sparse_array", |lua, arguments| {
        let convert = set_switch(lua, arguments, |settings| &mut settings.convert_sparse)?;
        let ratio = set_number(lua, arguments, 2, 0..=SETTING_MAX, |settings| {
            &mut settings.sparse_ratio
        })?;
        let safe = set_number(lua, arguments, 3, 0..=SETTING_MAX, |settings| {
            &mut settings.sparse_safe
        })?;
        Ok((convert, ratio, safe))
    })
}

fn expect_one(arguments: &Arguments<'_>) -> Result<()> {
    if arguments.count() == 1 {
        Ok(())
    } else {
        Err(arguments.invalid(1, "expected 1 argument"))
    }
}

/// Changes a setting unless the argument is nil, and returns its value.
fn set_number(
    lua: &Lua,
    arguments: &Arguments<'_>,
    index: usize,
    range: RangeInclusive<usize>,
    field: fn(&mut Settings) -> &mut usize,
) -> Result<usize> {
    let mut settings = run_state::<Settings>(lua)?;
    let setting = field(&mut settings);
    if !arguments.value(index).is_nil() {
        let number = usize::try_from(arguments.integer(index)?).unwrap_or(usize::MAX);
        if !range.contains(&number) {
            let cause = format!(
                "expected integer between {} and {}",
                range.start(),
                range.end()
            );
            return Err(arguments.invalid(index, &cause));
        }
        *setting = number;
    }

    Ok(*setting)
}

/// Changes a setting unless the first argument is nil, and returns its value.
fn set_switch(
    lua: &Lua,
    arguments: &Arguments<'_>,
    field: fn(&mut Settings) -> &mut Switch,
) -> Result<Value> {
    let mut settings = run_state::<Settings>(lua)?;
    let setting = field(&mut settings);
    *setting = match arguments.value(1) {
        Value::Nil => *setting,
        Value::Boolean(false) => Switch::Off,
        Value::Boolean(true) => Switch::On,
        _ => match &*arguments.bytes(1)? {
            b"off" => Switch::Off,
            b"on" => Switch::On,
            b"null" => Switch::Null,
            _ => return Err(arguments.invalid(1, "invalid option")),
        },
    };

    match *setting {
        Switch::Null => "null".into_lua(lua),
        Switch::Off | Switch::On => Ok(Value::Boolean(*setting == Switch::On)),
    }
}

const SETTING_MAX: usize = i32::MAX as usize;
