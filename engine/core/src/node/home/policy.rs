//! Decides once a second whether leaders should gather, and where.
//!
//! Every node runs this on the same reports, and acts only on a decision about itself. So all know
//! why a claim has ended, and none repeats it at once.

#[cfg(test)]
mod tests;

use piccolo_admin_api::leaders::HomeReason;
use piccolo_gossip::HomeReport;
use piccolo_schema::ids::NodeId;

/// Lower rates per second, in the whole cluster, are not worth thousands of leader transfers.
const COMMANDS_MIN: u64 = 50;
const TRANSACTIONS_MIN: u64 = 20;
const CONFLICTS_MIN: u64 = 5;

/// Transactions count if there is one for this many commands, and conflicts if there is one for
/// this many transactions. Those on random keys conflict less often.
const FREQUENT_ONE_IN: u64 = 10;
/// Rarer transactions keep the leaders on an overloaded node only if their conflicts are certain.
const RARE_ONE_IN: u64 = 100;

/// Leaders gather only while every shard is less busy than this.
const SPARE_BELOW_PERCENT: u8 = 50;
const OVERLOADED_PERCENT: u8 = 70;

const CLAIM_SECONDS: u32 = 15;
/// Longer than the leader transfers keep a new home node busy.
const OVERLOAD_SECONDS: u32 = 10;
/// A needless claim costs little, so it outlasts a short change of the load.
const NEEDLESS_SECONDS: u32 = 60;

const DOUBLINGS_MAX: u32 = 7;
/// How long the [`History`] lasts without a release, and without a load that would cause one.
const HISTORY_SECONDS: u32 = 3600;

/// A live member.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeWork {
    pub(super) node: NodeId,
    pub(super) can_be_home: bool,
    pub(super) work: HomeReport,
}

impl NodeWork {
    /// Clients that route by slot follow the leaders, and would confirm any claim.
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
    /// The node that last had two thirds of the commands.
    busiest: Option<NodeId>,
    has_most_commands: Evidence,
    has_transactions: Evidence,
    has_conflicts: Evidence,
    has_spare_cpu: Evidence,
    /// The lowest rate at which transactions have kept conflicting. Gathered leaders hold locks
    /// briefly, so the absence of conflicts does not show that they would stay away.
    conflicting_rate: Option<u64>,
    relapse: Relapse,
    home: Option<NodeId>,
    is_overloaded: Evidence,
    is_needless: Evidence,
    history: History,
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

/// Whether conflicts dominated the load as soon as an overload had spread the leaders. However rare
/// those transactions are, the other commands then wait for them.
#[derive(Debug, Default)]
struct Relapse {
    /// Later conflicts belong to another load. Each overload doubles this time.
    seconds_left: u32,
    has_begun: Evidence,
    has_ended: Evidence,
    is_confirmed: bool,
}

impl Relapse {
    fn update(&mut self, all: ClusterWork, would_conflict: bool) {
        if self.seconds_left > 0 {
            self.seconds_left -= 1;
            self.is_confirmed |=
                self.has_begun.confirms(all.is_dominated_by_conflicts(), OVERLOAD_SECONDS);
        } else if self.has_ended.confirms(!would_conflict, NEEDLESS_SECONDS) {
            self.is_confirmed = false;
        }
    }
}

/// How recent claims have ended. Each end makes the next one of its kind rarer.
#[derive(Debug, Default)]
struct History {
    /// Each doubles the time for which a needless claim is kept.
    needless: u32,
    /// All other ends. Each doubles the delay.
    releases: u32,
    /// Each halves the CPU time that the cluster may use when leaders gather.
    overloads: u32,
    delay_seconds_left: u32,
    quiet_seconds: u32,
}

/// The sums over all nodes.
#[derive(Clone, Copy, Debug)]
struct ClusterWork {
    commands: u64,
    transactions: u64,
    conflicts: u64,
    busy_percent: u64,
}

impl ClusterWork {
    fn of(nodes: &[NodeWork]) -> Self {
        let sum = |of: fn(HomeReport) -> u32| nodes.iter().map(|it| u64::from(of(it.work))).sum();
        Self {
            commands: sum(|it| it.commands),
            transactions: sum(|it| it.transactions),
            conflicts: sum(|it| it.conflicts),
            busy_percent: sum(|it| it.busy_percent.into()),
        }
    }

    fn has_conflicts(self) -> bool {
        self.conflicts >= CONFLICTS_MIN.max(self.transactions / FREQUENT_ONE_IN)
    }

    fn is_dominated_by_conflicts(self) -> bool {
        self.has_conflicts() && self.conflicts >= self.commands / FREQUENT_ONE_IN
    }

    fn transactions_needed(self) -> u64 {
        TRANSACTIONS_MIN.max(self.commands / FREQUENT_ONE_IN)
    }
}

impl Policy {
    /// Takes one second's work of the `nodes`, which are sorted by name.
    pub(super) fn decide(&mut self, nodes: &[NodeWork], home: Option<NodeId>) -> Decision {
        let all = ClusterWork::of(nodes);
        self.update_history(nodes, all, home);
        let wanted = self.wanted_home(nodes, all);
        self.relapse.update(all, self.would_conflict(all));
        let may_move = self.confirms_spare_cpu(nodes, all) && self.history.delay_seconds_left == 0;
        let current = nodes.iter().find(|it| Some(it.node) == home);
        match (current.and_then(|it| self.reason_to_spread(it, all)), wanted) {
            (Some(why), _) => Decision::Spread(why),
            (_, Some((node, why))) if may_move || home == Some(node) => Decision::Gather(node, why),
            _ => Decision::Stay,
        }
    }

