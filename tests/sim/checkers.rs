//! The invariants of a simulated cluster, and the check for whether it has settled.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_core::shard::{Gauge, Probe, SlotProbe};
use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;

use crate::cluster::{Host, Instance};
use crate::replicas::ReplicaCheck;
use crate::world::World;

/// Every command must get a reply or an error within this time: the shard's own deadline plus
/// network delay.
const REPLY_TIME_MAX: Duration = Duration::from_secs(7);

/// Each check covers this fraction (1/N) of the slots.
const PARTS: usize = 32;

/// The state of the invariant checks.
#[derive(Debug, Default)]
pub struct Checkers {
    /// For each slot, its leader in each era and term, in the order first observed.
    leaders: Vec<Vec<(Era, Term, NodeId)>>,
    /// The part of the slots that is checked next.
    part: usize,
    /// Allows two nodes to serve a slot at once, in different eras. That happens if the only
    /// replica was partitioned away and the slot was recreated empty.
    pub allow_split_brain: bool,
    /// Replicas at the same position may differ, because a test has damaged one.
    pub allow_damage: bool,
    /// Allows commands to take longer than usual, because of a partition or a pause.
    pub allow_slow_replies: bool,
    /// Checks that acknowledged writes are on two hosts.
    pub replicas: ReplicaCheck,
    /// For each shard that has run: its diffs sent from a backlog, sent by comparison, and applied.
    diffs: BTreeMap<(NodeId, usize), [u64; 3]>,
}

impl Checkers {
    /// Records the leaders in the routes that a shard has learned. Every leader is announced to all
    /// nodes.
    ///
    /// # Panics
    ///
    /// If two nodes led a slot in one era and term.
    pub fn record_routes(&mut self, routes: &[Route]) {
        for route in routes {
            self.record_leader(route.slot, (route.era, route.term), route.leader);
        }
    }

    /// A new cluster uses the same eras and terms again.
    pub fn forget_leaders(&mut self) {
        self.leaders.clear();
    }

    /// The diffs so far: sent from a backlog, sent by comparison, and applied.
    pub fn diffs(&self) -> [usize; 3] {
        [0, 1, 2].map(|kind| self.diffs.values().map(|counts| counts[kind] as usize).sum())
    }

    fn record_diffs(&mut self, instance: &Instance) {
        for (index, shard_thread) in instance.shards.iter().enumerate() {
            let gauges = shard_thread.shard.probe().comparison_gauges();
            let counts = [&gauges.backlog_diffs, &gauges.compared_diffs, &gauges.applied_diffs];
            self.diffs.insert((instance.node.me(), index), counts.map(Gauge::get));
        }
    }

    fn record_leader(&mut self, slot: Slot, (era, term): (Era, Term), leader: NodeId) {
        self.leaders.resize(usize::from(Slot::COUNT), Vec::new());
        let leaders = &mut self.leaders[slot.index()];
        let known = leaders.iter().rev().find(|led| (led.0, led.1) == (era, term));
        let first = known.map_or(leader, |led| led.2);
        if known.is_none() {
            leaders.push((era, term, leader));
        }
        assert!(
            first == leader,
            "slot {slot} has two leaders in {era:?} {term:?}: {first} and {leader}"
        );
    }
}

