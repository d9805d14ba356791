//! Observes the cluster, and prints what it has done and what the clients have seen.

use std::collections::BTreeMap;

use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::leaders::{Handover, HandoverReason};
use piccolo_admin_api::status::{MemberState, MemberStatus, RangeStatus};

use super::Supervisor;
use crate::cli::dev::input::TargetProcess;
use crate::cli::dev::load::Load;
use crate::cli::dev::narrator::{Narrator, News, Observation, describe_leaders};
use crate::cli::dev::node::{self, Node};
use crate::cli::dev::probe::{are_all_slots_served, own_health};

/// How far the next report about the clients has come.
#[derive(Debug, Default)]
pub(super) struct ClientReport {
    is_requested: bool,
    is_reading_back: bool,
    /// Whether the user was told about `load`.
    was_load_suggested: bool,
}

impl ClientReport {
    pub(super) fn is_pending(&self) -> bool {
        self.is_requested || self.is_reading_back
    }
}

impl Supervisor<'_> {
    /// Records the state from which the first change starts.
    pub(super) fn observe_first(&mut self) {
        let members = self.cluster.fetch_members().unwrap_or_default();
        self.narrator = Narrator::new(self.observation(&members, None));
        self.leaders = self.cluster.probe().fetch_slots(&self.cluster.admin_addresses());
    }

    /// Prints what a command has done, and times the following steps from now.
    pub(super) fn announce(&mut self, line: &str) {
        self.print(line);
        self.narrator.begin(self.clock.elapsed());
    }

    /// Prints the news. `views` are the replies of the reachable nodes, if all of them answer.
    pub(super) fn narrate(&mut self, members: &[MemberStatus], views: Option<&[ClusterReply]>) {
        // `piccolo leave --cancel` makes a leaving member alive again.
        for member in members.iter().filter(|member| member.state == MemberState::Alive) {
            if self.narrator.last_state(&member.name) == Some(MemberState::Leaving) {
                self.leaving.retain(|index| node::name(*index) != member.name);
            }
        }
        let seen = self.observation(members, views);
        for news in self.narrator.observe(self.clock.elapsed(), seen) {
            match news {
                News::Step(line) => {
                    self.print(&line);
                    continue;
                }
                News::Settled(after) => {
                    let leaders = self.cluster.probe().fetch_slots(&self.cluster.admin_addresses());
                    let text = describe_leaders(&self.leaders, &leaders);
                    self.print(&format!("Settled after {:.1} s: {text}", after.as_secs_f64()));
                    self.leaders = leaders;
                }
                News::Overdue(reason) => self.print(&format!("Not settled yet: {reason}.")),
            }
            if self.load.as_ref().map_or(0, Load::rate) > 0 {
                self.request_client_report();
            } else if self.load.is_none() && !self.client_report.was_load_suggested {
                self.client_report.was_load_suggested = true;
                self.print("To see what clients notice, type `load` before a command.");
            }
        }
    }

    pub(super) fn request_client_report(&mut self) {
        self.client_report.is_requested = true;
    }

    /// Starts a requested read-back, or prints the report once the read-back has ended.
    pub(super) fn poll_client_report(&mut self) {
        let Some(load) = self.load.clone() else { return };
        if self.client_report.is_reading_back {
            let Some(report) = load.take_report() else { return };
            self.client_report.is_reading_back = false;
            self.print(&report);
        }
        if std::mem::take(&mut self.client_report.is_requested) {
            let up = self.cluster.nodes.iter().filter(|node| node.is_up());
            let reader =
                up.min_by_key(|node| (!self.cluster.is_reachable(node), self.is_busy(node)));
            if let Some(node) = reader {
                load.start_read_back(node.ports.client());
                self.client_report.is_reading_back = true;
            }
        }
    }

    fn observation(&self, members: &[MemberStatus], views: Option<&[ClusterReply]>) -> Observation {
        let members = members.iter().map(|member| (member.name.clone(), member.state)).collect();
        let nodes = || views.into_iter().flatten().filter_map(own_health);
        let slots_left = nodes().map(|node| node.moves.slots_left).sum();
        let slots_led = nodes().map(|node| (node.name.clone(), node.slots_led)).collect();
        let unsettled_because = match views {
            None => Some("a node does not answer".to_owned()),
            Some([]) => Some("every node is paused or cut off, until `heal`".to_owned()),
            Some(views) => self.unsettled_because(&members, views, slots_left, &slots_led),
        };
        Observation { members, slots_left, slots_led, unsettled_because }
    }

    /// The cluster has settled when it has noticed all that `dev` did, and has no work left.
    fn unsettled_because(
        &self,
        members: &BTreeMap<String, MemberState>,
        views: &[ClusterReply],
        slots_left: u32,
        slots_led: &BTreeMap<String, u32>,
    ) -> Option<String> {
        let (cluster, nodes) = (&*self.cluster, &self.cluster.nodes);
        if slots_left > 0 {
            return Some(format!("{slots_left} slots are still to migrate"));
        }
        if !are_all_slots_served(views) {
            return Some("some slots have no leader with a quorum".into());
        }
        for node in nodes {
            let state = members.get(&node.name()).copied().unwrap_or(MemberState::Left);
            if !cluster.is_reachable(node) {
                if !state.is_dead_or_gone() {
                    return Some(format!("{} is not declared dead yet", node.name()));
                }
            } else if self.leaving.contains(&node.index) {
                return Some(format!("{} is still leaving", node.name()));
            } else if state != MemberState::Alive || self.is_busy(node) {
                return Some(format!("{} is starting, stopping or suspected", node.name()));
            }
        }
        let links_down = || views.iter().flat_map(|view| &view.links_down);
        let is_in_use = |index: usize| cluster.is_reachable(&nodes[index]);
        let cut_links = || cluster.cuts.links().filter(|&(a, b)| is_in_use(a) && is_in_use(b));
        if cut_links().any(|(one, other)| {
            let ends = [node::name(one), node::name(other)];
            !links_down().any(|link| ends.contains(&link.from) && ends.contains(&link.to))
        }) {
            return Some("the nodes have not noticed the cut yet".into());
        }
        // An absent member keeps its replicas during its grace period.
        let alive = members.values().filter(|state| **state == MemberState::Alive).count();
        let is_complete = cluster.cuts.links().next().is_none()
            && members.values().all(|it| matches!(it, MemberState::Alive | MemberState::Left));
        let is_short = |view: &ClusterReply| {
            !view.ready || alive >= view.copies as usize && view.slots_short_of_copies > 0
        };
        if is_complete && views.iter().any(is_short) {
            return Some("replicas are being copied".into());
        }
        let Some(ring) = cluster.probe().fetch_ring(&cluster.admin_addresses()) else {
            return Some("a node does not answer".into());
        };
        let cut_ends: Vec<_> = cut_links().flat_map(<[usize; 2]>::from).map(node::name).collect();
        let handovers = views.iter().flat_map(|view| &view.handovers);
        awaited_leaders(handovers, &cut_ends, &ring.ranges, slots_led)
    }

    /// Whether the node is starting, stopping or leaving.
    fn is_busy(&self, node: &Node) -> bool {
        let target = TargetProcess::Node(node.index);
        self.starting.contains_key(&target)
            || self.stopping.contains(&target)
            || self.leaving.contains(&node.index)
    }
}

