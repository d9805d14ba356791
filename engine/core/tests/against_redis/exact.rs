//! Compares the replies and the keyspace events of commands byte for byte.

use crate::events::comparable;
use crate::ours::Node;
use crate::redis::{Redis, words};
use crate::{SEEDS, Words, escape, seeds};

/// Each seed starts without keys. The seeds take turns with RESP2 and RESP3, and with notifications
/// on and off. `seed_count` applies unless the environment selects the seeds.
pub(crate) fn compare(
    server: &Redis,
    seed_count: u64,
    mut commands: impl FnMut(u64) -> Vec<Words>,
) {
    for seed in if seeds() == (0..SEEDS) { 0..seed_count } else { seeds() } {
        let (mut connection, mut their_subscriber) = (server.connect(), server.connect());
        let mut node = Node::start(connection.now());
        let (our_subscriber, subscribe) = (node.connect(), words(["PSUBSCRIBE", "__key*"]));
        connection.send_line("FLUSHALL");
        assert_eq!(node.send_from(our_subscriber, &subscribe), their_subscriber.send(&subscribe));
        let classes = ["", "Eg$znm"][seed as usize / 2 % 2];
        for command in [
            words(["HELLO", ["2", "3"][seed as usize % 2]]),
            words(["CONFIG", "SET", "notify-keyspace-events", classes]),
        ] {
            assert_eq!(node.send(&command)[0], connection.send(&command)[0]);
        }
        for command in commands(seed) {
            let context = || format!("PICCOLO_SEED={seed}: {:.300}", escape(&command.join(&b' ')));
            let (ours, theirs) = (node.send(&command), connection.send(&command));
            assert!(
                ours == theirs,
                "{}\n{:.900}\n{:.900}",
                context(),
                escape(&ours),
                escape(&theirs)
            );
            let [ours, theirs] = [node.messages(our_subscriber), their_subscriber.messages()]
                .map(|messages| events(&command, &messages));
            assert_eq!(ours, theirs, "{}", context());
        }
    }
}

fn events(command: &Words, messages: &[u8]) -> Vec<String> {
    let mut events = comparable(command, messages);
    // A transaction may span slots, whose events have no order.
    if command[0] == b"EXEC" {
        events.retain(|event| !event.contains("keymiss"));
        events.sort();
    }
    events
}
