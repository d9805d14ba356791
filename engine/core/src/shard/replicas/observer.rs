//! The calls from replicas to the features above them. They are dispatched statically, so an
//! unused feature costs a command no call.

use piccolo_ring::group::Lane;
use piccolo_schema::ids::{NodeId, Slot, Version};
use piccolo_schema::slot_message::SlotMessage;
use piccolo_schema::time::Moment;
use piccolo_store::Tables;

use super::Replicas;
use super::change_feed::SlotChange;
use super::local_slot::LocalSlot;
use super::locks::SlotLocks;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;

/// The message that completes a leader transfer, with its receiver and lane.
pub(crate) type Transfer = (NodeId, Lane, SlotMessage);

/// Handles what happens in a shard's replicas, at the moment at which it happens.
pub(crate) trait Observer: Default {
    /// Whether it needs [`Self::on_change`]. [`Replicas::update_has_consumers`] reads it.
    fn wants_changes(&self) -> bool;

    /// A follower is about to apply a change to `tables`.
    fn before_follower_change(&mut self, slot: Slot, tables: &Tables);

    /// A change was applied to `local_slot`. It may not be committed yet.
    fn on_change(&mut self, change: &SlotChange<'_>, local_slot: &LocalSlot);

    /// A follower has applied a change that ends in the system database.
    fn on_followed_system_change(&mut self, change: &SlotChange<'_>, now: Moment);

    /// More of a slot's changes may be committed or durable. All have passed through the feed.
    fn on_commit(replicas: &mut Replicas<Self>, slot_index: usize);

    /// A leader's change has left key events in the scratch buffer. They hold once version
    /// `awaited` is committed.
    fn on_key_events(
        replicas: &mut Replicas<Self>,
        env: &mut ShardEnv,
        slot: Slot,
        awaited: Option<Version>,
    );

    /// Runs `change`, which a request may have caused, as a change that no request has made.
    fn without_writer(replicas: &mut Replicas<Self>, change: impl FnOnce(&mut Replicas<Self>));

    /// This node has become a slot's leader, and has not executed any request yet.
    fn on_elected(replicas: &mut Replicas<Self>, context: &mut Context, slot_index: usize);

    /// This node has gained or lost the leadership of a slot.
    fn on_leadership_change(&mut self, slot: Slot);

    /// The locks with which a new leader of these entries starts.
    fn stored_locks(tables: &Tables, context: &Context) -> Option<Box<dyn SlotLocks>>;

    /// Returns the transfer, or keeps it to send it later.
    fn delay_transfer(&mut self, now: Moment, transfer: Transfer) -> Option<Transfer>;
}