/// Why leaders are still to move to one of the nodes in `slots_led`. A handover copies no data, so
/// the nodes do not count it as a migration.
fn awaited_leaders<'a>(
    handovers: impl IntoIterator<Item = &'a Handover>,
    cut_ends: &[String],
    target: &[RangeStatus],
    slots_led: &BTreeMap<String, u32>,
) -> Option<String> {
    // The target placement avoids a node for some time after its fault has ended. It avoids the
    // ends of a cut link until `heal`.
    let is_temporary = |it: &&Handover| {
        matches!(it.reason, HandoverReason::Link | HandoverReason::Recovering)
            && slots_led.contains_key(&it.from)
            && !cut_ends.contains(&it.from)
    };
    if let Some(handover) = handovers.into_iter().find(is_temporary) {
        return Some(format!("leaders return to {} after a hold-down", handover.from));
    }
    let slots_intended = |name: &String| -> u32 {
        let ranges = target.iter().filter(|range| range.owners.first() == Some(name));
        ranges.map(|range| u32::from(range.last - range.first) + 1).sum()
    };
    // A node may lead more, in place of an absent one.
    let (name, _) = slots_led.iter().find(|(name, led)| **led < slots_intended(name))?;
    let advice = if cut_ends.is_empty() { "" } else { ", which a cut may prevent until `heal`" };
    Some(format!("leaders are still moving to {name}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result if `a` should lead 10 slots and `b` 6, and `b` leaves others to `a` for `reason`.
    fn awaited(reason: Option<HandoverReason>, slots_led: &[(&str, u32)]) -> Option<String> {
        awaited_with_cut(&[], reason, slots_led)
    }

    fn awaited_with_cut(
        cut_ends: &[String],
        reason: Option<HandoverReason>,
        slots_led: &[(&str, u32)],
    ) -> Option<String> {
        let range = |first, last, owners: [&str; 2]| RangeStatus {
            first,
            last,
            owners: owners.map(str::to_owned).into(),
        };
        let target = [range(0, 4, ["b", "a"]), range(5, 14, ["a", "b"]), range(15, 15, ["b", "a"])];
        let handover = reason.map(|reason| Handover::new("b".into(), reason, 2));
        let slots_led = slots_led.iter().map(|&(name, led)| (name.to_owned(), led)).collect();
        awaited_leaders(&handover, cut_ends, &target, &slots_led)
    }

    #[test]
    fn leaders_are_awaited_during_the_hold_down_after_a_fault() {
        for reason in [HandoverReason::Link, HandoverReason::Recovering] {
            let text = awaited(Some(reason), &[("a", 10), ("b", 6)]);
            assert_eq!(text.unwrap(), "leaders return to b after a hold-down");
        }
    }

    #[test]
    fn leaders_are_awaited_until_the_last_one_has_returned() {
        let text = awaited(None, &[("a", 11), ("b", 5)]);
        assert_eq!(text.unwrap(), "leaders are still moving to b");
        assert_eq!(awaited(None, &[("a", 10), ("b", 6)]), None);
    }

    #[test]
    fn leaders_are_awaited_until_they_have_left_the_end_of_a_cut_link() {
        let awaited = |led| awaited_with_cut(&["b".into()], Some(HandoverReason::Link), led);
        let text = awaited(&[("a", 9), ("b", 7)]).unwrap();
        assert_eq!(text, "leaders are still moving to a, which a cut may prevent until `heal`");
        assert_eq!(awaited(&[("a", 10), ("b", 6)]), None);
    }

    #[test]
    fn a_lasting_handover_is_not_awaited() {
        for reason in [HandoverReason::Home, HandoverReason::Load, HandoverReason::Disk] {
            assert_eq!(awaited(Some(reason), &[("a", 10), ("b", 6)]), None);
        }
    }

    #[test]
    fn the_leaders_of_an_absent_node_are_not_awaited() {
        assert_eq!(awaited(Some(HandoverReason::Link), &[("a", 16)]), None);
    }
}
