//! One Lua state with its compiled scripts, and the steps of a run.

use std::cell::RefCell;
use std::collections::BTreeMap;

use mlua::{Error, Function, Lua, LuaOptions, RegistryKey, StdLib, Table, Value};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_proto::resp::script::{
    SCRIPT_MEMORY_BYTES_MAX, ScriptCall, ScriptDigest, ScriptHost, ScriptStop,
};

use crate::errors::{self, ErrorState};
use crate::limits::{COMPILE_INSTRUCTIONS, IDLE_BYTES_MAX};
use crate::meter::{self, Meter};
use crate::random::Generator;
use crate::sandbox::Sandbox;
use crate::{json, redis, script_reply, source};

#[derive(Debug)]
pub(crate) struct Interpreter {
    sandbox: Sandbox,
    /// The compiled scripts. They live in Lua's heap, so [`IDLE_BYTES_MAX`] bounds them.
    scripts: BTreeMap<ScriptDigest, RegistryKey>,
    lua: Lua,
}

impl Interpreter {
    pub fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(
            StdLib::STRING | StdLib::TABLE | StdLib::MATH,
            LuaOptions::new(),
        )?;
        let sandbox = Sandbox::new(&lua)?;
        meter::install_hook(&lua)?;

        Ok(Self {
            sandbox,
            scripts: BTreeMap::new(),
            lua,
        })
    }

    pub fn memory_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// Returns the interpreter if it is small enough to keep until the next script.
    pub fn shrink(self) -> Option<Self> {
        if self.memory_bytes() <= IDLE_BYTES_MAX {
            return Some(self);
        }

        self.lua.gc_collect().ok()?;
        (self.memory_bytes() <= IDLE_BYTES_MAX / 2).then_some(self)
    }

    /// Returns a script's function, or the text of an error reply.
    pub fn compile(&mut self, digest: &ScriptDigest, code: &[u8]) -> Result<Function, String> {
        self.cached_function(digest, code).map_err(|error| {
            let cause = match error {
                Error::SyntaxError { message, .. } => message,
                other => other.to_string(),
            };
            format!("ERR Error compiling script (new function): {cause}")
        })
    }

    pub fn run(
        &mut self,
        call: &ScriptCall<'_>,
        code: &[u8],
        host: &mut dyn ScriptHost,
        out: &mut ReplyWriter,
    ) -> Result<(), ScriptStop> {
        if !self.scripts.contains_key(call.digest) {
            host.spend(code.len() * COMPILE_INSTRUCTIONS)?;
        }
        let script = match self.compile(call.digest, code) {
            Ok(script) => script,
            Err(text) => {
                out.error(&text);
                return Ok(());
            }
        };

        // These values are all that a script can change outside its own tables.
        let lua = &self.lua;
        lua.set_app_data(Generator::new(call.seed));
        lua.set_app_data(json::Settings::default());
        lua.set_app_data(Protocol::default());
        lua.set_app_data(ErrorState::default());

        let host = RefCell::new(host);
        let outcome = lua.scope(|scope| {
            let reporter = scope.create_function(|lua, instructions: usize| {
                host.borrow_mut()
                    .spend(instructions)
                    .map_err(|cause| meter::stop(lua, cause))
            })?;
            lua.set_app_data(Meter::new(reporter));
            redis::connect(scope, &self.sandbox.redis, &host)?;

            // The end of the scope must not fail for lack of memory, so the limit is lifted before it.
            lua.set_memory_limit(SCRIPT_MEMORY_BYTES_MAX)?;
            let outcome = self.execute(&script, call, out);
            lua.set_memory_limit(0)?;
            outcome
        });

        if let Some(meter) = lua.remove_app_data::<Meter>() {
            meter.finish(host.into_inner())?;
        }

        // A script's own errors have become its reply. Only a lack of heap or stack space remains.
        outcome.map_err(|_| ScriptStop::Memory)
    }

    fn cached_function(&mut self, digest: &ScriptDigest, code: &[u8]) -> mlua::Result<Function> {
        if let Some(key) = self.scripts.get(digest) {
            return self.lua.registry_value(key);
        }

        let script = source::compile(
            &self.lua,
            code,
            source::CHUNK_NAME,
            self.sandbox.globals.clone(),
        )?;
        self.scripts
            .insert(*digest, self.lua.create_registry_value(&script)?);
        Ok(script)
    }

    fn execute(
        &self,
        script: &Function,
        call: &ScriptCall<'_>,
        out: &mut ReplyWriter,
    ) -> mlua::Result<()> {
        let keys = self.string_array(call.keys)?;
        let arguments = self.string_array(call.arguments)?;
        let (has_succeeded, result): (bool, Value) =
            self.sandbox.run.call((script, keys, arguments))?;
        if has_succeeded {
            return script_reply::write(&self.lua, &result, out);
        }

        out.error(&errors::reply_text(&self.lua, result, call.digest)?);
        Ok(())
    }

    fn string_array(&self, strings: &[&[u8]]) -> mlua::Result<Table> {
        let array = self.lua.create_table_with_capacity(strings.len(), 0)?;
        for (index, string) in strings.iter().enumerate() {
            array.raw_seti(index + 1, meter::string(&self.lua, string)?)?;
        }

        Ok(array)
    }
}
