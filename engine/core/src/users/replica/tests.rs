//! Replicas on a simulated network with delays, losses, partitions, slow disks and restarts.

use std::collections::BTreeSet;

use piccolo_command::acl::{RuleDefaults, file};
use piccolo_resp::parse::{Limits, Parser};
use piccolo_schema::time::{Now, UnixMillis};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::users::change::Outcome;
use crate::users::{Change, DecodeError, Origin};

const STEP: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

struct Packet {
    from: usize,
    to: usize,
    bytes: Vec<u8>,
    is_answer: bool,
    request_sent_at: Moment,
}

struct Cluster {
    replicas: Vec<Replica>,
    disks: Vec<Arc<UserTable>>,
    packets: Vec<Packet>,
    /// The nodes that cannot reach the others.
    cut: BTreeSet<usize>,
    /// The chance per step that a packet arrives, or a disk finishes its write.
    speed: f64,
    are_disks_full: bool,
    now: Moment,
    last_client_id: u64,
    rng: SmallRng,
}

fn id(index: usize) -> NodeId {
    NodeId(index as u128 + 1)
}

fn set_user(name: &str, rule: &str) -> Change {
    let defaults = RuleDefaults::default();
    Change::SetUser { name: name.into(), rules: vec![rule.into()], defaults }
}

impl Cluster {
    fn new(count: usize, seed: u64) -> Self {
        let mut cluster = Self {
            replicas: (0..count).map(|_| Replica::new(Arc::default())).collect(),
            disks: vec![Arc::default(); count],
            packets: Vec::new(),
            cut: BTreeSet::new(),
            speed: 1.0,
            are_disks_full: false,
            now: Moment(1),
            last_client_id: 0,
            rng: SmallRng::seed_from_u64(seed),
        };
        (0..count).for_each(|at| cluster.restart(at));
        cluster
    }

    fn restart(&mut self, at: usize) {
        let has_table = self.replicas.iter().any(|replica| replica.table.is_replicated());
        let nodes = (0..self.replicas.len()).map(id).collect();
        let mut replica = Replica::new(Arc::default());
        replica
            .restore(UserTable::decode(self.disks[at].encoded(), &UserTable::default()).unwrap());
        replica.await_members();
        replica.set_voters(
            Voters { me: id(at), own_name: at.to_string(), nodes, has_table, ..Voters::default() },
            self.now,
        );
        self.replicas[at] = replica;
        self.packets.retain(|packet| packet.from != at && packet.to != at);
    }

    fn step(&mut self) {
        self.now = self.now + STEP;
        let now = self.now;
        self.packets.retain(|it| self.cut.contains(&it.from) == self.cut.contains(&it.to));
        let due = self.packets.extract_if(.., |_| self.rng.random_bool(self.speed));
        for packet in due.collect::<Vec<_>>() {
            let (replica, mut spans) = (&mut self.replicas[packet.to], Vec::new());
            Parser::new(Limits::default()).next(&packet.bytes, 0, &mut spans).unwrap();
            let args = Args::new(&packet.bytes, &spans);
            if packet.is_answer {
                replica.on_answer(&args, packet.request_sent_at, now);
            } else {
                let bytes = replica.on_request(&args, now).unwrap();
                let (from, to) = (packet.to, packet.from);
                self.packets.push(Packet { from, to, bytes, is_answer: true, ..packet });
            }
        }
        for (from, replica) in self.replicas.iter_mut().enumerate() {
            if !self.are_disks_full && self.rng.random_bool(self.speed) {
                self.disks[from] = replica.table.clone();
                replica.stored_version = Some(replica.table.version());
            }
            // The wall clocks are minutes apart.
            replica.advance(Now {
                moment: now,
                wall: UnixMillis(now.0 / 1000 + 60_000 * from as u64),
            });
            for (to, bytes) in replica.take_requests(now, |_| true) {
                let to = to.0 as usize - 1;
                self.packets.push(Packet {
                    from,
                    to,
                    bytes,
                    is_answer: false,
                    request_sent_at: now,
                });
            }
        }
    }

    fn run(&mut self, time: Duration) {
        (0..time.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    fn propose(&mut self, at: usize, change: Change) -> u64 {
        self.last_client_id += 1;
        let (client_id, deadline) = (self.last_client_id, self.now + 5 * SECOND);
        let origin = Origin { client_id, user: Vec::new(), address: ([0; 4], 0).into(), deadline };
        self.replicas[at].propose(change, origin);
        client_id
    }

    fn change(&mut self, at: usize, change: Change) -> Outcome {
        let client_id = self.propose(at, change);
        let outcome = (0..1000).find_map(|_| {
            self.step();
            self.replicas[at].take_outcome(client_id)
        });
        outcome.expect("every change gets a reply")
    }

    fn serves(&self, at: usize, name: &str) -> bool {
        let replica = &self.replicas[at];
        replica.confirmed_until > self.now && replica.table.user(name.as_bytes()).is_some()
    }

    fn restart_with_file(&mut self, at: usize, text: &str) {
        self.restart(at);
        let users = file::parse(text.as_bytes(), &RuleDefaults::default()).unwrap();
        self.replicas[at].load_at_startup(users).unwrap();
        self.run(SECOND);
    }
}

/// How often change `number` has been applied. Each adds a selector, so none is idempotent.
fn applications(table: &UserTable, number: u64) -> usize {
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
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let seeds =
        number("PICCOLO_SEED").map_or(0..number("PICCOLO_SEEDS").unwrap_or(12), |it| it..it + 1);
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
    cluster.are_disks_full = true;
    assert!(cluster.change(0, set_user("u", "on")).unwrap_err().contains("written it to disk"));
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
fn a_restart_with_a_copy_of_an_earlier_saved_file_undoes_nothing() {
    let mut cluster = Cluster::new(3, 0);
    cluster.restart_with_file(1, "user a");
    let mut saved = Vec::new();
    for name in ["b", "c"] {
        cluster.change(0, set_user(name, "on")).unwrap();
        saved.push(cluster.replicas[0].table.to_acl_file());
        cluster.propose(0, Change::Save(cluster.replicas[0].table.to_acl_file()));
        cluster.run(SECOND);
    }
    assert_eq!(cluster.replicas[0].acl_file_requests.len(), 2);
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
