//! Blocking pops beside a slow script that has locked another key of their slot.

use std::time::Duration;

use super::{Cluster, eval};
use crate::SECOND;

const DELAY_MICROS: u64 = 10_000;
const PAUSE: Duration = Duration::from_millis(200);

/// Locks the key `a` for seconds: no `COPY` across slots can be guessed.
fn start_script(cluster: &mut Cluster, client: usize) {
    let source = "redis.call('EXISTS', KEYS[1]) redis.call('SET', KEYS[2], 1) \
        for i = 1, 50 do redis.call('COPY', KEYS[2], 'copy' .. i % 8, 'REPLACE') end";
    cluster.world.network.conditions.delay_micros = (DELAY_MICROS, DELAY_MICROS);
    cluster.send(client, &[eval(source, "2 a b")]);
    cluster.world.run(PAUSE);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_blocking_pop_does_not_wait_for_the_lock_of_another_key() {
    let mut cluster = Cluster::deployed(4, 1);
    let [script, worker, producer] = cluster.connect(3)[..] else { unreachable!() };
    start_script(&mut cluster, script);
    for (client, command) in [(worker, "BLPOP {a}jobs 0"), (producer, "RPUSH {a}jobs job")] {
        cluster.send(client, &[command.into()]);
        cluster.world.run(PAUSE);
    }
    assert_eq!(cluster.world.clients[script].in_flight(), 1);
    assert_eq!(cluster.take_replies(worker)[0].words(), ["{a}jobs", "job"]);
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_blocked_client_keeps_its_place_while_its_other_key_is_locked() {
    let mut cluster = Cluster::deployed(4, 1);
    let [script, older, younger, producer] = cluster.connect(4)[..] else { unreachable!() };
    for (client, command) in [(older, "BLPOP {a}jobs a 0"), (younger, "BLPOP {a}jobs 0")] {
        cluster.send(client, &[command.into()]);
        cluster.world.run(PAUSE);
    }
    start_script(&mut cluster, script);
    cluster.call(producer, "RPUSH {a}jobs job");
    cluster.world.run(2 * PAUSE);
    assert_eq!(cluster.world.clients[script].in_flight(), 1);
    cluster.world.run(4 * SECOND);
    assert_eq!(cluster.take_replies(younger), []);
    assert_eq!(cluster.take_replies(older)[0].words(), ["{a}jobs", "job"]);
}
