//! Copies values with DUMP and RESTORE from a server to Piccolo and back.

use piccolo_resp::value;

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::parsed_reply::ParsedReply;
use crate::redis::{Connection, Redis, words};
use crate::streams::{FIXED_AFTER_7_0, INCOMPARABLE, comparable};
use crate::{Words, escape, exact, streams};

/// The words in `<payload>` are replaced by payloads.
const RULES: &str = "step: <restore> | <restore>~TYPE k~PEXPIRETIME k | DEL k | DUMP none
    | WATCH k~<restore>~MULTI~<restore>~EXEC | EVAL return(redis.pcall(unpack(ARGV))) 0 <restore>
restore: RESTORE k 0 <payload> | RESTORE k 0 <payload> <option> <option>
    | RESTORE k <time> <payload> ABSTTL <option>
option: REPLACE | replace | REPLACE | ABSTTL | IDLETIME <number> | FREQ <number> | FREQ | x
payload: string | list | string | list | damaged | x
time: 33177117420000 | <number>
number: 0 | 1 | 255 | 256 | -1 | x";

#[test]
#[ignore = "needs Valkey"]
fn restore_gives_the_replies_and_events_of_valkey() {
    let valkey = Redis::valkey("restore");
    let mut connection = valkey.connect();
    let [string, list] = ["SET string v", "RPUSH list a"].map(|line| {
        connection.send_line(line);
        payload(&connection.send(&[b"DUMP".to_vec(), words(line.split(' ')).remove(1)]))
    });
    let word = |word: &str| match word {
        "string" => string.clone(),
        "list" => list.clone(),
        "damaged" => list[1..].to_vec(),
        word => word.into(),
    };
    exact::compare(&valkey, 4, |seed| {
        let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
        let steps: Vec<_> = (0..300).map(|_| grammar.generate("step", random)).collect();
        let lines = steps.iter().flat_map(|step| step.lines());
        lines.map(|line| line.split(' ').map(word).collect()).collect()
    });
}

#[test]
#[ignore = "needs redis-server"]
fn values_are_exchanged_with_redis_7() {
    Pair::new(Redis::start("dump-7")).check_common_types();
}

#[test]
#[ignore = "needs Redis 8"]
fn values_are_exchanged_with_redis_8() {
    Pair::new(Redis::redis_8("dump-8")).check_common_types();
}

#[test]
#[ignore = "needs Valkey"]
fn values_are_exchanged_with_valkey() {
    Pair::new(Redis::valkey("dump-valkey")).check_common_types();
}

