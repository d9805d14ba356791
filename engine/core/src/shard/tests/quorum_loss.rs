//! The clients of a node that loses its quorum.

use piccolo_gossip::State::{Alive, Dead};

use super::cluster::{A, C, Cluster, replies};
use super::messaging::{call, call_at, read, submit};
use super::sentinel::{healthy_cluster, pass};

fn lose_quorum_at_c(cluster: &mut Cluster, millis: u128) {
    cluster.set_states(C, [Dead, Dead, Alive]);
    pass(cluster, millis);
}

fn regain_quorum_at_c(cluster: &mut Cluster) {
    cluster.set_states(C, [Alive; 3]);
    cluster.resume(replies(A, C));
    pass(cluster, 200);
}

#[test]
fn clients_are_closed_once_for_each_loss() {
    let mut cluster = healthy_cluster();
    for _ in 0..2 {
        let (early, elsewhere) = (cluster.client(C), cluster.client(A));
        lose_quorum_at_c(&mut cluster, 2000);
        let late = cluster.client(C);
        pass(&mut cluster, 5000);
        assert_eq!(
            [early, late, elsewhere].map(|it| cluster.is_finished(it)),
            [true, false, false]
        );
        assert!(call(&mut cluster, late, "ROLE").starts_with("*5 $5 slave "));
        regain_quorum_at_c(&mut cluster);
        assert!(call(&mut cluster, late, "ROLE").starts_with("*3 $6 master "));
    }
}

#[test]
fn neither_the_wait_for_a_first_quorum_nor_a_short_loss_closes_a_client() {
    let mut cluster = Cluster::new();
    let client = cluster.client(C);
    for millis in [3000, 1900, 1900] {
        lose_quorum_at_c(&mut cluster, millis);
        regain_quorum_at_c(&mut cluster);
    }
    assert_eq!(call(&mut cluster, client, "PING"), "+PONG");
}

#[test]
fn a_running_write_is_answered_and_no_later_one_runs() {
    let mut cluster = healthy_cluster();
    let client = cluster.client(C);
    cluster.pause(replies(A, C));
    call(&mut cluster, client, "INCR k");
    lose_quorum_at_c(&mut cluster, 2000);
    call(&mut cluster, client, "INCR k");
    assert!(!cluster.is_finished(client));
    regain_quorum_at_c(&mut cluster);
    assert_eq!(read(&mut cluster, client), ":1");
    assert!(cluster.is_finished(client));
    assert_eq!(call_at(&mut cluster, A, "GET k"), "$1 1");
}

#[test]
fn a_client_whose_close_waits_for_a_reply_still_gets_invalidations() {
    let mut cluster = healthy_cluster();
    let client = cluster.client(C);
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET k"] {
        call(&mut cluster, client, line);
    }
    // The slot of this key has no leader.
    call(&mut cluster, client, "INCR data");
    lose_quorum_at_c(&mut cluster, 2100);
    assert_eq!(read(&mut cluster, client), "");
    assert_eq!(call_at(&mut cluster, A, "SET k new"), "+OK");
    pass(&mut cluster, 200);
    assert!(read(&mut cluster, client).starts_with(">2 $10 invalidate _"));
}

#[test]
fn a_chain_of_deferred_commands_does_not_delay_the_close() {
    let mut cluster = healthy_cluster();
    let client = cluster.client(C);
    // The slots of these keys have no leader.
    for line in ["SET lock 1 NX", "GET data", "DEL lock"].repeat(3) {
        submit(&mut cluster, client, line);
    }
    cluster.run();
    lose_quorum_at_c(&mut cluster, 5500);
    let replies = read(&mut cluster, client);
    assert_eq!(replies.matches("-CLUSTERDOWN this node has lost").count(), 8, "{replies}");
    assert!(cluster.is_finished(client));
}

#[test]
fn blocked_clients_are_closed_and_lose_no_element() {
    for loses_answer in [false, true] {
        let mut cluster = healthy_cluster();
        let (waiting, popping) = (cluster.client(C), cluster.client(C));
        call_at(&mut cluster, A, "RPUSH k a b");
        call(&mut cluster, waiting, "BLPOP {k}empty 0");
        cluster.pause(replies(A, C));
        call(&mut cluster, popping, "BLPOP k 0");
        assert_eq!(call_at(&mut cluster, A, "LLEN k"), ":1");
        lose_quorum_at_c(&mut cluster, 2000);
        for client in [waiting, popping] {
            assert!(cluster.is_finished(client));
            cluster.disconnect(client);
        }
        if loses_answer {
            cluster.break_link(C, A);
        }
        regain_quorum_at_c(&mut cluster);
        assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), "*2 $1 a $1 b");
    }
}

#[test]
fn a_node_is_no_master_before_its_first_quorum() {
    let mut cluster = Cluster::new();
    lose_quorum_at_c(&mut cluster, 50);
    assert!(call_at(&mut cluster, C, "ROLE").starts_with("*5 $5 slave "));
    cluster.set_states(C, [Alive; 3]);
    assert!(call_at(&mut cluster, C, "ROLE").starts_with("*3 $6 master "));
}
