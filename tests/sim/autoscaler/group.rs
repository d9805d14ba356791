//! The autoscaler's group of machines. A host of the simulation is an address, which several
//! machines may have in turn.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_core::node::{Node, Stop};

use super::Setup;
use super::administrator::Administrator;
use super::load::Load;
use crate::cluster::{StartMode, peer_address};
use crate::drive::Drive;
use crate::faults::{Condition, Fault};
use crate::messaging::Findings;
use crate::world::World;

const ADDRESSES: usize = 20;
pub(super) const ZONES: [&str; 3] = ["a", "b", "c"];
const TICK_INTERVAL: Duration = Duration::from_millis(25);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RECOVERY_TIME_MAX: Duration = Duration::from_mins(1);

/// An error is a violation that ends the seed.
pub(super) type Progress<T = ()> = Result<T, String>;

/// A machine that has stopped, and may return.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) name: String,
    /// Its last address.
    pub(super) host: usize,
    pub(super) zone: String,
    pub(super) drive: Option<Drive>,
}

#[derive(Debug)]
pub(super) struct Group {
    pub(super) setup: Setup,
    pub(super) world: World,
    pub(super) findings: Findings,
    pub(super) administrator: Administrator,
    /// The hosts that the autoscaler wants to run, the oldest first.
    pub(super) members: Vec<usize>,
    /// Hosts with former members, which reach only each other.
    pub(super) isolated: Vec<usize>,
    /// The oldest first.
    pub(super) stopped: Vec<Machine>,
    /// The names of the members at each time that the cluster has settled.
    pub(super) rosters: Vec<BTreeSet<String>>,
    /// The members that have departed last, until they are retired.
    pub(super) retiring: Vec<String>,
    /// The retired members that have not returned.
    pub(super) retired: BTreeSet<String>,
    /// The store has a key in each slot.
    pub(super) has_slot_keys: bool,
    faults: Vec<Fault>,
    load: Load,
    launch_count: usize,
    /// The log lines that begin with their time.
    timed_lines: usize,
}

impl Group {
    pub(super) fn new(seed: u64, setup: Setup) -> Self {
        let replicas = if setup.is_cache { 1 } else { 3 };
        let mut world = World::with_replicas(seed, &[1; ADDRESSES], replicas);
        world.checkers.allow_slow_replies = true;
        for host in &mut world.hosts {
            (host.is_cache, host.down_grace) = (setup.is_cache, setup.down_grace);
            host.creates_teams = setup.first_team_step == Some(0);
        }
        let mut group = Self {
            setup,
            world,
            findings: Findings::default(),
            administrator: Administrator::default(),
            members: Vec::new(),
            isolated: Vec::new(),
            stopped: Vec::new(),
            rosters: Vec::new(),
            retiring: Vec::new(),
            retired: BTreeSet::new(),
            has_slot_keys: false,
            faults: Vec::new(),
            load: Load::new(setup.is_cache),
            launch_count: 0,
            timed_lines: 0,
        };
        group.note(&format!("{setup:?}"));
        group
    }

    /// Starts a machine with a new name in the emptiest zone. The first one creates the cluster.
    pub(super) fn launch(&mut self, preferred_host: Option<usize>) -> usize {
        let emptiest = ZONES.into_iter().min_by_key(|zone| self.count_in_zone(zone));
        let zone = emptiest.filter(|_| self.setup.has_zones).unwrap_or_default();
        self.launch_in(zone.to_owned(), preferred_host)
    }

    pub(super) fn count_in_zone(&self, zone: &str) -> usize {
        self.members.iter().filter(|it| self.world.hosts[**it].zone == zone).count()
    }

    pub(super) fn launch_in(&mut self, zone: String, preferred_host: Option<usize>) -> usize {
        // The order of names breaks ties, and an autoscaler's names are random.
        let name = format!("{}{}", self.world.pick(&["a", "m", "z"]), self.launch_count);
        self.launch_count += 1;
        let host = self.install((name, zone), preferred_host, None);
        if self.world.hosts[host].instance_count > 0 {
            self.findings.count("launches at a reused address", 1);
        }
        self.members.push(host);
        self.start(host);
        host
    }

    /// Gives a machine the preferred address if that is free, or else the least used one. Without a
    /// `drive`, its directory is empty.
    pub(super) fn install(
        &mut self,
        (name, zone): (String, String),
        preferred_host: Option<usize>,
        drive: Option<Drive>,
    ) -> usize {
        let is_free = |host: &usize| !self.members.contains(host) && !self.isolated.contains(host);
        let least_used =
            (0..ADDRESSES).filter(is_free).min_by_key(|it| self.world.hosts[*it].instance_count);
        let host = preferred_host.filter(is_free).or(least_used).expect("a free address");
        self.end_faults(|it| it.condition == Condition::SilentCrash && it.hosts == [host]);
        let world = &mut self.world;
        world.hosts[host].shards = world.pick(&[1, 1, 1, 1, 1, 2]);
        (world.hosts[host].name, world.hosts[host].drive) = (name, drive);
        world.hosts[host].zone = zone;
        if world.hosts[host].drive.is_none() && self.setup.has_directories() {
            world.give_drive(host, self.setup.persistence, self.setup.sync);
        }
        host
    }

