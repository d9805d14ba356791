//! Random HyperLogLog commands, compared with Valkey. GET compares the stored bytes.

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::redis::{Redis, words};
use crate::{Words, exact};

/// `*N` stands for N random elements.
const RULES: &str = "step: <pf> | <pf> | <pf>~GET <key> | <pf>~GET <key> | <other>
pf: PFADD <key> *<size> | PFADD <key> *<size> | PFADD <key> a  b | PFCOUNT <key>
    | PFCOUNT <key> <key> <key> | PFMERGE <key> | PFMERGE <key> <key> <key>
other: DEL <key> | DEL <key> | EXPIREAT <key> 33177117420~<pf>~EXPIRETIME <key> | <damage>
    | WATCH <key>~<pf>~MULTI~<pf>~<pf>~EXEC | EVAL return(redis.pcall(unpack(ARGV))) 0 <pf>
    | PFADD to x~<damage>~PFCOUNT to~PFMERGE {t}a to~DEL to | PFCOUNT
    | EVAL_RO return(redis.pcall(unpack(ARGV))) 0 <pf>
damage: APPEND to hello | SETRANGE to 4 \0 | SETRANGE to 4 x | SET to HYLL | DEL to~SADD to m
key: {t}a | {t}a | {t}b | {t}c | s3 | z3
size: 0 | 1 | 1 | 2 | 5 | 30 | 100 | 500";

#[test]
#[ignore = "needs Valkey"]
fn random_commands_on_hyperloglogs_give_the_replies_bytes_and_events_of_valkey() {
    exact::compare(&Redis::valkey("hyperloglog"), 8, |seed| {
        let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
        let steps: Vec<_> = (0..200).map(|_| grammar.generate("step", random)).collect();
        steps.iter().flat_map(|step| step.lines()).map(|line| expand(line, random)).collect()
    });
}

#[test]
#[ignore = "needs Valkey"]
fn counts_and_bytes_are_those_of_valkey_at_every_size() {
    exact::compare(&Redis::valkey("hyperloglog-sizes"), 1, |seed| {
        let random = &mut Random(seed);
        // Single elements find the exact point at which the value becomes dense.
        let sizes = [1500].into_iter().chain([1; 300]).chain([5000; 30]);
        let step =
            |size| [&format!("PFADD k *{size}"), "PFCOUNT k", "GET k"].map(|it| expand(it, random));
        sizes.flat_map(step).collect()
    });
}

fn expand(line: &str, random: &mut Random) -> Words {
    let (start, count) = line.split_once(" *").unwrap_or((line, "0"));
    let element = |_| format!("{:1$}", random.below(1 << 30), random.below(26)).into_bytes();
    let elements = (0..count.parse().expect("a number")).map(element);
    words(start.split(' ')).into_iter().chain(elements).collect()
}
