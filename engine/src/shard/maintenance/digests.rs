//! Digests of the routes are stated to one peer after the other: who has others answers with them.

use std::time::Duration;

use piccolo_ring::group::Lane;
use piccolo_schema::time::Moment;

use crate::shard::around::Around;
use crate::shard::slots::Slots;

/// Time between two statements of route digests to a peer.
const DIGESTS: Duration = Duration::from_millis(500);

/// When a shard has stated its digests last, and to whom.
#[derive(Debug)]
pub(super) struct Digests {
    stated: Moment,
    /// The place among the peers.
    stated_to: usize,
}

impl Digests {
    pub(super) fn new(now: Moment) -> Self {
        Self { stated: now, stated_to: 0 }
    }

    /// States them to the next peer if it is time, and forgets the fences of bounces long ago.
    pub(super) fn state(&mut self, slots: &mut Slots, around: &mut Around) {
        let now = around.context.now.moment;
        if now.since(self.stated) < DIGESTS {
            return;
        }
        self.stated = now;
        for seat in &mut slots.seats {
            seat.lower_fences(now);
        }
        self.stated_to = (self.stated_to + 1).checked_rem(around.peers.ids().len()).unwrap_or(0);
        let node = around.peers.ids().nth(self.stated_to);
        if let Some(link) = node.and_then(|node| around.peers.link(node, Lane::Ordinary)) {
            link.set_route_digests(*slots.routes.digests());
        }
    }
}
