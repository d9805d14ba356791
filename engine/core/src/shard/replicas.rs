//! The slots of a shard: their entries, replicas, waiting requests and routes.
//!
//! Requests enter through [`Slots::run_fast_path`] or [`Slots::serve`], and replication messages
//! through [`Slots::receive_message`]. This module calls no higher part: it queues answers, and
//! [marks](PendingChecks) the slots that maintenance has to check.

mod acknowledgement;
pub(crate) mod activation;
pub(crate) mod change_feed;
mod damage;
pub(crate) mod diffs;
mod disk_quorum;
pub(crate) mod durable_voter;
mod effects;
pub(crate) mod eviction;
pub(crate) mod fast_path;
mod groups;
mod held_requests;
mod history;
mod late_voters;
mod lazy_free;
pub(crate) mod local_slot;
mod mutation;
pub(crate) mod partition;
pub(crate) mod pending_checks;
mod prefetch;
mod replica_fsyncs;
pub(crate) mod routes;
pub(crate) mod scratch;
mod second_voter;
mod serve;
pub(crate) mod successor;
pub(crate) mod wal;

use std::collections::{BTreeMap, VecDeque};

use piccolo_command::script::ScriptingState;
use piccolo_ring::group::{Group, Safeguards};
use piccolo_schema::ids::Slot;
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::features::backup::leader::Backups;
use crate::shard::features::messaging::leader::ClientsRequest;
use crate::shard::features::pubsub::leader::Publications;
use crate::shard::features::scripts::leader::LibraryLeases;
use crate::shard::features::transactions::leader::Participants;
use acknowledgement::PendingReplies;
use change_feed::ChangeFeed;
use diffs::{DiffApplications, IncomingDiffs};
use eviction::Eviction;
use groups::DroppedReplicas;
use held_requests::HeldRequests;
use late_voters::LateVoters;
use lazy_free::LazyFree;
use local_slot::LocalSlot;
use partition::SlotPartition;
use pending_checks::PendingChecks;
use routes::Routes;
use scratch::Scratch;

/// The slots of one shard.
#[derive(Debug)]
pub(crate) struct Slots {
    /// Which shard of the node owns each slot, and the slot's index in that shard.
    pub(crate) partition: SlotPartition,
    /// The entries and replica of each slot of this shard, by the slot's index in the partition.
    #[expect(clippy::struct_field_names, reason = "named after its type")]
    pub(crate) local_slots: Vec<LocalSlot>,
    /// The known leader of every slot of the cluster, not only of this shard's.
    pub(crate) routes: Routes,
    /// The slots whose replica here [is alone](Group::is_alone), to be read without a cache miss.
    pub(crate) unreplicated: SlotSet,
    /// Newly learned routes of this shard's slots, for the node's own routing table.
    pub(crate) new_routes: Vec<Route>,
    /// Passes each change to the WAL, to watchers and to other consumers.
    pub(crate) feed: ChangeFeed,
    pub(crate) eviction: Eviction,
    /// The slots and replica events that maintenance has yet to look at.
    pub(crate) pending_checks: PendingChecks,
    /// The Lua VM and the script cache, and the sources of TIME and LASTSAVE.
    pub(crate) scripts: Box<ScriptingState>,
    /// The Pub/Sub messages of scripts, transactions and keyspace events, until they are delivered.
    pub(crate) publications: Publications,
    /// Requests from other shards that concern this shard's clients, for the `clients` part to
    /// handle.
    pub(crate) clients_requests: VecDeque<ClientsRequest>,
    /// The direct requests about users, which the clients layer answers.
    pub(crate) user_requests: Vec<ClientsRequest>,
    pub(crate) library_leases: Box<LibraryLeases>,
    /// The replies that are held back until their change is committed, and durable if required.
    pub(crate) pending_replies: PendingReplies,
    pub(crate) late_voters: LateVoters,
    /// Which slots resume their waiting requests next. The requests are queued in the slots.
    pub(crate) held_requests: HeldRequests,
    /// This shard's state as a participant in transactions across slots.
    pub(crate) participants: Participants,
    pub(crate) backups: Backups,
    /// The era and term of the replicas that this shard has dropped.
    dropped_replicas: DroppedReplicas,
    /// The safeguards that apply to every replica in this shard.
    replication_safeguards: Safeguards,
    /// Slots that refuse snapshots until the given time, because the last one could not be decoded.
    refuses_snapshots_until: BTreeMap<Slot, Moment>,
    /// The diffs that are being received.
    diffs: IncomingDiffs,
    /// The complete diffs that are being applied.
    pub(crate) diff_applications: DiffApplications,
    /// The slots whose replica here is [damaged](damage).
    pub(crate) damaged: SlotSet,
    /// The slots that differed from their leader after a diff, until the scrub has queried them.
    pub(crate) awaiting_scrub: SlotSet,
    /// The slots that the scrub is to compare soon, when they are led here.
    pub(crate) unverified: SlotSet,
    /// Dropped tables, which are freed a little in each turn.
    pub(crate) lazy_free: LazyFree,
    /// Buffers that are reused between calls, to avoid allocations.
    pub(crate) scratch: Scratch,
    /// Keys watched since the records of watched keys were last counted.
    pub(crate) keys_watched_since_last_count: usize,
}

impl Slots {
    /// Creates the slots of a shard that holds no replicas and knows no leaders.
    pub(crate) fn new(context: &Context) -> Self {
        let partition = SlotPartition::new(context.index, context.shards);
        // Until the first count, the node must not assume that all routes are known.
        context.own_shared_counters().slots_unrouted.set(partition.len() as u64);
        let mut pending_checks = PendingChecks::default();
        pending_checks.needs_recount.extend(partition.slots());
        let seed = context.me.0 as u64 ^ u64::from(context.index) << 48;
        Self {
            partition,
            local_slots: partition.slots().map(|_| LocalSlot::default()).collect(),
            routes: Routes::new(),
            unreplicated: SlotSet::default(),
            new_routes: Vec::new(),
            feed: ChangeFeed::default(),
            eviction: Eviction::default(),
            pending_checks,
            scripts: Box::new(ScriptingState::new(
                seed,
                context.started_at_wall,
                context.own_shared_counters().scripts.clone(),
                context.users.shared.audit.clone(),
            )),
            publications: Publications::default(),
            user_requests: Vec::new(),
            library_leases: Box::default(),
            clients_requests: VecDeque::new(),
            pending_replies: PendingReplies::default(),
            late_voters: LateVoters::default(),
            held_requests: HeldRequests::default(),
            participants: Participants::default(),
            backups: Backups::default(),
            dropped_replicas: DroppedReplicas::default(),
            replication_safeguards: Safeguards::default(),
            refuses_snapshots_until: BTreeMap::new(),
            diffs: IncomingDiffs::default(),
            diff_applications: DiffApplications::default(),
            damaged: SlotSet::default(),
            awaiting_scrub: SlotSet::default(),
            unverified: SlotSet::default(),
            lazy_free: LazyFree::default(),
            scratch: Scratch::default(),
            keys_watched_since_last_count: 0,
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
        !self.lazy_free.tables.is_empty()
    }
}
