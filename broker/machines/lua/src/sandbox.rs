//! Installs the libraries, and runs `sandbox.lua` to build the environment of scripts.

use mlua::{Error, Function, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};

use crate::limits::{BYTES_PER_INSTRUCTION, COMPILE_INSTRUCTIONS, HOOK_INSTRUCTIONS, RESULTS_MAX};
use crate::native::{Arguments, Library};
use crate::{bit, errors, json, message_pack, meter, random, redis, source, strings, structs};

#[derive(Debug)]
pub(crate) struct Sandbox {
    /// The read-only view of the global variables.
    pub globals: Table,
    /// The writable table behind the `redis` library.
    pub redis: Table,
    /// Takes a script, its keys and its arguments. Returns whether the script succeeded, and its result or error.
    pub run: Function,
}

impl Sandbox {
    pub fn new(lua: &Lua) -> Result<Self> {
        bit::install(lua)?;
        json::install(lua)?;
        message_pack::install(lua)?;
        random::install(lua)?;
        strings::install(lua)?;
        structs::install(lua)?;
        let redis = redis::install(lua)?;

        let native = Library::open(lua, "native")?;
        native.define("next_match", strings::next_match)?;
        native.define("loadstring", load_string)?;
        native
            .table
            .raw_set("catch", lua.create_function(errors::catch)?)?;
        native
            .table
            .raw_set("record_line", lua.create_function(errors::record_line)?)?;
        native
            .table
            .raw_set("spend", lua.create_function(meter::spend)?)?;
        native
            .table
            .raw_set("BYTES_PER_INSTRUCTION", BYTES_PER_INSTRUCTION)?;
        native
            .table
            .raw_set("HOOK_INSTRUCTIONS", HOOK_INSTRUCTIONS)?;
        native.table.raw_set("RESULTS_MAX", RESULTS_MAX)?;

        let (globals, run) = lua
            .load(include_str!("sandbox.lua"))
            .set_name("=library")
            .call(())?;
        Ok(Self {
            globals,
            redis,
            run,
        })
    }
}

/// Compiles code with the given globals. Returns the function, or nil and a message.
fn load_string(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue> {
    let code = arguments.bytes(1)?;
    let globals = lua.unpack(arguments.value(2).clone())?;
    meter::spend(lua, code.len() * COMPILE_INSTRUCTIONS)?;

    match source::compile(lua, &code, "=loadstring", globals) {
        Err(Error::SyntaxError { message, .. }) => (Value::Nil, message).into_lua_multi(lua),
        outcome => outcome?.into_lua_multi(lua),
    }
}
