//! A transaction across slots has one time, although its steps arrive at different times.

use std::time::Duration;

use super::cluster::{A, C, requests};
use super::messaging::{call, call_at, read};
use super::transactions::cluster;

/// Runs `lines` at `C`. Their step for `k` arrives 200 ms after that for `a`.
fn with_a_late_step(setup: &[&str], lines: &[&str]) -> String {
    let mut cluster = cluster();
    let client = cluster.client(C);
    for line in setup {
        call_at(&mut cluster, C, line);
    }
    cluster.pause(requests(C, A));
    for line in lines {
        call(&mut cluster, client, line);
    }
    for tick in 1..=20 {
        cluster.advance_wall_clock(Duration::from_millis(50));
        cluster.wait(Duration::from_millis(50));
        if tick == 4 {
            cluster.resume(requests(C, A));
        }
    }
    read(&mut cluster, client)
}

#[test]
fn keys_with_the_same_expiry_time_expire_together() {
    let script = "EVAL return{redis.call('exists','a'),redis.call('exists','k')} 2 a k";
    let keys = ["SET a 1 PX 100", "SET k 1 PX 100"];
    let fields = ["HSETEX a PX 100 FIELDS 1 f v", "HSETEX k PX 100 FIELDS 1 f v"];
    for lines in [&[script][..], &["MULTI", "EXISTS a", "EXISTS k", "EXEC"]] {
        for setup in [keys, fields] {
            assert_eq!(with_a_late_step(&setup, lines), "*2 :0 :0", "{setup:?} {lines:?}");
        }
    }
}

#[test]
fn equal_lifetimes_give_equal_expiry_times() {
    let lines = ["MULTI", "SET a 1 EX 9", "SET k 1 EX 9", "PEXPIRETIME a", "PEXPIRETIME k", "EXEC"];
    assert_eq!(with_a_late_step(&[], &lines), "*4 +OK +OK :9000 :9000");
}

#[test]
fn a_coordinator_whose_clock_is_ahead_does_not_take_a_lock_before_it_expires() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    call_at(&mut cluster, A, "SET k 1 PX 300");
    cluster.shard(C).env.context.now.wall.0 += 900;
    assert_eq!(call(&mut cluster, client, "MSETNX k 2 a 2"), "");
    for (millis, reply) in [(299, ""), (1, ":1")] {
        cluster.advance_wall_clock(Duration::from_millis(millis));
        cluster.wait(Duration::from_millis(millis));
        assert_eq!(read(&mut cluster, client), reply);
    }
}

#[test]
fn a_coordinator_whose_clock_is_behind_does_not_shorten_a_lifetime() {
    let mut cluster = cluster();
    let client = cluster.client(C);
    cluster.shard(A).env.context.now.wall.0 += 900;
    for line in ["MULTI", "SET k 1 PX 1000", "INCR a", "EXEC"] {
        call(&mut cluster, client, line);
    }
    cluster.run();
    assert_eq!(call_at(&mut cluster, A, "PTTL k"), ":1000");
}
