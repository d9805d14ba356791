//! Random scripts that use the Lua libraries, and random commands in several databases, compared
//! with Redis.

use crate::generate::{Random, random_command};
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{Words, compare_all, seeds};

const COMMANDS_PER_SEED: usize = 150;

/// Only the `exact` numbers are formatted alike by Redis 7.0, which writes 17 digits, and by 7.2.
pub(crate) const GRAMMAR: &str = r#"
whole: 0 | 1 | (-1) | 7 | 31 | (-32) | (-33) | 127 | 128 | (-129) | 255 | 256 | 65535 | 65536
    | (-32769) | 2^31 | (-2^31-1) | 2^32 | 1e13
small: 1 | 2 | 3 | 0 | (-1) | 5 | 33
number: <whole> | 0.5 | 0.1 | (-2.75) | 1e-7 | 2^53 | 1e15 | 1e17 | 1e100 | (1/3)
    | (<whole> + <number>)
    | (<number> * 3) | (<whole> % 7) | math.floor(<number>) | math.max(<number>, <number>) | #<text>
    | bit.<bitwise>(<whole>, <whole>) | bit.<unary>(<whole>) | math.random(100) | math.random()
exact: <whole> | 0.5 | (-2.75) | 2^53 | 1e15 | (<whole> + 0.25) | #<text>
bitwise: band | bor | bxor | lshift | rshift | arshift | rol | ror
unary: bnot | tobit | bswap
text: 'a' | ARGV[1] | '' | '12' | 'a b/c' | '\0\1\127\200"\\\n\t' | KEYS[1] | (<text> .. <text>)
    | (<text> .. <number>) | string.rep('xy', <small> * 8) | string.sub(<text>, <small>, <small>)
    | string.upper(<text>) | tostring(<number>) | redis.sha1hex(<text>)
    | bit.tohex(<whole>, <small>)
    | string.format('%d %5.2f %g', <whole>, <number>, <number>) | type(<value>)
    | (string.gsub(<text>, '%a', '%0%0')) | table.concat({<text>, <number>}, ',')
    | string.sub(<text>, <whole>, <whole>) | (string.match(<text>, '.?.?', <whole>) or '')
value: <text> | <number> | true | false | nil | cjson.null | <table> | <table> | tonumber('0x1f')
    | (<number> == <number>)
item: <text> | <number> | true | <table>
table: {} | {1, 2, 3} | ARGV | {<value>} | {<value>, <value>, <value>} | {a = <value>}
    | {[<small>] = <item>} | {<item>, x = <item>} | {id = <item>, name = <item>, at = <item>}
    | {string.byte(string.rep('z', 20), 1, -1)} | {['k' .. 1] = 1, count = 2, ttl = 3, z = 4, q = 5}
tagged: {ok = 'FINE'} | {err = 'MY fault'} | {double = <exact>} | {map = {k = <value>}}
    | {set = {k = true}} | {big_number = '123'}
    | {verbatim_string = {format = 'md', string = <text>}}
    | redis.error_reply('oops') | redis.error_reply('-MY own') | redis.status_reply(<value>)
json: 1 | null | "a" | true | false | -0.5e2 | 1e | 0x1F | +1 | -inf | 01 | "\u00e9\ud83d\ude00\n\/"
    | [<json>, <json>] | [<json>] | [] | {} | {"k": <json>} | {"b":<json> ,"a":<json>,"cc":<json>}
    | [<json>,<json>,<json>] | <broken>
broken: nul | - | "\ud83d" | "\x" | "open | [<json>,] | {<json>} | {"k" <json>} | [<json> <json>]
    | ]
byte: 1 | 129 | 146 | 161 | 192 | 193 | 195 | 204 | 205 | 208 | 209 | 217 | 220 | 222 | 255 | 0
field: b | B | h | H | i | I | i3 | I2 | l | L | d | f | xb | >h | >i | !4i | !d | q
word: <text> | <exact> | 1 | 5 | <text> | <exact> | true | nil | <table>
command: 'get', KEYS[1] | 'set', KEYS[1], <word> | 'incr', KEYS[2] | 'incrby', KEYS[2], <word>
    | 'mget', unpack(KEYS) | 'del', KEYS[1] | 'append', KEYS[1], <word> | 'exists', KEYS[1], KEYS[2]
    | 'set', KEYS[2], <whole>, 'nx' | 'rename', KEYS[1], KEYS[2] | 'type', '{t}other' | 'ping'
    | 'echo', <word> | 'nosuch' | 'get' | 'multi' | 'eval', 'return 1', 0
