//! Three single-shard nodes whose links, turns, clock and slot migration a test controls.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::State;
use piccolo_ring::group::{ANY_RING, Effect, Group, Lane, LeaseGrants, Step};
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::{ClusterId, NodeId, Slot};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::link::{Welcome, write_welcome};
use piccolo_schema::slot_message::Records;
use piccolo_schema::time::Now;

use crate::shard::testing::{connect, show_members, single_shard};
use crate::shard::{Action, ConnectionId, Control, Members, NodeView, PeerView, Shard, protocol};
use crate::simulation::Switches;

/// The node that leads the slot at first.
pub(super) const A: NodeId = NodeId(1);
/// The slot's other voter. With two voters a leader needs no lease, and so no heartbeats.
pub(super) const B: NodeId = NodeId(2);
/// A node without a replica.
pub(super) const C: NodeId = NodeId(3);
const NODES: [NodeId; 3] = [A, B, C];

/// The key whose slot the cluster replicates. Keys that begin with `{k}` share the slot.
pub(super) const KEY: &str = "k";

/// The time after which a shard retries parked requests.
const RETRY: Duration = Duration::from_millis(5);

/// One direction of the link that `client` opened to `server`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Pipe {
    client: NodeId,
    server: NodeId,
    lane: Lane,
    carries_replies: bool,
}

/// The pipe for the requests, routes and replication messages of `from`.
pub(super) fn requests(from: NodeId, to: NodeId) -> Pipe {
    Pipe { client: from, server: to, lane: Lane::Ordinary, carries_replies: false }
}

/// The pipe for the replies and redirects of `from`.
pub(super) fn replies(from: NodeId, to: NodeId) -> Pipe {
    Pipe { client: to, server: from, lane: Lane::Ordinary, carries_replies: true }
}

impl Pipe {
    /// The same direction of the bulk link.
    pub(super) fn bulk(self) -> Self {
        Self { lane: Lane::Bulk, ..self }
    }
}

/// A connection of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    node: NodeId,
    pub(super) connection_id: ConnectionId,
}

/// The bytes in flight on a pipe: one packet for each turn of the sender.
struct Wire {
    pipe: Pipe,
    sender: Connection,
    receiver: Connection,
    packets: VecDeque<Vec<u8>>,
}

pub(super) struct Cluster {
    shards: [Shard; 3],
    wires: Vec<Wire>,
    paused: Vec<Pipe>,
    now: Now,
}

fn address(node: NodeId) -> SocketAddr {
    ([127, 0, 0, 1], node.0 as u16).into()
}

pub(super) fn slot() -> Slot {
    slot_of(KEY.as_bytes())
}

impl Cluster {
    /// `A` leads the slot of [`KEY`] and `B` follows. No other slot exists.
    pub(super) fn new() -> Self {
        Self::with_paused(&[])
    }

    /// As [`Self::new`], but the links of these pipes have not finished their handshakes.
    pub(super) fn with_paused(pipes: &[Pipe]) -> Self {
        let now = Now::default();
        let shards = NODES.map(|node| single_shard(node, now));
        let mut cluster = Self { shards, wires: Vec::new(), paused: pipes.to_vec(), now };
        for node in NODES {
            let others = NODES.into_iter().filter(|id| *id != node);
            let peers = others.map(|id| PeerView { id, address: address(id) }).collect();
            let members = Members { peers, features: SUPPORTED, ..Members::default() };
            cluster.shard(node).control(Control::Enter { cluster: ClusterId(7), create: false });
            show_members(cluster.shard(node), members);
        }
        for node in NODES {
            cluster.connect_links(node);
        }
        cluster.create_slot(A, slot());
        cluster.run();
        cluster.add_learner(B, 1);
        cluster.step(A, Step::Promote(B));
        assert!(cluster.group(A).config_committed() && cluster.group(B).has_vote());
        cluster
    }

