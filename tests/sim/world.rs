//! The simulator's event loop, which owns the hosts, the network and the clients.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_core::node::{NodeAction, NodeOutput, Persistence, Stop};
use piccolo_core::shard::{Control, ListenerKind};
use piccolo_gossip::Keys;
use piccolo_schema::time::Moment;
use piccolo_wal::SyncPolicy;

use crate::checkers::Checkers;
use crate::client::Client;
use crate::cluster::{Host, Instance, StartMode, host_at};
use crate::conditions::NetworkConditions;
use crate::history::History;
use crate::local_reads::{self, ReadCounts};
use crate::messaging::{self, FIRST_CLIENT};
use crate::network::{End, Network, Segment};
use crate::shared_keys::SharedKeys;
use crate::status_check::StatusCheck;
use crate::timeline::{Event, InstanceId, Timeline};
use crate::trace::{Trace, Traced};
use crate::transactions;

/// Interval of the invariant checks. Each check covers a part of the slots.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long a reset waits for data on a link, and by how much it may delay that data.
const BUSY_LINK_WAIT: Duration = Duration::from_millis(10);
const RESET_DELAYS_MILLIS: [u64; 4] = [0, 3, 30, 300];

/// The cluster key, for clusters that use one.
const KEY: &str = "00112233445566778899aabbccddeeff";

/// A thread of a simulated process.
#[derive(Clone, Copy)]
enum Thread {
    Reactor,
    Wal,
    Shard(usize),
}

/// The whole state of a simulation.
#[derive(Debug)]
pub struct World {
    /// The virtual clock, the event queue and the random number generator.
    pub time: Timeline,
    /// The simulated network.
    pub network: Network,
    /// The simulated machines.
    pub hosts: Vec<Host>,
    /// The clients of all hosts.
    pub clients: Vec<Client>,
    /// The expected state of the single-writer keys.
    pub history: History,
    /// The histories of the keys that several clients write.
    pub shared_keys: SharedKeys,
    /// The invariant checks.
    pub checkers: Checkers,
    /// The log lines of all nodes: (host, text).
    pub log_lines: Vec<(usize, String)>,
    /// The log lines that are warnings.
    pub warnings: Vec<(usize, String)>,
    /// Checks `status` and `/readyz`, if set.
    pub status_check: Option<StatusCheck>,
    /// The processes that exited by themselves: (host, reason).
    pub stops: Vec<(usize, Stop)>,
    pub(crate) messaging: messaging::Clients,
    pub(crate) transactions: transactions::Workload,
    pub(crate) local_reads: local_reads::Load,
    /// Whether the invariants include that leaders have the true time.
    pub(crate) expects_true_time: bool,
    pub(crate) trace: Trace,
    last_check: Moment,
}

impl World {
    /// Creates one host per element of `shards`, with that many shards. No process runs yet. Each
    /// slot will have one replica.
    pub fn new(seed: u64, shards: &[u16]) -> Self {
        Self::with_replicas(seed, shards, 1)
    }

    /// Like [`Self::new`], with `--cache` on every host, and optionally `--members-dir`.
    pub fn cache(seed: u64, shards: &[u16], has_members_directories: bool) -> Self {
        let mut world = Self::new(seed, shards);
        for host in 0..shards.len() {
            world.hosts[host].is_cache = true;
            if has_members_directories {
                world.give_drive(host, Persistence::Members, SyncPolicy::default());
            }
        }
        world
    }

