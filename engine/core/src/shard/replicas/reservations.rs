//! The receiver's side of admission: decides whether this node has room for a replica, and reserves
//! that memory until the replica's snapshot is installed.
//!
//! Only the receiver can decide: many leaders send at once, and its reports reach them late.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use piccolo_admin_api::shortage::PLACEMENT_PERCENT_MAX;
use piccolo_schema::admission::{Purpose, RoomAnswer, RoomRequest};
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;
use piccolo_store::{Policy, Tables};

use super::Replicas;
use super::observer::Observer;
use crate::interface::shared::SharedState;
use crate::shard::context::Context;

/// The percentage of its limit up to which a node accepts a second voter, without which clients
/// could not even delete the slot's keys.
const SECOND_VOTER_PERCENT_MAX: u64 = 98;

/// The same for a returning replica. A full node is somewhat above its limit, since leaders learn
/// late that it is full.
const RETURN_PERCENT_MAX: u64 = 110;

/// How long a reservation waits for its snapshot. Leaders use a grant for a much shorter time.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long other replicas are deferred after a returning one, and after a node's first request.
/// If they came first, the returning ones would no longer fit.
const RETURN_PRIORITY_TIME: Duration = Duration::from_secs(1);

/// How long returning replicas get no extra room after another replica was admitted. Together they
/// could fill the node beyond what it held before.
const RETURN_LIMIT_TIME: Duration = Duration::from_mins(1);

/// How long a measurement of the keys without a TTL is used.
const TTL_MEASUREMENT_VALIDITY: Duration = Duration::from_millis(100);

/// The replicas that a shard has admitted or refused.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    by_slot: BTreeMap<Slot, Reservation>,
    /// The size of each slot whose latest request was refused.
    refused_bytes_by_slot: BTreeMap<Slot, u64>,
    /// The percentage of cached bytes without a TTL, and until when it is valid.
    percent_without_ttl: (u64, Moment),
}

#[derive(Debug)]
struct Reservation {
    bytes: u64,
    expires_at: Moment,
    /// The id of the snapshot that was last opened for it.
    snapshot: Option<u64>,
}

impl Reservations {
    /// Whether the latest request for a slot was refused.
    pub(crate) fn has_refused(&self, slot: Slot) -> bool {
        self.refused_bytes_by_slot.contains_key(&slot)
    }

