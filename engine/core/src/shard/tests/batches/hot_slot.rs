//! Group commit at the leader of a hot slot.

use std::time::Duration;

use piccolo_command::pubsub::directory;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Now;

use super::{
    batches_and_members, begin, cluster, gauges, results, round_trips, run, send, settle,
    wait_millis,
};
use crate::shard::features::transactions::coordinator::queues::QUEUED_TRANSACTIONS_MAX;
use crate::shard::features::transactions::coordinator::submit::HOT_TIME;
use crate::shard::testing::{connect, exchange, lookups, pair};
use crate::shard::tests::cluster::{A, B, C, Cluster, Connection, replies, requests};
use crate::shard::tests::transactions::BOTH_COMMITS;
use crate::simulation::Switches;

/// Has `C` submit its transactions on `k`. Those of one turn arrive together.
pub(super) fn mark_hot(cluster: &mut Cluster) {
    let shard = cluster.shard(C);
    let now = shard.env.context.now.moment;
    shard.clients.hot_slots.update(slot_of(b"k"), &[slot_of(b"k")], now, now + HOT_TIME);
}

pub(super) fn submit_all<const N: usize>(
    cluster: &mut Cluster,
    members: [&str; N],
) -> [Connection; N] {
    mark_hot(cluster);
    members.map(|lines| begin(cluster, C, lines))
}

pub(super) fn run_all<const N: usize>(cluster: &mut Cluster, members: [&str; N]) -> [String; N] {
    let clients = submit_all(cluster, members);
    settle(cluster);
    clients.map(|client| results(cluster, client))
}

pub(super) fn counts(cluster: &mut Cluster) -> (u64, u64) {
    batches_and_members(&gauges(cluster, A).hot_slot_batches)
}

