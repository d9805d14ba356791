//! Runs a cache under load, keeps faults in force, and acts as its supervisor and operator.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_core::node::{Persistence, Stop};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_store::Policy;
use piccolo_wal::SyncPolicy;

use super::load::{KEYS, Load, Operation, PAIRED_KEYS};
use crate::capacity::used_bytes;
use crate::client::Expected;
use crate::cluster::{Host, StartMode};
use crate::faults::{Condition, Fault};
use crate::messaging::Findings;
use crate::world::{World, start_all};

const SECOND: Duration = Duration::from_secs(1);
const TICK_INTERVAL: Duration = Duration::from_millis(20);
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(90);

/// The requests that are in flight when a fault begins.
const BURST_REQUESTS: usize = 16;

/// What the operator wants of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    Absent,
    Running,
    RestartedInTurn,
    Restarted,
    Left,
    Removed,
}

/// A cluster with clients at every node, whose replies are checked.
#[derive(Debug)]
pub struct Testbed {
    /// The simulation. Only [`Self::run`] runs the clients.
    pub world: World,
    load: Load,
    faults: Vec<Fault>,
    goals: Vec<Goal>,
    /// The client that configures each host.
    operators: Vec<usize>,
    /// Since the last recovery: the hosts with a fault, the members without any condition, and the
    /// number of conditions.
    faulty: BTreeSet<usize>,
    unaffected: Vec<usize>,
    injected: usize,
    next_tick: Moment,
    /// The log lines that begin with their time.
    timed_lines: usize,
}

impl Testbed {
    /// Starts the first `nodes` hosts, and writes all keys.
    pub fn new(mut world: World, nodes: usize) -> Self {
        world.checkers.allow_slow_replies = true;
        world.hosts.iter_mut().for_each(|host| host.memory.1 = Policy::AllLru);
        start_all(&mut world, nodes);
        world.settle(RECOVERY_TIME_MAX);
        let shards: Vec<u16> = world.hosts.iter().map(|it| it.shards).collect();
        let has_directories = world.hosts[0].drive.is_some();
        let setup = format!("{nodes} nodes, shards {shards:?}, directories: {has_directories}");
        world.log_lines = vec![(0, setup)];
        let mut testbed = Self {
            goals: vec![Goal::Absent; shards.len()],
            operators: (0..shards.len()).map(|host| world.add_scripted_client(host)).collect(),
            next_tick: world.time.now,
            world,
            load: Load::new(),
            faults: Vec::new(),
            faulty: BTreeSet::new(),
            unaffected: (0..nodes).collect(),
            injected: 0,
            timed_lines: 0,
        };
        testbed.goals[..nodes].fill(Goal::Running);
        testbed.write_all_keys();
        testbed
    }

    /// The hosts that are to stay in the cluster.
    pub fn members(&self) -> Vec<usize> {
        let stays = |goal| !matches!(goal, Goal::Absent | Goal::Left | Goal::Removed);
        (0..self.goals.len()).filter(|host| stays(self.goals[*host])).collect()
    }

    /// The longest that a GET, EXISTS or MGET of keys without transactions has taken.
    pub fn longest_read(&self) -> Duration {
        self.load.longest_read
    }

    /// The slots that transactions lock. Their reads can wait for another slot's failover.
    pub fn locked_slots(&self) -> &[Slot] {
        &self.load.slots[..PAIRED_KEYS]
    }

    /// Begins a condition at those of the hosts where it is possible, and returns them.
    pub fn inject(&mut self, condition: Condition, hosts: &[usize]) -> Vec<usize> {
        (0..BURST_REQUESTS).for_each(|_| self.load.send_random(&mut self.world));
        let span =
            self.world.time.random_micros(0..=4 * self.world.network.conditions.delay_micros.1);
        self.run(span);
        let hosts = match condition {
            Condition::PauseAll => (0..self.goals.len()).collect(),
            Condition::RollingRestart => self.members(),
            _ => hosts.to_vec(),
        };
        self.injected += 1;
        let hosts: Vec<_> = hosts.into_iter().filter_map(|it| self.begin(condition, it)).collect();
        let mut peers: Vec<usize> =
            (0..self.goals.len()).filter(|it| !hosts.contains(it)).collect();
        if condition == Condition::DeadLink {
            peers.retain(|it| self.goals[*it] != Goal::Absent);
            peers.truncate(1);
            for &peer in &peers {
                self.mark_faulty(peer);
            }
        }
        let times_out = self.world.time.chance(0.5);
        let fault = Fault { condition, hosts: hosts.clone(), peers, times_out };
        self.note(&format!("INJECT {fault:?}"));
        self.load.findings.count(&format!("fault: {condition:?}"), u64::from(!hosts.is_empty()));
        if !condition.migrates() && condition != Condition::Remove {
            self.faults.push(fault);
        }
        self.apply_faults();
        hosts
    }

