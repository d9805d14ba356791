//! The change feed: every change to a slot's entries passes through here, in order and with its
//! version. That holds on a leader, whichever shard executed the change, and on a follower. The
//! WAL, the history for watchers, standing requests, backups and listeners consume the feed.

use std::fmt::Debug;

use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_store::keyspace::EventClasses;
use piccolo_store::{KeyHasher, Tables};
use piccolo_wal::position::{SlotPosition, SlotState};

use super::history::WatcherHistory;
use super::local_slot::LocalSlot;
use super::wal::WalState;
use crate::shard::features::backup::leader::capture::Capture;
use crate::shard::features::messaging::leader::StandingRequests;
use crate::shard::mesh::work::SlotWorkRequest;

/// A change that was just applied to a slot's entries. It may not be committed yet.
#[derive(Clone, Copy, Debug)]
pub struct SlotChange<'a> {
    /// Which slot.
    pub slot: Slot,
    /// The version of the entries after the change; zero if they were discarded.
    pub version: Version,
    /// What changed.
    pub delta: Delta<'a>,
}

/// The content of a change.
#[derive(Clone, Copy, Debug)]
pub enum Delta<'a> {
    /// These records were applied, in order.
    Records(&'a [u8]),
    /// Anything may have changed; this is the slot's era and complete content. A snapshot was
    /// installed, the replica was discarded, or the change was too long to record.
    Whole(Era, &'a Tables),
}

/// Receives every change to a shard's slots, on the thread that currently holds the shard.
pub trait ChangeListener: Debug + Send {
    /// Handles the next change. The shard executes no commands meanwhile.
    fn changed(&mut self, change: &SlotChange<'_>);
}

/// The consumers of a shard's changes.
#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    /// The WAL, if the node persists its keys.
    pub(crate) disk: Option<Box<WalState>>,
    /// The recent changes that watchers poll for.
    pub(super) history: Option<Box<WatcherHistory>>,
    /// The requests of blocked and tracking clients that wait for keys to change.
    pub(crate) standing: Option<Box<StandingRequests>>,
    /// The backups that are running.
    pub(crate) captures: Vec<Capture>,
    /// Set while keyspace notifications are on.
    event_classes: Option<EventClasses>,
    listeners: Vec<Box<dyn ChangeListener>>,
    has_consumers: bool,
}

impl ChangeFeed {
    pub(crate) fn add_listener(&mut self, listener: Box<dyn ChangeListener>) {
        self.listeners.push(listener);
        self.has_consumers = true;
    }

    /// Writes every later change to the WAL.
    pub(crate) fn enable_wal(&mut self, disk: WalState) {
        (self.disk, self.has_consumers) = (Some(Box::new(disk)), true);
    }

    /// Starts or stops keeping changes for watchers.
    pub(super) fn set_history(&mut self, history: Option<WatcherHistory>) {
        self.history = history.map(Box::new);
        self.update_has_consumers();
    }

    /// The standing requests, which consume the feed from now on.
    pub(crate) fn standing_requests(&mut self, hasher: KeyHasher) -> &mut StandingRequests {
        self.has_consumers = true;
        let standing = self.standing.get_or_insert_with(|| Box::new(StandingRequests::new(hasher)));
        standing.hasher = hasher;
        standing
    }

    /// Frees all state for standing requests, which then no longer consume the feed.
    pub(crate) fn drop_standing_requests(&mut self) {
        self.standing = None;
        self.update_has_consumers();
    }

    /// Records which keyspace notifications are on; `None` for none.
    pub(crate) fn set_event_classes(&mut self, classes: Option<EventClasses>) {
        self.event_classes = classes;
        self.update_has_consumers();
    }

    pub(crate) fn update_has_consumers(&mut self) {
        self.has_consumers = self.history.is_some()
            || self.disk.is_some()
            || self.standing.is_some()
            || self.event_classes.is_some()
            || !self.captures.is_empty()
            || !self.listeners.is_empty();
    }

    /// Whether a command may cause a keyspace event, which only the slow path publishes. A read
    /// does if it finds an expired key, or none.
    #[inline]
    pub(super) fn may_notify(&self, writes: bool, has_expired_keys: impl Fn() -> bool) -> bool {
        self.event_classes.is_some_and(|it| writes || it.contains(b'm') || has_expired_keys())
    }

    /// Whether a change of this slot may answer a standing request.
    #[inline]
    pub(crate) fn has_standing_requests_for(&self, slot: Slot) -> bool {
        self.standing.as_ref().is_some_and(|standing| standing.concerns(slot))
    }

    /// Whether the state of the disk allows a command to take the fast path.
    #[inline]
    pub(crate) fn allows_fast_path(&self, slot: Slot, writes: bool) -> bool {
        self.disk.as_ref().is_none_or(|disk| disk.allows_fast_path(slot, writes))
    }

    /// Whether a request must wait for the disk (backpressure) before it is executed.
    #[inline]
    pub(crate) fn must_wait_for_disk(&self, work: &SlotWorkRequest<'_>) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.must_wait_for_disk(work))
    }

    /// Whether the feed has any consumer. Without one, a slot without followers creates no records.
    #[inline]
    pub(super) fn has_consumers(&self) -> bool {
        self.has_consumers
    }

    /// Passes the change that was just applied to `local_slot` to every consumer.
    #[inline]
    pub(super) fn publish(&mut self, change: &SlotChange<'_>, local_slot: &LocalSlot) {
        if let Some(disk) = &mut self.disk {
            let SlotChange { slot, version, delta } = *change;
            match delta {
                Delta::Records(records) => {
                    disk.wal.require_format_for(&local_slot.table);
                    disk.wal.log_change(slot, version, records);
                }
                // The discarded entries stay in the WAL, as they do in the inactive replica.
                Delta::Whole(..) if version == Version::ZERO => {
                    disk.wal.restart_checkpoint(slot);
                }
                Delta::Whole(era, table) => {
                    disk.wal.log_change_as_checkpoint(&SlotState {
                        slot,
                        position: SlotPosition { era, last: version },
                        table,
                    });
                }
            }
            disk.update_needs_disk_check();
        }
        self.notify_history_and_listeners(change, local_slot);
    }

    /// As [`Self::publish`], for records with a rename.
    #[cold]
    pub(super) fn publish_rename(
        &mut self,
        slot: Slot,
        position: SlotPosition,
        records: &[u8],
        local_slot: &LocalSlot,
    ) {
        if let Some(disk) = &mut self.disk {
            disk.wal.log_change_with_rename(
                &SlotState { slot, position, table: &local_slot.table },
                records,
            );
            disk.update_needs_disk_check();
        }
        self.notify_history_and_listeners(
            &SlotChange { slot, version: position.last, delta: Delta::Records(records) },
            local_slot,
        );
    }

    /// Tells all consumers but the WAL that the slot's entries were replaced and are at `position`,
    /// or with `None` that they are no longer valid.
    pub(super) fn publish_without_wal(
        &mut self,
        slot: Slot,
        position: Option<SlotPosition>,
        local_slot: &LocalSlot,
    ) {
        let (SlotPosition { era, last }, empty) = (position.unwrap_or_default(), Tables::new());
        let delta = Delta::Whole(era, position.map_or(&empty, |_| &local_slot.table));
        self.notify_history_and_listeners(&SlotChange { slot, version: last, delta }, local_slot);
    }

    /// Passes a change to the watchers' history, the listeners and, on a leader, standing requests.
    #[expect(clippy::inline_always, reason = "a call would cost every logged write")]
    #[inline(always)]
    fn notify_history_and_listeners(&mut self, change: &SlotChange<'_>, local_slot: &LocalSlot) {
        if let Some(history) = &mut self.history {
            let records = match change.delta {
                Delta::Records(records) => Some(records),
                Delta::Whole(..) => None,
            };
            history.record_change(change.slot, change.version, records, local_slot);
        }
        if let Some(standing) = &mut self.standing
            && local_slot.group.as_ref().is_some_and(|group| group.is_leader())
        {
            standing.on_change(change);
        }
        for capture in &mut self.captures {
            capture.on_change(change, &local_slot.table);
        }
        for listener in &mut self.listeners {
            listener.changed(change);
        }
    }
}

#[cfg(test)]
mod tests;
