//! The table of settings against the shard's types and against released nodes.

use std::collections::BTreeSet;

use piccolo_admin_api::settings::{Syntax, backed_up_names, restored_names, row, rows};
use piccolo_command::acl::audit::LOG_ENTRIES_MAX;
use piccolo_store::Policy;

use super::{Setting, compared};

#[test]
fn no_two_rows_share_a_name_or_an_index_in_the_report() {
    let (mut names, mut indexes) = (BTreeSet::new(), BTreeSet::new());
    for row in rows() {
        let own: BTreeSet<_> = row.config_names.iter().chain([&row.name]).collect();
        assert!(own.into_iter().all(|name| names.insert(name)), "{}", row.name);
        assert!(row.compared.is_none_or(|(index, _)| indexes.insert(index)), "{}", row.name);
    }
}

#[test]
fn every_choice_parses_into_its_type_and_has_a_code() {
    for row in rows() {
        let Syntax::Choice(words) = row.syntax else { continue };
        for word in words {
            if let Some(setting) = Setting::parse(row, word.to_uppercase().as_bytes()) {
                assert_eq!(setting.unwrap().entry().unwrap().1.to_string(), *word);
            }
            assert!(row.compared.is_none_or(|(_, values)| values.contains(word)), "{word}");
        }
    }
}

#[test]
fn the_table_has_the_limits_of_other_crates() {
    assert_eq!(row("acllog-max-len").unwrap().syntax, Syntax::Integer(0, LOG_ENTRIES_MAX as i64));
    let policies = Policy::ALL.map(Policy::name);
    assert!(matches!(row("evict").unwrap().syntax, Syntax::Choice(words) if words == policies));
}

#[test]
fn the_codes_of_release_0_4_keep_their_meanings() {
    let released = [
        "evict noeviction allkeys-lru allkeys-lfu allkeys-random volatile-lru volatile-lfu \
         volatile-random volatile-ttl",
        "sync always everysec never",
        "acks majority leader",
        "atomicity all multi watch",
        "pipeline-order slot acquire-release strict",
    ];
    for (index, line) in released.into_iter().enumerate() {
        let (name, values) = line.split_once(' ').unwrap();
        for (code, value) in (1..).zip(values.split(' ')) {
            let mut codes = compared::Codes::default();
            codes[index] = code;
            assert!(compared::decode(codes).contains(&(name, Some(value.into()))), "{value}");
        }
    }
}

#[test]
fn backups_keep_the_settings_of_release_0_4() {
    let restored = "atomicity loglevel maxmemory-policy notify-keyspace-events pipeline-order \
        slowlog-log-slower-than slowlog-max-len tracking-table-max-keys";
    let reported = "key-groups maxmemory replicas single-slot-databases";
    for (names, is_restored) in [(restored, true), (reported, false)] {
        for name in names.split(' ') {
            assert!(backed_up_names().any(|it| it == name), "{name}");
            assert_eq!(restored_names().any(|it| it == name), is_restored, "{name}");
        }
    }
}
