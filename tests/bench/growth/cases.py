"""The cases, grouped by the growth that they may have. A logarithmic factor is always allowed.

A case is a line of commands. The last one is measured, and the others prepare it. A line that
starts with MULTI is measured whole.

  @name    a key of FIXTURES that all cases share, and change only slightly
  !name    a new copy of that key; without a fixture, a key that does not exist
  < ... >  words that are repeated N times, with # for 1 to N
  $n $mid  N and N / 2; see `variables` in requests.py for the others. $$ is $

Across slots, keys whose names start with a capital letter are in a second slot, and each key with a
# is in its own.
"""

from enum import IntEnum
from typing import NamedTuple


class Order(IntEnum):
    """The exponent of N."""

    CONSTANT = 0
    LINEAR = 1


class Group(NamedTuple):
    instructions: Order
    logged_bytes: Order
    # Its commands must log something.
    writes: bool
    # The smaller N.
    size: int
    cases: str


CONSTANT, LINEAR = Order

FIXTURES = {
    "string": "SET KEY $text",
    "typed": "PICCOLO.SETWITHMETA KEY $text text/plain",
    "word": "SET KEY 1",
    "hash": "HSET KEY < m# # > $long 1",
    "expiring": "COPY !hash KEY; HEXPIRE KEY 90000 FIELDS $n < m# >",
    "list": "RPUSH KEY < m# >",
    "set": "SADD KEY < m# >",
    "pair": "SADD KEY m1 x",
    "zset": "ZADD KEY < # m# >",
    "lex": "ZADD KEY < 0 m# >",
    "zpair": "ZADD KEY 1 m1 2 x",
    "geo": "GEOADD KEY 50 50 here < 1.# 1.# m# >",
    "hll": "PFADD KEY < a# b# c# >",
    "array": "JSON.SET KEY . $array",
    "object": "JSON.SET KEY . $object",
    "map": "JSON.SET KEY . $map",
    "deep": "JSON.SET KEY . $deep",
    "names": "JSON.SET KEY . $names",
    "prose": "JSON.SET KEY . $prose",
    "members": "ZADD KEY < 0 ${padding}# >",
    "fields": "HSET KEY < ${padding}# $padding >",
    "scalar": "JSON.SET KEY . 1",
    "bloom": "BF.INSERT KEY CAPACITY ${n}0 ITEMS < m# >",
    "log": "< XADD KEY # f v ; > XGROUP CREATE KEY g 0",
    "stream": "COPY !log KEY; XREADGROUP GROUP g c STREAMS KEY $new",
}

WITHOUT_CASE = {
    # These take a channel or a cursor in the place of a key, for routing only.
    *("spublish", "ssubscribe", "sunsubscribe", "clusterscan"),
    # It is refused for every key that exists.
    "object|idletime",
}

# These have no N, and a fixed limit.
SWEEPS = ["DBSIZE", "KEYS *", "SCAN 0 COUNT 100", "SCAN 0 MATCH x* COUNT 10000", "RANDOMKEY"]