    /// Ends a random one of the faults, if there is any.
    pub fn heal_one(&mut self) {
        if self.faults.is_empty() {
            return;
        }
        let fault = self.faults.remove(self.world.time.random_below(self.faults.len()));
        self.note(&format!("HEAL {fault:?}"));
        for host in fault.hosts {
            let world = &mut self.world;
            match fault.condition {
                Condition::SilentCrash => world.network.reset_cut_links(&mut world.time, host),
                Condition::WrongClock => world.set_system_clock(host, 0),
                Condition::FullMemory => self.set_memory_limit(host, 0),
                _ => {}
            }
        }
        self.apply_faults();
    }

    /// Runs the cluster and its clients.
    pub fn run(&mut self, span: Duration) {
        let until = self.world.time.now + span;
        while self.world.time.now < until {
            if self.next_tick <= self.world.time.now {
                self.tick();
                self.load.send_random(&mut self.world);
            }
            self.advance(until.min(self.next_tick));
        }
    }

    /// Runs for up to 3 s, until a migrating slot has two voters. Returns the host of one.
    pub(super) fn await_handover(&mut self) -> Option<usize> {
        for _ in 0..6000 {
            let instances = || self.world.hosts.iter().flat_map(|it| &it.instance);
            if instances().flat_map(|it| &it.shards).any(|it| it.shard.probe().migrations() > 0) {
                let voters = instances().filter(|instance| {
                    let mut replicas = self.load.slots.iter().filter_map(|it| instance.probe(*it));
                    replicas.any(|it| it.config.voters.len() > 1)
                });
                let hosts: Vec<usize> = voters.map(|it| it.id.host).collect();
                if hosts.len() > 1 {
                    self.load.findings.count("waits that end in a handover", 1);
                    return Some(self.world.pick(&hosts));
                }
            }
            self.run(SECOND / 2000);
        }
        None
    }

    /// Ends all faults. The cluster must then settle, and answer for all keys at every node.
    pub fn recover(&mut self) {
        while !self.faults.is_empty() {
            self.heal_one();
        }
        let until = self.world.time.now + RECOVERY_TIME_MAX;
        // The nodes may not have noticed the latest change yet.
        let mut unsettled_at = self.world.time.now;
        while self.world.time.now < unsettled_at + 3 * SECOND / 2 {
            self.run(SECOND / 4);
            let Some(reason) = self.unsettled_reason() else { continue };
            unsettled_at = self.world.time.now;
            if unsettled_at >= until {
                return self.load.findings.violations.push(format!("not settled: {reason}"));
            }
        }
        self.note("SETTLED");
        self.await_replies();
        self.load.findings.violations.extend(self.world.find_leftover());
        self.tick();
        (self.faulty, self.unaffected, self.injected) = (BTreeSet::new(), self.members(), 0);
        self.load.error = None;
        for host in self.members() {
            self.load.send(&mut self.world, host, Operation::Mget, &KEYS.collect::<Vec<_>>());
        }
        self.await_replies();
        self.write_all_keys();
    }

    /// Recovers, and returns the results.
    pub fn finish(mut self) -> Findings {
        self.recover();
        let Self { world, load: Load { mut findings, .. }, .. } = self;
        findings.count("simulated seconds", world.time.now.0 / 1_000_000);
        if !findings.violations.is_empty() {
            findings.log =
                world.log_lines.iter().map(|(host, it)| format!("host {host} {it}")).collect();
            for instance in world.hosts.iter().flat_map(|it| &it.instance) {
                let (node, why) = (&instance.node, instance.node.not_ready_because());
                findings.log.push(format!(
                    "{} {}: {:?} {why:?}",
                    node.name(),
                    node.me(),
                    node.cache_status()
                ));
            }
        }
        findings
    }

