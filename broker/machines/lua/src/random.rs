//! `math.random` and `math.randomseed`, with a generator for each run.

use mlua::{Error, Lua, Result};

use crate::native::{Arguments, Library, run_state};

/// POSIX's `lrand48`, so that a script that sets a seed gets the same numbers as on Redis.
pub(crate) struct Generator(u64);

impl Generator {
    /// Scrambles the seed, because `lrand48` starts with related numbers for consecutive seeds.
    pub fn new(seed: u64) -> Self {
        let product = (seed ^ seed >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self(product ^ product >> 29)
    }

    fn fraction(&mut self) -> f64 {
        const RANGE: u64 = (1 << 31) - 1;

        self.0 = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48);
        ((self.0 >> 17) % RANGE) as f64 / RANGE as f64
    }
}

pub(crate) fn install(lua: &Lua) -> Result<()> {
    let library = Library::open(lua, "math")?;
    library.define("random", random)?;
    library.define("randomseed", |lua, arguments| {
        let seed = arguments.integer(1)?.cast_unsigned();
        run_state::<Generator>(lua)?.0 = seed << 16 | 0x330e;
        Ok(())
    })
}

fn random(lua: &Lua, arguments: &Arguments<'_>) -> Result<f64> {
    let fraction = run_state::<Generator>(lua)?.fraction();
    let first = match arguments.count() {
        0 => return Ok(fraction),
        1 => 1.0,
        2 => arguments.number(1)?.trunc(),
        _ => return Err(Error::runtime("wrong number of arguments")),
    };

    let last = arguments.number(arguments.count())?.trunc();
    if first > last {
        return Err(arguments.invalid(arguments.count(), "interval is empty"));
    }

    Ok((fraction * (last - first + 1.0)).floor() + first)
}
