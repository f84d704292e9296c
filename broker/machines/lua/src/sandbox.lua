-- Builds the environment of scripts. This file sees Lua's real globals, and scripts see only a read-only view of `exports`.

local catch = native.catch
local spend = native.spend
local next_match = native.next_match

local exports = {}

-- Lua 5.1 does not collect when an allocation fails, and its incremental steps fall behind large strings.
-- With this setting, it runs a whole cycle each time that the heap has doubled.
collectgarbage("setstepmul", 0)

local function copy(source)
  local target = {}
  for name, value in pairs(source) do
    target[name] = value
  end
  return target
end

for _, name in ipairs({ "_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "rawequal", "select", "tonumber", "tostring", "type" }) do
  exports[name] = _G[name]
end
for _, name in ipairs({ "coroutine", "math", "string", "table" }) do
  exports[name] = copy(_G[name])
end

-- Checks an argument of the calling function, and returns it. Strings and numbers are converted to each other.
local function expect(value, expected, index, name)
  local found = type(value)
  if found == expected then
    return value
  elseif found == "number" and expected == "string" then
    return tostring(value)
  elseif expected == "number" and tonumber(value) then
    return tonumber(value)
  end

  error(string.format("bad argument #%d to '%s' (%s expected, got %s)", index, name, expected, found), 3)
end

---- Read-only tables. A view is an empty table, so every assignment reaches its metatable.

local READ_ONLY = "Attempt to modify a readonly table"
local contents = {}

local function reject_write()
  error(READ_ONLY, 2)
end

local function view(content, visible_metatable)
  local proxy = setmetatable({}, { __index = content, __newindex = reject_write, __metatable = visible_metatable or false })
  contents[proxy] = content
  return proxy
end

function exports.rawset(target, key, value)
  if contents[target] then
    error(READ_ONLY, 2)
  end
  return rawset(target, key, value)
end

function exports.setmetatable(target, metatable)
  if contents[target] then
    error(READ_ONLY, 2)
  end
  return setmetatable(target, metatable)
end

function exports.rawget(target, key)
  return rawget(contents[target] or target, key)
end

function exports.next(target, key)
  return next(contents[target] or target, key)
end

function exports.pairs(target)
  return contents[target] and exports.next or next, expect(target, "table", 1, "pairs"), nil
end

---- Errors. Every caught error passes through `catch`, which raises it again if the script was stopped.

local function handle(handler, has_succeeded, ...)
  if has_succeeded then
    return true, ...
  end

  local has_handled, result = pcall(handler, catch((...)))
  if not has_handled then
    result = catch(result)
  end
  return false, result
end

local function error_text(value)
  local text = type(value) == "table" and rawget(value, "err")
  return type(text) == "string" and text or value
end

local function identity(value)
  return value
end

local function propagate(has_succeeded, ...)
  if not has_succeeded then
    error(catch((...)), 0)
  end
  return ...
end

function exports.pcall(...)
  return handle(error_text, pcall(...))
end

-- The handler runs after the stack is unwound. Lua's `xpcall` would run it inside a failing hook, where nothing is counted.
function exports.xpcall(body, handler)
  return handle(handler, pcall(body))
end

-- A coroutine has its own instruction counter, and may end before its first hook.
function exports.coroutine.create(body)
  spend(native.HOOK_INSTRUCTIONS)
  return coroutine.create(body)
end

function exports.coroutine.resume(...)
  return handle(identity, coroutine.resume(...))
end

function exports.coroutine.wrap(body)
  local thread = exports.coroutine.create(body)
  return function(...)
    return propagate(coroutine.resume(thread, ...))
  end
end

---- Functions in C, whose work the hook does not see.

-- Small amounts are covered by the instructions around the call.
local function charge(instructions)
  if instructions > 32 then
    spend(math.floor(instructions))
  end
end

local function charge_string(text)
  charge(#text / native.BYTES_PER_INSTRUCTION)
  return text
end

-- One call can convert thousands of long strings to numbers.
local function charge_arguments(...)
  if select("#", ...) > 4 then
    for _, value in next, { ... } do
      if type(value) == "string" then
        charge_string(value)
      end
    end
  end
  return ...
end

function exports.math.max(...)
  return math.max(charge_arguments(...))
end

function exports.math.min(...)
  return math.min(charge_arguments(...))
end

function exports.string.char(...)
  return string.char(charge_arguments(...))
end

function exports.string.format(...)
  return charge_string(string.format(charge_arguments(...)))
end

function exports.string.lower(text)
  return charge_string(string.lower(text))
end

function exports.string.upper(text)
  return charge_string(string.upper(text))
end

function exports.string.reverse(text)
  return charge_string(string.reverse(text))
end

function exports.string.sub(text, first, last)
  return charge_string(string.sub(text, first, last))
end

-- Lua computes with indexes as C integers, which must not overflow.
local function check_index(index)
  if not (index > -2 ^ 30 and index < 2 ^ 30) then
    error("position out of bounds", 3)
  end
  return index
end

function exports.unpack(list, first, last)
  expect(list, "table", 1, "unpack")
  first = first and expect(first, "number", 2, "unpack") or 1
  last = last and expect(last, "number", 3, "unpack") or #list
  if last - first >= native.RESULTS_MAX then
    error("too many results to unpack", 2)
  end

  charge(last - first)

  -- Arguments count toward Lua's limit on results.
  if first == 1 and last == #list then
    return unpack(list)
  end
  return unpack(list, check_index(first), check_index(last))
end

function exports.table.concat(list, separator, first, last)
  local text = table.concat(list, separator, first, last)
  charge(check_index(tonumber(last) or #list) - check_index(tonumber(first) or 1))
  return charge_string(text)
end

function exports.table.insert(list, ...)
  if contents[list] then
    error(READ_ONLY, 2)
  end

  if select("#", ...) == 2 then
    local length = #expect(list, "table", 1, "insert")
    charge(check_index(length) - check_index(expect(..., "number", 2, "insert")))
  end
  table.insert(list, ...)
end

function exports.table.remove(list, index)
  if index then
    local length = #expect(list, "table", 1, "remove")
    charge(check_index(length) - check_index(expect(index, "number", 2, "remove")))
  end
  return table.remove(list, index)
end

-- The callbacks below are always Lua functions, so that the hook runs.
function exports.table.sort(list, precedes)
  check_index(#expect(list, "table", 1, "sort"))
  table.sort(list, function(left, right)
    if precedes then
      return (precedes(left, right))
    end
    return left < right
  end)
end

for _, name in ipairs({ "foreach", "foreachi" }) do
  exports.table[name] = function(list, visit)
    return table[name](list, function(key, value)
      return (visit(key, value))
    end)
  end
end

function exports.table.maxn(list)
  local highest = 0
  for key in next, expect(list, "table", 1, "maxn") do
    if type(key) == "number" and key > highest then
      highest = key
    end
  end
  return highest
end

-- The collector's settings would outlast the script, so changes are ignored.
function exports.collectgarbage(option)
  if option == "count" then
    return collectgarbage("count")
  elseif option == nil or option == "collect" or option == "step" then
    charge(collectgarbage("count") * 1024 / native.BYTES_PER_INSTRUCTION)
    collectgarbage()
    return option == "step" or 0
  elseif option == "stop" or option == "restart" or option == "setpause" or option == "setstepmul" then
    return 0
  end

  error("bad argument #1 to 'collectgarbage' (invalid option)", 2)
end

---- Iteration over the matches of a pattern.

function exports.string.gmatch(subject, pattern)
  subject = expect(subject, "string", 1, "gmatch")
  pattern = expect(pattern, "string", 2, "gmatch")

  -- In `gmatch`, a leading caret is an ordinary character.
  if string.sub(pattern, 1, 1) == "^" then
    pattern = "%" .. pattern
  end

  local position = 0
  local function advance(from, up_to, ...)
    if from then
      position = math.max(up_to, from + 1)
      return ...
    end
  end

  return function()
    return advance(next_match(subject, pattern, position))
  end
end

exports.string.gfind = exports.string.gmatch

local function look_up(replacement, from, up_to, ...)
  if not from then
    return
  elseif type(replacement) == "table" then
    return from, up_to, replacement[...]
  end
  return from, up_to, (replacement(...))
end

function exports.string.gsub(subject, pattern, replacement, count_max)
  if type(replacement) ~= "function" and type(replacement) ~= "table" then
    return string.gsub(subject, pattern, replacement, count_max)
  end

  subject = expect(subject, "string", 1, "gsub")
  pattern = expect(pattern, "string", 2, "gsub")
  count_max = count_max and expect(count_max, "number", 4, "gsub") or math.huge
  if string.sub(pattern, 1, 1) == "^" then
    count_max = math.min(count_max, 1)
  end

  local parts = {}
  local count = 0
  local copied = 0
  local position = 0
  while count + 1 <= count_max do
    local from, up_to, text = look_up(replacement, next_match(subject, pattern, position, type(replacement) == "table"))
    if not from then
      break
    end

    if type(text) == "string" or type(text) == "number" then
      parts[#parts + 1] = string.sub(subject, copied + 1, from)
      parts[#parts + 1] = text
      copied = up_to
    elseif text then
      error("invalid replacement value (a " .. type(text) .. ")", 2)
    end

    count = count + 1
    position = math.max(up_to, from + 1)
  end

  parts[#parts + 1] = string.sub(subject, copied + 1)
  return charge_string(table.concat(parts)), count
end

---- Code that a script compiles.

function exports.loadstring(code)
  return native.loadstring(code, exports._G)
end

function exports.load(read)
  local parts = {}
  for part in expect(read, "function", 1, "load") do
    if part == "" then
      break
    end
    parts[#parts + 1] = part
  end

  return exports.loadstring(table.concat(parts))
end

---- The views, and the entry point.

function cjson.new()
  return copy(cjson)
end

local string_metatable = getmetatable("")
string_metatable.__index = exports.string

for _, name in ipairs({ "bit", "cjson", "cmsgpack", "coroutine", "math", "redis", "string", "struct", "table" }) do
  exports[name] = view(exports[name] or _G[name])
end
exports.server = exports.redis
exports._G = view(exports, view({}))
string_metatable.__metatable = view({ __index = exports.string })

setmetatable(exports, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local function run(script, keys, arguments)
  exports.KEYS = keys
  exports.ARGV = arguments
  local has_succeeded, result = xpcall(script, native.record_line)

  exports.KEYS = false
  exports.ARGV = false
  return has_succeeded, result
end

return exports._G, run
