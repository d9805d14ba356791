//! Relayed links: requests reach a silent peer through a third node that both ends reach.
//!
//! The shard completes a handshake with the [relay](super::relay), and then one with the peer on
//! the same connection. The peer sees an ordinary link. To the layers above, a change between
//! direct and relayed links is a reconnection, so every kind of request keeps its guarantees.
//!
//! Replication stays on the direct links. The two nodes grant each other no leases, so elections
//! and migrations must still treat the peer as absent.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::Lane;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::{self, Batch};
use piccolo_schema::time::Moment;

use super::lifecycle::LINK_HANDSHAKE_TIMEOUT;
use super::link::{Direction, Link, LinkRemoteEnd, OutboundLink, Path, STUCK_LINK_REASON};
use super::peer::LANES;
use super::{LinkEvent, Peers};
use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::transport::ConnectionId;

/// The time before each attempt to find a relay.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);

/// How long a peer must stay silent once a relay reaches it. A peer that was only paused is heard
/// within this time, and still answers the writes on the direct links.
const STANDBY_TIME: Duration = Duration::from_millis(500);

/// How long the requests in flight get to finish before other links are used.
const DRAIN_TIME: Duration = Duration::from_millis(200);

/// A shard's relayed links to one peer.
#[derive(Debug)]
pub(super) struct RelayedLinks {
    phase: Phase,
    phase_since: Moment,
    /// The current relay, or the last one that was tried.
    relay: NodeId,
    /// The relay was chosen although it was leaving.
    is_last_resort: bool,
    /// The attempts since a relay was last in use.
    attempt_count: usize,
    /// The ordinary and the bulk link, with their unencoded requests. Empty while `Closed`.
    lanes: Vec<(ConnectionId, Batch)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Closed,
    Opening,
    /// Open, but not used yet.
    Standby,
    Active,
    /// Other links take over. New commands wait, so that they overtake none in flight.
    Draining,
}

impl RelayedLinks {
    fn is_in_use(&self) -> bool {
        matches!(self.phase, Phase::Active | Phase::Draining)
    }
}

impl Peers {
    /// Whether requests to a node go through a relay.
    #[inline]
    pub(crate) fn is_relayed(&self, node: NodeId) -> bool {
        self.relayed.get(&node).is_some_and(RelayedLinks::is_in_use)
    }

    /// Whether a node is silent, and no relay reaches it either.
    #[inline]
    pub(crate) fn is_cut_off(&self, node: NodeId) -> bool {
        self.liveness.is_silent(node) && !self.is_relayed(node)
    }

    /// Whether a command can be forwarded to a node now.
    #[inline]
    pub(crate) fn can_forward_to(&mut self, node: NodeId, lane: Lane) -> bool {
        match self.relayed.get(&node).filter(|it| it.is_in_use()) {
            Some(relayed) => relayed.phase == Phase::Active,
            None => !self.liveness.is_silent(node) && self.outbound_batch(node, lane).is_some(),
        }
    }

    /// The batch that takes requests to a node, if a relayed or direct link is open.
    #[inline]
    pub(crate) fn request_batch(&mut self, node: NodeId, lane: Lane) -> Option<&mut Batch> {
        if !self.is_relayed(node) {
            return self.outbound_batch(node, lane);
        }
        Some(&mut self.relayed.get_mut(&node)?.lanes[usize::from(lane == Lane::Bulk)].1)
    }

    /// Encodes the batches of the relayed links, and closes a link that is stuck.
    #[cold]
    pub(super) fn encode_relayed_batches(&mut self, context: &mut Context) {
        let mut stuck = Vec::new();
        for (id, batch) in self.relayed.values_mut().flat_map(|it| &mut it.lanes) {
            if !batch.is_empty()
                && let Some(link) = self.links.mark_dirty(*id)
                && link.encode_batch_and_check_stuck(Some(batch), context.now.moment)
            {
                stuck.push(*id);
            }
        }
        for id in stuck {
            self.close_on_fault(context, id, STUCK_LINK_REASON);
        }
    }

    /// Opens relayed links to silent peers, and closes those that are broken or no longer needed.
    pub(super) fn tick_relayed_links(&mut self, context: &mut Context) {
        let now = context.now.moment;
        for node in self.liveness.silent_nodes().filter(|node| may_be_relayed(context, *node)) {
            self.relayed.entry(node).or_insert(RelayedLinks {
                phase: Phase::Closed,
                phase_since: now,
                relay: context.me,
                is_last_resort: false,
                attempt_count: 0,
                lanes: Vec::new(),
            });
        }
        for (node, mut relayed) in std::mem::take(&mut self.relayed) {
            let is_needed = self.liveness.is_silent(node) && may_be_relayed(context, node);
            let phase = self.next_phase(context, node, &relayed, is_needed);
            if phase != relayed.phase {
                self.enter_phase(context, node, &mut relayed, phase);
            }
            if is_needed || phase != Phase::Closed {
                self.relayed.insert(node, relayed);
            }
        }
    }

