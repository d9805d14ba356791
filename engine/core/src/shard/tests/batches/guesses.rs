//! The limits of guessing, and what must stay as in a run call by call.

use std::cell::Cell;
use std::time::Duration;

use super::hot_slot::{counts, run_all};
use super::scripts::script;
use super::{begin, cluster, gauges, results, run, settle, wait_millis};
use crate::shard::tests::cluster::{A, B, C, Cluster, requests};

/// Makes TIME reply 100 ms more.
fn advance_time(cluster: &mut Cluster) {
    settle(cluster);
    cluster.advance_wall_clock(Duration::from_millis(100));
    wait_millis(cluster, 100);
}

thread_local!(static CLOCK_READINGS: Cell<u64> = const { Cell::new(0) });

/// A CPU clock that advances by so many milliseconds at each reading.
fn slow_clock<const MILLIS: u64>() -> Duration {
    Duration::from_millis(MILLIS * CLOCK_READINGS.replace(CLOCK_READINGS.get() + 1))
}

#[test]
fn a_script_reads_the_time_after_the_write_that_it_has_seen() {
    let mut cluster = cluster();
    let time = "tonumber(redis.call('TIME')[1])*1e6+redis.call('TIME')[2]";
    cluster.pause(requests(B, A));
    let line = format!("EVAL return(math.max(0,(redis.call('GET','k')or(0))-({time}))) 2 k a");
    let reader = begin(&mut cluster, B, &line);
    advance_time(&mut cluster);
    begin(&mut cluster, A, &format!("EVAL redis.call('SET','k',{time}) 1 k"));
    advance_time(&mut cluster);
    cluster.unpause(requests(B, A));
    wait_millis(&mut cluster, 100);
    assert_eq!(results(&mut cluster, reader), ":0");
}

#[test]
fn a_script_does_not_wait_for_a_leader_that_only_a_guess_needs() {
    let mut cluster = cluster();
    let lines = "SET k 7; EVAL return(redis.call('GET','k')or(redis.call('GET','x'))) 2 k a";
    assert_eq!(run(&mut cluster, B, lines), "$1 7");
}

#[test]
fn a_loop_that_fails_for_an_absent_key_takes_three_rounds_and_then_one() {
    let mut cluster = cluster();
    let pairs: Vec<_> = (1..=50).map(|it| format!("{{k}}{it} {it}")).collect();
    run(&mut cluster, A, &format!("MSET {}", pairs.join(" ")));
    let line = "EVAL local\tn=0\tfor\ti=1,50\tdo\tn=n+redis.call('GET','{k}'..i)end\t\
        return(n) 2 k a";
    for rounds in [3, 4] {
        assert_eq!(run(&mut cluster, B, line), ":1275");
        assert_eq!(gauges(&mut cluster, B).rounds.get(), rounds);
    }
}

#[test]
fn a_long_loop_whose_calls_depend_on_pops_keeps_guessing() {
    let mut cluster = cluster();
    let line = "EVAL for\ti=1,redis.call('LLEN','k')do\t\
        redis.call('INCR','{a}'..redis.call('LPOP','k'))end 2 k a";
    let ids: Vec<_> = (0..1000).map(|it| it.to_string()).collect();
    for rounds_max in [20, 3] {
        run(&mut cluster, A, &format!("RPUSH k {}", ids.join(" ")));
        let before = gauges(&mut cluster, B).rounds.get();
        let client = begin(&mut cluster, B, line);
        // A long pass takes several turns, in which no message is sent.
        (0..50).for_each(|_| settle(&mut cluster));
        assert_eq!(results(&mut cluster, client), "$-1");
        let rounds = gauges(&mut cluster, B).rounds.get() - before;
        assert!(rounds <= rounds_max, "{rounds}");
    }
}

#[test]
fn a_short_loop_of_pops_does_not_spend_what_a_long_one_has_saved() {
    let mut cluster = cluster();
    let line = "EVAL while(redis.call('LPOP','k'))do\tend 2 k a";
    let mut guesses_for = |element_count: usize| {
        run(&mut cluster, A, &format!("RPUSH k{}", " x".repeat(element_count)));
        let before = cluster.shard(B).clients.guesses.count;
        let client = begin(&mut cluster, B, line);
        (0..50).for_each(|_| settle(&mut cluster));
        assert_eq!(results(&mut cluster, client), "$-1");
        assert_eq!(run(&mut cluster, A, "LLEN k"), ":0");
        cluster.shard(B).clients.guesses.count - before
    };
    guesses_for(2000);
    let count = guesses_for(3);
    assert!(count < 200, "{count} guesses");
}

#[test]
fn a_script_guesses_after_any_earlier_command_that_has_needed_steps() {
    let mut cluster = cluster();
    let increments = "for\ti=1,50\tdo\tn=redis.call('INCR','k')end\treturn(n)";
    let rename = "redis.call('SET','a',1)redis.call('RENAME','a','{k}b')";
    let mut last = 0;
    for (first, before_loop) in [
        ("RENAME a {k}b", ""),
        ("EVAL redis.call('GET','k') 2 k a", rename),
        (&format!("EVAL {rename} 2 k a"), rename),
    ] {
        run(&mut cluster, A, "SET a 1");
        let before = gauges(&mut cluster, B).rounds.get();
        let script = format!("EVAL local\tn\t{before_loop}{increments} 2 k a");
        let lines = format!("MULTI; INCR k; {first}; INCR k; {script}; EXEC");
        last += 52;
        let replies = run(&mut cluster, B, &lines);
        assert!(replies.ends_with(&format!(":{} :{last}", last - 50)), "{first}: {replies}");
        let rounds = gauges(&mut cluster, B).rounds.get() - before;
        assert!(rounds <= 25, "{first}: {rounds} rounds");
    }
}

