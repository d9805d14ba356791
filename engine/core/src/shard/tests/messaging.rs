//! Blocking commands, Pub/Sub and tracking across nodes, with a fault at every step.

use std::time::Duration;

use piccolo_command::pubsub::directory;
use piccolo_gossip::State::{Alive, Dead};
use piccolo_ring::group::Step;
use piccolo_schema::ids::NodeId;

use super::cluster::{A, B, C, Cluster, Connection, KEY, replies, requests};
use crate::shard::protocol::encode_command;

/// More rounds than any command here takes.
const ROUNDS: usize = 12;
const TICK: Duration = Duration::from_millis(50);

/// `A` also leads the directory slot of the channel `news`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.create_slot(A, directory::slot_of_channel(b"news"));
    cluster.run();
    cluster
}

/// Passes a command to its node, which takes no turn yet.
pub(super) fn submit(cluster: &mut Cluster, client: Connection, line: &str) {
    cluster
        .receive(client, &encode_command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
}

/// What the client has received, with a space in place of each line break.
pub(super) fn read(cluster: &mut Cluster, client: Connection) -> String {
    String::from_utf8(cluster.take_output(client)).unwrap().trim_end().replace("\r\n", " ")
}

pub(super) fn call(cluster: &mut Cluster, client: Connection, line: &str) -> String {
    submit(cluster, client, line);
    cluster.run();
    read(cluster, client)
}

pub(super) fn call_at(cluster: &mut Cluster, node: NodeId, line: &str) -> String {
    let client = cluster.client(node);
    call(cluster, client, line)
}

/// Calls `fault` after each number of rounds of a BLPOP at `node`, which finds its elements at once
/// or waits for them. `check` gets the client and the list that is left.
fn with_a_fault_at_every_step(
    node: NodeId,
    fault: impl Fn(&mut Cluster, Connection),
    check: impl Fn(&mut Cluster, Connection, &str),
) {
    for (waits, rounds) in
        [false, true].into_iter().flat_map(|it| (0..ROUNDS).map(move |n| (it, n)))
    {
        let mut cluster = cluster();
        let (client, producer) = (cluster.client(node), cluster.client(A));
        let mut steps = [(producer, "RPUSH k a b"), (client, "BLPOP k 0")];
        steps.rotate_left(waits.into());
        call(&mut cluster, steps[0].0, steps[0].1);
        submit(&mut cluster, steps[1].0, steps[1].1);
        (0..rounds).for_each(|_| _ = cluster.run_round());
        fault(&mut cluster, client);
        (0..4).for_each(|_| cluster.wait(TICK));
        println!("{node:?}, waits: {waits}, fault after {rounds} rounds");
        let left = call_at(&mut cluster, A, "LRANGE k 0 -1");
        check(&mut cluster, client, &left);
    }
}

fn assert_popped_once(cluster: &mut Cluster, client: Connection, left: &str) {
    assert_eq!((&read(cluster, client)[..], left), ("*2 $1 k $1 a", "*1 $1 b"));
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn no_element_is_lost_if_the_client_disconnects_at_any_step_before_its_reply_is_written() {
    for node in [A, B, C] {
        with_a_fault_at_every_step(node, Cluster::disconnect, |_, _, left| {
            assert_eq!(left, "*2 $1 a $1 b");
        });
    }
}

#[test]
fn an_element_is_popped_once_if_the_link_breaks_at_any_step() {
    with_a_fault_at_every_step(C, |cluster, _| cluster.break_link(C, A), assert_popped_once);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn an_element_is_popped_once_if_the_answer_is_lost_and_another_node_leads() {
    let fault = |cluster: &mut Cluster, _| {
        cluster.pause(replies(A, C));
        cluster.run();
        cluster.transfer(A, B);
        cluster.break_link(C, A);
    };
    with_a_fault_at_every_step(C, fault, assert_popped_once);
}

#[test]
fn an_element_is_returned_once_if_its_client_has_gone_and_the_link_breaks_at_any_step() {
    for rounds in 0..ROUNDS {
        let mut cluster = cluster();
        let client = cluster.client(C);
        call_at(&mut cluster, A, "RPUSH k a b");
        cluster.send(client, &["BLPOP", KEY, "0"]);
        cluster.disconnect(client);
        (0..rounds).for_each(|_| _ = cluster.run_round());
        cluster.break_link(C, A);
        assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), "*2 $1 a $1 b", "{rounds} rounds");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn returned_elements_keep_their_order_if_the_client_disconnects_at_any_step_of_a_pipeline() {
    for rounds in 0..3 * ROUNDS {
        let mut cluster = cluster();
        let client = cluster.client(C);
        call_at(&mut cluster, A, "RPUSH k a b c d e f g h");
        let before = call_at(&mut cluster, A, "LRANGE k 0 -1");
        for line in ["BLPOP k 0", "BRPOP k 0", "BLMPOP 0 1 k LEFT COUNT 2"].repeat(2) {
            submit(&mut cluster, client, line);
        }
        (0..rounds).for_each(|_| _ = cluster.run_round());
        cluster.disconnect(client);
        (0..4).for_each(|_| cluster.wait(TICK));
        assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), before, "{rounds} rounds");
    }
}

#[test]
fn a_small_returned_element_does_not_overtake_a_large_one() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call_at(&mut cluster, A, &format!("RPUSH k a {} b", "x".repeat(100_000)));
    (0..3).for_each(|_| cluster.send(client, &["BLPOP", KEY, "0"]));
    assert_eq!(call_at(&mut cluster, A, "LLEN k"), ":0");
    cluster.pause(requests(C, A).bulk());
    cluster.disconnect(client);
    cluster.wait(TICK);
    cluster.resume(requests(C, A).bulk());
    let positions = ["LPOS k a", "LPOS k b"].map(|line| call_at(&mut cluster, A, line));
    assert_eq!(positions, [":0", ":2"]);
}