    fn next_phase(
        &self,
        context: &Context,
        node: NodeId,
        relayed: &RelayedLinks,
        is_needed: bool,
    ) -> Phase {
        let ends = || relayed.lanes.iter().map(|(id, _)| self.link_remote_end(*id));
        let is_intact = self.contains(node)
            && self.is_heard(relayed.relay)
            && ends().flatten().count() == LANES.len();
        let is_open = ends().all(|end| matches!(end, Some(LinkRemoteEnd::Responder(..))));
        let age = context.now.moment.since(relayed.phase_since);
        // The exit of a relay would leave the outcome of the writes in flight unknown.
        let has_better_relay = !relayed.is_last_resort
            && context.members.is_leaving(relayed.relay)
            && self.staying_relays(context).next().is_some();
        match relayed.phase {
            Phase::Closed if is_needed && age >= ATTEMPT_DELAY => Phase::Opening,
            _ if !is_intact => Phase::Closed,
            Phase::Opening | Phase::Standby if !is_needed => Phase::Closed,
            Phase::Opening if is_open => Phase::Standby,
            Phase::Opening if age >= LINK_HANDSHAKE_TIMEOUT => Phase::Closed,
            Phase::Standby if age >= STANDBY_TIME => Phase::Active,
            Phase::Active if self.has_both_links(node) || has_better_relay => Phase::Draining,
            Phase::Draining if age >= DRAIN_TIME => Phase::Closed,
            phase => phase,
        }
    }

    fn enter_phase(
        &mut self,
        context: &mut Context,
        node: NodeId,
        relayed: &mut RelayedLinks,
        phase: Phase,
    ) {
        match phase {
            Phase::Opening => self.connect_to_next_relay(context, node, relayed),
            Phase::Active => {
                // This ends the requests in flight there, and the peer drops the standing ones.
                // A handshake has none, and its early end would look like a refusal, not like loss.
                let direct = LANES.map(|lane| {
                    self.link_state(node, lane)
                        .filter(|end| end.unanswered_since.is_none())?
                        .connection_id
                });
                self.disconnect_all(context, direct.into_iter().flatten());
                self.events.push_back(LinkEvent::Relayed);
                relayed.attempt_count = 0;
            }
            Phase::Closed => {
                self.disconnect_all(context, relayed.lanes.drain(..).map(|(id, _)| id));
                if relayed.is_in_use() {
                    self.events.extend(LANES.map(|lane| LinkEvent::Lost(node, lane)));
                }
            }
            Phase::Standby | Phase::Draining => {}
        }
        (relayed.phase, relayed.phase_since) = (phase, context.now.moment);
    }

    /// Tries the possible relays in turn, in the order of their ids. The first round skips the
    /// nodes that are leaving.
    fn connect_to_next_relay(
        &mut self,
        context: &mut Context,
        node: NodeId,
        relayed: &mut RelayedLinks,
    ) {
        let is_first_round = relayed.attempt_count < self.staying_relays(context).count();
        let is_skipped = |id| is_first_round && context.members.is_leaving(id);
        let candidates = self.ids().filter(|id| self.is_heard(*id) && !is_skipped(*id));
        let Some(relay) = candidates.min_by_key(|id| (*id <= relayed.relay, *id)) else { return };
        let Some(address) = self.address_of(relay) else { return };
        (relayed.relay, relayed.is_last_resort) = (relay, context.members.is_leaving(relay));
        relayed.attempt_count += 1;
        for lane in LANES {
            let hello = self.handshake.hello(context, relay, lane);
            let outbound = OutboundLink::new(node, lane, hello, Path::ToRelay);
            let mut link = Link::new(Direction::Out(outbound), context.now.moment);
            link::write_relay_hello(&hello, node, &mut link.outbox.bytes);
            let id = self.links.open(|_| link);
            context.actions.push_back(Action::Connect { stream: id, address });
            self.links.mark_dirty(id);
            relayed.lanes.push((id, Batch::default()));
        }
    }

    fn staying_relays(&self, context: &Context) -> impl Iterator<Item = NodeId> {
        self.ids().filter(|id| self.is_heard(*id) && !context.members.is_leaving(*id))
    }

    /// Whether a node is a peer that is not silent.
    pub(super) fn is_heard(&self, node: NodeId) -> bool {
        self.contains(node) && !self.liveness.is_silent(node)
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.nodes.iter().find(|peer| peer.id == node).map(|peer| peer.address)
    }

    /// Closes those of the connections that are still open.
    pub(super) fn disconnect_all(
        &mut self,
        context: &mut Context,
        ids: impl IntoIterator<Item = ConnectionId>,
    ) {
        for id in ids {
            if self.links.get(id).is_some() {
                self.disconnect(context, id);
            }
        }
    }
}

/// Whether gossip's indirect probes still reach `node`.
fn may_be_relayed(context: &Context, node: NodeId) -> bool {
    context.members.node(node).is_some_and(|it| it.state.is_live() && it.state != State::Suspect)
}
