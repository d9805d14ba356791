//! Replicas of the settings table.

use super::*;
use crate::users::{Assignment, MemberRecord, SettingsChange, Stage, StoredSettings};

fn set(name: &'static str, value: &str) -> SettingsChange {
    SettingsChange::Assign(vec![Assignment {
        name,
        value: Some(value.into()),
        made_at_millis: None,
    }])
}

fn all_store(cluster: &Cluster<StoredSettings>, name: &str, value: &str) -> bool {
    cluster.disks.iter().all(|it| it.value(name) == Some(value))
}

#[test]
fn settings_of_format_1_open_unless_truncated_and_are_never_taken_for_users() {
    let bytes = include_bytes!("../../../../../../tests/data/settings-1");
    let decode = |bytes: &[u8]| Table::<StoredSettings>::decode(bytes, &Table::default());
    let table = decode(bytes).unwrap();
    let names = ["atomicity", "maxmemory", "notify-keyspace-events"];
    let values = names.map(|name| table.value(name));
    assert_eq!(values, [None, Some("1073741824"), Some("")]);
    assert_eq!(table.encoded(), bytes);
    assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
    assert_eq!(UserTable::decode(bytes, &UserTable::default()).err(), Some(DecodeError::Damaged));
}

#[test]
fn stored_records_of_members_open() {
    let bytes = include_bytes!("../../../../../../tests/data/settings-1-retired");
    let table = Table::<StoredSettings>::decode(bytes, &Table::default()).unwrap();
    let pending = MemberRecord { stage: Stage::Pending, ..MemberRecord::default() };
    let retired = MemberRecord {
        stage: Stage::Retired,
        retired_at_millis: 1_799_120_000_000,
        generation: 1_799_110_000_000,
        replaced_by: Some("db4".into()),
    };
    let records: Vec<_> = table.member_records().collect();
    assert_eq!(records, [("a=b".into(), pending), ("db1".into(), retired)]);
    assert_eq!(table.encoded(), bytes);
}

#[test]
fn stored_teams_open() {
    let bytes = include_bytes!("../../../../../../tests/data/settings-1-teams");
    let table = Table::<StoredSettings>::decode(bytes, &Table::default()).unwrap();
    let teams = [("10.0.0.1:7380", 2), ("a=b", 1), ("db1", 1)];
    assert_eq!(table.teams(), teams.map(|(name, team)| (name.to_owned(), team)).into());
    assert!(table.wants_teams());
}

#[test]
fn of_two_racing_changes_of_the_teams_only_the_first_counts() {
    let mut cluster = Cluster::of_settings(3, 0);
    let teams = |name: &str| [(name.to_owned(), 1)].into();
    for (at, name) in [(0, "db1"), (1, "db2")] {
        let change = StoredSettings::default().teams_change(teams(name));
        assert_eq!(cluster.change(at, change), Ok(None));
    }
    cluster.run(SECOND);
    assert!(all_store(&cluster, "teams:", "db1:1"));
}

#[test]
fn a_record_changes_only_if_the_proposer_has_read_its_latest_value() {
    let mut cluster = Cluster::of_settings(3, 0);
    let change = |stage| {
        let record = MemberRecord { stage, ..MemberRecord::default() };
        SettingsChange::Record(vec![StoredSettings::default().record_change("db1", record)])
    };
    for (at, stage) in [(0, Stage::Pending), (1, Stage::Retired)] {
        assert_eq!(cluster.change(at, change(stage)), Ok(None));
    }
    cluster.run(SECOND);
    assert!(all_store(&cluster, "member:db1", "pending 0 0"));
}

#[test]
fn a_retired_member_gets_no_vote() {
    let mut cluster = Cluster::of_settings(3, 0);
    cluster.members[0].is_retired = true;
    cluster.run(SECOND);
    assert!(cluster.change(0, set("a", "1")).is_err());
    assert_eq!(cluster.change(1, set("a", "2")), Ok(None));
}

