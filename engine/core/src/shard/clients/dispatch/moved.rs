//! The MOVED and CROSSSLOT errors of the cluster port. They follow the hash slots that clients
//! compute. If the locator puts a key elsewhere, the node forwards the command.

use piccolo_command::script::declared_keys;
use piccolo_command::spec::Flags;
use piccolo_command::{Command, Executor};
use piccolo_gossip::State;
use piccolo_resp::Args;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::Invocation;
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::replicas::routes::Destination;
use crate::shard::slots::Slots;

/// The error for a command with keys in several slots, on the cluster port.
pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// The [`routing_error`] for a command.
#[inline]
pub(crate) fn command_routing_error(
    slots: &Slots,
    context: &Context,
    listener_kind: ListenerKind,
    command: &Command,
    args: &Args<'_>,
) -> Option<String> {
    if listener_kind != ListenerKind::Cluster {
        return None;
    }
    // A client that sent it to every node would swap several times.
    if command.flags.contains(Flags::SWAPS_DATABASES) {
        return Some("ERR SWAPDB is not allowed in cluster mode".into());
    }
    routing_error(slots, context, listener_kind, hash_slots(command, args))
}

/// The hash slots of the keys that a command names, or that a script declares.
pub(crate) fn hash_slots(command: &Command, args: &Args<'_>) -> impl Iterator<Item = Slot> {
    let declared = match command.executor {
        Executor::Script(_) => declared_keys(args.get(2), args.len()).unwrap_or_default(),
        _ => 0..0,
    };
    command.keys(args).chain(declared).map(|index| slot_of(args.get(index)))
}

/// Whether a command of the cluster port that has no routing error needs several slots all the
/// same. Its keys then share a hash slot by chance, for which the client expects atomicity.
#[inline]
pub(crate) fn is_split_by_locator(listener_kind: ListenerKind, call: &Invocation<'_>) -> bool {
    call.slot.is_none()
        && listener_kind == ListenerKind::Cluster
        && call.command.keys(&call.args).next().is_some()
}

/// Whether there are two different slots.
pub(crate) fn differ(mut slots: impl Iterator<Item = Slot>) -> bool {
    slots.next().is_some_and(|one| slots.any(|slot| slot != one))
}

/// The CROSSSLOT or MOVED error that a client on the cluster port gets for keys in these slots, if
/// any.
pub(crate) fn routing_error(
    slots: &Slots,
    context: &Context,
    listener_kind: ListenerKind,
    mut key_slots: impl Iterator<Item = Slot>,
) -> Option<String> {
    if listener_kind != ListenerKind::Cluster {
        return None;
    }
    let first = key_slots.next()?;
    if key_slots.any(|slot| slot != first) {
        return Some(CROSS_SLOT.into());
    }
    moved_error(slots, context, first)
}

/// The MOVED error for a client on the cluster port, if another node leads the slot.
///
/// The target always comes from a route, whose term only rises. The named node led in that term, so
/// the client is never sent in circles. A node that has stepped down and does not know the next
/// leader keeps the command.
fn moved_error(slots: &Slots, context: &Context, slot: Slot) -> Option<String> {
    let Destination::Peer(node, _) = slots.destination(context, slot, 0) else { return None };
    let listing = context.conditions.slot_listing.as_ref();
    let forwards = listing.is_some_and(|it| it.is_forwarded_by(context.me, slot, node));
    let node = context.members.node(node).filter(|_| !forwards)?;
    let is_alive = !matches!(node.state, State::Dead | State::Left);
    is_alive.then(|| format!("MOVED {slot} {}", context.cluster_address(node)))
}
