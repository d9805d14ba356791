//! Batches of one connection's transactions and scripts.

use std::time::Duration;

use piccolo_schema::key_slot::slot_of;

use super::{
    batches_and_members, begin, cluster, gauges, results, round_trips, run, send, settle,
    wait_millis,
};
use crate::shard::protocol::encode_command;
use crate::shard::tests::cluster::{A, B, C, Cluster, replies, requests};
use crate::shard::tests::transactions::BOTH_COMMITS;
use crate::simulation::Switches;

const FOUR_SLOTS: &str = "<INCR k>; <INCR a>; <INCR b>; <INCR c>";

/// A script that declares `k`, and calls the command in its arguments.
fn script(command: &str) -> String {
    format!("EVAL return(redis.call(unpack(ARGV))) 1 k {command}")
}

fn scripts(commands: &[&str]) -> String {
    commands.iter().map(|it| script(it)).collect::<Vec<_>>().join("; ")
}

fn counts(cluster: &mut Cluster) -> (u64, u64) {
    batches_and_members(&gauges(cluster, C).pipeline_batches)
}

#[test]
fn twenty_transactions_in_different_slots_take_the_round_trips_of_one() {
    let [batched, alone] = [Switches::NONE, Switches::NO_BATCHES].map(|switches| {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        (0..20).for_each(|key| cluster.create_slot(B, slot_of(key.to_string().as_bytes())));
        cluster.run();
        let lines: Vec<_> = (0..20).map(|key| format!("<INCR {key}; EXPIRE {key} 60>")).collect();
        round_trips(&mut cluster, &[C], |_| lines.join("; "))
    });
    assert!(batched < 4.0 && alone >= 20.0);
}

