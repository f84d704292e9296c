-- Returns a heading, and one line for each call with a random pattern. The test defines `seed`.

local ITEMS = {
  "a", "b", ".", "%a", "%D", "%s", "[ab]", "[^a]", "[a-c1]", "[]%d-]", "*", "+", "-", "?", "(", ")", "()", "(.)", "(a*)",
  "%1", "%b()", "%f[%w]", "^", "$", "%", "[", "]",
}
local CHARACTERS = { "a", "a", "b", "1", " ", "(", ")", "^", "]" }

local function random(count)
  seed = seed * 16807 % 2147483647
  return seed % count + 1
end

local function sample(choices, length_max)
  local text = ""
  for _ = 2, random(length_max + 1) do
    text = text .. choices[random(#choices)]
  end
  return text
end

local function all_matches(subject, pattern)
  local matches = {}
  for first, second in subject:gmatch(pattern) do
    matches[#matches + 1] = first .. "/" .. tostring(second)
  end
  return unpack(matches)
end

local lines = { "results" }
local function record(action, subject, pattern, ...)
  local results = { pcall(action, subject, pattern, ...) }
  local outcome = results[1] and table.concat(results, ",", 2) or "error"
  lines[#lines + 1] = string.format("%q %q %q", subject, pattern, outcome)
end

for _ = 1, 200 do
  local subject = sample(CHARACTERS, 10)
  local pattern = sample(ITEMS, 4)

  record(string.find, subject, pattern, random(24) - 12)
  record(string.match, subject, pattern)
  record(all_matches, subject, pattern)
  record(string.gsub, subject, pattern, "<%0%1%%>", random(9) - 1)
  record(string.gsub, subject, pattern, string.upper)
  record(string.gsub, subject, pattern, { a = 1, [""] = "-" }, random(9) - 1)
end

return table.concat(lines, "\n")
