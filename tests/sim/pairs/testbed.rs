//! Runs a cluster and keeps faults in force. It also acts as the supervisor that restarts nodes,
//! and as the operator who repeats a request until a node takes it.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use piccolo_core::node::{Persistence, Stop};
use piccolo_schema::time::Moment;
use piccolo_store::Policy;

use super::load::Load;
use super::plan::{Fault, Setup};
use super::report::{Kind, Outcome};
use super::{Condition, SECOND};
use crate::capacity::used_bytes;
use crate::cluster::StartMode;
use crate::drive::HANGING;
use crate::reply::Value;
use crate::world::{World, start_all};

const TICK_INTERVAL: Duration = Duration::from_millis(400);
const SLOW_NODE_PAUSE: Duration = Duration::from_millis(380);

/// The resolution of the times in the journal.
const STEP_MAX: Duration = Duration::from_millis(50);

/// The supervisor kills a node that takes longer to stop.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// The smallest segment of a real node.
const SEGMENT_BYTES: u64 = 2 << 20;

/// What the operator wants of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    Absent,
    Running,
    StoppedBy(Moment),
    MustLeave,
    /// Its process has been asked to leave.
    Leaving,
}

pub(super) struct Testbed {
    pub(super) world: World,
    pub(super) setup: Setup,
    pub(super) load: Load,
    /// The faults that have begun and are not healed, the oldest first.
    pub(super) faults: Vec<Fault>,
    /// When a fault or a healing last took effect.
    pub(super) changed_at: Moment,
    pub(super) outcome: Outcome,
    /// The memory limit that each host's process has confirmed, or 0.
    pub(super) memory_limits: Vec<usize>,
    /// For each host, the client that is setting a limit, and that limit.
    limit_requests: Vec<Option<(usize, usize)>>,
    goals: Vec<Goal>,
    /// When each link first lost a large packet. Until then, its fault has no effect.
    blocked_links: BTreeMap<(usize, usize), Moment>,
    /// When the last round of probes began.
    pub(super) probed_at: Moment,
    /// A probe was the first large packet on its link, and has failed for that reason.
    pub(super) must_probe_again: bool,
    next_tick: Moment,
    journaled_lines: usize,
}

impl Testbed {
    pub(super) fn new(setup: Setup) -> Self {
        let mut world = World::with_replicas(setup.seed, &setup.shards, 3);
        world.checkers.allow_slow_replies = true;
        for host in &mut world.hosts {
            host.zone.extend(setup.has_zones.then_some(["a", "b", "c"][host.index % 3]));
            host.memory.1 = if setup.evicts { Policy::VolatileLru } else { Policy::Refuse };
            host.down_grace = setup.down_grace;
        }
        if setup.home.is_some() {
            world.allow_gathering();
        }
        let hosts = setup.shards.len();
        Self {
            changed_at: world.time.now,
            next_tick: world.time.now,
            world,
            setup,
            load: Load::default(),
            faults: Vec::new(),
            outcome: Outcome::default(),
            memory_limits: vec![0; hosts],
            limit_requests: vec![None; hosts],
            goals: vec![Goal::Absent; hosts],
            blocked_links: BTreeMap::new(),
            probed_at: Moment::NEVER,
            must_probe_again: false,
            journaled_lines: 0,
        }
    }

    pub(super) fn form_cluster(&mut self) {
        (0..self.goals.len()).for_each(|host| self.give_empty_disk(host));
        self.goals[..self.setup.members].fill(Goal::Running);
        self.world.hosts[0].creates_teams = true;
        start_all(&mut self.world, self.setup.members);
        self.world.settle(60 * SECOND);
        if let Some(host) = self.setup.home {
            self.world.gather_leaders(host);
        }
        self.world.log_lines.clear();
    }

    pub(super) fn has(&self, host: usize, condition: Condition) -> bool {
        self.faults.iter().any(|it| (it.host, it.condition) == (host, condition))
    }

    /// Whether a link has lost a large packet before the last round of probes.
    pub(super) fn was_blocked(&self, link: (usize, usize)) -> bool {
        self.blocked_links.get(&link).is_some_and(|at| *at <= self.probed_at)
    }

    /// The hosts that are yet to start, stop or leave.
    pub(super) fn unfinished_hosts(&self) -> Vec<usize> {
        let state = |host: usize| (self.goals[host], self.world.hosts[host].instance.is_some());
        let is_done = |host| matches!(state(host), (Goal::Running, true) | (Goal::Absent, false));
        (0..self.goals.len()).filter(|host| !is_done(*host)).collect()
    }

