//! Support for library functions that are written in Rust.

use mlua::{
    AppDataRefMut, BorrowedBytes, Error, IntoLua, IntoLuaMulti, Lua, MultiValue, Result, Table,
    Value,
};

use crate::{errors, meter, numbers};

/// The arguments of a call, with Lua's coercions and error texts. Indexes start at 1.
pub(crate) struct Arguments<'a> {
    lua: &'a Lua,
    function_name: &'static str,
    pub values: MultiValue,
}

impl Arguments<'_> {
    pub fn count(&self) -> usize {
        self.values.len()
    }

    pub fn value(&self, index: usize) -> &Value {
        self.values.get(index - 1).unwrap_or(&Value::Nil)
    }

    pub fn bytes(&self, index: usize) -> Result<BorrowedBytes> {
        let string = self.lua.coerce_string(self.value(index).clone())?;
        string
            .map(|string| string.as_bytes())
            .ok_or_else(|| self.wrong_type(index, "string"))
    }

    pub fn number(&self, index: usize) -> Result<f64> {
        let value = self.value(index);
        if let Some(number) = numbers::of(value) {
            return Ok(number);
        }

        if let Value::String(text) = value {
            meter::spend_value(self.lua, text.as_bytes().len())?;
        }
        self.lua
            .coerce_number(value.clone())?
            .ok_or_else(|| self.wrong_type(index, "number"))
    }

    pub fn integer(&self, index: usize) -> Result<i64> {
        self.number(index).map(numbers::truncate)
    }

    pub fn integer_or(&self, index: usize, default: i64) -> Result<i64> {
        if self.value(index).is_nil() {
            Ok(default)
        } else {
            self.integer(index)
        }
    }

    pub fn invalid(&self, index: usize, cause: &str) -> Error {
        Error::runtime(format!(
            "bad argument #{index} to '{}' ({cause})",
            self.function_name
        ))
    }

    fn wrong_type(&self, index: usize, expected: &str) -> Error {
        let found = self.values.get(index - 1).map_or("no value", type_name);
        self.invalid(index, &format!("{expected} expected, got {found}"))
    }
}

/// A table that is being filled with functions.
pub(crate) struct Library<'a> {
    lua: &'a Lua,
    pub table: Table,
}

impl<'a> Library<'a> {
    /// Opens the global table with this name, and creates it if necessary.
    pub fn open(lua: &'a Lua, name: &str) -> Result<Self> {
        let existing: Option<Table> = lua.globals().raw_get(name)?;
        let table = existing.map_or_else(|| lua.create_table(), Ok)?;
        lua.globals().raw_set(name, &table)?;

        Ok(Self { lua, table })
    }

    pub fn define<R: IntoLuaMulti>(
        &self,
        name: &'static str,
        body: impl Fn(&Lua, &Arguments<'_>) -> Result<R> + Send + 'static,
    ) -> Result<()> {
        let function = self.lua.create_function(move |lua, values: MultiValue| {
            meter::spend_value(lua, values.len() * size_of::<Value>())?;

            let arguments = Arguments {
                lua,
                function_name: name,
                values,
            };
            body(lua, &arguments).map_err(|error| errors::locate(lua, error))
        })?;

        self.table.raw_set(name, function)
    }
}

/// Borrows one of the values that the interpreter sets at the start of each run.
pub(crate) fn run_state<T: 'static>(lua: &Lua) -> Result<AppDataRefMut<'_, T>> {
    lua.app_data_mut()
        .ok_or_else(|| Error::runtime("no script is running"))
}

/// Creates a table with one field, such as `{ok = "OK"}`.
pub(crate) fn tagged(lua: &Lua, field: &str, value: impl IntoLua) -> Result<Value> {
    lua.create_table_from([(field, value)]).map(Value::Table)
}

/// Runs one level of a recursion, on a new stack segment if the thread's stack is nearly full.
pub(crate) fn descend<R>(level: impl FnOnce() -> R) -> R {
    stacker::maybe_grow(128 << 10, 1 << 20, level)
}

/// Returns the result of Lua's `type`.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// The facts by which an encoder chooses between an array and a map.
pub(crate) struct Shape {
    pub pairs: usize,
    /// The highest key, if all keys are positive integers.
    pub last_index: Option<usize>,
}

impl Shape {
    pub fn of(lua: &Lua, table: &Table) -> Result<Self> {
        let mut shape = Self {
            pairs: 0,
            last_index: Some(0),
        };
        table.for_each(|key: Value, _: Value| {
            let index = key.as_usize().filter(|index| *index > 0);
            shape.last_index = shape
                .last_index
                .zip(index)
                .map(|(last, index)| last.max(index));
            shape.pairs += 1;
            meter::spend_value(lua, 0)
        })?;

        Ok(shape)
    }
}
