//! Scripts, and commands on several slots, in the batches of a hot slot.

use piccolo_command::function::stored;
use piccolo_command::pubsub::directory;
use piccolo_schema::key_slot::slot_of;

use super::hot_slot::{counts, mark_hot, run_all, submit_all};
use super::{begin, cluster, gauges, results, round_trips, run, send, settle, wait_millis};
use crate::shard::features::transactions::coordinator::submit::HOT_TIME;
use crate::shard::tests::cluster::{A, B, C, Cluster, replies, requests};
use crate::simulation::Switches;

/// Ends a script with a `LIMIT` error.
const TOO_LARGE: &str = "string.rep('x',1e9)";

/// A Lua table of the replies to these commands, which are separated by `, `.
fn calls(commands: &str) -> String {
    let call = |words: &str| format!("redis.call('{}')", words.replace(' ', "','"));
    format!("{{{}}}", commands.split(", ").map(call).collect::<Vec<_>>().join(","))
}

pub(super) fn script(commands: &str) -> String {
    format!("EVAL return{} 2 k a", calls(commands))
}

/// Each script waits for each of its calls, so a slow link makes it slow.
fn cluster_without_guesses() -> Cluster {
    let mut cluster = cluster();
    cluster.set_switches(Switches::NO_GUESSES);
    cluster
}

fn increments() -> String {
    script("INCR k, INCR a")
}

pub(super) fn aborted_script() -> String {
    format!("EVAL return{{{},{TOO_LARGE}}} 2 k a", calls("INCR k, INCR a"))
}

fn conflicts(cluster: &mut Cluster) -> u64 {
    [A, B, C].map(|it| gauges(cluster, it).conflict_retries.get()).iter().sum()
}

#[test]
fn scripts_and_transactions_share_a_batch_and_keep_their_replies() {
    let mut cluster = cluster();
    let (wrong, nested) = (script("INCR k, LPOP a"), format!("<MGET k a; {}>", increments()));
    let [first, wrong, multi, nested, moved] =
        run_all(&mut cluster, [&increments(), &wrong, "<INCR k; INCR a>", &nested, "RENAME k d"]);
    assert!(wrong.starts_with("-WRONGTYPE"), "{wrong}");
    assert_eq!([first, multi, nested], ["*2 :1 :1", "*2 :3 :2", "*2 *2 $1 3 $1 2 *2 :4 :3"]);
    assert_eq!([moved, run(&mut cluster, B, "GET d")], ["", "$1 4"]);
    assert_eq!(counts(&mut cluster), (1, 5));
}

#[test]
fn an_aborted_script_is_rolled_back_alone_and_earlier_members_run_once_more() {
    let (mut cluster, good) = (cluster(), &increments()[..]);
    let [_, second, aborted, _, last] =
        run_all(&mut cluster, [good, good, &aborted_script(), good, good]);
    assert!(aborted.starts_with("-LIMIT"), "{aborted}");
    assert_eq!([second, last], ["*2 :2 :2", "*2 :4 :4"]);
    assert_eq!(counts(&mut cluster), (2, 4));
}

#[test]
fn an_aborted_script_does_not_run_again() {
    let mut cluster = cluster();
    cluster.pause(requests(A, C));
    let [client] = submit_all(&mut cluster, [&aborted_script()]);
    settle(&mut cluster);
    cluster.pause(requests(C, A));
    cluster.unpause(requests(A, C));
    settle(&mut cluster);
    let reply = results(&mut cluster, client);
    assert!(reply.starts_with("-LIMIT"), "{reply}");
}

#[test]
fn a_script_whose_undeclared_slot_has_no_leader_fails_alone() {
    let mut cluster = cluster();
    let [other, unserved] = submit_all(&mut cluster, [&increments(), &script("INCR x, INCR k")]);
    wait_millis(&mut cluster, 1500);
    assert_eq!(results(&mut cluster, other), "*2 :1 :1");
    wait_millis(&mut cluster, 7000);
    assert!(results(&mut cluster, unserved).starts_with("-CLUSTERDOWN"));
}

#[test]
fn no_script_starts_after_the_time_budget_of_its_batch() {
    let mut cluster = cluster_without_guesses();
    cluster.pause(replies(C, A));
    let clients = submit_all(&mut cluster, [&increments()[..]; 3]);
    wait_millis(&mut cluster, 50);
    cluster.unpause(replies(C, A));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, clients[2]), "*2 :3 :3");
    assert_eq!(counts(&mut cluster), (1, 2));
}

