//! Which element a blocked client gets, if other commands compete for its keys.

use super::cluster::{A, B, C, Cluster, Connection};
use super::messaging::{call, read, submit};
use super::transactions::cluster;

/// Sends commands that are separated by semicolons at once, and returns their replies.
fn pipeline(cluster: &mut Cluster, client: Connection, lines: &str) -> String {
    lines.split("; ").for_each(|line| submit(cluster, client, line));
    lines.split("; ").for_each(|_| cluster.run_held_requests());
    read(cluster, client)
}

#[test]
fn a_waiter_gets_its_first_key_if_a_transaction_fills_keys_of_several_slots() {
    for node in [A, B, C] {
        for (urgent, bulk) in [("k", "b"), ("a", "k"), ("a", "b"), ("b", "k")] {
            let mut cluster = cluster();
            let [waiter, producer] = [node, B].map(|node| cluster.client(node));
            call(&mut cluster, waiter, &format!("BLPOP {urgent} {bulk} 0"));
            let lines = format!("MULTI; RPUSH {urgent} 1; RPUSH {bulk} 2; EXEC");
            pipeline(&mut cluster, producer, &lines);
            assert_eq!(read(&mut cluster, waiter), format!("*2 $1 {urgent} $1 1"));
            assert_eq!(call(&mut cluster, waiter, &format!("LPOP {bulk}")), "$1 2");
        }
    }
}

#[test]
fn a_reader_gets_all_streams_to_which_a_transaction_has_added() {
    let mut cluster = cluster();
    let [reader, producer] = [B, B].map(|node| cluster.client(node));
    call(&mut cluster, reader, "XREAD BLOCK 0 STREAMS k a $ $");
    pipeline(&mut cluster, producer, "MULTI; XADD k 1 f v; XADD a 1 f v; EXEC");
    let entry = "*1 *2 $3 1-0 *2 $1 f $1 v";
    assert_eq!(read(&mut cluster, reader), format!("*2 *2 $1 k {entry} *2 $1 a {entry}"));
}
