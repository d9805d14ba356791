//! Random stream commands compared with Redis, and stream tests that Redis 7.0 cannot verify.

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::piccolo_only::Client;
use crate::redis::{Redis, words};
use crate::{Words, compare_all, seeds};

/// `@` stands for an increasing number. Consumers are created with their group, since Redis 7.0
/// does not create a consumer whose read returns nothing.
const RULES: &str = "step: <add> | <add> | <entries> | <read> | <read> | <pending>
    | <group> | <info> | <other>
add: XADD <key> @-* <fields> | XADD <key> @-* f v~XADD a @-* f v~XADD a @-* f v
    | XADD <key> <id> <fields> | XADD <key> NOMKSTREAM @ f v | XADD <key> <trim> @-* f v
entries: XLEN <key> | XRANGE <key> <from> <to> | XRANGE <key> <from> <to> COUNT <count>
    | XREVRANGE <key> <to> <from> count <count> | XDEL <key> <id> <id> | XTRIM <key> <trim>
    | XSETID <key> @-9 | XSETID <key> @-9 ENTRIESADDED <count> MAXDELETEDID <id>
read: XREAD STREAMS <key> <behind> | XREAD COUNT <count> streams <key> <key> <behind> <behind>
    | XREADGROUP GROUP <who> COUNT <count> STREAMS <key> >
    | XREADGROUP GROUP <who> STREAMS <key> <key> > <behind>
    | XREADGROUP GROUP <who> COUNT <count> NOACK STREAMS <key> <behind>
pending: XACK <key> <name> <id> <id> | XPENDING <key> <name>
    | XPENDING <key> <name> <from> <to> <count> | XPENDING <key> g IDLE <idle> - + <count> c
    | XCLAIM <key> <who> <idle> <id> <id> <id> <term> <term> | XAUTOCLAIM <key> <who> <idle> <from>
    | XAUTOCLAIM <key> <who> <idle> <from> COUNT <count> JUSTID
group: <change>~<members>
change: XGROUP CREATE <key> <name> <behind> | XGROUP CREATE <key> <name> 0 MKSTREAM
    | XGROUP CREATE <key> <name> $ ENTRIESREAD <count> | XGROUP SETID <key> <name> <behind>
    | XGROUP SETID <key> <name> <from> ENTRIESREAD <count> | XGROUP DELCONSUMER <key> <who>
    | XGROUP DESTROY <key> gg | XGROUP SETID <key> g 0 MKSTREAM
members: <join> a g c~<join> a g cc~<join> a gg c~<join> b g c~<join> b g cc~<join> b gg c
join: XGROUP CREATECONSUMER
info: XINFO STREAM <key> | XINFO STREAM <key> FULL | XINFO STREAM <key> FULL COUNT <count>
    | XINFO GROUPS <key> | XINFO CONSUMERS <key> <name>
other: TYPE <key> | DEL b | COPY a b REPLACE | SORT a | SUNION a b | HLEN a | GET a | <entries> x
    | <pending> x | <info> x | MULTI~<add>~<read>~EXEC | COMMAND GETKEYS <read>
    | XREAD NOACK STREAMS a 0 | XREADGROUP COUNT 1 NOACK STREAMS a > | XREAD COUNT 1 a 0
    | EVAL return(redis.pcall(unpack(ARGV))) 0 <entries> | MULTI~<blocking>~EXEC
blocking: XREAD BLOCK <count> STREAMS <key> <behind>
    | XREADGROUP GROUP <who> BLOCK <count> STREAMS <key> >
trim: MAXLEN 40 | MAXLEN = <count> | MINID <id> | minid = <id> | MAXLEN 300 | <trim> LIMIT <count>
    | LIMIT <count> | MAXLEN 1 MINID 1
