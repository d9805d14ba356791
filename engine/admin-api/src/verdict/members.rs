//! The findings about members that fail, stop, restart, join, leave or have retired.
//!
//! A change that ends by itself is reported with its progress. Only a state that lasts gets advice.

use piccolo_schema::ids::Slot;
use piccolo_text::plural::{abridged, count_phrase, names_phrase};

use super::{Finding, Grade, Situation, format_piccolo_remove_commands};
use crate::changes::DetailedMember;
use crate::status::MemberState::{Dead, Joining, Leaving, Stopped, Suspect};
use crate::status::MovesHealth;

const GRACE_PERIOD_SEQUEL: &str = "a member that does not return within --down-grace retires by \
    itself once other nodes have its replicas";

impl Situation<'_> {
    /// The names of the members that match.
    pub(super) fn names(&self, matches: impl Fn(&DetailedMember) -> bool) -> Vec<String> {
        self.detailed.iter().filter(|it| matches(it)).map(|it| it.status.name.clone()).collect()
    }

    /// The finding for slots that are not served at the moment, which is no outage yet.
    pub(super) fn failover_finding(&self) -> Finding {
        let (name, slots) = (&self.cluster.seen_by, self.cluster.slots_unreadable());
        Grade::Degraded.finding(if self.cluster.cluster.is_none() || self.changes.is_starting {
            format!("{name} is starting, and does not serve every slot yet")
        } else {
            let slots = count_phrase(slots as usize, "slot still waits", "slots still wait");
            let absent = self.names(|it| it.status.state == Suspect);
            let cause = phrase(&absent, "does not answer", "do not answer");
            let cause = cause.map(|it| format!("{it}, and ")).unwrap_or_default();
            format!("failover in progress: {cause}{slots} for a new leader")
        })
    }

    /// The findings for the suspect and dead members of a store.
    pub(super) fn absent_member_findings(&self, is_down: bool) -> Vec<Finding> {
        let suspects = self.names(|it| it.status.state == Suspect);
        let suspects = phrase(&suspects, "does not answer", "do not answer");
        let texts = if is_down {
            // The finding of the outage names the dead members, with different advice.
            vec![suspects.map(|it| format!("{it}: failure detection takes up to about 25 s"))]
        } else {
            let is_served = self.cluster.slots_unreadable() == 0;
            let suspects = suspects.filter(|_| is_served);
            let dead = self.names(|it| it.status.state == Dead && it.details.in_grace_period);
            vec![
                suspects.map(|it| format!("{it}: the failover is done, and every key is served")),
                phrase(&dead, "is dead", "are dead")
                    .map(|it| format!("{it}: {GRACE_PERIOD_SEQUEL}")),
                self.describe_long_dead_members(),
            ]
        };
        texts.into_iter().flatten().map(|text| Grade::Degraded.finding(text)).collect()
    }

    fn describe_long_dead_members(&self) -> Option<String> {
        let dead = self.names(|it| {
            it.status.state == Dead && !it.details.in_grace_period && !it.details.retired
        });
        if self.running_nodes() < self.cluster.copies as usize {
            let subject = phrase(&dead, "is dead: start it", "are dead: start each")?;
            Some(format!("{subject} again, or add a node, after which it retires by itself"))
        } else {
            let subject =
                phrase(&dead, "is dead, and retires by itself", "are dead, and each retires")?;
            Some(format!("{subject} once every slot has all its replicas without it"))
        }
    }

    /// The findings for restarts, which are `Degraded` while they cost replicas, and for joins and
    /// leaves, which are not.
    pub(super) fn change_findings(&self, lacks_replicas: bool) -> Vec<Finding> {
        let grade_if = |is_degraded| if is_degraded { Grade::Degraded } else { Grade::Ok };
        let has_followers = self.cluster.copies > 1 && self.cache.is_none();
        let is_loading =
            |name: &String| self.cluster.nodes.iter().any(|it| it.name == *name && it.loading);
        let responds = |it: &DetailedMember| !it.status.state.is_silent();
        let stopping = self.names(|it| it.status.state == Leaving && it.details.stopping);
        let stopped =
            self.names(|it| it.status.state == Stopped && !it.status.lapsed && !it.details.retired);
        let restarted =
            self.names(|it| it.details.restarted && responds(it) && !is_loading(&it.status.name));
        let joining = self.names(|it| {
            (it.details.joining && responds(it) || it.status.state == Joining)
                && !it.details.restarted
                && !is_loading(&it.status.name)
        });
        // While no member has been ready, there is no cluster that they could join.
        let verb = if joining.len() < self.detailed.len() { "joining" } else { "starting" };
        let leaving = self.names(|it| it.status.state == Leaving && !it.details.stopping);
        // A slot that has just got a new leader is in no report, so its replicas are not counted.
        let may_lack_replicas = lacks_replicas
            || has_followers
                && !self.changes.is_only_rebalancing
                && self.cluster.slots_led() < u32::from(Slot::COUNT);
        let progress = self.describe_progress();
        let findings = [
            phrase(&stopping, "is stopping", "are stopping")
                .map(|it| grade_if(has_followers).finding(format!("{it} for a restart{progress}"))),
            phrase(&stopped, "is stopped", "are stopped").map(|it| {
                let text = format!("{it}, and expected to restart within --down-grace");
                // The reports count the missing replicas only a moment after the stop.
                let has_too_few_nodes = self.running_nodes() < self.cluster.copies as usize;
                grade_if(lacks_replicas || has_followers && has_too_few_nodes).finding(text)
            }),
            phrase(&restarted, "has restarted, and is", "have restarted, and are").map(|it| {
                grade_if(may_lack_replicas).finding(format!("{it} catching up{progress}"))
            }),
            phrase(&joining, "is", "are")
                .map(|it| Grade::Ok.finding(format!("{it} {verb}{progress}"))),
            phrase(&leaving, "is leaving", "are leaving")
                .map(|it| Grade::Ok.finding(format!("{it}{progress}"))),
        ];
        findings.into_iter().flatten().collect()
    }

    /// The end of a sentence, which is empty unless slots migrate.
    fn describe_progress(&self) -> String {
        let MovesHealth { slots_left, slots_done, .. } = self.cluster.moves.total;
        if slots_left == 0 {
            return String::new();
        }
        let all = count_phrase((slots_left + slots_done) as usize, "slot", "slots");
        format!(": {slots_done} of {all} moved")
    }

    /// The findings for members that the cluster does without, unless others have replaced them.
    /// One that has stopped on request and holds no data does not lower the grade.
    pub(super) fn former_member_findings(&self) -> Vec<Finding> {
        let unreplaced = |grade: Grade, state| {
            let names = self
                .names(|it| it.details.retired && !it.details.replaced && it.status.state == state);
            let (subject, commands) = (
                phrase(&names, "has retired", "have retired")?,
                format_piccolo_remove_commands(&names),
            );
            Some(grade.finding(format!(
                "{subject} without a replacement: add a node, or accept the smaller cluster with \
                 {commands}"
            )))
        };
        let lapsed = self.names(|it| it.status.lapsed && !it.details.retired);
        let lapsed = phrase(&lapsed, "has", "have").map(|subject| {
            Grade::Ok.finding(format!(
                "{subject} been stopped for longer than --down-grace: such a member retires by \
                 itself once every slot has all its replicas"
            ))
        });
        let findings = [unreplaced(Grade::Degraded, Dead), unreplaced(Grade::Ok, Stopped), lapsed];
        findings.into_iter().flatten().collect()
    }

    /// An `Ok` finding each for this node and for the others, if they are not ready. That is OK: a
    /// node that waits for its slots still serves every key. A reported change explains the others.
    pub(super) fn readiness_findings(&self, is_changing: bool) -> Vec<Finding> {
        let (cluster, mut findings) = (self.cluster, Vec::new());
        let departs = self.names(|it| it.status.state == Leaving).contains(&cluster.seen_by);
        if !cluster.ready && !departs && !self.changes.is_starting {
            let why = cluster.not_ready_because.as_deref().unwrap_or("it has only just started");
            findings.push(Grade::Ok.finding(format!("{} is not ready: {why}", cluster.seen_by)));
        }
        let waiting = cluster.nodes.iter().filter(|it| !it.ready && it.name != cluster.seen_by);
        let waiting: Vec<String> = waiting.map(|node| node.name.clone()).collect();
        if let Some(subject) =
            phrase(&waiting, "is not ready", "are not ready").filter(|_| !is_changing)
        {
            let moves = cluster.moves.paused || cluster.moves.total.slots_left > 0;
            let why = if moves { "rebalancing has not finished" } else { "/readyz has the reason" };
            findings.push(Grade::Ok.finding(format!("{subject}: {why}")));
        }
        findings
    }
}

/// The names with their verb; `None` without names.
pub(super) fn phrase(names: &[String], singular: &str, plural: &str) -> Option<String> {
    (!names.is_empty()).then(|| names_phrase(&abridged(names), singular, plural))
}
