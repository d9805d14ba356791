//! Learns the members' workers from their reports, and decides whether placement uses them.
//!
//! Uneven workers enlarge the shares of some nodes, which would fill up while others have room. A
//! node that foresees this reports a veto. One veto makes all nodes ignore workers, so they agree
//! although their memory figures differ.

use std::collections::BTreeMap;

use piccolo_gossip::{Member, WorkerName};
use piccolo_ring::placement::Candidate;
use piccolo_ring::workers::{Workers, enlarged_shares, usage_percent};
use piccolo_schema::ids::{NodeId, Slot};

use super::{NodeAction, NodeState, Outputs};

/// A veto ends when the estimate has fallen to this part of what it was at the start.
const VETO_END_PERCENT: u64 = 80;

const VETO_WARNING: &str = "replicas may share a worker, since a node lacks the memory to keep \
    them apart: run equally many nodes on each worker, or raise --max-memory";

#[derive(Debug, Default)]
pub(super) struct WorkerState {
    /// By member name, so that a member that is down or restarts keeps its worker.
    pub(super) by_member: BTreeMap<String, WorkerName>,
    /// During this node's veto, the [`Usage::estimated`] at which it ends.
    pub(super) veto_ends_at: Option<u64>,
    pub(super) is_vetoed: bool,
}

/// The highest memory use of the nodes with enlarged shares, in percent of limit minus headroom.
#[derive(Clone, Copy, Default)]
struct Usage {
    actual: u64,
    /// With the enlarged share, if slots are equally large. A veto does not change it.
    estimated: u64,
}

impl WorkerState {
    /// The estimate is too low unless the cluster `is_complete`.
    fn update_veto(&mut self, usage: Usage, is_complete: bool) {
        if usage.actual.max(usage.estimated) >= 100 {
            self.veto_ends_at.get_or_insert(usage.estimated.min(100) * VETO_END_PERCENT / 100);
        } else {
            self.veto_ends_at.take_if(|end| is_complete && usage.estimated <= *end);
        }
    }

    /// Returns the workers by which to place replicas on these candidates.
    pub(super) fn update(
        &mut self,
        state: &NodeState,
        log: &mut Outputs,
        candidates: &[Candidate],
        replicas: usize,
    ) -> Workers {
        let worker_of = |member: &Member| {
            let known = || self.by_member.get(&member.name).copied();
            let worker = state.report_of(member.id).map_or_else(known, |it| it.worker)?;
            Some((member.name.clone(), worker))
        };
        self.by_member = state.members().filter_map(worker_of).collect();
        let workers = self.shared_workers(candidates);
        let enlarged = if workers.is_empty() {
            Vec::new()
        } else {
            enlarged_shares(candidates, replicas, &workers)
        };
        if enlarged.is_empty() {
            self.veto_ends_at = None;
        } else {
            let is_complete = candidates.iter().all(|node| {
                state
                    .live_report(node.id)
                    .is_some_and(|it| it.ready && it.short == 0 && it.left == 0)
            });
            self.update_veto(usage(state, &enlarged, replicas, is_complete), is_complete);
        }
        let vetoes = self.veto_ends_at.is_some();
        let mut peers = state.members().filter(|it| it.id != state.me());
        let has_veto = |it: &Member| state.live_report(it.id).is_some_and(|it| it.vetoes_workers);
        let is_vetoed = !enlarged.is_empty() && (vetoes || peers.any(has_veto));
        if is_vetoed && !self.is_vetoed {
            log.push(NodeAction::Warn(VETO_WARNING.into()));
        }
        self.is_vetoed = is_vetoed;
        if is_vetoed { Workers::new() } else { workers }
    }

    /// The workers that run several candidates.
    fn shared_workers(&self, candidates: &[Candidate]) -> Workers {
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for candidate in candidates {
            if let Some(worker) = self.by_member.get(&candidate.name) {
                nodes.entry(worker.as_str()).or_default().push(candidate.id);
            }
        }
        let shared = nodes.into_iter().filter(|(_, ids)| ids.len() > 1);
        shared.flat_map(|(name, ids)| ids.into_iter().map(move |id| (id, name.into()))).collect()
    }
}

fn usage(
    state: &NodeState,
    enlarged: &[(NodeId, u64)],
    replicas: usize,
    is_complete: bool,
) -> Usage {
    let total = state.live_reports().map(|it| it.memory).fold(0, u64::saturating_add);
    let slot_bytes = total / (u64::from(Slot::COUNT) * replicas as u64);
    let mut usage = Usage::default();
    for &(node, slots) in enlarged {
        let Some(report) = state.report_of(node) else { continue };
        let percent = |bytes| usage_percent(bytes, report.memory_max);
        // While nodes join, a full node still has replicas that are not in its share.
        if is_complete || report.refused_slots > 0 {
            usage.actual = usage.actual.max(percent(report.memory));
        }
        usage.estimated = usage.estimated.max(percent(slot_bytes * slots));
    }
    usage
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_veto_ends_when_the_data_shrinks_and_not_when_it_moves() {
        let mut state = WorkerState::default();
        let steps = [(99, 60, true), (100, 60, true), (5, 60, true), (5, 40, false), (5, 40, true)];
        let vetoes = steps.map(|(actual, estimated, is_complete)| {
            state.update_veto(Usage { actual, estimated }, is_complete);
            state.veto_ends_at.is_some()
        });
        assert_eq!(vetoes, [false, true, true, true, false]);
    }
}
