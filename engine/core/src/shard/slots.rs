//! The slots of a shard: their entries, replicas, waiting requests and routes.
//!
//! Requests enter through [`Slots::run_fast_path`] or [`Slots::serve`], and replication messages
//! through [`Slots::receive_message`]. This module calls no higher part: it queues answers, and
//! [marks](Marks) the slots that maintenance has to check.

mod acknowledgement;
pub(crate) mod activation;
pub(crate) mod change_feed;
mod effects;
pub(crate) mod eviction;
pub(crate) mod fast_path;
mod history;
mod key_counts;
pub(crate) mod local_slot;
pub(crate) mod marks;
mod mutation;
pub(crate) mod partition;
mod prefetch;
mod replicas;
pub(crate) mod routes;
mod scratch;
mod second_voter;
mod serve;
pub(crate) mod successor;
mod turn_budget;
pub(crate) mod wal;
pub(crate) mod watched_keys;

use std::collections::BTreeMap;

use piccolo_command::script::Scripts;
use piccolo_ring::group::{Group, Safeguards};
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;
use piccolo_store::Tables;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use acknowledgement::PendingReplies;
use change_feed::ChangeFeed;
use eviction::Eviction;
use local_slot::LocalSlot;
use marks::Marks;
use partition::SlotPartition;
use routes::Routes;
use scratch::Scratch;
use turn_budget::TurnBudget;

/// Limit on the entries of dropped tables that one turn frees.
const LAZY_FREE_ENTRIES_MAX: usize = 2048;

/// The slots of one shard.
#[derive(Debug)]
pub(crate) struct Slots {
    pub(crate) partition: SlotPartition,
    /// Indexed by each slot's index in the partition.
    #[expect(clippy::struct_field_names, reason = "named after its type")]
    pub(crate) local_slots: Vec<LocalSlot>,
    pub(crate) routes: Routes,
    /// Newly learned routes of this shard's slots, for the node's own routing table.
    pub(crate) new_routes: Vec<Route>,
    pub(crate) feed: ChangeFeed,
    pub(crate) eviction: Eviction,
    pub(crate) marks: Marks,
    pub(crate) scripts: Box<Scripts>,
    pending_replies: PendingReplies,
    /// Slots that may have held requests to resume.
    to_resume: SlotSet,
    turn_budget: TurnBudget,
    /// The era and term of each replica that this node has dropped. A later replica of the slot
    /// must not go back below them.
    dropped_terms: BTreeMap<Slot, (Era, Term)>,
    /// Slots in which a dropped replica held entries. An empty replica of such a slot does not
    /// vote.
    once_held: SlotSet,
    /// The safeguards that apply to every replica in this shard.
    safeguards: Safeguards,
    /// Slots that refuse snapshots until the given time, because the last one could not be decoded.
    refuses_snapshots_until: BTreeMap<Slot, Moment>,
    /// Tables that wait for lazy free. Freeing a large table at once can take seconds.
    dropped_tables: Vec<Tables>,
    scratch: Scratch,
    /// Keys watched since the records of watched keys were last counted.
    watches_renewed: usize,
}

impl Slots {
    /// Creates the slots of a shard that holds no replicas and knows no leaders.
    pub(crate) fn new(context: &Context) -> Self {
        let partition = SlotPartition::new(context.index, context.shards);
        // Until the first count, the node must not assume that all routes are known.
        context.published().slots_unrouted.set(partition.len() as u64);
        let mut marks = Marks::default();
        marks.needs_recount.extend(partition.slots());
        let seed = context.me.0 as u64 ^ u64::from(context.index) << 48;
        Self {
            partition,
            local_slots: partition.slots().map(|_| LocalSlot::default()).collect(),
            routes: Routes::new(),
            new_routes: Vec::new(),
            feed: ChangeFeed::default(),
            eviction: Eviction::default(),
            marks,
            scripts: Box::new(Scripts::new(
                seed,
                context.started_wall,
                context.published().scripts.clone(),
            )),
            pending_replies: PendingReplies::default(),
            to_resume: SlotSet::default(),
            turn_budget: TurnBudget::default(),
            dropped_terms: BTreeMap::new(),
            once_held: SlotSet::default(),
            safeguards: Safeguards::default(),
            refuses_snapshots_until: BTreeMap::new(),
            dropped_tables: Vec::new(),
            scratch: Scratch::default(),
            watches_renewed: 0,
        }
    }

    /// The shard of this node that is responsible for a slot.
    #[inline]
    pub(crate) fn shard_of(&self, slot: Slot) -> u16 {
        self.partition.shard_of(slot)
    }

    /// The index in `local_slots` of one of this shard's slots.
    #[inline]
    pub(crate) fn slot_index(&self, slot: Slot) -> usize {
        self.partition.slot_index(slot)
    }

    /// The inverse of [`Self::slot_index`].
    pub(crate) fn slot_at(&self, slot_index: usize) -> Slot {
        self.partition.slot_at(slot_index)
    }

    /// The replica of a slot of this shard, if there is one.
    pub(crate) fn group(&self, slot: Slot) -> Option<&Group> {
        self.local_slots[self.slot_index(slot)].group.as_deref()
    }

    /// The replicas in this shard that are leaders.
    pub(crate) fn led_groups(&self) -> impl Iterator<Item = &Group> {
        self.local_slots
            .iter()
            .filter_map(|local_slot| local_slot.group.as_deref())
            .filter(|group| group.is_leader())
    }

    /// Whether dropped tables still wait to be freed.
    #[inline]
    pub(crate) fn has_dropped_tables(&self) -> bool {
        !self.dropped_tables.is_empty()
    }

    /// Frees the next entries of a dropped table (lazy free).
    #[inline]
    pub(crate) fn free_dropped_tables(&mut self) {
        if let Some(table) = self.dropped_tables.last_mut()
            && table.drop_step(LAZY_FREE_ENTRIES_MAX)
        {
            self.dropped_tables.pop();
        }
    }
}
