-- Makes the globals of Luau those that a script finds in Redis. Runs once, before they are frozen.

local function keep_only(library, names)
    for name in pairs(library) do
        if not string.find(names, "%f[%w_]" .. name .. "%f[^%w_]") then
            library[name] = nil
        end
    end
end

local globals, strings, tables, numbers = _G, string, table, math
local protected, handled, length = pcall, xpcall, rawlen
local freeze, pack = table.freeze, table.pack

for path, native in pairs(natives) do
    local library, name = string.match(path, "^(.*)%.(.*)$")
    globals[library] = globals[library] or {}
    globals[library][name] = native
end

local swap_json_settings = globals.prelude.swap_json_settings
local check_caught = globals.prelude.check_caught
local abort_for_unbound_alias = globals.prelude.abort_for_unbound_alias

keep_only(globals, [[_G assert bit cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable
    ipairs loadstring math next os pairs pcall rawequal rawget rawset redis select setmetatable
    string struct table tonumber tostring type unpack xpcall]])
keep_only(strings, "byte char find format gmatch gsub len lower match rep reverse sub upper")
keep_only(tables, "concat foreach foreachi getn insert maxn remove sort")
keep_only(numbers, [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log
    log10 max min modf pi pow rad random randomseed sin sinh sqrt tan tanh]])
keep_only(coroutine, "create resume running status wrap yield")
keep_only(os, "clock")

-- What preprocess/dialect.rs writes in place of `arg`, `#` and some called fields.
globals.__pack = pack
globals.__length = setmetatable({}, freeze({ __pow = function(_, value) return length(value) end }))
function globals.__field(library, name)
    local value = library[name]
    if value ~= nil then return value end
    return function() error("attempt to call field '" .. name .. "' (a nil value)", 2) end
end

-- What preprocess/aliases.rs writes around the reads of an alias.
function globals.__bound(alias)
    return alias or abort_for_unbound_alias()
end

for name, value in pairs({
    LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
    REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
    REDIS_VERSION = "7.2.4", REDIS_VERSION_NUM = 0x070204, SERVER_NAME = "piccolo",
    replicate_commands = function() return true end,
    breakpoint = function() return false end,
    debug = function() end,
}) do
    globals.redis[name] = value
end

-- A command that fails raises a table, and who catches it gets its text.
local function caught(ok, ...)
    if ok then return ok, ... end
    local raised = ...
    check_caught(raised)
    if type(raised) == "table" and type(raised.err) == "string" then
        return false, raised.err
    end
    return ok, ...
end

function globals.pcall(...)
    return caught(protected(...))
end

local function checked(ok, ...)
    if not ok then check_caught((...)) end
    return ok, ...
end

-- It passes no arguments on. The errors of the body and of the handler are both checked here,
-- since neither reaches the caller.
function globals.xpcall(body, handler)
    return handled(body, type(handler) == "function" and function(raised)
        check_caught(raised)
        local ok, result = checked(protected(handler, raised))
        if not ok then error(result, 0) end
        return result
    end or handler)
end

local resume = coroutine.resume
function globals.coroutine.resume(...)
    return checked(resume(...))
end

function globals.load(reader)
    local pieces = {}
    for piece in reader do
        if piece == "" then break end
        pieces[#pieces + 1] = piece
    end
    return loadstring(table.concat(pieces))
end

local function ascending(one, other) return one < other end

-- Quicksort with the median of three, and the comparisons of Lua 5.1: equal items end up in the
-- same order. Luau's own turns to heapsort, and cannot be interrupted.
local function quicksort(list, low, high, less)
    while low < high do
        if less(list[high], list[low]) then list[low], list[high] = list[high], list[low] end
        if high - low == 1 then return end
        local middle = (low + high) // 2
        if less(list[middle], list[low]) then
            list[low], list[middle] = list[middle], list[low]
        elseif less(list[high], list[middle]) then
            list[high], list[middle] = list[middle], list[high]
        end
        if high - low == 2 then return end
        local pivot, up, down = list[middle], low, high - 1
        list[middle], list[down] = list[down], pivot
        while true do
            repeat
                up += 1
                local is_before = less(list[up], pivot)
                if is_before and up > high then error("invalid order function for sorting", 0) end
            until not is_before
            repeat
                down -= 1
                local is_behind = less(pivot, list[down])
                if is_behind and down < low then error("invalid order function for sorting", 0) end
            until not is_behind
            if down < up then break end
            list[up], list[down] = list[down], list[up]
        end
        list[high - 1], list[up] = list[up], list[high - 1]
        if up - low < high - up then
            quicksort(list, low, up - 1, less)
            low = up + 1
        else
            quicksort(list, up + 1, high, less)
            high = up - 1
        end
    end
end

function tables.sort(list, order)
    if type(list) ~= "table" then
        error("bad argument #1 to 'sort' (table expected, got " .. type(list) .. ")", 2)
    elseif order ~= nil and type(order) ~= "function" then
        error("bad argument #2 to 'sort' (function expected, got " .. type(order) .. ")", 2)
    end
    quicksort(list, 1, length(list), order or ascending)
end

-- Time is looked at between calls, but a call from one native function to another is not seen.
local function seen(callback)
    return function(one, other) return (callback(one, other)) end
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

function tables.setn() error("'setn' is obsolete", 2) end
function strings.dump() error("unable to dump given function", 2) end

local json = globals.cjson
json._NAME, json._VERSION = "cjson", "2.1.0"
globals.cmsgpack._NAME, globals.cmsgpack._VERSION = "cmsgpack", "lua-cmsgpack 0.4.0"

-- The native functions have one set of settings: an instance lends them its own for each call.
function json.new()
    local instance, settings = {}, nil
    local function finish(shared, ok, ...)
        settings = swap_json_settings(shared)
        if not ok then error(..., 3) end
        return ...
    end
    for name, value in pairs(json) do
        local is_native = type(value) == "function" and name ~= "new"
        instance[name] = is_native and function(...)
            return finish(swap_json_settings(settings), protected(value, ...))
        end or value
    end
    return instance
end

globals._VERSION, globals.server = "Lua 5.1", globals.redis
strings.gfind, numbers.mod = strings.gmatch, numbers.fmod

setmetatable(globals, freeze({
    __index = function(_, name)
        local quoted = "'" .. tostring(name) .. "'"
        error("Script attempted to access nonexistent global variable " .. quoted, 2)
    end,
}))