#[test]
fn a_member_that_was_popped_twice_is_returned_with_its_newer_score() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    for line in ["ZADD k 1 a", "ZADD k 2 b", "ZADD k 3 a"] {
        call_at(&mut cluster, A, line);
        cluster.send(client, &["BZPOPMIN", KEY, "0"]);
    }
    cluster.disconnect(client);
    cluster.wait(TICK);
    assert_eq!(call_at(&mut cluster, A, "ZMSCORE k a b"), "*2 $1 3 $1 2");
}

#[test]
fn a_returned_element_does_not_expire_with_a_later_key_of_the_same_name() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    for lines in [&["RPUSH k a"][..], &["RPUSH k b", "EXPIRE k 1"]] {
        for line in lines {
            call_at(&mut cluster, A, line);
        }
        cluster.send(client, &["BLPOP", KEY, "0"]);
    }
    cluster.advance_wall_clock(Duration::from_secs(2));
    cluster.wait(TICK);
    cluster.disconnect(client);
    (0..4).for_each(|_| cluster.wait(TICK));
    assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), "*1 $1 a");
}

#[test]
fn a_paused_pop_does_not_try_its_remaining_slots() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    cluster.pause(replies(A, C));
    call(&mut cluster, client, "BLPOP k key-without-a-leader 0");
    cluster.pause_pops(C, true);
    cluster.resume(replies(A, C));
    cluster.wait(TICK);
    assert!(cluster.have_pops_ended(C));
}

#[test]
fn a_pop_that_reaches_its_leader_after_its_node_has_stopped_takes_nothing() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call_at(&mut cluster, A, "RPUSH k a");
    cluster.pause(requests(C, A));
    call(&mut cluster, client, "BLPOP k 0.01");
    cluster.wait(TICK);
    cluster.begin_shutdown(C);
    cluster.resume(requests(C, A));
    assert_eq!(read(&mut cluster, client), "");
    assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), "*1 $1 a");
}

