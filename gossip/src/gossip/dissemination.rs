//! SWIM's infection-style dissemination: updates are piggybacked on other messages and sent in
//! gossip rounds, each a bounded number of times.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;

use crate::gossip::Gossip;
use crate::member::{Member, State};
use crate::protocol::message::Body;
use crate::timers::Timer;

/// Updates considered for one datagram: more than can fit.
const CANDIDATES_MAX: usize = 24;

/// Number of datagrams that carry a leave message: to as many members, or repeatedly to fewer. The
/// leave goes unnoticed only if all of them are lost.
const LEAVE_DATAGRAMS: usize = 8;

/// The retransmit queue: members with a recent update. The entry is read from the table at the time
/// of sending.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rumors {
    /// Keyed by send count and name, so the least sent goes first.
    queue: BTreeMap<(u32, String), Rumor>,
    /// The send count, by name.
    sends: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, Default)]
struct Rumor {
    /// Members that already have the update: they sent it to us, or we sent it to them. Every
    /// member gets it once before any gets it twice, so that chance leaves out no member of a small
    /// cluster.
    recipients: Vec<NodeId>,
}

impl Rumor {
    fn is_pending_for(&self, id: NodeId) -> bool {
        !self.recipients.contains(&id)
    }
}

impl Rumors {
    /// Queues an update about a member, replacing any older one. `sender` already has it.
    pub(crate) fn add(&mut self, name: &str, sender: NodeId) {
        if let Some(sends) = self.sends.insert(name.to_owned(), 0) {
            self.queue.remove(&(sends, name.to_owned()));
        }
        self.queue.insert((0, name.to_owned()), Rumor { recipients: vec![sender] });
    }

    fn clear(&mut self) {
        self.queue.clear();
        self.sends.clear();
    }

    /// Records that `id` already has the update about a member.
    pub(crate) fn mark_known_to(&mut self, name: &str, id: NodeId) {
        let Some(sends) = self.sends.get(name) else { return };
        if let Some(rumor) = self.queue.get_mut(&(*sends, name.to_owned()))
            && rumor.recipients.len() < RECIPIENTS_MAX
            && rumor.is_pending_for(id)
        {
            rumor.recipients.push(id);
        }
    }

    fn is_pending_for(&self, id: NodeId) -> bool {
        self.queue.values().any(|rumor| rumor.is_pending_for(id))
    }

    /// Names whose updates `id` lacks: `first` if it is among them, then the least sent.
    fn pending_for(&self, id: NodeId, first: &str) -> Vec<String> {
        let key = self.sends.get(first).map(|sends| (*sends, first.to_owned()));
        let first = key.and_then(|key| self.queue.get_key_value(&key));
        let others =
            self.queue.iter().filter(|(key, _)| first.is_none_or(|(first, _)| first != *key));
        let pending = first.into_iter().chain(others).filter(|(_, rumor)| rumor.is_pending_for(id));
        pending.take(CANDIDATES_MAX).map(|((_, name), _)| name.clone()).collect()
    }

    /// Records a send, and drops the update once it has been sent `sends_max` times.
    fn record_send(&mut self, name: &str, to: NodeId, sends_max: u32) {
        self.mark_known_to(name, to);
        let Some(sends) = self.sends.get_mut(name) else { return };
        let Some(rumor) = self.queue.remove(&(*sends, name.to_owned())) else { return };
        *sends += 1;
        if *sends >= sends_max {
            self.sends.remove(name);
        } else {
            self.queue.insert((*sends, name.to_owned()), rumor);
        }
    }

    /// Called when every member has had the updates once: resends those that are still queued, in
    /// case they were lost.
    fn reset_recipients(&mut self) {
        for rumor in self.queue.values_mut() {
            rumor.recipients.clear();
        }
    }
}

/// Maximum number of recipients remembered per update. Beyond that, some may get it twice.
const RECIPIENTS_MAX: usize = 64;

/// How many times an update is sent in a cluster of this size.
fn sends_max(multiplier: u32, members: usize) -> u32 {
    multiplier * (members as f64 + 1.0).log10().ceil().max(1.0) as u32
}

impl Gossip {
    /// Sends a message with as many piggybacked updates as fit. If the receiver is suspect or dead,
    /// that update comes first so that it can refute (Lifeguard's Buddy System).
    pub(crate) fn send_piggybacked(&mut self, to: SocketAddr, to_id: NodeId, body: Body) {
        self.send_piggybacked_about(to, to_id, body, to_id);
    }

