-- Makes the globals of Luau those that a script finds in Redis. Runs once, before they are frozen.

local function keep_only(library, names)
    for name in pairs(library) do
        if not string.find(names, "%f[%w_]" .. name .. "%f[^%w_]") then
            library[name] = nil
        end
    end
end

local globals, strings, tables, numbers = _G, string, table, math
local protected, sort, freeze, spread = pcall, table.sort, table.freeze, unpack

for path, native in pairs(natives) do
    local library, name = string.match(path, "^(.*)%.(.*)$")
    globals[library] = globals[library] or {}
    globals[library][name] = native
end

keep_only(globals, [[_G assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable
    ipairs loadstring math next os pairs pcall rawequal rawget rawset redis select setmetatable
    string struct table tonumber tostring type unpack xpcall]])
keep_only(strings, "byte char find format gmatch gsub len lower match rep reverse sub upper")
keep_only(tables, "concat foreach foreachi getn insert maxn remove sort")
keep_only(os, "clock")

for name, value in pairs({
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.2.4", REDIS_VERSION_NUM = 0x070204,
    replicate_commands = function() return true end,
    breakpoint = function() return false end,
    debug = function() end,
}) do
    globals.redis[name] = value
end

-- A command that fails raises a table, and who catches it gets its text.
local function caught(ok, ...)
    local raised = ...
    if not ok and type(raised) == "table" and type(raised.err) == "string" then
        return false, raised.err
    end
    return ok, ...
end

function globals.pcall(...)
    return caught(protected(...))
end

function globals.load(reader)
    local pieces = {}
    for piece in reader do
        if piece == "" then break end
        pieces[#pieces + 1] = piece
    end
    return loadstring(table.concat(pieces))
end

-- Time is looked at between calls, so that none of them may take hours.
local function ascending(one, other) return one < other end

-- A call from one native function to another is not seen.
local function seen(callback)
    return function(one, other) return (callback(one, other)) end
end

function tables.sort(list, order)
    sort(list, order and seen(order) or ascending)
end

for _, name in ipairs({ "foreach", "foreachi" }) do
    local walk = tables[name]
    tables[name] = function(list, visit) return walk(list, seen(visit)) end
end

-- These read any count of strings as numbers. If that takes too long, it does so here first.
for name, library in pairs({ max = numbers, min = numbers, char = strings, format = strings }) do
    local native = library[name]
    library[name] = function(...)
        if select("#", ...) > 8 then
            for _, argument in pairs({ ... }) do tonumber(argument) end
        end
        return native(...)
    end
end

for _, name in ipairs({ "find", "gmatch", "gsub", "match" }) do
    local search = strings[name]
    strings[name] = function(text, pattern, ...)
        local are_strings = type(text) == "string" and type(pattern) == "string"
        if are_strings and #text * (#pattern - 32) > 2 ^ 28 then
            error("the pattern is too long for a string of this length", 2)
        end
        return search(text, pattern, ...)
    end
end

-- Luau spreads a million values, Redis 8000: Dramatiq tries until it fails, at each start.
function globals.unpack(list, first, last)
    if type(list) ~= "table" then
        error("invalid argument #1 to 'unpack' (table expected, got " .. type(list) .. ")", 2)
    end
    local count = (tonumber(last) or #list) - (tonumber(first) or 1) + 1
    if count >= 8000 then error("too many results to unpack", 2) end
    return spread(list, first, last)
end

function globals.cjson.new() return cjson end

globals._VERSION, globals.server = "Lua 5.1", globals.redis
strings.gfind, numbers.mod = strings.gmatch, numbers.fmod

setmetatable(globals, freeze({
    __index = function(_, name)
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
}))
