//! What a shard knows of the monotonic clocks of its peers.
//!
//! A timeout that counts from a request's arrival does not cover the time that the request has
//! spent in a socket or behind a partition. So a write has a deadline by its receiver's clock.

use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::link;
use piccolo_schema::time::Moment;

use super::Peers;
use super::link::{Direction, InboundLink, Link, Path};
use crate::shard::transport::ConnectionId;

/// The time between two readings on a busy link. An idle link gets one for its route digests.
const SEND_INTERVAL: Duration = Duration::from_secs(1);

/// A reading of a peer's clock. As for leases, that clock may be 10 % slower than this node's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PeerClock {
    reading: Moment,
    received_at: Moment,
}

impl PeerClock {
    /// Converts a deadline to the peer's clock. Also returns how many microseconds after `deadline`
    /// that clock has surely reached the result, which grows with the age of the reading.
    #[inline]
    pub(crate) fn convert(self, now: Moment, deadline: Moment) -> (Moment, u32) {
        let (age, timeout) =
            (now.0.saturating_sub(self.received_at.0), deadline.0.saturating_sub(now.0));
        let converted = self.reading.0.saturating_add(age + timeout / 10 * 9);
        (Moment(converted), age.div_ceil(9).try_into().unwrap_or(u32::MAX))
    }
}

impl Peers {
    /// `None` until the peer has sent its clock.
    #[inline]
    pub(crate) fn clock_of(&self, node: NodeId) -> Option<PeerClock> {
        self.nodes.find(node)?.clock
    }

    /// Takes a reading, unless it is a relay's or its sender has not proved that it is a member.
    #[cold]
    pub(crate) fn on_clock(&mut self, connection_id: ConnectionId, reading: Moment, now: Moment) {
        if let Some(Link { direction: Direction::Out(link), signature, .. }) =
            self.links.get(connection_id)
            && link.path != Path::ToRelay
            && (link.is_welcomed || self.handshake.keyring.accepts(*signature))
            && let Some(peer) = self.nodes.find_mut(link.node)
        {
            peer.clock = Some(PeerClock { reading, received_at: now });
        }
    }

    /// Sends the next reading at once. A write has arrived after its deadline, perhaps because its
    /// sender's reading was old or delayed.
    #[cold]
    pub(crate) fn resend_clock(&mut self, connection_id: ConnectionId) {
        if let Some(Link { direction: Direction::In(link), .. }) = self.links.get_mut(connection_id)
        {
            link.next_clock_at = Some(Moment(0));
        }
    }
}

impl InboundLink {
    #[cold]
    pub(super) fn write_clock(&mut self, now: Moment, out: &mut Vec<u8>) {
        link::clock::write(now, out);
        self.next_clock_at = Some(now + SEND_INTERVAL);
    }

    /// A link that is to be relayed gets its readings from the node at its other end.
    #[inline]
    pub(super) fn is_clock_due(&self, now: Moment) -> bool {
        self.next_clock_at.is_some_and(|at| at <= now) && !self.relay_to.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOCK: PeerClock = PeerClock { reading: Moment(70_000_000), received_at: Moment(1000) };

    #[test]
    fn a_slow_clock_reaches_a_converted_deadline_in_time() {
        for (age, timeout) in [(0, 5_000_000), (1, 1), (999_999, 100_000), (50_000_000, 5_000_000)]
        {
            let now = Moment(CLOCK.received_at.0 + age);
            let (converted, margin) = CLOCK.convert(now, Moment(now.0 + timeout));
            let passed = age + timeout + u64::from(margin);
            assert!(converted.0 <= CLOCK.reading.0 + passed * 9 / 10, "{age}, {timeout}");
            assert!(converted.0 >= CLOCK.reading.0 + age + timeout * 4 / 5, "{age}, {timeout}");
        }
    }
}
