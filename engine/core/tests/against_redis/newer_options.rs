//! The commands and options for strings, bits, sorted sets and streams that only Valkey 9.1 or
//! Redis 8.8 has, and LCS.

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{Words, compare_all, events, seeds, streams, transactions};

const VALKEY_STRINGS: &str = "step: <set> | <lcs> | <other>
set: MSETEX <pairs> | MSETEX <pairs> <option> | MSETEX <pairs> <option> <option>
pairs: 1 <key> <text> | 2 <key> <text> <key> <text> | 3 a <text> <key> <text> <key> nx
    | <count> <key> <text> <key> <text>
option: NX | xx | KEEPTTL | EXAT 33177117420 | PXAT 33177117420123 | XX | <wrong>
wrong: EX 0 | PX x | GET | IFEQ a | PERSIST | EX | EX 9223372036854775
lcs: LCS <key> <key> | LCS a b IDX | LCS <key> <key> <output> | LCS b a idx <output> <output>
output: LEN | IDX | WITHMATCHLEN | MINMATCHLEN <count> | MINMATCHLEN
other: DEL <key> <key> | GET <key> | PEXPIRETIME <key> | SADD c x | APPEND <key> <text>
text: <word> | <word><word><word> | <letter> | <text><text><text> | <word>
word: <letter><letter><letter><letter><letter><letter><letter>
letter: a | b | c | d | ab | ccc | eeeeeeeeeeeee
count: 2 | 1 | 3 | 0 | -1 | x | 3000000000
key: a | b | c";

const REDIS_STRINGS: &str = "step: <digests> | <bits> | <sorted> | <increx> | <increx> | <other>
digests: DIGEST <key> | SET <key> <value> <if> | DELEX <key> <if> | SET <key> 1 <if> <if>
    | SET <key> 1 IFDNE 65cd25028f98f158 GET | DELEX <key> | DELEX <key> NX 1
if: IFDEQ <digest> | ifdne <digest> | IFEQ 1 | IFNE 1 | IFDEQ
digest: 65cd25028f98f158 | 65CD25028F98F158 | zzzzzzzzzzzzzzzz | 65cd
bits: BITOP <operator> <key> <sources> | BITOP <operator> d <sources>~GET d
sources: <key> | <key> <key> | a b <key> | b d a <key>
operator: DIFF | diff1 | ANDOR | ONE | AND
sorted: ZADD <set> <small> <small> | SADD s <small> | ZUNION <counted> WITHSCORES
    | ZINTER <counted> WITHSCORES | ZUNIONSTORE y <counted> | ZINTERSTORE y <counted>
    | ZDIFF <counted>
counted: 2 <set> <set> AGGREGATE COUNT | 3 y z s aggregate count WEIGHTS <small> 0.5 <small>
    | 2 y z AGGREGATE COUNT AGGREGATE MAX
increx: INCREX <key> | INCREX <key> <term> | INCREX <key> <term> <term> <term>
    | INCREX <key> <by> <bound> SATURATE | INCREX <key> <by> <bound> <expiry>
term: <by> | <bound> | <expiry> | SATURATE
by: BYINT <number> | BYFLOAT <number>
bound: LBOUND <number> | ubound <number> | LBOUND -1 UBOUND 7
expiry: EXAT 33177117420 | PXAT 33177117420123 ENX | PERSIST | PXAT 1 | ENX PXAT 1 | ENX | EX 0 | EX
other: SET <key> <value> | DEL <key> | GET <key> | PEXPIRETIME <key> | SADD c x
value: 1 | <number> | <number> | some-longer-text-<number>
number: <small> | <small> | <small> | <small> | 0 | 0.1 | <odd>
odd: 9223372036854775807 | -9223372036854775808 | 1e20 | inf | -inf | x
small: 1 | 2 | 5 | -3 | 100
set: y | z | s
key: a | a | b | b | c";

/// `@` is a time in the far future, so that both servers generate the same ids.
const REDIS_STREAMS: &str = "start: XADD a @ f v~XADD b @ f v~<groups>~<settings>~SET c v
settings: XCFGSET a IDMP-MAXSIZE 3~XCFGSET b IDMP-MAXSIZE 100
groups: XGROUP CREATE a g 0~XGROUP CREATE b g 0
step: <add> | <add> | <delete> | <read> | <nack> | <other> | <info>
add: XADD <key> * f v | XADD <key> <idmp> * <fields> | XADD <key> <trim> <policy> <idmp> * f v
    | XADD <key> <policy> <trim> * f v | XADD <key> <idmp> <odd> f v
odd: <idmp> * | 5 | NOMKSTREAM * | 5-*
idmp: IDMP p <digit> | IDMP p 1 | idmp q <digit> | IDMPAUTO p | IDMPAUTO q | <empty>
empty: IDMP  1 | IDMP p  NOMKSTREAM | IDMPAUTO  NOMKSTREAM
fields: f v | f v g w | g w f v | f w g v | f v f v
delete: XDELEX <any> <ids> | XDELEX <any> <policy> <ids> | XACKDEL <any> <group> <policy> <ids>
    | XACKDEL <key> <group> <ids> <policy> | XTRIM <any> <trim> <policy>
    | XTRIM <key> <policy> <trim>
