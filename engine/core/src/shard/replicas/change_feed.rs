//! The change feed: every change to a slot's entries passes through here, in order and with its
//! version. That holds on a leader, whichever shard executed the change, and on a follower. The
//! WAL, the [observer](super::observer) and listeners consume the feed.

use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_store::Tables;
use piccolo_store::keyspace::EventClasses;
use piccolo_wal::position::{SlotPosition, SlotState};

use super::Replicas;
use super::local_slot::LocalSlot;
use super::observer::Observer;
use super::wal::WalState;
use crate::shard::mesh::work::SlotWorkRequest;

/// A change that was just applied to a slot's entries. It may not be committed yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotChange<'a> {
    /// Which slot.
    pub(crate) slot: Slot,
    /// The version of the entries after the change; zero if they were discarded.
    pub(crate) version: Version,
    /// What changed.
    pub(crate) delta: Delta<'a>,
}

/// The content of a change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Delta<'a> {
    /// These records were applied, in order.
    Records(&'a [u8]),
    /// Anything may have changed; this is the slot's era and complete content. A snapshot was
    /// installed, the replica was discarded, or the change was too long to record.
    Whole(Era, &'a Tables),
}

/// Receives every change to a shard's slots, so that a test can check that the feed is complete.
#[cfg(test)]
trait ChangeListener: std::fmt::Debug + Send {
    /// Handles the next change. The shard executes no commands meanwhile.
    fn changed(&mut self, change: &SlotChange<'_>);
}

/// The consumers of a shard's changes.
#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    /// The WAL, if the node persists its keys.
    pub(crate) disk: Option<Box<WalState>>,
    /// Set while keyspace notifications are on.
    event_classes: Option<EventClasses>,
    #[cfg(test)]
    listeners: Vec<Box<dyn ChangeListener>>,
    /// The node of a cache may not serve now. This counts as a consumer, so that the fast path
    /// tests only one flag.
    pub(super) lacks_cache_lease: bool,
    /// Writes are [refused](super::read_only). This counts as a consumer too.
    pub(super) is_read_only: bool,
    has_consumers: bool,
}

impl ChangeFeed {
    /// Writes every later change to the WAL.
    pub(crate) fn enable_wal(&mut self, disk: WalState) {
        (self.disk, self.has_consumers) = (Some(Box::new(disk)), true);
    }

    /// Whether a command may cause a keyspace event, which only the slow path publishes. A read
    /// does if it finds an expired key, or none.
    #[inline]
    pub(crate) fn may_notify(&self, writes: bool, has_expired_keys: impl Fn() -> bool) -> bool {
        self.event_classes.is_some_and(|it| writes || it.contains(b'm') || has_expired_keys())
    }

    /// Whether the disk, the lease of a cache and the refusal of writes allow the fast path.
    #[inline]
    pub(crate) fn allows_fast_path(&self, slot: Slot, writes: bool) -> bool {
        !self.has_consumers
            || match &self.disk {
                Some(disk) => disk.allows_fast_path(slot, writes),
                None => !(self.lacks_cache_lease || self.is_read_only && writes),
            }
    }

    /// Whether a request must wait for the disk (backpressure) before it is executed.
    #[inline]
    pub(crate) fn must_wait_for_disk(&self, work: &SlotWorkRequest<'_>) -> bool {
        self.disk.as_ref().is_some_and(|disk| disk.must_wait_for_disk(work))
    }

    /// Whether the feed has any consumer. Without one, a slot without followers creates no records.
    #[inline]
    pub(crate) fn has_consumers(&self) -> bool {
        self.has_consumers
    }

    /// Passes the change that was just applied to `local_slot` to every consumer.
    #[inline]
    pub(super) fn publish(
        &mut self,
        observer: &mut impl Observer,
        change: &SlotChange<'_>,
        local_slot: &LocalSlot,
    ) {
        if let Some(disk) = &mut self.disk {
            let SlotChange { slot, version, delta } = *change;
            match delta {
                Delta::Records(records) => disk.wal.log_change(slot, version, records),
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
        self.notify(observer, change, local_slot);
    }

    /// As [`Self::publish`], for records with a rename.
    #[cold]
    pub(super) fn publish_rename(
        &mut self,
        observer: &mut impl Observer,
        slot: Slot,
        version: Version,
        records: &[u8],
        local_slot: &LocalSlot,
    ) {
        if let Some(disk) = &mut self.disk {
            let position = SlotPosition { era: local_slot.era(), last: version };
            let state = SlotState { slot, position, table: &local_slot.table };
            disk.wal.log_change_with_rename(&state, records);
            disk.update_needs_disk_check();
        }
        let change = SlotChange { slot, version, delta: Delta::Records(records) };
        self.notify(observer, &change, local_slot);
    }

    /// Tells all consumers but the WAL that the slot's entries were replaced and are at `position`,
    /// or with `None` that they are no longer valid.
    pub(super) fn publish_without_wal(
        &mut self,
        observer: &mut impl Observer,
        slot: Slot,
        position: Option<SlotPosition>,
        local_slot: &LocalSlot,
    ) {
        let (SlotPosition { era, last }, empty) = (position.unwrap_or_default(), Tables::new());
        let delta = Delta::Whole(era, position.map_or(&empty, |_| &local_slot.table));
        self.notify(observer, &SlotChange { slot, version: last, delta }, local_slot);
    }

    #[expect(clippy::inline_always, reason = "a call would cost every logged write")]
    #[cfg_attr(not(test), expect(clippy::unused_self, reason = "only tests have listeners"))]
    #[inline(always)]
    fn notify(
        &mut self,
        observer: &mut impl Observer,
        change: &SlotChange<'_>,
        local_slot: &LocalSlot,
    ) {
        observer.on_change(change, local_slot);
        #[cfg(test)]
        for listener in &mut self.listeners {
            listener.changed(change);
        }
    }
}

impl<O: Observer> Replicas<O> {
    /// Applies a new value of `notify-keyspace-events`.
    pub(crate) fn set_event_classes(&mut self, classes: EventClasses) {
        let classes = Some(classes).filter(|classes| classes.publishes());
        (self.scratch.changes.events.classes, self.feed.event_classes) = (classes, classes);
        self.update_has_consumers();
    }

    /// Must be called when [`Observer::wants_changes`] has changed.
    pub(crate) fn update_has_consumers(&mut self) {
        self.feed.has_consumers = self.observers.wants_changes()
            || self.feed.disk.is_some()
            || self.feed.lacks_cache_lease
            || self.feed.is_read_only
            || self.feed.event_classes.is_some();
        #[cfg(test)]
        {
            self.feed.has_consumers |= !self.feed.listeners.is_empty();
        }
    }
}

#[cfg(test)]
mod tests;
