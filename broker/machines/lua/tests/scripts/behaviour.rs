//! Conversions, errors, flags and isolation.

use raftline_proto::resp::reply::Protocol;

use crate::host::Session;

#[test]
fn results_become_replies() {
    let mut session = Session::new();
    session.expect(
        "return {KEYS[1], ARGV[1], -2.7, true, false, {}, nil, 1}",
        "*6 $3 key $8 argument :-2 :1 $-1 *0",
    );
    session.expect("return setmetatable({}, {__index = error})", "*0");
    session.expect("return _G", "*0");
    session.expect("return server.status_reply('a\\r\\nb')", "+a  b");
    session.expect("return redis.error_reply('-CODE text')", "-CODE text");
    session.expect("return redis.error_reply('text')", "-ERR text");
    session.expect(
        "return redis.call('echo', 2^53, 0.1, 1e20)",
        "*3 $16 9007199254740992 $19 0.10000000000000001 $5 1e+20",
    );
    session.expect("return redis.call('reply', '*-1\\r\\n') == false", ":1");
    session.expect(
        "return {redis.acl_check_cmd('set'), redis.acl_check_cmd('set', 1)}",
        "*2 :1 $-1",
    );
}

#[test]
fn resp3_replies_pass_through_a_script() {
    let mut session = Session::new();
    for (resp3, resp2) in [
        ("_", "$-1"),
        ("#f", ":0"),
        (",1.5", "$3 1.5"),
        ("(12", "$2 12"),
        ("=5 txt:a", "$1 a"),
        ("%1 :1 +a", "*2 :1 +a"),
        ("~1 :7", "*1 :7"),
        ("*1 -ERR", "*1 -ERR"),
    ] {
        let script = format!(
            "redis.setresp(3) return redis.call('reply', '{}\\r\\n')",
            resp3.replace(' ', "\\r\\n")
        );
        session.protocol = Protocol::Resp3;
        session.expect(&script, resp3);

        session.protocol = Protocol::Resp2;
        session.expect(&script, resp2);
    }
}

#[test]
fn errors_name_the_script_and_the_line() {
    let mut session = Session::new();
    for (script, error) in [
        ("return redis.call('x')", "DENIED by the host"),
        ("error('text')", "ERR user_script:2: text"),
        ("error({err = 'CODE text'})", "CODE text"),
        ("error({})", "ERR unknown error"),
        ("error()", "ERR nil"),
        (
            "a = 1",
            "ERR user_script:2: Attempt to modify a readonly table",
        ),
        (
            "return a",
            "ERR user_script:2: Script attempted to access nonexistent global variable 'a'",
        ),
        (
            "redis.call('echo', {})",
            "ERR Lua redis lib command arguments must be strings or integers",
        ),
        (
            "return cjson.decode('[1,]')",
            "ERR user_script:2: Expected value but found T_ARR_END at character 4",
        ),
    ] {
        session.expect(
            &format!("#!lua\n{script}"),
            &format!("-{error} script: SHA, on @user_script:2."),
        );
    }

    session.expect_error(
        "return (",
        "ERR Error compiling script (new function): user_script:1:",
    );
    session.expect("return redis.pcall('x')", "-DENIED by the host");
    session.expect(
        "return {pcall(redis.call, 'x')}",
        "*2 $-1 $18 DENIED by the host",
    );
    session.expect("return {xpcall(redis.call, type)}", "*2 $-1 $5 table");
}

#[test]
fn shebang_flags_are_checked() {
    let mut session = Session::new();
    session.expect("#!lua flags=\nreturn redis.call('set')", "+OK");
    session.expect_error(
        "#!lua flags=allow-oom,no-writes\nredis.call('set')",
        "DENIED",
    );
    session.expect_error("#!js\n", "Unexpected engine");
    session.expect_error("#!lua a=b\n", "Unknown lua shebang option");
    session.expect_error("#!lua flags=a\n", "Unexpected flag");

    session.is_read_only = true;
    session.expect_error("redis.call('set')", "DENIED");
    session.expect_error("#!lua\n", "write flag");
}

#[test]
fn scripts_reach_no_files_or_bytecode() {
    let mut session = Session::new();
    for name in "io os debug package require dofile loadfile print newproxy getfenv setfenv native"
        .split(' ')
    {
        session.expect_error(&format!("return {name}"), "nonexistent global");
        session.expect_error(
            &format!("loadstring('return {name}')()"),
            "nonexistent global",
        );
    }

    session.expect_error("\x1bLua", "Error compiling");
    session.expect_error(
        "return loadstring(string.dump(function() end))()",
        "attempt to call a nil value",
    );
}

#[test]
fn scripts_leave_nothing_behind() {
    let mut session = Session::new();
    for script in [
        "redis = 1",
        "redis.call = 1",
        "rawset(_G, 'a', 1)",
        "table.insert(math, 1)",
        "setmetatable(_G, {})",
        "getmetatable(_G).__index = 1",
        "getmetatable('').__index.len = 1",
        "select(2, pairs(bit)).a = 1",
        "loadstring('a = 1')()",
    ] {
        session.expect_error(script, "Attempt to modify a readonly table");
    }

    let probe = "return {false, cjson.encode(1.25), math.random(1e9), KEYS}";
    let reply = session.run(probe).unwrap();
    session.expect(
        "redis.setresp(3) cjson.encode_number_precision(1) math.randomseed(5) KEYS[2] = 1",
        "$-1",
    );
    session.expect(probe, &reply);

    session.seed += 1;
    assert_ne!(session.run(probe).unwrap(), reply);
}