    /// Starts a process. Its `--join` is a DNS name with the addresses of all machines.
    pub(super) fn start(&mut self, host: usize) {
        self.note(&format!("START {} at host {host}", self.name(host)));
        let hosts = [&self.members[..], &self.isolated].concat();
        for instance in self.world.hosts.iter_mut().flat_map(|it| &mut it.instance) {
            instance.seeds = hosts.iter().copied().map(peer_address).collect();
        }
        let mode = if self.launch_count == 1 { StartMode::Create } else { StartMode::Join(hosts) };
        self.world.start(host, &mode);
        self.apply_faults();
    }

    /// Kills a process, and loses what its directory has not made durable.
    pub(super) fn cut_power(&mut self, host: usize) {
        self.note(&format!("POWER CUT of {}", self.name(host)));
        if self.setup.has_directories() {
            self.world.cut_power(host);
        } else {
            self.world.kill(host);
        }
    }

    /// Stops a process as SIGTERM does, or makes it leave, and waits for its exit.
    pub(super) fn stop(&mut self, host: usize, leaves: bool) -> Progress {
        self.note(&format!("STOP {}, leaves: {leaves}", self.name(host)));
        if leaves {
            self.world.leave(host);
        } else {
            self.world.terminate(host);
        }
        self.wait_for("exit", Duration::ZERO, |it| {
            let instance = it.world.hosts[host].instance.as_ref()?;
            Some(format!("host {host}: {:?}", instance.node.departure()))
        })
    }

    pub(super) fn name(&self, host: usize) -> &str {
        &self.world.hosts[host].name
    }

    /// Begins a fault of the links between these hosts and all others.
    pub(super) fn cut_links(&mut self, condition: Condition, hosts: Vec<usize>) {
        self.note(&format!("INJECT {condition:?} at hosts {hosts:?}"));
        let times_out = self.world.time.chance(0.7);
        self.faults.push(Fault { condition, hosts, peers: Vec::new(), times_out });
        self.apply_faults();
    }

    /// Puts a host on the side of the hosts that a partition has cut off.
    pub(super) fn add_to_partition(&mut self, host: usize) {
        let partitions = self.faults.iter_mut().filter(|it| it.condition != Condition::SilentCrash);
        partitions.for_each(|it| it.hosts.push(host));
        self.apply_faults();
    }

    pub(super) fn end_faults(&mut self, has_ended: impl Fn(&Fault) -> bool) {
        for fault in self.faults.extract_if(.., |it| has_ended(it)).collect::<Vec<_>>() {
            self.note(&format!("HEAL {:?} at hosts {:?}", fault.condition, fault.hosts));
            if fault.condition == Condition::SilentCrash {
                self.world.network.reset_cut_links(&mut self.world.time, fault.hosts[0]);
            }
        }
        self.apply_faults();
    }

    /// Sets the network to the faults and the isolated hosts.
    pub(super) fn apply_faults(&mut self) {
        self.world.network.heal();
        let (condition, hosts) = (Condition::Partition, self.isolated.clone());
        let mut isolation = Fault { condition, hosts, peers: Vec::new(), times_out: true };
        for fault in self.faults.iter_mut().chain([&mut isolation]) {
            fault.peers = (0..ADDRESSES).filter(|it| !fault.hosts.contains(it)).collect();
            fault.apply_to(&mut self.world.network);
        }
    }

    /// Runs the cluster and its clients.
    pub(super) fn run(&mut self, span: Duration) {
        let until = self.world.time.now + span;
        while self.world.time.now < until {
            // The guarantees begin once each slot has its replicas.
            if !self.rosters.is_empty() {
                self.load.tick(&mut self.world);
                self.administrator.send_random(&mut self.world, &self.isolated);
            }
            self.advance(until.since(self.world.time.now).min(TICK_INTERVAL));
        }
    }

    /// Runs for a random time of up to `span`.
    pub(super) fn run_up_to(&mut self, span: Duration) {
        let span = self.world.time.random_micros(0..=span.as_micros() as u64);
        self.run(span);
    }

    /// Runs until the administrator has all replies, without new requests.
    pub(super) fn await_administrator(&mut self) -> Progress {
        let until = self.world.time.now + RECOVERY_TIME_MAX;
        while !self.administrator.is_idle() {
            if self.world.time.now >= until {
                return Err(format!("no reply: {:?}", self.administrator));
            }
            self.advance(TICK_INTERVAL);
        }
        Ok(())
    }