    pub(super) fn inject(&mut self, fault: &Fault) {
        self.note(&format!("INJECT {fault:?}"));
        let Fault { condition, host, is_severe, .. } = *fault;
        let takes_signals =
            self.world.hosts[host].instance.is_some() && !self.has(host, Condition::Pause);
        match condition {
            Condition::Restart
                if !is_severe && takes_signals && self.goals[host] == Goal::Running =>
            {
                self.goals[host] = Goal::StoppedBy(self.world.time.now + STOP_TIME_MAX);
                self.world.terminate(host);
            }
            Condition::Crash | Condition::Restart => self.kill(host, is_severe),
            Condition::ReplacedDisk => {
                self.kill(host, false);
                self.give_empty_disk(host);
                self.faults.retain(|it| it.host != host || !it.condition.needs_disk());
            }
            Condition::FullDisk => {
                let free_bytes = if is_severe { 0 } else { SEGMENT_BYTES as usize };
                self.world.drive(host).disk.leave_free(Some(free_bytes));
            }
            Condition::FullMemory => {
                // A node without data gets a limit below its future share.
                let used = self.world.hosts.iter().map(used_bytes);
                let share = used.max().unwrap_or(0) / 3;
                self.world.hosts[host].memory.0 =
                    share.max(used_bytes(&self.world.hosts[host]) * 9 / 10);
            }
            Condition::Join => {
                if self.world.hosts[host].instance_count > 0 {
                    self.give_empty_disk(host);
                    self.faults.clear();
                }
                self.goals[host] = Goal::Running;
            }
            Condition::Leave => self.goals[host] = Goal::MustLeave,
            Condition::PausedRebalancing => self.world.pause_rebalancing(host, true),
            Condition::HotSlot => self.load.add_hot_slots(&self.world, host),
            _ => {}
        }
        self.faults.push(fault.clone());
        self.apply_faults();
    }

    pub(super) fn heal(&mut self, fault: &Fault) {
        self.note(&format!("HEAL {fault:?}"));
        match fault.condition {
            Condition::FullDisk => self.world.drive(fault.host).disk.leave_free(None),
            Condition::FullMemory => self.world.hosts[fault.host].memory.0 = 0,
            Condition::PausedRebalancing => self.world.pause_rebalancing(fault.host, false),
            Condition::HotSlot => self.load.remove_hot_slots(fault.host),
            _ => {}
        }
        self.faults.retain(|it| it != fault);
        self.apply_faults();
    }

    /// Derives the state of links, clocks and fsyncs from all faults, since two may overlap.
    fn apply_faults(&mut self) {
        let world = &mut self.world;
        world.network.heal();
        for host in 0..world.hosts.len() {
            let (mut fsync_time, mut is_failing, mut ahead_millis) = (Duration::ZERO, false, 0);
            for fault in self.faults.iter().filter(|it| it.host == host) {
                let form = usize::from(fault.is_severe);
                fault.condition.affect(&mut world.network, &fault.links, true);
                match fault.condition {
                    // Two wrong clocks must not agree, or they would be the majority.
                    Condition::WrongClock => {
                        ahead_millis = [90_000, -86_400_000][form] + 5000 * host as i64;
                    }
                    Condition::FailingDisk => is_failing = true,
                    Condition::SlowDisk => fsync_time += Duration::from_millis([100, 700][form]),
                    Condition::HangingDisk => fsync_time += HANGING,
                    Condition::LossyLink => world.messaging.were_links_slow = true,
                    _ => {}
                }
            }
            world.set_system_clock(host, ahead_millis);
            if self.setup.sync.is_some() {
                world.set_fsync_time(host, fsync_time);
                world.drive(host).set_failing(is_failing);
            }
        }
        self.changed_at = world.time.now;
        self.tick();
    }

    fn give_empty_disk(&mut self, host: usize) {
        if let Some(sync) = self.setup.sync {
            self.world.give_drive(host, Persistence::Keys, sync);
            self.world.drive(host).segment_bytes = Some(SEGMENT_BYTES);
        }
    }

    fn kill(&mut self, host: usize, cuts_power: bool) {
        if cuts_power && self.setup.sync.is_some() {
            self.world.cut_power(host);
        } else {
            self.world.kill(host);
        }
        self.faults.retain(|it| (it.host, it.condition) != (host, Condition::Pause));
    }

