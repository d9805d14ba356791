//! Replicas on a simulated network with delays, losses, partitions, slow disks and restarts.

mod cluster;
mod delegation;
mod random_faults;
mod settings;
mod voters;

use piccolo_command::acl::RuleDefaults;
use rand::RngExt;

use super::*;
use crate::users::{Change, DecodeError, UserTable, Users};
use cluster::Cluster;

const SECOND: Duration = Duration::from_secs(1);

fn set_user(name: &str, rule: &str) -> Change {
    let defaults = RuleDefaults::default();
    Change::SetUser { name: name.into(), rules: vec![rule.into()], defaults }
}

fn seeds(default_count: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    number("PICCOLO_SEED")
        .map_or(0..number("PICCOLO_SEEDS").unwrap_or(default_count), |it| it..it + 1)
}

/// How often change `number` has been applied. Each adds a selector, so none is idempotent.
fn applications(table: &Users, number: u64) -> usize {
    let text = table.user(b"u").map(|user| user.encode()).unwrap_or_default();
    String::from_utf8(text).unwrap().matches(&format!("(~{number} ")).count()
}

/// Returns the number of acknowledged changes.
fn run_with_faults(seed: u64) -> usize {
    let replay = format!("replay: PICCOLO_SEED={seed} cargo test --lib concurrent_changes");
    let count = 2 + seed as usize % 4;
    let mut cluster = Cluster::new(count, seed);
    cluster.speed = 0.5;
    let (mut open, mut outcomes) = (Vec::new(), Vec::new());
    for step in 0..1500 {
        let at = cluster.rng.random_range(0..count);
        match cluster.rng.random_range(0..400) {
            _ if step >= 900 => cluster.cut.clear(),
            0..4 => {
                for at in [at, (at + 1) % count] {
                    let change = set_user("u", &format!("(~{})", cluster.last_client_id + 1));
                    open.push((at, cluster.propose(at, change)));
                }
            }
            4..7 => _ = cluster.cut.insert(at),
            7..9 => cluster.cut.clear(),
            9 if open.is_empty() => cluster.restart(at),
            _ => {}
        }
        cluster.step();
        open.retain(|&(at, number)| {
            let Some(outcome) = cluster.replicas[at].take_outcome(number) else { return true };
            let mut serving = cluster.replicas.iter().filter(|it| it.confirmed_until > cluster.now);
            let stored = cluster.disks.iter().filter(|it| applications(it, number) == 1).count();
            let is_in_force = serving.all(|it| applications(&it.table, number) == 1);
            assert!(outcome.is_err() || is_in_force && 2 * stored >= count, "{number}; {replay}");
            outcomes.push((number, outcome));
            false
        });
    }
    assert!(open.is_empty(), "{replay}");
    let table = &cluster.replicas[0].table;
    assert!(cluster.disks.iter().all(|stored| stored.encoded() == table.encoded()), "{replay}");
    for (number, outcome) in &outcomes {
        let allowed = match outcome {
            Ok(_) => 1..=1,
            Err(text) => 0..=usize::from(text.starts_with("UNKNOWN")),
        };
        assert!(allowed.contains(&applications(table, *number)), "{number}: {outcome:?}; {replay}");
    }
    outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).count()
}

#[test]
fn concurrent_changes_take_effect_once_and_on_every_serving_node() {
    let seeds = seeds(12);
    assert!(seeds.clone().map(run_with_faults).sum::<usize>() >= 5 * (seeds.count() - 1));
}

#[test]
fn a_node_that_is_cut_off_stops_serving_a_removed_user_within_a_second() {
    let mut cluster = Cluster::new(3, 0);
    assert_eq!(cluster.change(0, set_user("u", "on")), Ok(None));
    assert!((0..3).all(|at| cluster.serves(at, "u")));
    cluster.cut.insert(2);
    cluster.propose(1, Change::DelUsers([b"u".to_vec()].into()));
    cluster.run(SECOND);
    assert!((0..3).all(|at| !cluster.serves(at, "u")));
    assert!(cluster.change(2, set_user("v", "on")).unwrap_err().starts_with("CLUSTERDOWN"));
    cluster.cut.clear();
    cluster.run(SECOND);
    assert!(cluster.serves(2, "default") && !cluster.serves(2, "u") && !cluster.serves(2, "v"));
}

