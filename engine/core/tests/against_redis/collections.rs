//! Random commands on hashes, lists, sets and sorted sets: alone, in scripts and in transactions.

use std::collections::BTreeSet;

use piccolo_command::{self as command, spec::Group};
use piccolo_resp::value;
use piccolo_schema::time::UnixMillis;

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::ours::Node;
use crate::parsed_reply::ParsedReply;
use crate::redis::{Connection, Redis, words};
use crate::{Words, compare_all, seeds};

const RULES: &str = include_str!("collections.txt");
const STEPS_PER_SEED: usize = 250;
const KEYS: &str = "{t}h {t}l {t}l2 {t}s {t}s2 {t}z {t}z2 {t}lex {t}a {t}b s3 z3 l3 to";

#[test]
#[ignore = "needs redis-server"]
fn random_commands_on_collections_give_the_replies_of_redis() {
    let redis = Redis::start("collections");
    let mut connection = redis.connect();
    for seed in seeds() {
        // A fresh node per seed: SPOP's choice depends on the time and on all earlier commands.
        let mut node = Node::start(UnixMillis(1 << 40));
        let hello = words(["HELLO", if seed % 2 == 0 { "2" } else { "3" }]);
        node.send(&hello);
        connection.send(&hello);
        compare_all(seed, commands(seed), |words| {
            let ours = node.send(words);
            let theirs = expected_reply(words, &ours, &mut connection);
            (ours, theirs)
        });
    }
}

#[test]
fn the_grammar_covers_every_collection_command() {
    let rules = [RULES, crate::field_expiry::RULES].concat().replace('~', " ");
    let groups = [Group::Hash, Group::List, Group::Set, Group::SortedSet].map(Group::name);
    for command in command::all().iter().filter(|command| groups.contains(&command.group_name())) {
        assert!(rules.contains(&format!(" {} ", command.name.to_uppercase())), "{}", command.name);
    }
}

/// The commands of one seed, in a spread or a single-slot database. The last commands read and
/// delete all keys.
pub(crate) fn commands(seed: u64) -> Vec<Words> {
    let grammar = Grammar::new(RULES);
    let (is_single_slot, random) = (seed % 4 >= 2, &mut Random(seed));
    let mut commands = vec![words(["SELECT", if is_single_slot { "16" } else { "1" }])];
    for _ in 0..STEPS_PER_SEED {
        match random.below(20) {
            0 => commands.push(with_wrong_arity(
                expand_line(&grammar.generate("sure", random), random),
                random,
            )),
            turn => {
                let lines = grammar
                    .generate(if turn < 3 && !is_single_slot { "spread" } else { "step" }, random);
                commands.extend(lines.lines().map(|line| expand_line(line, random)));
            }
        }
    }
    for key in KEYS.split(' ') {
        let ending =
            "HGETALL k,LRANGE k 0 -1,SMEMBERS k,ZRANGE k 0 -1 WITHSCORES,EXPIRETIME k,DEL k";
        commands.extend(ending.replace('k', key).split(',').map(|line| words(line.split(' '))));
    }
    commands.extend([words(["SELECT", "2"]), words(["DEL"].into_iter().chain(KEYS.split(' ')))]);
    commands
}

pub(crate) fn expand_line(line: &str, random: &mut Random) -> Words {
    let mut many = |form: &str| {
        let count = [10, 10, 125, 300][random.below(4)];
        let one = |_| {
            form.replace('#', &random.below(400).to_string())
                .replace('%', &random.below(90).to_string())
        };
        (0..count).map(one).collect::<Vec<_>>().join(" ")
    };
    let mut line = line.replace("LONG", &"long".repeat(1100));
    for (name, form) in [("NAMES", "m#"), ("NUMBERS", "#"), ("PAIRS", "% m#"), ("ZEROS", "0 m#")] {
        if line.contains(name) {
            line = line.replace(name, &many(form));
        }
    }
    let tokens = line.split(' ').filter(|word| *word != "_");
    tokens.map(|word| word.replace("''", "").replace('^', " ").into_bytes()).collect()
}

/// Removes or adds an argument. ZRANK gets none added: Redis 7.2 has an option there, and 7.0 not.
fn with_wrong_arity(mut words: Words, random: &mut Random) -> Words {
    if random.below(2) == 0 || words[0].ends_with(b"RANK") {
        words.pop();
    } else {
        words.push(b"{t}b".to_vec());
    }
    words
}

/// The expected reply: that of Redis, or ours for a random pick that Redis could have made too.
fn expected_reply(command: &Words, ours: &[u8], redis: &mut Connection) -> Vec<u8> {
    if ![&b"SPOP"[..], b"SRANDMEMBER", b"HRANDFIELD", b"ZRANDMEMBER"].contains(&&command[0][..]) {
        return redis.send(command);
    }
    let (mut on_copy, picked) = (command.clone(), ParsedReply::new(ours));
    on_copy[1] = b"copy".to_vec();
    redis.send(&[b"COPY".to_vec(), command[1].clone(), on_copy[1].clone()]);
    let theirs = redis.send(&on_copy);
    redis.send_line("DEL copy");
    let is_possible = picked.shape == ParsedReply::new(&theirs).shape
        && (picked.texts.is_empty() || are_elements(command, ours, redis));
    if is_possible { ours.to_vec() } else { theirs }
}

/// Whether Redis has the elements that we picked, and they are distinct unless the count allows
/// repeats. For SPOP, also removes them from Redis.
fn are_elements(command: &Words, ours: &[u8], redis: &mut Connection) -> bool {
    if command[0] == b"SPOP" {
        let popped = ParsedReply::new(ours).texts;
        let removed = redis.send(&[&[b"SREM".to_vec(), command[1].clone()], &popped[..]].concat());
        return value::integer(&removed) == Some(popped.len() as i64);
    }
    let option = command.get(3..).unwrap_or_default();
    let all =
        ParsedReply::as_numbers(&redis.send(&[&command[..2], &words(["9999"]), option].concat()));
    let (picked, width) = (ParsedReply::as_numbers(ours).texts, 1 + option.len());
    let distinct: BTreeSet<_> = picked.chunks(width).collect();
    let may_repeat = command.get(2).is_some_and(|count| count.starts_with(b"-"));
    distinct.is_subset(&all.texts.chunks(width).collect())
        && (may_repeat || distinct.len() * width == picked.len())
}

/// Whether two replies differ only in an unspecified order, or in the formatting of scores.
pub(crate) fn same(words: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> bool {
    let called = words.get(4).filter(|_| words[0] == b"EVAL").unwrap_or(&words[0]);
    let read: fn(&[u8]) -> ParsedReply = match &called[..] {
        b"HGETALL" | b"HSCAN" => |reply| ParsedReply::new(reply).sorted(2),
        b"HKEYS" | b"HVALS" | b"SMEMBERS" | b"SSCAN" | b"SINTER" | b"SUNION" | b"SDIFF" => {
            |reply| ParsedReply::new(reply).sorted(1)
        }
        b"ZSCAN" => |reply| ParsedReply::as_numbers(reply).sorted(2),
        [b'Z', ..] | b"EXEC" => ParsedReply::as_numbers,
        _ => return false,
    };
    read(ours) == read(theirs)
}
