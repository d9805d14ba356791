//! Nearly full clusters, with and without zones and disks, whose nodes crash, join and leave.

mod checks;

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_store::Policy;
use piccolo_wal::SyncPolicy;

pub(crate) use self::checks::used_bytes;
use crate::client::{Expected, Workload};
use crate::cluster::StartMode;
use crate::history::{Kind, Register};
use crate::messaging::Findings;
use crate::operator::has_user;
use crate::reply::{Value, command};
use crate::traffic::overwrite;
use crate::world::{World, start_all};

/// The memory limit of a node.
pub const LIMIT_BYTES: usize = 1 << 20;

const VALUE_BYTES: usize = 3000;

const SECOND: Duration = Duration::from_secs(1);

/// Shorter than the default, since idle nodes take most of a seed's time.
const DOWN_GRACE: Duration = Duration::from_secs(4);

/// The hosts beyond the initial members: one joins, and one lets a blocked leave finish.
const SPARE_HOSTS: usize = 2;

/// A cluster with memory limits, whose invariants are checked while it runs.
#[derive(Debug)]
pub struct FullCluster {
    /// The simulation.
    pub world: World,
    /// Whether no zone may have a majority of a slot's voters.
    has_three_zones: bool,
    findings: Findings,
}

impl FullCluster {
    /// Creates a host for each of the `zones`, and starts the first `members` of them.
    pub fn new(seed: u64, zones: &[&str], members: usize, policy: Policy, has_disks: bool) -> Self {
        let shards: Vec<u16> = (0..zones.len())
            .map(|it| 1 + u16::from((seed + it as u64).is_multiple_of(4)))
            .collect();
        let mut world = World::with_replicas(seed, &shards, 3);
        for (host, zone) in zones.iter().enumerate() {
            world.hosts[host].zone.push_str(zone);
            world.hosts[host].memory = (LIMIT_BYTES, policy);
            world.hosts[host].down_grace = DOWN_GRACE;
            if has_disks {
                world.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
            }
        }
        world.hosts[0].creates_teams = seed % 4 == 2;
        start_all(&mut world, members);
        world.settle(60 * SECOND);
        let has_three_zones = zones[..members].contains(&"c");
        Self { world, has_three_zones, findings: Findings::default() }
    }

    /// Writes keys until the fullest node uses `percent` of its limit.
    pub fn fill(&mut self, percent: usize) {
        let writer = self.world.add_scripted_client(0);
        while self.world.running().into_iter().all(|host| self.percent_used(host) < percent) {
            for _ in 0..8 {
                let name = format!("fill-{}", self.world.history.registers.len());
                let register = Register::new(Kind::Number, &name, VALUE_BYTES);
                let register = self.world.history.add(register);
                let write = overwrite(&mut self.world, register);
                self.world.clients[writer].script.push_back(write);
            }
            self.world.finish_script(writer);
        }
    }

    /// Sends commands to a host on one connection, and returns the last reply.
    pub fn call(&mut self, host: usize, lines: &[&str]) -> Value {
        let client = self.world.add_scripted_client(host);
        for line in lines {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            self.world.clients[client].script.push_back((command(&words), Expected::Recorded));
        }
        self.world.finish_script(client);
        self.world.clients[client].replies.pop().expect("a reply")
    }

    /// Starts a host, which joins the running ones.
    pub fn start(&mut self, host: usize) {
        self.world.start(host, &StartMode::Join(self.world.running()));
    }

