//! What a [cache's list of active nodes](crate::cache) means for a shard's slots: which replicas it
//! discards, when it serves, and which slots it reports as lost.

use std::collections::BTreeMap;

use piccolo_ring::group::Group;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::shard_message::cache::{ActiveList, LostSlots};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use super::Replicas;
use super::activation::raise_era_to_wall_clock;
use super::observer::Observer;
use crate::cache::FIRST_LIST_NUMBER;
use crate::lease_grants::LEASE_GRANT;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::simulation::Path;

/// A shard's part in the search for lost slots.
#[derive(Debug, Default)]
pub(crate) struct LostSlotSearch {
    /// The slots that this shard recreates unless an answer to its current query objects.
    pub(crate) queried: SlotSet,
    /// When this shard stopped leading each slot.
    pub(super) led_until: BTreeMap<Slot, Moment>,
}

impl<O: Observer> Replicas<O> {
    /// Applies the node's latest list, and checks its lease. It must follow each new time.
    #[inline(never)]
    pub(crate) fn refresh_cache(&mut self, env: &mut ShardEnv) {
        if env.context.cache.as_ref().is_some_and(|it| it.shared.list_number() != it.list.number) {
            self.apply_latest_list(env);
        }
        let Context { cache: Some(cache), now, .. } = &mut env.context else { return };
        cache.has_lease = now.moment < cache.shared.lease_end();
        if self.feed.lacks_cache_lease == cache.has_lease {
            self.feed.lacks_cache_lease = !cache.has_lease;
            self.update_has_consumers();
            // Any recount also starts a census of the slots that serve.
            self.pending_checks.needs_recount.insert(self.slot_at(0));
        }
    }

    /// Answers with the slots that `sender` may recreate, as far as this shard is concerned.
    pub(crate) fn answer_lost_slots(
        &mut self,
        env: &mut ShardEnv,
        sender: NodeId,
        mut query: LostSlots,
    ) -> LostSlots {
        if list_in_force(&env.context).is_none_or(|list| list.number != query.list_number) {
            query.slots.clear();
        }
        query.slots.retain(|slot| {
            // Of two nodes that ask each other, at most one recreates the slot.
            self.lost_slot_search.queried.remove(*slot);
            let is_found = self.shard_of(*slot) != env.context.index
                || self.holds_live_replica(env, *slot, sender);
            Path::CacheSlotFound.count_if(is_found);
            !is_found
        });
        query
    }

    /// Whether this shard leads `slot`, could be elected, or has just handed it to a node that
    /// may have been asked earlier. Discards a follower that has missed its removal: it is behind
    /// the route, or needs the vote of `searcher`, which has no replica.
    pub(crate) fn holds_live_replica(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        searcher: NodeId,
    ) -> bool {
        let is_obsolete =
            |group: &Group| self.is_behind_route(group) || group.config().has_voter(searcher);
        if self.group(slot).is_some_and(|it| !it.is_leader() && it.has_vote() && is_obsolete(it)) {
            self.discard_replica(env, self.slot_index(slot));
        }
        let led_until = self.lost_slot_search.led_until.get(&slot);
        self.group(slot).is_some_and(Group::has_vote)
            || led_until.is_some_and(|at| env.context.now.moment.since(*at) < LEASE_GRANT)
    }

    #[cold]
    fn apply_latest_list(&mut self, env: &mut ShardEnv) {
        let Some(cache) = &mut env.context.cache else { return };
        let (shared, before) = (cache.shared.clone(), cache.list.clone());
        (cache.list, cache.former_leases_end) =
            shared.with_replica(|it| (it.list.clone(), it.former_leases_end));
        let list = cache.list.clone();
        self.lost_slot_search.queried.clear();
        if list.has_kept(env.context.me, &before) {
            let migrating: Vec<Slot> = self.replicated_groups().map(|(_, it)| it.slot()).collect();
            for slot in migrating {
                self.end_migration_with(env, slot, &|node| {
                    node.is_some() && !list.has_kept(node, &before)
                });
            }
        } else if list.nodes.get(&env.context.me) != Some(&FIRST_LIST_NUMBER) {
            self.discard_all_slots(env);
        }
        shared.with_replica(|it| it.applied_numbers[usize::from(env.context.index)] = list.number);
    }

    /// Other nodes may have recreated the slots, and acknowledged writes.
    fn discard_all_slots(&mut self, env: &mut ShardEnv) {
        for slot_index in 0..self.local_slots.len() {
            if self.local_slots[slot_index].group.is_some() {
                Path::CacheDiscard.count();
                self.discard_replica(env, slot_index);
            }
        }
        self.lost_slot_search.led_until.clear();
    }

    /// Ends a slot's migration from or to an excluded node. A leader of two voters has every write,
    /// since the other cannot be elected alone. Any other replica may lack writes.
    fn end_migration_with(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        is_excluded: &dyn Fn(NodeId) -> bool,
    ) {
        let is_affected = |group: &&Group| {
            is_excluded(group.leader()) || group.config().voters.iter().any(|it| is_excluded(*it))
        };
        let (slot_index, Some(group)) =
            (self.slot_index(slot), self.group(slot).filter(is_affected))
        else {
            return;
        };
        if !group.is_leader() || group.config().voters.len() > 2 {
            Path::CacheLostLeader.count();
            return self.discard_replica(env, slot_index);
        }
        Path::CacheLostVoter.count();
        let highest = (raise_era_to_wall_clock(group.era(), env.context.now.wall), group.term());
        let mut continues = false;
        self.with_group_then_run_effects(env, slot_index, |group, _, out| {
            continues = group.continue_without(is_excluded, out);
        });
        if !continues {
            self.recover_in_new_era(env, slot_index, highest);
        }
        self.pending_checks.slots_to_check_for_migration.insert(slot);
    }
}

/// The shard's list, if this node is on it and has no unexpired grant to an excluded node.
pub(crate) fn list_in_force(context: &Context) -> Option<&ActiveList> {
    let cache = context.cache.as_ref().filter(|it| it.former_leases_end <= context.now.moment)?;
    Some(&*cache.list).filter(|list| list.contains(context.me))
}