#[test]
fn a_later_script_does_not_get_the_final_call_that_an_earlier_one_has_left_out() {
    let mut cluster = cluster();
    // The address of a table differs between runs, and the increments cause a second run.
    let rename = "redis.call('RENAME','a','{k}b')";
    let sometimes = format!(
        "if\ttonumber(redis.sha1hex(tostring({{}})):sub(1,1),16)%2==0\tthen\t{rename}\
        redis.call('INCR','k')end"
    );
    let lines = format!(
        "MULTI; EVAL {sometimes} 2 k a; EVAL redis.call('SET','a','new') 1 a; \
        EVAL {rename} 2 k a; EXEC"
    );
    for _ in 0..40 {
        run(&mut cluster, A, "SET a old");
        let replies = run(&mut cluster, B, &lines);
        assert!(replies.ends_with("*3 $-1 $-1 $-1"), "{replies}");
        assert_eq!(run(&mut cluster, A, "MGET a {k}b"), "*2 $-1 $3 new");
    }
}

#[test]
fn slow_calls_are_divided_among_several_steps() {
    let mut cluster = cluster();
    cluster.shard(A).slots.scripts.timer.time_limit.clock = Some(slow_clock::<1>);
    let lines = "EVAL for\ti=1,100\tdo\tredis.call('INCR','k')end 2 k a; GET k";
    assert_eq!(run(&mut cluster, B, lines), "$-1 $3 100");
    assert!((4..=10).contains(&gauges(&mut cluster, B).rounds.get()));
}

#[test]
fn a_slot_runs_few_slow_calls_after_a_wrong_guess() {
    let mut cluster = cluster();
    cluster.shard(A).slots.scripts.timer.time_limit.clock = Some(slow_clock::<3>);
    // The large value gives the script a budget for many calls.
    run(&mut cluster, B, &format!("SET a {}; SET k 1", "x".repeat(30_000)));
    let line = "EVAL if(redis.call('GET','a'))then\twhile(redis.call('EXISTS','k')==0)do\tend\tend \
        2 k a";
    assert_eq!(run(&mut cluster, B, line), "$-1");
    assert!((2..=8).contains(&CLOCK_READINGS.get()), "{}", CLOCK_READINGS.get());
}

#[test]
fn a_slow_script_is_repeated_only_once() {
    let mut cluster = cluster();
    cluster.shard(B).slots.scripts.timer.time_limit.clock = Some(slow_clock::<15>);
    let line = "EVAL local\tn=1\tfor\ti=1,4\tdo\tn=redis.call('INCRBY','k',n)end\treturn(n) 2 k a";
    run(&mut cluster, B, "SET k 5");
    assert_eq!(run(&mut cluster, B, line), ":48");
    assert_eq!(gauges(&mut cluster, B).passes.get(), 2);
}

#[test]
fn a_script_can_reuse_a_temporary_key_beyond_the_limit_on_its_writes() {
    let line = "EVAL for\ti=1,170\tdo\tredis.call('SET','k',string.rep(i%10,400000))\
        redis.call('DEL','k')redis.call('INCR','a')end 2 k a; GET a";
    assert_eq!(run(&mut cluster(), B, line), "$-1 $3 170");
}

#[test]
fn a_client_that_waits_for_another_key_ends_no_batch_of_transfers() {
    let mut cluster = cluster();
    begin(&mut cluster, B, "BLPOP {k}other 0");
    settle(&mut cluster);
    let replies = run_all(&mut cluster, [&script("COPY a c, RPUSH k job")[..]; 3]);
    assert_eq!((&replies[2][..], counts(&mut cluster)), ("*2 :0 :3", (1, 3)));
}

#[test]
fn a_pipelined_script_can_call_from_a_callback_after_another_call_has_left_its_slot() {
    let script = "EVAL return(ARGV[1]and(redis.call('INCR','a'))or\
        (string.gsub('x','x',function()return(redis.call('INCR','k'))end))) 1 k";
    let replies = run(&mut cluster(), B, &format!("{script} leave; {script}; {script}"));
    assert_eq!(replies, ":1 $1 1 $1 2");
}

#[test]
fn a_pipelined_script_without_keys_runs_after_the_earlier_ones() {
    let (mut cluster, script) = (cluster(), script("INCR k, INCR a"));
    let time = "EVAL return(redis.call('TIME')[2]) 0";
    let before = run(&mut cluster, B, time);
    cluster.pause(requests(B, A));
    cluster.pause(requests(B, C));
    let client = begin(&mut cluster, B, &format!("{script}; {script}; {time}"));
    advance_time(&mut cluster);
    cluster.unpause(requests(B, A));
    cluster.unpause(requests(B, C));
    settle(&mut cluster);
    let [before, after] = [before, results(&mut cluster, client)]
        .map(|it| it.rsplit(' ').next().unwrap().parse::<i64>().unwrap());
    assert!((after - before).rem_euclid(1_000_000) > 90_000);
}
