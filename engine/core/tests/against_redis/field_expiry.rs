//! Random commands on the expiry of hash fields, beside Valkey 9 and Redis 8.

use crate::collections::expand_line;
use crate::events::compare_events;
use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{Words, compare_all, seeds};

pub(crate) const RULES: &str = include_str!("field_expiry.txt");
const STEPS_PER_SEED: usize = 100;

#[test]
#[ignore = "needs Valkey"]
fn random_commands_give_the_replies_of_valkey() {
    compare_replies(&Redis::valkey("field-expiry"), "valkey");
}

#[test]
#[ignore = "needs Redis 8"]
fn options_may_follow_the_fields_as_in_redis() {
    compare_replies(&Redis::redis_8("field-expiry-8"), "redis");
}

#[test]
#[ignore = "needs Valkey"]
fn random_commands_give_the_events_of_valkey() {
    compare_events(&Redis::valkey("field-events"), |seed| commands("events", seed));
}

fn compare_replies(server: &Redis, rule: &str) {
    let mut connection = server.connect();
    let mut node = Node::start(connection.now());
    for seed in seeds() {
        let hello = words(["HELLO", ["2", "3"][seed as usize % 2]]);
        node.send(&hello);
        connection.send(&hello);
        compare_all(seed, commands(rule, seed), |words| (node.send(words), connection.send(words)));
    }
}

fn commands(rule: &str, seed: u64) -> Vec<Words> {
    let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
    let steps: Vec<_> = (0..STEPS_PER_SEED).map(|_| grammar.generate(rule, random)).collect();
    let lines = steps.iter().flat_map(|step| step.lines()).chain(["DEL h {h}2", "DEL other"]);
    lines.map(|line| expand_line(line, random)).collect()
}
