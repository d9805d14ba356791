//! The event loop and virtual network of the membership simulator: delay, loss, duplication,
//! partitions, pauses and crashes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use piccolo_gossip::{Action, Config, Event, Gossip, Keys, Me, Member, Roster, Start, State};
use piccolo_schema::features;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::limits::PROTOCOL;
use piccolo_schema::locator::LocatorRequest;
use piccolo_schema::time::Moment;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// What the network does to datagrams.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    /// The shortest and longest latency, in microseconds.
    pub delay_micros: (u64, u64),
    /// The fraction of datagrams that are lost.
    pub loss: f64,
    /// The fraction of datagrams that arrive twice.
    pub duplication: f64,
}

/// A simulated node. At most one instance of it runs at a time.
#[derive(Debug)]
pub struct Node {
    /// Its name, which all its instances share.
    pub name: String,
    /// Its real address.
    pub address: SocketAddr,
    /// The seeds through which it joins.
    pub seeds: Vec<SocketAddr>,
    /// The gossip state of its instance, if one runs.
    pub gossip: Option<Gossip>,
    /// Its side of a partition. Nodes on different sides cannot reach each other.
    pub side: u8,
    /// The gossip events since its start.
    pub events: Vec<Event>,
    /// The cluster keys with which it signs datagrams.
    pub keys: Option<Keys>,
    /// The range of protocol versions that it supports.
    pub protocol: (u16, u16),
    /// Its feature bits.
    pub features: u64,
    /// The locator that it asks for. Without a request, it needs the plain one.
    pub locator_request: Option<LocatorRequest>,
    /// Its `--cluster-name`.
    pub cluster_name: Option<&'static str>,
    /// Stand-ins for the hashes of its passwords. With `None`, it compares none.
    pub passwords: Option<Vec<[u8; 32]>>,
    /// The address that it advertises: its real one, unless a test sets a wrong one.
    pub advertised: SocketAddr,
    /// The number of reachable members, if a test overrides it. Zero means fewer than half.
    pub(super) reachable_override: Option<u32>,
    /// When each member last replied to its heartbeat.
    pub(super) last_replies: BTreeMap<NodeId, Moment>,
    /// The node is paused until this time, and its datagrams are queued.
    paused_until: Moment,
    /// After the pause, run timers before reading datagrams, as a caller might that breaks the
    /// contract of `Gossip`.
    timers_first: bool,
    /// The node's next deadline, as recorded in the world's timer queue.
    due: Moment,
}

/// A start mode that joins an existing cluster and never bootstraps one.
pub const JOIN_ONLY: Start = Start::Join { expect: 0, cluster_if_created: ClusterId::NONE };

/// All nodes, and the network between them.
#[derive(Debug)]
pub struct World {
    /// The virtual time.
    pub now: Moment,
    /// Makes every random choice.
    pub rng: Xoshiro256PlusPlus,
    /// What happens to datagrams.
    pub conditions: NetworkConditions,
    /// The configuration of nodes started from now on.
    pub config: Config,
    /// The cluster keys of nodes added from now on.
    pub keys: Option<Keys>,
    /// Indexed by node number.
    pub nodes: Vec<Node>,
    /// Every datagram sent, if recording is on.
    pub recorded: Option<Vec<Vec<u8>>>,
    /// The datagrams in flight, earliest arrival first.
    in_flight: BinaryHeap<Reverse<InFlight>>,
    /// The timer queue: (deadline, node).
    timers: BTreeSet<(Moment, usize)>,
    /// When heartbeats are sent next.
    pub(super) next_heartbeat: Moment,
    number: u64,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct InFlight {
    at: Moment,
    number: u64,
    from: SocketAddr,
    to: SocketAddr,
    datagram: Vec<u8>,
}

/// The address of a host of the virtual network, by number from 1 on.
pub fn address(host: u16) -> SocketAddr {
    let [high, low] = host.to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 7380))
}