SMALL_READS = """
STRLEN @string
PICCOLO.GETMETA @typed
GETRANGE @string 5 9
SUBSTR @string -9 -5
GETBIT @string $mid
BITCOUNT @string 5 9
BITPOS @string 1
BITFIELD_RO @string GET u8 $mid
SETNX @string x
MSETNX @string x !New x
DELEX @string IFEQ x
DELIFEQ @string x
EXISTS @string @Set
TOUCH @string @Set
TTL @string
PTTL @hash
EXPIRETIME @expiring
PEXPIRETIME @list
TYPE @stream
OBJECT ENCODING @set
OBJECT ENCODING @string
OBJECT REFCOUNT @hash
OBJECT FREQ @list
MEMORY USAGE @zset
MEMORY USAGE @stream
WATCH @string @stream @Set
RENAMENX @set @Word
COPY @set @Word
EVAL $script 2 @set @Set
EVAL_RO $script 2 @set @Set
EVALSHA $sha 2 @set @Set
EVALSHA_RO $sha 2 @set @Set
FCALL exists 2 @set @Set
FCALL_RO exists 2 @set @Set
HGET @hash m$mid
HMGET @expiring m1 m$mid
HLEN @expiring
HEXISTS @hash m$mid
HSTRLEN @hash m$mid
HRANDFIELD @hash 3 WITHVALUES
HRANDFIELD @expiring -3
HSCAN @hash 0
HTTL @expiring FIELDS 1 m$mid
HPTTL @expiring FIELDS 1 m$mid
HEXPIRETIME @expiring FIELDS 1 m$mid
HPEXPIRETIME @expiring FIELDS 1 m$mid
LLEN @list
LINDEX @list -2
LRANGE @list -3 -1
LPOS @list m9
RPUSH @list x; LPOS @list x RANK -1
SCARD @set
SISMEMBER @set m$mid
SMISMEMBER @set m1 x
SRANDMEMBER @set 3
SSCAN @set 0 MATCH x
SINTER @set @Pair
SINTERCARD 2 @set @Pair
SDIFF @Pair @set
ZCARD @zset
ZSCORE @zset m$mid
ZMSCORE @zset m1 m$mid
ZRANK @lex m$mid
ZREVRANK @zset m$mid
ZCOUNT @zset 5 $mid
ZLEXCOUNT @lex [m2 [m8
ZRANGE @zset $mid $mid
ZREVRANGE @zset 0 2
ZRANGEBYSCORE @zset $mid +inf LIMIT 0 2
ZREVRANGEBYSCORE @zset $mid -inf LIMIT 0 2
ZRANGEBYLEX @lex [m5 + LIMIT 0 2
ZREVRANGEBYLEX @lex [m5 - LIMIT 0 2
ZRANDMEMBER @zset 3
ZSCAN @zset 0
ZINTER 2 @zset @Zpair
ZINTERCARD 2 @zset @Zpair
ZDIFF 2 @Zpair @zset
SORT @list BY nosort LIMIT 0 2 GET !Title*
SORT_RO @zset BY nosort LIMIT 0 2
GEOPOS @geo here
GEOHASH @geo here
GEODIST @geo here m1
GEOSEARCH @geo FROMMEMBER here BYBOX 1 1 km
GEOSEARCH @geo FROMMEMBER m1 BYRADIUS 500 km COUNT 2 ANY
GEORADIUS @geo 50 50 1 km
GEORADIUS_RO @geo 50 50 1 km
GEORADIUSBYMEMBER @geo here 1 km
GEORADIUSBYMEMBER_RO @geo here 1 km
PFCOUNT @hll @Hll
XLEN @stream
XRANGE @stream $mid + COUNT 2
XREVRANGE @stream $mid - COUNT 2
XREAD COUNT 2 STREAMS @stream @Log $mid $mid
XPENDING @stream g
XPENDING @stream g $mid + 2
XCLAIM @stream g last 0 $n; XPENDING @stream g - + 2 last
XINFO STREAM @stream
XINFO STREAM @stream FULL COUNT 2
XINFO GROUPS @stream
XINFO CONSUMERS @stream g
JSON.GET @array $$[$mid].n
JSON.MGET @array @Array [-1]
JSON.TYPE @array
JSON.RESP @array [$mid]
JSON.STRLEN @array [$mid].s
JSON.ARRLEN @array
JSON.ARRINDEX @array . 0 -2
JSON.OBJKEYS @array [$mid]
JSON.OBJLEN @object
JSON.DEBUG MEMORY @array
PICCOLO.JSON.GET @array /$mid
BF.EXISTS @bloom m1
BF.MEXISTS @bloom m1 x
BF.CARD @bloom
BF.INFO @bloom
BF.DEBUG @bloom
"""

