//! Checks that Lua's errors and the limits work with `panic = "abort"`. Tests cannot show that, because they always unwind.
//!
//! Run it with `just long lua_errors`.

#[path = "../tests/scripts/host.rs"]
mod host;
#[path = "../tests/scripts/runaways.rs"]
mod runaways;

use std::process::ExitCode;

use raftline_proto::resp::script::ScriptStop;

use host::Session;
use runaways::{ENDLESS, OVERSIZED, with_handlers};

fn main() -> ExitCode {
    if cfg!(panic = "unwind") {
        eprintln!("Nothing was checked, because this build unwinds. Run it with --release.");
        return ExitCode::FAILURE;
    }

    let mut session = Session::new();
    session.expect_error("return (", "Error compiling");
    session.expect_error("error('text')", "user_script:1: text");
    session.expect_error("redis.call('x')", "DENIED");
    session.expect_error("coroutine.wrap(function() cjson.decode('') end)()", "T_END");
    session.expect_error("local function f() f() end f()", "stack overflow");
    session.expect(include_str!("../tests/scripts/libraries.lua"), "+OK");

    for script in OVERSIZED.iter().copied().flat_map(with_handlers) {
        assert_eq!(session.run(&script), Err(ScriptStop::Memory), "{script}");
    }

    session.budget = 400_000;
    for script in ENDLESS.iter().copied().flat_map(with_handlers) {
        assert_eq!(session.run(&script), Err(ScriptStop::Host), "{script}");
    }

    println!("Lua's errors and limits work without unwinding.");
    ExitCode::SUCCESS
}