impl Instance {
    /// The replica of a slot in this process.
    pub fn probe(&self, slot: Slot) -> Option<SlotProbe<'_>> {
        self.shard_probe(slot).slot(slot)
    }

    /// A view of the shard that is responsible for a slot.
    pub(crate) fn shard_probe(&self, slot: Slot) -> Probe<'_> {
        self.shards[slot.index() % self.shards.len()].shard.probe()
    }

    /// Whether the slot's entries in this process do not match its position yet.
    pub fn is_applying_diff(&self, slot: Slot) -> bool {
        self.shard_probe(slot).is_applying_diff(slot)
    }

    /// Whether this process counts the slot correctly in its status.
    fn is_count_correct(&self, slot: Slot) -> bool {
        self.shard_probe(slot).is_count_correct(slot)
    }

    /// A hash of this process's data of a slot.
    pub fn contents_hash(&self, slot: Slot) -> u64 {
        let shard = slot.index() % self.shards.len();
        self.shards[shard].shard.probe().contents(slot)
    }

    /// Why this process has not settled, if it has not.
    fn unsettled_reason(&self) -> Option<String> {
        if let Some(why) = self.node.not_ready_because() {
            return Some(why);
        }
        if !self.node.target().settled {
            return Some("the membership has just changed".into());
        }
        let migrations = self
            .shards
            .iter()
            .map(|shard_thread| shard_thread.shard.probe().migrations())
            .sum::<usize>();
        (migrations > 0).then(|| format!("{migrations} moves are under way"))
    }

    /// The first slot that differs from the target placement here, and how. For each slot that this
    /// node owns, the voters must be exactly its owners and the first owner must lead. The node
    /// must hold no other slot.
    pub(crate) fn find_misplaced_slot(&self, now: Moment) -> Option<(Slot, String)> {
        let me = self.node.me();
        // Start with the slot that was misplaced last time: it probably still is.
        for slot in self.misplaced.take().into_iter().chain(Slot::all()) {
            let wrong = |how: String| {
                self.misplaced.set(Some(slot));
                Some((slot, format!("slot {slot} {how}")))
            };
            let owner = self.node.target().placement.primary(slot);
            let route = self.shards[0].shard.probe().route(slot);
            if Some(route) != owner {
                return wrong(format!("is routed to {route}, wished for {owner:?}"));
            }
            let owners = self.node.target().placement.owners(slot);
            match self.probe(slot) {
                Some(probe) if !owners.contains(&me) || probe.serves != (owner == Some(me)) => {
                    return wrong(format!("is {probe:?}, wished for {owners:?}"));
                }
                Some(probe) if probe.serves && probe.leased_until <= self.clock(now).moment => {
                    return wrong(format!("is served without a lease: {probe:?}"));
                }
                Some(probe) => {
                    let voters = &probe.config.voters;
                    let right = voters.len() == owners.len()
                        && owners.iter().all(|owner| voters.contains(owner));
                    if !right || !probe.config.learners.is_empty() {
                        return wrong(format!("is {probe:?}, wished for {owners:?}"));
                    }
                }
                None if owners.contains(&me) => return wrong("is not here".into()),
                None => {}
            }
        }
        None
    }
}

impl World {
    /// Checks the invariants on a part of the slots.
    pub(crate) fn check_invariants(&mut self) {
        (0..self.hosts.len()).for_each(|host| self.record_positions(host));
        let part = self.checkers.part;
        self.checkers.part = (part + 1) % PARTS;
        let sample = self.time.random_below(64) / PARTS * PARTS + part;
        if part == 0 {
            for host in &self.hosts {
                let mut shards = host.instance.iter().flat_map(|instance| &instance.shards);
                let right =
                    shards.all(|shard_thread| shard_thread.shard.probe().is_tally_correct());
                assert!(right, "host {} holds something else than it counts", host.index);
                host.instance.iter().for_each(|instance| self.checkers.record_diffs(instance));
            }
        }
        for slot in Slot::all().skip(part).step_by(PARTS) {
            let mut serving = None;
            for host in &self.hosts {
                let Some(instance) = &host.instance else { continue };
                assert!(
                    instance.is_count_correct(slot),
                    "host {} tells what was so of {slot}",
                    host.index
                );
                let Some(probe) = instance.probe(slot) else { continue };
                if !probe.leads {
                    continue;
                }
                self.checkers.record_leader(slot, (probe.era, probe.term), instance.node.me());
                let leased = probe.leased_until > instance.clock(self.time.now).moment;
                if probe.serves && leased && !self.checkers.allow_split_brain {
                    let other = serving.replace((host.index, probe));
                    assert!(
                        other.is_none(),
                        "two serve {slot}:\n{other:?}\n{serving:?}\n{}",
                        self.describe()
                    );
                }
            }
            if slot.index() % 64 == sample {
                self.check_contents(slot);
            }
        }
        let now = self.time.now;
        for (index, client) in self.clients.iter().enumerate() {
            let late = client.oldest().is_some_and(|(_, since)| now.since(since) > REPLY_TIME_MAX);
            assert!(
                !late || self.checkers.allow_slow_replies,
                "client {index} at host {} waits",
                client.host
            );
        }
    }

