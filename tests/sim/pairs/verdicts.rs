//! Compares `piccolo status` and `/servez` at a node with what its clients get.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_admin_api::verdict::{Grade, Verdict};
use piccolo_schema::ids::Slot;

use super::Condition;
use super::oracle::{Oracle, Service};
use super::plan::Fault;
use super::report::{Kind, Phase};
use super::testbed::Testbed;
use crate::cluster::Instance;

/// The time after a healing within which a remaining bad link must be named.
const SECOND_LINK_TIME: Duration = Duration::from_secs(14);

/// What one node has said and done during a round of probes.
#[derive(Default)]
pub(super) struct Experience {
    /// A statement counts as wrong only if the node makes it in every sample.
    verdicts: Vec<Verdict>,
    has_passed_servez: bool,
    has_failed_servez: bool,
    /// Unlike `failed_read`, it includes the reads that wait for a write.
    has_missed_read: bool,
    failed_read: Option<String>,
    failed_write: Option<String>,
}

impl Experience {
    pub(super) fn sample(&mut self, instance: &Instance) {
        self.verdicts.push(instance.verdict());
        let passes = instance.node.unavailable_because().is_none();
        self.has_passed_servez |= passes;
        self.has_failed_servez |= !passes;
    }

    pub(super) fn is_down_but_reads(&self) -> bool {
        !self.has_missed_read && self.verdicts.iter().all(|it| it.state == Grade::Down)
    }

    /// A read in a slot that `awaits_write` fails for the same reason as that write.
    pub(super) fn record(
        &mut self,
        kind: Kind,
        failures: &[(Slot, &str)],
        awaits_write: impl Fn(Slot) -> bool,
    ) {
        // The verdict reports a refusal for memory only after it has happened.
        for (slot, error) in failures.iter().filter(|it| !it.1.starts_with("OOM ")) {
            self.has_missed_read |= kind == Kind::Read;
            let is_read = kind == Kind::Read && !awaits_write(*slot);
            let first = if is_read { &mut self.failed_read } else { &mut self.failed_write };
            first.get_or_insert_with(|| format!("{kind:?} of slot {slot} gets {error}"));
        }
    }
}

pub(super) fn describe(verdict: &Verdict) -> String {
    let texts: Vec<&str> = verdict.findings.iter().map(|it| &*it.text).collect();
    format!("{:?} [{}]", verdict.state, texts.join(" | "))
}

/// A node may count slow reads as failed.
pub(super) fn check(
    testbed: &mut Testbed,
    oracle: &Oracle,
    experiences: &BTreeMap<usize, Experience>,
    were_reads_slow: bool,
) {
    for (&entry, seen) in experiences {
        check_grade(testbed, oracle, (entry, seen), were_reads_slow);
        check_names(testbed, oracle, entry, seen);
        let is_better = |(other, it): (&usize, &Experience)| {
            oracle.is_linked(entry, *other) && !it.has_missed_read && !it.has_failed_servez
        };
        let serves_none = Slot::all().all(|slot| oracle.service(slot, entry) == Service::None);
        if let Some(failure) = seen.failed_read.as_ref().filter(|_| !were_reads_slow)
            && !seen.has_failed_servez
            && (serves_none || experiences.iter().any(is_better))
        {
            testbed.report(
                Kind::VerdictTooGood,
                format!("{failure}, but node-{entry} passes /servez"),
            );
        }
    }
}

fn check_grade(
    testbed: &mut Testbed,
    oracle: &Oracle,
    (entry, seen): (usize, &Experience),
    were_reads_slow: bool,
) {
    let Some(last) = seen.verdicts.last() else { return };
    let says = format!("node-{entry} says {}", describe(last));
    testbed.note(&format!("VERDICT {says}; passes /servez: {}", seen.has_passed_servez));
    let always = |test: fn(Grade) -> bool| seen.verdicts.iter().all(|it| test(it.state));
    let serves_all = Slot::all().all(|slot| oracle.service(slot, entry) == Service::All);
    match (&seen.failed_read, &seen.failed_write) {
        (Some(failure), _) if always(|it| it != Grade::Down) => {
            testbed.report(Kind::VerdictTooGood, format!("{failure}, but {says}"));
        }
        (_, Some(failure)) if always(|it| it == Grade::Ok) => {
            testbed.report(Kind::VerdictTooGood, format!("{failure}, but {says}"));
        }
        _ if !were_reads_slow && seen.is_down_but_reads() => {
            testbed.report(Kind::VerdictTooBad, format!("every read succeeds, but {says}"));
        }
        (None, None) if serves_all && !seen.has_passed_servez => {
            testbed.report(Kind::VerdictTooBad, format!("node-{entry} serves, but fails /servez"));
        }
        _ => {}
    }
}

/// Checks that a finding names each bad disk and dead link that the node can know of.
fn check_names(testbed: &mut Testbed, oracle: &Oracle, entry: usize, seen: &Experience) {
    let Some(last) = seen.verdicts.last() else { return };
    let is_visible = |host| oracle.entries().contains(&host) && oracle.is_linked(entry, host);
    // A node without replicas uses neither its disk nor all its links.
    let has_replicas = |host| oracle.replicas.iter().any(|it| it[1].contains(&Some(host)));
    for Fault { condition, host, links, .. } in &oracle.faults {
        let names: Vec<String> = match condition {
            Condition::DeadLink | Condition::OneWayLink | Condition::LargePackets => {
                let visible =
                    links.iter().filter(|(from, to)| is_visible(*from) && is_visible(*to));
                let has_effect = |link: &&(usize, usize)| {
                    *condition != Condition::LargePackets || testbed.was_blocked(**link)
                };
                let both_ways =
                    visible.filter(has_effect).flat_map(|&(from, to)| [(from, to), (to, from)]);
                both_ways.map(|(from, to)| format!("node-{from} to node-{to}")).collect()
            }
            _ if condition.is_bad_disk() && is_visible(*host) => {
                vec![format!("the disk of node-{host}")]
            }
            _ => continue,
        };
        let names_it = |verdict: &Verdict| {
            verdict.findings.iter().any(|it| names.iter().any(|name| it.text.contains(name)))
        };
        let is_due = !names.is_empty() && has_replicas(*host) && has_replicas(entry);
        let mut is_named = seen.verdicts.iter().any(names_it);
        // Two bad links can isolate a node. After one has healed, the node first has to return, and
        // only then can the other link be told from a crash.
        if is_due && !is_named && !links.is_empty() && testbed.outcome.phase == Phase::OneHealed {
            testbed.run((testbed.changed_at + SECOND_LINK_TIME).since(testbed.world.time.now));
            is_named = names_it(&testbed.world.instance(entry).verdict());
        }
        if is_due && !is_named {
            let text =
                format!("{condition} at node-{host}, but node-{entry} says {}", describe(last));
            testbed.report(Kind::FaultNotNamed, text);
        }
    }
}
