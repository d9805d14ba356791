//! Runs one seed: builds a cluster and its clients, injects a series of faults, and checks the
//! result.

mod clocks;
mod disk_majority;
mod disks;
pub(crate) mod messaging;
mod restart_and_cut;
mod settings;
pub(crate) mod transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_core::simulation::{LowThresholds, WrongGuesses};
use piccolo_schema::ids::Slot;
use piccolo_wal::SyncPolicy;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::Fault;
use super::fault::cut_shapes;
use crate::cluster::StartMode;
use crate::conditions::NetworkConditions;
use crate::faults::Condition;
use crate::local_reads::ReadCounts;
use crate::operator::has_user;
use crate::status_check::StatusCheck;
use crate::world::{World, start_all};
use settings::Settings;

const SECOND: Duration = Duration::from_secs(1);

/// Every slot must be served again within this time after a crash, whatever other faults are
/// active. On a healthy network failover takes under two seconds, which a separate test checks.
const OUTAGE_MAX: Duration = Duration::from_secs(10);

/// Think times of clients in microseconds: short during a fault, and long while waiting for
/// recovery, because calls on a settled cluster test little.
const BUSY_THINK_MICROS: (u64, u64) = (50, 10_000);
const IDLE_THINK_MICROS: (u64, u64) = (20_000, 300_000);

/// The statistics of one seed.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Calls of all clients on shared keys.
    pub calls: usize,
    /// The calls that were on collections.
    pub calls_on_collections: usize,
    /// Acknowledged writes for which a second replica was required, and found.
    pub replicated: usize,
    /// Shared keys: each has a history of its own.
    pub keys: usize,
    /// Histories that were too concurrent to check.
    pub undecided: usize,
    /// Calls with an unknown outcome.
    pub unknown: usize,
    /// Calls that were refused without effect.
    pub refused: usize,
    /// How often each fault was injected.
    pub faults: BTreeMap<Fault, usize>,
    /// Connections between nodes that were reset.
    pub link_resets: usize,
    /// How often a system clock was set to a wrong time.
    pub clock_jumps: usize,
    /// Diffs sent from a backlog, sent by comparison, and applied.
    pub diffs: [usize; 3],
    /// Power cuts of a host that had applied only a part of a diff.
    pub power_cuts_amid_diff: usize,
    /// The longest time after a crash until every slot was served again.
    pub outage: Duration,
    /// The virtual time that the run took.
    pub simulated: Duration,
    /// Where reads were executed.
    pub reads: ReadCounts,
}

/// Which clients run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scenario {
    SharedKeys,
    Messaging,
    Transactions,
}

struct Simulation {
    scenario: Scenario,
    has_local_reads: bool,
    world: World,
    _thresholds: Option<LowThresholds>,
    _guesses: Option<WrongGuesses>,
    /// Draws the clock jumps, so that they take no numbers from the other faults.
    clock_rng: Xoshiro256PlusPlus,
    replicas: usize,
    /// The fsync policy of all hosts, or `None` if they have no disks.
    sync: Option<SyncPolicy>,
    /// The first host still has the directory with which it created the cluster.
    has_first_disk: bool,
    outcome: Outcome,
    /// Whether links are also reset during the current fault.
    resets_links: bool,
    /// A node has restarted or joined, and may not have all its replicas yet. Losing another node
    /// now could lose the last replica of a write.
    is_under_replicated: bool,
}

/// Runs one seed to its end.
///
/// # Panics
///
/// If an invariant is violated.
pub fn run_seed(seed: u64, forces_local_reads: bool) -> Outcome {
    let mut simulation = Simulation::new(seed, Scenario::SharedKeys, forces_local_reads);
    for _ in 0..3 + simulation.world.time.random_below(3) {
        simulation.inject_round();
        if simulation.must_settle() {
            simulation.settle();
        }
    }
    simulation.finish()
}