#[test]
fn a_stopping_node_gets_the_answer_to_a_pop_that_was_executed_before() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call_at(&mut cluster, A, "RPUSH k a b");
    cluster.pause(replies(A, C));
    call(&mut cluster, client, "BLPOP k 0");
    cluster.transfer(A, B);
    cluster.begin_shutdown(C);
    cluster.break_link(C, A);
    let left = call_at(&mut cluster, A, "LRANGE k 0 -1");
    assert_popped_once(&mut cluster, client, &left);
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_stopping_node_exits_only_after_it_has_put_back_the_element_of_a_client_that_has_gone() {
    let exit = |cluster: &mut Cluster, client| {
        cluster.disconnect(client);
        cluster.begin_shutdown(C);
        assert!((0..ROUNDS).any(|_| {
            cluster.run_round();
            cluster.may_exit(C)
        }));
        cluster.pause(requests(C, A));
    };
    with_a_fault_at_every_step(C, exit, |_, _, left| assert_eq!(left, "*2 $1 a $1 b"));
}

#[test]
fn a_stopping_node_puts_back_the_element_of_a_client_that_does_not_read() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call_at(&mut cluster, A, "RPUSH k a");
    cluster.send(client, &["BLPOP", KEY, "0"]);
    cluster.begin_shutdown(C);
    (0..25).for_each(|_| cluster.wait(TICK));
    assert_eq!(call_at(&mut cluster, A, "LRANGE k 0 -1"), "*1 $1 a");
    assert!(cluster.may_exit(C));
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn pops_end_only_after_the_element_of_a_client_that_does_not_read_is_put_back() {
    let pause = |cluster: &mut Cluster, _| {
        cluster.pause_pops(C, true);
        cluster.break_link(C, A);
        assert!((0..25).any(|_| {
            cluster.wait(TICK);
            cluster.have_pops_ended(C)
        }));
        cluster.pause(requests(C, A));
    };
    with_a_fault_at_every_step(C, pause, |_, _, left| assert_eq!(left, "*2 $1 a $1 b"));
}

#[test]
fn while_pops_are_paused_only_the_commands_that_could_lose_elements_are_refused() {
    let mut cluster = cluster();
    call_at(&mut cluster, A, "RPUSH k a b");
    cluster.pause_pops(C, true);
    assert_eq!(call_at(&mut cluster, C, "BLPOP k 0"), "");
    assert_eq!(call_at(&mut cluster, C, "BLMOVE k k LEFT RIGHT 0"), "$1 a");
    assert!(cluster.have_pops_ended(C));
    cluster.pause_pops(C, false);
    assert!(!cluster.have_pops_ended(C));
    assert_eq!(call_at(&mut cluster, C, "BLPOP k 0"), "*2 $1 k $1 b");
}

#[test]
fn waiters_keep_their_order_at_a_new_leader() {
    let mut cluster = cluster();
    let waiters = [C, A, B].map(|node| {
        let client = cluster.client(node);
        assert_eq!(call(&mut cluster, client, "BLPOP k 0"), "");
        cluster.wait(TICK);
        client
    });
    cluster.transfer(A, B);
    (0..3).for_each(|_| cluster.wait(TICK));
    for (waiter, element) in waiters.into_iter().zip(["a", "b", "c"]) {
        call_at(&mut cluster, C, &format!("RPUSH k {element}"));
        assert_eq!(read(&mut cluster, waiter), format!("*2 $1 k $1 {element}"));
    }
}

