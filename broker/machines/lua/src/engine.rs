//! Creates a region's interpreter on demand, and drops it when it has grown or was stopped.

use raftline_proto::resp::reply::ReplyWriter;
use raftline_proto::resp::script::{
    ScriptCall, ScriptDigest, ScriptEngine, ScriptHost, ScriptStop,
};

use crate::interpreter::Interpreter;
use crate::source::{Access, Source, digest};

/// The interpreter of one region. It holds no memory before its first script, and at most 2 MiB between scripts.
#[derive(Debug, Default)]
pub struct LuaEngine {
    interpreter: Option<Interpreter>,
}

impl LuaEngine {
    fn take_interpreter(&mut self) -> mlua::Result<Interpreter> {
        self.interpreter.take().map_or_else(Interpreter::new, Ok)
    }
}

impl ScriptEngine for LuaEngine {
    fn digest(&self, text: &[u8]) -> ScriptDigest {
        digest(text)
    }

    fn memory_bytes(&self) -> usize {
        self.interpreter
            .as_ref()
            .map_or(0, Interpreter::memory_bytes)
    }

    fn check(&mut self, text: &[u8]) -> Result<(), String> {
        let source = Source::parse(text)?;
        let mut interpreter = self
            .take_interpreter()
            .map_err(|error| format!("ERR failed to start Lua: {error}"))?;

        let outcome = interpreter.compile(&digest(text), source.body).map(drop);
        self.interpreter = interpreter.shrink();
        outcome
    }

    fn run(
        &mut self,
        call: &ScriptCall<'_>,
        host: &mut dyn ScriptHost,
        out: &mut ReplyWriter,
    ) -> Result<(), ScriptStop> {
        let source = match Source::parse(call.text) {
            Ok(source) => source,
            Err(text) => {
                out.error(&text);
                return Ok(());
            }
        };

        if call.is_read_only && source.access == Some(Access::Write) {
            out.error("ERR Can not execute a script with write flag using *_ro command.");
            return Ok(());
        }
        if call.is_read_only || source.access == Some(Access::Read) {
            host.forbid_writes();
        }

        // A stop can interrupt the sandbox's own code, so a stopped interpreter is not put back.
        let mut interpreter = self.take_interpreter().map_err(|_| ScriptStop::Memory)?;
        interpreter.run(call, source.body, host, out)?;
        self.interpreter = interpreter.shrink();
        Ok(())
    }
}
