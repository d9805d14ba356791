//! Whom the cluster door sends on to another node.

use std::net::SocketAddr;

use piccolo_gossip::State;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;

use super::session::Door;
use crate::command::Command;
use crate::resp::Args;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::slots::routes::Destination;

pub(crate) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// Why a command is [`misplaced`], whose keys share `slot` if that is known.
pub(super) fn misplaced_command(
    slots: &Slots,
    context: &Context,
    door: Door,
    slot: Option<Slot>,
    command: &Command,
    args: &Args<'_>,
) -> Option<String> {
    if let Some(slot) = slot {
        return moved(slots, context, door, slot);
    }
    misplaced(slots, context, door, command.keys(args).map(|index| slot_of(args.get(index))))
}

/// Why a client at the cluster door must ask elsewhere, or in another way, for keys of these
/// slots.
pub(crate) fn misplaced(
    slots: &Slots,
    context: &Context,
    door: Door,
    mut asked: impl Iterator<Item = Slot>,
) -> Option<String> {
    if door != Door::Cluster {
        return None;
    }
    let first = asked.next()?;
    if asked.any(|slot| slot != first) {
        return Some(CROSS_SLOT.into());
    }
    moved(slots, context, door, first)
}

/// Where a client at the cluster door is sent for a slot, if another node leads it.
///
/// Only a route says so, and its term only rises: whoever is named led at that term, so the
/// client is never sent round in circles. Who has given its lead up and does not know the
/// next leader keeps the command.
fn moved(slots: &Slots, context: &Context, door: Door, slot: Slot) -> Option<String> {
    if door != Door::Cluster {
        return None;
    }
    let Destination::Peer(node, _) = slots.destination(context, slot, 0) else { return None };
    let node = context.members.node(node)?;
    let lives = !matches!(node.state, State::Dead | State::Left);
    lives.then(|| format!("MOVED {slot} {}", bare(node.cluster_client)))
}

/// An address as Redis writes it: clients split it at its last colon, and connect to what lies
/// before as it stands, so IPv6 has no brackets.
pub(crate) fn bare(address: SocketAddr) -> String {
    format!("{}:{}", address.ip(), address.port())
}