#[test]
fn the_next_waiter_is_woken_if_a_woken_one_does_not_come() {
    let mut cluster = cluster();
    let [first, second] = [C, B].map(|node| cluster.client(node));
    call(&mut cluster, first, "BLPOP k 0");
    cluster.wait(TICK);
    call(&mut cluster, second, "BLPOP k 0");
    cluster.pause(replies(A, C));
    call_at(&mut cluster, A, "RPUSH k a");
    assert_eq!(read(&mut cluster, second), "");
    (0..3).for_each(|_| cluster.wait(TICK));
    assert_eq!(read(&mut cluster, second), "*2 $1 k $1 a");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn the_longest_message_of_a_raised_output_limit_reaches_another_node() {
    let mut cluster = cluster();
    let (subscriber, publisher) = (cluster.client(B), cluster.client(C));
    for client in [subscriber, publisher] {
        cluster.send(client, &["CONFIG", "SET", "client-output-buffer-limit", "pubsub 0 0 0"]);
        assert_eq!(read(&mut cluster, client), "+OK");
    }
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.send(publisher, &["PUBLISH", "news", &"x".repeat(64 << 20)]);
    assert_eq!(read(&mut cluster, publisher), ":1");
    assert!(cluster.take_output(subscriber).len() > 64 << 20);
}

#[test]
fn messages_arrive_once_and_in_order_if_the_link_breaks_at_any_step() {
    for rounds in 0..ROUNDS {
        let mut cluster = cluster();
        let (subscriber, publisher) = (cluster.client(B), cluster.client(C));
        call(&mut cluster, subscriber, "SUBSCRIBE news");
        submit(&mut cluster, publisher, "PUBLISH news 1");
        cluster.run_round();
        submit(&mut cluster, publisher, "PUBLISH news 2");
        (0..rounds).for_each(|_| _ = cluster.run_round());
        cluster.break_link(C, B);
        assert_eq!(read(&mut cluster, publisher), ":1 :1", "{rounds} rounds");
        let both = "*3 $7 message $4 news $1 1 *3 $7 message $4 news $1 2";
        assert_eq!(read(&mut cluster, subscriber), both, "{rounds} rounds");
    }
}

#[test]
fn a_subscribe_registers_again_if_its_entry_may_be_lost_while_pushes_are_held() {
    let mut cluster = cluster();
    let (subscriber, shard) = (cluster.client(B), cluster.shard(B));
    shard.clients.messaging.pushes_held_until = Some(shard.env.context.now.moment + 600 * TICK);
    assert_eq!(call(&mut cluster, subscriber, "SUBSCRIBE news"), "");
    cluster.wait(2 * TICK);
    // A shard that was paused this long may have been removed from the directory.
    cluster.wait(Duration::from_secs(21));
    cluster.pause(requests(B, A));
    cluster.shard(B).clients.messaging.pushes_held_until = None;
    (0..5).for_each(|_| cluster.wait(TICK));
    assert_eq!(read(&mut cluster, subscriber), "");
    cluster.resume(requests(B, A));
    cluster.run();
    assert_eq!(read(&mut cluster, subscriber), "*3 $9 subscribe $4 news :1");
}

#[test]
fn a_subscriber_that_was_skipped_is_closed_before_it_gets_a_later_message() {
    let mut cluster = cluster();
    let (subscriber, publisher) = (cluster.client(B), cluster.client(C));
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.pause(requests(C, B));
    cluster.pause(requests(A, B));
    assert_eq!(call(&mut cluster, publisher, "PUBLISH news 1"), "");
    (0..4).for_each(|_| cluster.wait(Duration::from_secs(1)));
    assert_eq!(read(&mut cluster, publisher), ":0");
    assert!(cluster.is_open(subscriber));
    cluster.break_link(C, B);
    assert!(!cluster.is_open(subscriber));
}

#[test]
fn a_message_waits_for_the_commit_of_the_writes_before_it() {
    let script = "return(redis.call('set',KEYS[1],1))and(redis.call('publish','news',1))";
    let script = format!("EVAL {script} 1 k");
    for lines in [
        &["SET k 1", "PUBLISH news 1"][..],
        &["MULTI", "SET k 1", "PUBLISH news 1", "EXEC"],
        &[&script],
    ] {
        let mut cluster = cluster();
        let (subscriber, publisher) = (cluster.client(C), cluster.client(C));
        call(&mut cluster, subscriber, "SUBSCRIBE news");
        cluster.pause(requests(A, B));
        for line in lines {
            call(&mut cluster, publisher, line);
        }
        assert_eq!(read(&mut cluster, subscriber), "", "{lines:?}");
        cluster.resume(requests(A, B));
        cluster.wait(TICK);
        assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 1", "{lines:?}");
    }
}

#[test]
fn a_tracked_key_is_invalidated_by_a_change_and_by_every_fault_that_could_hide_one() {
    let faults: [fn(&mut Cluster); 4] = [
        |cluster| _ = call_at(cluster, B, "SET k 1"),
        |cluster| cluster.break_link(C, A),
        |cluster| cluster.transfer(A, B),
        |cluster| cluster.pause(replies(A, C)),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut cluster = cluster();
        let client = cluster.client(C);
        call(&mut cluster, client, "HELLO 3");
        call(&mut cluster, client, "CLIENT TRACKING on");
        assert_eq!(call(&mut cluster, client, "GET k"), "_");
        (0..30).for_each(|_| cluster.wait(TICK));
        assert_eq!(read(&mut cluster, client), "");
        fault(&mut cluster);
        (0..30).for_each(|_| cluster.wait(TICK));
        assert_eq!(read(&mut cluster, client), ">2 $10 invalidate *1 $1 k", "fault {number}");
    }
}

#[test]
fn another_node_tells_a_subscriber_that_its_publisher_cannot_reach() {
    let mut cluster = cluster();
    let (subscriber, publisher) = (cluster.client(B), cluster.client(C));
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.pause(requests(C, B));
    call(&mut cluster, publisher, "PUBLISH news 1");
    (0..5).for_each(|_| cluster.wait(Duration::from_secs(1)));
    assert!(!cluster.is_open(subscriber));
}

#[test]
fn a_leader_transfer_waits_for_the_slots_messages_but_not_for_long() {
    for is_delivered in [true, false] {
        let mut cluster = cluster();
        let subscriber = cluster.client(C);
        call(&mut cluster, subscriber, "SUBSCRIBE news");
        cluster.pause(requests(A, C));
        call_at(&mut cluster, A, "EVAL redis.call('publish','news',1) 1 k");
        cluster.step(A, Step::Transfer(B));
        assert!(!cluster.group(B).serves());
        if is_delivered {
            cluster.resume(requests(A, C));
        } else {
            (0..2).for_each(|_| cluster.wait(TICK));
        }
        assert!(cluster.group(B).serves());
    }
}

#[test]
fn a_subscriber_is_closed_if_a_former_leaders_message_follows_its_successors() {
    let mut cluster = cluster();
    let subscriber = cluster.client(C);
    call(&mut cluster, subscriber, "SUBSCRIBE news");
    cluster.pause(requests(A, C));
    call_at(&mut cluster, A, "EVAL redis.call('publish','news',1) 1 k");
    cluster.step(A, Step::Transfer(B));
    (0..2).for_each(|_| cluster.wait(TICK));
    call_at(&mut cluster, B, "EVAL redis.call('publish','news',2) 1 k");
    assert_eq!(read(&mut cluster, subscriber), "*3 $7 message $4 news $1 2");
    cluster.resume(requests(A, C));
    assert!(!cluster.is_open(subscriber));
}

#[test]
fn a_receipt_does_not_keep_a_long_element_in_memory() {
    let mut cluster = cluster();
    let bytes =
        |cluster: &mut Cluster| cluster.shard(B).env.context.counters.entry_and_byte_totals.bytes();
    call_at(&mut cluster, C, &format!("RPUSH k {}", "x".repeat(50_000)));
    assert!(call_at(&mut cluster, C, "BLPOP k 0").ends_with('x'));
    assert!(bytes(&mut cluster) > 50_000);
    (0..12).for_each(|_| cluster.wait(TICK));
    assert!(bytes(&mut cluster) < 1000);
}

#[test]
fn a_woken_waiter_leaves_the_elements_that_are_reserved_for_an_earlier_one() {
    let mut cluster = cluster();
    let [first, second] = [C, B].map(|node| cluster.client(node));
    for waiter in [first, second] {
        call(&mut cluster, waiter, "BLPOP {k}a {k}b 0");
        cluster.wait(TICK);
    }
    cluster.pause(replies(A, C));
    call_at(&mut cluster, A, "RPUSH {k}a 1");
    call_at(&mut cluster, A, "RPUSH {k}b 2");
    assert_eq!(read(&mut cluster, second), "*2 $4 {k}b $1 2");
    cluster.resume(replies(A, C));
    assert_eq!(read(&mut cluster, first), "*2 $4 {k}a $1 1");
}

#[test]
fn a_waiter_with_a_count_leaves_the_element_that_is_reserved_for_an_earlier_one() {
    let mut cluster = cluster();
    let [first, second] = [C, B].map(|node| cluster.client(node));
    for (waiter, line) in [(first, "BLPOP k 0"), (second, "BLMPOP 0 1 k RIGHT COUNT 10")] {
        call(&mut cluster, waiter, line);
        cluster.wait(TICK);
    }
    cluster.pause(replies(A, C));
    call_at(&mut cluster, A, "RPUSH k a b c");
    assert_eq!(read(&mut cluster, second), "");
    cluster.resume(replies(A, C));
    assert_eq!(read(&mut cluster, second), "*2 $1 k *2 $1 c $1 b");
    assert_eq!(read(&mut cluster, first), "*2 $1 k $1 a");
}

#[test]
fn a_broadcast_cache_is_flushed_every_second_while_an_unreachable_node_may_lead() {
    let mut cluster = Cluster::with_paused(&[requests(C, B)]);
    let client = cluster.client(C);
    cluster.set_states(C, [Alive; 3]);
    call(&mut cluster, client, "HELLO 3");
    assert!(call(&mut cluster, client, "CLIENT TRACKING ON BCAST").starts_with("+OK"));
    for (state, flushes) in [(Alive, 3), (Dead, 0)] {
        cluster.set_states(C, [Alive, state, Alive]);
        (0..60).for_each(|_| cluster.wait(TICK));
        assert_eq!(read(&mut cluster, client).matches("invalidate _").count(), flushes);
    }
}

#[test]
fn a_blocked_claim_gets_an_entry_when_it_is_idle_or_released_also_at_a_new_leader() {
    let mut cluster = cluster();
    call_at(&mut cluster, A, "XADD k 1 f v");
    call_at(&mut cluster, A, "XGROUP CREATE k g 0");
    let clients = [C, B, A].map(|node| cluster.client(node));
    let line = "XREADGROUP GROUP g c BLOCK 0 CLAIM 500 STREAMS k >";
    let entry = |end| format!("*1 *2 $1 k *1 *4 $3 1-0 *2 $1 f $1 v {end}");
    assert_eq!(call(&mut cluster, clients[0], line), entry(":0 :0"));
    assert_eq!(call(&mut cluster, clients[0], line), "");
    cluster.transfer(A, B);
    for (millis, expected) in [(499, String::new()), (1, entry(":500 :1"))] {
        cluster.advance_wall_clock(Duration::from_millis(millis));
        (0..3).for_each(|_| cluster.wait(TICK));
        assert_eq!(read(&mut cluster, clients[0]), expected);
    }
    for client in clients {
        assert_eq!(call(&mut cluster, client, line), "");
        cluster.wait(TICK);
    }
    call_at(&mut cluster, A, "XNACK k g FAIL IDS 1 1");
    assert_eq!(clients.map(|it| read(&mut cluster, it).ends_with(":2")), [true, false, false]);
}

#[test]
fn a_read_of_the_last_entry_waits_while_the_stream_is_empty() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    assert_eq!(call(&mut cluster, client, "XREAD BLOCK 0 STREAMS k +"), "");
    call_at(&mut cluster, A, "XADD k 1 f v");
    assert_eq!(read(&mut cluster, client), "*1 *2 $1 k *1 *2 $3 1-0 *2 $1 f $1 v");
}