#[test]
fn twenty_members_in_one_slot_take_the_round_trips_of_one_write() {
    for member in [script("INCR k"), "<INCR k; INCR {k}2>".into()] {
        assert!(round_trips(&mut cluster(), &[C], |_| [&member[..]; 20].join("; ")) < 3.0);
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_pipeline_has_the_replies_that_it_has_without_batches() {
    let four = FOUR_SLOTS;
    for lines in [
        format!("{four}; GET a; {four}; MGET a k; DEL a; {four}"),
        format!("{four}; <LPOP a; INCR a>; <INCR>; GET a; {four}; EXEC; INCR a"),
        format!("{four}; SELECT 1; {four}; <SELECT 0; INCR a>; {four}; <PING; INCR a>"),
        format!("WATCH a; INCR a; {four}; {four}; <RENAME a d>; <GET d>; MULTI; DISCARD; GET d"),
        format!("HELLO 3; {four}; <GET d>; {}; RESET; {four}; <GET d>", scripts(&["GET {k}2"; 2])),
        format!("CLIENT REPLY OFF; {four}; CLIENT REPLY ON; {four}; QUIT; INCR a"),
        scripts(&["INCR k", "LPOP k", "RENAME k a", "INCR k", "INCR a", "GET k"]) + "; GET a",
        format!("{four}; ").repeat(150),
    ] {
        let [batched, alone] = [Switches::NONE, Switches::NO_BATCHES].map(|switches| {
            let mut cluster = cluster();
            cluster.set_switches(switches);
            let replies = run(&mut cluster, C, &lines);
            let batch_count =
                counts(&mut cluster).0 + gauges(&mut cluster, C).sequences.batches.get();
            assert_eq!(batch_count > 0, switches == Switches::NONE, "{lines}");
            replies
        });
        assert_eq!(batched, alone, "{lines}");
    }
}

#[test]
fn a_batch_does_not_conflict_with_the_one_before() {
    for switches in BOTH_COMMITS {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let client = begin(&mut cluster, C, FOUR_SLOTS);
        (0..2).for_each(|_| _ = cluster.run_round());
        send(&mut cluster, client, FOUR_SLOTS);
        settle(&mut cluster);
        assert_eq!(
            (counts(&mut cluster), gauges(&mut cluster, C).conflict_retries.get()),
            ((2, 8), 0)
        );
    }
}

#[test]
fn no_command_overtakes_a_member_and_no_member_a_command() {
    for lines in [
        "GET b; GET c; <INCR k>; <INCR c>; INCR a",
        "<INCR k>; <INCR a>",
        "INCR k; <INCR a>; <INCR b>",
    ] {
        for node in [B, C] {
            let mut cluster = cluster();
            cluster.pause(replies(A, node));
            run(&mut cluster, node, lines);
            assert_eq!(run(&mut cluster, C, "GET a"), "$-1", "{lines}");
        }
    }
}

#[test]
fn no_script_overtakes_one_that_leaves_its_slot() {
    let lines = scripts(&["INCR k", "RENAME k a", "INCR k", "GET a"]);
    assert_eq!(run(&mut cluster(), C, &lines), ":1 :1 $1 1");
}

#[test]
fn scripts_keep_their_order_if_the_leader_changes_at_any_step() {
    for rounds in 0..6 {
        let mut cluster = cluster();
        let client = begin(&mut cluster, C, &scripts(&["INCR k"; 3]));
        (0..rounds).for_each(|_| _ = cluster.run_round());
        cluster.transfer(A, B);
        wait_millis(&mut cluster, 100);
        assert_eq!(results(&mut cluster, client), ":1 :2 :3");
    }
}

#[test]
fn a_blocked_client_is_served_between_two_members() {
    for (lines, expected) in [
        ("<RPUSH k job>; <INCR a>; <INCR c>; <LPOP k>".into(), "*1 :1 *1 :1 *1 :1 *1 $-1"),
        ("<RPUSH k job; INCR a>; <LPUSH k next; INCR a>".into(), "*2 :1 :1 *2 :1 :2"),
        (scripts(&["RPUSH k job", "LPOP k"]), ":1 $-1"),
    ] {
        let mut cluster = cluster();
        let waiter = begin(&mut cluster, B, "BLPOP k 0");
        settle(&mut cluster);
        assert_eq!(run(&mut cluster, C, &lines), expected);
        assert_eq!(results(&mut cluster, waiter), "*2 $1 k $3 job");
    }
}

#[test]
fn a_refused_member_fails_alone_and_the_others_keep_their_order() {
    let mut cluster = cluster();
    run(&mut cluster, B, "SETRANGE d 3000000 v; CONFIG SET maxmemory 2000000");
    let replies = run(&mut cluster, C, &format!("{FOUR_SLOTS}; <INCR k; GET c>; <INCR k>"));
    assert!(replies.starts_with("*1 :1 *1 :1 *1 :1 -EXECABORT"), "{replies}");
    assert!(replies.ends_with("*2 :2 $-1 *1 :3"), "{replies}");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn no_member_runs_twice_if_a_link_breaks_at_any_step() {
    for switches in BOTH_COMMITS {
        let mut unknown_count = 0;
        for rounds in 0..12 {
            let mut cluster = cluster();
            cluster.set_switches(switches);
            let client = begin(&mut cluster, A, FOUR_SLOTS);
            (0..rounds).for_each(|_| _ = cluster.run_round());
            cluster.break_link(A, C);
            wait_millis(&mut cluster, 1500);
            unknown_count += results(&mut cluster, client).matches("-UNKNOWN").count();
            assert_eq!(run(&mut cluster, C, "MGET k a b c"), "*4 $1 1 $1 1 $1 1 $1 1", "{rounds}");
        }
        // `Cancel` finds the outcome of a parallel commit.
        assert_eq!(unknown_count > 0, switches != Switches::NONE);
    }
}

#[test]
fn the_members_of_a_client_that_has_closed_are_executed() {
    let mut cluster = cluster();
    let client = begin(&mut cluster, C, "<INCR k>; <INCR c>");
    cluster.run_round();
    cluster.disconnect(client);
    settle(&mut cluster);
    assert_eq!(run(&mut cluster, C, "MGET k c"), "*2 $1 1 $1 1");
    assert!(!cluster.is_open(client));
}

#[test]
fn client_pause_stops_the_members_that_have_not_begun() {
    let mut cluster = cluster();
    cluster.pause(requests(C, A));
    run(&mut cluster, C, "<INCR k>; <INCR c>");
    run(&mut cluster, C, "CLIENT PAUSE 200 WRITE");
    cluster.resume(requests(C, A));
    assert_eq!(run(&mut cluster, B, "GET c"), "$-1");
    wait_millis(&mut cluster, 250);
    assert_eq!(run(&mut cluster, B, "GET c"), "$1 1");
}

#[test]
fn the_members_behind_one_that_was_not_served_are_refused() {
    let mut cluster = cluster();
    let client = begin(&mut cluster, C, "<INCR a>; <INCR x>; <INCR b>; <INCR c>");
    wait_millis(&mut cluster, 7000);
    let replies = results(&mut cluster, client);
    assert!(replies.starts_with("*1 :1 -CLUSTERDOWN slot"), "{replies}");
    assert_eq!(replies.matches("-CLUSTERDOWN this command had to follow").count(), 2);
    assert_eq!(run(&mut cluster, C, "MGET a b c"), "*3 $1 1 $-1 $-1");
}

#[test]
fn slow_scripts_do_not_share_one_timeout() {
    let mut cluster = cluster();
    cluster.shard(C).clients.forwarder.set_leader_wait(Duration::from_secs(1));
    // Each uses up a turn of the leader.
    let slow = "EVAL for\ti=1,8000\tdo\tend;return(redis.call(unpack(ARGV))) 1 k INCR k; ";
    let client = begin(&mut cluster, C, &slow.repeat(30));
    for _ in 0..100 {
        cluster.advance_clock(Duration::from_millis(50));
        cluster.run_round();
    }
    let expected: Vec<_> = (1..=30).map(|count| format!(":{count}")).collect();
    assert_eq!(results(&mut cluster, client), expected.join(" "));
}

#[test]
fn members_use_about_a_quarter_of_the_client_memory_budget() {
    let push = format!("RPUSH k {}", "x".repeat(10_000));
    for member in [format!("<{push}>"), script(&push)] {
        let mut cluster = cluster();
        cluster.shard(C).clients.connections.budget.bytes_max_override = Some(800_000);
        let charged = |cluster: &mut Cluster| cluster.shard(C).clients.connections.budget.bytes();
        cluster.pause(requests(C, A));
        for _ in 0..3 {
            run(&mut cluster, C, &[&member[..]; 15].join("; "));
            assert!((150_000..=240_000).contains(&charged(&mut cluster)));
        }
        cluster.unpause(requests(C, A));
        settle(&mut cluster);
        assert_eq!(run(&mut cluster, C, "LLEN k"), ":45");
        assert_eq!(charged(&mut cluster), 0);
    }
}

#[test]
fn a_pause_of_writes_spares_scripts_that_declare_no_writes() {
    let mut cluster = cluster();
    run(&mut cluster, C, "CLIENT PAUSE 1000 WRITE");
    let (client, text) =
        (cluster.client(C), "#!lua flags=no-writes\nreturn redis.call(unpack(ARGV))");
    let words = ["EVAL", text, "1", "k", "EXISTS", "k"].map(str::as_bytes);
    cluster.receive(client, &encode_command(&words).repeat(2));
    settle(&mut cluster);
    assert_eq!(results(&mut cluster, client), ":0 :0");
}

#[test]
fn no_release_follows_a_member_whose_answer_is_lost() {
    for members in ["<INCR k>; <INCR k>".into(), scripts(&["INCR k"; 2])] {
        let mut cluster = cluster();
        cluster.pause(replies(A, C));
        let client = begin(&mut cluster, C, &format!("{members}; <INCR a>; RPUSH b 1; <INCR a>"));
        settle(&mut cluster);
        cluster.break_link(C, A);
        settle(&mut cluster);
        let replies = results(&mut cluster, client);
        assert_eq!(replies.matches("had to follow").count(), 3, "{replies}");
        send(&mut cluster, client, "<INCR a>; <RPUSH b 1>");
        settle(&mut cluster);
        assert_eq!(results(&mut cluster, client), "*1 :1 *1 :1");
    }
}

#[test]
fn a_batch_whose_clock_is_behind_runs_once_and_shortens_no_lifetime() {
    let mut cluster = cluster();
    cluster.shard(A).env.context.now.wall.0 += 900;
    let replies = run(&mut cluster, C, &format!("{FOUR_SLOTS}; <PEXPIRE k 1000>"));
    assert_eq!((replies, counts(&mut cluster)), (["*1 :1"; 5].join(" "), (1, 5)));
    assert_eq!(run(&mut cluster, A, "PTTL k"), ":1000");
}

#[test]
fn each_member_has_the_permissions_of_its_client() {
    let commands = ["INCR k", "INCR {k}2", "INCR a", "INCR d", "DEL k"];
    let late = "EVAL redis.call('incr','a');redis.call('incr','d') 1 k";
    let lines = format!("{FOUR_SLOTS}; <INCR a; INCR d>; <INCR k>; {}; {late}", scripts(&commands));
    let [batched, alone] = [Switches::NONE, Switches::NO_BATCHES].map(|switches| {
        let mut cluster = cluster();
        cluster.set_switches(switches);
        let users = &cluster.shard(C).env.context.users.shared;
        users.load_at_startup(b"user app on nopass ~[kabc] +@all -del").unwrap();
        let client = cluster.client(C);
        assert_eq!(run(&mut cluster, C, "ACL USERS"), "*2 $3 app $7 default");
        send(&mut cluster, client, "AUTH app any");
        send(&mut cluster, client, &lines);
        settle(&mut cluster);
        let sequence_count = gauges(&mut cluster, C).sequences.batches.get();
        assert_eq!(
            [counts(&mut cluster).0 > 0, sequence_count > 0],
            [switches == Switches::NONE; 2]
        );
        assert_eq!(run(&mut cluster, C, "MGET k {k}2 d"), "*3 $1 3 $-1 $-1");
        results(&mut cluster, client)
    });
    assert_eq!(batched, alone);
}
