//! Batches of transactions: at a hot slot's leader, and at a connection.

mod blocked_clients;
mod forwarded;
mod guesses;
mod hot_slot;
mod pipelined;
mod scripts;

use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::key_slot::slot_of;

use super::cluster::{A, B, C, Cluster, Connection};
use super::messaging::{read, submit};
use crate::stats::transactions::{BatchGauges, TransactionGauges};

/// `A` leads the slot of `k`, `B` those of `c` and `d`, and `C` those of `a` and `b`. Their order
/// is `b`, `c`, `k`, `d`, `a`. The slot of `x` has no leader.
fn cluster() -> Cluster {
    let mut cluster = super::transactions::cluster();
    for key in [b"c", b"d"] {
        cluster.create_slot(B, slot_of(key));
    }
    cluster.run();
    cluster
}

/// Passes commands, separated by `; `, to a node. `<` and `>` stand for MULTI and EXEC.
fn send(cluster: &mut Cluster, client: Connection, lines: &str) {
    let lines = lines.replace('<', "MULTI; ").replace('>', "; EXEC");
    lines.split_terminator("; ").for_each(|line| submit(cluster, client, line));
}

fn begin(cluster: &mut Cluster, node: NodeId, lines: &str) -> Connection {
    let client = cluster.client(node);
    send(cluster, client, lines);
    client
}

/// What a client has received, without OK and QUEUED.
fn results(cluster: &mut Cluster, client: Connection) -> String {
    let all = read(cluster, client);
    all.split(' ').filter(|word| !["+OK", "+QUEUED"].contains(word)).collect::<Vec<_>>().join(" ")
}

/// Runs until nothing happens any more without the clock.
fn settle(cluster: &mut Cluster) {
    assert!((0..5000).any(|_| (0..4).all(|_| !cluster.run_round())));
}

fn wait_millis(cluster: &mut Cluster, millis: u64) {
    for _ in 0..millis / 50 {
        settle(cluster);
        cluster.advance_clock(Duration::from_millis(50));
    }
    settle(cluster);
}

fn run(cluster: &mut Cluster, node: NodeId, lines: &str) -> String {
    let client = begin(cluster, node, lines);
    settle(cluster);
    results(cluster, client)
}

fn gauges(cluster: &mut Cluster, node: NodeId) -> Arc<TransactionGauges> {
    cluster.shard(node).env.context.own_shared_counters().transactions.clone()
}

fn batches_and_members(gauges: &BatchGauges) -> (u64, u64) {
    (gauges.batches.get(), gauges.members.get())
}

/// The mean number of round trips between nodes that `lines` take, if a client at each of `nodes`
/// sends them again as soon as it has the replies.
fn round_trips(cluster: &mut Cluster, nodes: &[NodeId], lines: impl Fn(usize) -> String) -> f64 {
    const ROUND_TRIPS: usize = 150;
    let lines = |at| format!("{}; PING", lines(at));
    let clients: Vec<_> =
        (0..nodes.len()).map(|at| begin(cluster, nodes[at], &lines(at))).collect();
    let mut done = 0;
    for _ in 0..2 * ROUND_TRIPS {
        // Turns within a node take no time.
        for node in [A, B, C].repeat(3) {
            cluster.shard(node).turn();
        }
        cluster.run_round();
        for (at, client) in clients.iter().enumerate() {
            let replies = read(cluster, *client);
            assert!(!replies.contains('-'), "{replies}");
            if replies.ends_with("+PONG") {
                done += 1;
                send(cluster, *client, &lines(at));
            }
        }
    }
    let mean = (ROUND_TRIPS * nodes.len()) as f64 / f64::from(done);
    println!("{mean} round trips");
    mean
}
