//! A slow script does not stop the clients of its slots' other keys.

use std::time::Duration;

use super::{Cluster, eval, numbers};
use crate::SECOND;

const DELAY_MICROS: u64 = 10_000;
/// After this time, a command that waits for a lock gets `BUSY`.
const LOCK_WAIT: Duration = Duration::from_secs(5);

/// No `COPY` across slots can be guessed, so each takes round trips.
fn copies(count: usize) -> Vec<String> {
    let source = "redis.call('SET', KEYS[1], 1) for i = 1, ARGV[1] do \
        redis.call('COPY', KEYS[1], 'copy' .. i % 8, 'REPLACE') end return {1}";
    vec![eval(source, &format!("2 a b {count}"))]
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_queue_works_while_a_slow_script_locks_another_key_of_its_slot() {
    // After a conflict, the script has reserved the whole slot.
    for has_conflict in [false, true] {
        let mut cluster = Cluster::deployed(4, 1);
        let [rival, slow, worker, producer] = cluster.connect(4)[..] else { unreachable!() };
        cluster.world.network.conditions.delay_micros = (DELAY_MICROS, DELAY_MICROS);
        if has_conflict {
            cluster.send(rival, &copies(10));
            cluster.world.run(SECOND / 10);
        }
        cluster.send(slow, &copies(300));
        let started_at = cluster.world.time.now;
        while cluster.world.clients[slow].in_flight() > 0 {
            let work = [(worker, "BLPOP {a}jobs 0"), (producer, "RPUSH {a}jobs job")];
            let answers = cluster.run(&work.map(|(client, it)| (client, vec![vec![it.into()]])));
            let pop = &answers[0][0];
            assert!(pop.latency < LOCK_WAIT / 2, "conflict: {has_conflict}, {answers:?}");
            assert_eq!(pop.replies[0].words(), ["{a}jobs", "job"]);
        }
        assert!(cluster.world.time.now.since(started_at) > LOCK_WAIT);
        assert_eq!(numbers(&cluster.take_replies(slow)[0]), [1]);
    }
}