SMALL_WRITES = """
SET !string x
SETEX !hash 90000 x
PSETEX !list 90000000 x
PICCOLO.SETWITHMETA !string x text/plain
MSET !list x !New x
MSETEX 2 !list x !New x EX 90000
APPEND @string x; APPEND @string x
SETRANGE @string $mid $unique
SETBIT @string 99 0; SETBIT @string 99 1
BITFIELD @string INCRBY u8 800 1 INCRBY u8 $last_bit 1
INCR @word
DECR @word
INCRBY @word 2
DECRBY @word 2
INCRBYFLOAT @word 1
INCREX @word
UNLINK !set !Word
PERSIST @string; EXPIRE @string 90000
PERSIST @hash; PEXPIRE @hash 90000000
PERSIST @expiring; EXPIREAT @expiring 9000000000
PERSIST @stream; PEXPIREAT @stream 9000000000000
EXPIRE @string 90000; PERSIST @string
RENAME !string !new
RENAME !Word !list
RENAMENX !list !new
SELECT 1; DEL !list; SELECT 0; MOVE !list 1
HSET @hash m$mid $unique
HMSET @expiring $unique 1
HSETNX @hash $unique 1
HSET @hash x 1; HDEL @hash x
HINCRBY @hash m1 1
HINCRBYFLOAT @expiring m1 1
HEXPIRE !hash 90000 FIELDS 1 m1
HPEXPIRE @expiring $unique FIELDS 1 m1
HEXPIREAT @expiring $unique FIELDS 1 m1
HPEXPIREAT @expiring ${unique}000 FIELDS 1 m1
HEXPIRE !hash 90000 FIELDS 1 m1; HPERSIST !hash FIELDS 1 m1
HGETEX @expiring PX $unique FIELDS 1 m1
HSETEX @expiring EX 90000 FIELDS 1 m2 $unique
HSET @expiring x 1; HGETDEL @expiring FIELDS 1 x
LPUSH @list x
LPUSHX @list x
RPUSH @list x
RPUSHX @list x
LPOP @list
RPOP @list 2
LSET @list -2 $unique
LPUSH @list x; LINSERT @list AFTER x y
RPUSH @list x; LREM @list -1 x
LTRIM @list 1 -2
LMOVE @list @List RIGHT LEFT
RPOPLPUSH @List @list
LMPOP 2 !New @list RIGHT
BLPOP !New @list 1
BRPOP !New @list 1
BLMPOP 1 2 !New @list RIGHT
BLMOVE @list @List RIGHT LEFT 1
BRPOPLPUSH @List @list 1
SADD @set $unique
SADD @set y; SREM @set y
SPOP @Set 2
SADD @set y; SMOVE @set @Set y
SINTERSTORE !New @set @Pair
SINTERSTORE !Pair !Pair @set
SDIFFSTORE !Pair !Pair @set
ZADD @zset $mid $unique
ZINCRBY @zset 1 m$mid
ZADD @lex 0 m5x; ZREM @lex m5x
ZREMRANGEBYRANK @zset 50 51
ZADD @zset 7.5 y; ZREMRANGEBYSCORE @zset (7 (8
ZADD @lex 0 m5x; ZREMRANGEBYLEX @lex [m5x [m5y
ZADD @zset 0 y; ZPOPMIN @zset
ZPOPMAX @zset 2
ZMPOP 2 !New @zset MAX
ZADD @zset 0 y; BZPOPMIN !New @zset 1
BZPOPMAX !New @zset 1
BZMPOP 1 2 !New @zset MAX
ZINTERSTORE !Zpair 2 !Zpair @zset
ZDIFFSTORE !Zpair 2 !Zpair @zset
ZRANGESTORE !New @zset 5 6
SORT @list BY nosort LIMIT 0 2 STORE !New
GEOADD @geo 20 20 $unique
GEOSEARCHSTORE !New @geo FROMMEMBER here BYRADIUS 1 km
PFADD !hll a b c d e f g h i j k l
PFMERGE !New @hll
XADD @stream * f v
XADD @stream IDMP p $unique * f v
XADD !log MAXLEN $n * f v
XDEL !log $mid
XDELEX !stream DELREF IDS 1 $mid
XTRIM !log MINID 3
XSETID !log $unique
XCFGSET @stream IDMP-MAXSIZE 7; XCFGSET @stream IDMP-MAXSIZE 8
XADD @stream * f v; XREADGROUP GROUP g c COUNT 1 STREAMS @stream $new
XREADGROUP GROUP g c COUNT 2 STREAMS @stream $mid
XCLAIM @stream g c 0 9 FORCE; XACK @stream g 9
XACKDEL !stream g ACKED IDS 1 $mid
XCLAIM @stream g c 0 8; XNACK @stream g FAIL IDS 1 8
XCLAIM @stream g d 0 $mid
XAUTOCLAIM @stream g d 0 $mid COUNT 2
XGROUP DESTROY @stream h; XGROUP CREATE @stream h $mid
XGROUP CREATE @stream $unique 0; XGROUP DESTROY @stream $unique
XGROUP DELCONSUMER @stream g e; XGROUP CREATECONSUMER @stream g e
XCLAIM @stream g e 0 7 FORCE; XGROUP DELCONSUMER @stream g e
XGROUP SETID !log g $mid
JSON.SET @array [$mid].n $unique
JSON.MSET @array [1].n $unique @Array [1].n $unique
JSON.MERGE @array [$mid] {"n":$unique}
JSON.DEL @array [$mid]
JSON.FORGET !array
JSON.CLEAR !array [$mid]
JSON.TOGGLE @array [$mid].b
JSON.NUMINCRBY @array [$mid].n 1
JSON.NUMMULTBY @array [$mid].n -1
JSON.SET @array [2].n 2; JSON.NUMPOWBY @array [2].n 2
JSON.STRAPPEND @array [$mid].s "x"
JSON.ARRAPPEND @array . 1
JSON.ARRINSERT @array . -9 1
JSON.ARRPOP @array . 0
JSON.ARRTRIM @array . 1 -2
PICCOLO.JSON.SET @array /$mid/n $unique
PICCOLO.JSON.MERGE @array /$mid {"n":$unique}
PICCOLO.JSON.PATCH @array /$mid [{"op":"add","path":"/n","value":$unique}]
PICCOLO.JSON.DEL @array /$mid
BF.RESERVE !new 0.01 ${n}000
BF.ADD @bloom $unique
BF.INSERT @bloom ITEMS $unique
BF.LOADCHUNK !bloom 11 $unique
"""