#[test]
fn settings_that_all_nodes_change_at_once_are_all_stored() {
    for seed in seeds(18) {
        let replay = format!("replay: PICCOLO_SEED={seed} cargo test --lib settings_that_all");
        let count = 2 + seed as usize % 9;
        let mut cluster = Cluster::of_settings(count, seed);
        cluster.speed = 0.5;
        for value in ["1", "2", "2"] {
            let change = |at| set(if at == 0 { "a" } else { "b" }, value);
            let ids: Vec<_> = (0..count).map(|at| cluster.propose(at, change(at))).collect();
            cluster.run(3 * SECOND);
            for (replica, id) in cluster.replicas.iter_mut().zip(ids) {
                assert_eq!(replica.take_outcome(id), Some(Ok(None)), "{replay}");
            }
            assert!(all_store(&cluster, "a", value) && all_store(&cluster, "b", value), "{replay}");
        }
    }
}

#[test]
fn the_first_setting_needs_only_a_majority_and_survives_an_outage() {
    let mut cluster = Cluster::of_settings(3, 0);
    cluster.end(2, Presence::Dead);
    assert_eq!(cluster.change(0, set("a", "1")), Ok(None));
    (0..2).for_each(|at| cluster.end(at, Presence::Dead));
    (1..3).for_each(|at| cluster.restart(at));
    assert_eq!(cluster.change(2, set("b", "2")), Ok(None));
    cluster.restart(0);
    cluster.run(2 * SECOND);
    assert!(all_store(&cluster, "a", "1") && all_store(&cluster, "b", "2"));
}

#[test]
fn a_majority_of_empty_nodes_keeps_the_settings_of_a_slow_member() {
    let mut cluster = Cluster::of_settings(3, 0);
    assert_eq!(cluster.change(0, set("a", "1")), Ok(None));
    for at in 1..3 {
        cluster.broken_links.insert((0, at));
        cluster.disks[at] = Arc::default();
        cluster.restart(at);
    }
    cluster.run(SECOND);
    let id = cluster.propose(1, set("b", "2"));
    cluster.run(SECOND);
    cluster.broken_links.clear();
    cluster.run(3 * SECOND);
    assert_eq!(cluster.replicas[1].take_outcome(id), Some(Ok(None)));
    assert!(all_store(&cluster, "a", "1") && all_store(&cluster, "b", "2"));
}

#[test]
fn a_minority_does_not_confirm_its_outdated_setting() {
    let mut cluster = Cluster::of_settings(3, 0);
    assert_eq!(cluster.change(2, set("a", "old")), Ok(None));
    cluster.cut.insert(2);
    assert_eq!(cluster.change(0, set("a", "new")), Ok(None));
    assert!(cluster.change(2, set("a", "old")).unwrap_err().starts_with("CLUSTERDOWN"));
    cluster.cut.clear();
    cluster.run(2 * SECOND);
    assert!(all_store(&cluster, "a", "new"));
}

#[test]
fn nodes_with_equal_settings_send_nothing() {
    let mut cluster = Cluster::of_settings(5, 0);
    cluster.end(4, Presence::Dead);
    assert_eq!(cluster.change(0, set("a", "1")), Ok(None));
    cluster.run(3 * SECOND);
    for replica in &mut cluster.replicas[..4] {
        assert!(!replica.is_active());
        assert!(replica.take_requests(cluster.now + SECOND, |_| true).is_empty());
    }
}

#[test]
fn a_returning_member_restores_the_settings_that_a_majority_has_lost() {
    let mut cluster = Cluster::of_settings(3, 0);
    for name in ["a", "b"] {
        assert_eq!(cluster.change(0, set(name, "1")), Ok(None));
    }
    cluster.end(0, Presence::Dead);
    cluster.run(3 * SECOND);
    for at in 1..3 {
        cluster.disks[at] = Arc::default();
        cluster.restart(at);
    }
    cluster.run(3 * SECOND);
    assert_eq!(cluster.change(1, set("b", "2")), Ok(None));
    cluster.restart(0);
    cluster.run(3 * SECOND);
    assert!(all_store(&cluster, "a", "1") && all_store(&cluster, "b", "2"));
    assert!(cluster.replicas.iter().all(|it| !it.is_active()));
}
