//! Feature bits: a release spends one, and a shard tests them in one way.

use std::fs;

use piccolo_schema::features::{BASE, SUPPORTED};
use piccolo_schema::release::Release;

use crate::sources::{non_test_lines, product_files, report, root};

/// The most bits for states of a node, such as `DATA_DIRECTORY`, that the next release may add.
const NEW_STATE_BITS_MAX: usize = 1;

/// The feature bit of the next release. Only this bit keeps something new from all releases.
const UNRELEASED_BIT: &str = "RELEASE_0_8";
/// The variants of `ShardMessage` in release 0.7.0.
const RELEASED_SHARD_MESSAGES: usize = 33;
/// The files that define what a directory stores, and how many lines define what 0.7.0 reads.
const RELEASED_STORED_KINDS: [(&str, usize); 10] = [
    ("engine/core/src/register/table.rs", 6),
    ("engine/core/src/users/stored_settings.rs", 2),
    ("engine/core/src/users/table.rs", 7),
    ("engine/core/src/users/vote.rs", 1),
    ("engine/store/src/collection/operation.rs", 11),
    ("engine/store/src/records.rs", 9),
    ("engine/wal/src/error.rs", 3),
    ("engine/wal/src/item.rs", 11),
    ("engine/wal/src/node_file.rs", 1),
    ("engine/wal/src/segment.rs", 2),
];

/// The name and the value of each constant in the text of `features.rs`.
fn constants(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.strip_prefix("pub const ")?.split_once(": u64 = "))
}

fn declarations() -> String {
    fs::read_to_string(root().join("schema/src/features.rs")).unwrap()
}

/// The first constant that spends a bit which it may not spend.
fn excess_bit(text: &str, supported: u64) -> Option<&str> {
    let number = |digits: &str| digits.parse::<u32>().ok();
    let version =
        (number(env!("CARGO_PKG_VERSION_MAJOR")), number(env!("CARGO_PKG_VERSION_MINOR")));
    let is_release = |name: &str| {
        let parts = name.strip_prefix("RELEASE_").and_then(|it| it.split_once('_'));
        parts.is_some_and(|(a, b)| number(b).is_some() && (number(a), number(b)) <= version)
    };
    let (mut spent, mut states) = (BASE, 0);
    for (name, value) in constants(text).filter(|(name, _)| !["BASE", "SUPPORTED"].contains(name)) {
        let bit: u64 = match value.trim_end_matches(';') {
            "1" => 1,
            value => value.strip_prefix("1 << ").and_then(number).map_or(0, |shift| 1 << shift),
        };
        let is_new = bit & Release::OLDEST.features == 0 && !is_release(name);
        states += usize::from(is_new);
        if bit & !spent == 0 || is_new && (bit & supported != 0 || states > NEW_STATE_BITS_MAX) {
            return Some(name);
        }
        spent |= bit;
    }
    None
}

#[test]
fn a_release_spends_one_bit_on_its_capabilities() {
    let text = declarations();
    assert_eq!(excess_bit(&text, SUPPORTED), None, "use the release's bit");
}

#[test]
fn the_limit_of_bits_allows_a_state_but_no_capability() {
    let is_allowed = |values: &[&str], supported| {
        let lines = values.iter().map(|value| ["pub const A: u64 = ", value, ";\n"].concat());
        excess_bit(&lines.collect::<String>(), supported).is_none()
    };
    assert!(is_allowed(&["1 << 61"], 0));
    assert!(!is_allowed(&["1 << 61"], 1 << 61));
    assert!(!is_allowed(&["1 << 61", "1 << 62"], 0));
    assert!(!is_allowed(&["1 << 56"], 0) && !is_allowed(&["0x10"], 0));
}

#[test]
fn only_members_and_peers_mask_feature_bits_in_a_shard() {
    let (text, mut files) = (declarations(), product_files());
    files.retain(|file| {
        let module = file.path.strip_prefix("engine/core/src/shard").filter(|_| !file.is_test());
        module.is_some_and(|it| !it.starts_with("/peers") && it != "/context/members.rs")
    });
    assert!(files.len() > 50, "the files of the shard have moved");
    let is_features = |operand: &str| {
        operand.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').any(|word| {
            word.to_lowercase().ends_with("features") || constants(&text).any(|it| it.0 == word)
        })
    };
    let masks = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        line.contains("members.features")
            || words.windows(3).any(|it| it[1] == "&" && (is_features(it[0]) || is_features(it[2])))
    };
    assert!(masks("if bits & !CACHE == 0") && masks("a.features & b") && !masks("a & b"));
    report(&files, |_, text| {
        let found = non_test_lines(text).filter(|(_, line)| masks(line));
        found.map(|(at, _)| (at, "masks feature bits: ask Members::supports".to_owned())).collect()
    });
}

/// Whether a line names a feature that no release has.
fn names_later_feature(declarations: &str, line: &str) -> bool {
    constants(declarations).any(|(name, value)| {
        [name, value.trim_end_matches(';')].contains(&UNRELEASED_BIT) && line.contains(name)
    })
}

#[test]
fn each_new_stored_tag_keyword_or_format_names_its_feature() {
    let features = declarations();
    let defines_kind = |line: &str| {
        line.contains("b\"")
            || line.contains("const ") && (line.contains(": u8 =") || line.contains("FORMAT"))
    };
    for (path, released) in RELEASED_STORED_KINDS {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let ungated = non_test_lines(&text).filter(|(number, line)| {
            defines_kind(line) && !names_later_feature(&features, lines[number - 2])
        });
        assert_eq!(
            ungated.count(),
            released,
            "{path}: write a new kind only if all members have its feature, and name that above it"
        );
    }
}

#[test]
fn each_new_shard_message_needs_a_later_feature() {
    let text = fs::read_to_string(root().join("schema/src/shard_message.rs")).unwrap();
    let body = text.split("pub fn feature(").nth(1).and_then(|it| it.split("\n    }").next());
    // Each part has the feature of one arm, and then the patterns of the next arm.
    let parts: Vec<&str> = body.unwrap().split("=>").collect();
    let released = parts.windows(2).filter(|it| !names_later_feature(&declarations(), it[1]));
    let count: usize = released.map(|it| it[0].matches("Self::").count()).sum();
    assert_eq!(count, RELEASED_SHARD_MESSAGES, "a new message needs {UNRELEASED_BIT}");
}

#[test]
fn a_node_can_stay_compatible_with_the_latest_release() {
    let stages = fs::read_to_string(root().join("tests/stages.sh")).unwrap();
    let list = stages.split("readonly RELEASES=").nth(1).unwrap().split(')').next().unwrap();
    let latest = list.rsplit([' ', ':', '(']).nth(1).unwrap();
    let (major, minor) = latest.parse::<Release>().unwrap().version;
    assert_ne!(UNRELEASED_BIT, format!("RELEASE_{major}_{minor}"), "that bit is released");
}

#[test]
fn the_help_the_manual_and_the_chart_list_each_compatible_release() {
    for path in [
        "deploy/helm/piccolo/templates/checks.yaml",
        "docs/reference/configuration.md",
        "engine/admin-api/src/settings/table.rs",
    ] {
        let text = fs::read_to_string(root().join(path)).unwrap();
        let lists_all = |line: &str| Release::ALL.iter().all(|it| line.contains(&it.to_string()));
        assert!(text.lines().any(lists_all), "{path} lacks a value of --compatible-with");
    }
}