    /// Panics if two replicas of a slot are at the same position but have different contents.
    pub fn check_contents(&self, slot: Slot) {
        let mut seen: Vec<(SlotProbe<'_>, u64)> = Vec::new();
        for instance in self.hosts.iter().filter_map(|host| host.instance.as_ref()) {
            let probe = instance.probe(slot).filter(|_| !instance.is_applying_diff(slot));
            let Some(probe) = probe else { continue };
            let contents = instance.contents_hash(slot);
            for (other, other_contents) in &seen {
                let same = other.era == probe.era && other.last == probe.last;
                assert!(
                    !same || self.checkers.allow_damage || *other_contents == contents,
                    "{slot}: equal last, other contents: {probe:?}"
                );
            }
            seen.push((probe, contents));
        }
    }

    /// Whether a learner has received part of a snapshot from the slot's leader, which is the only
    /// voter. The snapshot has begun but is not complete.
    pub fn has_partial_snapshot(&self, slot: Slot, leader: usize, learner: usize) -> bool {
        let instance = |host: usize| self.hosts[host].instance.as_ref();
        let (Some(from), Some(to)) = (instance(leader), instance(learner)) else { return false };
        let (Some(led), Some(held)) = (from.probe(slot), to.probe(slot)) else { return false };
        let (leader, learner) = (from.node.me(), to.node.me());
        let learns = led.config.voters == [leader] && led.config.learners.contains(&learner);
        led.serves && learns && held.leader == leader && held.last == Version::ZERO
    }

    /// Whether losing this host may lose the slot's writes: it leads the slot, and no other running
    /// node is a voter.
    pub fn is_only_replica(&self, slot: Slot, host: usize) -> bool {
        let others = self.hosts.iter().filter(|other| other.index != host);
        let voter = others.filter_map(|other| other.instance.as_ref()).any(|instance| {
            instance.probe(slot).is_some_and(|probe| probe.config.has_voter(instance.node.me()))
        });
        let instance = self.hosts[host].instance.as_ref();
        !voter
            && instance.and_then(|instance| instance.probe(slot)).is_some_and(|probe| probe.leads)
    }

    /// Why the cluster is not settled, if it is not.
    pub fn unsettled_reason(&self) -> Option<String> {
        self.unsettled_reason_among(&self.running())
    }

    /// Why the processes of these hosts are not a settled cluster, if they are not.
    pub(crate) fn unsettled_reason_among(&self, hosts: &[usize]) -> Option<String> {
        let hosts = || hosts.iter().map(|host| &self.hosts[*host]);
        let mut nodes: Vec<Option<NodeId>> = Vec::new();
        for host in hosts() {
            let Some(instance) = &host.instance else { continue };
            nodes.push(Some(instance.node.me()));
            if let Some(why) = instance.unsettled_reason() {
                return Some(format!("host {}: {why}", host.index));
            }
        }
        // Checked last, because it scans every slot.
        for host in hosts() {
            let misplaced = host
                .instance
                .as_ref()
                .and_then(|instance| instance.find_misplaced_slot(self.time.now));
            if let Some((_, why)) = misplaced {
                return Some(format!("host {}: {why}", host.index));
            }
        }
        let first = hosts().find_map(|host| host.instance.as_ref())?;
        let candidates = first.node.target().placement.candidates().len();
        (candidates != nodes.len())
            .then(|| format!("{candidates} nodes are placed on, {} run", nodes.len()))
    }

    /// Runs until the cluster is settled.
    pub fn settle(&mut self, span: Duration) {
        let until = self.time.now + span;
        while let Some(why) = self.unsettled_reason() {
            assert!(self.time.now < until, "not settled in {span:?}: {why}\n{}", self.describe());
            self.run(Duration::from_millis(250));
        }
    }

    /// Describes the state of the simulation, for the message of a failed assertion.
    pub fn describe(&self) -> String {
        let mut lines = vec![format!("at {:?}", self.time.now)];
        for host in &self.hosts {
            let Some(instance) = &host.instance else { continue };
            let id = instance.node.me();
            let why = instance.unsettled_reason();
            lines.push(format!("host {} node {id} shards {}: {why:?}", host.index, host.shards));
        }
        let instances = || self.hosts.iter().filter_map(|host| host.instance.as_ref());
        if let Some((slot, _)) =
            instances().find_map(|instance| instance.find_misplaced_slot(self.time.now))
        {
            lines.extend(instances().map(|instance| {
                let (me, probe) = (instance.node.me(), instance.probe(slot));
                let owners = instance.node.target().placement.owners(slot);
                format!("slot {slot} at {me}: {probe:?}, wished for {owners:?}")
            }));
        }
        for (host, line) in self.log_lines.iter().rev().take(40).rev() {
            lines.push(format!("host {host} said: {line}"));
        }
        for (index, client) in self.clients.iter().enumerate() {
            if let Some((op, since)) = client.oldest() {
                let (waits, host) = (self.time.now.since(since), client.host);
                lines.push(format!("client {index} at host {host} waits for {waits:?}: {op:?}"));
            }
        }
        for (client, host, error) in self.history.errors.iter().take(5) {
            lines.push(format!("client {client} at host {host} was told: {error}"));
        }
        lines.join("\n")
    }

    /// Describes a slot's route and replica at each running host, each on a new line.
    pub fn describe_slot(&self, slot: Slot) -> String {
        let instances = || self.hosts.iter().filter_map(|host| host.instance.as_ref());
        let line = |it: &Instance| {
            let (route, replica) = (it.shards[0].shard.probe().route(slot), it.probe(slot));
            let now = it.clock(self.time.now).moment;
            let lease = replica.as_ref().map(|replica| replica.leased_until.since(now));
            format!("\n    {:?} routes to {route:?}, lease {lease:?}: {replica:?}", it.node.me())
        };
        instances().fold(instances().map(line).collect(), |text: String, it| {
            text.replace(&format!("{:?}", it.node.me()), it.node.name())
        })
    }

    /// For each slot, the host that serves it.
    pub fn served_by(&self) -> Vec<Option<usize>> {
        Slot::all().map(|slot| self.server_of(slot)).collect()
    }

    /// Whether another host than `absent` serves every slot, with a lease and a second voter.
    pub fn is_served_without(&self, absent: usize) -> bool {
        let others = self.hosts.iter().filter(|host| host.index != absent);
        let instances: Vec<&Instance> = others.filter_map(|host| host.instance.as_ref()).collect();
        Slot::all().all(|slot| {
            instances.iter().any(|instance| {
                instance.probe(slot).is_some_and(|probe| {
                    let is_leased = probe.leased_until > instance.clock(self.time.now).moment;
                    probe.serves && is_leased && probe.config.voters.len() > 1
                })
            })
        })
    }

    /// The first host that serves a slot.
    pub fn server_of(&self, slot: Slot) -> Option<usize> {
        self.hosts.iter().position(|host| {
            let instance = host.instance.as_ref();
            instance.and_then(|instance| instance.probe(slot)).is_some_and(|probe| probe.serves)
        })
    }

    /// Runs for `span`, and returns the longest time for which a slot had no serving leader with a
    /// lease. Samples every 16th slot every 20 ms.
    pub fn longest_outage(&mut self, span: Duration) -> Duration {
        let interval = Duration::from_millis(20);
        let (until, mut longest) = (self.time.now + span, Duration::ZERO);
        let mut served = vec![self.time.now; usize::from(Slot::COUNT)];
        while self.time.now < until {
            self.run(interval);
            let now = self.time.now;
            for (slot, last) in Slot::all().zip(&mut served).step_by(16) {
                let instances = self.hosts.iter().filter_map(|host| host.instance.as_ref());
                let serves = |instance: &Instance| {
                    let probe = instance.probe(slot);
                    probe.is_some_and(|p| p.serves && p.leased_until > instance.clock(now).moment)
                };
                if instances.filter(|instance| serves(instance)).count() > 0 {
                    *last = now;
                }
                longest = longest.max(now.since(*last));
            }
        }
        longest
    }

    /// For each slot, the host that should lead it according to the target placement at `host`.
    pub fn target_leaders(&self, host: usize) -> Vec<Option<usize>> {
        let target = self.hosts[host].instance.as_ref().map(|instance| instance.node.target());
        let is = |host: &Host, id| {
            host.instance.as_ref().is_some_and(|instance| instance.node.me() == id)
        };
        let host_of = |id| self.hosts.iter().position(|host| is(host, id));
        let owner =
            |slot| target.and_then(|target| target.placement.primary(slot)).and_then(host_of);
        Slot::all().map(owner).collect()
    }
}
