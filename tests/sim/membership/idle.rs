//! Measures the network traffic of an idle cluster: whole nodes with heartbeats, but without
//! shards.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_core::node::{Node, NodeAction, NodeConfig, NodeOutput, Persistence, TickInput};
use piccolo_schema::time::{Moment, Now};

use super::scenarios::Setting;
use super::world::{World, seconds};
use crate::cluster::wall;

/// The step of time, and the latency of a datagram.
const STEP: Duration = Duration::from_millis(1);

/// What the average node sends in a second.
#[derive(Clone, Copy, Debug)]
pub struct Traffic {
    /// Gossip and heartbeats.
    pub datagrams: u64,
    /// Their payload.
    pub bytes: u64,
}

/// The traffic during `time`, after a minute of warm-up.
///
/// # Panics
///
/// If a node then lacks the lease of another owner of one of its slots.
pub fn traffic(seed: u64, setting: &Setting, time: Duration) -> Traffic {
    let mut world = setting.cluster(seed);
    // The highest number of replicas that any member asks for applies.
    world.nodes[0].gossip.as_mut().expect("every node runs").set_copies(world.now, 3);
    world.run(seconds(60));
    let mut idle = Idle::new(&mut world);
    // All pairs exchange heartbeats at first, and passive peers then pause for some seconds.
    idle.run(seconds(7));
    let before = idle.sent();
    idle.run(time);
    for Host { node, .. } in idle.hosts.values() {
        assert_eq!(node.target().placement.replicas(), 3);
        let owners = node.target().placement.ranges().map(|(_, owners)| owners);
        let mut sharers = owners.filter(|owners| owners.contains(&node.me())).flatten();
        let is_held = |id| node.leases().get(id).is_some_and(|lease| lease.is_held(idle.now));
        assert!(sharers.all(|id| *id == node.me() || is_held(*id)), "{}", node.name());
    }
    let rate = |count: u64| count * 1000 / setting.nodes as u64 / time.as_millis() as u64;
    let (datagrams, bytes) = idle.sent();
    Traffic { datagrams: rate(datagrams - before.0), bytes: rate(bytes - before.1) }
}

struct Idle {
    now: Moment,
    hosts: BTreeMap<SocketAddr, Host>,
}

struct Host {
    node: Node,
    /// When the node next runs, as the reactor would.
    wakes_at: Moment,
    /// The unread datagrams, with their senders.
    socket: Vec<(SocketAddr, Vec<u8>)>,
}

impl Idle {
    /// Builds whole nodes from the gossip state of `world`. Their ticks are not in step.
    fn new(world: &mut World) -> Self {
        let config = NodeConfig { keeps: Persistence::Nothing, down_grace: seconds(30) };
        let now = world.now;
        let host = |(index, host): (u32, &mut super::world::Node)| {
            let gossip = host.gossip.take().expect("every node runs");
            let node = Node::new(config, gossip, now - STEP * (index % 100));
            (host.address, Host { node, wakes_at: now, socket: Vec::new() })
        };
        Self { now, hosts: (0..).zip(&mut world.nodes).map(host).collect() }
    }

    fn sent(&self) -> (u64, u64) {
        let stats = self.hosts.values().map(|host| host.node.gossip_stats());
        stats.fold((0, 0), |sum, it| (sum.0 + it.datagrams_out, sum.1 + it.bytes_out))
    }

    fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now = self.now + STEP;
            let mut sent = Vec::new();
            for (from, host) in self.hosts.iter_mut().filter(|(_, it)| it.wakes_at <= self.now) {
                host.run(self.now);
                while let Some(output) = host.node.next_output() {
                    if let NodeOutput::Action(NodeAction::Send { to, datagram }) = output {
                        sent.push((*from, to, datagram));
                    }
                }
            }
            for (from, to, datagram) in sent {
                let Some(host) = self.hosts.get_mut(&to) else { continue };
                host.socket.push((from, datagram));
                if !host.node.batches_datagrams() {
                    host.wakes_at = self.now;
                }
            }
        }
    }
}

impl Host {
    fn run(&mut self, now: Moment) {
        for (from, datagram) in std::mem::take(&mut self.socket) {
            assert_eq!(self.node.receive(now, from, &datagram), Ok(()));
        }
        let system = Now { moment: now, wall: wall(now, 0) };
        self.node.tick(system, TickInput::default(), &[], |_| None);
        self.wakes_at = self.node.tick_deadline();
    }
}