#[test]
fn a_slow_script_joins_no_batch_until_it_is_fast_again() {
    let mut cluster = cluster_without_guesses();
    cluster.pause(replies(A, C));
    begin(&mut cluster, C, &increments());
    wait_millis(&mut cluster, 300);
    cluster.unpause(replies(A, C));
    settle(&mut cluster);
    for expected in [(0, 0), (1, 2)] {
        run_all(&mut cluster, [&increments()[..]; 2]);
        assert_eq!(counts(&mut cluster), expected);
    }
}

#[test]
fn a_slow_script_joins_no_batch_even_if_it_has_failed_or_is_in_a_transaction() {
    let script =
        format!("EVAL return{{{},string.rep('x',ARGV[1])}} 2 k a", calls("INCR k, INCR a"));
    let (alone, nested) = (format!("{script} 1"), format!("<INCR k; {script} 1>"));
    for (slow, next) in [(&format!("{script} 1000000000"), &alone), (&nested, &nested)] {
        let mut cluster = cluster_without_guesses();
        cluster.pause(replies(A, C));
        begin(&mut cluster, C, slow);
        wait_millis(&mut cluster, 300);
        cluster.unpause(replies(A, C));
        settle(&mut cluster);
        run_all(&mut cluster, [&next[..]; 2]);
        assert_eq!(counts(&mut cluster), (0, 0), "{slow}");
    }
}

#[test]
fn a_watch_sees_the_undeclared_write_of_an_earlier_script() {
    let mut cluster = cluster();
    let writer = cluster.client(C);
    let watcher = begin(&mut cluster, C, "WATCH d");
    settle(&mut cluster);
    mark_hot(&mut cluster);
    send(&mut cluster, writer, &script("INCR k, SET d 1, DEL d"));
    send(&mut cluster, watcher, "<INCR k; INCR a>");
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, watcher), "*-1");
}

#[test]
fn no_script_takes_the_element_of_a_blocked_client() {
    // The leader of `d` is not that of the batch.
    for key in ["k", "d"] {
        let mut cluster = cluster();
        let waiter = begin(&mut cluster, B, &format!("BLPOP {key} 0"));
        settle(&mut cluster);
        let push = script(&format!("RPUSH {key} job, INCR a"));
        let pop = script(&format!("LPOP {key}, INCR a"));
        let [_, first, _] = run_all(&mut cluster, [&push, &pop, &pop]);
        assert_eq!(results(&mut cluster, waiter), format!("*2 $1 {key} $3 job"));
        assert_eq!((&first[..], counts(&mut cluster)), ("*2 $-1 :2", (1, 3)));
    }
}

#[test]
fn a_batch_waits_for_the_pop_of_a_woken_client() {
    let mut cluster = cluster();
    let waiter = begin(&mut cluster, B, "BLPOP k 0");
    settle(&mut cluster);
    cluster.pause(requests(B, A));
    run(&mut cluster, A, "RPUSH k job");
    run_all(&mut cluster, [&script("LPOP k, INCR a")]);
    cluster.unpause(requests(B, A));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, waiter), "*2 $1 k $3 job");
}

#[test]
fn a_script_with_another_lock_in_the_slot_waits_for_the_pop_of_a_woken_client() {
    let mut cluster = cluster();
    let waiter = begin(&mut cluster, B, "BLPOP k 0");
    settle(&mut cluster);
    cluster.pause(requests(B, A));
    run(&mut cluster, A, "RPUSH k job");
    let lua = "redis.call('incr',KEYS[1])return(redis.call('lpop','k'))";
    let rival = begin(&mut cluster, A, &format!("EVAL {lua} 2 {{k}}x a"));
    cluster.run();
    cluster.unpause(requests(B, A));
    settle(&mut cluster);
    assert_eq!([waiter, rival].map(|it| results(&mut cluster, it)), ["*2 $1 k $3 job", "$-1"]);
}

#[test]
fn no_script_deletes_the_stream_entry_of_a_blocked_client() {
    let mut cluster = cluster();
    let waiter = begin(&mut cluster, B, "XREAD BLOCK 0 STREAMS d 0");
    settle(&mut cluster);
    run_all(&mut cluster, [&script("XADD d 1 f job"), &script("DEL d")]);
    assert!(results(&mut cluster, waiter).ends_with("job"));
}

#[test]
fn members_that_leave_nothing_for_a_blocked_client_share_a_batch() {
    let scripts = ["RPUSH k job, RPOPLPUSH k a", "RPUSH d job, RPOPLPUSH d a"].map(script);
    for member in [&scripts[0], &scripts[1], "<RPUSH k x; LPOP k; INCR a>", "<INCR {k}n; INCR a>"] {
        let mut cluster = cluster();
        let waiters = ["BLPOP k 0", "BLPOP d 0", "XREAD BLOCK 0 STREAMS {k}s 0"]
            .map(|it| begin(&mut cluster, B, it));
        settle(&mut cluster);
        run_all(&mut cluster, [member; 3]);
        assert_eq!(counts(&mut cluster), (1, 3), "{member}");
        assert_eq!(waiters.map(|it| results(&mut cluster, it)), [""; 3]);
    }
}