#[test]
fn a_new_leader_recognizes_a_repeated_idempotent_xadd() {
    let (mut cluster, line) = (cluster(), "XADD k IDMP p 1 * f v");
    let id = call_at(&mut cluster, C, line);
    cluster.transfer(A, B);
    assert_eq!(call_at(&mut cluster, C, line), id);
    assert_eq!(call_at(&mut cluster, C, "XLEN k"), ":1");
}

#[test]
fn a_blocking_command_leaves_no_task_or_timer_behind() {
    type End = fn(&mut Cluster, Connection);
    let ends: [(End, &str); 3] = [
        (|cluster, _| _ = call_at(cluster, A, "RPUSH k a"), "*2 $1 k $1 a"),
        (|cluster, _| (0..12).for_each(|_| cluster.wait(TICK)), "*-1"),
        (Cluster::disconnect, ""),
    ];
    for (node, (end, reply)) in [A, C].into_iter().flat_map(|node| ends.map(|end| (node, end))) {
        let mut cluster = cluster();
        let client = cluster.client(node);
        assert_eq!(call(&mut cluster, client, "BLPOP k 0.5"), "");
        assert!(!cluster.shard(node).clients.connections.task_queue.is_empty());
        end(&mut cluster, client);
        cluster.run();
        assert!(reply.is_empty() || read(&mut cluster, client) == reply);
        assert!(cluster.shard(node).clients.connections.task_queue.is_empty(), "{reply}");
    }
}

