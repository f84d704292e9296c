-- This script also passes on Valkey: `valkey-cli --eval libraries.lua`.

local function expect(expected, ...)
  local found = table.concat({ ... }, " ")
  if found ~= expected then
    error("expected " .. expected .. ", found " .. found, 2)
  end
end

local function rejects(cause, ...)
  local has_succeeded, text = pcall(...)
  if has_succeeded or not text:find(cause, 1, true) then
    error("expected " .. cause .. ", found " .. tostring(text), 2)
  end
end

local function hex(bytes)
  return (bytes:gsub(".", function(byte)
    return bit.tohex(byte:byte(), 2)
  end))
end

expect("a9993e364706816aba3e25717850c26c9cd0d89d", redis.sha1hex("abc"))

math.randomseed(0)
expect("171 750", math.random(1000), math.random(1, 1000))

expect("-1 2 7 15 -1", bit.tobit(2 ^ 32 - 1), bit.band(6, "3"), bit.bor(1, 2, 4), bit.rshift(-1, 28), bit.arshift(-1, 28))
expect("2 00FF 01000000", bit.rol(1, 33), bit.tohex(255, -4), bit.tohex(bit.bswap(1)))

expect('[1,null,{},{"a":true},{"0":0.5}]', cjson.encode({ 1, nil, {}, { a = true }, { [0] = 0.5 } }))
expect("[1700000000000,1e+14,1.5e-05,0.33333333333333]", cjson.encode({ 17e11, 1e14, 1.5e-5, 1 / 3 }))
expect('"\\/\\n\\u0000\255"', cjson.encode("/\n\0\255"))
expect("c3a9f09f988009", hex(cjson.decode('"\\u00e9\\ud83d\\ude00\\t"')))
expect('{"a":[-2000,null,false]}', cjson.encode(cjson.decode(' { "a" : [-2e3, null, false] } ')))
rejects("excessively sparse", cjson.encode, { [20] = 1 })
rejects("must not be NaN", cjson.encode, 0 / 0)
rejects("invalid unicode escape code at character 2", cjson.decode, '"\\ud83d"')
rejects("Expected the end but found T_NUMBER at character 3", cjson.decode, "1 2")

expect("7fcc80e0d0dfca3fc00000c0c39081a16101", hex(cmsgpack.pack(127, 128, -32, -33, 1.5, nil, true, {}, { a = 1 })))
for power = 0, 62 do
  local numbers = { 2 ^ power, 2 ^ power - 1, -2 ^ power, -2 ^ power - 1, power / 7 }
  expect(table.concat(numbers, " "), unpack(cmsgpack.unpack(cmsgpack.pack(numbers))))
end
for _, length in ipairs({ 0, 31, 32, 255, 256, 65536 }) do
  expect(("a"):rep(length), cmsgpack.unpack(cmsgpack.pack(("a"):rep(length))))
end
expect("2 2", cmsgpack.unpack_one("\1\2\3", 1))
expect("-1 2 3", cmsgpack.unpack_limit("\1\2\3", 5, 1))
rejects("Missing bytes", cmsgpack.unpack, "\221\255\255\255\255")
rejects("Bad data format", cmsgpack.unpack, "\193")

expect("1.5 abc 20", struct.unpack("dLc0", struct.pack("dLc0", 1.5, 3, "abc")))
expect("01000000fffffffe610000", hex(struct.pack(">!4bisx", 1, -2, "a")))
expect("-2 a 7", struct.unpack("<i3s", "x\254\255\255a\0", 2))
expect("16", struct.size("!bd"))
rejects("data string too short", struct.unpack, "d", "a")

local list = { 3, 1 }
table.insert(list, 2)
table.insert(list, 1, 4)
table.sort(list)
expect("1 4 2 2 3", table.remove(list, 1), table.remove(list), table.maxn(list), unpack(list))
expect("1 2", coroutine.wrap(function(first)
  coroutine.yield(first, 2)
end)(1))

return redis.status_reply("OK")