    /// Tells `node` the states of `A`, `B` and `C`, as gossip would.
    pub(super) fn set_states(&mut self, node: NodeId, states: [State; 3]) {
        let view = |(id, state): (NodeId, State)| NodeView {
            id,
            name: id.0.to_string(),
            client: address(id),
            cluster_client: address(id),
            peer: address(id),
            state,
            zone: String::new(),
            weight: 1,
            shards: 1,
        };
        let nodes = NODES.into_iter().zip(states).map(view).collect();
        let members = Members { nodes, ..Members::clone(&self.shard(node).env.context.members) };
        show_members(self.shard(node), members);
    }

    /// Tells `node` that `peer` has left.
    pub(super) fn remove_peer(&mut self, node: NodeId, peer: NodeId) {
        let mut members = Members::clone(&self.shard(node).env.context.members);
        members.peers.retain(|it| it.id != peer);
        show_members(self.shard(node), members);
    }

    pub(super) fn set_switches(&mut self, switches: Switches) {
        self.shards.iter_mut().for_each(|shard| shard.env.context.switches = switches);
    }

    pub(super) fn pause_pops(&mut self, node: NodeId, paused: bool) {
        let mut members = Members::clone(&self.shard(node).env.context.members);
        members.is_about_to_depart = paused;
        show_members(self.shard(node), members);
    }

    pub(super) fn have_pops_ended(&mut self, node: NodeId) -> bool {
        self.shard(node).env.context.own_state().report.lock().have_pops_ended
    }

    /// Stops `node` as far as shards notice: it closes its clients, and the others hear of it.
    pub(super) fn begin_shutdown(&mut self, node: NodeId) {
        self.shard(node).control(Control::EndClients);
        for other in NODES.into_iter().filter(|id| *id != node) {
            let mut members = Members::clone(&self.shard(other).env.context.members);
            members.over.insert(node);
            show_members(self.shard(other), members);
        }
    }

    /// Whether a stopping node would exit now.
    pub(super) fn may_exit(&mut self, node: NodeId) -> bool {
        self.shard(node).env.context.own_shared_counters().unfinished_work() == 0
    }

    /// Creates a slot with `node` as its only voter.
    pub(super) fn create_slot(&mut self, node: NodeId, slot: Slot) {
        let shard = self.shard(node);
        shard.slots.create_slot(&mut shard.env, slot, None);
    }

    pub(super) fn connect_links(&mut self, client: NodeId) {
        while let Some(action) = self.shard(client).next_action() {
            let Action::Connect { stream: connection_id, address } = action else {
                panic!("{action:?}")
            };
            let server = NodeId(address.port().into());
            // A shard opens the ordinary link first.
            let is_bulk = self.wires.iter().any(|wire| wire.pipe == requests(client, server));
            let lane = if is_bulk { Lane::Bulk } else { Lane::Ordinary };
            let near = Connection { node: client, connection_id };
            let far = Connection { node: server, connection_id: self.shard(server).accept_link() };
            for (carries_replies, sender, receiver) in [(false, near, far), (true, far, near)] {
                let pipe = Pipe { client, server, lane, carries_replies };
                self.wires.push(Wire { pipe, sender, receiver, packets: VecDeque::new() });
            }
        }
    }

    pub(super) fn shard(&mut self, node: NodeId) -> &mut Shard {
        &mut self.shards[node.0 as usize - 1]
    }

    pub(super) fn group(&mut self, node: NodeId) -> &Group {
        self.shard(node).slots.group(slot()).unwrap()
    }

    /// Calls the replica of `node`, and runs its effects.
    pub(super) fn act(
        &mut self,
        node: NodeId,
        act: impl FnOnce(&mut Group, &dyn LeaseGrants, &mut Vec<Effect>),
    ) {
        let shard = self.shard(node);
        let slot_index = shard.slots.slot_index(slot());
        shard.slots.with_group_then_run_effects(&mut shard.env, slot_index, act);
    }

