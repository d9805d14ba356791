//! What a cluster says that has nothing to do: whole nodes, with their heartbeats, but no shards.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_engine::node::{Keeps, Node, NodeAction, NodeConfig};
use piccolo_schema::time::Moment;

use super::scenarios::Setting;
use super::world::{World, seconds};

/// Time that a datagram is under way.
const DELAY: Duration = Duration::from_micros(300);

/// Bytes that each of the nodes sends in a second, on average over the time given: the cluster has
/// been quiet for a minute before.
pub fn bytes_a_second(seed: u64, setting: &Setting, time: Duration) -> u64 {
    let mut world = setting.cluster(seed);
    world.run(seconds(60));
    let mut idle = Idle::new(&mut world);
    // Nodes that do not know each other yet say more.
    idle.run(seconds(1));
    let before = idle.sent();
    idle.run(time);
    (idle.sent() - before) / setting.nodes as u64 * 1000 / time.as_millis() as u64
}

/// When a datagram arrives, at whom, from where, and what it says.
type Flight = (Moment, usize, SocketAddr, Vec<u8>);

struct Idle {
    now: Moment,
    nodes: Vec<(SocketAddr, Node)>,
    /// Datagrams by when they arrive, where, and from whom.
    flights: BinaryHeap<Reverse<Flight>>,
}

impl Idle {
    /// Nodes around the cores of that world.
    fn new(world: &mut World) -> Self {
        let config = NodeConfig { keeps: Keeps::Nothing, down_grace: seconds(30) };
        let now = world.now;
        let node = |node: &mut super::world::Node| {
            let gossip = node.gossip.take().expect("every node runs");
            (node.address, Node::new(config, gossip, now))
        };
        let nodes = world.nodes.iter_mut().map(node).collect();
        Self { now, nodes, flights: BinaryHeap::new() }
    }

    fn sent(&self) -> u64 {
        self.nodes.iter().map(|(_, node)| node.gossip_stats().bytes_out).sum()
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            // Nodes do not begin in step: each looks at its clock at another part of a millisecond.
            self.now = self.now + Duration::from_micros(200);
            while let Some(Reverse((at, ..))) = self.flights.peek()
                && *at <= self.now
            {
                let Some(Reverse((_, to, from, datagram))) = self.flights.pop() else { break };
                let taken = self.nodes[to].1.receive(self.now, from, &datagram);
                assert_eq!(taken, Ok(()));
                self.take_actions(to);
            }
            for place in 0..self.nodes.len() {
                if self.nodes[place].1.deadline() <= self.now {
                    self.nodes[place].1.advance(self.now);
                    self.take_actions(place);
                }
            }
        }
    }

    fn take_actions(&mut self, place: usize) {
        let from = self.nodes[place].0;
        while let Some(action) = self.nodes[place].1.next_action() {
            if let NodeAction::Send { to, datagram } = action
                && let Some(to) = self.nodes.iter().position(|(address, _)| *address == to)
            {
                self.flights.push(Reverse((self.now + DELAY, to, from, datagram)));
            }
        }
    }
}
