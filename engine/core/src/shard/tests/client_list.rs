//! CLIENT LIST and CLIENT KILL across nodes.

use piccolo_gossip::State::Alive;

use super::cluster::{A, B, C, Cluster, Connection, replies};
use super::messaging::{call, call_at, read};
use crate::shard::testing::send_line;
use crate::shard::{DEADLINE, ListenerKind};

/// Adds a client with the name `worker` at each node.
fn with_workers(mut cluster: Cluster) -> (Cluster, [Connection; 3]) {
    let workers = [A, B, C].map(|node| {
        cluster.set_states(node, [Alive; 3]);
        // The ids of these nodes are too short to make those of their clients differ.
        for _ in 0..10 * node.0 {
            cluster.client(node);
        }
        let worker = cluster.client(node);
        call(&mut cluster, worker, "CLIENT SETNAME worker");
        worker
    });
    (cluster, workers)
}

fn worker_count(list: &str) -> usize {
    list.matches(" name=worker ").count()
}

#[test]
fn only_the_client_port_lists_the_clients_of_other_nodes() {
    let (mut cluster, _) = with_workers(Cluster::new());
    assert_eq!(worker_count(&call_at(&mut cluster, A, "CLIENT LIST")), 3);
    assert_eq!(call_at(&mut cluster, B, "CLIENT LIST NAME worker").matches(" addr=").count(), 3);
    let client = cluster.shard(A).accept_client(([127, 0, 0, 1], 9).into(), ListenerKind::Cluster);
    assert_eq!(worker_count(&send_line(cluster.shard(A), client, "CLIENT LIST")), 1);
}

#[test]
fn any_filter_kills_a_client_of_another_node() {
    let (mut cluster, workers) = with_workers(Cluster::new());
    let kill = call(&mut cluster, workers[2], "CLIENT ID").replace(':', "CLIENT KILL ID ");
    assert_eq!(call_at(&mut cluster, A, &format!("{kill} TYPE pubsub")), ":0");
    assert_eq!(call_at(&mut cluster, A, &kill), ":1");
    assert_eq!(call_at(&mut cluster, A, "CLIENT KILL NAME worker"), ":2");
    assert_eq!(workers.map(|it| cluster.is_open(it)), [false; 3]);
}

#[test]
fn a_lost_node_is_omitted_and_a_stalled_node_is_an_error() {
    let (mut cluster, [client, ..]) = with_workers(Cluster::new());
    cluster.pause(replies(C, A));
    assert_eq!(call(&mut cluster, client, "CLIENT LIST"), "");
    cluster.wait(DEADLINE);
    assert!(read(&mut cluster, client).starts_with("-TRYAGAIN "));
    assert_eq!(call(&mut cluster, client, "CLIENT LIST"), "");
    cluster.remove_peer(A, C);
    cluster.run();
    assert_eq!(worker_count(&read(&mut cluster, client)), 2);
}

#[test]
fn a_live_node_whose_link_breaks_is_not_omitted() {
    let (mut cluster, [client, ..]) = with_workers(Cluster::new());
    cluster.pause(replies(C, A));
    assert_eq!(call(&mut cluster, client, "CLIENT LIST"), "");
    cluster.break_link(A, C);
    assert_eq!(worker_count(&read(&mut cluster, client)), 3);
}

#[test]
fn a_kill_is_counted_or_unknown_if_a_node_stalls() {
    for (victim, expected) in [(0, ":1"), (1, ":1"), (2, "-UNKNOWN ")] {
        let (mut cluster, workers) = with_workers(Cluster::new());
        let kill = call(&mut cluster, workers[victim], "CLIENT ID").replace(':', "CLIENT KILL ID ");
        let client = cluster.client(A);
        cluster.pause(replies(C, A));
        let mut reply = call(&mut cluster, client, &kill);
        cluster.wait(DEADLINE);
        reply += &read(&mut cluster, client);
        assert!(reply.starts_with(expected) && !cluster.is_open(workers[victim]), "{reply}");
    }
}