/// Starts a batch of two whose `Stage` or `Commit` stays on its way from `A` to `C`.
fn stall_commit(cluster: &mut Cluster) -> [Connection; 2] {
    cluster.pause(requests(A, C));
    let clients = submit_all(cluster, ["<INCR k; INCR b>"; 2]);
    settle(cluster);
    cluster.pass_one(requests(A, C));
    settle(cluster);
    clients
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn sixteen_clients_on_hot_keys_take_a_few_round_trips() {
    let nodes = &[A, B, C].repeat(6)[..16];
    let two_hot = |_| "<INCR k; INCR a>".to_owned();
    let one_hot = |at: usize| format!("<INCR {{{}}}{at}; INCR k>", ["a", "b", "c", "d"][at % 4]);
    assert!(round_trips(&mut cluster(), nodes, two_hot) <= 8.0);
    assert!(round_trips(&mut cluster(), nodes, one_hot) <= 8.0);
    let four_queues = |at: usize| format!("<INCR {}; INCR k>", ["a", "b", "c", "d"][at % 4]);
    assert!(round_trips(&mut cluster(), nodes, four_queues) <= 8.0);
    let mut control = cluster();
    control.set_switches(Switches::NO_BATCHES);
    assert!(round_trips(&mut control, nodes, two_hot) > 40.0);
    assert_eq!(counts(&mut control), (0, 0));
}

#[test]
fn only_the_first_transactions_on_hot_keys_conflict() {
    let mut cluster = cluster();
    round_trips(&mut cluster, &[B, C].repeat(4), |_| "<INCR k; INCR a>".into());
    let conflicts: u64 =
        [A, B, C].map(|it| gauges(&mut cluster, it).conflict_retries.get()).iter().sum();
    assert!(conflicts <= 24, "{conflicts}");
}

#[test]
fn the_lookups_of_a_retried_transaction_count_once() {
    let mut cluster = cluster();
    let all_lookups =
        |it: &mut Cluster| [A, B, C].map(|at| lookups(it.shard(at))).iter().sum::<u64>();
    let before = all_lookups(&mut cluster);
    let clients = [B, C, B, C].map(|at| begin(&mut cluster, at, "<SUNION a b c; INCR k>"));
    settle(&mut cluster);
    for client in clients {
        assert!(results(&mut cluster, client).starts_with("*2 *0 :"));
    }
    assert!([B, C].iter().any(|it| gauges(&mut cluster, *it).conflict_retries.get() > 0));
    assert_eq!(all_lookups(&mut cluster) - before, 4 * 3);
}

#[test]
fn a_slot_is_no_longer_hot_after_100_ms() {
    let mut cluster = cluster();
    mark_hot(&mut cluster);
    wait_millis(&mut cluster, 100);
    begin(&mut cluster, C, "<INCR {k}1; INCR a>");
    assert_eq!(run(&mut cluster, C, "<INCR {k}2; INCR b>"), "*2 :1 :1");
    assert_eq!(counts(&mut cluster), (0, 0));
}

#[test]
fn the_shards_of_one_node_form_batches() {
    let mut shards = pair(Now::default());
    let clients = [0, 1, 0, 1, 0, 1].map(|at| (at, connect(&mut shards[at])));
    for (at, client) in clients {
        shards[at].received(client, b"MULTI\r\nINCR k\r\nINCR k1\r\nEXEC\r\n");
    }
    (0..40).for_each(|_| exchange(&mut shards));
    let mut replies = clients.map(|(at, client)| shards[at].output(client).to_vec());
    replies.sort();
    for (count, reply) in (1..).zip(replies) {
        assert!(reply.ends_with(format!("*2\r\n:{count}\r\n:{count}\r\n").as_bytes()));
    }
    let gauges = shards.each_ref().map(|it| &it.env.context.own_shared_counters().transactions);
    assert!(gauges.iter().any(|it| it.hot_slot_batches.batches.get() > 0), "{gauges:?}");
}

#[test]
fn each_member_gets_its_own_replies_and_errors() {
    let mut cluster = cluster();
    let [first, wrong, last] =
        run_all(&mut cluster, ["<INCR k; INCR a>", "<INCR k; LPOP a; INCR b>", "<GET a; GET k>"]);
    assert_eq!([first, last], ["*2 :1 :1", "*2 $1 1 $1 2"]);
    assert!(wrong.starts_with("*3 :2 -WRONGTYPE") && wrong.ends_with(" :1"), "{wrong}");
    assert_eq!(counts(&mut cluster), (1, 3));
}

#[test]
fn members_keep_their_resp_version_and_database() {
    let mut cluster = cluster();
    let plain = "<INCR k; GET a>";
    let [first, resp3, other, last] = run_all(
        &mut cluster,
        [plain, &format!("HELLO 3; {plain}"), &format!("SELECT 1; {plain}"), plain],
    );
    assert_eq!([first, other, last], ["*2 :1 $-1", "*2 :1 $-1", "*2 :2 $-1"]);
    assert!(resp3.ends_with("*2 :3 _"), "{resp3}");
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn each_member_has_its_keyspace_events() {
    let mut cluster = cluster();
    directory::slots().for_each(|slot| cluster.create_slot(A, slot));
    cluster.run();
    run(&mut cluster, A, "CONFIG SET notify-keyspace-events KA");
    let subscriber = begin(&mut cluster, A, "SUBSCRIBE __keyspace@0__:k");
    settle(&mut cluster);
    results(&mut cluster, subscriber);
    run_all(&mut cluster, ["<SET k 1; INCR a>", "<SET k 2; INCR a>", "<DEL k; INCR a>"]);
    let events =
        results(&mut cluster, subscriber).replace("*3 $7 message $16 __keyspace@0__:k $3 ", "");
    assert_eq!((&events[..], counts(&mut cluster)), ("set set del", (1, 3)));
}

#[test]
fn a_member_that_needs_memory_on_a_full_node_fails_alone() {
    let mut cluster = cluster();
    run(&mut cluster, B, "SETRANGE d 3000000 v; CONFIG SET maxmemory 2000000");
    let [full, first, second, reader] = run_all(
        &mut cluster,
        ["<INCR k; INCR c>", "<INCR k; INCR a>", "<INCR k; INCR a>", "<INCR k; GET c>"],
    );
    assert!(full.starts_with("-EXECABORT") && full.contains("OOM"), "{full}");
    assert_eq!([first, second, reader], ["*2 :1 :1", "*2 :2 :2", "*2 :3 $-1"]);
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn a_member_whose_slot_has_no_leader_fails_alone() {
    // A round of guesses has a time limit of its own.
    for switches in [Switches::NONE, Switches::NO_GUESSES] {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let [unserved, other] = submit_all(&mut cluster, ["<INCR k; INCR x>", "<INCR k; INCR a>"]);
        wait_millis(&mut cluster, 1500);
        assert_eq!(results(&mut cluster, other), "*2 :1 :1");
        wait_millis(&mut cluster, 6000);
        assert!(results(&mut cluster, unserved).starts_with("-CLUSTERDOWN"));
    }
}

#[test]
fn a_batch_follows_its_slot_to_a_new_leader_although_a_member_is_of_its_own_node() {
    let mut cluster = cluster();
    let shard = cluster.shard(A);
    let now = shard.env.context.now.moment;
    shard.clients.hot_slots.update(slot_of(b"k"), &[slot_of(b"k")], now, now + HOT_TIME);
    cluster.pause(replies(C, A));
    let clients = [(); 2].map(|()| begin(&mut cluster, A, "<INCR k; INCR b>"));
    settle(&mut cluster);
    // The batch's next step waits for the transfer, and is then redirected.
    cluster.pause(requests(A, B));
    cluster.step(A, piccolo_ring::group::Step::Transfer(B));
    cluster.unpause(replies(C, A));
    settle(&mut cluster);
    cluster.unpause(requests(A, B));
    wait_millis(&mut cluster, 200);
    assert_eq!(clients.map(|client| results(&mut cluster, client)), ["*2 :1 :1", "*2 :2 :2"]);
}

#[test]
fn a_watch_sees_the_writes_of_earlier_members() {
    let mut cluster = cluster();
    let keys = ["a", "a", "b", "c"];
    let clients = keys.map(|key| begin(&mut cluster, C, &format!("WATCH {key}")));
    settle(&mut cluster);
    run(&mut cluster, C, "SET b 5");
    mark_hot(&mut cluster);
    for (client, key) in clients.into_iter().zip(keys) {
        send(&mut cluster, client, &format!("<INCR k; INCR {key}>"));
    }
    settle(&mut cluster);
    assert_eq!(clients.map(|it| results(&mut cluster, it)), ["*2 :1 :1", "*-1", "*-1", "*2 :2 :1"]);
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn no_member_takes_the_element_of_a_blocked_client() {
    let mut cluster = cluster();
    let waiter = begin(&mut cluster, B, "BLPOP k 0");
    settle(&mut cluster);
    let [_, pop] = run_all(&mut cluster, ["<RPUSH k job; INCR a>", "<LPOP k; INCR b>"]);
    assert_eq!([results(&mut cluster, waiter), pop], ["*2 $1 k $3 job", "*2 $-1 :1"]);
}

#[test]
fn only_a_client_that_waits_on_one_slot_is_served_between_pushes() {
    for (wait, second_reply) in [("BLPOP k 0", "*2 :1 :2"), ("BLPOP k d 0", "*2 :2 :2")] {
        let mut cluster = cluster();
        let waiter = begin(&mut cluster, B, wait);
        settle(&mut cluster);
        let [_, second] = run_all(&mut cluster, ["<RPUSH k job; INCR a>"; 2]);
        assert_eq!(results(&mut cluster, waiter), "*2 $1 k $3 job");
        assert_eq!((&second[..], counts(&mut cluster).0), (second_reply, 1));
    }
}

#[test]
fn a_submission_whose_answer_is_lost_is_not_repeated() {
    let mut cluster = cluster();
    cluster.pause(replies(A, C));
    let [client] = submit_all(&mut cluster, ["<INCR k; INCR a>"]);
    settle(&mut cluster);
    cluster.break_link(C, A);
    assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
    assert_eq!(run(&mut cluster, C, "MGET k a"), "*2 $1 1 $1 1");
}

#[test]
fn a_batch_with_an_unknown_outcome_is_not_repeated() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let clients = stall_commit(&mut cluster);
        cluster.pause(replies(C, A));
        cluster.resume(requests(A, C));
        // The slots finish the batch, and delete its decision.
        wait_millis(&mut cluster, 700);
        cluster.break_link(A, C);
        wait_millis(&mut cluster, 1000);
        assert!(clients.iter().all(|it| results(&mut cluster, *it).starts_with("-UNKNOWN")));
        assert_eq!(run(&mut cluster, C, "MGET k b"), "*2 $1 2 $1 2");
    }
}

#[test]
fn a_submission_overtakes_the_requests_that_wait_for_a_batch() {
    let mut cluster = cluster();
    stall_commit(&mut cluster);
    assert_eq!(run(&mut cluster, B, "GET k"), "");
    run_all(&mut cluster, ["<INCR k; INCR d>"]);
    assert_eq!(cluster.shard(A).clients.submissions.count(slot_of(b"k")), 1);
}

#[test]
fn a_stopping_node_waits_for_its_batch() {
    let mut cluster = cluster();
    stall_commit(&mut cluster);
    assert!(!cluster.may_exit(A));
    cluster.resume(requests(A, C));
    settle(&mut cluster);
    assert!(cluster.may_exit(A));
}

#[test]
fn a_late_member_does_not_see_a_key_that_has_expired_before_it_began() {
    let mut cluster = cluster();
    run(&mut cluster, C, "SET d 1 PX 100");
    stall_commit(&mut cluster);
    submit_all(&mut cluster, ["<INCR k; GET d>"]);
    settle(&mut cluster);
    cluster.advance_wall_clock(Duration::from_millis(200));
    cluster.advance_clock(Duration::ZERO);
    let [late] = submit_all(&mut cluster, ["<INCR k; GET d>"]);
    settle(&mut cluster);
    cluster.resume(requests(A, C));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, late), "*2 :4 $-1");
}