#[test]
fn a_blocking_command_takes_effect_before_the_next_clients_command_of_its_turn() {
    let mut cluster = cluster();
    let [reader, writer] = [C, C].map(|node| cluster.client(node));
    submit(&mut cluster, reader, "XREAD BLOCK 0 STREAMS k $");
    submit(&mut cluster, writer, "XADD k 1-1 f v");
    cluster.run();
    assert_eq!(read(&mut cluster, reader), "*1 *2 $1 k *1 *2 $3 1-1 *2 $1 f $1 v");
}

/// Blocks a client at `C`, and returns it with the command that unblocks it.
fn block_at_c(cluster: &mut Cluster) -> (Connection, String) {
    let client = cluster.client(C);
    let unblock = format!("CLIENT UNBLOCK {}", &call(cluster, client, "CLIENT ID")[1..]);
    assert_eq!(call(cluster, client, "BLPOP k 0"), "");
    (client, unblock)
}

#[test]
fn only_the_first_of_two_requests_unblocks_a_client() {
    let mut cluster = cluster();
    let (client, unblock) = block_at_c(&mut cluster);
    let others = [C, C].map(|node| cluster.client(node));
    for other in others {
        submit(&mut cluster, other, &unblock);
    }
    cluster.run();
    assert_eq!(
        [others[0], others[1], client].map(|it| read(&mut cluster, it)),
        [":1", ":0", "*-1"]
    );
}

#[test]
fn an_unblock_does_not_wait_for_the_pop_in_doubt_of_a_client_that_has_gone() {
    let mut cluster = cluster();
    cluster.pause(replies(A, C));
    let ((client, unblock), other) = (block_at_c(&mut cluster), cluster.client(C));
    // Otherwise the UNBLOCK would also wait for the answer of `A`.
    cluster.remove_peer(C, A);
    submit(&mut cluster, other, &unblock);
    cluster.run();
    assert_eq!(read(&mut cluster, other), "");
    cluster.disconnect(client);
    (0..300).for_each(|_| cluster.wait(TICK));
    assert_eq!(read(&mut cluster, other), ":0");
}
