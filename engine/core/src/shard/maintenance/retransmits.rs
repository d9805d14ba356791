//! Retransmits replication messages that may have been lost, in rounds over all unsettled slots.

use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

use super::elections::remove_silent_voters_from_quorum;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::replicas::substitutes::may_use_substitutes;

/// The time between two rounds of retransmissions.
pub(super) const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);

/// Limit on the slots that one turn visits: a few tenths of a millisecond. During membership
/// changes every slot of a shard may have something to retransmit.
const VISITS_PER_TURN_MAX: usize = Slot::COUNT as usize / 16;

/// A follower that is no owner reports to its leader in case it has missed its dismissal. If it may
/// stay for long, it does so at most once in this many rounds.
const ROUNDS_PER_IDLE_REPORT: usize = 16;

/// The progress of a shard's retransmission rounds.
#[derive(Debug, Default)]
pub(crate) struct Retransmits {
    /// When the last round ended. Timing from the end keeps a full interval between
    /// retransmissions.
    last_round_ended_at: Moment,
    /// The slot number at which the current round continues; `None` between rounds.
    next_slot_number: Option<usize>,
    /// Nodes whose links were congested when the round began, which get no retransmissions in it.
    /// This is determined once, or the round's own messages would hold back the same slots every
    /// time.
    congested_nodes: Vec<NodeId>,
    /// The number of completed rounds.
    rounds: usize,
}

impl Retransmits {
    /// The first round starts one interval after `now`.
    pub(crate) fn new(now: Moment) -> Self {
        Self { last_round_ended_at: now, ..Self::default() }
    }

    /// When the current round continues, or the next one starts.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        if self.next_slot_number.is_some() {
            now
        } else {
            self.last_round_ended_at + RETRANSMIT_INTERVAL
        }
    }

    /// Whether no round is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.next_slot_number.is_none()
    }

    /// Starts or continues a round. For each unsettled slot it drops silent voters, adopts a lost
    /// leader's term, calls `visit`, and retransmits. Idle slots leave the set.
    pub(super) fn continue_round(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        mut visit: impl FnMut(&mut Replicas, &ShardEnv, Slot),
    ) {
        if self.is_idle() {
            self.next_slot_number = Some(0);
            if !slots.pending_checks.slots_to_check_for_retransmit.is_empty() {
                self.congested_nodes = env.peers.congested_nodes();
            }
        }
        env.peers.liveness.congested = std::mem::take(&mut self.congested_nodes);
        for _ in 0..VISITS_PER_TURN_MAX {
            let next_slot_number = self.next_slot_number.and_then(|from| {
                slots.pending_checks.slots_to_check_for_retransmit.first_from(from)
            });
            self.next_slot_number = next_slot_number.map(|slot| slot.index() + 1);
            let Some(slot) = next_slot_number else {
                self.last_round_ended_at = env.context.now.moment;
                self.rounds += 1;
                break;
            };
            let slot_index = slots.slot_index(slot);
            if slots.is_replica_idle(env, slot_index) {
                slots.pending_checks.slots_to_check_for_retransmit.remove(slot);
            } else if self.is_idle_report_due(env, slot_index)
                || !may_stay_idle_for_long(slots, env, slot)
            {
                remove_silent_voters_from_quorum(slots, env, slot_index);
                slots.suspend_absent_voters(env, slot_index);
                slots.adopt_term_of_lost_leader(env, slot);
                slots.step_down_if_replaced(env, slot);
                visit(slots, env, slot);
                retransmit(slots, env, slot);
            }
        }
        self.congested_nodes = std::mem::take(&mut env.peers.liveness.congested);
    }

    /// Reports are rarer with more peers, since fewer of them share a frame.
    fn is_idle_report_due(&self, env: &ShardEnv, slot_index: usize) -> bool {
        (self.rounds + slot_index).is_multiple_of(ROUNDS_PER_IDLE_REPORT.max(env.peers.ids().len()))
    }
}

/// Whether a replica would be idle on an owner, and may stay here for long: an owner has no room,
/// or the slot waits behind the migrations of a large or busy cluster.
fn may_stay_idle_for_long(slots: &Replicas, env: &ShardEnv, slot: Slot) -> bool {
    let target = &env.context.target;
    let may_be_substitute = may_use_substitutes(&env.context) && target.settled && !target.leaving;
    (may_be_substitute || env.peers.are_many() || env.context.conditions.pace.rates().is_some())
        && slots
            .group(slot)
            .is_some_and(|it| it.is_quiet() && slots.follows_current_leader(env, it))
}

/// Retransmits the pending messages of a slot's replica, and reports its position to the routed
/// leader. Aborts a leader transfer if the target placement wants the leader here again.
fn retransmit(slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
    let slot_index = slots.slot_index(slot);
    let leader = slots.routes.get(slot).leader;
    let (target_leader, me) = (env.context.target.placement.primary(slot), env.context.me);
    slots.with_group_then_run_effects(env, slot_index, |group, grants, out| {
        group.tick(grants, out);
        // The target placement wants the leader here again, so cancel a pending leader transfer.
        if group.is_leader() && target_leader == Some(me) {
            group.abort_transfer(out);
        }
        if leader.is_some() {
            group.report_position_to(leader, grants, out);
        }
    });
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::testing::leader;

    /// During membership changes, thousands of slots would take milliseconds, five times a second.
    #[test]
    fn a_round_over_many_slots_takes_several_turns_at_once() {
        let mut shard = leader(Now::default());
        let many = Slot::COUNT / 32 * 5;
        shard
            .slots
            .pending_checks
            .slots_to_check_for_retransmit
            .extend((0..many).filter_map(Slot::new));
        let now = Now { moment: Moment(0) + RETRANSMIT_INTERVAL, ..Now::default() };
        shard.set_now(now);
        let mut left = Vec::new();
        while shard.maintenance.retransmits.deadline(now.moment) <= now.moment {
            shard.maintenance.retransmit(&mut shard.slots, &mut shard.env);
            left.push(shard.slots.pending_checks.slots_to_check_for_retransmit.len());
        }
        assert_eq!(left, [VISITS_PER_TURN_MAX * 3 / 2, VISITS_PER_TURN_MAX / 2, 0]);
        assert_eq!(
            shard.maintenance.retransmits.deadline(now.moment),
            now.moment + RETRANSMIT_INTERVAL
        );
    }
}
