//! The helper's side of an indirect probe: handles SWIM's ping-req, and sends Lifeguard's nack.

use std::collections::VecDeque;
use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::gossip::Gossip;
use crate::protocol::message::Body;
use crate::timers::Timer;

/// Maximum number of relayed pings that await an ack. The oldest is dropped first.
pub(crate) const RELAYS_MAX: usize = 256;

/// The sender of a ping-req: its address, its id and its sequence number.
pub(crate) type Requester = (SocketAddr, NodeId, u32);

/// Pings sent on behalf of other members, oldest first.
#[derive(Clone, Debug)]
pub(crate) struct Relays {
    waiting: VecDeque<Relay>,
}

#[derive(Clone, Debug)]
struct Relay {
    sequence: u32,
    target: NodeId,
    requester: Requester,
    /// When to send the requester a nack; never once it is sent.
    nack_at: Moment,
}

impl Relays {
    pub(crate) const fn new() -> Self {
        Self { waiting: VecDeque::new() }
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether this ack from `by` is expected.
    pub(crate) fn expects_ack(&self, sequence: u32, by: NodeId) -> bool {
        self.waiting.iter().any(|relay| (relay.sequence, relay.target) == (sequence, by))
    }

    /// Removes the relayed ping that this ack answers, and returns its requester.
    pub(crate) fn take_requester(&mut self, sequence: u32, by: NodeId) -> Option<Requester> {
        let found = self.waiting.iter().position(|r| (r.sequence, r.target) == (sequence, by))?;
        self.waiting.remove(found).map(|relay| relay.requester)
    }

    fn add(&mut self, relay: Relay) {
        if self.waiting.len() >= RELAYS_MAX {
            self.waiting.pop_front();
        }
        self.waiting.push_back(relay);
    }

    /// Returns a requester whose nack is due, and marks the nack as sent.
    fn take_due_nack(&mut self, now: Moment) -> Option<Requester> {
        let relay = self.waiting.iter_mut().find(|relay| relay.nack_at <= now)?;
        relay.nack_at = Moment::NEVER;
        Some(relay.requester)
    }

    fn next_deadline(&self) -> Moment {
        self.waiting.iter().map(|relay| relay.nack_at).min().unwrap_or(Moment::NEVER)
    }
}

impl Gossip {
    /// Pings `target` on behalf of the requester.
    pub(crate) fn relay(
        &mut self,
        now: Moment,
        requester: Requester,
        target: NodeId,
        address: SocketAddr,
    ) {
        let sequence = self.probing.next_sequence();
        // Early enough to arrive before the requester times out (source: memberlist, 80 %).
        let nack_at = now + self.config.probe_timeout * 4 / 5;
        self.probing.relays.add(Relay { sequence, target, requester, nack_at });
        self.timers.set_at_latest(Timer::Nack, nack_at);
        self.send_piggybacked(address, target, Body::Ping(sequence));
    }

    /// Sends the nacks that are due.
    pub(crate) fn send_due_nacks(&mut self, now: Moment) {
        while let Some((to, id, sequence)) = self.probing.relays.take_due_nack(now) {
            self.send_piggybacked(to, id, Body::Nack(sequence));
        }
        self.timers.set(Timer::Nack, self.probing.relays.next_deadline());
    }
}
