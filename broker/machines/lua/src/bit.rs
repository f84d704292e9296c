//! The `bit` library: operations on signed 32-bit integers.

use mlua::{Lua, Result};

use crate::native::{Arguments, Library};
use crate::numbers;

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "bit")?;
    library.define("tobit", |_, arguments| operand(arguments, 1))?;
    library.define("bnot", |_, arguments| Ok(!operand(arguments, 1)?))?;
    library.define("bswap", |_, arguments| {
        Ok(operand(arguments, 1)?.swap_bytes())
    })?;
    library.define("tohex", to_hex)?;

    define_fold(&library, "band", |left, right| left & right)?;
    define_fold(&library, "bor", |left, right| left | right)?;
    define_fold(&library, "bxor", |left, right| left ^ right)?;

    define_shift(&library, "lshift", i32::wrapping_shl)?;
    define_shift(&library, "arshift", i32::wrapping_shr)?;
    define_shift(&library, "rol", i32::rotate_left)?;
    define_shift(&library, "ror", i32::rotate_right)?;
    define_shift(&library, "rshift", |bits, places| {
        bits.cast_unsigned().wrapping_shr(places).cast_signed()
    })
}

fn define_fold(
    library: &Library<'_>,
    name: &'static str,
    combine: fn(i32, i32) -> i32,
) -> Result<()> {
    library.define(name, move |_, arguments| {
        (2..=arguments.count()).try_fold(operand(arguments, 1)?, |bits, index| {
            Ok(combine(bits, operand(arguments, index)?))
        })
    })
}

fn define_shift(
    library: &Library<'_>,
    name: &'static str,
    shift: fn(i32, u32) -> i32,
) -> Result<()> {
    library.define(name, move |_, arguments| {
        Ok(shift(
            operand(arguments, 1)?,
            operand(arguments, 2)?.cast_unsigned(),
        ))
    })
}

fn to_hex(_: &Lua, arguments: &Arguments<'_>) -> Result<String> {
    let bits = operand(arguments, 1)?;
    let width = if arguments.count() > 1 {
        operand(arguments, 2)?
    } else {
        8
    };

    let mut digits = if width < 0 {
        format!("{bits:08X}")
    } else {
        format!("{bits:08x}")
    };
    Ok(digits.split_off(8 - width.unsigned_abs().min(8) as usize))
}

#[expect(clippy::cast_possible_truncation, reason = "operands wrap around")]
fn operand(arguments: &Arguments<'_>, index: usize) -> Result<i32> {
    Ok(numbers::truncate(arguments.number(index)?.round_ties_even()) as i32)
}
