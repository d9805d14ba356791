//! SWIM's infection-style dissemination: updates are piggybacked on other messages and sent in
//! gossip rounds, each a bounded number of times.

use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;

use super::Gossip;
use crate::member::{Member, State};
use crate::protocol::message::Body;
use crate::retransmit_queue::sends_max;
use crate::timers::Timer;

impl Gossip {
    /// Sends a message with as many piggybacked updates as fit. If the receiver is suspect or dead,
    /// that update comes first so that it can refute (Lifeguard's Buddy System).
    pub(super) fn send_piggybacked(&mut self, to: SocketAddr, to_id: NodeId, body: Body) {
        self.send_piggybacked_about(to, to_id, body, to_id);
    }

    /// Like [`Self::send_piggybacked`], but puts a suspicion or death of the member `about` first.
    pub(super) fn send_piggybacked_about(
        &mut self,
        to: SocketAddr,
        to_id: NodeId,
        body: Body,
        about: NodeId,
    ) {
        let suspected = self.table.with_id(about);
        let suspected = suspected.filter(|m| matches!(m.state, State::Suspect | State::Dead));
        let mut updates: Vec<Member> = suspected.cloned().into_iter().collect();
        let extra = updates.len();
        // Our own update next: it may be a refutation, which must not wait behind other updates.
        let mut names = self.retransmits.pending_for(to_id, &self.name);
        names.retain(|name| updates.first().is_none_or(|suspected| suspected.name != *name));
        updates.extend(names.iter().filter_map(|name| self.table.get(name).cloned()));
        let count = self.send(to, to_id, body, updates);
        let sends_max = sends_max(self.config.retransmit_multiplier, self.table.live_count());
        for name in names.iter().take(count.saturating_sub(extra)) {
            self.retransmits.record_send(name, to_id, sends_max);
        }
    }

    /// Queues our own entry for dissemination again.
    pub(super) fn requeue_own_update(&mut self, now: Moment) {
        self.retransmits.add(&self.name, self.id);
        self.schedule_gossip(now);
    }

    /// Schedules a gossip round, unless one is scheduled or this node is in no cluster.
    pub(super) fn schedule_gossip(&mut self, now: Moment) {
        if self.cluster.is_some() {
            self.timers.set_at_latest(Timer::Gossip, now + self.config.gossip_interval);
        }
    }

    /// Runs one gossip round, and schedules the next while updates are queued.
    pub(super) fn run_gossip_round(&mut self, now: Moment) {
        let mut peers = self.peers_with_pending_updates();
        if peers.is_empty() {
            self.retransmits.reset_recipients();
            peers = self.peers_with_pending_updates();
        }
        if peers.is_empty() {
            // There is no other live member. A later newcomer gets the whole table.
            self.retransmits.clear();
        }
        let (drawn, _) = peers.partial_shuffle(&mut self.rng, self.config.gossip_fanout);
        for (to, id) in drawn.iter().copied() {
            self.send_piggybacked(to, id, Body::Gossip);
        }
        if !self.retransmits.is_empty() {
            self.timers.set(Timer::Gossip, now + self.config.gossip_interval);
        }
    }

    /// The other live members that are not yet known to have every queued update.
    fn peers_with_pending_updates(&self) -> Vec<(SocketAddr, NodeId)> {
        let peers = self.table.iter().filter(|member| {
            member.state.is_live()
                && member.id != self.id
                && self.retransmits.is_unsent_to(member.id)
        });
        peers.map(|member| (member.peer, member.id)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::gossip::merge::UpdateSource;
    use crate::gossip::tests::single_node_cluster;
    use crate::member::tests::member;
    use crate::protocol::wire::decode;

    /// A member that suspects us gets our refutation with the next message, however many nodes join
    /// in the meantime.
    #[test]
    fn a_refutation_is_sent_before_other_updates() {
        let (mut gossip, sender) = (single_node_cluster("z"), member("m100", 100));
        let mut updates: Vec<_> = (100..300).map(|id| member(&format!("m{id}"), id)).collect();
        updates.push(Member { state: State::Suspect, ..gossip.me().clone() });
        gossip.merge(Moment(1), sender.id, updates, UpdateSource::Gossip);
        gossip.send_piggybacked(sender.peer, sender.id, Body::Gossip);
        let sent = std::iter::from_fn(|| gossip.next_action()).find_map(|action| match action {
            Action::Send { datagram, .. } => decode(&datagram).ok(),
            _ => None,
        });
        assert_eq!(sent.unwrap().updates[0].name, "z");
    }
}