    /// Like [`Self::new`], with the given number of replicas per slot.
    pub fn with_replicas(seed: u64, shards: &[u16], replicas: usize) -> Self {
        let mut time = Timeline::new(seed);
        let conditions = NetworkConditions::healthy(&mut time.rng);
        // Half of the clusters have a key.
        let keys = seed.is_multiple_of(2).then(|| Keys::parse(KEY).expect("a key"));
        let host =
            |(index, shards): (usize, &u16)| Host::new(index, *shards, keys.clone(), replicas);
        let hosts = shards.iter().enumerate().map(host);
        Self {
            expects_true_time: false,
            trace: Trace::default(),
            last_check: time.now,
            time,
            network: Network::new(conditions),
            hosts: hosts.collect(),
            clients: Vec::new(),
            history: History::default(),
            shared_keys: SharedKeys::default(),
            checkers: Checkers::default(),
            log_lines: Vec::new(),
            warnings: Vec::new(),
            status_check: None,
            stops: Vec::new(),
            messaging: messaging::Clients::default(),
            transactions: transactions::Workload::default(),
            local_reads: local_reads::Load::default(),
        }
    }

    /// The process that runs on a host.
    ///
    /// # Panics
    ///
    /// If no process runs there.
    pub fn instance(&mut self, host: usize) -> &mut Instance {
        self.hosts[host].instance.as_mut().expect("a process runs on this host")
    }

    /// Hosts on which a process runs.
    pub fn running(&self) -> Vec<usize> {
        self.hosts.iter().filter(|host| host.instance.is_some()).map(|host| host.index).collect()
    }

    /// Starts a process.
    pub fn start(&mut self, host: usize, start_mode: &StartMode) {
        assert!(self.hosts[host].instance.is_none(), "host {host} runs already");
        self.hosts[host].instance_count += 1;
        let mut instance = Instance::new(&mut self.time, &self.hosts[host], start_mode);
        if let Some(drive) = &self.hosts[host].drive {
            drive.disk.kill();
            instance.open(drive, self.time.now);
        }
        instance.node.set_users(instance.shared[0].users().clone());
        self.hosts[host].instance = Some(instance);
    }

    /// Kills a process, like SIGKILL: its memory is lost and its connections close.
    pub fn kill(&mut self, host: usize) {
        self.record_positions(host);
        self.record_exit(host);
        self.hosts[host].check_durable_states();
        let Some(instance) = self.hosts[host].instance.take() else { return };
        self.local_reads.past_counts += ReadCounts::of(&instance);
        for shard_thread in &instance.shards {
            for (id, end) in shard_thread.sockets.values() {
                self.network.close(&mut self.time, *id, *end);
            }
        }
    }

    /// Pauses all threads of a host for `span`, like SIGSTOP.
    pub fn pause(&mut self, host: usize, span: Duration) {
        self.hosts[host].paused_until = self.time.now + span;
    }

    /// Stalls the shards of a host for `span`, as under overload. Its reactor and kernel keep
    /// running.
    pub fn stall_shards(&mut self, host: usize, span: Duration) {
        self.hosts[host].stalled_until = self.time.now + span;
        self.hosts[host].stalled_shard = None;
    }

    /// Stalls only one shard of a host for `span`, as a slow command does.
    pub fn stall_shard(&mut self, host: usize, shard: usize, span: Duration) {
        self.stall_shards(host, span);
        self.hosts[host].stalled_shard = Some(shard);
    }

    pub(crate) fn warn(&mut self, host: usize, text: String) {
        self.warnings.push((host, text.clone()));
        self.log_lines.push((host, text));
    }

    /// Resets one random connection between nodes.
    pub fn reset_random_link(&mut self) {
        let links = self.network.links();
        if !links.is_empty() {
            let id = links[self.time.random_below(links.len())];
            self.network.reset(&mut self.time, id);
        }
    }

    /// Runs until a link has data in flight, and resets it at the sender. The data still arrives,
    /// so a request can reach a leader after its sender has given up on the link. Returns false if
    /// all links stay idle.
    pub(crate) fn reset_busy_link(&mut self) -> bool {
        let until = self.time.now + BUSY_LINK_WAIT;
        while self.network.busy_links().is_empty() {
            if !self.step(until) {
                return false;
            }
        }
        let (id, end) = self.pick(&self.network.busy_links());
        let delay = Duration::from_millis(self.pick(&RESET_DELAYS_MILLIS));
        self.network.reset_end(&mut self.time, id, end, delay);
        true
    }

