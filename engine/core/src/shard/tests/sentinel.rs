//! What three nodes tell Sentinel clients.

use piccolo_gossip::State::{self, Alive, Dead, Joining, Leaving};

use super::cluster::{A, B, C, Cluster, requests};
use super::messaging::call_at;
use crate::shard::context::TICK_INTERVAL;
use crate::shard::testing::send_line;
use crate::shard::{ListenerKind, NewClient};

const ADDRESS: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// Runs every tick of this time.
pub(super) fn pass(cluster: &mut Cluster, millis: u128) {
    for _ in 0..millis / TICK_INTERVAL.as_millis() {
        cluster.advance_wall_clock(TICK_INTERVAL);
        cluster.wait(TICK_INTERVAL);
    }
}

/// Gives `A`, `B` and `C` their views of the members, and time to replace a master.
pub(super) fn set_views(cluster: &mut Cluster, views: [[State; 3]; 3]) {
    for (node, states) in [A, B, C].into_iter().zip(views) {
        cluster.set_states(node, states);
    }
    pass(cluster, 1300);
}

pub(super) fn healthy_cluster() -> Cluster {
    let mut cluster = Cluster::new();
    set_views(&mut cluster, [[Alive; 3]; 3]);
    cluster
}

/// The master's port at each node, which is also its id; 0 for no master.
fn masters(cluster: &mut Cluster) -> [u16; 3] {
    let port = |reply: String| reply.rsplit(' ').next().unwrap().parse().unwrap_or(0);
    [A, B, C].map(|node| port(call_at(cluster, node, ADDRESS)))
}

#[test]
fn all_nodes_name_the_same_master() {
    assert_eq!(masters(&mut healthy_cluster()), [1; 3]);
}

#[test]
fn a_master_that_was_cut_off_adopts_its_successor() {
    let (mut cluster, without_a) = (healthy_cluster(), [Dead, Alive, Alive]);
    cluster.pause(requests(B, A));
    cluster.pause(requests(C, A));
    set_views(&mut cluster, [[Alive, Dead, Dead], without_a, without_a]);
    assert_eq!(masters(&mut cluster), [0, 2, 2]);
    cluster.break_link(B, A);
    cluster.break_link(C, A);
    set_views(&mut cluster, [[Alive; 3]; 3]);
    assert_eq!(masters(&mut cluster), [2; 3]);
}

#[test]
fn a_joining_node_waits_to_learn_the_master() {
    let mut cluster = Cluster::with_paused(&[requests(C, A)]);
    cluster.pause(requests(B, A));
    set_views(&mut cluster, [[Joining, Alive, Alive], [Dead, Alive, Alive], [Dead, Alive, Alive]]);
    set_views(&mut cluster, [[Alive; 3]; 3]);
    assert_eq!(masters(&mut cluster), [0, 2, 2]);
    cluster.resume(requests(B, A));
    assert_eq!(masters(&mut cluster), [2; 3]);
}

#[test]
fn one_node_that_misses_the_master_does_not_replace_it() {
    let mut cluster = healthy_cluster();
    set_views(&mut cluster, [[Alive, Dead, Alive], [Dead, Alive, Alive], [Alive; 3]]);
    assert_eq!(masters(&mut cluster), [1; 3]);
}

#[test]
fn the_master_may_return_last_from_a_partition_of_all_nodes() {
    let mut cluster = healthy_cluster();
    set_views(&mut cluster, [[Alive, Dead, Dead], [Dead, Alive, Dead], [Dead, Dead, Alive]]);
    for node in [B, C] {
        cluster.set_states(node, [Dead, Alive, Alive]);
    }
    pass(&mut cluster, 500);
    set_views(&mut cluster, [[Alive; 3]; 3]);
    assert_eq!(masters(&mut cluster), [1; 3]);
}

#[test]
fn a_leaving_master_names_its_successor_at_once() {
    let mut cluster = healthy_cluster();
    cluster.set_states(A, [Leaving, Joining, Alive]);
    assert_eq!(masters(&mut cluster), [3, 1, 1]);
    cluster.wait(TICK_INTERVAL);
    assert_eq!(masters(&mut cluster), [3; 3]);
}

