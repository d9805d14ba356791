//! A model of the engine's heartbeats, which tell gossip which members are reachable.
//!
//! There are ten per second, the rate at which a node retries an unresponsive peer, and each reply
//! counts for one lease period. Only heartbeats that reach a node other than the intended one are
//! really sent.

use std::time::Duration;

use piccolo_gossip::{Gossip, HeartbeatMessage, HeartbeatQuery, Member, State};
use piccolo_schema::time::Moment;

use super::world::World;

/// The same values as in a real node.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_secs(1);
/// Dead members still get heartbeats for this long.
const GRACE: Duration = Duration::from_secs(30);

impl World {
    /// Overrides from now on how many members a node reaches, including itself. Zero means fewer
    /// than half, so no quorum.
    pub fn set_reachable(&mut self, index: usize, reachable: u32) {
        self.nodes[index].reachable_override = Some(reachable);
        self.update_reachability(index);
    }

    /// Sends the heartbeats of all nodes.
    pub(super) fn send_heartbeats(&mut self) {
        self.now = self.now.max(self.next_heartbeat);
        self.next_heartbeat = self.now + HEARTBEAT_INTERVAL;
        for index in self.running() {
            if !self.is_paused(index) && self.gossip(index).cluster().is_some() {
                self.send_heartbeats_from(index);
                self.update_reachability(index);
            }
        }
    }

    fn send_heartbeats_from(&mut self, index: usize) {
        let (now, gossip) = (self.now, self.gossip(index));
        let me = gossip.me().id;
        let targets = |member: &&Member| {
            let is_past_grace = member.state == State::Dead && now.since(member.since) >= GRACE;
            member.id != me && member.state != State::Left && !is_past_grace
        };
        let targets: Vec<_> = gossip.members().filter(targets).map(|it| (it.peer, it.id)).collect();
        let cluster = gossip.cluster();
        for (to, id) in targets {
            let receiver = self.node_at(to).filter(|receiver| {
                !self.is_paused(*receiver) && self.nodes[*receiver].side == self.nodes[index].side
            });
            let Some(receiver) = receiver.map(|receiver| self.gossip(receiver)) else { continue };
            if receiver.me().id != id || receiver.cluster() != cluster {
                let request =
                    Some(HeartbeatQuery { sent: self.now, asks: false, has_report: false });
                let heartbeat = HeartbeatMessage { question: request, answer: None };
                self.with_gossip(index, |gossip, _| gossip.send_heartbeat(to, id, heartbeat));
            } else if receiver.deadline() != Moment::NEVER {
                self.nodes[index].last_replies.insert(id, now);
            }
        }
    }

    /// Tells a node's gossip which members are reachable.
    pub(super) fn update_reachability(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(gossip) = &mut node.gossip else { return };
        let others = match node.reachable_override {
            Some(0) => vec![Moment(0); 2],
            Some(reachable) => vec![Moment::NEVER; reachable as usize - 1],
            None => {
                let others = others(gossip);
                let answered = others.map(|other| node.last_replies.get(&other.id));
                answered.map(|sent| sent.map_or(Moment(0), |sent| *sent + LEASE)).collect()
            }
        };
        gossip.set_reachable_until(others);
    }
}

fn others(gossip: &Gossip) -> impl Iterator<Item = &Member> {
    let me = gossip.me().id;
    gossip.members().filter(move |member| member.id != me && member.state != State::Left)
}