#[test]
fn an_expired_member_is_returned_to_its_sender() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let [first, second] = stall_commit(&mut cluster);
        let [client] = submit_all(&mut cluster, ["<INCR k; INCR d>"]);
        wait_millis(&mut cluster, 2600);
        assert_eq!(cluster.shard(A).clients.submissions.count(slot_of(b"k")), 0);
        cluster.resume(requests(A, C));
        // The late `Stage` is redirected, and so are the steps behind it.
        wait_millis(&mut cluster, 50);
        let mut replies = [first, second, client].map(|it| results(&mut cluster, it));
        assert!(replies[2].ends_with(" :1"), "{replies:?}");
        if switches == Switches::NONE {
            // The batch was canceled when its `Stage` timed out, so all three have run alone.
            replies.sort();
        }
        assert_eq!(replies.each_ref().map(|it| &it[..5]), ["*2 :1", "*2 :2", "*2 :3"]);
    }
}

#[test]
fn a_batch_whose_commands_were_slow_has_time_for_its_votes() {
    let mut cluster = cluster();
    // A round of guesses would extend the batch's time.
    cluster.set_switches(Switches::NO_GUESSES);
    cluster.pause(replies(B, A));
    let clients = submit_all(&mut cluster, ["<INCR k; INCR b; INCR d>"; 2]);
    wait_millis(&mut cluster, 900);
    cluster.pause(requests(A, C));
    cluster.resume(replies(B, A));
    wait_millis(&mut cluster, 300);
    cluster.resume(requests(A, C));
    wait_millis(&mut cluster, 200);
    let replies = clients.map(|client| results(&mut cluster, client));
    assert_eq!(replies, ["*3 :1 :1 :1", "*3 :2 :2 :2"]);
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn a_batch_is_not_staged_after_a_member_has_timed_out() {
    let mut cluster = cluster();
    cluster.shard(C).clients.forwarder.set_leader_wait(Duration::from_secs(1));
    // `Run` waits for the leader of `d`, and then `Stage` for a link to the leader of `b`.
    cluster.pause(replies(B, A));
    let [client] = submit_all(&mut cluster, ["<INCR k; INCR b; INCR d>"]);
    settle(&mut cluster);
    cluster.close_link(A, C);
    cluster.resume(replies(B, A));
    cluster.pause(replies(A, C));
    wait_millis(&mut cluster, 1500);
    assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
    cluster.connect_links(A);
    wait_millis(&mut cluster, 1000);
    assert_eq!(run(&mut cluster, B, "MGET k b d"), "*3 $-1 $-1 $-1");
}

#[test]
fn a_batch_does_not_commit_after_a_member_has_timed_out() {
    let mut cluster = cluster();
    cluster.set_switches(Switches::NO_PARALLEL_COMMIT);
    cluster.shard(C).clients.forwarder.set_leader_wait(Duration::from_secs(1));
    // The vote of `k` waits for its follower, and then `Commit` for a link to the leader of `b`.
    cluster.pause(requests(A, B));
    let [client] = submit_all(&mut cluster, ["<INCR k; INCR b>"]);
    settle(&mut cluster);
    cluster.close_link(A, C);
    cluster.resume(requests(A, B));
    cluster.pause(replies(A, C));
    wait_millis(&mut cluster, 1500);
    assert!(results(&mut cluster, client).starts_with("-UNKNOWN"));
    cluster.connect_links(A);
    wait_millis(&mut cluster, 1000);
    assert_eq!(run(&mut cluster, B, "MGET k b"), "*2 $-1 $-1");
}

#[test]
fn a_full_queue_answers_busy_at_once_and_a_batch_has_at_most_256_members() {
    let mut cluster = cluster();
    stall_commit(&mut cluster);
    for _ in 1..QUEUED_TRANSACTIONS_MAX {
        begin(&mut cluster, C, "<INCR k; INCR d>");
    }
    settle(&mut cluster);
    let [last, refused] = run_all(&mut cluster, ["<INCR k; INCR d>"; 2]);
    assert!(last.is_empty() && refused.starts_with("-BUSY"), "{last}, {refused}");
    cluster.resume(requests(A, C));
    settle(&mut cluster);
    assert_eq!(counts(&mut cluster), (1 + 8, 2 + 8 * 256));
}

#[test]
fn a_batch_has_at_most_one_mebibyte() {
    let mut cluster = cluster();
    stall_commit(&mut cluster);
    run_all(&mut cluster, [&format!("<INCR k; SET d {}>", "v".repeat(50_000))[..]; 30]);
    cluster.resume(requests(A, C));
    settle(&mut cluster);
    assert_eq!(counts(&mut cluster), (1 + 2, 2 + 30));
}

/// An attempt with an old time starts again if it meets an expired key, so only a TTL shows it.
#[test]
fn no_member_runs_at_a_time_before_its_batch_has_the_lock() {
    let mut cluster = cluster();
    cluster.pause(replies(A, B));
    run(&mut cluster, B, "<GET k; GET c>");
    run_all(&mut cluster, ["<SET k 1 PX 1000; INCR a>"]);
    cluster.advance_wall_clock(Duration::from_millis(200));
    cluster.advance_clock(Duration::ZERO);
    run_all(&mut cluster, ["<INCR k; SET d 1 PX 1000>"]);
    assert_eq!(cluster.shard(A).clients.submissions.count(slot_of(b"k")), 2);
    cluster.unpause(replies(A, B));
    settle(&mut cluster);
    assert_eq!(run(&mut cluster, C, "PTTL k; PTTL d"), ":1000 :1000");
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn no_member_runs_at_a_time_before_its_batch_has_the_lock_of_another_slot() {
    let mut cluster = cluster();
    cluster.pause(replies(C, B));
    run(&mut cluster, B, "<GET a; GET c>");
    run_all(&mut cluster, ["<SET k 1 PX 1000; INCR a>"]);
    cluster.advance_wall_clock(Duration::from_millis(200));
    cluster.advance_clock(Duration::ZERO);
    cluster.unpause(replies(C, B));
    settle(&mut cluster);
    assert_eq!(run(&mut cluster, C, "PTTL k"), ":1000");
}