#[test]
fn a_node_that_has_missed_the_successor_does_not_replace_it() {
    let (mut cluster, leaving) = (healthy_cluster(), [Leaving, Alive, Alive]);
    cluster.pause(requests(A, C));
    cluster.pause(requests(B, C));
    set_views(&mut cluster, [leaving, leaving, [Leaving, Joining, Alive]]);
    cluster.resume(requests(B, C));
    assert_eq!(masters(&mut cluster), [2; 3]);
}

#[test]
fn other_nodes_announce_the_host_names_of_a_node() {
    let mut cluster = Cluster::new();
    let endpoints = &mut cluster.shard(A).env.context.settings.endpoints;
    endpoints.client_host = Some("a.test".into());
    endpoints.cluster_host = Some("c.test".into());
    let client = cluster.shard(B).accept_client(([127, 0, 0, 1], 9).into(), ListenerKind::Cluster);
    cluster.set_states(B, [Alive; 3]);
    assert!(!send_line(cluster.shard(B), client, "CLUSTER SLOTS").contains("c.test"));
    for node in [A, C] {
        cluster.set_states(node, [Alive; 3]);
    }
    pass(&mut cluster, 200);
    for line in [ADDRESS, "SENTINEL MASTERS", "SENTINEL SENTINELS mymaster"] {
        assert!(call_at(&mut cluster, B, line).contains(" a.test "), "{line}");
    }
    for (line, expected) in [
        ("GET k", "-MOVED 7629 c.test:1 "),
        ("CLUSTER SLOTS", "*4 $6 c.test :1 "),
        ("CLUSTER SHARDS", "ip $9 127.0.0.1 $8 endpoint $6 c.test $8 hostname $6 c.test "),
        ("CLUSTER NODES", " c.test:1@1,c.test master "),
        ("CLUSTER NODES", " 127.0.0.1:2@2 myself,"),
    ] {
        let reply = send_line(cluster.shard(B), client, line).replace("\r\n", " ");
        assert!(reply.contains(expected), "{reply}");
    }
}

#[test]
fn the_sentinel_port_acts_only_as_a_sentinel() {
    let mut cluster = Cluster::new();
    cluster.shard(A).env.context.settings.endpoints.sentinel_port = 21.try_into().ok();
    cluster.shard(B).env.context.settings.endpoints.sentinel_port = 22.try_into().ok();
    set_views(&mut cluster, [[Alive; 3]; 3]);
    let (shard, address) = (cluster.shard(A), ([127, 0, 0, 1], 21).into());
    let client = NewClient { address, local: address, door: ListenerKind::Client, descriptor: -1 };
    let client = shard.accept_at_sentinel_port(client);
    let mut call = |line| send_line(shard, client, line).replace("\r\n", " ");
    for (line, expected) in [
        ("INFO server", " redis_mode:sentinel "),
        ("INFO server", " tcp_port:21 "),
        ("INFO", " master0:name=mymaster,status=ok,address=127.0.0.1:1,slaves=0,sentinels=2 "),
        ("HELLO", " mode $8 sentinel "),
        ("ROLE", "*2 $8 sentinel *1 $8 mymaster "),
        (ADDRESS, "*2 $9 127.0.0.1 $1 1 "),
        ("SENTINEL SENTINELS mymaster", "*1 *22 "),
        ("SENTINEL SENTINELS mymaster", " port $2 22 "),
        ("RESET", "+RESET"),
        ("GET k", "-ERR unknown command 'get' at the Sentinel port"),
        ("MULTI", "-ERR unknown command"),
        ("FLUSHALL", "-ERR unknown command"),
    ] {
        let reply = call(line);
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    assert!(!call("INFO all").contains("role:"));
    assert!(call_at(&mut cluster, A, "INFO server").contains(" redis_mode:standalone "));
}

#[test]
fn a_master_without_a_link_is_flagged_at_once() {
    let mut cluster = healthy_cluster();
    assert!(call_at(&mut cluster, B, "SENTINEL MASTER mymaster").contains(" flags $6 master "));
    cluster.remove_peer(B, A);
    assert!(call_at(&mut cluster, B, "SENTINEL MASTER mymaster").contains(" master,disconnected "));
}