# Wide and deep documents, long strings, and long names and members.
SHAPES_READ = """
JSON.GET @object $$.m$mid
JSON.GET @map $$.users.m$mid.n
JSON.GET @map $$.users.absent
JSON.TYPE @deep $$${levels}.m$mid
JSON.GET @names $$.${padding}$mid
JSON.STRLEN @prose .s
PICCOLO.JSON.GET @map /users/m$mid
ZRANK @members ${padding}$mid
HGET @fields ${padding}$mid
"""

SHAPES_WRITTEN = """
JSON.SET @object $$.m$mid $unique
JSON.SET @map $$.users.n$unique 1
JSON.SET @map $$.users.m9 1; JSON.DEL @map $$.users.m9
JSON.MERGE @map $$.users {"m$mid":{"n":$unique},"n$unique":1}
JSON.MSET @map $$.users.m1.n $unique @map $$.users.m$mid.n $unique
JSON.NUMINCRBY @deep $$${levels}.m$mid 1
JSON.SET @names $$.${padding}$unique 1
JSON.STRAPPEND @prose .s "x"
PICCOLO.JSON.PATCH @map /users [{"op":"add","path":"/n$unique","value":1}]
PICCOLO.JSON.SET @map /users/m8 1; PICCOLO.JSON.DEL @map /users/m8
ZADD @members 0 ${padding}$unique
HSET @fields ${padding}$mid $unique
"""

LARGE_READS = """
GET @string
DIGEST @string
BITCOUNT @string
SETRANGE !new $n 1; LCS !new !Word
DUMP @zset
PICCOLO.DUMP @log redis-8.8
HGETALL @expiring
HKEYS @hash
HVALS @hash
HMGET @hash < m# >
HRANDFIELD @hash $mid
HTTL @expiring FIELDS $n < m# >
LRANGE @list 0 -1
LPOS @list m$n COUNT 0
SMEMBERS @set
SMISMEMBER @set < m# >
SRANDMEMBER @set $mid
SINTER @set @Set
SUNION @set @Pair
ZRANGE @zset 0 -1 REV
ZMSCORE @zset < m# >
ZRANDMEMBER @zset -$n
ZUNION 2 @zset @Zpair
SORT_RO @list ALPHA
GEOHASH @geo < m# >
GEOSEARCH @geo FROMMEMBER m1 BYRADIUS 500 km ASC
XREVRANGE @stream + -
XPENDING @stream g - + $n
BITFIELD_RO @string < GET u8 # >
JSON.GET @array
JSON.GET @array $$..n
JSON.GET @array < [-#].n >
JSON.OBJKEYS @object
BF.SCANDUMP @bloom 1
"""

