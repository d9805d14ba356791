//! The random commands of the other tests with keyspace notifications on: after each command, a
//! subscriber must have got the messages that it gets from Redis.

use piccolo_resp::value;

use crate::generate::{Random, random_command};
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{COMMANDS_PER_SEED, Words, bits, collections, escape, seeds, streams};

/// The keys of `collections.txt` that are in other slots than the rest.
const KEYS_IN_OTHER_SLOTS: [&[u8]; 4] = [b"s3", b"z3", b"l3", b"to"];

#[test]
#[ignore = "needs redis-server"]
fn commands_on_strings_and_keys_give_the_events_of_redis() {
    compare_events(&Redis::start("string-events"), |seed| {
        let random = &mut Random(seed);
        let commands = (0..COMMANDS_PER_SEED).map(|_| random_command(random));
        // COPY cannot leave a single-slot database.
        let commands = commands.filter(|command| !command.contains(&b"db".to_vec()));
        [words(["SELECT", "16"]), words(["FLUSHDB"])].into_iter().chain(commands).collect()
    });
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_bits_give_the_events_of_redis() {
    compare_events(&Redis::valkey("bit-events"), bits::commands);
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_collections_give_the_events_of_redis() {
    compare_events(&Redis::start("collection-events"), |seed| {
        let mut commands = collections::commands(seed);
        // Both servers pop the same members only if they pop all.
        for command in commands.iter_mut().filter(|command| command[0] == b"SPOP") {
            command.splice(2.., words(["9999"]));
        }
        commands
    });
}

#[test]
#[ignore = "needs redis-server"]
fn commands_on_streams_give_the_events_of_redis() {
    compare_events(&Redis::start("stream-events"), streams::commands);
}

pub(crate) fn compare_events(redis: &Redis, commands: fn(u64) -> Vec<Words>) {
    let (mut connection, mut their_subscriber) = (redis.connect(), redis.connect());
    let mut node = Node::start(connection.now());
    let (our_subscriber, subscribe) = (node.connect(), words(["PSUBSCRIBE", "__key*"]));
    assert_eq!(node.send_from(our_subscriber, &subscribe), their_subscriber.send(&subscribe));
    let mut compared_count = 0;
    for seed in seeds() {
        let configure = words(["CONFIG", "SET", "notify-keyspace-events", &classes(seed)]);
        assert_eq!(node.send(&configure), connection.send(&configure));
        for command in commands(seed) {
            let reply = node.send(&command);
            if !streams::is_refused_only_after_7_0(&reply) {
                connection.send(&command);
            }
            let ours = comparable(&command, &node.messages(our_subscriber));
            let theirs = comparable(&command, &their_subscriber.messages());
            let (line, reply) = (escape(&command.join(&b' ')), escape(&reply));
            assert_eq!(ours, theirs, "PICCOLO_SEED={seed}: {line:.300} -> {reply:.300}");
            compared_count += theirs.len();
        }
    }
    assert!(compared_count > 0);
}

/// All classes for most seeds. Random classes for the others check the class of each event.
fn classes(seed: u64) -> String {
    if !seed.is_multiple_of(3) {
        return "KEAnm".to_owned();
    }
    let random = &mut Random(seed);
    let channels = random.pick(&["K", "E"]).chars();
    channels.chain("g$lshztnm".chars().filter(|_| random.below(2) == 0)).collect()
}

/// Each message as its channel and payload, without those that may differ.
pub(crate) fn comparable(command: &Words, mut output: &[u8]) -> Vec<String> {
    let mut messages = Vec::new();
    while let Ok(Some(end)) = value::skip(output) {
        let fields = value::array_items(&output[..end]).expect("a message").skip(2);
        messages.push(fields.filter_map(value::bulk).map(escape).collect::<Vec<_>>().join(" "));
        output = &output[end..];
    }
    // Redis deletes an expired key at some later time.
    messages.retain(|message| !message.contains("expired"));
    // The sources in other slots are read in another order, and even if the command fails.
    if command.iter().any(|word| KEYS_IN_OTHER_SLOTS.contains(&&word[..])) {
        messages.retain(|message| !message.contains("keymiss"));
    }
    // SORT looks up the keys of its patterns in the order of a set, which is unspecified.
    if command.iter().any(|word| word.starts_with(b"{t}*")) {
        messages.sort();
    }
    messages
}
