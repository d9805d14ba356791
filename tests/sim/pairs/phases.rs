//! The course of one case: two faults, two healings, and the recovery.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use piccolo_admin_api::verdict::Grade;
use piccolo_schema::ids::{Slot, Term};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

use super::load::Load;
use super::oracle::{Oracle, Placement};
use super::plan::{Fault, Plan, Setup};
use super::probes::{Counters, Round};
use super::report::{Kind, Outcome, Phase};
use super::testbed::Testbed;
use super::{Case, Condition, SECOND, verdicts};
use crate::client::Expected;
use crate::reply::line;

/// Slots must serve this long after a fault or a healing.
const REACTION_TIME: Duration = Duration::from_secs(10);

/// After that, a healed cluster must be OK within this time, and then idle within the same.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(90);

/// Clients send at a high rate for this long before and after each fault and healing.
const BURST_TIME: Duration = Duration::from_millis(4);

const IDLE_SAMPLE_TIME: Duration = SECOND;
/// The largest ratio of the idle traffic after the faults to that before.
const IDLE_RATIO_MAX: usize = 2;

/// Runs one case. A panic becomes a violation, unless the build aborts on panics.
pub fn run_case(case: Case, seed: u64, has_local_reads: bool) -> Outcome {
    let plan = Plan::new(case, seed);
    Run::new(Setup { has_local_reads, ..plan.setup.clone() }).finish(|run| run.pair(case, &plan))
}

/// Runs a cluster of three or five nodes without faults under the load of the pairs, with the
/// default placement of leaders. On three nodes they may gather once, and must if one host
/// `has_reader`. Otherwise no leader may change, no node may warn, and every verdict must be OK.
pub fn run_healthy(seed: u64, nodes: usize, has_reader: bool, span: Duration) -> Outcome {
    let mut setup = Setup::new(&mut Xoshiro256PlusPlus::seed_from_u64(seed), nodes, nodes);
    // Disks are one more source of false alarms.
    setup.sync.get_or_insert_default();
    Run::new(setup).finish(|run| run.healthy(has_reader, span))
}

struct Run {
    testbed: Testbed,
    counters: Counters,
    /// As of just before the last fault or healing.
    placement: Placement,
    are_faults_close: bool,
}

impl Run {
    fn new(setup: Setup) -> Self {
        let (counters, placement) = Default::default();
        Self { testbed: Testbed::new(setup), counters, placement, are_faults_close: false }
    }