impl Simulation {
    fn new(seed: u64, scenario: Scenario, forces_local_reads: bool) -> Self {
        let settings = Settings::of(seed, scenario, forces_local_reads);
        let has_local_reads = settings.has_local_reads;
        // A separate generator: the world needs the sizes before its own generator exists.
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!seed);
        let nodes = rng.random_range(3..=5);
        let replicas = [if has_local_reads { 3 } else { 1 }, 2, 3, 3, 3, 3][rng.random_range(0..6)];
        let has_home = settings.has_home && replicas > 1;
        // Leaders gather only where every node holds every slot.
        let (nodes, replicas) = if has_home { (3, 3) } else { (nodes, replicas) };
        let has_few_shards = settings.has_few_shards;
        let (nodes, replicas, has_home) =
            if has_few_shards { (3, 1, false) } else { (nodes, replicas, has_home) };
        // One more host for a node that joins later.
        let mut shards: Vec<u16> = (0..=nodes).map(|_| rng.random_range(1..=3)).collect();
        if has_few_shards {
            shards.fill(1);
        }
        let mut world = World::with_replicas(seed, &shards, replicas);
        settings.configure(&mut world.hosts);
        world.hosts[0].creates_teams = seed % 7 >= 3;
        if has_local_reads && replicas == 3 && rng.random_bool(0.5) {
            world.hosts.iter_mut().for_each(|it| it.zone.push_str(["a", "b", "c"][it.index % 3]));
        }
        let (always, everysec) = (Some(SyncPolicy::Always), Some(SyncPolicy::EverySecond));
        let sync = [None, everysec, always, always][rng.random_range(0..4)];
        let sync = if has_few_shards { everysec } else { sync };
        // The promises of messaging assume that no acknowledged write is lost.
        let sync = sync.filter(|_| scenario != Scenario::Messaging || sync == always);
        let never = (settings.has_unsynced_disks && replicas == 3).then_some(SyncPolicy::Never);
        if let Some(sync) = sync.or(never) {
            for host in 0..=nodes {
                world.give_drive(host, Persistence::Keys, sync);
                world.drive(host).slow_write_probability = [0.0, 0.02, 0.2][host % 3];
            }
        } else if has_user(seed) {
            let sync = SyncPolicy::default();
            (0..=nodes).for_each(|host| world.give_drive(host, Persistence::Members, sync));
        }
        if has_home {
            world.allow_gathering();
        }
        start_all(&mut world, nodes);
        world.settle(60 * SECOND);
        if has_user(seed) {
            world.add_user();
        }
        if has_home {
            world.gather_leaders(rng.random_range(0..nodes));
        }
        world.checkers.allow_slow_replies = true;
        world.checkers.replicas.set_enabled(replicas == 3);
        if scenario == Scenario::Messaging {
            world.add_messaging_clients();
        } else if scenario == Scenario::SharedKeys {
            let hosts: Vec<usize> = (0..=nodes).collect();
            // Half of the seeds use collections, both with and without a cluster key.
            world.shared_keys.has_collections = seed % 4 >= 2;
            let keys = if world.shared_keys.has_collections { 4..=12 } else { 1..=5 };
            world.add_shared_key_clients(rng.random_range(4..=8), &hosts, rng.random_range(keys));
            world.status_check = Some(StatusCheck::default());
        }
        if has_local_reads {
            world.start_local_reads();
        }
        let (outcome, resets_links, is_under_replicated) = (Outcome::default(), false, false);
        let mut simulation = Self {
            scenario,
            has_local_reads,
            world,
            _thresholds: settings.has_low_thresholds.then(LowThresholds::enable),
            _guesses: settings.has_wrong_guesses.then(WrongGuesses::enable),
            clock_rng: rng,
            replicas,
            sync,
            has_first_disk: true,
            outcome,
            resets_links,
            is_under_replicated,
        };
        simulation
            .log(0, &format!("{nodes} nodes, {replicas} copies, shards {shards:?}, sync {sync:?}"));
        simulation.log(0, &format!("{settings:?}"));
        simulation
    }

    /// Adds a line to the nodes' log, so that faults and log lines appear in order.
    fn log(&mut self, host: usize, text: &str) {
        let text = format!("(simulator, {:?}) {text}", self.world.time.now);
        self.world.log_lines.push((host, text));
    }

    fn set_think_time(&mut self, think_micros: (u64, u64)) {
        for client in &mut self.world.clients {
            client.workload.think_micros = think_micros;
        }
    }

    /// Runs for a random number of milliseconds in the range, resetting links if that is enabled.
    fn run(&mut self, least: u64, most: u64) {
        if self.scenario != Scenario::SharedKeys {
            return self.run_with_bursts(least, most);
        }
        let span = self.world.time.random_micros(least * 1000..=most * 1000);
        if !self.resets_links {
            return self.world.run(span);
        }
        let parts = 1 + self.world.time.random_below(8) as u32;
        for _ in 0..parts {
            self.world.run(span / parts);
            if self.world.time.chance(0.3) || !self.world.reset_busy_link() {
                self.world.reset_random_link();
            }
            self.outcome.link_resets += 1;
        }
    }

    fn settle(&mut self) {
        self.set_think_time(IDLE_THINK_MICROS);
        // The nodes may not have noticed the latest change yet.
        self.world.run(2 * SECOND);
        self.world.settle(120 * SECOND);
        self.world.shared_keys.slots().into_iter().for_each(|slot| self.world.check_contents(slot));
        self.world
            .checkers
            .replicas
            .set_enabled(self.replicas == 3 && self.world.running().len() >= 3);
        self.is_under_replicated = false;
    }

    /// Injects one fault, sometimes on a lossy network or with link resets.
    fn inject_round(&mut self) {
        let healthy = self.world.network.conditions;
        if self.world.time.chance(0.25) {
            self.world.network.conditions = NetworkConditions::degraded(&mut self.world.time.rng);
            self.log(0, "the network is lossy");
        }
        self.resets_links = self.world.time.chance(0.3);
        self.inject_fault();
        self.world.network.conditions = healthy;
    }

    /// Whether the cluster is to settle before the next fault.
    fn must_settle(&mut self) -> bool {
        self.is_under_replicated || self.replicas < 3 || self.world.time.chance(0.5)
    }

    fn inject_fault(&mut self) {
        self.set_think_time(BUSY_THINK_MICROS);
        for client in &mut self.world.clients {
            client.is_read_only = self.world.time.chance(0.3);
        }
        self.maybe_set_clock();
        self.run(0, 500);
        let idle = self.world.hosts.iter().position(|host| host.instance.is_none());
        let fault = self.pick_fault(idle.is_some());
        let (victim, mut others) = (self.victim(), self.world.running());
        others.retain(|host| *host != victim);
        self.log(idle.filter(|_| fault == Fault::Join).unwrap_or(victim), &format!("{fault:?}"));
        *self.outcome.faults.entry(fault).or_default() += 1;
        match fault {
            Fault::Crash => self.crash(victim, others),
            Fault::KillAll => self.kill_all(victim),
            Fault::Restart => self.restart(victim, others),
            Fault::RestartAndCut => self.restart_and_cut(victim, &others),
            Fault::Join => {
                self.world.start(idle.unwrap_or(victim), &StartMode::Join(others));
                self.run(0, 6000);
            }
            _ if Fault::MAJORITY_FAULTS.contains(&fault) => {
                self.inject_majority_fault(fault, victim, &others);
            }
            _ if Fault::DISK_FAULTS.contains(&fault) => {
                self.inject_disk_fault(fault, victim, &others);
            }
            _ => self.pause_or_partition(fault, victim, &others),
        }
    }

    /// Picks a host, usually the leader of a shared key, since a fault there is the hardest test.
    fn victim(&mut self) -> usize {
        let slots = [self.world.shared_keys.slots(), self.world.transactions.slots()].concat();
        let running = self.world.running();
        let any = running[self.world.time.random_below(running.len())];
        if slots.is_empty() || self.world.time.chance(0.3) {
            return any;
        }
        let slot = slots[self.world.time.random_below(slots.len())];
        self.world.server_of(slot).unwrap_or(any)
    }

    fn pick_fault(&mut self, may_join: bool) -> Fault {
        let drive = self.world.hosts[0].drive.as_ref();
        if drive.is_some_and(|it| it.persistence == Persistence::Keys)
            && self.world.time.chance(0.15)
        {
            return Fault::KillAll;
        }
        if self.replicas == 3 && self.world.time.chance(0.15) {
            return Fault::RestartAndCut;
        }
        if self.sync.is_some() && self.replicas == 3 && self.world.time.chance(0.25) {
            return Fault::MAJORITY_FAULTS
                [self.world.time.random_below(Fault::MAJORITY_FAULTS.len())];
        }
        if self.sync.is_some() && self.world.time.chance(0.6) {
            let picked =
                Fault::DISK_FAULTS.get(self.world.time.random_below(Fault::DISK_FAULTS.len() + 2));
            let survivable = picked.filter(|picked| **picked != Fault::Loss || self.replicas == 3);
            return survivable.copied().unwrap_or(Fault::PowerCut);
        }
        // Crashes are the hardest test. With fewer replicas they would lose data.
        if self.replicas == 3 && self.world.time.chance(0.3) {
            return Fault::Crash;
        }
        let others = Fault::common(may_join);
        others[self.world.time.random_below(others.len())]
    }

    fn crash(&mut self, victim: usize, others: Vec<usize>) {
        let crashed = self.world.time.now;
        self.world.kill(victim);
        self.world.run_until("every slot is served", OUTAGE_MAX, |world| {
            world.served_by().iter().all(Option::is_some)
        });
        self.outcome.outage = self.outcome.outage.max(self.world.time.now.since(crashed));
        self.run(0, 1000);
        self.set_think_time(IDLE_THINK_MICROS);
        // Both shorter and longer than the grace period of a dead node.
        self.run(0, 40_000);
        self.world.start(victim, &StartMode::Join(others));
        self.is_under_replicated = true;
    }

    fn restart(&mut self, victim: usize, others: Vec<usize>) {
        self.world.terminate(victim);
        self.world.run_until("the leaver is gone", 40 * SECOND, |world| {
            !world.running().contains(&victim)
        });
        self.run(0, 3000);
        self.world.start(victim, &StartMode::Join(others));
        self.is_under_replicated = true;
    }

    /// Pauses a node, stalls its shards, or partitions it from other nodes.
    fn pause_or_partition(&mut self, fault: Fault, victim: usize, others: &[usize]) {
        // A write that cannot commit blocks later reads of its key on that node. Read-only clients
        // are the ones that would expose a stale read.
        if self.world.time.chance(0.7) {
            let local_clients =
                self.world.clients.iter_mut().filter(|client| client.host == victim);
            local_clients.for_each(|client| client.is_read_only = true);
        }
        // With fewer than three replicas, keep the fault short: a slot would not wait for a node
        // that is away for long.
        let most = if self.replicas == 3 { 8000 } else { 3000 };
        if fault == Fault::Pause {
            let span = self.world.time.random_micros(200_000..=most * 1000);
            self.world.pause(victim, span);
        }
        if fault == Fault::ShardStall {
            let span = self.world.time.random_micros(200_000..=most * 1000);
            if self.has_local_reads && self.world.time.chance(0.5) {
                let shard = self.world.time.random_below(self.world.hosts[victim].shards.into());
                self.world.stall_shard(victim, shard, span);
            } else {
                self.world.stall_shards(victim, span);
            }
        }
        let links = |shape: Condition| {
            shape.links(victim, if shape == Condition::DeadLink { &others[..1] } else { others })
        };
        if let Fault::Cut(shape) = fault {
            shape.affect(&mut self.world.network, &links(shape), false);
        } else if matches!(fault, Fault::TcpCut | Fault::UdpCut) {
            let shapes = cut_shapes();
            let links = links(shapes[self.world.time.random_below(shapes.len())]);
            if fault == Fault::TcpCut {
                self.world.network.tcp_cuts.extend(links);
                // Links take some seconds to time out.
                self.run(0, most);
            } else {
                self.world.network.udp_cuts.extend(links);
            }
        }
        self.run(200, most);
        self.world.network.heal();
        self.run(0, 4000);
    }

    /// Ends all faults, then checks that the cluster settles and serves, and that every reply was
    /// correct.
    fn finish(mut self) -> Outcome {
        self.resets_links = false;
        self.settle();
        self.world.drain_clients();
        self.world.read_shared_keys();
        assert_eq!(self.world.find_leftover(), None, "{}", self.world.describe());
        let (world, mut outcome) = (self.world, self.outcome);
        Slot::all().for_each(|slot| world.check_contents(slot));
        let lost = world.log_lines.iter().find(|(_, text)| {
            text.contains("recreated empty here") || text.contains("no complete checkpoint")
        });
        assert!(self.sync.is_none() || lost.is_none(), "{lost:?}\n{}", world.describe());
        match world.shared_keys.check() {
            Ok(undecided) => outcome.undecided = undecided,
            Err(details) => panic!("{details}\n{}", world.describe()),
        }
        if let Some(details) = world.local_reads.registers.violation() {
            panic!("{details}\n{}", world.describe());
        }
        outcome.reads = world.read_counts();
        outcome.replicated = world.checkers.replicas.checked;
        outcome.diffs = world.checkers.diffs();
        outcome.keys = world.shared_keys.keys();
        outcome.calls = world.shared_keys.calls();
        outcome.calls_on_collections = world.shared_keys.calls_on_collections();
        (outcome.unknown, outcome.refused) = (world.shared_keys.unknown, world.shared_keys.refused);
        outcome.simulated = Duration::from_micros(world.time.now.0);
        outcome
    }
}
