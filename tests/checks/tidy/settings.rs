//! One table defines the settings, and one enum the subcommands.

use crate::sources::{has_word, non_test_lines, product_files, report, root};

const TABLE: &str = "engine/admin-api/src/settings/table.rs";

#[test]
fn only_the_table_names_a_setting_that_has_a_field_in_the_shard() {
    let table = std::fs::read_to_string(root().join(TABLE)).unwrap();
    let code: String = non_test_lines(&table).map(|(_, line)| line).collect();
    let has_field = |row: &&str| row.split_once(" shard ").is_some_and(|it| it.1.contains(") in "));
    let names = code.split(';').filter(has_field).filter_map(|row| row.trim().split_once(": "));
    let names: Vec<_> = names.map(|(name, _)| name).filter(|it| it.starts_with('"')).collect();
    assert!(names.contains(&"\"pipeline-order\""), "{names:?}");
    // CLIENT PIPELINE-ORDER is a command, and "timeout" also labels failed TLS handshakes.
    let except = [
        TABLE,
        "engine/command/",
        // The directives of redis.conf, some of which have the name of a setting.
        "engine/core/src/directives/",
        "engine/src/config/redis/",
        "engine/src/tls/ports.rs",
        "engine/core/src/shard/server_commands/client.rs",
    ];
    forbid("engine/", &except, &names, "derive it from a column of the table");
}

#[test]
fn only_the_table_declares_flags_of_a_node() {
    let except = ["engine/src/config/flags.rs", "engine/src/config/given.rs"];
    forbid("engine/src/config", &except, &["clap"], "add a row to the table of settings");
}

#[test]
fn one_match_chooses_the_subcommand() {
    let advice = "add a variant to CommandLine, and its arm to cli/run.rs";
    let names = ["Subcommand", "subcommands", "subcommand_matches", "subcommand_name"];
    forbid("engine/src/cli", &[], &names, advice);
    forbid("engine/src/main.rs", &[], &["match", "if"], advice);
}

/// Product code under `prefix` has none of `words`.
fn forbid(prefix: &str, except: &[&str], words: &[&str], advice: &str) {
    let mut files = product_files();
    files.retain(|file| {
        let is_exempt = |part: &&str| file.path.contains(part);
        file.path.starts_with(prefix) && !except.iter().chain(&["/tests"]).any(is_exempt)
    });
    assert!(!files.is_empty(), "{prefix} has moved");
    report(&files, |_, text| {
        let finding = |(at, line): (usize, &str)| {
            let word = words.iter().find(|word| has_word(line, word))?;
            Some((at, format!("{word}: {advice}")))
        };
        non_test_lines(text).filter_map(finding).collect()
    });
}