    /// Like [`Self::send_piggybacked`], but puts a suspicion or death of the member `about` first.
    pub(crate) fn send_piggybacked_about(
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
        let mut names = self.rumors.pending_for(to_id, &self.name);
        names.retain(|name| updates.first().is_none_or(|suspected| suspected.name != *name));
        updates.extend(names.iter().filter_map(|name| self.table.get(name).cloned()));
        let count = self.send(to, to_id, body, updates);
        let sends_max = sends_max(self.config.retransmit_multiplier, self.table.live());
        for name in names.iter().take(count.saturating_sub(extra)) {
            self.rumors.record_send(name, to_id, sends_max);
        }
    }

    /// Runs one gossip round, and schedules the next while updates are queued.
    pub(crate) fn run_gossip_round(&mut self, now: Moment) {
        let mut peers = self.peers_with_pending_updates();
        if peers.is_empty() {
            self.rumors.reset_recipients();
            peers = self.peers_with_pending_updates();
        }
        if peers.is_empty() {
            // There is no other live member. A later newcomer gets the whole table.
            self.rumors.clear();
        }
        let (drawn, _) = peers.partial_shuffle(&mut self.rng, self.config.gossip_fanout);
        for (to, id) in drawn.iter().copied() {
            self.send_piggybacked(to, id, Body::Gossip);
        }
        if !self.rumors.queue.is_empty() {
            self.timers.set(Timer::Gossip, now + self.config.gossip_interval);
        }
    }

    fn peers_with_pending_updates(&self) -> Vec<(SocketAddr, NodeId)> {
        let peers = self.table.iter().filter(|member| {
            member.state.is_live() && member.id != self.id && self.rumors.is_pending_for(member.id)
        });
        peers.map(|member| (member.peer, member.id)).collect()
    }

    /// Sends our final update to several members.
    pub(crate) fn send_leave(&mut self) {
        let last = self.me().clone();
        let recipients = self.random_peers(LEAVE_DATAGRAMS, |_| true);
        for (to, id) in
            recipients.iter().cycle().take(recipients.len().max(LEAVE_DATAGRAMS)).copied()
        {
            self.send(to, id, Body::Gossip, vec![last.clone()]);
        }
    }

    /// Up to `count` distinct random live members that pass the filter, excluding this node.
    pub(crate) fn random_peers(
        &mut self,
        count: usize,
        fits: impl Fn(&Member) -> bool,
    ) -> Vec<(SocketAddr, NodeId)> {
        let peers = self
            .table
            .iter()
            .filter(|member| member.state.is_live() && member.id != self.id && fits(member));
        let mut peers: Vec<_> = peers.map(|member| (member.peer, member.id)).collect();
        let (drawn, _) = peers.partial_shuffle(&mut self.rng, count);
        drawn.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::gossip::merge::Source;
    use crate::member::tests::{member, single_node_cluster};
    use crate::protocol::wire;

    /// A member that suspects us gets our refutation with the next message, however many nodes join
    /// in the meantime.
    #[test]
    fn a_refutation_is_sent_before_other_updates() {
        let (mut gossip, sender) = (single_node_cluster("z"), member("m100", 100));
        let mut updates: Vec<_> = (100..300).map(|id| member(&format!("m{id}"), id)).collect();
        updates.push(Member { state: State::Suspect, ..gossip.me().clone() });
        gossip.merge(Moment(1), sender.id, updates, Source::Gossip);
        gossip.send_piggybacked(sender.peer, sender.id, Body::Gossip);
        let sent = std::iter::from_fn(|| gossip.next_action()).find_map(|action| match action {
            Action::Send { datagram, .. } => wire::decode(&datagram).ok(),
            _ => None,
        });
        assert_eq!(sent.unwrap().updates[0].name, "z");
    }

    #[test]
    fn updates_are_sent_a_bounded_number_of_times_least_sent_first() {
        assert_eq!([1, 9, 10, 99, 100].map(|n| sends_max(4, n)), [4, 4, 8, 8, 12]);
        let (a, b, c) = (NodeId(1), NodeId(2), NodeId(3));
        let mut rumors = Rumors::default();
        rumors.add("x", a);
        rumors.add("y", a);
        assert!(!rumors.is_pending_for(a) && rumors.is_pending_for(b));
        rumors.record_send("x", b, 2);
        assert_eq!(
            (rumors.pending_for(b, "x"), rumors.pending_for(c, "")),
            (vec!["y".into()], ["y", "x"].map(String::from).to_vec())
        );
        assert_eq!(rumors.pending_for(c, "x"), ["x", "y"]);
        rumors.record_send("x", c, 2);
        rumors.record_send("y", b, 3);
        rumors.mark_known_to("y", c);
        assert!(!rumors.is_pending_for(b) && !rumors.is_pending_for(c));
        rumors.reset_recipients();
        assert_eq!(rumors.pending_for(c, ""), ["y"]);
    }
}