    /// Whether a host has logged a line that contains the given text.
    pub fn has_logged(&self, host: usize, pattern: &str) -> bool {
        self.log_lines.iter().any(|(by, text)| *by == host && text.contains(pattern))
    }

    /// Runs the simulation for `span` of virtual time.
    pub fn run(&mut self, span: Duration) {
        let until = self.time.now + span;
        while self.step(until) {}
        self.time.now = until;
    }

    /// Runs until a condition holds, checking it every 50 ms.
    ///
    /// # Panics
    ///
    /// If it does not hold within `span`. The message names the expectation.
    pub fn run_until(
        &mut self,
        expectation: &str,
        span: Duration,
        condition: impl Fn(&mut Self) -> bool,
    ) {
        let until = self.time.now + span;
        while !condition(self) {
            assert!(
                self.time.now < until,
                "{expectation}: not within {span:?}\n{}",
                self.describe()
            );
            self.run(Duration::from_millis(50));
        }
    }

    /// Runs one event or thread. Returns false if there is none up to `until`.
    pub(crate) fn step(&mut self, until: Moment) -> bool {
        let event_at = self.time.next_at();
        let (work_at, host, thread) = self.next_work();
        let next = event_at.min(work_at);
        if next > until {
            return false;
        }
        self.time.now = self.time.now.max(next);
        if event_at <= work_at {
            if let Some(event) = self.time.pop() {
                self.handle_event(event);
            }
        } else {
            match thread {
                Thread::Reactor => self.run_node(host),
                Thread::Wal => self.run_wal_thread(host),
                Thread::Shard(shard) => self.turn(host, shard),
            }
        }
        if self.time.now.since(self.last_check) >= CHECK_INTERVAL {
            self.last_check = self.time.now;
            self.check_invariants();
            self.check_status();
            if self.expects_true_time {
                self.check_time_of_leaders();
            }
        }
        true
    }

    /// Finds the thread that runs next: (time, host, thread).
    fn next_work(&self) -> (Moment, usize, Thread) {
        let mut first = (Moment::NEVER, 0, Thread::Reactor);
        for host in &self.hosts {
            let Some(instance) = &host.instance else { continue };
            let mut consider = |at: Moment, thread| {
                let at = at.max(host.paused_until);
                if at < first.0 {
                    first = (at, host.index, thread);
                }
            };
            consider(instance.node_at, Thread::Reactor);
            if let Some((wal, drive)) = instance.wal.as_ref().zip(host.drive.as_ref()) {
                consider(wal.at.max(drive.stalled_until), Thread::Wal);
            }
            for (shard, shard_thread) in instance.shards.iter().enumerate() {
                consider(
                    shard_thread.turn_at.max(host.stall_end(Some(shard))),
                    Thread::Shard(shard),
                );
            }
        }
        first
    }

    fn handle_event(&mut self, event: Event) {
        if let Event::Opening(id) = event {
            self.complete_handshake(id);
        }
        if let Some((host, shard)) = self.target_of(&event) {
            let mut paused_until = self.hosts[host].paused_until;
            if !matches!(event, Event::Datagram { .. }) {
                paused_until = paused_until.max(self.hosts[host].stall_end(shard.map(usize::from)));
            }
            if paused_until > self.time.now {
                self.messaging.were_links_slow = true;
                return self.time.schedule(paused_until, event);
            }
        }
        match event {
            Event::Datagram { from, to, bytes } => self.deliver_datagram(from, to, &bytes),
            Event::Control(instance, shard) => self.deliver_control(instance, usize::from(shard)),
            Event::Mesh(instance, from, to) => self.deliver_batch(instance, from, to),
            Event::Opening(id) => self.accept_connection(id),
            Event::Arrival(id, end) => self.deliver_segment(id, end),
            Event::Client(index @ FIRST_CLIENT..) => {
                self.wake_messaging_client(index - FIRST_CLIENT);
            }
            Event::Client(index) => self.wake_client(index),
            Event::LocalReads => self.wake_local_reads(),
            Event::Stopping(instance) => self.advance_shutdown(instance),
        }
    }