    /// Returns the affected host, or `None` if the condition is not possible there.
    fn begin(&mut self, condition: Condition, host: usize) -> Option<usize> {
        let members = self.members();
        let departs = matches!(condition, Condition::Leave | Condition::Remove);
        let stops = departs || condition == Condition::GracefulRestart;
        if stops && !members.contains(&host) || departs && members.len() <= 2 {
            return None;
        }
        let is_forgotten = departs || self.world.hosts[host].drive.is_none();
        if (stops || condition.kills()) && is_forgotten && !self.has_member_besides(host) {
            return None;
        }
        // The last node that stops has nowhere to put the keys.
        if condition.may_lose_keys() || stops && !self.has_member_besides(host) {
            self.mark_faulty(host);
        }
        if condition.kills() {
            self.world.kill(host);
        }
        match condition {
            Condition::Join => return self.join_beside(host),
            Condition::Leave => self.goals[host] = Goal::Left,
            Condition::Remove => self.goals[host] = Goal::Removed,
            Condition::GracefulRestart => self.goals[host] = Goal::Restarted,
            Condition::RollingRestart if self.goals[host] == Goal::Running => {
                self.goals[host] = Goal::RestartedInTurn;
            }
            // Two wrong clocks must not agree, or they could be the majority.
            Condition::WrongClock => self.world.set_system_clock(host, 90_000 * (1 + host as i64)),
            Condition::FullMemory => {
                self.set_memory_limit(host, used_bytes(&self.world.hosts[host]) * 9 / 10);
            }
            _ => {}
        }
        if condition.is_planned() {
            self.unaffected.retain(|it| *it != host);
        }
        Some(host)
    }

    /// Whether a process that starts with `--join` will still find the cluster without this host.
    fn has_member_besides(&self, host: usize) -> bool {
        self.world.hosts.iter().flat_map(|it| &it.instance).any(|it| {
            let stays = matches!(self.goals[it.id.host], Goal::Running | Goal::RestartedInTurn);
            it.id.host != host && stays && it.node.cluster().is_some()
        })
    }

    fn join_beside(&mut self, neighbor: usize) -> Option<usize> {
        let is_free = |it: &usize| {
            self.goals[*it] == Goal::Absent && self.world.hosts[*it].instance.is_none()
        };
        let host = (0..self.goals.len()).find(is_free)?;
        self.goals[host] = Goal::Running;
        if self.world.hosts[host].drive.is_some() {
            self.world.give_drive(host, Persistence::Members, SyncPolicy::default());
        }
        for fault in &mut self.faults {
            if fault.condition.is_partition() && fault.hosts.contains(&neighbor) {
                fault.peers.retain(|it| *it != host);
                fault.hosts.push(host);
                self.faulty.insert(host);
            }
        }
        Some(host)
    }

    fn set_memory_limit(&mut self, host: usize, bytes: usize) {
        self.world.hosts[host].memory.0 = bytes;
        let command = (format!("CONFIG SET maxmemory {bytes}"), Expected::Recorded);
        self.world.send_pipeline_now(self.operators[host], vec![command]);
    }

    fn mark_faulty(&mut self, host: usize) {
        self.faulty.insert(host);
        self.unaffected.retain(|it| *it != host);
        self.allow_losses();
    }

    /// A key may be lost if a faulty node holds its slot, or if faulty nodes may be the majority.
    fn allow_losses(&mut self) {
        let majority = self.unaffected.len() + usize::from(self.injected <= 1);
        let may_lose_all = self.faulty.len() >= majority.max(1);
        for key in KEYS {
            let mut instances = self.faulty.iter().flat_map(|it| &self.world.hosts[*it].instance);
            let slot = self.load.slots[key];
            if may_lose_all
                || instances.any(|it| {
                    it.probe(slot).is_some_and(|probe| probe.config.has_voter(it.node.me()))
                })
            {
                self.load.allow_loss(key, self.world.time.now);
            }
        }
    }

    fn apply_faults(&mut self) {
        self.world.network.heal();
        self.faults.iter().for_each(|fault| fault.apply_to(&mut self.world.network));
        self.tick();
    }

    fn has(&self, host: usize, condition: Condition) -> bool {
        self.faults.iter().any(|it| it.condition == condition && it.hosts.contains(&host))
    }

    fn tick(&mut self) {
        let now = self.world.time.now;
        self.next_tick = now + TICK_INTERVAL;
        self.allow_losses();
        for (host, reason) in std::mem::take(&mut self.world.stops) {
            self.load
                .findings
                .require(reason == Stop::Left, || format!("exit: host {host}: {reason:?}"));
            if self.goals[host] == Goal::Left {
                self.goals[host] = Goal::Absent;
            }
        }
        let beyond_tick = TICK_INTERVAL + Duration::from_micros(1);
        for host in 0..self.goals.len() {
            if self.has(host, Condition::Pause) || self.has(host, Condition::PauseAll) {
                self.world.pause(host, beyond_tick);
            } else if self.world.hosts[host].paused_until <= now {
                self.supervise(host);
                if self.has(host, Condition::SlowNode) {
                    let span = self.world.time.random_micros(0..=1_200_000);
                    self.world.pause(host, span);
                }
            }
            if self.has(host, Condition::ShardStall) {
                let shard = host % usize::from(self.world.hosts[host].shards);
                self.world.stall_shard(host, shard, beyond_tick);
            }
        }
    }