#[test]
#[ignore = "needs Valkey and Redis 8"]
fn field_expiry_is_restored_from_both_and_only_valkey_accepts_ours() {
    const EXPIRE: &str = "HEXPIREAT a 33177117420 FIELDS 1 f|HEXPIRE a 9999 FIELDS 1 h";
    for (server, accepts) in
        [(Redis::valkey("dump-ttl"), true), (Redis::redis_8("dump-ttl-8"), false)]
    {
        let mut pair = Pair::new(server);
        for value in ["short", &"long".repeat(2000)] {
            pair.create(&format!("HSET a f {value} g 2 h 3|{EXPIRE}"));
            let read = words("HPEXPIRETIME a FIELDS 3 f g h".split(' '));
            let expected = pair.theirs.send(&read);
            assert_eq!((pair.copy_to_piccolo(), pair.copy_to_server() == OK), (OK.into(), accepts));
            assert_eq!([&pair.ours.send(&read), &pair.theirs.send(&read)], [&expected; 2]);
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn stream_state_of_redis_8_is_exchanged() {
    let mut pair = Pair::new(Redis::redis_8("dump-stream-8"));
    pair.create(
        "XADD a 1 f v|XADD a 2 f v|XADD a 3 f v|XGROUP CREATE a g 0|\
         XREADGROUP GROUP g c STREAMS a >|\
         XNACK a g FAIL IDS 1 3|XNACK a g FATAL IDS 1 1|XCFGSET a IDMP-MAXSIZE 7",
    );
    let before = pair.theirs.send_line("DUMP a");
    assert_eq!([pair.copy_to_piccolo(), pair.copy_to_server()], [OK; 2]);
    assert_eq!(escape(&pair.theirs.send_line("DUMP a")), escape(&before));
}

#[test]
#[ignore = "needs Redis 8"]
fn redis_8_recognizes_the_messages_that_piccolo_has_added() {
    let mut pair = Pair::new(Redis::redis_8("dump-producers"));
    let long = format!("XADD a IDMPAUTO p * f {}", "v".repeat(2000));
    let adds = ["XADD a IDMP p 1 * f v", "XADD a IDMPAUTO q * b 1 a 22 a 22", &long];
    let ids = adds.map(|line| pair.ours.send(&words(line.split(' '))));
    assert_eq!(pair.copy_to_server(), OK);
    assert_eq!(adds.map(|line| pair.theirs.send_line(line)), ids);
}

/// The two encode the length of such a listpack entry differently.
#[test]
#[ignore = "needs Valkey and redis-server"]
fn a_stream_value_of_16378_bytes_is_restored_from_both_and_only_valkey_accepts_ours() {
    for (server, accepts) in
        [(Redis::valkey("dump-edge"), true), (Redis::start("dump-edge-7"), false)]
    {
        let mut pair = Pair::new(server);
        pair.create(&format!("XADD a 1 f {}", "x".repeat(16378)));
        assert_eq!((pair.copy_to_piccolo(), pair.copy_to_server() == OK), (OK.into(), accepts));
    }
}

const OK: &str = "+OK\\r\\n";

/// A server and Piccolo, which exchange the key `a`.
struct Pair {
    theirs: Connection,
    ours: Node,
    _server: Redis,
}

impl Pair {
    fn new(server: Redis) -> Self {
        let mut theirs = server.connect();
        theirs.send_line("CONFIG SET sanitize-dump-payload yes");
        Self { ours: Node::start(theirs.now()), theirs, _server: server }
    }

    fn create(&mut self, lines: &str) {
        for line in ["DEL a"].into_iter().chain(lines.split('|')) {
            assert_ne!(self.theirs.send_line(line)[0], b'-', "{line:.100}");
        }
    }

    fn copy_to_piccolo(&mut self) -> String {
        escape(&self.ours.send(&restore(&self.theirs.send_line("DUMP a"))))
    }

    fn copy_to_server(&mut self) -> String {
        escape(&self.theirs.send(&restore(&self.ours.send(&words(["DUMP", "a"])))))
    }

    /// Checks that `read` gives the same reply before and after each copy.
    fn check_round_trip(&mut self, read: &str, normalize: impl Fn(&[u8]) -> ParsedReply) {
        let expected = normalize(&self.theirs.send_line(read));
        assert_eq!([self.copy_to_piccolo(), self.copy_to_server()], [OK; 2], "{read}");
        for reply in [self.ours.send(&words(read.split(' '))), self.theirs.send_line(read)] {
            assert!(normalize(&reply) == expected, "{read}: {:.2000}", escape(&reply));
        }
    }

    fn check_common_types(&mut self) {
        // These sizes select each encoding of a collection, and of a length.
        for (count, width) in [(1, 0), (5, 0), (5, 63), (5, 125), (3, 5000), (2, 20_000), (600, 0)]
        {
            let lines = |pattern: &str| {
                let line = |at: i64| {
                    let element = format!("{:x<width$}", (1 - at).pow(5));
                    pattern.replace('#', &element).replace('@', &at.pow(5).to_string())
                };
                (1..=count).map(line).collect::<Vec<_>>().join("|")
            };
            for (pattern, read, unordered_width) in [
                ("APPEND a #", "GET a", usize::MAX),
                ("RPUSH a #", "LRANGE a 0 -1", usize::MAX),
                ("SADD a #", "SMEMBERS a", 1),
                ("HSET a # v@", "HGETALL a", 2),
                ("ZADD a @.1 # -inf low 7 ", "ZRANGE a 0 -1 WITHSCORES", usize::MAX),
                ("XADD a @-@ f #|XADD a @-* # 1 g ", "XREVRANGE a + -", usize::MAX),
            ] {
                self.create(&lines(pattern));
                self.check_round_trip(read, |it| {
                    ParsedReply::as_numbers(it).sorted(unordered_width)
                });
            }
        }
        (0..6).for_each(|seed| self.check_random_stream(seed));
    }

    fn check_random_stream(&mut self, seed: u64) {
        for command in streams::commands(seed) {
            self.theirs.send(&command);
        }
        let not_copied = ["radix-tree-keys", "radix-tree-nodes", "active-time"];
        let state = |it: &mut Connection| {
            escape(&comparable(&it.send_line("XINFO STREAM a FULL COUNT 0"), &not_copied))
        };
        let before = state(&mut self.theirs);
        let fields = [&INCOMPARABLE[..], &FIXED_AFTER_7_0].concat();
        for read in
            ["XRANGE a - +", "XINFO GROUPS a", "XPENDING a g - + 999", "XINFO CONSUMERS a g"]
        {
            self.check_round_trip(read, |it| ParsedReply {
                shape: comparable(it, &fields),
                texts: Vec::new(),
            });
        }
        assert_eq!(state(&mut self.theirs), before);
    }
}

fn payload(dump_reply: &[u8]) -> Vec<u8> {
    value::bulk(dump_reply).expect("a payload").to_vec()
}

fn restore(dump_reply: &[u8]) -> Words {
    [words(["RESTORE", "a", "0"]), vec![payload(dump_reply)], words(["REPLACE"])].concat()
}
