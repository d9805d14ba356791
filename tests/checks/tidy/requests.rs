//! Requests between nodes: no additions in RESP or packed by hand, and no answer read as text.

use std::fs;

use crate::sources::{code_lines, non_test_lines, product_files, report, root};

/// Each declaration, with the number of its words. A new variant or field raises that number.
const FROZEN: &[(&str, &str, usize)] = &[
    ("core/src/shard/protocol/direct.rs", "enum Direct<", 265),
    ("core/src/shard/protocol/internal.rs", "enum Internal<", 376),
    // Three words are `Replace`, which is a Cap'n Proto type.
    ("core/src/shard/protocol/step.rs", "enum Step<", 59),
    ("core/src/shard/protocol/step.rs", "enum StepAnswer ", 8),
    ("core/src/shard/protocol/step.rs", "enum Condition ", 4),
    ("core/src/shard/protocol/step.rs", "enum RunMode ", 3),
    ("core/src/shard/protocol/step.rs", "struct Run<", 26),
    ("core/src/shard/protocol/step.rs", "struct Commands<", 17),
    ("core/src/shard/protocol/step.rs", "struct TimeReport ", 12),
    ("core/src/shard/protocol/step.rs", "struct Submitted<", 10),
    ("core/src/shard/protocol/announcement.rs", "struct Announcement ", 16),
    ("core/src/shard/protocol/announcement.rs", "struct Endpoints ", 15),
    ("core/src/shard/protocol/fields.rs", "enum TakeMode ", 8),
    ("core/src/shard/protocol/replica.rs", "enum PollMessage ", 6),
    ("wal/src/cluster_backup/message.rs", "enum Operation ", 20),
];

fn word_count(text: &str, declaration: &str) -> usize {
    let mut lines = code_lines(text).map(|it| it.1).skip_while(|line| !line.contains(declaration));
    let indent = |line: &str| line.len() - line.trim_start().len();
    let outer = indent(lines.next().unwrap());
    let body = lines.take_while(|line| indent(line) > outer);
    let words = body.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    words.filter(|word| !word.is_empty()).count()
}

#[test]
fn a_new_request_between_nodes_is_a_capnp_type() {
    for (path, declaration, released) in FROZEN {
        let text = fs::read_to_string(root().join("engine").join(path)).unwrap();
        let advice = "add a ShardMessage instead; see docs/internals/protocol.md";
        assert_eq!(word_count(&text, declaration), *released, "{declaration}: {advice}");
    }
}

#[test]
fn only_the_protocol_and_statistics_compare_the_bytes_of_errors_and_step_answers() {
    // MIGRATE reads the errors of another server.
    let allowed = ["shard/protocol/", "stats/", "shard/features/keyspace/migrate.rs"];
    let mut files = product_files();
    files.retain(|file| {
        let module = file.path.strip_prefix("engine/core/src/").filter(|_| !file.is_test());
        module.is_some_and(|it| !allowed.iter().any(|prefix| it.starts_with(prefix)))
    });
    let is_answer = |operand: &str| {
        let literal = operand.trim_start_matches('b').strip_prefix('"').unwrap_or_default();
        let name = operand.split([' ', ')', ',', ';']).next().unwrap();
        literal.strip_prefix(['-', '+']).is_some_and(|it| it.starts_with(char::is_uppercase))
            || name.ends_with("_ERROR")
            || name == "MALFORMED_REQUEST"
            || name.starts_with("StepAnswer::") && name.contains(".encode")
    };
    let compares = |line: &str| {
        let tests = ["== ", "!= ", "starts_with(", "strip_prefix(", "contains("];
        tests.iter().flat_map(|test| line.split(test).skip(1)).any(is_answer)
    };
    assert!(compares("it.starts_with(b\"-OOM\")") && compares("it == StepAnswer::Done.encode()"));
    assert!(!compares("it == StepAnswer::Done"));
    report(&files, |_, text| {
        let found = non_test_lines(text).filter(|(_, line)| compares(line));
        found
            .map(|(at, _)| (at, "reads an answer as text: decide by its type".to_owned()))
            .collect()
    });
}
