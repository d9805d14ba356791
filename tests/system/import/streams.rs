//! `piccolo import` of streams, with their groups.

use super::*;
use crate::harness::dataset::{assert_same_stream, fill_stream};

#[test]
#[ignore = "needs redis-server, Valkey and Redis 8"]
fn streams_arrive_from_each_kind_of_source_even_if_one_restore_cannot_hold_them() {
    let (target, second) = (node(&["--value-bytes-max", "64k"]), node(&[]));
    let [valkey, redis_8] = ["PICCOLO_VALKEY", "PICCOLO_REDIS_8"].map(RedisServer::start_from);
    for (mut redis, is_8) in [(RedisServer::start(""), false), (valkey, false), (redis_8, true)] {
        fill_stream(&mut redis.client, "small", 9);
        fill_stream(&mut redis.client, "large", 3600);
        redis.run_commands("XGROUP CREATE empty g $ MKSTREAM; EXPIRE large 9000");
        redis.run_commands("ACL SETUSER pages on >p ~* +@all -dump");
        if is_8 {
            redis.run_commands("XNACK large g FAIL IDS 2 3-1 2000-1; XCFGSET large IDMP-MAXSIZE 7");
        }
        for (source, to) in [
            (redis.save(), &target),
            (redis.url(), &target),
            (format!("redis://pages:p@{}", redis.address), &target),
            (format!("redis://{}", target.client), &second),
        ] {
            let mut ours = to.connect();
            assert_eq!(ours.call(&["MSET", "small", "", "large", "", "empty", ""]), Reply::ok());
            assert_output(&mut replace(&source, to), 0, "imported 3 keys");
            for key in ["small", "large", "empty"] {
                assert_same_stream(&mut redis.client, &mut ours, key);
            }
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_producer_can_repeat_its_messages_after_the_import() {
    let (mut redis, node) = (RedisServer::start_from("PICCOLO_REDIS_8"), node(&[]));
    let adds = ["XADD s IDMP p 1 * f v", "XADD s IDMPAUTO q * a 1 b 2"];
    let add_all = |to: &mut Client| adds.map(|it| to.call(&it.split(' ').collect::<Vec<_>>()));
    let ids = add_all(&mut redis.client);
    for source in [redis.save(), redis.url()] {
        assert_output(&mut replace(&source, &node), 0, "imported 1 key");
        assert_eq!(add_all(&mut node.connect()), ids);
    }
    redis.run_commands("ACL SETUSER default -dump");
    assert_output(&mut import(&redis.url(), &node), 1, "only DUMP shows idempotent ids");
}

#[test]
#[ignore = "needs redis-server"]
fn nothing_stays_of_a_stream_that_the_target_cannot_hold() {
    let (mut redis, node) = (RedisServer::start(""), node(&["--value-bytes-max", "64k"]));
    fill_stream(&mut redis.client, "entry", 600);
    redis.run_commands(&format!("XADD entry * f {}", "v".repeat(70_000)));
    redis.run_commands(&format!("XADD name 1 f v; XGROUP CREATE name {} 0", "g".repeat(2000)));
    for source in [redis.save(), redis.url()] {
        assert_output(&mut import(&source, &node), 1, "2 keys were skipped");
        assert_eq!(key_count(&node), 0);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_stream_goes_back_to_redis_unless_restore_is_refused() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    fill_stream(&mut node.connect(), "s", 300);
    let mut command = Command::new(piccolo());
    command.args(["import", &format!("redis://{}", node.client), "--to", &redis.url()]);
    assert_output(&mut command, 0, "imported 1 key");
    assert_same_stream(&mut redis.client, &mut node.connect(), "s");
    assert_output(&mut command, 1, "already has 1 key");
    command.arg("--replace");
    node.connect().call(&["XCFGSET", "s", "IDMP-MAXSIZE", "7"]);
    assert_output(&mut command, 1, "which need Redis 8.8");
    redis.run_commands("CONFIG SET proto-max-bulk-len 1mb");
    let add = [vec!["XADD", "s", "*"], vec!["f"; 40_000]].concat();
    (0..3).for_each(|_| assert_eq!(node.connect().call(&add).error(), None));
    assert_output(&mut command, 1, "which need Redis 8.8");
    let add = ["XADD", "s", "*", "f", &"v".repeat(600_000)];
    (0..2).for_each(|_| assert_eq!(node.connect().call(&add).error(), None));
    assert_output(&mut command, 1, "too large for one RESTORE");
    redis.run_commands("ACL SETUSER default resetkeys");
    assert_output(&mut command, 1, "refused: NOPERM");
    redis.run_commands("ACL SETUSER default allkeys -restore");
    assert_output(&mut command, 1, "1 key of type stream: the target refused RESTORE");
}

#[test]
#[ignore = "needs redis-server"]
fn a_failed_import_names_the_key_that_it_leaves_incomplete() {
    let (mut redis, node) = (RedisServer::start(""), node(&[]));
    fill_stream(&mut redis.client, "s", 3600);
    node.connect().call(&["ACL", "SETUSER", "default", "-xlen"]);
    assert_output(&mut import(&redis.url(), &node), 1, "only a part of the key `s`");
}