    fn supervise(&mut self, host: usize) {
        let is_down = self.has(host, Condition::Crash) || self.has(host, Condition::SilentCrash);
        let goal = self.goals[host];
        let pauses = self.faults.iter().any(|it| it.condition == Condition::PausedRebalancing);
        match (goal, self.world.hosts[host].instance.as_ref().map(|it| &it.node)) {
            (Goal::Absent, _) => {}
            (Goal::Removed, _) => self.try_to_remove(host),
            (_, None) if !is_down => {
                self.note(&format!("START node-{host}"));
                self.world.start(host, &StartMode::Join((0..self.goals.len()).collect()));
                self.goals[host] = if goal == Goal::Left { goal } else { Goal::Running };
            }
            (Goal::RestartedInTurn, _)
                if self.members().into_iter().all(|it| self.is_ready(it)) =>
            {
                self.goals[host] = Goal::Restarted;
            }
            (Goal::Restarted, Some(node)) if !node.leaving() => self.world.terminate(host),
            (Goal::Left, Some(node)) if !node.leaving() && node.cluster().is_some() => {
                self.world.leave(host);
            }
            (_, Some(node)) if node.is_rebalancing_paused() != pauses => {
                self.world.pause_rebalancing(host, pauses);
            }
            _ => {}
        }
    }

    /// Asks a random member, which refuses until it has declared the node dead.
    fn try_to_remove(&mut self, host: usize) {
        let member = self.world.pick(&self.members());
        let Host { instance, paused_until, .. } = &self.world.hosts[member];
        if instance.is_some()
            && *paused_until <= self.world.time.now
            && self.world.remove(member, host).is_ok()
        {
            self.note(&format!("REMOVE node-{host} at node-{member}"));
        }
    }

    fn is_ready(&self, host: usize) -> bool {
        let instance = self.world.hosts[host].instance.as_ref();
        self.goals[host] != Goal::Restarted
            && instance.is_some_and(|it| it.node.not_ready_because().is_none())
    }

    fn unsettled_reason(&self) -> Option<String> {
        let pending = self.world.hosts.iter().zip(&self.goals).find(|(host, goal)| {
            !matches!(
                (goal, &host.instance),
                (Goal::Running, Some(_)) | (Goal::Absent | Goal::Removed, None)
            )
        });
        let pending = pending.map(|(host, goal)| format!("host {} is not {goal:?}", host.index));
        pending.or_else(|| self.world.unsettled_reason())
    }

    /// No command may have failed since the cluster has settled.
    fn write_all_keys(&mut self) {
        for key in KEYS {
            let host = self.world.pick(&self.members());
            self.load.send(&mut self.world, host, Operation::Set, &[key]);
            if (key + 1).is_multiple_of(8) {
                self.await_replies();
            }
        }
        let error = self.load.error.take().map(|it| format!("error without a fault: {it}"));
        self.load.findings.violations.extend(error);
    }

    fn await_replies(&mut self) {
        let until = self.world.time.now + 15 * SECOND;
        while !self.load.is_idle() {
            assert!(self.world.time.now < until, "a command hangs\n{}", self.world.describe());
            self.advance(self.world.time.now + SECOND / 1000);
        }
    }

    fn advance(&mut self, until: Moment) {
        let mut replies = self.world.history.replies;
        while self.world.step(until) {
            self.add_time_to_log();
            if std::mem::replace(&mut replies, self.world.history.replies) != replies {
                self.allow_losses();
                self.load.poll(&mut self.world);
            }
        }
        self.world.time.now = until;
        self.load.poll(&mut self.world);
    }

    fn note(&mut self, text: &str) {
        self.world.log_lines.push((0, format!("(simulator) {text}")));
        self.add_time_to_log();
    }

    fn add_time_to_log(&mut self) {
        for (_, line) in &mut self.world.log_lines[self.timed_lines..] {
            line.insert_str(0, &format!("at {:.3}: ", self.world.time.now.0 as f64 / 1e6));
        }
        self.timed_lines = self.world.log_lines.len();
    }
}
