//! Measures the CPU time per command in the shards of a cluster, without sockets or the kernel.
//!
//! `cost [--nodes 3] [--copies 3] [--pipeline 16] [--keys 1000000] [--seconds 3]` settles a cluster
//! in the simulator and takes its shards out. Clients of one node then write and read as fast as
//! one thread can run all shards in turn. It prints the CPU time per command, summed over all
//! nodes. A profiler sees only the shards; `tests/bench/cluster.py` includes the kernel's share.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use clap::Parser;
use piccolo_core::shard::{ConnectionId, ListenerKind, Shard};
use piccolo_schema::time::Now;
use piccolo_sim::network::End;
use piccolo_sim::world::{World, start_all};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of client connections, all to the first node.
const CLIENTS: usize = 50;

#[derive(Parser)]
struct Flags {
    /// Nodes, one shard each
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Nodes that hold each key
    #[arg(long, default_value_t = 3)]
    copies: usize,
    /// Commands that a client sends at once
    #[arg(long, default_value_t = 16)]
    pipeline: usize,
    /// Keys written at first, of 16 bytes, with values of 100
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Processor time for each kind of command
    #[arg(long, default_value_t = 3)]
    seconds: u64,
}

/// The shards of a cluster, connected directly without a network.
struct BareCluster {
    shards: Vec<(Shard, Now)>,
    /// The other end of each connection between them.
    ends: BTreeMap<(usize, ConnectionId), (usize, ConnectionId)>,
    clients: Vec<ConnectionId>,
    /// The reply bytes sent to clients so far.
    reply_bytes: usize,
    /// The state of the random generator that picks keys once all have been written.
    rng_state: u64,
    written: u64,
}

impl BareCluster {
    fn new(flags: &Flags) -> Self {
        let mut world = World::with_replicas(1, &vec![1; flags.nodes], flags.copies);
        start_all(&mut world, flags.nodes);
        world.run(Duration::from_secs(3));
        world.settle(Duration::from_mins(1));
        let (mut ends, mut waiting) = (BTreeMap::new(), BTreeMap::new());
        let mut shards = Vec::new();
        for (host, at) in world.hosts.iter_mut().zip(0..) {
            let mut instance = host.instance.take().expect("every host runs");
            let now = instance.clock(world.time.now);
            let shard_thread = instance.shards.remove(0);
            for (connection_id, (connection, end)) in &shard_thread.sockets {
                let both = world.network.get_mut(*connection).map(|c| c.ends);
                assert!(both.is_some_and(|ends| matches!(ends[1 - end], End::Shard(..))));
                match waiting.remove(connection) {
                    None => drop(waiting.insert(*connection, (at, *connection_id))),
                    Some(other) => {
                        ends.insert(other, (at, *connection_id));
                        ends.insert((at, *connection_id), other);
                    }
                }
            }
            shards.push((shard_thread.shard, now));
        }
        let clients = (1..=CLIENTS as u16).map(|port| {
            shards[0].0.accept_client(([127, 0, 0, 1], port).into(), ListenerKind::Client)
        });
        let clients = clients.collect();
        Self { shards, ends, clients, reply_bytes: 0, rng_state: 1, written: 0 }
    }

    /// Sends one pipeline from every client, and runs until all replies have arrived.
    fn round(&mut self, flags: &Flags, is_set: bool) {
        for at in 0..self.clients.len() {
            let mut input = String::new();
            for _ in 0..flags.pipeline {
                command(&mut input, self.next_key(flags.keys), is_set);
            }
            self.shards[0].0.received(self.clients[at], input.as_bytes());
        }
        let expected =
            self.reply_bytes + self.clients.len() * flags.pipeline * if is_set { 5 } else { 108 };
        while self.reply_bytes < expected {
            for at in 0..self.shards.len() {
                self.turn(at);
            }
        }
        assert_eq!(self.reply_bytes, expected, "every command is answered as it should be");
    }

    fn next_key(&mut self, keys: u64) -> u64 {
        if self.written < keys {
            self.written += 1;
            return self.written - 1;
        }
        // Marsaglia's xorshift: the order of keys must not be cache-friendly.
        self.rng_state ^= self.rng_state << 13;
        self.rng_state ^= self.rng_state >> 7;
        self.rng_state ^= self.rng_state << 17;
        self.rng_state % keys
    }

    fn turn(&mut self, at: usize) {
        let (shard, now) = &mut self.shards[at];
        shard.set_now(*now);
        shard.turn();
        while let Some(connection_id) = self.shards[at].0.next_with_output() {
            let bytes = self.shards[at].0.output(connection_id).to_vec();
            self.shards[at].0.sent(connection_id, bytes.len());
            match self.ends.get(&(at, connection_id)) {
                Some((other, end)) => self.shards[*other].0.received(*end, &bytes),
                None => self.reply_bytes += bytes.len(),
            }
        }
    }
}

fn command(to: &mut String, key: u64, is_set: bool) {
    let written = if is_set {
        write!(to, "*3\r\n$3\r\nSET\r\n$16\r\nkey:{key:012}\r\n$100\r\n{key:0100}\r\n")
    } else {
        write!(to, "*2\r\n$3\r\nGET\r\n$16\r\nkey:{key:012}\r\n")
    };
    assert!(written.is_ok(), "writing into a String does not fail");
}

/// The CPU time that this thread has used, in seconds.
fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

#[expect(clippy::print_stdout, reason = "this is what it is for")]
fn main() {
    let flags = Flags::parse();
    let mut cluster = BareCluster::new(&flags);
    let per_round = (CLIENTS * flags.pipeline) as u64;
    while cluster.written < flags.keys {
        cluster.round(&flags, true);
    }
    for (name, is_set) in [("set", true), ("get", false)] {
        let (start, mut commands) = (cpu_seconds(), 0);
        while cpu_seconds() - start < flags.seconds as f64 {
            cluster.round(&flags, is_set);
            commands += per_round;
        }
        let micros_per_command = (cpu_seconds() - start) * 1e6 / commands as f64;
        println!("{name}: {micros_per_command:.3} us of all nodes for a command");
    }
}