    /// Kills hosts, and runs until the others have repaired what they can.
    pub fn lose(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.world.kill(*host);
        }
        self.settle();
    }

    /// Runs for `span`, and checks memory and zones meanwhile.
    pub fn run(&mut self, span: Duration) {
        let until = self.world.time.now + span;
        while self.world.time.now < until {
            let step = if self.is_migrating() { SECOND / 200 } else { SECOND / 20 };
            self.world.run(step);
            self.check_memory();
            if self.has_three_zones && self.is_migrating() {
                self.check_zones();
            }
        }
    }

    /// A random running host, except host 0, which has the clients.
    fn pick_host(&mut self) -> usize {
        let running = self.world.running();
        running[1 + self.world.time.random_below(running.len() - 1)]
    }

    fn zone_of(&self, host: usize) -> Vec<usize> {
        let (hosts, mut running) = (&self.world.hosts, self.world.running());
        running.retain(|other| hosts[*other].zone == hosts[host].zone);
        running
    }

    /// Stops a node or a zone, briefly or beyond the grace period, and starts it again.
    fn fail_and_return(&mut self) {
        let host = self.pick_host();
        let mut down = vec![host];
        let event = match self.world.time.random_below(5) {
            0 => {
                self.world.kill(host);
                "crashes with a prompt restart"
            }
            1 => {
                self.world.terminate(host);
                self.world.drain(&down);
                "graceful restarts"
            }
            2 | 3 if self.has_three_zones && !self.zone_of(host).contains(&0) => {
                down = self.zone_of(host);
                self.lose(&down);
                "lost zones"
            }
            _ => {
                self.lose(&down);
                "lost nodes"
            }
        };
        self.findings.count(event, 1);
        for host in down {
            let pause = self.world.time.random_micros(0..=4_000_000);
            self.run(pause);
            self.start(host);
        }
        self.settle();
    }

    /// Adds a node, which may be too small for its share.
    fn join(&mut self, host: usize) {
        let is_small = self.world.time.chance(0.5) && !self.evicts();
        self.world.hosts[host].memory.0 /= if is_small { 3 } else { 1 };
        self.start(host);
        self.settle();
        self.findings.count("joins", 1);
    }

    /// Makes a node leave. If it must wait for room, `spare` joins its zone with enough.
    fn leave(&mut self, spare: usize) {
        let host = self.pick_host();
        self.world.leave(host);
        self.settle();
        assert_eq!(self.short_slots(), [], "a leave has cost replicas");
        // A node with a disk stays until its inactive replicas are durable elsewhere.
        self.world.run_until("the node has left, or says why not", 30 * SECOND, |world| {
            world.hosts[host].instance.as_ref().is_none_or(|instance| {
                let reason = instance.node.departure().and_then(|it| it.blocked_because);
                reason.is_some_and(|it| it.contains("no room"))
            })
        });
        if self.world.hosts[host].instance.is_some() {
            self.world.hosts[spare].zone = self.world.hosts[host].zone.clone();
            self.world.hosts[spare].memory.0 *= 4;
            self.start(spare);
            self.settle();
            self.world.run_until("the node has left", 30 * SECOND, |world| {
                world.hosts[host].instance.is_none()
            });
            self.findings.count("leaves that waited for room", 1);
        }
        self.findings.count("leaves", 1);
    }

    /// Checks the keys of `--local-reads`, and deletes them, since the last audit counts keys.
    fn audit_local_reads(&mut self) {
        let registers = &self.world.local_reads.registers;
        self.findings.violations.extend(registers.violation());
        self.findings.reads = self.world.read_counts();
        let keys: Vec<&str> = registers.keys().map(String::as_str).collect();
        if !keys.is_empty() {
            self.call(0, &[&format!("DEL {}", keys.join(" "))]);
        }
    }

    fn evicts(&self) -> bool {
        self.world.hosts[0].memory.1 == Policy::AllLru
    }
}

/// Runs one seed, and counts its events.
///
/// # Panics
///
/// If an invariant is violated.
pub fn run_seed(seed: u64, has_local_reads: bool) -> Findings {
    let zones: &[&str] = match seed % 5 {
        0 => &[""; 7],
        1 => &["", "", "", "", "a", ""],
        _ => &["a", "b", "c", "a", "b", "c", "b", "c"],
    };
    let members = zones.len() - SPARE_HOSTS;
    let policy = if seed % 7 == 6 { Policy::AllLru } else { Policy::Refuse };
    let mut cluster = FullCluster::new(seed, zones, members, policy, seed.is_multiple_of(3));
    if has_user(seed) {
        cluster.world.add_user();
    }
    let large = "x".repeat(cluster.world.time.random_below(LIMIT_BYTES / 4) + 1);
    cluster.call(0, &["SELECT 16", &format!("SET large {large}")]);
    let percent = if policy.evicts() { 97 } else { 60 + cluster.world.time.random_below(27) };
    cluster.fill(percent);
    let workload = Workload {
        pipeline_depth: 2,
        think_micros: (1000, 500_000),
        registers: 8,
        padding: 0,
        is_active: !policy.evicts(),
    };
    cluster.world.add_client(&[0], workload);
    if has_local_reads {
        cluster.world.start_local_reads();
    }
    for _ in 0..2 {
        let may_join = cluster.world.hosts[members].instance_count == 0;
        if may_join && cluster.world.time.chance(0.4) {
            cluster.join(members);
        }
        cluster.fail_and_return();
        assert_eq!(cluster.short_slots(), [], "all nodes are back\n{}", cluster.world.describe());
    }
    if cluster.world.time.chance(0.5) {
        cluster.leave(members + 1);
    }
    cluster.world.drain_clients();
    cluster.audit_local_reads();
    assert_eq!(cluster.call(0, &["SELECT 16", "STRLEN large"]), Value::Integer(large.len() as i64));
    if !policy.evicts() {
        cluster.world.audit();
    }
    let errors = &cluster.world.history.errors;
    assert!(!errors.iter().any(|(.., text)| text.contains("OOM")), "{errors:?}");
    cluster.findings
}