    /// Runs until the members have been ready for `stable_span`, with the slots where the ring
    /// assigns them, and have retired the members that have departed.
    pub(super) fn settle(&mut self, stable_span: Duration) -> Progress {
        self.wait_for("not settled", stable_span, |it| {
            let outdated = |host: &usize| it.administrator.outdated_setting(&it.world, *host);
            (it.world.unsettled_reason_among(&it.members))
                .or_else(|| it.members.iter().find_map(outdated))
                .or_else(|| it.unretired_reason())
        })?;
        self.end_faults(|_| true);
        for host in &self.members {
            self.retired.remove(&self.world.hosts[*host].name);
        }
        for name in std::mem::take(&mut self.retiring) {
            self.retired.insert(name);
            self.findings.count("retirements", 1);
        }
        self.rosters.push(self.members.iter().map(|it| self.name(*it).to_owned()).collect());
        self.note(&format!("SETTLED with hosts {:?}", self.members));
        Ok(())
    }

    /// Runs until `obstacle` has returned `None` for `stable_span`.
    pub(super) fn wait_for(
        &mut self,
        promise: &str,
        stable_span: Duration,
        obstacle: impl Fn(&Self) -> Option<String>,
    ) -> Progress {
        let mut blocked_at = self.world.time.now;
        let until = blocked_at + RECOVERY_TIME_MAX;
        loop {
            self.run(POLL_INTERVAL);
            let now = self.world.time.now;
            if !self.findings.violations.is_empty() {
                return Err(format!("ended early: at {now:?}"));
            }
            match obstacle(self) {
                Some(reason) if now >= until => return Err(format!("{promise}: {reason}")),
                Some(_) => blocked_at = now,
                None if now.since(blocked_at) >= stable_span => return Ok(()),
                None => {}
            }
        }
    }

    pub(super) fn finish(mut self, violation: Option<String>) -> Findings {
        self.findings.violations.extend(violation);
        self.note("END");
        let Self { world, mut findings, load, setup, .. } = self;
        load.finish(&world, &mut findings);
        let kind = if setup.is_cache { "caches" } else { "stores" };
        findings.count(&format!("{kind} that persist {:?}", setup.persistence), 1);
        for (name, has) in [("users", setup.first_user_step.is_some()), ("zones", setup.has_zones)]
        {
            if has {
                findings.count(&format!("seeds with {name}"), 1);
            }
        }
        findings.count("simulated seconds", world.time.now.0 / 1_000_000);
        if !findings.violations.is_empty() {
            findings.log = world.log_lines.iter().map(|(_, line)| line.clone()).collect();
            for instance in world.hosts.iter().flat_map(|it| &it.instance) {
                let (host, node) = (instance.id.host, &instance.node);
                let members: Vec<_> = node.members().map(|it| (&it.name, it.state)).collect();
                let (name, why) = (node.name(), node.not_ready_because());
                findings.log.push(format!("host {host} {name} {}: {why:?} {members:?}", node.me()));
                if let Some((slot, _)) = instance.find_misplaced_slot(world.time.now) {
                    findings.log.push(format!("slot {slot}:{}", world.describe_slot(slot)));
                }
            }
        }
        findings
    }

    /// Adds a line to the nodes' log, so that events and log lines appear in order.
    pub(super) fn note(&mut self, text: &str) {
        self.add_time_to_log();
        let seconds = self.world.time.now.0 as f64 / 1e6;
        self.world.log_lines.push((0, format!("{seconds:.3} (simulator) {text}")));
        self.timed_lines += 1;
    }

    pub(super) fn unretired_reason(&self) -> Option<String> {
        self.retiring.iter().find_map(|name| self.unretired_reason_of(name))
    }

    fn unretired_reason_of(&self, name: &str) -> Option<String> {
        let instances = self.members.iter().flat_map(|it| &self.world.hosts[*it].instance);
        // A node that has joined later may never learn of a member that has stopped without data.
        let counts = |node: &&Node| {
            node.members().any(|it| it.name == name && node.retirement_of(it).is_none())
        };
        let node = instances.map(|it| &it.node).find(counts)?;
        Some(format!("{name} is not retired at {}", node.name()))
    }

    fn advance(&mut self, span: Duration) {
        self.world.run(span);
        self.add_time_to_log();
        self.check_memory();
        self.administrator.poll(&mut self.world, &self.isolated, &mut self.findings);
        for (host, reason) in std::mem::take(&mut self.world.stops) {
            self.findings
                .require(reason == Stop::Left, || format!("exit: host {host}: {reason:?}"));
        }
    }

    fn add_time_to_log(&mut self) {
        let seconds = self.world.time.now.0 as f64 / 1e6;
        for (host, line) in &mut self.world.log_lines[self.timed_lines..] {
            line.insert_str(0, &format!("{seconds:.3} {}: ", self.world.hosts[*host].name));
        }
        self.timed_lines = self.world.log_lines.len();
    }
}
