//! Converts a script's result to a reply. Metatables are ignored, so none of the script's code runs.

use mlua::{Lua, Result, Table, Value};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::script::{SCRIPT_MEMORY_BYTES_MAX, ScriptStop};

use crate::limits::REPLY_DEPTH_MAX;
use crate::native::{Shape, descend, run_state};
use crate::{meter, numbers};

struct Encoder<'a> {
    lua: &'a Lua,
    out: &'a mut ReplyWriter,
    /// The protocol that the script chose with `redis.setresp`.
    script_protocol: Protocol,
    /// Bounds the reply, which shared tables can make exponentially larger than the result.
    position_max: usize,
}

/// Writes one reply, which is incomplete if `out` overflows.
pub(crate) fn write(lua: &Lua, result: &Value, out: &mut ReplyWriter) -> Result<()> {
    let script_protocol = *run_state(lua)?;
    let position_max = out.position() + SCRIPT_MEMORY_BYTES_MAX;
    Encoder {
        lua,
        out,
        script_protocol,
        position_max,
    }
    .value(result, 0)
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.reserve(0)?;
        if self.out.has_overflowed() {
            return Ok(());
        }

        match value {
            Value::String(string) => self.bulk(&string.as_bytes())?,
            Value::Integer(integer) => self.out.integer(*integer),
            Value::Number(number) => self.out.integer(numbers::truncate(*number)),
            Value::Boolean(flag) => self.boolean(*flag),
            Value::Table(_) if depth == REPLY_DEPTH_MAX => {
                self.out.error("ERR reached lua stack limit")
            }
            Value::Table(table) => descend(|| self.table(table, depth + 1))?,
            _ => self.out.null(),
        }

        Ok(())
    }

    fn boolean(&mut self, flag: bool) {
        match self.script_protocol {
            Protocol::Resp2 if !flag => self.out.null(),
            Protocol::Resp3 if self.out.is_resp3() => {
                self.out.raw(if flag { b"#t\r\n" } else { b"#f\r\n" })
            }
            Protocol::Resp2 | Protocol::Resp3 => self.out.flag(flag),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Value::String(text) = self.field(table, "err")? {
            return self.line(b"-", &single_line(&text.as_bytes()));
        }

        if let Value::String(text) = self.field(table, "ok")? {
            return self.line(b"+", &single_line(&text.as_bytes()));
        }

        if let Some(number) = numbers::of(&self.field(table, "double")?) {
            self.out
                .double(numbers::format(number, numbers::EXACT_DIGITS).as_bytes());
            return Ok(());
        }

        if let Value::String(digits) = self.field(table, "big_number")? {
            let digits = single_line(&digits.as_bytes());
            return if self.out.is_resp3() {
                self.line(b"(", &digits)
            } else {
                self.bulk(&digits)
            };
        }

        if let Value::Table(verbatim) = self.field(table, "verbatim_string")?
            && let Value::String(format) = self.field(&verbatim, "format")?
            && let Value::String(text) = self.field(&verbatim, "string")?
        {
            return self.verbatim(&format.as_bytes(), &text.as_bytes());
        }

        if let Value::Table(map) = self.field(table, "map")? {
            return self.map(&map, depth);
        }

        if let Value::Table(set) = self.field(table, "set")? {
            return self.set(&set, depth);
        }

        self.array(table, depth)
    }

    fn map(&mut self, table: &Table, depth: usize) -> Result<()> {
        let pairs = self.pairs(table)?;
        self.out.map(pairs.len());
        for pair in pairs {
            let (key, value) = pair?;
            self.value(&key, depth)?;
            self.value(&value, depth)?;
        }

        Ok(())
    }

    fn set(&mut self, table: &Table, depth: usize) -> Result<()> {
        let pairs = self.pairs(table)?;
        self.out.set(pairs.len());
        for pair in pairs {
            self.value(&pair?.0, depth)?;
        }

        Ok(())
    }

    /// Returns a table's pairs. Nils replace those that a weak table loses meanwhile, so that the reply keeps its stated length.
    fn pairs<'t>(
        &self,
        table: &'t Table,
    ) -> Result<impl ExactSizeIterator<Item = Result<(Value, Value)>> + use<'t>> {
        let count = Shape::of(self.lua, table)?.pairs;
        let mut pairs = table.pairs();
        Ok((0..count).map(move |_| pairs.next().unwrap_or(Ok((Value::Nil, Value::Nil)))))
    }

    /// Writes the items before the first nil.
    fn array(&mut self, table: &Table, depth: usize) -> Result<()> {
        let mut items: usize = 0;
        while !table.raw_get::<Value>(items + 1)?.is_nil() {
            meter::spend_value(self.lua, 0)?;
            items += 1;
        }

        self.out.array(items);
        for index in 1..=items {
            self.value(&table.raw_get(index)?, depth)?;
        }

        Ok(())
    }

    fn verbatim(&mut self, format: &[u8], text: &[u8]) -> Result<()> {
        if !self.out.is_resp3() {
            return self.bulk(text);
        }

        let mut header = format!("={}\r\n", text.len() + 4).into_bytes();
        header.extend(format.iter().chain(b"   ").take(3));
        header.push(b':');
        self.line(&header, text)
    }

    fn field(&self, table: &Table, name: &str) -> Result<Value> {
        meter::spend_value(self.lua, 0)?;
        table.raw_get(name)
    }

    fn bulk(&mut self, bytes: &[u8]) -> Result<()> {
        self.reserve(bytes.len())?;
        self.out.bulk(bytes);
        Ok(())
    }

    fn line(&mut self, header: &[u8], text: &[u8]) -> Result<()> {
        self.reserve(text.len())?;
        for part in [header, text, b"\r\n"] {
            self.out.raw(part);
        }

        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Result<()> {
        if self.out.position() + bytes > self.position_max {
            return Err(meter::stop(self.lua, ScriptStop::Memory));
        }

        meter::spend_value(self.lua, bytes)
    }
}

/// Replaces line ends, so that the text cannot pose as another reply.
fn single_line(text: &[u8]) -> Vec<u8> {
    text.iter()
        .map(|byte| {
            if matches!(byte, b'\r' | b'\n') {
                b' '
            } else {
                *byte
            }
        })
        .collect()
}