term: FORCE | JUSTID | IDLE 9000000 | TIME <count> | RETRYCOUNT <count> | LASTID <id> | FORCE
key: a | a | a | a | a | b | b | string
name: g | g | gg
who: g c | g cc | gg c
fields: f v | f 1 f 2 | f  | f v g
id: <digit> | <digit>-<digit> | 1<digit>-1 | @ | @-1 | @-<digit> | <digit>-1 | @-2 | <odd>
odd: 0 | 0-* | x | 1- | - | 1-2-3 | 18446744073709551616 | 1-18446744073709551615
from: - | - | <id> | (<id>
to: + | + | <id> | (<id>
behind: 0 | <id> | $ | > | 0
digit: 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9
count: 1 | 2 | 3 | 5 | 200 | 200 | 0 | -1 | -2 | x
idle: 0 | 0 | 0 | 5000000 | 5000000 | -1 | x";

/// XINFO fields that hold times or Redis' internal layout. Redis 7.0 lacks the last two.
pub(crate) const INCOMPARABLE: [&str; 6] =
    ["radix-tree-keys", "radix-tree-nodes", "idle", "seen-time", "inactive", "active-time"];

/// Fields that Redis 7.0 gets wrong if entries were removed before a group read them.
pub(crate) const FIXED_AFTER_7_0: [&str; 2] = ["entries-read", "lag"];

/// Strips from a reply these `fields`, and the time that precedes a delivery count.
pub(crate) fn comparable(reply: &[u8], fields: &[&str]) -> Vec<u8> {
    let text = String::from_utf8_lossy(reply);
    let (lines, mut kept) = (text.split_inclusive('\n').collect::<Vec<_>>(), String::new());
    let mut rest = &lines[..];
    loop {
        rest = match rest {
            [_, label, _, rest @ ..] if fields.contains(&label.trim_end()) => rest,
            [_, "nacked-count\r\n", ":0\r\n", rest @ ..] | [_, _, "name\r\n", rest @ ..] => rest,
            [time, count, ..] if time.starts_with(':') && count.starts_with(':') => &rest[1..],
            [line, rest @ ..] => {
                kept += line;
                rest
            }
            [] => return kept.into(),
        };
    }
}

#[test]
#[ignore = "needs redis-server"]
fn random_commands_on_streams_give_the_replies_of_redis() {
    let redis = Redis::start("streams");
    let mut connection = redis.connect();
    let mut node = Node::start(connection.now());
    let info = connection.send_line("INFO server");
    let is_old = String::from_utf8_lossy(&info).contains("redis_version:7.0.");
    let fields = [&INCOMPARABLE[..], if is_old { &FIXED_AFTER_7_0 } else { &[] }].concat();
    let mut send = |words: &Words| {
        let ours = node.send(words);
        let skips_redis = is_old && is_refused_only_after_7_0(&ours);
        let theirs = if skips_redis { ours.clone() } else { connection.send(words) };
        // Redis 7.0 takes the error for a sequence number that overflows from a stale `errno`.
        let is_stale = is_old && ours[0] == b'-' && theirs.starts_with(b"-ERR Elements are too");
        let theirs = if is_stale { ours.clone() } else { theirs };
        (comparable(&ours, &fields), comparable(&theirs, &fields))
    };
    for seed in seeds() {
        send(&words(["HELLO", ["2", "3"][seed as usize % 2]]));
        compare_all(seed, commands(seed), &mut send);
    }
}

/// Whether we refused an XSETID that Redis 7.0 would accept.
pub(crate) fn is_refused_only_after_7_0(reply: &[u8]) -> bool {
    reply.windows(19).any(|part| part == b"current max_deleted")
}

pub(crate) fn commands(seed: u64) -> Vec<Words> {
    let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
    let step = |at: usize| grammar.generate("step", random).replace('@', &(at / 20).to_string());
    let steps: Vec<_> = (0..400).map(step).collect();
    let lines = ["SELECT 16", "DEL a b", "SET string v"]
        .into_iter()
        .chain(steps.iter().flat_map(|step| step.lines()));
    lines.map(|line| words(line.split(' '))).collect()
}

/// The clock is fixed at 1 ms.
#[test]
fn ids_increase_and_limits_are_reported() {
    let mut client = Client::new();
    for (line, part) in [
        ("XADD s * f v", "1-0"),
        ("XADD s 7-18446744073709551615 f v", "7-18446744073709551615"),
        ("XADD s * f v", "8-0"),
        ("OBJECT ENCODING s", "stream"),
        ("XTRIM s MAXLEN ~ 0 LIMIT 1", ":1"),
        ("XTRIM s MINID ~ 8", ":0"),
        ("XTRIM s MINID 8", ":1"),
        ("XGROUP CREATE s g 0", "+OK"),
        (&format!("XREADGROUP GROUP g {} STREAMS s >", "c".repeat(1025)), "limited to 1024"),
        ("XREADGROUP GROUP g c STREAMS s t > >", "NOGROUP No such key 't'"),
        ("XREAD STREAMS s t 0", "Unbalanced 'xread'"),
        ("XINFO CONSUMERS s g", "*0"),
        ("XAUTOCLAIM s g c 0 0", "0-0 *0 *0"),
        ("XINFO CONSUMERS s g", "idle :0 $8 inactive :-1"),
        ("EVAL return(redis.call(unpack(ARGV))) 0 XREADGROUP GROUP g c STREAMS s >", "8-0"),
        ("XINFO STREAM s FULL", "seen-time :1 $11 active-time :1"),
        ("XSETID s 18446744073709551615-18446744073709551615", "+OK"),
        ("XADD s * f v", "exhausted"),
        ("XREAD STREAMS s $", "*-1"),
        ("SELECT 16", "+OK"),
        ("XADD t 5 f v", "5-0"),
        ("XDEL t 5", ":1"),
        ("XSETID t 4", "smaller than current max_deleted_entry_id"),
        ("SCAN 0 TYPE stream", "*1 $1 t"),
    ] {
        let reply = client.send(line);
        assert!(reply.contains(part), "{line}: {reply}");
    }
}

#[test]
fn the_lag_of_a_group_follows_trimming_and_is_unknown_before_a_gap() {
    let mut client = Client::new();
    (0..9).for_each(|_| _ = client.send("XADD s * f v"));
    for (line, read, lag) in [
        ("XGROUP CREATE s g 0", "$-1", ":9"),
        ("XREADGROUP GROUP g c COUNT 2 STREAMS s >", ":2", ":7"),
        ("XTRIM s MAXLEN 5", ":2", ":5"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", ":5", ":4"),
        ("XDEL s 1-7", ":5", "$-1"),
        ("XREADGROUP GROUP g c STREAMS s >", ":9", ":0"),
        // As in Redis 8: a client that waits for a lag of 0 must get it.
        ("XADD s MAXLEN 0 * f v", ":9", ":0"),
    ] {
        client.send(line);
        let reply = client.send("XINFO GROUPS s");
        assert!(reply.ends_with(&format!("entries-read {read} $3 lag {lag}")), "{line}: {reply}");
    }
}

#[test]
fn no_more_is_delivered_than_a_reply_can_carry() {
    let mut client = Client::new();
    let mut add =
        |bytes| client.0.send(&[words(["XADD", "s", "*", "f"]), vec![vec![0; bytes]]].concat());
    assert!(add(64 << 20).starts_with(b"-ERR the fields of a stream entry"));
    assert_eq!([add(33 << 20), add(33 << 20)], [b"$3\r\n1-0\r\n", b"$3\r\n1-1\r\n"]);
    client.send("XGROUP CREATE s g 0");
    for pending in ["*4 :1", "*4 :2"] {
        client.0.send(&words("XREADGROUP GROUP g c STREAMS s >".split(' ')));
        assert!(client.send("XPENDING s g").starts_with(pending));
    }
    for line in ["XAUTOCLAIM s g d 0 0", "EVAL return(redis.call('xrange','s','-','+')) 0"] {
        assert!(client.send(line).contains("fewer entries with COUNT"), "{line}");
    }
    assert_eq!(client.send("XPENDING s g - + 9 d"), "*0");
}