    /// Frees a slot's reservation, if any. Its installed entries are published first, so that
    /// siblings count them at all times.
    pub(super) fn release(&mut self, context: &Context, slot: Slot) {
        if let Some(Reservation { bytes, .. }) = self.by_slot.remove(&slot) {
            context.measure_memory();
            context.own_state().memory.reserved_bytes.fetch_sub(bytes, SeqCst);
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Decides on a leader's request, and reserves the memory if it is granted.
    pub(crate) fn answer_room_request(
        &mut self,
        context: &Context,
        slot: Slot,
        request: RoomRequest,
    ) -> RoomAnswer {
        let (policy, now) = (context.memory.policy, context.now.moment);
        if let Some(reservation) = self.reservations.by_slot.get_mut(&slot) {
            // The leader may already have acted on the first grant.
            reservation.expires_at = now + RESERVATION_TIMEOUT;
            return RoomAnswer::Granted(0);
        }
        let held = self.base(slot).map_or(0, |(_, tables)| unevictable_bytes(tables, policy));
        let size = if policy.evicts() { request.unevictable_bytes } else { request.bytes };
        let purpose = if held > 0 { Purpose::Return } else { request.purpose };
        let answer = match size.saturating_sub(held) {
            _ if context.memory.node_bytes_max == 0 => RoomAnswer::Granted(u64::MAX),
            0 => RoomAnswer::Granted(0),
            // The replicas that a stopping node gives up will return, so their room is not free.
            _ if context.target.leaving => RoomAnswer::Deferred,
            _ if purpose == Purpose::Placement && awaits_returns(context) => RoomAnswer::Deferred,
            bytes => self.reserve(context, slot, bytes, purpose),
        };
        if answer == RoomAnswer::Refused {
            self.reservations.refused_bytes_by_slot.insert(slot, size);
            self.pending_checks.needs_recount.insert(slot);
        }
        answer
    }

    /// Reserves first and checks afterward, because siblings may be reserving too.
    fn reserve(
        &mut self,
        context: &Context,
        slot: Slot,
        bytes: u64,
        purpose: Purpose,
    ) -> RoomAnswer {
        let (own, now) = (&context.own_state().memory, context.now.moment);
        let bytes_max = bytes_max(context, purpose);
        if bytes > bytes_max {
            return RoomAnswer::Refused;
        }
        own.reserved_bytes.fetch_add(bytes, SeqCst);
        let reserved: u64 =
            context.shard_states().map(|it| it.memory.reserved_bytes.load(SeqCst)).sum();
        let Some(free_bytes) = bytes_max.checked_sub(reserved + self.used_bytes(context)) else {
            own.reserved_bytes.fetch_sub(bytes, SeqCst);
            return RoomAnswer::Refused;
        };
        if purpose == Purpose::Return {
            own.defers_until_micros.set((now + RETURN_PRIORITY_TIME).0);
        } else {
            own.limits_returns_until_micros.set((now + RETURN_LIMIT_TIME).0);
        }
        let expires_at = now + RESERVATION_TIMEOUT;
        self.reservations.by_slot.insert(slot, Reservation { bytes, expires_at, snapshot: None });
        RoomAnswer::Granted(free_bytes)
    }

    /// The bytes in this node that eviction cannot free.
    fn used_bytes(&mut self, context: &Context) -> u64 {
        let (policy, all) = (context.memory.policy, context.measure_memory() as u64);
        if !policy.evicts() {
            self.publish_inactive_bytes(context);
            let inactive = context.shard_states().map(|it| it.memory.inactive_bytes.get());
            return all + inactive.sum::<u64>();
        }
        let never_evicted = context.unevictable_node_bytes() as u64;
        let percent = if policy.is_volatile() { self.percent_without_ttl(context) } else { 0 };
        never_evicted + all.saturating_sub(never_evicted) * percent / 100
    }

    /// The percentage of this shard's cached bytes that have no TTL. Keys are spread by hash, so it
    /// holds for the whole node.
    fn percent_without_ttl(&mut self, context: &Context) -> u64 {
        let (percent, valid_until) = &mut self.reservations.percent_without_ttl;
        if *valid_until <= context.now.moment {
            let never_evicted = context.own_state().memory.databases.unevictable_bytes() as u64;
            let tables = self.local_slots.iter().map(|it| &it.table);
            let kept: u64 = tables.map(|it| unevictable_bytes(it, context.memory.policy)).sum();
            let all = context.counters.entry_and_byte_totals.bytes() as u64;
            *percent = (kept.saturating_sub(never_evicted) * 100)
                .checked_div(all.saturating_sub(never_evicted))
                .unwrap_or(100);
            *valid_until = context.now.moment + TTL_MEASUREMENT_VALIDITY;
        }
        *percent
    }

    /// If the replica has accepted this snapshot, keeps the reservation for as long as it arrives.
    pub(super) fn use_reservation(&mut self, slot: Slot, snapshot: u64) {
        if !self.group(slot).is_some_and(|group| group.is_staging(snapshot)) {
            return;
        }
        if let Some(reservation) = self.reservations.by_slot.get_mut(&slot) {
            reservation.snapshot = Some(snapshot);
        }
        if self.reservations.refused_bytes_by_slot.remove(&slot).is_some() {
            self.pending_checks.needs_recount.insert(slot);
        }
    }

    /// Releases the reservations whose snapshots have not come, and publishes the size of the
    /// `refused` slots.
    pub(crate) fn tick_reservations(&mut self, context: &mut Context, refused: &SlotSet) {
        let is_expired = |(slot, it): &(&Slot, &Reservation)| {
            let staging = self.group(**slot).zip(it.snapshot);
            it.expires_at <= context.now.moment
                && !staging.is_some_and(|(group, snapshot)| group.is_staging(snapshot))
        };
        let expired = self.reservations.by_slot.iter().filter(is_expired).map(|(slot, _)| *slot);
        for slot in expired.collect::<Vec<_>>() {
            self.reservations.release(context, slot);
        }
        self.publish_inactive_bytes(context);
        let own = &mut context.report;
        if own.refused_slots != refused.len() as u64 {
            let sizes = refused.iter().map(|it| self.reservations.refused_bytes_by_slot.get(&it));
            own.refused_bytes = sizes.flatten().copied().fold(0, u64::saturating_add);
            own.refused_slots = refused.len() as u64;
        }
    }

    fn publish_inactive_bytes(&self, context: &Context) {
        let bytes = self.feed.disk.as_ref().map_or(0, |disk| disk.inactive_replicas.bytes());
        context.own_state().memory.inactive_bytes.set(bytes as u64);
    }
}

/// The bytes of a slot that `policy` cannot evict. Keys with and without a TTL are taken to have
/// the same mean size.
pub(super) fn unevictable_bytes(tables: &Tables, policy: Policy) -> u64 {
    let sizes = tables.iter().map(|(database, table)| {
        if !policy.evicts() || !database.is_cache() {
            table.bytes()
        } else if policy.is_volatile() {
            table.bytes() / table.len().max(1) * (table.len() - table.entries_with_ttl())
        } else {
            0
        }
    });
    sizes.sum::<usize>() as u64
}

/// Whether replicas may still be returning to this node. The first call starts the wait.
fn awaits_returns(context: &Context) -> bool {
    let now = context.now.moment;
    let until = context.shard_states().map(|it| it.memory.defers_until_micros.get()).max();
    if until == Some(0) {
        let own = &context.own_state().memory;
        own.defers_until_micros.set((now + RETURN_PRIORITY_TIME).0);
    }
    until == Some(0) || until > Some(now.0)
}

/// The memory use up to which this node admits a replica for `purpose`.
fn bytes_max(context: &Context, purpose: Purpose) -> u64 {
    let limits_returns =
        |it: &SharedState| it.memory.limits_returns_until_micros.get() > context.now.moment.0;
    let percent = match purpose {
        Purpose::Return if !context.shard_states().any(limits_returns) => RETURN_PERCENT_MAX,
        Purpose::SecondVoter => SECOND_VOTER_PERCENT_MAX,
        _ => PLACEMENT_PERCENT_MAX,
    };
    (context.memory.node_bytes_max as u64).saturating_mul(percent) / 100
}
