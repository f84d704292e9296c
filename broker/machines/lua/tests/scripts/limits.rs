//! The limits of work, memory and stack.

use raftline_proto::resp::script::{ScriptEngine, ScriptStop};

use crate::host::Session;
use crate::runaways::{ENDLESS, OVERSIZED, with_handlers};

#[test]
fn the_work_limit_cannot_be_caught() {
    let mut session = Session::new();
    session.budget = 400_000;

    for script in ENDLESS.iter().copied().flat_map(with_handlers) {
        assert_eq!(session.run(&script), Err(ScriptStop::Host), "{script}");
        session.expect("return 1", ":1");
    }

    assert_eq!(
        session.run("local t = {} t[1] = t t[2] = t return t"),
        Err(ScriptStop::Host)
    );
}

#[test]
fn the_memory_limit_cannot_be_caught() {
    let mut session = Session::new();
    for script in OVERSIZED.iter().copied().flat_map(with_handlers) {
        assert_eq!(session.run(&script), Err(ScriptStop::Memory), "{script}");
        assert_eq!(session.engine.memory_bytes(), 0);
    }

    let shared = "local t = {('a'):rep(1e6)} for i = 1, 60 do t = {t, t} end return t";
    assert_eq!(session.run(shared), Err(ScriptStop::Memory));
}

#[test]
fn garbage_does_not_exhaust_the_memory() {
    Session::new().expect(
        "local s = ('a'):rep(4e6) for i = 1, 50 do local _ = s .. i end return 1",
        ":1",
    );
}

#[test]
fn an_idle_interpreter_stays_small() {
    let mut session = Session::new();
    assert_eq!(session.engine.memory_bytes(), 0);

    session.expect("KEYS[1] = ('a'):rep(1e7) .. 'b'", "$-1");
    assert!(session.engine.memory_bytes() <= 2 << 20);

    for length in 20_000..20_200 {
        session.expect(
            &format!("return #'{}'", "a".repeat(length)),
            &format!(":{length}"),
        );
        assert!(session.engine.memory_bytes() <= 2 << 20);
    }
}

#[test]
fn a_script_is_compiled_once() {
    let script = format!("return 1 --{}", "a".repeat(10_000));
    let mut session = Session::new();
    session.budget = 5000;
    assert_eq!(session.run(&script), Err(ScriptStop::Host));

    assert_eq!(session.engine.check(script.as_bytes()), Ok(()));
    session.expect(&script, ":1");
}

#[test]
fn extreme_arguments_are_handled() {
    let mut session = Session::new();
    session.expect("return (''):rep(1e18)", "$0");
    session.expect_error("unpack({}, 0, 2^31 - 1)", "too many results");
    session.expect_error("table.insert({}, 2^31, 1)", "out of bounds");
    session.expect_error("cmsgpack.unpack(('a'):rep(1e5))", "too many results");
    session.expect_error(
        &format!("local a return a{}", " or a".repeat(20_000)),
        "more than 10000",
    );

    for (count, item) in [(7999, "i"), (7900, "'a' .. i")] {
        let script = format!(
            "local t = {{}} for i = 1, {count} do t[i] = {item} end return redis.call('count', 'key', unpack(t))"
        );
        session.expect(&script, &format!(":{}", count + 1));
    }
}

#[test]
fn deep_recursion_needs_less_than_half_of_a_threads_stack() {
    let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(|| {
        let mut session = Session::new();
        for (script, error) in [
            ("local function f() f() end f()", "stack overflow"),
            ("local function f() ('a'):gsub('.', f) end f()", "stack overflow"),
            ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
            ("local t = {} t.t = t cjson.encode_max_depth(1e9) cjson.encode(t)", "nesting (1001)"),
            ("cjson.decode(('['):rep(1e5))", "too many nested"),
            ("cmsgpack.unpack(('\\145'):rep(1e5))", "Too many nested"),
            ("('a'):rep(1e4):find(('a?'):rep(1e4))", "too complex"),
        ] {
            let nested = format!("local function nest(n) if n > 0 then table.sort({{1, 2}}, function() nest(n - 1) end) else {script} end end nest(180)");
            session.expect_error(&nested, error);
        }

        let reply = format!("{}-ERR reached lua stack limit", "*1 ".repeat(128));
        session.expect("local t = {} t[1] = t return t", &reply);
    });

    thread.unwrap().join().unwrap();
}