    pub(super) fn run(&mut self, span: Duration) {
        let until = self.world.time.now + span;
        while self.world.time.now < until {
            if self.next_tick <= self.world.time.now {
                self.tick();
            }
            self.world.run(until.min(self.next_tick).since(self.world.time.now).min(STEP_MAX));
            self.journal_log_lines();
        }
    }

    fn tick(&mut self) {
        self.next_tick = self.world.time.now + TICK_INTERVAL;
        for (host, reason) in std::mem::take(&mut self.world.stops) {
            if reason != Stop::Left {
                self.report(Kind::Exit, format!("node-{host} has exited: {reason:?}"));
            } else if self.goals[host] == Goal::Leaving {
                self.goals[host] = Goal::Absent;
            }
        }
        for host in 0..self.goals.len() {
            if self.has(host, Condition::Pause) {
                self.world.pause(host, TICK_INTERVAL + Duration::from_micros(1));
                continue;
            }
            self.supervise(host);
            self.set_memory_limit(host);
            if self.has(host, Condition::SlowNode) {
                self.world.pause(host, SLOW_NODE_PAUSE);
            }
        }
        for link in self.world.network.links_blocked_by_size() {
            if let Entry::Vacant(entry) = self.blocked_links.entry(link) {
                entry.insert(self.world.time.now);
                self.changed_at = self.world.time.now;
            }
        }
        self.load.tick(&mut self.world);
    }

    fn supervise(&mut self, host: usize) {
        // A real node exits or blocks at its first fsync.
        let may_start = [Condition::Crash, Condition::FailingDisk, Condition::HangingDisk]
            .iter()
            .all(|condition| !self.has(host, *condition));
        let now = self.world.time.now;
        match (self.goals[host], &self.world.hosts[host].instance) {
            (goal, None) if may_start && goal != Goal::Absent => {
                self.note(&format!("START node-{host}"));
                self.world.start(host, &StartMode::Join((0..self.setup.members).collect()));
                let must_leave = matches!(goal, Goal::MustLeave | Goal::Leaving);
                self.goals[host] = if must_leave { Goal::MustLeave } else { Goal::Running };
                (self.memory_limits[host], self.changed_at) =
                    (self.world.hosts[host].memory.0, now);
            }
            (Goal::StoppedBy(deadline), Some(_)) if deadline <= now => self.world.kill(host),
            (Goal::MustLeave, Some(it)) if !it.node.leaving() && it.node.cluster().is_some() => {
                self.goals[host] = Goal::Leaving;
                self.world.leave(host);
            }
            _ => {}
        }
    }

    fn set_memory_limit(&mut self, host: usize) {
        let is_over =
            |(client, _): &mut (usize, usize)| self.world.clients[*client].in_flight() == 0;
        if let Some((client, limit)) = self.limit_requests[host].take_if(is_over)
            && let [Value::Status(_)] = self.world.close_pipeline(client)[..]
        {
            (self.memory_limits[host], self.changed_at) = (limit, self.world.time.now);
        }
        let limit = self.world.hosts[host].memory.0;
        if limit != self.memory_limits[host] && self.limit_requests[host].is_none() {
            let client = self.world.open_pipeline(host, &[format!("CONFIG SET maxmemory {limit}")]);
            self.limit_requests[host] = Some((client, limit));
        }
    }

    pub(super) fn journal_log_lines(&mut self) {
        for (host, line) in &self.world.log_lines[self.journaled_lines..] {
            self.outcome.note(self.world.time.now, &format!("node-{host}: {line}"));
        }
        self.journaled_lines = self.world.log_lines.len();
    }

    pub(super) fn note(&mut self, text: &str) {
        self.journal_log_lines();
        self.outcome.note(self.world.time.now, text);
    }

    pub(super) fn report(&mut self, kind: Kind, text: String) {
        if kind.is_unavailability() && self.blocked_links.values().any(|at| *at > self.probed_at) {
            self.must_probe_again = true;
            self.outcome.count("excepted: a link's first large packet", 1);
            return self.note(&format!("excepted (a link's first large packet): {kind:?}: {text}"));
        }
        self.note(&format!("VIOLATION {kind:?}: {text}"));
        self.outcome.add_violation(kind, text);
    }
}