call: redis.call(<command>) | redis.pcall(<command>) | pcall(redis.call, <command>)
result: <value> | <tagged> | <call> | {<call>} | {<tagged>, <value>} | cjson.encode(<value>)
    | cjson.encode(<table>) | cjson.decode([==[<json> ]==])
    | cjson.encode(cjson.decode([==[<json>]==]))
    | cmsgpack.pack(<value>, <table>) | {cmsgpack.unpack(cmsgpack.pack(<value>, <value>))}
    | {cmsgpack.unpack(string.char(<byte>, <byte>, <byte>, <byte>))}
    | {cmsgpack.unpack_one(cmsgpack.pack(<value>, 1))} | {cmsgpack.unpack_limit('\1\2\3', 2, 1)}
    | struct.pack('<field><field>sc2', <whole>, <whole>, <text>, <text>)
    | struct.size('<field><field>')
    | {struct.unpack('<field><field>', '\1\130\3\4\5\6\7\64\9\10\11\65\1\2')}
    | {struct.unpack('Bc0s', '\2abcd\0')} | {pcall(error, <text>)} | {string.find(<text>, '(%a)')}
    | loadstring('return ARGV[1]')()
step: <call> | <call> | local x = <value> | for i = 1, 3 do <step> end | redis.setresp(3)
    | if <value> then <step> else <step> end | if <small> == 5 then <fault> end | table.sort(ARGV)
    | table.insert(ARGV, 'z')
fault: error('bad') | error({err = 'MY fault'}) | local y = nosuch | global = 1 | error(7, 0)
    | assert(false, 'no') | redis.call() | redis.setresp(4) | bit.band('x') | redis.log(9, 'x')
script: math.randomseed(<small>) <step>;~<step>;~local r = <result> return r
"#;

/// Compares the replies to the commands that `next` generates, in a spread or single-slot database.
fn compare_generated(name: &str, mut next: impl FnMut(&mut Random, bool) -> Words) {
    let redis = Redis::start(name);
    let mut connection = redis.connect();
    let mut node = Node::start(connection.now());
    for seed in seeds() {
        let (is_single_slot, random) = (seed % 4 >= 2, &mut Random(seed));
        let hello = words(["HELLO", if seed % 2 == 0 { "2" } else { "3" }]);
        node.send(&hello);
        connection.send(&hello);
        let mut commands = vec![words(["SELECT", if is_single_slot { "16" } else { "1" }])];
        commands.extend((0..COMMANDS_PER_SEED).map(|_| next(random, is_single_slot)));
        commands.extend(["DISCARD", "UNWATCH"].map(|name| words([name])));
        // Much faster than FLUSHALL, which visits every slot.
        for database in ["0", "1", "2", "16"] {
            commands.extend([words(["SELECT", database]), words(["DEL", "{t}a", "{t}b", "c"])]);
        }
        commands.push(words(["FLUSHDB"]));
        compare_all(seed, commands, |words| (node.send(words), connection.send(words)));
    }
}

#[test]
#[ignore = "needs redis-server"]
fn random_scripts_give_the_replies_of_redis() {
    let grammar = Grammar::new(GRAMMAR);
    compare_generated("scripts", |random, is_single_slot| {
        let name = random.pick(&["EVAL", "EVAL", "EVAL", "EVAL_RO"]);
        let second = if is_single_slot { "c" } else { "{t}b" };
        let word = random.pick(&["one", "two", "3"]);
        words([name, &grammar.generate("script", random), "2", "{t}a", second, word, "2"])
    });
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_in_several_databases_give_the_replies_of_redis() {
    const SPREAD: &str = "SELECT n|SELECT n|MOVE k n|MOVE c n|COPY k k DB n|COPY k k DB n REPLACE|\
        SET k n|SET c n|GET k|MGET k c|INCR k|EXPIREAT k 9999999999|EXPIRETIME k|DEL k c|MULTI|\
        EXEC|EXEC|EVAL redis.call('select',ARGV[1])return(redis.call('incr',ARGV[2])) 0 n k";
    compare_generated("databases", |random, is_single_slot| {
        if is_single_slot {
            let mut command =
                if random.below(20) == 0 { words(["KEYS", "*"]) } else { random_command(random) };
            // COPY cannot leave a single-slot database.
            if let Some(at) = command.windows(2).position(|pair| pair == words(["db", "0"])) {
                command[at + 1] = b"16".to_vec();
            }
            return command;
        }
        let line = random.pick(&SPREAD.split('|').collect::<Vec<_>>());
        words(line.split(' ').map(|word| match word {
            "k" => random.pick(&["{t}a", "{t}b"]),
            "n" => random.pick(&["0", "1", "2", "0", "1", "2", "32", "-1", "x"]),
            word => word,
        }))
    });
}