    /// Has `A` send the slot, which must be empty, to a new learner.
    pub(super) fn add_learner(&mut self, node: NodeId, snapshot: u64) {
        self.step(A, Step::Learn(node));
        self.act(A, |group, _, out| {
            group.open_snapshot(node, snapshot, ANY_RING, out);
            group.send_snapshot_chunk(node, Records::new(), None, out);
        });
        self.run();
    }

    /// Takes a rebalancing step, and runs as far as the paused pipes allow.
    pub(super) fn step(&mut self, leader: NodeId, step: Step) {
        self.act(leader, |group, _, out| group.take_step(step, out));
        self.run();
    }

    /// Completes a leader transfer.
    pub(super) fn transfer(&mut self, from: NodeId, to: NodeId) {
        self.step(from, Step::Transfer(to));
        assert!(self.group(to).serves());
    }

    /// Starts an election with a pre-vote, and runs as far as the paused pipes allow.
    pub(super) fn campaign(&mut self, node: NodeId) {
        self.act(node, |group, grants, out| group.campaign(grants, out));
        self.run();
    }

    /// Stops [`Self::run`] from delivering the packets of a pipe.
    pub(super) fn pause(&mut self, pipe: Pipe) {
        self.paused.push(pipe);
    }

    /// As [`Self::resume`], but the nodes take no turn yet.
    pub(super) fn unpause(&mut self, pipe: Pipe) {
        self.paused.retain(|paused| *paused != pipe);
    }

    pub(super) fn resume(&mut self, pipe: Pipe) {
        self.unpause(pipe);
        self.run();
    }

    /// Delivers the oldest packet of a paused pipe. The receiver takes no turn yet.
    pub(super) fn deliver_one(&mut self, pipe: Pipe) {
        let wire = self.wires.iter_mut().find(|wire| wire.pipe == pipe).unwrap();
        let (receiver, packet) = (wire.receiver, wire.packets.pop_front());
        self.receive(receiver, &packet.expect("a packet is in flight"));
    }

    /// Resumes a pipe that was paused from the start, with a welcome that advertises these
    /// features.
    pub(super) fn resume_with_features(&mut self, pipe: Pipe, features: u64) {
        let wire = self.wires.iter_mut().find(|wire| wire.pipe == pipe).unwrap();
        let welcome = Welcome { from: pipe.server, protocol: PROTOCOL.1, features };
        wire.packets[0].clear();
        write_welcome(&welcome, &mut wire.packets[0]);
        self.resume(pipe);
    }

    /// Delivers the oldest packet of a paused pipe, and runs.
    pub(super) fn pass_one(&mut self, pipe: Pipe) {
        self.deliver_one(pipe);
        self.run();
    }

    /// Has all nodes take turns, until no packet can be delivered.
    pub(super) fn run(&mut self) {
        assert!((0..100).any(|_| !self.run_round()), "the nodes keep sending");
    }

    /// As [`Self::run`], and also takes the turns that resume held requests.
    pub(super) fn run_held_requests(&mut self) {
        assert!((0..100).any(|_| {
            self.run();
            !self.shards.iter().any(|shard| shard.slots.has_more_work())
        }));
    }

    /// Has each node take one turn, and delivers the packets. Returns whether there were any.
    pub(super) fn run_round(&mut self) -> bool {
        self.shards.iter_mut().for_each(Shard::turn);
        let mut arrivals = Vec::new();
        for index in 0..self.wires.len() {
            let packet = self.take_output(self.wires[index].sender);
            let wire = &mut self.wires[index];
            wire.packets.extend((!packet.is_empty()).then_some(packet));
            if !self.paused.contains(&wire.pipe) {
                let receiver = wire.receiver;
                arrivals.extend(wire.packets.drain(..).map(|packet| (receiver, packet)));
            }
        }
        for (receiver, packet) in &arrivals {
            self.receive(*receiver, packet);
        }
        !arrivals.is_empty()
    }

