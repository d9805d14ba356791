-- The parts of generated scripts, for guessing.py and for the simulator's test of the same.
--
-- Empty lines separate the parts. A script is the prelude and some loops. Its arguments are a
-- prefix for its keys, the number of jobs, and the number of one job that is unlike the others.

-- prelude
local prefix, count, odd, result = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3]), 0
local function call(name, key, ...) return redis.call(name, prefix .. key, ...) end
local function try(name, key, ...) return redis.pcall(name, prefix .. key, ...) end
local function add(number) result = result + (tonumber(number) or 1) end

-- setup: creates only the keys that the script in the fourth argument names.
local function fill(key, add_job)
  if not ARGV[4]:find("'" .. key, 1, true) then return end
  call('DEL', key)
  for i = 1, count do add_job(i) end
end
fill('list', function(i) call('RPUSH', 'list', i) end)
fill('due', function(i) call('ZADD', 'due', i, i) end)
fill('set', function(i) call('SADD', 'set', 'member:' .. i) end)
fill('job:', function(i) redis.call('SET', prefix .. 'job:' .. i, i) end)
fill('next:', function(i) redis.call('SET', prefix .. 'next:' .. i, i < count and i + 1 or 0) end)
fill('rare:', function(i) call(i == odd and 'INCR' or 'DEL', 'rare:' .. i) end)
fill('mixed:', function(i)
  call('DEL', 'mixed:' .. i)
  if i == odd then call('SADD', 'mixed:' .. i, i) end
end)
fill('large:', function(i)
  if i <= 8 then call('SET', 'large:' .. i, string.rep('x', i * 5000)) end
end)
call('DEL', 'other')
call('SET', 'flag', 'set')
call('SET', 'length', count)
call('SET', 'total', 0)

-- state: what the script in the fourth argument may have changed.
local keys = {prefix .. 'total'}
for _, name in ipairs({'job:', 'mixed:'}) do
  for i = 1, ARGV[4]:find(name) and count or 0 do table.insert(keys, prefix .. name .. i) end
end
local state = {redis.call('MGET', unpack(keys)), call('ZRANGE', 'due', 0, -1)}
state[3], state[4] = call('LRANGE', 'list', 0, -1), call('LRANGE', 'other', 0, -1)
result = redis.sha1hex(cjson.encode(state))

-- pages until an empty one
while true do
  local ids = call('ZRANGEBYSCORE', 'due', 0, '+inf', 'LIMIT', 0, 20)
  if #ids == 0 then break end
  for _, id in ipairs(ids) do add(call('DEL', 'job:' .. id)) end
  call('ZREM', 'due', unpack(ids))
end

-- pages until a short one
for page = 0, math.huge do
  local ids = call('LRANGE', 'list', 5 * page, 5 * page + 4)
  for _, id in ipairs(ids) do add(call('GET', 'job:' .. id)) end
  if #ids < 5 then break end
end

-- cursor
local cursor = '0'
repeat
  local page = call('SSCAN', 'set', cursor, 'COUNT', 10)
  cursor = page[1]
  add(#page[2])
until cursor == '0'

-- cursor with a call for each element
local cursor = '0'
repeat
  local page = call('SSCAN', 'set', cursor, 'COUNT', 10)
  cursor = page[1]
  for _, member in ipairs(page[2]) do add(call('EXISTS', 'job:' .. member:sub(8))) end
until cursor == '0'

-- pops until nil
while true do
  local id = call('LPOP', 'list')
  if not id then break end
  call('SET', 'job:' .. id, 0)
  add(id)
end

-- counted pops
for _ = 1, call('LLEN', 'list') do add(call('RPUSH', 'other', call('LPOP', 'list') or 0)) end

-- pops of a sorted set
while call('ZCARD', 'due') > 0 do add(call('ZPOPMIN', 'due', 3)[1]) end

-- moves
while call('RPOPLPUSH', 'list', prefix .. 'other') do add(1) end

-- a write for each element
for _, id in ipairs(call('LRANGE', 'list', 0, -1)) do call('INCR', 'job:' .. id) end

-- nested loops
for _, id in ipairs(call('LRANGE', 'list', 0, 9)) do
  for _, due in ipairs(call('ZRANGE', 'due', 0, id)) do add(call('GET', 'job:' .. due)) end
end

-- a stored length
for i = 1, call('GET', 'length') or 1e9 do add(call('INCRBY', 'total', i)) end

-- a chain
local at = count > 0 and '1' or '0'
while at ~= '0' do at = call('GET', 'next:' .. tostring(at)) add(at) end

-- a running total
for i = 1, count do call('SET', 'total', (call('GET', 'total') or 0) + i) end

-- a search that ends early
for _, id in ipairs(call('LRANGE', 'list', 0, -1)) do
  if call('GET', 'rare:' .. id) then add(id) break end
end

-- a temporary key
for i = 1, count / 10 do
  call('SET', 'temporary', string.rep(i % 10, 20000))
  add(call('DEL', 'temporary'))
  call('INCR', 'total')
end

-- ignored replies in one slot
for i = 1, count do redis.call('SET', '{' .. prefix .. '}' .. i, i) end

-- large replies
for i = 1, math.min(count, 8) do add(#(call('GET', 'large:' .. i) or '')) end

-- large replies in a branch that is not taken
if not call('GET', 'flag') then
  for i = 1, 1e9 do add(#(call('GET', 'large:' .. 1 + i % 8) or '')) end
end

-- large writes in a branch that is not taken
if not call('GET', 'flag') then
  for i = 1, count do call('SET', 'needless:' .. i, string.rep('x', 50000)) end
end

-- an endless loop in a branch that is not taken
while call('GET', 'flag') ~= 'set' do call('INCR', 'needless:' .. result) add(1) end

-- branches on replies
for i = 1, count do
  if (call('GET', 'job:' .. i) or 0) % 3 == 0 then call('RPUSH', 'other', i) else add(i) end
end

-- an error in a loop
for i = 1, count do call('INCR', 'mixed:' .. i) end

-- a caught error that ends a loop
for i = 1, count do
  if type(try('APPEND', 'mixed:' .. i, i)) == 'table' then add(i) break end
end

-- computing before a chain
local sum, at = 0, 1
for i = 1, count * 5000 do sum = sum + i % 7 end
for _ = 1, math.min(count - 1, 12) do at = call('GET', 'next:' .. at) or 1 end
add(sum + at)
