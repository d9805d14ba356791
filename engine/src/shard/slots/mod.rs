//! The slots of a shard: entries, replicas, what waits for them, and who leads which.
//!
//! Work comes in by [`Slots::run_plain`] or [`Slots::serve`], words of other replicas by
//! [`Slots::hear`]. Nobody above is called: answers go into lists, and what rounds over slots have
//! to know is [marked](Marks).

mod acknowledgement;
mod allowance;
mod balance;
pub(crate) mod change_feed;
mod changing;
pub(crate) mod durability;
mod effects;
pub(crate) mod eviction;
mod history;
mod key_counts;
mod logging;
pub(crate) mod marks;
mod owners;
pub(crate) mod plain;
mod prefetch;
mod renames;
mod replicas;
pub(crate) mod routes;
mod routing;
mod scratch;
pub(crate) mod seat;
mod second_copy;
mod serve;
pub(crate) mod share;
pub(crate) mod shelving;
mod shortage;
pub(crate) mod successor;
pub(crate) mod watch_limit;
mod watchers;

use std::collections::BTreeMap;

use piccolo_ring::group::{Group, Safeguards};
use piccolo_schema::ids::{Era, Slot, Term};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;

use crate::command::script::Scripts;
use crate::shard::context::Context;
use crate::slot_set::SlotSet;
use crate::store::Tables;
use acknowledgement::Gates;
use allowance::Allowance;
use change_feed::ChangeFeed;
use eviction::Eviction;
use marks::Marks;
use routes::Routes;
use scratch::Scratch;
use seat::Seat;
use share::Share;

/// Entries of dropped tables that a turn gives back at most.
const GRAVE_ENTRIES: usize = 2048;

/// The slots of one shard.
#[derive(Debug)]
pub(crate) struct Slots {
    pub(crate) share: Share,
    /// By the place of each slot in the share.
    pub(crate) seats: Vec<Seat>,
    pub(crate) routes: Routes,
    /// Routes of this shard's slots that have become known, for the node's own view.
    pub(crate) routes_out: Vec<Route>,
    pub(crate) feed: ChangeFeed,
    pub(crate) eviction: Eviction,
    pub(crate) marks: Marks,
    pub(crate) scripts: Box<Scripts>,
    gates: Gates,
    /// Slots in which work waits.
    busy: SlotSet,
    allowance: Allowance,
    /// Where replicas stood that this node had and was told to drop: what was forgotten with them
    /// must not be undone by a later replica.
    dropped: BTreeMap<Slot, (Era, Term)>,
    /// Slots of which a dropped replica held entries: an empty replica of these does not vote.
    once_held: SlotSet,
    /// What every replica here is told.
    safeguards: Safeguards,
    /// Slots of which no snapshot is taken until then, since the last one could not be read.
    resting: BTreeMap<Slot, Moment>,
    /// Tables that were dropped: giving one back at once may take seconds.
    graves: Vec<Tables>,
    scratch: Scratch,
    /// Keys watched since the records of watched keys were last counted.
    watches_renewed: usize,
}

impl Slots {
    /// Those of a shard that holds nothing, and knows of no leader.
    pub(crate) fn new(context: &Context) -> Self {
        let share = Share::new(context.index, context.shards);
        // Until the first count says otherwise: the node must not believe that all is known.
        context.published().slots_unrouted.set(share.len() as u64);
        let mut marks = Marks::default();
        marks.changed.extend(share.slots());
        let seed = context.me.0 as u64 ^ u64::from(context.index) << 48;
        Self {
            share,
            seats: share.slots().map(|_| Seat::default()).collect(),
            routes: Routes::new(),
            routes_out: Vec::new(),
            feed: ChangeFeed::default(),
            eviction: Eviction::default(),
            marks,
            scripts: Box::new(Scripts::new(
                seed,
                context.began_wall,
                context.published().scripts.clone(),
            )),
            gates: Gates::default(),
            busy: SlotSet::default(),
            allowance: Allowance::default(),
            dropped: BTreeMap::new(),
            once_held: SlotSet::default(),
            safeguards: Safeguards::default(),
            resting: BTreeMap::new(),
            graves: Vec::new(),
            scratch: Scratch::default(),
            watches_renewed: 0,
        }
    }

    /// The shard of this node that holds a slot, if this node holds it.
    #[inline]
    pub(crate) fn shard_of(&self, slot: Slot) -> u16 {
        self.share.shard_of(slot)
    }

    /// The place of a slot of this shard among its seats.
    #[inline]
    pub(crate) fn place(&self, slot: Slot) -> usize {
        self.share.place(slot)
    }

    /// The slot at a place.
    pub(crate) fn slot_at(&self, place: usize) -> Slot {
        self.share.slot_at(place)
    }

    /// The replica of a slot of this shard, if there is one.
    pub(crate) fn group(&self, slot: Slot) -> Option<&Group> {
        self.seats[self.place(slot)].group.as_deref()
    }

    /// The groups that this shard leads.
    pub(crate) fn led(&self) -> impl Iterator<Item = &Group> {
        self.seats.iter().filter_map(|seat| seat.group.as_deref()).filter(|group| group.is_leader())
    }

    /// Whether tables that were dropped are not given back yet.
    #[inline]
    pub(crate) fn has_graves(&self) -> bool {
        !self.graves.is_empty()
    }

    /// Gives back the next entries of such a table.
    #[inline]
    pub(crate) fn bury(&mut self) {
        if let Some(grave) = self.graves.last_mut()
            && grave.drop_step(GRAVE_ENTRIES)
        {
            self.graves.pop();
        }
    }
}