/// Shorthand for [`Duration::from_secs`].
pub fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl World {
    /// Creates a network whose conditions the seed determines, with at most the given loss.
    pub fn new(seed: u64, loss_max: f64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let slow = rng.random_range(200..20_000);
        let conditions = NetworkConditions {
            delay_micros: (50, slow),
            loss: rng.random_range(0.0..=loss_max),
            duplication: rng.random_range(0.0..0.1),
        };
        Self {
            now: Moment(1_000_000),
            rng,
            conditions,
            config: Config::default(),
            keys: None,
            nodes: Vec::new(),
            recorded: None,
            in_flight: BinaryHeap::new(),
            timers: BTreeSet::new(),
            next_heartbeat: Moment(0),
            number: 0,
        }
    }

    /// Adds a node with its own address, without starting it. Returns its number.
    pub fn add(&mut self, name: &str, seeds: &[SocketAddr]) -> usize {
        let index = self.nodes.len();
        self.nodes.push(Node {
            name: name.to_owned(),
            address: address(index as u16 + 1),
            seeds: seeds.to_vec(),
            gossip: None,
            side: 0,
            events: Vec::new(),
            keys: self.keys.clone(),
            protocol: PROTOCOL,
            features: features::SUPPORTED,
            locator_request: None,
            cluster_name: None,
            passwords: None,
            advertised: address(index as u16 + 1),
            reachable_override: None,
            last_replies: BTreeMap::new(),
            paused_until: Moment(0),
            timers_first: false,
            due: Moment::NEVER,
        });
        index
    }

    /// Starts a new instance of a node, with the current time as its generation.
    pub fn start(&mut self, index: usize, start: Start) {
        let generation = self.now.0;
        self.start_in_generation(index, start, generation);
    }

    /// Starts a new instance of a node with the given generation.
    pub fn start_in_generation(&mut self, index: usize, start: Start, generation: u64) {
        let id = NodeId(self.rng.random());
        self.start_instance(index, start, (id, generation), None);
    }

    /// Starts an instance with the given id and generation, which resumes from `roster`. It becomes
    /// ready only when the test says so, as a real node needs a majority for that.
    pub fn resume(&mut self, index: usize, instance: (NodeId, u64), roster: Roster) {
        self.start_instance(index, JOIN_ONLY, instance, Some(roster));
    }

    fn start_instance(
        &mut self,
        index: usize,
        start: Start,
        (id, generation): (NodeId, u64),
        roster: Option<Roster>,
    ) {
        let node = &mut self.nodes[index];
        let me = Me {
            name: node.name.clone(),
            id,
            generation,
            peer: node.advertised,
            client: node.address,
            cluster_client: node.address,
            admin: node.address,
            zone: String::new(),
            weight: 1,
            shards: 2,
            copies: 1,
            protocol: node.protocol,
            features: node.features,
        };
        let seed = self.rng.random();
        let gossip = Gossip::new(me, start, self.config.clone(), self.now, seed);
        let gossip = node.gossip.insert(gossip.expect("the case's configuration is valid"));
        gossip.set_keys(node.keys.clone());
        if let Some(request) = &node.locator_request {
            gossip.request_locator(request.clone());
        }
        if let Some(name) = node.cluster_name {
            gossip.set_cluster_name(name);
        }
        if let Some(passwords) = &node.passwords {
            gossip.set_passwords(passwords, passwords);
        }
        if let Some(roster) = roster {
            gossip.resume(roster, true, self.now);
        }
        gossip.set_seeds(&node.seeds);
        node.events.clear();
        self.update_reachability(index);
        self.handle_actions(index);
    }

    /// A start mode that bootstraps a cluster, like `--expect`.
    pub fn bootstrap_start(&mut self, expect: u16) -> Start {
        Start::Join { expect, cluster_if_created: ClusterId(self.rng.random()) }
    }

    /// Kills a node without notifying any other.
    pub fn crash(&mut self, index: usize) {
        self.nodes[index].gossip = None;
        self.update_timer(index);
    }

    /// Pauses a node. On resuming, it reads its queued datagrams before it runs its timers.
    pub fn pause(&mut self, index: usize, time: Duration) {
        self.nodes[index].paused_until = self.now + time;
        self.nodes[index].timers_first = false;
        self.update_timer(index);
    }

    /// Pauses a node. On resuming, it runs its timers before it reads its queued datagrams.
    pub fn pause_timers_first(&mut self, index: usize, time: Duration) {
        self.pause(index, time);
        self.nodes[index].timers_first = true;
    }

    /// Whether a node is paused now.
    pub fn is_paused(&self, index: usize) -> bool {
        self.nodes[index].paused_until > self.now
    }

    /// Calls a function on a node's gossip, and handles the resulting actions.
    pub fn with_gossip(&mut self, index: usize, action: impl FnOnce(&mut Gossip, Moment)) {
        let gossip = self.nodes[index].gossip.as_mut().expect("the node runs");
        action(gossip, self.now);
        self.handle_actions(index);
    }

    /// The gossip state of a running node.
    pub fn gossip(&self, index: usize) -> &Gossip {
        self.nodes[index].gossip.as_ref().expect("the node runs")
    }

    /// Numbers of the nodes that run.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].gossip.is_some()).collect()
    }

    /// The entry for `name` in the member table of node `by`.
    pub fn member_seen_by(&self, by: usize, name: &str) -> Option<&Member> {
        self.gossip(by).members().find(|member| member.name == name)
    }

    /// Runs the simulation for `time`.
    pub fn run(&mut self, time: Duration) {
        let until = self.now + time;
        while self.step(until) {}
        self.now = until;
    }

    /// Runs until a condition holds. Returns whether it held within the limit.
    pub fn run_until(&mut self, limit: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let until = self.now + limit;
        while !condition(self) {
            if !self.step(until) {
                return false;
            }
        }
        true
    }

    /// Like [`Self::run_until`], but checks only at intervals, for expensive conditions.
    pub fn poll_until(
        &mut self,
        limit: Duration,
        every: Duration,
        condition: impl Fn(&Self) -> bool,
    ) -> bool {
        let until = self.now + limit;
        while !condition(self) {
            if self.now >= until {
                return false;
            }
            self.run(every);
        }
        true
    }

    /// Whether membership has converged: every running node lists exactly the running nodes as
    /// live, all in state alive and with their current ids.
    pub fn has_converged(&self) -> bool {
        let running = self.running();
        let expected: BTreeMap<&str, NodeId> = running
            .iter()
            .map(|index| (self.nodes[*index].name.as_str(), self.gossip(*index).me().id))
            .collect();
        running.iter().all(|index| {
            let live = self.gossip(*index).members().filter(|member| member.state.is_live());
            let mut count = 0;
            let all = live.inspect(|_| count += 1).all(|member| {
                member.state == State::Alive
                    && expected.get(member.name.as_str()) == Some(&member.id)
            });
            all && count == expected.len()
        })
    }

    /// Clusters that running nodes are in.
    pub fn clusters(&self) -> Vec<ClusterId> {
        let running = self.nodes.iter().filter_map(|node| node.gossip.as_ref());
        let mut clusters: Vec<_> =
            running.map(Gossip::cluster).filter(|cluster| cluster.is_some()).collect();
        clusters.sort_unstable();
        clusters.dedup();
        clusters
    }

    /// The number of matching events of all nodes.
    pub fn count(&self, predicate: impl Fn(&Event) -> bool) -> usize {
        self.nodes.iter().flat_map(|node| &node.events).filter(|event| predicate(event)).count()
    }

    /// Forgets the events so far.
    pub fn clear_events(&mut self) {
        for node in &mut self.nodes {
            node.events.clear();
        }
    }

    /// Like [`Self::new`], with a cluster key for odd seeds, so that tests cover both modes.
    pub fn with_key_on_odd_seeds(seed: u64, loss_max: f64) -> Self {
        let keys = "00112233445566778899aabbccddeeff";
        let keys = (seed % 2 == 1).then(|| Keys::parse(keys).expect("a key"));
        Self { keys, ..Self::new(seed, loss_max) }
    }

    /// Bootstraps a converged cluster of `count` nodes that seed each other. Packet loss starts
    /// only afterward. Odd seeds use a cluster key.
    pub fn cluster(seed: u64, count: usize, loss_max: f64) -> Self {
        Self::with_key_on_odd_seeds(seed, loss_max).with_cluster(count)
    }

    /// Like [`Self::cluster`], but without a key and with the given timers.
    pub fn cluster_with(seed: u64, count: usize, loss_max: f64, config: Config) -> Self {
        // No heartbeats: there may be a thousand nodes, and there is no other cluster.
        Self { config, next_heartbeat: Moment::NEVER, ..Self::new(seed, loss_max) }
            .with_cluster(count)
    }

    /// Starts a second cluster with the same node names as [`Self::cluster`]. Returns its
    /// addresses.
    pub fn add_cluster_with_same_names(
        &mut self,
        cluster: ClusterId,
        count: usize,
    ) -> Vec<SocketAddr> {
        let creator = self.add("n0", &[]);
        let seeds = [self.nodes[creator].address];
        self.start(creator, Start::Create(cluster));
        for index in 1..count {
            let index = self.add(&format!("n{index}"), &seeds);
            self.start(index, JOIN_ONLY);
        }
        self.nodes[creator..].iter().map(|node| node.address).collect()
    }

    fn with_cluster(self, count: usize) -> Self {
        let mut world = self;
        let conditions = world.conditions;
        world.conditions.loss = 0.0;
        // Bootstrap is meant for a few nodes. The rest join afterward.
        let bootstrap_nodes = count.min(8);
        let seeds: Vec<_> = (1..=bootstrap_nodes as u16).map(address).collect();
        for index in 0..count {
            world.add(&format!("n{index}"), &seeds);
        }
        for index in 0..bootstrap_nodes {
            let start = world.bootstrap_start(bootstrap_nodes as u16);
            world.start(index, start);
        }
        assert!(world.run_until(seconds(30), Self::has_converged), "no cluster to begin with");
        for index in bootstrap_nodes..count {
            world.start(index, JOIN_ONLY);
        }
        let every = Duration::from_millis(100);
        let joined =
            count == bootstrap_nodes || world.poll_until(seconds(60), every, Self::has_converged);
        assert!(joined, "not all came in");
        world.conditions = conditions;
        world.run(seconds(3));
        world.clear_events();
        world
    }

    /// Handles the next event if it is due by `until`. Datagrams go before timers, as in a real
    /// node that wakes up.
    fn step(&mut self, until: Moment) -> bool {
        let next_arrival =
            self.in_flight.peek().map_or(Moment::NEVER, |Reverse(next_arrival)| next_arrival.at);
        let (timer, index) = self.timers.first().copied().unwrap_or((Moment::NEVER, 0));
        let next = next_arrival.min(timer);
        if self.next_heartbeat <= next.min(until) {
            self.send_heartbeats();
            return true;
        }
        if next > until || next == Moment::NEVER {
            return false;
        }
        self.now = self.now.max(next);
        if next_arrival <= timer {
            self.deliver();
        } else {
            let now = self.now;
            self.with_gossip(index, Gossip::advance);
            let deadline = self.gossip(index).deadline();
            assert!(deadline > now, "advance left work undone: a caller would spin");
        }
        true
    }

    fn deliver(&mut self) {
        let Some(Reverse(mut packet)) = self.in_flight.pop() else { return };
        let Some(index) = self.node_at(packet.to) else { return };
        let cut = self
            .node_at(packet.from)
            .is_some_and(|from| self.nodes[from].side != self.nodes[index].side);
        if cut {
            return;
        }
        let node = &self.nodes[index];
        if node.paused_until > self.now {
            let after_timers = Duration::from_micros(u64::from(node.timers_first));
            packet.at = node.paused_until + after_timers;
            self.enqueue(packet);
            return;
        }
        let now = self.now;
        let gossip = self.nodes[index].gossip.as_mut().expect("only running nodes are found");
        // Rejects are caused by the sender or the network, and gossip counts them itself.
        drop(gossip.receive(now, packet.from, &packet.datagram));
        self.handle_actions(index);
    }

    /// The running node at an address.
    pub(super) fn node_at(&self, address: SocketAddr) -> Option<usize> {
        let IpAddr::V4(ip) = address.ip() else { return None };
        let [_, _, high, low] = ip.octets();
        let index = usize::from(u16::from_be_bytes([high, low])).checked_sub(1)?;
        self.nodes.get(index)?.gossip.as_ref().map(|_| index)
    }

    fn enqueue(&mut self, mut packet: InFlight) {
        self.number += 1;
        packet.number = self.number;
        self.in_flight.push(Reverse(packet));
    }

    /// Handles all pending actions of a node. A new node that enters a cluster is ready at once.
    fn handle_actions(&mut self, index: usize) {
        loop {
            let node = &mut self.nodes[index];
            let Some(gossip) = node.gossip.as_mut() else { break };
            let Some(action) = gossip.next_action() else { break };
            match action {
                Action::Send { to, datagram } => self.send(index, to, &datagram),
                Action::Resolve => gossip.set_seeds(&node.seeds),
                Action::Event(event) => {
                    let has_resumed = gossip.me().features & features::KEPT_DIRECTORY != 0;
                    if matches!(event, Event::Entered { .. }) && !has_resumed {
                        gossip.ready(self.now);
                    }
                    node.events.push(event);
                }
            }
        }
        self.update_timer(index);
    }

    /// Updates a node's deadline in the timer queue.
    fn update_timer(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let deadline = node.gossip.as_ref().map_or(Moment::NEVER, Gossip::deadline);
        let due = deadline.max(node.paused_until);
        if due == node.due {
            return;
        }
        self.timers.remove(&(node.due, index));
        node.due = due;
        if deadline != Moment::NEVER {
            self.timers.insert((due, index));
        }
    }

    fn send(&mut self, index: usize, to: SocketAddr, datagram: &[u8]) {
        assert!(datagram.len() <= self.config.datagram_bytes_max, "a datagram too long");
        if let Some(recorded) = &mut self.recorded {
            recorded.push(datagram.to_vec());
        }
        let from = self.nodes[index].address;
        let copies = 1 + usize::from(self.rng.random_bool(self.conditions.duplication));
        for _ in 0..copies {
            let (fast, slow) = self.conditions.delay_micros;
            let delay = Duration::from_micros(self.rng.random_range(fast..=slow));
            if !self.rng.random_bool(self.conditions.loss) {
                let (arrival, datagram) = (self.now + delay, datagram.to_vec());
                self.enqueue(InFlight { at: arrival, number: 0, from, to, datagram });
            }
        }
    }
}
