//! Scripts that must be stopped.

/// Scripts that use up their work.
pub const ENDLESS: &[&str] = &[
    "while true do end",
    "redis.pcall('stop')",
    "local function f() pcall(f) pcall(f) end f()",
    "local function f() coroutine.resume(coroutine.create(f)) return f() end f()",
    "('a'):rep(40):find(('a*'):rep(40) .. 'b')",
    "('a'):rep(40):match(('a-'):rep(40) .. 'b')",
    "('('):rep(1e5):gmatch('%b()')()",
    "('a'):rep(1e5):gfind('.*b')()",
    "('a'):rep(1e5):gsub('.*b', type)",
    "('a'):rep(1e5):gsub('', ('%0'):rep(1e5))",
    "table.insert({}, -1e9, 1)",
    "local t = {} for i = 1, 1e4 do t[i] = i end while true do table.sort(t, rawequal) end",
    "while true do collectgarbage() end",
    "local s = ('a'):rep(1e6) while true do s:upper() end",
    "local s = ('a'):rep(1e6) while true do local _ = s .. s end",
    "local s = ('a'):rep(1e6) local t = s .. 'b' while s < t do end",
    "local t = {} for i = 1, 60 do t = {t, t} end cjson.encode(t)",
    "local t = {} for i = 1, 9 do t[i] = t end cmsgpack.pack(t)",
];

/// Scripts that use up their memory.
pub const OVERSIZED: &[&str] = &[
    "('a'):rep(1e12)",
    "local s = 'a' while true do s = s .. s end",
    "local t = {} while true do t = {t, 1, 2, 3, 4, 5, 6, 7, 8} end",
    "local t = {} for i = 1, 1e3 do t[i] = ('a'):rep(1e6 + i) end",
    "local t = {('a'):rep(1e6)} for i = 1, 14 do t = {t, t} end cmsgpack.pack(t)",
    "local t = {('a'):rep(1e6)} for i = 2, 999 do t[i] = t[1] end redis.pcall('count', unpack(t))",
];

/// Returns a script alone, and inside each construct that catches errors.
pub fn with_handlers(script: &str) -> [String; 6] {
    let body = format!("function() do {script} end end");
    [
        script.to_owned(),
        format!("return pcall({body})"),
        format!("xpcall({body}, function() while true do end end)"),
        format!("xpcall(error, {body})"),
        format!("coroutine.resume(coroutine.create({body}))"),
        format!("pcall(coroutine.wrap({body}))"),
    ]
}
