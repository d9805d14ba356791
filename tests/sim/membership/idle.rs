//! Measures the network traffic of an idle cluster: whole nodes with heartbeats, but without
//! shards.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_core::node::{Node, NodeAction, NodeConfig, Persistence};
use piccolo_schema::time::{Moment, Now};

use super::scenarios::Setting;
use super::world::{World, seconds};
use crate::cluster::wall;

/// The latency of a datagram.
const DELAY: Duration = Duration::from_micros(300);

/// How often a node reads its system clock, as in the real reactor.
const CLOCK_INTERVAL: Duration = Duration::from_millis(50);

/// The average bytes per second that a node sends during `time`, after a minute of warm-up.
pub fn bytes_per_second(seed: u64, setting: &Setting, time: Duration) -> u64 {
    let mut world = setting.cluster(seed);
    world.run(seconds(60));
    let mut idle = Idle::new(&mut world);
    // Nodes send more until they have exchanged their first heartbeats.
    idle.run(seconds(1));
    let before = idle.sent();
    idle.run(time);
    (idle.sent() - before) / setting.nodes as u64 * 1000 / time.as_millis() as u64
}

/// A datagram in flight: (arrival time, receiver, sender, bytes).
type InFlight = (Moment, usize, SocketAddr, Vec<u8>);

struct Idle {
    now: Moment,
    next_clock_reading: Moment,
    nodes: Vec<(SocketAddr, Node)>,
    /// The datagrams in flight, earliest arrival first.
    in_flight: BinaryHeap<Reverse<InFlight>>,
}

impl Idle {
    /// Builds whole nodes from the gossip state of `world`.
    fn new(world: &mut World) -> Self {
        let config = NodeConfig { keeps: Persistence::Nothing, down_grace: seconds(30) };
        let now = world.now;
        let node = |node: &mut super::world::Node| {
            let gossip = node.gossip.take().expect("every node runs");
            (node.address, Node::new(config, gossip, now))
        };
        let nodes = world.nodes.iter_mut().map(node).collect();
        Self { now, next_clock_reading: now, nodes, in_flight: BinaryHeap::new() }
    }

    fn sent(&self) -> u64 {
        self.nodes.iter().map(|(_, node)| node.gossip_stats().bytes_out).sum()
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            if self.now >= self.next_clock_reading {
                self.next_clock_reading = self.now + CLOCK_INTERVAL;
                let now = Now { moment: self.now, wall: wall(self.now, 0) };
                self.nodes.iter_mut().for_each(|(_, node)| node.observe_clock(now, &[]));
            }
            // Nodes are not in step: their timers fire at different fractions of a millisecond.
            self.now = self.now + Duration::from_micros(200);
            while let Some(Reverse((at, ..))) = self.in_flight.peek()
                && *at <= self.now
            {
                let Some(Reverse((_, to, from, datagram))) = self.in_flight.pop() else { break };
                let result = self.nodes[to].1.receive(self.now, from, &datagram);
                assert_eq!(result, Ok(()));
                self.take_actions(to);
            }
            for index in 0..self.nodes.len() {
                if self.nodes[index].1.deadline() <= self.now {
                    self.nodes[index].1.advance(self.now);
                    self.take_actions(index);
                }
            }
        }
    }

    fn take_actions(&mut self, index: usize) {
        let from = self.nodes[index].0;
        while let Some(action) = self.nodes[index].1.next_action() {
            if let NodeAction::Send { to, datagram } = action
                && let Some(to) = self.nodes.iter().position(|(address, _)| *address == to)
            {
                self.in_flight.push(Reverse((self.now + DELAY, to, from, datagram)));
            }
        }
    }
}