# Redis takes linear time, but the change is small, or is one range.
SMALL_CHANGES = """
GETSET !string x
GETDEL !string
GETEX @string PX $unique
DEL !zset
MIGRATE 127.0.0.1 $port !list 1 60000 REPLACE
LSET !list $mid x
LINSERT !list BEFORE m$mid x
LREM !list 0 m$mid
LTRIM !list 5 9
LPOP !list $mid
XTRIM !log MAXLEN 10
XGROUP DESTROY !stream g
XGROUP DELCONSUMER !stream g c
BITOP OR !string !string !Word
SUNIONSTORE !set !set @Pair
SDIFFSTORE !set !set @Pair
ZUNIONSTORE !zset 2 !zset @Zpair
"""

LARGE_WRITES = """
SET !new $text
APPEND !string $text
BITFIELD !string < INCRBY u8 #00 1 >
RESTORE !new 0 $dump
RESTORE-ASKING !new 0 $dump
HSET !new < m# # >
HDEL !hash < m# >
HEXPIRE !hash 90000 FIELDS $n < m# >
HPERSIST !expiring FIELDS $n < m# >
HGETDEL !expiring FIELDS $n < m# >
LPUSH !list < m# >
SADD !new < # >
SREM !set < m# >
ZADD !zset < -# m# >
ZREM !zset < m# >
PFADD !hll < x# >
XADD !new * < f# v >
XDEL !log < # >
XACK !stream g < # >
XCLAIM !stream g d 0 < # > JUSTID
XREADGROUP GROUP g c STREAMS !log $new
JSON.SET !array . $object
JSON.MERGE !object . $object
JSON.NUMINCRBY !array $$..n 1
JSON.DEL !array $$[*].n
JSON.ARRAPPEND !array . < # >
BF.MADD !bloom < x# >
"""

# Redis logs the command. Piccolo replicates results, so it logs each element that is stored, and
# each member that is removed: only lists and streams have records for ranges. Each slot has its own
# replicas, so a key that moves to another slot is copied.
LARGE_RESULTS = """
COPY @zset !New
RENAME !set !New
BITOP NOT !New @string
SUNIONSTORE !New @set @Pair
ZRANGESTORE !New @zset 0 -1
SORT @list ALPHA STORE !New
SPOP !set $mid
RPUSH !new < x y >; LREM !new 0 x
ZREMRANGEBYRANK !zset 5 -5
ZREMRANGEBYSCORE !zset 5 $mid
ZREMRANGEBYLEX !lex [m2 [m8
ZPOPMIN !zset $mid
"""

# A transaction that writes also logs its locks in the slots that it only reads.
READS_OF_MANY_KEYS = """
MGET < @word# >
JSON.MGET < @scalar# > .
EXISTS < @word# >
WATCH < @word# >
SINTER < @pair# >
ZUNION $n < @pair# >
PFCOUNT < @none# >
XREAD COUNT 1 STREAMS < @none# > @log < 0 > 0
EVAL $script $n < @word# >
"""

WRITES_OF_MANY_KEYS = """
MSET < @word# $unique >
MSETNX < !new# 1 >
MSETEX $n < @word# $unique > XX
JSON.MSET < @scalar# . $unique >
DEL < !word# >
BITOP XOR !new < @word# >
SUNIONSTORE !new < @pair# >
BLPOP < @none# > !list 1
"""

LONG_TRANSACTIONS = """
MULTI; INCR @Word; < EVAL $increment 1 !word ; > EXEC
MULTI; < LMOVE !list !List LEFT RIGHT ; > EXEC
"""

GROUPS = [
    Group(CONSTANT, CONSTANT, writes=False, size=1000, cases=SMALL_READS + SHAPES_READ),
    Group(CONSTANT, CONSTANT, writes=True, size=1000, cases=SMALL_WRITES + SHAPES_WRITTEN),
    Group(LINEAR, CONSTANT, writes=False, size=150, cases=LARGE_READS),
    Group(LINEAR, CONSTANT, writes=True, size=150, cases=SMALL_CHANGES),
    Group(LINEAR, LINEAR, writes=True, size=150, cases=LARGE_WRITES + LARGE_RESULTS),
    Group(LINEAR, LINEAR, writes=False, size=40, cases=READS_OF_MANY_KEYS),
    Group(LINEAR, LINEAR, writes=True, size=40, cases=WRITES_OF_MANY_KEYS + LONG_TRANSACTIONS),
]