    /// The host that handles an event, and the shard if it is for a certain one.
    fn target_of(&mut self, event: &Event) -> Option<(usize, Option<u16>)> {
        let owner = |end: &End| match end {
            End::Shard(instance, shard, _) => Some((instance.host, Some(*shard))),
            End::Opening(host) => Some((*host, None)),
            End::Client(_) | End::Closed => None,
        };
        match event {
            Event::Datagram { to, .. } => Some((host_at(*to)?, None)),
            Event::Control(instance, shard) | Event::Mesh(instance, _, shard) => {
                Some((instance.host, Some(*shard)))
            }
            Event::Stopping(instance) => Some((instance.host, None)),
            Event::Opening(id) => owner(&self.network.get_mut(*id)?.ends[1]),
            Event::Arrival(id, end) => owner(&self.network.get_mut(*id)?.ends[*end]),
            Event::Client(_) | Event::LocalReads => None,
        }
    }

    pub(crate) fn running_instance(&mut self, id: InstanceId) -> Option<&mut Instance> {
        self.hosts[id.host].instance.as_mut().filter(|instance| instance.id == id)
    }

    fn deliver_datagram(&mut self, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let (Some(source), Some(target)) = (host_at(from), host_at(to)) else { return };
        let now = self.time.now;
        if self.network.cuts.contains(&(source, target))
            || self.network.udp_cuts.contains(&(source, target))
            || self.network.inbound_loss.get(&target).is_some_and(|loss| self.time.chance(*loss))
        {
            return;
        }
        let Some(instance) = self.hosts.get_mut(target).and_then(|host| host.instance.as_mut())
        else {
            return;
        };
        let moment = instance.clock(now).moment;
        if now < instance.replays_until {
            instance.node.receive_during_replay(moment, from, bytes);
            return self.take_node_actions(target);
        }
        // The node counts rejects itself. Datagrams from old instances and unknown nodes are
        // expected.
        drop(instance.node.receive(moment, from, bytes));
        self.take_node_actions(target);
    }

    fn run_node(&mut self, host: usize) {
        let now = self.time.now;
        self.instance(host).tick(now);
        self.hosts[host].store_users();
        self.take_node_actions(host);
    }

    pub(crate) fn take_node_actions(&mut self, host: usize) {
        let now = self.time.now;
        loop {
            let Some(instance) = &mut self.hosts[host].instance else { return };
            instance.node_at =
                instance.world_time(instance.node.tick_deadline()).max(Moment(now.0 + 1));
            let Some(output) = instance.node.next_output() else { return };
            let id = instance.id;
            let NodeOutput::Action(action) = output else {
                self.send_to_shards(id, &output);
                continue;
            };
            match action {
                NodeAction::Send { to, datagram } => {
                    let from = crate::cluster::peer_address(host);
                    self.trace.record(|| Traced::Datagram { host, to, bytes: datagram.clone() });
                    self.network.send(&mut self.time, from, to, &datagram);
                }
                NodeAction::Resolve => {
                    let (seeds, moment) = (instance.seeds.clone(), instance.clock(now).moment);
                    instance.node.set_seeds(&seeds, moment);
                }
                NodeAction::Write(number, roster) => {
                    let writer = &mut instance.wal.as_mut().expect("it has a directory").writer;
                    writer.set_locator(instance.node.locator().expect("it has a cluster").clone());
                    writer.push_roster(number, roster);
                    self.wake_wal(host);
                }
                NodeAction::Control(control) => self.send_control(id, control),
                NodeAction::Say(text) => self.log_lines.push((host, text)),
                NodeAction::Warn(text) => self.warn(host, text),
                NodeAction::Stop(reason) => {
                    let left = reason == Stop::Left;
                    self.stops.push((host, reason));
                    if !left {
                        return self.kill(host);
                    }
                    instance.stopping_since = Some(now);
                    self.time.schedule(now, Event::Stopping(id));
                }
            }
        }
    }

