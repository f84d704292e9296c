//! Converts errors to the values that scripts catch, and to the replies that clients get.

use std::fmt;

use mlua::{Error, IntoLua, Lua, Result, Value};
use raftline_proto::resp::script::{ScriptDigest, ScriptStop};

use crate::limits::{CAUGHT_BYTES_MAX, ERROR_BYTES_MAX};
use crate::meter;
use crate::native::{run_state, tagged};
use crate::source::CHUNK_NAME;

/// An error whose text starts with a Redis error code. Scripts see it as a table with the field `err`.
#[derive(Debug)]
pub(crate) struct ErrorReply(pub String);

impl fmt::Display for ErrorReply {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for ErrorReply {}

/// The errors of one run.
#[derive(Default)]
pub(crate) struct ErrorState {
    /// The line of the error that ended the script.
    line: Option<usize>,
    /// The size of the tracebacks that mlua holds until Lua collects their errors.
    caught_bytes: usize,
}

/// Creates an error with the code `ERR`.
pub(crate) fn reply(text: &str) -> Error {
    Error::external(ErrorReply(format!("ERR {text}")))
}

/// Prefixes a library function's error with the script's current line, as Lua's own functions do.
pub(crate) fn locate(lua: &Lua, error: Error) -> Error {
    match (error, current_line(lua)) {
        (Error::RuntimeError(text), Some(line)) => {
            Error::runtime(format!("user_script:{line}: {text}"))
        }
        (error, _) => error,
    }
}

/// Records the line of an uncaught error. Lua calls this before it unwinds the stack.
pub(crate) fn record_line(lua: &Lua, error: Value) -> Result<Value> {
    run_state::<ErrorState>(lua)?.line = current_line(lua);
    Ok(error)
}

/// Returns the value that a script sees for a caught error. Fails if the error is a stop, which must not be caught.
pub(crate) fn catch(lua: &Lua, error: Value) -> Result<Value> {
    meter::spend_value(lua, 0)?;

    match error {
        // Lua's `pcall` and `coroutine.resume` report a failed allocation only by this value.
        Value::String(text) if text == "not enough memory" => {
            Err(meter::stop(lua, ScriptStop::Memory))
        }
        Value::Error(error) => script_value(lua, &error),
        other => Ok(other),
    }
}

/// Returns the reply for an error that ended a script.
pub(crate) fn reply_text(lua: &Lua, error: Value, digest: &ScriptDigest) -> Result<String> {
    let text = match catch(lua, error)? {
        Value::Table(table) => match table.raw_get("err")? {
            Value::String(text) => clip(&text.as_bytes()),
            _ => "ERR unknown error".to_owned(),
        },
        Value::String(text) => format!("ERR {}", clip(&text.as_bytes())),
        other => format!("ERR {}", other.to_string()?),
    };

    // A tail call of a Lua function removes the script's frame, and with it the line.
    let line = run_state::<ErrorState>(lua)?.line.unwrap_or(1);
    Ok(format!(
        "{text} script: {}, on {CHUNK_NAME}:{line}.",
        digest.escape_ascii()
    ))
}

/// Converts an error's text to a string of bounded size.
pub(crate) fn clip(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(ERROR_BYTES_MAX)]).into_owned()
}

fn script_value(lua: &Lua, error: &Error) -> Result<Value> {
    match error {
        Error::CallbackError { cause, traceback } => {
            count_traceback(lua, traceback.len())?;
            script_value(lua, cause)
        }
        Error::MemoryError(_) | Error::StackError => Err(meter::stop(lua, ScriptStop::Memory)),
        Error::RuntimeError(text) => text.as_str().into_lua(lua),
        other => match other.downcast_ref() {
            Some(ErrorReply(text)) => tagged(lua, "err", text.as_str()),
            None => other.to_string().into_lua(lua),
        },
    }
}

fn count_traceback(lua: &Lua, bytes: usize) -> Result<()> {
    meter::spend(lua, bytes)?;

    let mut state = run_state::<ErrorState>(lua)?;
    state.caught_bytes += bytes;
    if state.caught_bytes > CAUGHT_BYTES_MAX {
        state.caught_bytes = 0;
        lua.gc_collect()?;
    }

    Ok(())
}

fn current_line(lua: &Lua) -> Option<usize> {
    (1..=LIBRARY_FRAMES_MAX).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            let is_script = frame.source().source.as_deref() == Some(CHUNK_NAME);
            frame.current_line().filter(|_| is_script)
        })?
    })
}

/// The most stack frames that the libraries put between a script and an error.
const LIBRARY_FRAMES_MAX: usize = 8;
