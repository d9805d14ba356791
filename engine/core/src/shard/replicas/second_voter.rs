//! Makes writes wait for a second voter, because a write acknowledged by a single voter would be
//! lost with that node. A slot with a waiting write gets its replicas before all other slots.
//!
//! With three members, three replicas and majority acknowledgements there is no exception. In
//! smaller clusters only a newly created slot waits, and only while a second voter is reachable.

use piccolo_gossip::State;
use piccolo_ring::group::{Presence, Safeguards};
use piccolo_schema::ids::Slot;

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;
use crate::shard::context::settings::Acks;
use crate::shard::env::ShardEnv;

impl<O: Observer> Replicas<O> {
    /// Recomputes the safeguards after a membership or placement change, and applies them to all
    /// replicas.
    pub(crate) fn update_safeguards(&mut self, context: &Context) {
        let needs_two_voters = context.settings.acks == Acks::Majority
            && context.target.placement.replicas() >= 3
            && context.members.has_three;
        let safeguards = Safeguards { needs_two_voters, reserves_votes: needs_two_voters };
        if std::mem::replace(&mut self.replication_safeguards, safeguards) == safeguards {
            return;
        }
        for (slot_index, slot) in self.partition.slots().enumerate() {
            let Some(group) = &mut self.local_slots[slot_index].group else { continue };
            group.set_safeguards(safeguards);
            if group.is_leader() {
                self.pending_checks.slots_to_check_for_migration.insert(slot);
            }
            self.update_wait_for_second_voter(slot_index);
        }
    }

    /// Whether a single replica must never acknowledge a write.
    pub(crate) fn needs_two_voters(&self) -> bool {
        self.replication_safeguards.needs_two_voters
    }

    /// Makes writes wait in every slot, on a bootstrap node that knows no other member yet.
    pub(crate) fn await_second_voter_in_all_slots(&mut self, context: &Context) {
        (0..self.local_slots.len())
            .for_each(|slot_index| self.await_second_voter(context, slot_index));
    }

    /// Makes writes to the slot wait for a second voter; only with majority acknowledgements.
    fn await_second_voter(&mut self, context: &Context, slot_index: usize) {
        if context.settings.acks == Acks::Majority {
            self.local_slots[slot_index].transition_state().lacks_second_voter = true;
        }
    }

    /// Makes writes wait for a second voter in a slot that starts a new era with this node as its
    /// only voter, if there are peers and more than one replica is wanted.
    pub(super) fn on_new_era(&mut self, context: &Context, slot_index: usize) {
        if context.target.placement.replicas() > 1 && !context.members.peers.is_empty() {
            self.await_second_voter(context, slot_index);
        }
    }

    /// Whether writes to a slot wait for its second voter.
    pub(crate) fn lacks_second_voter(&self, slot: Slot) -> bool {
        self.local_slots[self.slot_index(slot)].lacks_second_voter()
    }

    /// Returns whether a write to a slot without its second voter must wait, and if so marks the
    /// slot for maintenance. Without the safeguard it waits only while the placement is unsettled
    /// or some node can become that voter; a node without peers ends the slot's wait.
    #[cold]
    pub(crate) fn request_second_voter(&mut self, env: &ShardEnv, slot_index: usize) -> bool {
        let slot = self.slot_at(slot_index);
        let waits = self.replication_safeguards.needs_two_voters
            || !env.context.target.settled
            || self.may_get_second_voter(env, slot);
        if waits {
            self.pending_checks.awaiting_second_voter.insert(slot);
        } else if env.context.members.peers.is_empty() {
            self.local_slots[slot_index].stop_awaiting_second_voter();
        }
        waits
    }

    /// Whether a live target owner of the slot, or a joining node, is available as a voter. A
    /// joining node is not on the ring yet, but will be as soon as all slots have leaders. This
    /// checks gossip as well as the links: a node that froze before its first heartbeat never
    /// counts as silent.
    pub(crate) fn may_get_second_voter(&self, env: &ShardEnv, slot: Slot) -> bool {
        let owners = self.target_replica_nodes(env, slot);
        env.context.members.nodes.iter().any(|node| {
            let is_owner = node.state == State::Alive && owners.contains(&node.id);
            (is_owner || node.state == State::Joining)
                && env.node_availability(node.id) == Presence::Here
        })
    }

    /// Updates whether writes wait for a second voter, after the replica's role or config has
    /// changed.
    pub(super) fn update_wait_for_second_voter(&mut self, slot_index: usize) {
        let local_slot = &mut self.local_slots[slot_index];
        let is_only_voter = (local_slot.group.as_ref())
            .is_some_and(|group| group.is_leader() && group.config().voters.len() == 1);
        if !is_only_voter {
            local_slot.stop_awaiting_second_voter();
        } else if local_slot.group.as_ref().is_some_and(|group| !group.takes_writes()) {
            local_slot.transition_state().lacks_second_voter = true;
        }
    }
}