    /// Closes client connections as they become idle. The process exits once none is left, or after
    /// two seconds.
    fn advance_shutdown(&mut self, id: InstanceId) {
        let now = self.time.now;
        let Some(instance) = self.running_instance(id) else { return };
        let since = instance.stopping_since.unwrap_or(now);
        let is_overdue = now.since(since) > Duration::from_secs(2);
        let idle = instance.unfinished_work() == 0 && now.since(since) > Duration::from_millis(500);
        if is_overdue || idle {
            self.hosts[id.host].close_wal(now);
            return self.kill(id.host);
        }
        self.send_control(id, Control::EndClients);
        self.time.schedule_in(Duration::from_millis(20), Event::Stopping(id));
    }

    /// A host's kernel completes the TCP handshake even while its process is paused.
    fn complete_handshake(&mut self, id: u64) {
        let is_reachable = !self.network.is_cut(id, 0) && !self.network.is_cut(id, 1);
        let ends = self.network.get_mut(id).map(|connection| connection.ends);
        if let Some([End::Shard(opener, shard, connection_id), End::Opening(host)]) = ends
            && is_reachable
            && self.hosts[host].instance.is_some()
            && let Some(instance) = self.running_instance(opener)
        {
            instance.shards[usize::from(shard)].shard.connected(connection_id);
        }
    }

    /// Closes the sender's socket if its `TCP_USER_TIMEOUT` has expired.
    fn time_out(&mut self, id: u64, towards: usize) {
        let now = self.time.now;
        if let Some(End::Shard(sender, shard, connection_id)) =
            self.network.time_out(&mut self.time, id, towards)
            && let Some(instance) = self.running_instance(sender)
        {
            let clock = instance.clock(now);
            let shard_thread = &mut instance.shards[usize::from(shard)];
            shard_thread.shard.set_now(clock);
            shard_thread.shard.closed(connection_id);
            shard_thread.sockets.remove(&connection_id);
            self.schedule_turn(sender, usize::from(shard));
        }
    }

    fn accept_connection(&mut self, id: u64) {
        let Some(connection) = self.network.get_mut(id) else { return };
        let (opener, End::Opening(host)) = (connection.ends[0], connection.ends[1]) else { return };
        if opener == End::Closed {
            return self.network.close(&mut self.time, id, 1);
        }
        if self.network.is_cut(id, 0) || self.network.is_cut(id, 1) {
            self.messaging.were_links_slow = true;
            return self.time.schedule_in(Duration::from_secs(1), Event::Opening(id));
        }
        let now = self.time.now;
        let accepts = |instance: &&mut Instance| instance.stopping_since.is_none();
        let Some(instance) = self.hosts[host].instance.as_mut().filter(accepts) else {
            return self.network.close(&mut self.time, id, 1);
        };
        let shard = self.time.random_below(instance.shards.len());
        let (clock, instance_id) = (instance.clock(now), instance.id);
        let shard_thread = &mut instance.shards[shard];
        shard_thread.shard.set_now(clock);
        let connection_id = match opener {
            End::Client(index) => {
                let address = SocketAddr::from(([10, 1, 0, index as u8], 40_000));
                let kind =
                    self.clients.get(index).map_or(ListenerKind::Client, |it| it.listener_kind);
                shard_thread.shard.accept_client(address, kind)
            }
            _ => shard_thread.shard.accept_link(),
        };
        shard_thread.sockets.insert(connection_id, (id, 1));
        if let Some(connection) = self.network.get_mut(id) {
            connection.ends[1] = End::Shard(instance_id, shard as u16, connection_id);
        }
    }

