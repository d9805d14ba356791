//! Checks that `piccolo status` and `/readyz` report faults in time, and raise no false alarm in a
//! routine change.
//!
//! Nodes detect faults by timeouts and heartbeats, so a report may be stale for a few seconds. The
//! check tracks a degraded or unserved slot that it finds, and the false report must end in time.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_admin_api::Status;
use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::verdict::{Grade, Verdict};
use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::time::Moment;

use crate::cluster::Instance;
use crate::timeline::InstanceId;
use crate::world::World;

/// How long a node may report OK while a slot is not served or lacks a replica. A link times out
/// after 3 s.
const OK_LAG_MAX: Duration = Duration::from_secs(5);

/// How long a node may report less than DOWN while no node serves a slot.
const DOWN_LAG_MAX: Duration = Duration::from_secs(5);

/// Words by which a finding tells the operator to do something.
const ADVICE: [&str; 9] = [
    "`piccolo ",
    "start it",
    "start each",
    "start them",
    " again",
    "add a node",
    "lower --",
    "check ",
    "see ",
];

/// How long a node may report ready without an up-to-date replica. A link times out after 3 s, and
/// a node waits 5 s for a leader.
const READY_LAG_MAX: Duration = Duration::from_secs(8);

/// Each check covers this fraction (1/N) of the slots.
const PARTS: usize = 8;

/// The state of the check.
#[derive(Debug, Default)]
pub struct StatusCheck {
    /// Set during a routine change: no node may report a worse grade, or give advice.
    pub routine_grade_max: Option<Grade>,
    part: usize,
    /// A slot that no node serves.
    unserved: Option<Slot>,
    /// For each process, since when it has not reported DOWN despite that slot.
    hides_outage_since: BTreeMap<InstanceId, Moment>,
    /// A slot that is not served, or has too few replicas.
    degraded: Option<SlotSample>,
    /// For each process, since when it has reported OK despite that slot.
    reports_ok_since: BTreeMap<InstanceId, Moment>,
    /// For each process that reports ready, a slot that it owns but has no up-to-date replica of.
    unready: BTreeMap<InstanceId, SlotSample>,
    /// How often a node has correctly reported something other than OK.
    pub true_alarms: usize,
}

/// A slot and its committed version when it was sampled. Only replicas that have reached that
/// version count as up to date.
#[derive(Clone, Copy, Debug)]
struct SlotSample {
    slot: Slot,
    version: (Era, Version),
    since: Moment,
}

impl Instance {
    /// What `piccolo status` would report at this node.
    pub fn verdict(&self) -> Verdict {
        let status = self.status();
        let members = DetailedMember::listed(&status.members, &self.node.member_details());
        self.cluster_reply_with(&status).verdict(&members)
    }

    /// What `GET /v1/cluster` would say about faults at this node.
    pub fn cluster_reply(&self) -> ClusterReply {
        self.cluster_reply_with(&self.status())
    }

    fn cluster_reply_with(&self, status: &Status) -> ClusterReply {
        let mut reply = ClusterReply::of(status);
        reply.shortage = self.node.shortage();
        reply.service = self.node.service_status();
        reply.slow_nodes = self.node.slow_nodes();
        reply.wrong_clocks = self.node.wrong_clocks();
        reply.cache = self.node.cache_status();
        reply.changes = Some(self.node.changes());
        reply
    }

    fn is_up_to_date(&self, SlotSample { slot, version, .. }: SlotSample) -> bool {
        self.probe(slot).is_some_and(|probe| {
            probe.config.has_voter(self.node.me()) && (probe.era, probe.last) >= version
        })
    }

    /// Such a node stays ready, and its status says what is missing.
    fn has_refused_replicas(&self) -> bool {
        self.node.shortage().nodes.iter().any(|it| it.name == self.status().name)
    }

    fn lacks_replica(&self, slot_sample: SlotSample) -> bool {
        let owners = self.node.target().placement.owners(slot_sample.slot);
        owners.contains(&self.node.me()) && !self.is_up_to_date(slot_sample)
    }
}

impl World {
    /// Panics if a node has hidden a fault for too long, or has raised a false alarm.
    pub(crate) fn check_status(&mut self) {
        let Some(mut check) = self.status_check.take() else { return };
        check.part = (check.part + 1) % PARTS;
        let slots = Slot::all().skip(check.part).step_by(PARTS);
        let sample: Vec<SlotSample> = slots.map(|slot| self.sample_slot(slot)).collect();
        self.check_ok(&mut check, &sample);
        self.check_down(&mut check, &sample);
        self.check_ready(&mut check, &sample);
        if let Some(grade_max) = check.routine_grade_max {
            self.check_routine(grade_max);
        }
        self.status_check = Some(check);
    }

    /// Runs until a node says OK, once all have said otherwise.
    ///
    /// # Panics
    ///
    /// If a slot still lacks a replica then.
    pub fn run_until_first_ok(&mut self, timeout: Duration) {
        let sample: Vec<_> = Slot::all().map(|slot| self.sample_slot(slot)).collect();
        let says_ok =
            |world: &mut Self| world.instances().any(|it| it.verdict().state == Grade::Ok);
        self.run_until("no node says OK", timeout, |world| !says_ok(world));
        self.run_until("a node says OK", timeout, says_ok);
        let degraded: Vec<_> = sample.into_iter().filter(|it| self.is_degraded(*it)).collect();
        assert!(
            degraded.is_empty(),
            "a node says OK, although {} slots lack a replica\n{}\n{}",
            degraded.len(),
            self.describe_replicas(degraded.first().copied()),
            self.describe()
        );
    }

