-- Returns the function that runs the top level of a function library. Runs before the prelude
-- removes the parts of Luau that it needs.

local globals, freeze, set_environment, about = _G, table.freeze, setfenv, debug.info
local API = "server.register_function"

-- The bits of `FunctionFlags`.
local FLAG_BITS = {
    ["no-writes"] = 1, ["allow-oom"] = 2, ["allow-stale"] = 4, ["no-cluster"] = 8,
    ["allow-cross-slot-keys"] = 16,
}

local function check(is_true, text)
    if not is_true then error({ err = "ERR " .. text }) end
end

local function is_text(value)
    return type(value) == "string" or type(value) == "number"
end

local function flag_bits(flags)
    check(type(flags) == "table",
        "flags argument to " .. API .. " must be a table representing function flags")
    local bits = 0
    for _, flag in ipairs(flags) do
        local flag_bit = type(flag) == "string" and FLAG_BITS[flag:lower()]
        check(flag_bit, "unknown flag given")
        bits = bit.bor(bits, flag_bit)
    end
    return bits
end

local function named_arguments(arguments)
    check(type(arguments) == "table", "calling " .. API .. " with a single argument is only "
        .. "applicable to Lua table (representing named arguments).")
    local parsed = {}
    for key, value in pairs(arguments) do
        check(is_text(key), "named argument key given to " .. API .. " is not a string")
        key = tostring(key):lower()
        if key == "function_name" or key == "description" then
            check(is_text(value), key .. " argument given to " .. API .. " must be a string")
            parsed[key] = tostring(value)
        elseif key == "callback" then
            check(type(value) == "function",
                "callback argument given to " .. API .. " must be a function")
            parsed.callback = value
        else
            check(key == "flags", "unknown argument given to " .. API)
            parsed.flags = flag_bits(value)
        end
    end
    check(parsed.function_name, API .. " must get a function name argument")
    check(parsed.callback, API .. " must get a callback argument")
    return parsed
end

local function positional_arguments(name, callback)
    check(is_text(name), "first argument to " .. API .. " must be a string")
    check(type(callback) == "function", "second argument to " .. API .. " must be a function")
    return { function_name = tostring(name), callback = callback }
end

-- Like the globals, the result is read-only, and raises an error for an absent field.
local function strict(fields)
    return freeze(setmetatable(fields, getmetatable(globals)))
end

-- Returns the registered functions. As in Redis, the top level sees no global but a small `redis`,
-- so it registers the same functions on every node.
return function(top_level)
    local registered, is_loading, api = {}, true, {}
    for name, value in pairs(globals.redis) do
        if name:find("^LOG_") or name:find("_VERSION") or name:find("_NAME") or name == "log" then
            api[name] = value
        end
    end
    function api.register_function(...)
        check(is_loading, API .. " can only be called on FUNCTION LOAD command")
        local count = select("#", ...)
        check(count == 1 or count == 2, "wrong number of arguments to " .. API)
        local parsed = (count == 1 and named_arguments or positional_arguments)(...)
        parsed.line = about(parsed.callback, "l")
        registered[#registered + 1] = parsed
    end
    strict(api)
    local fallback = {
        __index = strict({
            redis = api, server = api, __pack = __pack, __length = __length, __field = __field,
            __bound = function(alias) return alias end,
        }),
    }
    registered.environment = freeze(setmetatable({}, fallback))
    set_environment(top_level, registered.environment)()
    is_loading, fallback.__index = false, globals
    return registered
end