    fn deliver_to_client(&mut self, index: usize, id: u64, end: usize) {
        let Some(segment) = self.network.take(id, end) else { return };
        if matches!(segment, Segment::Eof) {
            self.network.close(&mut self.time, id, end);
        }
        match (segment, index.checked_sub(FIRST_CLIENT)) {
            (segment, _) if self.trace.is_on => {
                self.trace.record(|| Traced::Reply { connection: id, segment });
            }
            (Segment::Bytes(bytes), None) => self.client_received(index, id, &bytes),
            (Segment::Bytes(bytes), Some(index)) => self.messaging_client_received(index, &bytes),
            (Segment::Eof, None) => self.client_closed(index, id),
            (Segment::Eof, Some(index)) => self.messaging_client_closed(index),
        }
    }

    fn deliver_segment(&mut self, id: u64, end: usize) {
        if self.network.is_cut(id, end) || self.network.is_blocked_by_size(id, end) {
            self.messaging.were_links_slow = true;
            self.time_out(id, end);
            return self.time.schedule_in(Duration::from_millis(200), Event::Arrival(id, end));
        }
        let now = self.time.now;
        let Some(connection) = self.network.get_mut(id) else { return };
        if connection.delayed_until(end) > now {
            return self.time.schedule(connection.delayed_until(end), Event::Arrival(id, end));
        }
        let (target, source) = (connection.ends[end], connection.ends[1 - end]);
        match target {
            End::Opening(_) => {
                let delay = Duration::from_millis(1);
                self.time.schedule_in(delay, Event::Arrival(id, end));
                return;
            }
            End::Closed => drop(self.network.take(id, end)),
            End::Client(index) => self.deliver_to_client(index, id, end),
            End::Shard(instance_id, shard, connection_id) => {
                let shard = usize::from(shard);
                let Some(instance) = self.hosts[instance_id.host].instance.as_mut() else { return };
                if instance.id != instance_id {
                    return;
                }
                let clock = instance.clock(now);
                let shard_thread = &mut instance.shards[shard];
                if shard_thread.shard.read_capacity(connection_id) == 0
                    && shard_thread.sockets.contains_key(&connection_id)
                {
                    let delay = Duration::from_millis(1);
                    return self.time.schedule_in(delay, Event::Arrival(id, end));
                }
                shard_thread.shard.set_now(clock);
                match self.network.take(id, end) {
                    Some(Segment::Bytes(bytes)) => {
                        shard_thread.shard.received(connection_id, &bytes);
                        self.move_link_if_due(instance_id, shard, connection_id);
                    }
                    // A client that only shuts its side down is seen as EOF, or as a reset.
                    Some(Segment::Eof)
                        if matches!(source, End::Client(FIRST_CLIENT..))
                            && self.time.chance(0.5)
                            && !shard_thread.shard.received_eof(connection_id) => {}
                    Some(Segment::Eof) => {
                        shard_thread.shard.closed(connection_id);
                        shard_thread.sockets.remove(&connection_id);
                        self.network.close(&mut self.time, id, end);
                    }
                    None => {}
                }
                self.schedule_turn(instance_id, shard);
            }
        }
        if let End::Shard(instance, shard, connection_id) = source
            && let Some(instance) = self.running_instance(instance)
            && instance.shards[usize::from(shard)].blocked_writes.contains(&connection_id)
        {
            let id = instance.id;
            self.flush(id, usize::from(shard));
        }
    }
}

/// Starts hosts one after the other. The first creates the cluster, and the others join it.
pub fn start_all(world: &mut World, hosts: usize) {
    for host in 0..hosts {
        let start_mode =
            if host == 0 { StartMode::Create } else { StartMode::Join((0..hosts).collect()) };
        world.start(host, &start_mode);
        let pause = world.time.random_micros(0..=300_000);
        world.run(pause);
    }
}
