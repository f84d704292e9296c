//! A script's text: its digest, its shebang line, and its compilation.

use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, Result, Table};
use raftline_proto::resp::script::{SCRIPT_BYTES_MAX, ScriptDigest};

use crate::limits::BRANCHES_MAX;

/// A script whose shebang line has been parsed.
pub(crate) struct Source<'a> {
    /// The Lua code. It includes the end of the shebang line, which keeps line numbers correct.
    pub body: &'a [u8],
    /// The access that the shebang line declares, if there is one.
    pub access: Option<Access>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

impl<'a> Source<'a> {
    /// Splits off the shebang line, or returns the text of an error reply.
    pub fn parse(text: &'a [u8]) -> std::result::Result<Self, String> {
        if !text.starts_with(b"#!") {
            return Ok(Self {
                body: text,
                access: None,
            });
        }

        let line_end = memchr::memchr(b'\n', text).ok_or("ERR Invalid script shebang")?;
        let line = String::from_utf8_lossy(&text[..line_end]);
        let mut words = line.split_ascii_whitespace();
        let engine = words.next().unwrap_or_default();
        if engine != "#!lua" {
            return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
        }

        let mut access = Access::Write;
        for option in words {
            let Some(flags) = option.strip_prefix("flags=") else {
                return Err(format!("ERR Unknown lua shebang option: {option}"));
            };

            for flag in flags.split_terminator(',') {
                match flag {
                    "no-writes" => access = Access::Read,
                    "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                    _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
                }
            }
        }

        Ok(Self {
            body: &text[line_end..],
            access: Some(access),
        })
    }
}

/// Returns the SHA-1 by which `EVALSHA` names a script.
#[must_use]
pub fn digest(text: &[u8]) -> ScriptDigest {
    let mut digits = [0; 40];
    digits.copy_from_slice(sha1_smol::Sha1::from(text).digest().to_string().as_bytes());
    digits
}

/// Compiles Lua code. Bytecode, and code that exceeds a limit, get a syntax error.
pub(crate) fn compile(lua: &Lua, code: &[u8], name: &str, globals: Table) -> Result<Function> {
    let rejection = |message| {
        Err(Error::SyntaxError {
            message,
            incomplete_input: false,
        })
    };
    if code.len() > SCRIPT_BYTES_MAX {
        return rejection(format!(
            "the script is larger than {SCRIPT_BYTES_MAX} bytes"
        ));
    }

    let branches = code
        .split(|byte| !byte.is_ascii_alphabetic())
        .filter(|word| matches!(*word, b"and" | b"or" | b"elseif" | b"break"));
    if branches.count() > BRANCHES_MAX {
        return rejection(format!(
            "the script uses 'and', 'or', 'elseif' and 'break' more than {BRANCHES_MAX} times"
        ));
    }

    // Lua 5.1's parser does not protect the chunk's name from the garbage collector (CVE-2025-49844).
    let _anchor = lua.create_string(name)?;
    lua.load(code)
        .set_name(name)
        .set_mode(ChunkMode::Text)
        .set_environment(globals)
        .into_function()
}

/// The name of a script in Lua's debug information.
pub(crate) const CHUNK_NAME: &str = "@user_script";