    fn check_routine(&self, grade_max: Grade) {
        for instance in self.instances() {
            let (host, verdict) = (instance.id.host, instance.verdict());
            // A node that is starting knows too little to say OK.
            let is_starting = instance.node.changes().is_starting;
            let grade_max = if is_starting { Grade::Degraded } else { grade_max };
            // A cache without a memory limit always says so.
            let texts = verdict.findings.iter().map(|it| &it.text);
            let mut texts = texts.filter(|text| !text.contains("no memory limit"));
            let advises = texts.any(|text| ADVICE.iter().any(|words| text.contains(words)));
            assert!(
                verdict.state <= grade_max && !advises,
                "host {host} says {verdict:?} in a routine change\n{:?}\n{}",
                instance.cluster_reply(),
                self.describe()
            );
        }
    }

    fn check_down(&self, check: &mut StatusCheck, sample: &[SlotSample]) {
        let (now, before) = (self.time.now, std::mem::take(&mut check.hides_outage_since));
        let Some(slot) = check.unserved.filter(|slot| !self.is_served(*slot)) else {
            check.unserved = sample.iter().map(|it| it.slot).find(|slot| !self.is_served(*slot));
            return;
        };
        for instance in self.responsive_instances() {
            let verdict = instance.verdict();
            if verdict.state == Grade::Down {
                continue;
            }
            let since = before.get(&instance.id).copied().unwrap_or(now);
            check.hides_outage_since.insert(instance.id, since);
            assert!(
                now.since(since) <= DOWN_LAG_MAX,
                "host {} says {verdict:?}, although no node serves slot {slot}\n{}\n{}",
                instance.id.host,
                self.describe_replicas(Some(self.sample_slot(slot))),
                self.describe()
            );
        }
    }

    fn check_ok(&self, check: &mut StatusCheck, sample: &[SlotSample]) {
        let now = self.time.now;
        if !check.degraded.is_some_and(|slot_sample| self.is_degraded(slot_sample)) {
            check.reports_ok_since.clear();
            check.degraded =
                sample.iter().copied().find(|slot_sample| self.is_degraded(*slot_sample));
            return;
        }
        let before = std::mem::take(&mut check.reports_ok_since);
        for instance in self.responsive_instances() {
            let verdict = instance.verdict();
            if verdict.state != Grade::Ok {
                check.true_alarms += 1;
                continue;
            }
            let since = before.get(&instance.id).copied().unwrap_or(now);
            check.reports_ok_since.insert(instance.id, since);
            let (host, slot_sample) = (instance.id.host, check.degraded);
            assert!(
                now.since(since) <= OK_LAG_MAX,
                "host {host} says {verdict:?} despite {slot_sample:?}\n{}\n{}",
                self.describe_replicas(slot_sample),
                self.describe()
            );
        }
    }

    fn check_ready(&self, check: &mut StatusCheck, sample: &[SlotSample]) {
        let before = std::mem::take(&mut check.unready);
        for instance in self
            .responsive_instances()
            .filter(|it| it.node.not_ready_because().is_none() && !it.has_refused_replicas())
        {
            let mut candidates = before.get(&instance.id).into_iter().chain(sample).copied();
            let Some(slot_sample) =
                candidates.find(|slot_sample| instance.lacks_replica(*slot_sample))
            else {
                continue;
            };
            check.unready.insert(instance.id, slot_sample);
            assert!(
                self.time.now.since(slot_sample.since) <= READY_LAG_MAX,
                "host {} says ready despite {slot_sample:?}\n{}\n{}",
                instance.id.host,
                self.describe_replicas(Some(slot_sample)),
                self.describe()
            );
        }
    }

    fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.hosts.iter().filter_map(|host| host.instance.as_ref())
    }

    /// The processes that are not paused, stalled or stopping.
    fn responsive_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances().filter(|instance| {
            let host = &self.hosts[instance.id.host];
            instance.stopping_since.is_none()
                && host.paused_until.max(host.stalled_until) <= self.time.now
        })
    }

    /// A slot with the latest version that any replica knows to be committed.
    fn sample_slot(&self, slot: Slot) -> SlotSample {
        let probes = self.instances().filter_map(|instance| instance.probe(slot));
        let version = probes.map(|probe| (probe.era, probe.committed)).max();
        SlotSample {
            slot,
            version: version.unwrap_or((Era(0), Version::ZERO)),
            since: self.time.now,
        }
    }

    fn is_served(&self, slot: Slot) -> bool {
        self.instances().any(|instance| {
            let now = instance.clock(self.time.now).moment;
            instance.probe(slot).is_some_and(|probe| probe.serves && probe.leased_until > now)
        })
    }

    fn is_degraded(&self, slot_sample: SlotSample) -> bool {
        // A single node is OK with one replica.
        let required = if self.hosts.len() == 1 { 1 } else { self.hosts[0].replicas };
        !self.is_served(slot_sample.slot)
            || self.instances().filter(|of| of.is_up_to_date(slot_sample)).count() < required
    }

    fn describe_replicas(&self, slot_sample: Option<SlotSample>) -> String {
        let line = |instance: &Instance| {
            let probe = slot_sample.and_then(|slot_sample| instance.probe(slot_sample.slot));
            format!("host {} node {}: {probe:?}", instance.id.host, instance.node.me())
        };
        self.instances().map(line).collect::<Vec<_>>().join("\n")
    }
}
