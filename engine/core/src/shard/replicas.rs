//! A shard's replicas of slots: their entries, consensus groups, waiting requests and routes.
//!
//! | to | call |
//! |---|---|
//! | check that this node leads a slot | [`Replicas::may_serve`] |
//! | check that a follower may read | [`Replicas::has_read_permit`] |
//! | execute a command at once | [`Replicas::run_fast_path`] |
//! | change a slot's entries | [`Replicas::mutate_and_replicate`] |
//! | reply once a change is committed | [`Replicas::reply_when_committed`] |
//! | pass in a message of another replica | [`Replicas::receive_message`] |
//!
//! This module names no feature. It reports to an [`Observer`], asks a slot's [locks] whether a
//! request may run, and [marks](PendingChecks) the slots that maintenance has to check.

mod acknowledgement;
pub(crate) mod activation;
pub(crate) mod admission;
pub(crate) mod cache;
pub(crate) mod change_feed;
mod damage;
pub(crate) mod diffs;
mod disk_quorum;
pub(crate) mod durable_voter;
mod effects;
pub(crate) mod eviction;
pub(crate) mod fast_path;
pub(crate) mod first_replica;
mod groups;
mod held_requests;
mod large_changes;
mod late_voters;
mod late_writes;
mod lazy_free;
pub(crate) mod local_slot;
pub(crate) mod locks;
mod mutation;
pub(crate) mod next_leader;
pub(crate) mod observer;
pub(crate) mod partition;
pub(crate) mod pending_checks;
mod prefetch;
pub(crate) mod read_only;
mod read_permits;
mod readable_slots;
mod replica_fsyncs;
mod reservations;
pub(crate) mod routes;
pub(crate) mod scratch;
mod second_voter;
pub(crate) mod substitutes;
pub(crate) mod successor;
pub(crate) mod system_keys;
pub(crate) mod wal;
mod watch_records;

use std::collections::BTreeMap;

use piccolo_ring::group::{Group, Safeguards};
use piccolo_schema::ids::Slot;
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use acknowledgement::PendingReplies;
use admission::Admissions;
use cache::LostSlotSearch;
use change_feed::ChangeFeed;
use diffs::{DiffApplications, IncomingDiffs};
use eviction::Eviction;
use groups::DroppedReplicas;
use held_requests::HeldRequests;
use large_changes::LargeChanges;
use late_voters::LateVoters;
use late_writes::CanceledWrites;
use lazy_free::LazyFree;
use local_slot::LocalSlot;
use observer::Observer;
use partition::SlotPartition;
use pending_checks::PendingChecks;
use read_permits::ReadPermits;
use readable_slots::SweepCache;
use reservations::Reservations;
use routes::Routes;
use scratch::Scratch;

/// One shard's replicas of slots.
#[derive(Debug, Default)]
pub(crate) struct Replicas<O> {
    /// Which shard of the node owns each slot, and the slot's index in that shard.
    pub(crate) partition: SlotPartition,
    /// The entries and replica of each slot of this shard, by the slot's index in the partition.
    pub(crate) local_slots: Vec<LocalSlot>,
    /// The known leader of every slot of the cluster, not only of this shard's.
    pub(crate) routes: Routes,
    /// The slots whose replica here [is alone](Group::is_alone), to be read without a cache miss.
    pub(crate) unreplicated: SlotSet,
    /// Newly learned routes of this shard's slots, for the node's own routing table.
    pub(crate) new_routes: Vec<Route>,
    /// Passes each change to the WAL and to other consumers.
    pub(crate) feed: ChangeFeed,
    pub(crate) eviction: Eviction,
    /// The slots and replica events that maintenance has yet to look at.
    pub(crate) pending_checks: PendingChecks,
    /// The state of the features that observe the replicas.
    pub(crate) observers: O,
    /// The slots that may have [locks].
    pub(crate) locked_slots: SlotSet,
    /// The led slots that may have a [read-only marker](read_only).
    pub(crate) marked_slots: SlotSet,
    /// The replies that are held back until their change is committed, and durable if required.
    pending_replies: PendingReplies,
    pub(crate) late_voters: LateVoters,
    pub(crate) read_permits: ReadPermits,
    pub(crate) canceled_writes: CanceledWrites,
    /// Which slots resume their waiting requests next. The requests are queued in the slots.
    pub(crate) held_requests: HeldRequests,
    /// The era and term of the replicas that this shard has dropped.
    #[expect(clippy::struct_field_names, reason = "named after its type")]
    dropped_replicas: DroppedReplicas,
    /// The safeguards that apply to every replica in this shard.
    replication_safeguards: Safeguards,
    /// Slots that refuse snapshots until the given time, because the last one could not be decoded.
    refuses_snapshots_until: BTreeMap<Slot, Moment>,
    /// The requests for room on the nodes that are to get replicas of slots led here.
    pub(crate) admissions: Admissions,
    /// The room that is reserved here for incoming replicas.
    pub(crate) reservations: Reservations,
    /// The diffs that are being received.
    diffs: IncomingDiffs,
    /// The complete diffs that are being applied.
    pub(crate) diff_applications: DiffApplications,
    /// The appends that wait while a large change is staged.
    pub(crate) large_changes: LargeChanges,
    /// The slots whose replica here is [damaged](damage).
    pub(crate) damaged: SlotSet,
    /// Until when each former leader that should not win again requests no votes.
    withholds_campaign_until: BTreeMap<Slot, Moment>,
    /// The slots that differed from their leader after a diff, until the scrub has queried them.
    pub(crate) awaiting_scrub: SlotSet,
    /// The slots that the scrub is to compare soon, when they are led here.
    pub(crate) unverified: SlotSet,
    pub(crate) lost_slot_search: LostSlotSearch,
    sweep_cache: Option<Box<SweepCache>>,
    /// Dropped tables, which are freed a little in each turn.
    pub(crate) lazy_free: LazyFree,
    /// Buffers that are reused between calls, to avoid allocations.
    pub(crate) scratch: Scratch,
}

impl<O: Observer> Replicas<O> {
    /// Creates the state of a shard that holds no replicas and knows no leaders.
    pub(crate) fn new(context: &Context) -> Self {
        let partition = SlotPartition::new(context.index, context.shards);
        let local_slots = partition.slots().map(|_| LocalSlot::default()).collect();
        let mut pending_checks = PendingChecks::default();
        pending_checks.needs_recount.extend(partition.slots());
        Self { partition, local_slots, pending_checks, ..Self::default() }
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

    /// Whether this node leads the slot at `slot_index`, and no other node can currently lead it.
    /// Reads then see every acknowledged write.
    #[inline]
    pub(crate) fn may_serve(&mut self, context: &Context, slot_index: usize) -> bool {
        self.local_slots[slot_index].may_serve(context.now.moment, &context.members)
            && !self.feed.lacks_cache_lease
    }

    /// The replicas that are not [alone](Group::is_alone), with their indices.
    pub(crate) fn replicated_groups(&self) -> impl Iterator<Item = (usize, &Group)> {
        let slots = self.partition.slots().zip(&self.local_slots).enumerate();
        let replicated = slots.filter(|(_, (slot, _))| !self.unreplicated.contains(*slot));
        replicated.filter_map(|(index, (_, it))| Some((index, it.group.as_deref()?)))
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
        !self.lazy_free.tables.is_empty()
    }
}