read: XREADGROUP GROUP <group> c COUNT <digit> STREAMS <key> > | XREAD STREAMS <any> <key> + +
    | XREADGROUP GROUP g d STREAMS <key> 0 | XREADGROUP GROUP g c STREAMS <key> +
nack: XNACK <any> <group> <mode> <ids> | XNACK <key> g <mode> <ids> <nacking>
    | XNACK <key> g <mode> <nacking> <ids> | XAUTOCLAIM <key> g d 9000000 0 COUNT 2
mode: SILENT | fail | FATAL | SILENT | x
nacking: FORCE | RETRYCOUNT <count> | FORCE RETRYCOUNT 3 | x
other: XACK <key> <group> <id> <id> | XGROUP CREATE <key> h 0 | XGROUP DESTROY <key> h
    | XCFGSET <any> <setting> | XCFGSET <key> <setting> <setting> | XCFGSET a
    | WATCH a~<step>~MULTI~XLEN a~EXEC
setting: IDMP-MAXSIZE <count> | idmp-duration <count>000 | IDMP-MAXSIZE
info: XPENDING <key> <group> | XPENDING <key> <group> - + 99 | XRANGE <key> - +
    | XINFO STREAM <key> FULL
claim: XREADGROUP GROUP <group> d CLAIM <idle> STREAMS <key> >
    | XREADGROUP GROUP g c NOACK CLAIM <idle> STREAMS a b > 0 | XREAD CLAIM 0 STREAMS a 0
idle: 0 | 0 | 9000000 | 9000000 | -1 | x
trim: MAXLEN 1<digit> | MAXLEN <digit> | MINID @-<digit>
policy: KEEPREF | DELREF | acked | ACKED | DELREF | ACKED KEEPREF
ids: IDS 1 <id> | ids 3 <id> <id> <id> | IDS 3 <id> <id> <id> | IDS <count> <id> <id> | IDS 1 x
id: @-<digit> | @-<digit> | @-1<digit>
count: 1 | 2 | 3 | 2 | 0 | -1 | x | 99999
digit: 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9
group: g | g | h
any: <key> | <key> | <key> | <key> | none
key: a | a | a | a | a | b | b | c";

#[test]
#[ignore = "needs Valkey"]
fn lcs_and_msetex_act_as_in_valkey() {
    compare(&Redis::valkey("newer-valkey"), |seed| commands(VALKEY_STRINGS, &["step"; 20], seed));
}

#[test]
#[ignore = "needs Redis 8"]
fn digests_increx_and_newer_operators_act_as_in_redis() {
    compare(&Redis::redis_8("newer-redis"), |seed| commands(REDIS_STRINGS, &["step"; 80], seed));
}

#[test]
#[ignore = "needs Redis 8"]
fn newer_stream_commands_act_as_in_redis() {
    let redis = Redis::redis_8("newer-streams");
    compare_replies(&redis, |seed| stream_commands("claim", seed));
    events::compare_events(&redis, |seed| stream_commands("claim", seed));
    transactions::compare_commands(&redis, |seed| stream_commands("add", seed));
}

fn compare(redis: &Redis, generate: fn(u64) -> Vec<Words>) {
    compare_replies(redis, generate);
    events::compare_events(redis, generate);
    transactions::compare_commands(redis, generate);
}

fn compare_replies(redis: &Redis, generate: fn(u64) -> Vec<Words>) {
    let mut connection = redis.connect();
    let mut node = Node::start(connection.now());
    let mut send = |command: &Words| {
        [node.send(command), connection.send(command)].map(|it| comparable(command, it)).into()
    };
    for seed in seeds() {
        send(&words(["HELLO", ["2", "3"][seed as usize % 2]]));
        compare_all(seed, generate(seed), &mut send);
    }
}

/// Our clock stands still, so times differ, and with them the order of claimed entries.
fn comparable(command: &Words, reply: Vec<u8>) -> Vec<u8> {
    let has = |word: &str| command.contains(&word.into());
    let without_times = streams::comparable(&reply, &streams::INCOMPARABLE);
    if has("CLAIM") {
        let text = String::from_utf8_lossy(&without_times);
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        return lines.join(" ").into();
    }
    if has("XINFO") || has("XPENDING") { without_times } else { reply }
}

/// Every tenth step follows the rule `tenth`.
fn stream_commands(tenth: &str, seed: u64) -> Vec<Words> {
    let steps = [&["step"; 9][..], &[tenth]].concat().repeat(7);
    commands(REDIS_STREAMS, &[&["start"], &steps[..]].concat(), seed)
}

fn commands(rules: &str, steps: &[&str], seed: u64) -> Vec<Words> {
    let (grammar, random) = (Grammar::new(&rules.replace('@', "9000000000000")), &mut Random(seed));
    let steps: Vec<_> = steps.iter().map(|rule| grammar.generate(rule, random)).collect();
    let lines = steps.iter().flat_map(|step| step.lines());
    ["SELECT 16", "FLUSHDB"].into_iter().chain(lines).map(|it| words(it.split(' '))).collect()
}