#[test]
fn a_cluster_without_users_sends_nothing_and_needs_no_majority() {
    let mut cluster = Cluster::new(3, 0);
    assert!(cluster.change(0, set_user("u", "nonsense")).is_err());
    assert_eq!(cluster.change(0, Change::DelUsers([b"u".to_vec()].into())), Ok(Some(0)));
    cluster.cut.insert(2);
    assert!(cluster.change(0, set_user("default", "off")).unwrap_err().contains("needs all"));
    cluster.run(SECOND);
    assert!(cluster.serves(2, "default") && !cluster.replicas.iter().any(Replica::is_active));
    assert!(cluster.replicas[0].take_requests(Moment::NEVER, |_| true).is_empty());
}

#[test]
fn a_change_that_is_not_durable_is_not_acknowledged() {
    let mut cluster = Cluster::new(3, 0);
    cluster.are_table_writes_failing = true;
    assert!(cluster.change(0, set_user("u", "on")).unwrap_err().starts_with("UNKNOWN"));
    assert!(cluster.serves(1, "u"));
}

#[test]
fn a_restart_loads_an_edited_acl_file_and_undoes_no_change_otherwise() {
    let mut cluster = Cluster::new(3, 0);
    cluster.restart_with_file(0, "user a\nuser b");
    assert_eq!(cluster.change(1, Change::DelUsers([b"a".to_vec()].into())), Ok(Some(1)));
    cluster.restart_with_file(1, "# the same users\nuser b\nuser a");
    assert!(cluster.serves(1, "b") && !cluster.serves(1, "a"));
    cluster.restart_with_file(2, "user c");
    cluster.restart_with_file(0, "user a\nuser b");
    assert!((0..3).all(|at| cluster.serves(at, "c") && !cluster.serves(at, "b")));
    assert_eq!([0, 1].map(|at| cluster.replicas[at].warnings.len()), [1, 0]);
    cluster.restart_with_file(2, "user a\nuser b");
    assert!(cluster.serves(0, "a") && !cluster.serves(0, "c"), "the edit is reverted");
}

#[test]
fn only_a_watched_file_is_recorded_as_one_and_that_undoes_no_change() {
    use piccolo_command::acl::{RuleDefaults, file};

    let mut cluster = Cluster::new(3, 0);
    cluster.restart_with_file(0, "user a");
    cluster.change(1, set_user("own", "on")).unwrap();
    assert_eq!(cluster.replicas[0].watched_file(), None);
    assert!(cluster.replicas[0].reload(file::parse(b"user a", &RuleDefaults::default()).unwrap()));
    cluster.run(SECOND);
    cluster.restart_with_file(0, "user a");
    assert_eq!(cluster.replicas[0].watched_file(), Some(file::digest(b"user a")));
    assert!(cluster.serves(0, "own"));
    cluster.restart_with_file(0, "user b");
    assert_eq!(cluster.replicas[0].watched_file(), None);
}

#[test]
fn a_restart_with_a_copy_of_an_earlier_saved_file_undoes_nothing() {
    let mut cluster = Cluster::new(3, 0);
    cluster.restart_with_file(1, "user a");
    let mut saved = Vec::new();
    for name in ["b", "c"] {
        cluster.change(0, set_user(name, "on")).unwrap();
        let text = cluster.replicas[0].table.to_acl_file(None);
        saved.push(text.clone());
        cluster.propose(0, Change::Save { text, node_passwords: None });
        cluster.run(SECOND);
    }
    assert_eq!(cluster.replicas[0].local.acl_file_requests.len(), 2);
    cluster.restart_with_file(1, str::from_utf8(&saved[0]).unwrap());
    assert!(cluster.serves(1, "c"));
}

#[test]
fn any_damage_to_a_stored_table_is_detected() {
    let mut cluster = Cluster::new(1, 0);
    cluster.change(0, set_user("u", ">secret")).unwrap();
    let (bytes, known) = (cluster.disks[0].encoded().to_vec(), UserTable::default());
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 0x10;
        for damaged in [&flipped, &bytes[..at]] {
            assert_eq!(UserTable::decode(damaged, &known).err(), Some(DecodeError::Damaged));
        }
    }
}
