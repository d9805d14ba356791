-- Round trips of ARGV[1] through each codec. Returns the JSON written back, if there is any, or
-- else how many codecs have accepted the input.
local input = ARGV[1]

local function exact(number) return number end
local function rounded(number) return tonumber(string.format("%.14g", number)) end

local function same(one, other, convert)
    if one ~= one then return other ~= other end
    if type(one) == "number" then return convert(one) == other end
    if type(one) ~= "table" or type(other) ~= "table" then return one == other end
    for key, value in pairs(one) do
        if not same(value, other[key], convert) then return false end
    end
    for key in pairs(other) do
        if one[key] == nil then return false end
    end
    return true
end

-- The results of a call, with their count in `n`; nil after an error.
local function results(ok, ...)
    if ok then return { n = select("#", ...), ... } end
    assert(type((...)) == "string", "an error is not a string")
end

local function check_json()
    local decoded = results(pcall(cjson.decode, input))
    if not decoded then return nil end
    cjson.encode_invalid_numbers(true)
    local json = cjson.encode(decoded[1])
    assert(same(decoded[1], cjson.decode(json), rounded), "cjson: the round trip differs")
    return json
end

-- `cmsgpack.pack` cuts off tables below 16 levels, and `same` cannot look up a table as a key.
local function is_comparable(value, depth)
    if type(value) ~= "table" then return true end
    for key, item in pairs(value) do
        if type(key) == "table" or not is_comparable(item, depth + 1) then return false end
    end
    return depth < 16
end

local function check_msgpack()
    local values = results(pcall(cmsgpack.unpack, input))
    if not values then return 0 end
    local offset = 0
    for index = 1, values.n do
        local value, packed = nil, cmsgpack.pack(values[index])
        offset, value = cmsgpack.unpack_one(input, offset)
        assert((offset == -1) == (index == values.n), "cmsgpack: unpack_one ends elsewhere")
        if is_comparable(value, 0) then
            assert(same(values[index], value, exact), "cmsgpack: unpack_one differs")
            assert(same(value, cmsgpack.unpack(packed), exact), "cmsgpack: the round trip differs")
        end
    end
    return 1
end

-- The first line is the format, and the rest is the data.
local function check_struct()
    local format, data = input:match("^([^\n]*)\n(.*)$")
    local values = format and results(pcall(struct.unpack, format, data))
    if not values then return 0 end
    local bytes, size = values[values.n] - 1, results(pcall(struct.size, format))
    assert(bytes <= #data, "struct: unpack has read past the data")
    assert(not size or size[1] == bytes, "struct: size and unpack disagree")
    -- `c0` consumes the previous value, which `pack` would need.
    if format:find("c0") then return 1 end
    local packed = struct.pack(format, unpack(values, 1, values.n - 1))
    assert(#packed == bytes, "struct: pack and unpack disagree about the size")
    for index, value in ipairs({ struct.unpack(format, packed) }) do
        -- The largest signed integers round up to a number that no longer fits.
        local fits = values[index] ~= 2 ^ 63
        assert(not fits or same(values[index], value, exact), "struct: the round trip differs")
    end
    return 1
end

local accepted = check_msgpack() + check_struct()
return check_json() or accepted
