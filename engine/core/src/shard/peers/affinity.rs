//! Moves an inbound link to the shard that owns the slots which its sender replicates.
//!
//! Only the hello names the sending shard, and TLS hides it from the reactor. So any shard runs the
//! handshake, and then passes the link on with its unsent welcome. The peer sends nothing before
//! the welcome, so no request refers to the link yet, and the peer notices nothing.

use super::Peers;
use super::link::Link;
use crate::shard::context::Context;
use crate::shard::mesh::work::RequestingShard;
use crate::shard::transport::ConnectionId;

/// An authenticated inbound link on its way to a sibling.
#[derive(Debug)]
pub struct MovedLink {
    to: u16,
    link: Box<Link>,
}

impl MovedLink {
    /// The index of the shard that is to adopt the link.
    pub fn destination(&self) -> u16 {
        self.to
    }
}

impl Peers {
    /// Call when an inbound link has completed its handshake.
    pub(super) fn choose_shard(
        &mut self,
        context: &Context,
        id: ConnectionId,
        source: RequestingShard,
    ) {
        // The links of a new member may arrive before its gossip.
        let peer_shards = context.members.node(source.node).map_or(context.shards, |it| it.shards);
        let to = receiving_shard((context.index, context.shards), (source.shard, peer_shards));
        self.link_to_move = (to != context.index).then_some((id, to));
    }

    /// Removes a link that has just completed its handshake, if it belongs to a sibling.
    #[inline]
    pub(crate) fn take_link_to_move(&mut self, id: ConnectionId) -> Option<MovedLink> {
        let (_, to) = self.link_to_move.take_if(|(chosen, _)| *chosen == id)?;
        self.remove_for_move(id, to)
    }

    #[cold]
    fn remove_for_move(&mut self, id: ConnectionId, to: u16) -> Option<MovedLink> {
        Some(MovedLink { to, link: Box::new(self.links.close(id)?) })
    }

    /// Adds a sibling's link, and sends its welcome.
    pub(crate) fn adopt(&mut self, mut moved: MovedLink) -> ConnectionId {
        // Neither shard may have had the link when its secret was revoked.
        moved.link.is_closing |= !self.handshake.keyring.accepts(moved.link.signature);
        let id = self.links.open(|_| *moved.link);
        self.links.mark_dirty(id);
        id
    }
}

/// Each argument is the index of a shard and the shard count of its node. Two shards have slots in
/// common if their indices are equal modulo the greatest common divisor of the counts. Of those
/// shards, this picks one near the accepting shard, so that links stay spread over all shards.
fn receiving_shard((accepting, shards): (u16, u16), (sending, peer_shards): (u16, u16)) -> u16 {
    let (mut divisor, mut remainder) = (shards, peer_shards);
    while remainder != 0 {
        (divisor, remainder) = (remainder, divisor % remainder);
    }
    accepting - accepting % divisor + sending % divisor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_shard_owns_more_of_the_senders_slots_than_the_receiving_one() {
        for (shards, peer_shards) in [(4, 4), (4, 16), (16, 4), (6, 4), (3, 2), (1, 5), (5, 1)] {
            for (accepting, sending) in
                (0..shards * peer_shards).map(|it| (it % shards, it / shards))
            {
                let slots = || (0..shards).map(|index| index * peer_shards + sending);
                let owned = |shard| slots().filter(|slot| slot % shards == shard).count();
                let chosen = receiving_shard((accepting, shards), (sending, peer_shards));
                assert_eq!(Some(owned(chosen)), (0..shards).map(owned).max());
                assert!(chosen == accepting || owned(accepting) == 0, "a needless move");
            }
        }
    }
}
