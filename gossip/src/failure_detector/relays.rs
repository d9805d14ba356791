//! The helper's side of an indirect probe: the pings sent for SWIM's ping-req, and the deadlines of
//! Lifeguard's nacks.

use std::collections::VecDeque;
use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

/// Maximum number of relayed pings that await an ack. The oldest is dropped first.
pub(crate) const RELAYS_MAX: usize = 256;

/// The sender of a ping-req: its address, its id and its sequence number.
pub(crate) type Requester = (SocketAddr, NodeId, u32);

/// Pings sent on behalf of other members, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Relays {
    awaiting_ack: VecDeque<Relay>,
}

/// A ping that this node sent on behalf of another member, and that awaits its ack.
#[derive(Clone, Debug)]
struct Relay {
    sequence: u32,
    target: NodeId,
    requester: Requester,
    /// When to send the requester a nack; never once it is sent.
    nack_at: Moment,
}

impl Relays {
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.awaiting_ack.len()
    }

    /// Whether this ack from `by` is expected.
    pub(super) fn expects_ack(&self, sequence: u32, by: NodeId) -> bool {
        self.awaiting_ack.iter().any(|relay| (relay.sequence, relay.target) == (sequence, by))
    }

    /// Removes the relayed ping that this ack answers, and returns its requester.
    pub(super) fn take_requester(&mut self, sequence: u32, by: NodeId) -> Option<Requester> {
        let found =
            self.awaiting_ack.iter().position(|r| (r.sequence, r.target) == (sequence, by))?;
        self.awaiting_ack.remove(found).map(|relay| relay.requester)
    }

    /// Registers a relayed ping. At `RELAYS_MAX`, drops the oldest first.
    pub(crate) fn add(
        &mut self,
        sequence: u32,
        target: NodeId,
        requester: Requester,
        nack_at: Moment,
    ) {
        if self.awaiting_ack.len() >= RELAYS_MAX {
            self.awaiting_ack.pop_front();
        }
        self.awaiting_ack.push_back(Relay { sequence, target, requester, nack_at });
    }

    /// Returns a requester whose nack is due, and marks the nack as sent.
    pub(crate) fn take_due_nack(&mut self, now: Moment) -> Option<Requester> {
        let relay = self.awaiting_ack.iter_mut().find(|relay| relay.nack_at <= now)?;
        relay.nack_at = Moment::NEVER;
        Some(relay.requester)
    }

    /// When the next nack is due.
    pub(crate) fn next_deadline(&self) -> Moment {
        self.awaiting_ack.iter().map(|relay| relay.nack_at).min().unwrap_or(Moment::NEVER)
    }
}