    fn update_history(&mut self, nodes: &[NodeWork], all: ClusterWork, home: Option<NodeId>) {
        let history = &mut self.history;
        let may_overload = history.overloads > 0
            && home.is_none()
            && 2 * all.busy_percent >= OVERLOADED_PERCENT.into();
        history.quiet_seconds = if may_overload { 0 } else { history.quiet_seconds + 1 };
        history.delay_seconds_left = history.delay_seconds_left.saturating_sub(1);
        if history.quiet_seconds >= HISTORY_SECONDS {
            *history = History::default();
        }
        let before = std::mem::replace(&mut self.home, home);
        let Some(former) = before.filter(|_| before != home) else { return };
        // The nodes' windows differ, so the others may have less evidence than the home node had.
        let was_overloaded = std::mem::take(&mut self.is_overloaded).0 >= OVERLOAD_SECONDS / 2;
        let is_healthy = nodes.iter().any(|it| it.node == former && it.can_be_home);
        if is_healthy && home.is_none() && !was_overloaded {
            history.needless += 1;
        } else {
            history.delay_seconds_left = doubled(CLAIM_SECONDS, history.releases);
            history.releases += 1;
            history.overloads += u32::from(was_overloaded);
        }
        if was_overloaded {
            let seconds_left = doubled(CLAIM_SECONDS, history.overloads);
            self.relapse = Relapse { seconds_left, ..Relapse::default() };
        }
        (self.is_needless, history.quiet_seconds) = (Evidence::default(), 0);
    }

    /// Where leaders should be if CPU time and transfers were free.
    fn wanted_home(
        &mut self,
        nodes: &[NodeWork],
        all: ClusterWork,
    ) -> Option<(NodeId, HomeReason)> {
        let candidates = || nodes.iter().filter(|it| it.can_be_home);
        let most = candidates().map(NodeWork::unrouted_commands).max()?;
        // Among nearly equal nodes the name decides, so that all choose the same one.
        let best = candidates().find(|it| 4 * it.unrouted_commands() >= 3 * most)?.node;
        let has_most = most >= COMMANDS_MIN && 3 * most >= 2 * all.commands;
        if has_most && self.busiest.replace(best) != Some(best) {
            self.has_most_commands = Evidence::default();
        }
        let has_most = self.has_most_commands.confirms(has_most, CLAIM_SECONDS);
        let are_frequent = all.transactions >= all.transactions_needed();
        let has_transactions = self.has_transactions.confirms(are_frequent, CLAIM_SECONDS);
        let has_conflicts = self.has_conflicts.confirms(all.has_conflicts(), CLAIM_SECONDS);
        // Leaders may gather for another reason just before the conflicts are confirmed.
        if all.has_conflicts() && self.has_conflicts.0 > CLAIM_SECONDS / 2 {
            let rate = all.transactions.max(CONFLICTS_MIN);
            self.conflicting_rate = Some(self.conflicting_rate.map_or(rate, |it| it.min(rate)));
        } else if self.home.is_none() && self.has_conflicts.0 == 0 {
            self.conflicting_rate = None;
        }
        let reason = if has_most {
            return Some((best, HomeReason::Clients));
        } else if has_conflicts || has_transactions && self.would_conflict(all) {
            HomeReason::Conflicts
        } else {
            has_transactions.then_some(HomeReason::Transactions)?
        };
        Some((self.home.unwrap_or(best), reason))
    }

    fn would_conflict(&self, all: ClusterWork) -> bool {
        self.conflicting_rate.is_some_and(|rate| 2 * all.transactions >= rate)
    }

    fn confirms_spare_cpu(&mut self, nodes: &[NodeWork], all: ClusterWork) -> bool {
        let overloads = self.history.overloads.min(DOUBLINGS_MAX);
        let is_spare = nodes.iter().all(|it| it.work.busy_percent < SPARE_BELOW_PERCENT)
            && (overloads == 0 || all.busy_percent < (OVERLOADED_PERCENT >> overloads).into());
        // Gathering frees the CPU time that goes into repeated attempts and their messages.
        let is_wasted = all.is_dominated_by_conflicts();
        self.has_spare_cpu.confirms(is_spare || is_wasted, OVERLOAD_SECONDS)
    }

    fn reason_to_spread(&mut self, home: &NodeWork, all: ClusterWork) -> Option<&'static str> {
        let would_conflict = self.would_conflict(all);
        let conflicts_matter = all.transactions >= all.commands / RARE_ONE_IN
            || all.has_conflicts() && all.conflicts >= COMMANDS_MIN
            || self.relapse.is_confirmed;
        let is_overloaded =
            home.work.busy_percent >= OVERLOADED_PERCENT && !(would_conflict && conflicts_matter);
        // During the delay, leaders that spread might only gather elsewhere afterward.
        let is_needless = self.history.delay_seconds_left == 0
            && all.commands >= COMMANDS_MIN
            && 2 * home.unrouted_commands() < all.commands
            && 2 * all.transactions < all.transactions_needed()
            && !would_conflict;
        let needless_seconds = doubled(NEEDLESS_SECONDS, self.history.needless);
        if !home.can_be_home {
            Some("it is unhealthy or stopping")
        } else if self.is_overloaded.confirms(is_overloaded, OVERLOAD_SECONDS) {
            Some("it has no CPU time to spare")
        } else if self.is_needless.confirms(is_needless, needless_seconds) {
            Some("most commands no longer gain from that")
        } else {
            None
        }
    }
}

fn doubled(seconds: u32, times: u32) -> u32 {
    seconds << times.min(DOUBLINGS_MAX)
}
