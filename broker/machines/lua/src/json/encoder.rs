//! `cjson.encode`.

use mlua::{Error, Lua, Result, Table, Value};

use super::{Settings, Switch};
use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::meter::{self, Buffer};
use crate::native::{Shape, descend, run_state, type_name};
use crate::numbers;

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    out: Buffer<'a>,
}

pub(super) fn encode(lua: &Lua, value: &Value) -> Result<Value> {
    let mut encoder = Encoder {
        lua,
        settings: *run_state(lua)?,
        out: Buffer::new(lua),
    };
    encoder.value(value, 0)?;
    encoder.out.finish()
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        meter::spend_value(self.lua, 0)?;

        match value {
            Value::Nil | Value::LightUserData(_) => self.out.put(b"null"),
            Value::Boolean(true) => self.out.put(b"true"),
            Value::Boolean(false) => self.out.put(b"false"),
            Value::Integer(integer) => self.number(*integer as f64),
            Value::Number(number) => self.number(*number),
            Value::String(string) => self.string(&string.as_bytes()),
            Value::Table(table) => descend(|| self.table(table, depth + 1)),
            other => Err(unsupported(type_name(other), "type not supported")),
        }
    }

    fn number(&mut self, number: f64) -> Result<()> {
        if !number.is_finite() {
            match self.settings.encode_invalid_numbers {
                Switch::Off => return Err(unsupported("number", "must not be NaN or Inf")),
                Switch::Null => return self.out.put(b"null"),
                Switch::On => {}
            }
        }

        self.out
            .put(numbers::format(number, self.settings.digits).as_bytes())
    }

    fn string(&mut self, text: &[u8]) -> Result<()> {
        meter::spend(self.lua, text.len())?;

        self.out.put(b"\"")?;
        for byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.out.put(&[b'\\', *byte]),
                0x08 => self.out.put(b"\\b"),
                0x0c => self.out.put(b"\\f"),
                b'\n' => self.out.put(b"\\n"),
                b'\r' => self.out.put(b"\\r"),
                b'\t' => self.out.put(b"\\t"),
                _ if byte.is_ascii_control() => self.out.put(format!("\\u{byte:04x}").as_bytes()),
                _ => self.out.put(&[*byte]),
            }?;
        }
        self.out.put(b"\"")
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if depth > self.settings.encode_depth_max.min(DOCUMENT_DEPTH_MAX) {
            return Err(Error::runtime(format!(
                "Cannot serialise, excessive nesting ({depth})"
            )));
        }

        let shape = Shape::of(self.lua, table)?;
        let Some(last_index @ 1..) = shape.last_index else {
            return self.object(table, depth);
        };

        let ratio = self.settings.sparse_ratio;
        if ratio > 0 && last_index > self.settings.sparse_safe.max(shape.pairs * ratio) {
            if self.settings.convert_sparse == Switch::Off {
                return Err(unsupported("table", "excessively sparse array"));
            }
            return self.object(table, depth);
        }

        for index in 1..=last_index {
            self.out.put(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth)?;
        }
        self.out.put(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        self.out.put(b"{")?;
        let start = self.out.position();

        // `Table::for_each` nests C calls, of which Lua allows only 200.
        for pair in table.pairs::<Value, Value>() {
            let (key, value) = pair?;
            if self.out.position() > start {
                self.out.put(b",")?;
            }
            self.key(&key)?;
            self.out.put(b":")?;
            self.value(&value, depth)?;
        }

        self.out.put(b"}")
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        if let Value::String(name) = key {
            return self.string(&name.as_bytes());
        }

        let number = numbers::of(key)
            .ok_or_else(|| unsupported(type_name(key), "table key must be a number or string"))?;
        self.out.put(b"\"")?;
        self.number(number)?;
        self.out.put(b"\"")
    }
}

fn unsupported(type_name: &str, cause: &str) -> Error {
    Error::runtime(format!("Cannot serialise {type_name}: {cause}"))
}
