//! Connects the replicas to the features that observe them.

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;
use piccolo_store::Tables;

use super::backup::leader::capture::Capture;
use super::blocking::leader::holds::leave_fast_path_if_awaited;
use super::messaging::leader::StandingRequests;
use super::messaging::leader::delayed_notices::release_notices;
use super::pubsub::leader::markers::inherit_markers;
use super::pubsub::leader::{Publications, publish_events};
use super::transactions::leader::stored::load_locks;
use super::watchers::WatcherHistory;
use super::watchers::polls::release_to_watchers;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::replicas::change_feed::SlotChange;
use crate::shard::replicas::local_slot::LocalSlot;
use crate::shard::replicas::locks::SlotLocks;
use crate::shard::replicas::observer::{Observer, Transfer};

/// A shard's replicas, observed by its features.
pub(crate) type Replicas = crate::shard::replicas::Replicas<Observers>;

/// The state of the features that observe a shard's replicas.
#[derive(Debug, Default)]
pub(crate) struct Observers {
    /// The recent changes that watchers poll for.
    pub(crate) history: Option<Box<WatcherHistory>>,
    /// The requests of blocked and tracking clients that wait for keys to change.
    pub(crate) standing: Option<Box<StandingRequests>>,
    /// The backups that are running.
    pub(super) captures: Vec<Capture>,
    /// The Pub/Sub messages of scripts, transactions and keyspace events, until they are delivered.
    pub(crate) publications: Publications,
}

impl Observers {
    /// Whether a change of this slot may answer a standing request.
    #[inline]
    pub(crate) fn has_standing_requests_for(&self, slot: Slot) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.concerns(slot))
    }
}

impl Observer for Observers {
    fn wants_changes(&self) -> bool {
        self.history.is_some() || self.standing.is_some() || !self.captures.is_empty()
    }

    #[inline]
    fn before_follower_change(&mut self, slot: Slot, tables: &Tables) {
        if let Some(history) = &mut self.history {
            history.fill_values(slot, tables);
        }
    }

    #[expect(clippy::inline_always, reason = "a call would cost every logged write")]
    #[inline(always)]
    fn on_change(&mut self, change: &SlotChange<'_>, local_slot: &LocalSlot) {
        if let Some(history) = &mut self.history {
            history.record_change(change, local_slot);
        }
        if let Some(standing) = &mut self.standing
            && let Some(group) = local_slot.group.as_ref().filter(|group| group.is_leader())
        {
            if group.has_issued_permits() {
                standing.delay_notices(change.slot);
            }
            standing.on_change(change);
        }
        for capture in &mut self.captures {
            capture.on_change(change, &local_slot.table);
        }
    }

    fn on_followed_system_change(&mut self, change: &SlotChange<'_>, now: Moment) {
        self.publications.markers.on_followed_change(change, now);
    }

    #[inline]
    fn on_commit(replicas: &mut Replicas, slot_index: usize) {
        if replicas.observers.history.is_some() {
            release_to_watchers(replicas, slot_index);
        }
        if replicas.observers.standing.is_some() {
            leave_fast_path_if_awaited(replicas, slot_index);
            if replicas.read_permits.are_in_use() {
                release_notices(replicas, replicas.slot_at(slot_index));
            }
        }
    }

    fn on_key_events(replicas: &mut Replicas, env: &mut ShardEnv, slot: Slot, at: Option<Version>) {
        publish_events(replicas, env, slot, at);
    }

    fn without_writer(replicas: &mut Replicas, change: impl FnOnce(&mut Replicas)) {
        let writer = replicas.observers.standing.as_mut().and_then(|it| it.writer.take());
        change(replicas);
        replicas.observers.standing.iter_mut().for_each(|it| it.writer = writer);
    }

    fn on_elected(replicas: &mut Replicas, context: &mut Context, slot_index: usize) {
        inherit_markers(replicas, context, slot_index);
    }

    fn on_leadership_change(&mut self, slot: Slot) {
        if let Some(standing) = &mut self.standing {
            standing.drop_slot(slot);
        }
    }

    fn stored_locks(tables: &Tables, context: &Context) -> Option<Box<dyn SlotLocks>> {
        load_locks(tables, context)
    }

    fn delay_transfer(&mut self, now: Moment, transfer: Transfer) -> Option<Transfer> {
        self.publications.delay_transfer(now, transfer)
    }
}
