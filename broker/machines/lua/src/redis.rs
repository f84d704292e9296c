//! The `redis` library.

use std::cell::RefCell;

use mlua::{BorrowedBytes, Error, Lua, MultiValue, Result, Scope, Table, Value};
use raftline_proto::resp::reply::Protocol;
use raftline_proto::resp::script::ScriptHost;

use crate::errors::{self, ErrorReply};
use crate::limits::VALUE_INSTRUCTIONS;
use crate::native::{Arguments, Library, run_state, tagged};
use crate::{command_reply, meter, numbers, source};

type Host<'a> = RefCell<&'a mut dyn ScriptHost>;

/// One argument of a command.
enum Word {
    String(BorrowedBytes),
    Number(String),
}

impl Word {
    fn new(value: &Value) -> Option<Self> {
        match value {
            Value::String(string) => Some(Self::String(string.as_bytes())),
            other => Some(Self::Number(numbers::format(
                numbers::of(other)?,
                numbers::EXACT_DIGITS,
            ))),
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::String(bytes) => bytes,
            Self::Number(text) => text.as_bytes(),
        }
    }
}

/// Creates the library with the functions that need no host.
pub(crate) fn install(lua: &Lua) -> Result<Table> {
    let library = Library::open(lua, "redis")?;
    library.define("error_reply", error_reply)?;
    library.define("status_reply", status_reply)?;
    library.define("sha1hex", sha1_hex)?;
    library.define("log", log)?;
    library.define("setresp", set_protocol)?;
    library.define("set_repl", set_replication)?;
    library.define("replicate_commands", |_, _| Ok(true))?;

    // These do nothing outside a session of Redis' debugger.
    library.define("breakpoint", |_, _| Ok(false))?;
    library.define("debug", |_, _| Ok(()))?;

    library.table.raw_set("REDIS_VERSION", "7.0.15")?;
    for (name, value) in CONSTANTS {
        library.table.raw_set(name, value)?;
    }

    Ok(library.table)
}

/// Adds the functions that use the host of one run.
pub(crate) fn connect<'scope>(
    scope: &'scope Scope<'scope, '_>,
    library: &Table,
    host: &'scope Host<'_>,
) -> Result<()> {
    let call = scope.create_function(|lua, values| run_command(lua, host, &values))?;
    library.raw_set("call", call)?;

    let protected_call = scope.create_function(|lua, values| {
        run_command(lua, host, &values).or_else(|error| match error.downcast_ref() {
            Some(ErrorReply(text)) => tagged(lua, "err", text.as_str()),
            None => Err(error),
        })
    })?;
    library.raw_set("pcall", protected_call)?;

    let check = scope.create_function(|lua, values| {
        with_command(lua, &values, |command| host.borrow().allows(command))?
            .ok_or_else(|| errors::reply("Invalid command passed to redis.acl_check_cmd()"))
    })?;
    library.raw_set("acl_check_cmd", check)
}

fn run_command(lua: &Lua, host: &Host<'_>, values: &MultiValue) -> Result<Value> {
    let protocol = *run_state::<Protocol>(lua)?;
    let reply = with_command(lua, values, |command| {
        host.borrow_mut().call(command, protocol)
    })?
    .map_err(|cause| meter::stop(lua, cause))?;

    match reply.strip_prefix(b"-") {
        Some(text) => Err(Error::external(ErrorReply(errors::clip(
            text.trim_ascii_end(),
        )))),
        None => command_reply::read(lua, &mut reply.as_slice()),
    }
}

fn with_command<R>(
    lua: &Lua,
    values: &MultiValue,
    action: impl FnOnce(&[&[u8]]) -> R,
) -> Result<R> {
    if values.is_empty() {
        return Err(errors::reply(
            "Please specify at least one argument for this redis lib call",
        ));
    }

    meter::spend(lua, values.len() * VALUE_INSTRUCTIONS)?;
    let words: Option<Vec<Word>> = values.iter().map(Word::new).collect();
    let words = words.ok_or_else(|| {
        errors::reply("Lua redis lib command arguments must be strings or integers")
    })?;
    let command: Vec<&[u8]> = words.iter().map(Word::bytes).collect();

    // A script can pass one large string thousands of times, and the host would copy each.
    meter::reserve(lua, command.iter().map(|word| word.len()).sum())?;
    Ok(action(&command))
}

fn error_reply(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() != 1 || !arguments.value(1).is_string() {
        return tagged(lua, "err", WRONG_ARGUMENTS);
    }

    let text = errors::clip(&arguments.bytes(1)?);
    let text = text
        .strip_prefix('-')
        .unwrap_or(&text)
        .trim_end_matches(['\r', '\n']);
    let code = if text.contains(' ') { "" } else { "ERR " };
    tagged(
        lua,
        "err",
        meter::string(lua, format!("{code}{text}").as_bytes())?,
    )
}

fn status_reply(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() != 1 || !arguments.value(1).is_string() {
        return tagged(lua, "err", WRONG_ARGUMENTS);
    }

    tagged(lua, "ok", arguments.value(1))
}

fn sha1_hex(lua: &Lua, arguments: &Arguments<'_>) -> Result<Value> {
    if arguments.count() != 1 {
        return Err(errors::reply("wrong number of arguments"));
    }

    // Other types count as the empty string, such as the `false` of a missing key.
    let text = lua
        .coerce_string(arguments.value(1).clone())?
        .map(|text| text.as_bytes());
    let text = text.as_deref().unwrap_or_default();
    meter::spend(lua, text.len())?;
    meter::string(lua, &source::digest(text))
}

/// Checks the arguments and discards the message, so that clients cannot fill the broker's log.
fn log(_: &Lua, arguments: &Arguments<'_>) -> Result<()> {
    if arguments.count() < 2 {
        return Err(errors::reply("redis.log() requires two arguments or more."));
    }

    match arguments.integer(1) {
        Ok(0..=3) => Ok(()),
        Ok(_) => Err(errors::reply("Invalid debug level.")),
        Err(_) => Err(errors::reply(
            "First argument must be a number (log level).",
        )),
    }
}

fn set_protocol(lua: &Lua, arguments: &Arguments<'_>) -> Result<()> {
    if arguments.count() != 1 {
        return Err(errors::reply("redis.setresp() requires one argument."));
    }

    *run_state(lua)? = match arguments.integer(1) {
        Ok(2) => Protocol::Resp2,
        Ok(3) => Protocol::Resp3,
        _ => return Err(errors::reply("RESP version must be 2 or 3.")),
    };
    Ok(())
}

/// Only checks the flags. Replicas must not diverge, so every write is replicated.
fn set_replication(_: &Lua, arguments: &Arguments<'_>) -> Result<()> {
    if arguments.count() != 1 {
        return Err(errors::reply("redis.set_repl() requires one argument."));
    }

    match arguments.integer(1) {
        Ok(0..=3) => Ok(()),
        _ => Err(errors::reply(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
    }
}

const WRONG_ARGUMENTS: &str = "ERR wrong number or type of arguments";

const CONSTANTS: [(&str, u32); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_REPLICA", 2),
    ("REPL_SLAVE", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_00_0f),
];
