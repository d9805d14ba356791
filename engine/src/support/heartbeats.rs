//! The reactor's side: whom to ask for support, when, and what the answers mean.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use super::peer::{Ask, Peer};
use super::{Bond, Bonds};

/// Whom this node sends heartbeats to.
///
/// One that does not answer is not asked for its support: where words get through in one direction
/// only, the other side must be free to support another, and this one could not serve anyway.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    me: NodeId,
    bonds: Bonds,
    peers: BTreeMap<NodeId, Peer>,
    /// Nobody is due before.
    next: Moment,
    /// Which report of this node holds, and the latest that the others have to know soon.
    report: u64,
    urgent: u64,
}

/// A heartbeat to be sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) to: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) ask: Ask,
}

impl Heartbeats {
    /// Those of a node that knows nobody yet.
    pub(crate) fn new(me: NodeId) -> Self {
        let (bonds, peers) = (Bonds::default(), BTreeMap::new());
        Self { me, bonds, peers, next: Moment::NEVER, report: 0, urgent: 0 }
    }

    /// Sends to these from now on. Others are forgotten only if they are gone for good: the epochs
    /// of one that may come back must go on rising.
    pub(crate) fn set_peers(
        &mut self,
        peers: impl Iterator<Item = (NodeId, SocketAddr)>,
        is_gone: impl Fn(NodeId) -> bool,
    ) {
        let before = std::mem::take(&mut self.peers);
        let peer = |(node, address)| {
            let known = before.get(&node).map(|known| known.at(address));
            (node, known.unwrap_or_else(|| Peer::new(address, node < self.me)))
        };
        self.peers = peers.map(peer).collect();
        self.next = self.first_due();
        self.bonds.0.retain(|node, _| self.peers.contains_key(node) || !is_gone(*node));
        for node in self.peers.keys() {
            self.bonds.0.entry(*node).or_insert_with(|| Arc::new(Bond::new()));
        }
    }

    /// What this node and the others hold of each other.
    pub(crate) fn bonds(&self) -> &Bonds {
        &self.bonds
    }

    /// When the latest heartbeat was sent that this node answered.
    pub(crate) fn answered_at(&self, node: NodeId) -> Option<Moment> {
        self.peers.get(&node)?.answered()
    }

    /// Says whether TCP to a peer is down. Changes cannot be replicated then, so the two nodes let
    /// their support of each other lapse, as in a full partition, even if only one of them notices.
    pub(crate) fn set_unlinked(&mut self, node: NodeId, is_unlinked: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_unlinked = is_unlinked;
        }
    }

    /// This node has another report. If it is `urgent` nobody is left to hear of it by and by.
    pub(crate) fn renew_report(&mut self, urgent: bool) {
        self.report += 1;
        if urgent {
            self.urgent = self.report;
            self.next = self.first_due();
        }
    }

    /// When [`Self::due`] next has somebody, or earlier.
    pub(crate) fn deadline(&self) -> Moment {
        self.next
    }

    fn first_due(&self) -> Moment {
        let due = self.peers.values().map(|peer| peer.due(self.urgent));
        due.min().unwrap_or(Moment::NEVER)
    }

    /// Heartbeats to be sent now.
    pub(crate) fn due(&mut self, now: Moment) -> Vec<Heartbeat> {
        if now < self.next {
            return Vec::new();
        }
        let (report, urgent) = (self.report, self.urgent);
        let due = self.peers.iter_mut().filter(|(_, peer)| peer.due(urgent) <= now);
        let heartbeat = |(to, peer): (&NodeId, &mut Peer)| {
            let ask = peer.ask(now, report);
            Heartbeat { to: *to, address: peer.address, ask }
        };
        let heartbeats = due.map(heartbeat).collect();
        self.next = self.first_due();
        heartbeats
    }

    /// A heartbeat has come: if it asks for that, supports its sender from now on, under the epoch
    /// returned. `None`: it is nobody's that counts here, yet or any more.
    pub(crate) fn heard(&self, from: NodeId, asks: bool, now: Moment) -> Option<u64> {
        let (bond, peer) = self.bonds.get(from).zip(self.peers.get(&from))?;
        Some(if asks && !peer.is_unlinked { bond.prolong(now) } else { 0 })
    }

    /// What to ask a node along with the answer that it is sent now.
    pub(crate) fn ask_along(&mut self, node: NodeId, now: Moment) -> Option<Ask> {
        let peer = self.peers.get_mut(&node).filter(|peer| peer.is_due_soon(now))?;
        let ask = peer.ask(now, self.report);
        self.next = self.next.min(peer.due(self.urgent));
        Some(ask)
    }

    /// An answer has come to a heartbeat of ours. Returns whether the epoch is a new one: what was
    /// acknowledged before has to be confirmed.
    pub(crate) fn answered(&mut self, by: NodeId, sent: Moment, epoch: u64, now: Moment) -> bool {
        // From the future only if it is not our time at all.
        let Some(peer) = self.peers.get_mut(&by).filter(|_| sent <= now) else { return false };
        peer.hear(sent);
        let bond = self.bonds.get(by).filter(|_| epoch > 0);
        bond.is_some_and(|bond| bond.learn(epoch, sent) < epoch)
    }
}

#[cfg(test)]
mod tests;
