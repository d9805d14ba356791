//! A tuple pattern as a parameter hides how many values a function takes, and gives them no type.

use crate::sources::{code_lines, product_files, report};

/// The code that is the hardest to follow. Each prefix covers a file and its folder.
const CHECKED: [&str; 3] = [
    "engine/core/src/shard/features/transactions",
    "engine/core/src/shard/features/blocking",
    "engine/core/src/shard/runtime/forwarding",
];

#[test]
fn no_parameter_is_a_tuple_pattern() {
    let mut files = product_files();
    files.retain(|file| CHECKED.iter().any(|prefix| file.path.starts_with(prefix)));
    assert!(files.len() > 50, "the files have moved");
    report(&files, |_, text| {
        code_lines(text)
            .filter(|(_, line)| has_tuple_parameter(line))
            .map(|(at, _)| (at, "use plain parameters, or a named struct".to_owned()))
            .collect()
    });
}

#[test]
fn the_rule_tells_parameters_from_other_patterns() {
    assert!(has_tuple_parameter("fn f(a: u8, (b, c): Pair) {"));
    assert!(has_tuple_parameter("    id @ (b, _): Pair,"));
    assert!(!has_tuple_parameter("fn f(pair: (u8, u8)) -> (u8, u8) {"));
    assert!(!has_tuple_parameter("    let (b, c): Pair = f(|(d, e): Pair| d);"));
}

/// `rustfmt` puts a parameter on the line of `fn`, or else on a line of its own.
fn has_tuple_parameter(line: &str) -> bool {
    let is_own_line = line.ends_with(',') && !line.contains(['|', '=']);
    line.contains("): ") && (line.contains("fn ") || is_own_line)
}
