//! Decides once a second whether leaders should gather, and where.
//!
//! Every node runs this on the same reports, and acts only on a decision about itself. So all know
//! why a claim has ended, and none repeats it at once.

#[cfg(test)]
mod tests;

use piccolo_admin_api::leaders::HomeReason;
use piccolo_gossip::HomeReport;
use piccolo_schema::ids::NodeId;

/// A lower rate per second, in the whole cluster, is not worth thousands of leader transfers.
const COMMANDS_MIN: u64 = 50;

const SPARE_BELOW_PERCENT: u64 = 50;
const OVERLOADED_PERCENT: u8 = 70;

const CLAIM_SECONDS: u32 = 15;
/// Longer than the leader transfers keep a new home node busy.
const OVERLOAD_SECONDS: u32 = 10;
/// A claim without a reason costs little, so it outlasts a short change of the load.
const NEEDLESS_SECONDS: u32 = 60;

const BACKOFF_SECONDS_MAX: u32 = CLAIM_SECONDS << 7;
const BACKOFF_RESET_SECONDS: u32 = 3600;

/// A live member.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeWork {
    pub(super) node: NodeId,
    /// It is healthy, and holds every slot.
    pub(super) can_be_home: bool,
    pub(super) work: HomeReport,
}

impl NodeWork {
    /// Clients that route by slot gain nothing from a home node.
    fn unrouted_commands(&self) -> u64 {
        let percent = 100_u8.saturating_sub(self.work.routed_percent);
        u64::from(self.work.commands) * u64::from(percent) / 100
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Decision {
    Stay,
    Gather(NodeId, HomeReason),
    /// With the reason, for the log.
    Spread(&'static str),
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    home: Option<NodeId>,
    /// The node that last had most commands.
    busiest: Option<NodeId>,
    /// Some other node has a reason to be the home node, and the cluster has CPU time to spare.
    should_move: Evidence,
    is_overloaded: Evidence,
    is_needless: Evidence,
    /// The last claim ended because of an overload.
    was_overloaded: bool,
    /// How long after the end of a claim no node may make another. Each end doubles it.
    backoff_seconds: u32,
    seconds_since_end: u32,
}

/// The seconds in which a condition has held, less those in which it has not.
#[derive(Debug, Default)]
struct Evidence(u32);

impl Evidence {
    /// Adds a second, and returns whether there are `needed`.
    fn confirms(&mut self, holds: bool, needed: u32) -> bool {
        self.0 = if holds { needed.min(self.0 + 1) } else { self.0.saturating_sub(1) };
        self.0 == needed
    }
}

impl Policy {
    /// Takes one second's work of the `nodes`, which are sorted by name.
    pub(super) fn decide(&mut self, nodes: &[NodeWork], home: Option<NodeId>) -> Decision {
        self.observe_home(home);
        let current = nodes.iter().find(|it| Some(it.node) == home);
        let wanted = wanted_home(nodes, current);
        // Bursts at different nodes do not add up.
        if let Some((node, HomeReason::Clients)) = wanted
            && self.busiest.replace(node) != Some(node)
        {
            self.should_move = Evidence::default();
        }
        let has_reason = wanted.is_some_and(|(node, _)| Some(node) == home);
        // An import copies a slot again if its leader changes, which only an overload justifies.
        let should_stay = has_reason || nodes.iter().any(|it| it.work.is_followed);
        let should_move = wanted.is_some() && !should_stay && self.has_spare_cpu(nodes);
        let moves = self.should_move.confirms(should_move, CLAIM_SECONDS) && !self.backs_off();
        match (current.and_then(|it| self.reason_to_spread(it, nodes, should_stay)), wanted) {
            (Some(why), _) => Decision::Spread(why),
            (_, Some((node, why))) if moves => Decision::Gather(node, why),
            _ => Decision::Stay,
        }
    }

    /// Whether a node may claim within seconds.
    pub(super) fn expects_claim(&self) -> bool {
        self.should_move.0 > CLAIM_SECONDS / 2
    }

    fn observe_home(&mut self, home: Option<NodeId>) {
        self.seconds_since_end = self.seconds_since_end.saturating_add(1);
        if self.seconds_since_end >= BACKOFF_RESET_SECONDS {
            self.backoff_seconds = 0;
        }
        let before = std::mem::replace(&mut self.home, home);
        if before == home {
            return;
        }
        if before.is_some() {
            // The nodes' windows differ, so the others may have less evidence than the home node.
            self.was_overloaded = self.is_overloaded.0 >= OVERLOAD_SECONDS / 2;
            self.backoff_seconds =
                (2 * self.backoff_seconds).clamp(CLAIM_SECONDS, BACKOFF_SECONDS_MAX);
            self.seconds_since_end = 0;
        }
        (self.should_move, self.is_overloaded, self.is_needless) = Default::default();
    }

    fn backs_off(&self) -> bool {
        self.seconds_since_end < self.backoff_seconds
    }

    /// After an overload, one node must have room for the work of all.
    fn has_spare_cpu(&self, nodes: &[NodeWork]) -> bool {
        let busy = nodes.iter().map(|it| u64::from(it.work.busy_percent));
        SPARE_BELOW_PERCENT > if self.was_overloaded { busy.sum() } else { busy.max().unwrap_or(0) }
    }

    fn reason_to_spread(
        &mut self,
        home: &NodeWork,
        nodes: &[NodeWork],
        should_stay: bool,
    ) -> Option<&'static str> {
        let is_overloaded = home.work.busy_percent >= OVERLOADED_PERCENT;
        let is_needless = !should_stay && commands(nodes) >= COMMANDS_MIN && !self.backs_off();
        if !home.can_be_home {
            Some("it is unhealthy, is stopping or does not hold every slot")
        } else if self.is_overloaded.confirms(is_overloaded, OVERLOAD_SECONDS) {
            Some("it has no CPU time to spare")
        } else if self.is_needless.confirms(is_needless, NEEDLESS_SECONDS) {
            Some("most commands no longer gain from that")
        } else {
            None
        }
    }
}

/// Where leaders should be if CPU time and transfers were free.
fn wanted_home(nodes: &[NodeWork], home: Option<&NodeWork>) -> Option<(NodeId, HomeReason)> {
    let candidates = || nodes.iter().filter(|it| it.can_be_home);
    let most = candidates().map(NodeWork::unrouted_commands).max()?;
    // Among nearly equal nodes the name decides, so that all choose the same one.
    let best = candidates().find(|it| 4 * it.unrouted_commands() >= 3 * most)?;
    if most >= COMMANDS_MIN && 3 * most >= 2 * commands(nodes) {
        return Some((best.node, HomeReason::Clients));
    }
    if has_many_transactions(nodes) {
        return Some((home.unwrap_or(best).node, HomeReason::Transactions));
    }
    // Half is enough to keep a claim, so that a load near the threshold moves no leaders.
    let home = home.filter(|it| 2 * it.unrouted_commands() >= commands(nodes))?;
    Some((home.node, HomeReason::Clients))
}

/// Whether there is a transaction across slots per ten commands, and at least 20 a second. Most
/// commands must be unrouted, since the other nodes forward those of their cluster clients.
fn has_many_transactions(nodes: &[NodeWork]) -> bool {
    let transactions: u64 = nodes.iter().map(|it| u64::from(it.work.transactions)).sum();
    let unrouted: u64 = nodes.iter().map(NodeWork::unrouted_commands).sum();
    transactions >= (commands(nodes) / 10).max(20) && 3 * unrouted >= 2 * commands(nodes)
}

fn commands(nodes: &[NodeWork]) -> u64 {
    nodes.iter().map(|it| u64::from(it.work.commands)).sum()
}
