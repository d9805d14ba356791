//! The first line of `piccolo status` and of the web page. It adds the risks that the grade does
//! not show, since many readers stop after that line.

use piccolo_text::plural::{abridged, count_phrase, names_phrase};
use serde::Serialize;

use crate::changes::DetailedMember;
use crate::health::ClusterReply;
use crate::status::MemberStatus;
use crate::verdict::{Grade, Verdict, format_n_slots_have};

const LOST_WRITES: &str = "acknowledged writes may have been lost";

/// A verdict in the order in which people read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// What follows the grade in the first line.
    pub headline: String,
    /// The findings that are not in the headline, most urgent first.
    pub details: Vec<String>,
    /// Whether the headline names a fault or a risk.
    pub is_warning: bool,
}

impl Summary {
    /// Summarizes the `verdict` on a `reply`, which should have its forecast of survival.
    pub fn of(verdict: &Verdict, reply: &ClusterReply, members: &[DetailedMember]) -> Self {
        let mut details: Vec<String> = verdict.findings.iter().map(|it| it.text.clone()).collect();
        details.retain(|text| !reply.warnings.contains(text));
        let is_ok = verdict.state == Grade::Ok;
        let has_lost_writes = !reply.service.lost_writes.is_empty();
        let mut clauses = Vec::new();
        // With two replicas, the first finding of an `OK` verdict is the warning about them.
        if !details.is_empty() && (!is_ok || reply.copies == 2) {
            clauses.push(details.remove(0));
        }
        let lacking = lacking_replicas(reply, members, clauses.first());
        if has_lost_writes {
            clauses.insert(if is_ok { 0 } else { clauses.len() }, LOST_WRITES.into());
        }
        // An outage leaves nothing to forecast.
        if verdict.state != Grade::Down {
            clauses.extend(lacking.into_iter().chain(zone_risk(reply, members)));
        }
        clauses.extend(reply.warnings.iter().cloned());
        let headline = match clauses.join("; also, ") {
            text if text.is_empty() => "every key is served".into(),
            text if is_ok && !has_lost_writes => format!("every key is served, but {text}"),
            text => text,
        };
        Self { headline, details, is_warning: !clauses.is_empty() }
    }
}

/// The running members without a zone, if other running members have one.
pub fn members_lacking_zone<'a>(
    members: impl Iterator<Item = &'a MemberStatus> + Clone,
) -> Option<String> {
    let running = members.filter(|it| !it.state.is_dead_or_gone());
    let without = running.clone().filter(|it| it.zone.is_empty());
    let names: Vec<String> = without.map(|it| it.name.clone()).collect();
    (1..running.count())
        .contains(&names.len())
        .then(|| names_phrase(&abridged(&names), "has no --zone", "have no --zone"))
}

/// The slots that lack replicas, unless the first finding is about them. A lone node expects no
/// replicas, and during a join or a leave only stale counts can show a lack.
fn lacking_replicas(
    reply: &ClusterReply,
    members: &[DetailedMember],
    first_finding: Option<&String>,
) -> Option<String> {
    let count = reply.slots_short_of_copies;
    let counted = members.iter().filter(|it| !it.status.lapsed && !it.details.retired);
    let is_alone = counted.count() <= 1 && reply.founding.is_none();
    let is_named = first_finding.is_some_and(|it| it.starts_with(&format_n_slots_have(count)));
    (count > 0 && !is_alone && !is_named && !reply.changes().is_only_rebalancing)
        .then(|| count_phrase(count as usize, "slot lacks a replica", "slots lack replicas"))
}

fn zone_risk(reply: &ClusterReply, members: &[DetailedMember]) -> Option<String> {
    if let Some(subject) = members_lacking_zone(members.iter().map(|it| &it.status)) {
        return Some(format!("{subject}, while other nodes have one"));
    }
    let loss = reply.survival.as_ref()?.zone.as_ref()?;
    (loss.should_be_survived && !loss.is_survived)
        .then(|| "the cluster would not survive a zone's loss".into())
}
