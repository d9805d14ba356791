//! Which element a blocked client gets, if other commands compete for its keys.

use std::time::Duration;

use piccolo_schema::key_slot::slot_of;

use super::cluster::{A, B, C, Cluster, Connection, replies, requests};
use super::messaging::{call, call_at, read, submit};
use super::transactions::cluster;
use crate::shard::replicas::local_slot::LocalSlot;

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

#[test]
fn a_leader_keeps_no_waiter_of_a_node_that_has_found_it_silent() {
    let mut cluster = cluster();
    call_at(&mut cluster, C, "BLPOP k 0");
    assert!(cluster.shard(A).probe().transient_state().contains(&"a waiter"));
    let (leader, shard) = (cluster.shard(A).env.context.me, cluster.shard(C));
    shard.clients.tick_messaging(&mut shard.slots, &mut shard.env, &[leader]);
    // No time passes, so the client's node sends no new WAIT yet.
    call_at(&mut cluster, C, "LLEN k");
    assert!(!cluster.shard(A).probe().transient_state().contains(&"a waiter"));
}

#[test]
fn a_waiter_is_served_before_the_next_command() {
    for (wait, lines, last_reply, element) in [
        ("BLPOP # 0", "RPUSH # x; LPOP #", "$-1", "x"),
        ("BLPOP # 0", "LPUSH # x; LPUSH # y; LLEN #", ":1", "x"),
        ("BLPOP {#}1 # 0", "RPUSH # x; RPUSH {#}1 y", ":1", "x"),
        ("BLPOP # 0", "RPUSH # x; MULTI; DEL b; DEL #; EXEC", ":0", "x"),
        ("BZPOPMIN # 0", "ZADD # 7 x; EVAL return(redis.call('del',KEYS[1])) 1 #", ":0", "7"),
        ("BLMOVE # {#}1 LEFT LEFT 0", "RPUSH # x; LLEN {#}1", ":1", "x"),
        ("XREAD BLOCK 0 STREAMS # 0", "XADD # 1 f x; DEL #", ":1", "x"),
    ] {
        // The slot of `a` has no follower, and so allows the fast path.
        for (key, nodes) in [("k", [A, A]), ("k", [C, B]), ("a", [C, C]), ("a", [A, C])] {
            let mut cluster = cluster();
            let [waiter, producer] = nodes.map(|node| cluster.client(node));
            call(&mut cluster, waiter, &wait.replace('#', key));
            let replies = pipeline(&mut cluster, producer, &lines.replace('#', key));
            assert!(replies.ends_with(last_reply), "{lines} at {nodes:?}: {replies}");
            assert!(read(&mut cluster, waiter).ends_with(element), "{lines} at {nodes:?}");
            for node in [A, C] {
                let slots = &cluster.shard(node).slots.local_slots;
                assert!(!slots.iter().any(LocalSlot::may_have_held_keys));
            }
        }
    }
}

#[test]
fn a_woken_waiter_that_does_not_come_delays_only_its_key_and_only_briefly() {
    let mut cluster = cluster();
    let producer = cluster.client(B);
    call_at(&mut cluster, C, "BLPOP k 0");
    cluster.pause(replies(A, C));
    assert_eq!(pipeline(&mut cluster, producer, "RPUSH k x; INCR {k}1; LPOP k"), ":1 :1");
    cluster.wait(Duration::from_millis(100));
    assert_eq!(read(&mut cluster, producer), "$1 x");
}