    /// Closes the ordinary link that `client` opened to `server`, with its packets in flight, and
    /// lets `client` open a new one.
    pub(super) fn break_link(&mut self, client: NodeId, server: NodeId) {
        self.close_link(client, server);
        self.wait(Duration::from_millis(100));
        self.connect_links(client);
        self.run();
        self.wait(Duration::from_millis(100));
    }

    /// As [`Self::break_link`], without a new link.
    pub(super) fn close_link(&mut self, client: NodeId, server: NodeId) {
        let pipes = [requests(client, server), replies(server, client)];
        for wire in self.wires.extract_if(.., |it| pipes.contains(&it.pipe)).collect::<Vec<_>>() {
            self.disconnect(wire.sender);
        }
        self.paused.retain(|pipe| !pipes.contains(pipe));
    }

    /// As [`Self::break_link`], but only `client` notices. Returns the server's end of the link,
    /// and the bytes that are still on their way to it.
    pub(super) fn abandon_link(&mut self, client: NodeId, server: NodeId) -> (Connection, Vec<u8>) {
        self.wires.retain(|wire| wire.pipe != replies(server, client));
        let wire = self.wires.iter_mut().find(|it| it.pipe == requests(client, server)).unwrap();
        let in_flight = (wire.receiver, wire.packets.drain(..).flatten().collect());
        self.break_link(client, server);
        in_flight
    }

    pub(super) fn disconnect(&mut self, connection: Connection) {
        self.shard(connection.node).closed(connection.connection_id);
    }

    /// Whether the node has not closed the client's connection.
    pub(super) fn is_open(&mut self, client: Connection) -> bool {
        self.shard(client.node).clients.connections.get(client.connection_id).is_some()
    }

    /// Whether the node has sent the client's last reply, and would close the socket now.
    pub(super) fn is_finished(&mut self, client: Connection) -> bool {
        self.shard(client.node).sent(client.connection_id, 0)
    }

    /// Advances the clock until parked requests are retried, and runs.
    pub(super) fn retry(&mut self) {
        self.wait(RETRY);
    }

    /// Takes effect with the next [`Self::wait`].
    pub(super) fn advance_wall_clock(&mut self, time: Duration) {
        self.now.wall.0 += time.as_millis() as u64;
    }

    /// Advances the clock, and runs.
    pub(super) fn wait(&mut self, time: Duration) {
        self.advance_clock(time);
        self.run();
    }

    /// Advances the clock. The nodes take no turn yet.
    pub(super) fn advance_clock(&mut self, time: Duration) {
        self.now.moment = self.now.moment + time;
        for shard in &mut self.shards {
            shard.set_now(self.now);
        }
    }

    pub(super) fn client(&mut self, node: NodeId) -> Connection {
        Connection { node, connection_id: connect(self.shard(node)) }
    }

    /// Passes bytes to a node, which takes no turn yet.
    pub(super) fn receive(&mut self, connection: Connection, bytes: &[u8]) {
        self.shard(connection.node).received(connection.connection_id, bytes);
    }

    /// Sends a command, and runs.
    pub(super) fn send(&mut self, client: Connection, words: &[&str]) {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        self.receive(client, &protocol::encode_command(&words));
        self.run();
    }

    /// Resumes all pipes and lets all retries happen. Returns what the client has received.
    pub(super) fn finish(&mut self, client: Connection) -> Vec<u8> {
        self.paused.clear();
        self.run();
        for _ in 0..4 {
            self.retry();
        }
        self.take_output(client)
    }

    pub(super) fn take_output(
        &mut self,
        Connection { node, connection_id }: Connection,
    ) -> Vec<u8> {
        let (shard, mut bytes) = (self.shard(node), Vec::new());
        while !shard.output(connection_id).is_empty() {
            let length = shard.output(connection_id).len();
            bytes.extend_from_slice(shard.output(connection_id));
            shard.sent(connection_id, length);
        }
        bytes
    }
}