    fn finish(mut self, steps: impl FnOnce(&mut Self)) -> Outcome {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| steps(&mut self))) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            self.testbed.report(Kind::Panic, text.to_owned());
        }
        let Testbed { world, mut outcome, .. } = self.testbed;
        outcome.reads = world.read_counts();
        outcome.count("simulated seconds", (world.time.now.0 / 1_000_000) as usize);
        outcome.count("calls on shared keys", world.shared_keys.calls());
        for event in ["elements delivered", "messages received", "MULTI: Acknowledged"] {
            let count = world.messaging.findings.counts.get(event);
            outcome.count(event, count.map_or(0, |it| *it as usize));
        }
        outcome
    }

    /// Starts the cluster and its load. Returns its idle traffic.
    fn start(&mut self, fills_memory: bool) -> usize {
        let setup = self.testbed.setup.clone();
        self.testbed.note(&format!("{setup:?}"));
        self.testbed.form_cluster();
        Load::prepare(&mut self.testbed.world, &setup, fills_memory);
        self.await_ok();
        self.probe();
        self.testbed.run(SECOND);
        let idle_bytes = self.bytes_per_link();
        self.testbed.load.start(&mut self.testbed.world, fills_memory && setup.evicts);
        if setup.has_local_reads {
            self.testbed.world.start_local_reads();
            self.testbed.run(SECOND);
        }
        self.testbed.run(SECOND / 2);
        idle_bytes
    }

    fn pair(&mut self, case: Case, plan: &Plan) {
        let idle_bytes = self.start(case.has(Condition::FullMemory));
        self.change(Phase::OneFault, Testbed::inject, &plan.faults[0]);
        match plan.gap {
            Some(gap) => self.testbed.run(gap),
            None => self.wait_and_probe(),
        }
        self.are_faults_close = plan.gap.is_some();
        self.change(Phase::TwoFaults, Testbed::inject, &plan.faults[1]);
        self.wait_and_probe();
        let mut lasting = self.testbed.faults.clone();
        lasting.retain(|it| it.condition.lasts());
        if !plan.heals_second_first {
            lasting.reverse();
        }
        while let Some(fault) = lasting.pop() {
            let phase = if lasting.is_empty() { Phase::Healed } else { Phase::OneHealed };
            self.change(phase, Testbed::heal, &fault);
            self.wait_and_probe();
        }
        self.recover(idle_bytes);
    }

    fn healthy(&mut self, has_reader: bool, span: Duration) {
        self.testbed.world.allow_gathering();
        // At 1 %, all three attempts of some probe fail in one of 17 runs of ten minutes, and
        // gossip is right to suspect its target. At 0.1 %, that takes 17,000 runs.
        self.testbed.world.network.conditions.loss /= 10.0;
        let idle_bytes = self.start(false);
        self.testbed.world.warnings.clear();
        let reader = has_reader.then(|| self.testbed.world.add_scripted_client(1));
        let (mut terms, mut gathered_at) = (self.terms(), None);
        for _ in 0..2 * span.as_secs() {
            if let Some(reader) = reader {
                let reads = std::iter::repeat_n((line("GET absent"), Expected::Any), 250);
                self.testbed.world.clients[reader].script.extend(reads);
                self.testbed.world.schedule_client(reader, 0);
            }
            self.testbed.run(SECOND / 2);
            let world = &mut self.testbed.world;
            let now = world.time.now;
            if world.running().into_iter().any(|it| world.instance(it).node.home_node().is_some()) {
                gathered_at.get_or_insert(now);
            }
            if world.instance(0).node.reports().any(|(_, report)| report.ails) {
                self.testbed.report(Kind::FalseAlarm, "a node counts as unhealthy".into());
            }
            let before = std::mem::replace(&mut terms, self.terms());
            if before != terms && gathered_at.is_none_or(|at| now.since(at) > REACTION_TIME) {
                self.testbed.report(Kind::FalseAlarm, "a slot has changed its leader".into());
            }
            if let Some(reason) = self.not_ok_because() {
                self.testbed.report(Kind::NotOk, reason);
            }
        }
        if self.testbed.setup.members > 3 {
            assert_eq!(gathered_at, None, "leaders have gathered on more nodes than replicas");
        } else {
            assert!(!has_reader || gathered_at.is_some(), "the reader has gathered no leaders");
        }
        for (host, text) in self.testbed.world.warnings.clone() {
            self.testbed.report(Kind::FalseAlarm, format!("node-{host} warns: {text}"));
        }
        self.recover(idle_bytes);
    }

    /// Every election and handover raises a term.
    fn terms(&self) -> Vec<Term> {
        let instances = self.testbed.world.hosts.iter().filter_map(|it| it.instance.as_ref());
        let replicas = instances.flat_map(|it| Slot::all().filter_map(|slot| it.probe(slot)));
        replicas.map(|replica| replica.term).collect()
    }

    fn change(&mut self, phase: Phase, action: fn(&mut Testbed, &Fault), fault: &Fault) {
        self.testbed.world.begin_messaging_burst(2 * BURST_TIME);
        self.testbed.run(BURST_TIME);
        (self.placement, self.testbed.outcome.phase) = (Placement::of(&self.testbed.world), phase);
        action(&mut self.testbed, fault);
    }

    fn wait_and_probe(&mut self) {
        // A node that keeps exiting would postpone the probes forever.
        let latest = self.testbed.world.time.now + 3 * REACTION_TIME;
        loop {
            let until = latest.min(self.testbed.changed_at + REACTION_TIME);
            let left = until.since(self.testbed.world.time.now);
            self.testbed.run(left.min(3 * SECOND));
            let is_healed = self.testbed.outcome.phase == Phase::Healed;
            if left.is_zero() || is_healed && self.is_settled() {
                break;
            }
        }
        self.probe();
        if std::mem::take(&mut self.testbed.must_probe_again) {
            self.wait_and_probe();
        }
    }

    fn is_settled(&self) -> bool {
        self.testbed.world.unsettled_reason().is_none() && self.not_ok_because().is_none()
    }

    fn probe(&mut self) {
        self.testbed.probed_at = self.testbed.world.time.now;
        let Testbed { world, faults, memory_limits, .. } = &self.testbed;
        let placements = [&self.placement, &Placement::of(world)];
        let is_full = |host: &usize| memory_limits[*host] + world.hosts[*host].memory.0 > 0;
        let oracle = Oracle {
            faults: faults.clone(),
            running: world.running(),
            replicas: Slot::all().map(|slot| placements.map(|it| it.hosts(world, slot))).collect(),
            full_hosts: (0..world.hosts.len()).filter(is_full).collect(),
        };
        let mut led = vec![0; world.hosts.len()];
        world.served_by().into_iter().flatten().for_each(|host| led[host] += 1);
        self.testbed.note(&format!("PROBE {:?}; slots led: {led:?}", self.testbed.outcome.phase));
        Round::new(&mut self.testbed, &oracle, &mut self.counters, self.are_faults_close).run();
    }

    fn recover(&mut self, idle_bytes: usize) {
        self.testbed.outcome.phase = Phase::Recovery;
        self.testbed.load.stop(&mut self.testbed.world);
        let is_ok = self.await_ok();
        // Without disks, nodes cannot know whether a restart has lost writes.
        let alarm = if self.testbed.setup.sync.is_some() { "DATA LOST" } else { "DATA LOST:" };
        let mut lines = self.testbed.world.log_lines.iter();
        if let Some((host, text)) = lines.find(|(_, text)| text.contains(alarm)) {
            self.testbed.report(Kind::LossLogged, format!("node-{host}: {text}"));
        }
        for violation in Load::audit(&mut self.testbed.world) {
            self.testbed.report(Kind::History, violation);
        }
        if is_ok {
            self.await_idle(idle_bytes);
        }
    }

    fn await_ok(&mut self) -> bool {
        let until = self.testbed.world.time.now + RECOVERY_TIME_MAX;
        while let Some(reason) = self.not_ok_because() {
            if self.testbed.world.time.now >= until {
                self.testbed.report(Kind::NotOk, reason);
                return false;
            }
            self.testbed.run(SECOND / 2);
        }
        true
    }

    fn not_ok_because(&self) -> Option<String> {
        let world = &self.testbed.world;
        for instance in world.hosts.iter().filter_map(|it| it.instance.as_ref()) {
            let (host, verdict) = (instance.id.host, instance.verdict());
            if verdict.state != Grade::Ok {
                let unsettled = world.unsettled_reason().unwrap_or_default();
                return Some(format!(
                    "node-{host} says {}\n{unsettled}",
                    verdicts::describe(&verdict)
                ));
            }
        }
        if let Some(host) = self.testbed.unfinished_hosts().first() {
            let progress = world.hosts[*host].instance.as_ref().map(|it| it.node.departure());
            return Some(format!("node-{host} has not left or restarted: {progress:?}"));
        }
        let placement = Placement::of(world);
        let is_short = |slot: &Slot| placement.hosts(world, *slot).iter().flatten().count() < 3;
        let slot = Slot::all().find(is_short)?;
        Some(format!("slot {slot} lacks a replica{}", world.describe_slot(slot)))
    }

    fn await_idle(&mut self, before: usize) {
        let until = self.testbed.world.time.now + RECOVERY_TIME_MAX;
        loop {
            let bytes = self.bytes_per_link();
            let text = format!("an idle link carries {bytes} bytes a second, and {before} before");
            if bytes <= IDLE_RATIO_MAX * before {
                return self.testbed.note(&text);
            }
            if self.testbed.world.time.now >= until {
                return self.testbed.report(Kind::NotIdle, text);
            }
        }
    }

    /// Per link, because joins and leaves change their number.
    fn bytes_per_link(&mut self) -> usize {
        let before = self.testbed.world.network.peer_bytes;
        self.testbed.run(IDLE_SAMPLE_TIME);
        let nodes = self.testbed.world.running().len();
        (self.testbed.world.network.peer_bytes - before) / (nodes * (nodes - 1))
    }
}