#[test]
fn no_number_of_waiters_that_do_not_come_makes_a_command_time_out() {
    let mut cluster = cluster();
    let producer = cluster.client(B);
    (0..60).for_each(|_| _ = call_at(&mut cluster, C, "BLPOP k 0"));
    cluster.pause(replies(A, C));
    cluster.pause(requests(C, A));
    assert_eq!(pipeline(&mut cluster, producer, "RPUSH k x; LPOP k"), ":1");
    (0..26).for_each(|_| cluster.wait(Duration::from_millis(100)));
    assert_eq!(read(&mut cluster, producer), "$1 x");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn an_element_with_a_held_command_exists_once_after_a_fault_at_any_step() {
    let faults: [fn(&mut Cluster, Connection); 3] = [
        Cluster::disconnect,
        |cluster, _| cluster.break_link(C, A),
        |cluster, _| cluster.transfer(A, B),
    ];
    for (fault, rounds) in faults.into_iter().flat_map(|it| (0..10).map(move |n| (it, n))) {
        let mut cluster = cluster();
        let [waiter, producer] = [C, B].map(|node| cluster.client(node));
        call(&mut cluster, waiter, "BLPOP k 0");
        submit(&mut cluster, producer, "RPUSH k x");
        submit(&mut cluster, producer, "LPOP k");
        (0..rounds).for_each(|_| _ = cluster.run_round());
        fault(&mut cluster, waiter);
        (0..6).for_each(|_| cluster.wait(Duration::from_millis(50)));
        let replies = call(&mut cluster, producer, "LPOP k") + &read(&mut cluster, waiter);
        assert_eq!(replies.matches("$1 x").count(), 1, "{rounds} rounds: {replies}");
    }
}

#[test]
fn the_oldest_waiter_gets_the_first_element_of_a_push() {
    for (wait, push, elements) in [
        ("BLPOP # 0", "RPUSH # 1 2 3", ["1", "2", "3"]),
        ("BRPOP b # 0", "RPUSH # 1 2 3", ["3", "2", "1"]),
        ("BLMOVE # {#}1 LEFT LEFT 0", "RPUSH # 1 2 3", ["1", "2", "3"]),
        ("BZPOPMIN # 0", "ZADD # 1 x 2 y 3 z", ["1", "2", "3"]),
    ] {
        for (key, nodes) in [("k", [C, B, A]), ("k", [B, A, B]), ("a", [B, C, A])] {
            let mut cluster = cluster();
            let waiters = nodes.map(|node| cluster.client(node));
            for waiter in waiters {
                call(&mut cluster, waiter, &wait.replace('#', key));
            }
            call_at(&mut cluster, B, &push.replace('#', key));
            cluster.run_held_requests();
            for (waiter, element) in waiters.into_iter().zip(elements) {
                let reply = read(&mut cluster, waiter);
                assert!(reply.ends_with(element), "{wait} at {nodes:?}: {reply}");
            }
        }
    }
}

/// One Redis gives these replies if the slow client's command arrives last.
#[test]
fn a_slow_waiter_is_served_as_if_it_had_blocked_later() {
    let mut cluster = cluster();
    let [slow, fast, producer] = [C, A, B].map(|node| cluster.client(node));
    for waiter in [slow, fast] {
        call(&mut cluster, waiter, "BLPOP k 0");
    }
    cluster.pause(replies(A, C));
    assert_eq!(pipeline(&mut cluster, producer, "RPUSH k x y z; LPOP k"), ":3");
    cluster.wait(Duration::from_millis(100));
    cluster.run_held_requests();
    cluster.resume(replies(A, C));
    let replies = [fast, producer, slow].map(|client| read(&mut cluster, client));
    assert_eq!(replies, ["*2 $1 k $1 x", "$1 y", "*2 $1 k $1 z"]);
}

#[test]
fn a_starting_pop_gets_the_earlier_key_if_that_was_pushed_first() {
    for (node, keys) in [(B, "a k"), (C, "a k"), (B, "b a k"), (C, "b a k")] {
        let mut cluster = cluster();
        let waiter = cluster.client(node);
        cluster.pause(requests(node, A));
        call(&mut cluster, waiter, &format!("BLPOP {keys} 0"));
        call_at(&mut cluster, C, "RPUSH a 1");
        call_at(&mut cluster, A, "RPUSH k 2");
        cluster.resume(requests(node, A));
        assert_eq!(read(&mut cluster, waiter), "*2 $1 a $1 1", "{keys} at {node:?}");
    }
}

#[test]
fn a_pop_across_slots_reports_a_later_key_of_another_type() {
    let mut cluster = cluster();
    call_at(&mut cluster, B, "SET k 1");
    assert!(call_at(&mut cluster, B, "BLPOP a b k 0").starts_with("-WRONGTYPE "));
}

#[test]
fn a_woken_pop_skips_an_earlier_key_once_its_leader_is_found_unreachable() {
    let mut cluster = cluster();
    let waiter = cluster.client(B);
    call(&mut cluster, waiter, "BLPOP a k 0");
    cluster.pause(requests(B, C));
    call_at(&mut cluster, A, "RPUSH k x");
    (0..27).for_each(|_| cluster.wait(Duration::from_millis(50)));
    assert_eq!(read(&mut cluster, waiter), "*2 $1 k $1 x");
}

#[test]
fn a_waiter_on_several_slots_of_one_shard_follows_the_slot_that_changes_its_leader() {
    for key in ["k", "c"] {
        let mut cluster = cluster();
        cluster.create_slot(A, slot_of(b"c"));
        cluster.run();
        let waiter = cluster.client(C);
        call(&mut cluster, waiter, "BLPOP c k 0");
        cluster.transfer(A, B);
        cluster.wait(Duration::from_millis(100));
        call_at(&mut cluster, B, &format!("RPUSH {key} x"));
        assert_eq!(read(&mut cluster, waiter), format!("*2 $1 {key} $1 x"));
        cluster.wait(Duration::from_millis(100));
        assert!([A, B].iter().all(|it| cluster.shard(*it).slots.observers.standing.is_none()));
    }
}

#[test]
fn a_pop_that_leaves_an_earlier_key_to_another_client_replies_only_after_that_pop() {
    let mut cluster = cluster();
    call_at(&mut cluster, B, "RPUSH k 1");
    call_at(&mut cluster, B, "RPUSH b 2");
    let clients = [C, C].map(|node| cluster.client(node));
    cluster.pause(requests(A, B));
    for client in clients {
        submit(&mut cluster, client, "BLPOP a k b 0");
    }
    cluster.run();
    assert_eq!(clients.map(|it| read(&mut cluster, it)), ["", ""]);
    cluster.resume(requests(A, B));
    assert_eq!(clients.map(|it| read(&mut cluster, it)), ["*2 $1 k $1 1", "*2 $1 b $1 2"]);
}
