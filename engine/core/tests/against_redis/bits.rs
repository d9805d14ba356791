//! Random bitmap commands, compared with Valkey: Redis 7.0 lacks BITCOUNT with a start only.

use piccolo_schema::time::UnixMillis;

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{Words, compare_all, seeds};

const RULES: &str = "step: <bits> | <bits> | <bits> | <bits> | <bits> | <other> | <bits> x
bits: SETBIT <key> <offset> <bit> | GETBIT <key> <offset> | BITFIELD <key> <field>
    | BITFIELD <key> OVERFLOW <how> <field> <field> | BITFIELD_RO <key> <field>
    | BITCOUNT <key> | BITCOUNT <key> <range> | BITPOS <key> <bit> | BITPOS <key> <bit> <range>
    | BITOP <operator> <key> <key> | BITOP <operator> <key> <key> <key>
other: GET <key> | DEL <key> | SET <key> <number> | SADD c member | BITFIELD <key> SET i64 0 -1
    | EXPIREAT <key> 33177117420 | EXPIRETIME <key> | WATCH a~<bits>~MULTI~GET a~EXEC
field: GET <type> <offset> | SET <type> <offset> <number> | INCRBY <type> <offset> <number>
    | INCRBY <type> <offset> 9223372036854775807
range: <index> <index> | <index> <index> BIT | <index> | <index> <index> byte
key: a | a | b | c
bit: 0 | 1 | 1 | 0 | 1 | 2
offset: 0 | 1 | 7 | 8 | 13 | 63 | 100 | 2500 | #1 | #3 | -1
index: 0 | 1 | 3 | 8 | 15 | 70 | 9223372036854775807 | -1 | -2 | -9 | -9000 | -9001 | x
type: u1 | i1 | u4 | i5 | u8 | i8 | i32 | u63 | i63 | i64 | u64 | I8
number: 0 | 1 | -1 | 7 | 100 | -128 | 255 | 4611686018427387904 | -4611686018427387904 | 1.5
how: WRAP | sat | FAIL | SAT | FAIL | x
operator: AND | or | XOR | NOT | x";

#[test]
#[ignore = "needs redis-server"]
fn random_commands_on_bits_give_the_replies_of_redis() {
    let redis = Redis::valkey("bits");
    let (mut connection, mut node) = (redis.connect(), Node::start(UnixMillis(1 << 40)));
    for seed in seeds() {
        compare_all(seed, commands(seed), |words| (node.send(words), connection.send(words)));
    }
}

pub(crate) fn commands(seed: u64) -> Vec<Words> {
    let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
    let steps: Vec<_> = (0..300).map(|_| grammar.generate("step", random)).collect();
    let lines =
        ["SELECT 16", "DEL a b c"].into_iter().chain(steps.iter().flat_map(|step| step.lines()));
    lines.map(|line| words(line.split(' '))).collect()
}
