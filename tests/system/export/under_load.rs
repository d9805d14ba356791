//! Exports of a cluster that takes writes, gains a node and loses one.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use super::*;
use crate::harness::dataset::items;

const LENGTH: i64 = 3000;
/// A transaction across slots, after which each key follows from the counter.
const STEP: &str = "local n = redis.call('INCR', KEYS[1])
    redis.call('LMOVE', KEYS[2], KEYS[2], 'LEFT', 'RIGHT')
    redis.call('RENAME', KEYS[4 - n % 2], KEYS[3 + n % 2])
    redis.call('HSET', KEYS[3 + n % 2], '0', n)
    redis.call('XADD', KEYS[5], n, 'f', 'v')
    return n";

#[test]
#[ignore = "needs redis-server"]
fn the_file_is_a_snapshot_despite_writes_migrations_and_a_failover() {
    let mut cluster = Cluster::start("export", 3, &[]);
    let (mut writer, acknowledged) = (cluster.nodes[0].connect(), &AtomicI64::new(0));
    let lines = format!("SET k# v; RPUSH list #:{0}; HSET {{h}}0 # {0}", "x".repeat(400));
    run_numbered(&mut writer, &lines, LENGTH as usize);
    let step = ["EVAL", STEP, "5", "n", "list", "{h}0", "{h}1", "stream"];
    assert_eq!(writer.call(&step), Reply::Integer(1));
    thread::scope(|scope| {
        let (_running, stop) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stop.try_recv() == Err(TryRecvError::Empty) {
                if let Reply::Integer(count) = writer.call(&step) {
                    acknowledged.store(count, Ordering::Relaxed);
                }
            }
        });
        for joins in [true, false] {
            if joins {
                cluster.start_joining(&[]);
            }
            let (path, before) = (new_path(), acknowledged.load(Ordering::Relaxed));
            let command = export(&cluster.nodes[0], &path, "");
            let mut process = Process::start("export", command, path.parent().unwrap());
            if !joins {
                cluster.nodes[1].kill();
            }
            assert!(process.wait(2 * HANG_TIMEOUT).success());
            check_snapshot(&mut load("redis-7.0", &path).client, before);
        }
    });
}

fn check_snapshot(redis: &mut Client, acknowledged: i64) {
    let count: i64 = redis.call(&["GET", "n"]).text().parse().unwrap();
    assert!(count >= acknowledged);
    let (hash, list) = (format!("{{h}}{}", count % 2), redis.call(&["LRANGE", "list", "0", "-1"]));
    let number = |it: &Reply| it.text().split(':').next().unwrap().parse::<i64>().unwrap();
    assert!(items(&list).iter().map(number).eq((0..LENGTH).map(|at| (at + count) % LENGTH)));
    assert_eq!(number(&redis.call(&["HGET", &hash, "0"])), count);
    let lengths = [&["HLEN", &hash][..], &["XLEN", "stream"], &["DBSIZE"]].map(|it| redis.call(it));
    assert_eq!(lengths, [LENGTH, count, LENGTH + 4].map(Reply::Integer));
}