#[test]
fn the_messages_of_a_batch_keep_their_order_also_among_keyspace_events() {
    for (has_events, expected, batches) in [(false, "one two", 1), (true, "set one del two", 0)] {
        let mut cluster = cluster();
        let channel = "__keyspace@0__:{k}";
        directory::slots().for_each(|slot| cluster.create_slot(A, slot));
        cluster.run();
        if has_events {
            run(&mut cluster, A, "CONFIG SET notify-keyspace-events KA");
        }
        let subscriber = begin(&mut cluster, A, &format!("SUBSCRIBE {channel}"));
        settle(&mut cluster);
        results(&mut cluster, subscriber);
        let [first, second] = [("SET {k} 1", "one"), ("DEL {k}", "two")]
            .map(|(write, text)| script(&format!("{write}, PUBLISH {channel} {text}")));
        run_all(&mut cluster, [&first, &second]);
        let prefix = format!("*3 $7 message $18 {channel} $3 ");
        assert_eq!(results(&mut cluster, subscriber).replace(&prefix, ""), expected);
        assert_eq!(counts(&mut cluster).0, batches);
    }
}

#[test]
fn a_batch_does_not_commit_a_function_that_was_replaced_meanwhile() {
    // After a guess, the function runs again, and so finds the new code by itself.
    for start in [cluster, cluster_without_guesses] {
        let mut cluster = start();
        cluster.create_slot(A, stored::slot());
        wait_millis(&mut cluster, 2000);
        let load = |cluster: &mut Cluster, commands| {
            let (client, body) = (cluster.client(A), calls(commands));
            let code =
                format!("#!lua name=l\nredis.register_function('f',function() return{body} end)");
            cluster.send(client, &["FUNCTION", "LOAD", "REPLACE", &code]);
            settle(cluster);
            assert_eq!(results(cluster, client), "$1 l");
        };
        load(&mut cluster, "INCR k, INCR d");
        assert_eq!(run(&mut cluster, C, "FCALL f 2 k d"), "*2 :1 :1");
        assert_eq!(run_all(&mut cluster, ["FCALL f 2 k d"; 2]), ["*2 :2 :2", "*2 :3 :3"]);
        assert_eq!(counts(&mut cluster), (1, 2));
        // The function waits for a slot that has no leader yet.
        load(&mut cluster, "INCR k, INCR x");
        let [client] = submit_all(&mut cluster, ["FCALL f 2 k d"]);
        settle(&mut cluster);
        load(&mut cluster, "DECR k, DECR x");
        cluster.create_slot(A, slot_of(b"x"));
        wait_millis(&mut cluster, 500);
        assert_eq!(results(&mut cluster, client), "*2 :2 :-1");
    }
}

#[test]
fn only_the_first_scripts_on_undeclared_hot_keys_conflict() {
    let mut cluster = cluster();
    let line = format!("EVAL return{} 0", calls("INCR k, INCR a"));
    round_trips(&mut cluster, &[B, C].repeat(4), |_| line.clone());
    let (conflicts, (_, members)) = (conflicts(&mut cluster), counts(&mut cluster));
    assert!(conflicts <= 24 && members >= 40, "{conflicts} conflicts, {members} members");
}

#[test]
fn a_script_in_one_slot_calls_from_a_callback_while_its_other_calls_compete() {
    let mut cluster = cluster();
    let script = "EVAL return(ARGV[1]and(redis.call('INCR','k')+redis.call('INCR','a'))or\
        (string.gsub('x','x',function()return(redis.call('INCR','b'))end))) 1 b";
    let line = |at| if at == 0 { script.to_owned() } else { format!("{script} leave") };
    round_trips(&mut cluster, &[B; 6], line);
    assert!(counts(&mut cluster).1 >= 20, "the other calls join batches");
}

#[test]
fn a_leader_merges_the_queues_of_transactions_on_the_same_keys() {
    let mut cluster = cluster();
    let other = slot_of(b"x");
    cluster.create_slot(A, other);
    cluster.run();
    run_all(&mut cluster, [&increments()[..]; 2]);
    let shard = cluster.shard(C);
    let now = shard.env.context.now.moment;
    shard.clients.hot_slots.update(other, &[other], now, now + HOT_TIME);
    run_all(&mut cluster, [&increments(), "<INCR x; INCR a>"]);
    assert_eq!(counts(&mut cluster), (2, 4));
}
