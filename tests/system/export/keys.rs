//! Creates keys of all types, each with a name that starts with its type, and compares them.

use super::*;
use crate::harness::dataset::{assert_same_fields, fill_stream, items};
use crate::harness::resp::command;

/// Creates about `count` small keys, and a collection of each type with a sixth as many elements.
pub(super) fn fill(client: &mut Client, count: usize) {
    let small = "SET string:# \0\r\n#; HSET hash:# a # b ; RPUSH list:# # a #; SADD set:# # 1; \
        ZADD zset:# #.1 a -inf b 5e-324 c; XADD stream:# * f #; PEXPIRE list:# 9000000#";
    let big = "HSET hash:big # v#; LPUSH list:big #; SADD set:big m#; ZADD zset:big -#.5 m#";
    run_numbered(client, &format!("{small}; {big}"), count / 6);
    fill_stream(client, "stream:big", count / 6);
    run_lines(client, "SET  ; SETBIT string:bits 3000000 1; PFADD string:log a b; SET t 1 EX 9000");
    run_lines(client, "GEOADD zset:geo 13.4 52.5 a; XGROUP CREATE stream:empty g $ MKSTREAM");
}

/// Runs the commands `count` times, with the round's number for `#`.
pub(super) fn run_numbered(client: &mut Client, lines: &str, count: usize) {
    for start in (0..count).step_by(100) {
        let rounds = (start..count.min(start + 100)).map(|at| lines.replace('#', &at.to_string()));
        pipeline(client, &rounds.collect::<Vec<_>>().join("; "));
    }
}

/// Compares all databases. Leaves database 0 selected.
pub(super) fn assert_same_keys(ours: &mut Client, theirs: &mut Client) {
    for database in (0..32).rev() {
        let select = format!("SELECT {database}; DBSIZE");
        assert_eq!(pipeline(ours, &select), pipeline(theirs, &select), "{select}");
        for keys in items(&theirs.call(&["KEYS", "*"])).chunks(500) {
            let lines = keys.iter().map(|it| reads(&it.text())).collect::<Vec<_>>().join("; ");
            let replies = pipeline(ours, &lines).into_iter().zip(pipeline(theirs, &lines));
            for (line, (one, other)) in lines.split("; ").zip(replies) {
                assert_same_reply(line, &one, &other);
            }
        }
    }
    let read = ["HPEXPIRETIME", "hash:big", "FIELDS", "3", "1", "2", "3"];
    if let times @ Reply::Array(_) = theirs.call(&read) {
        assert_eq!(ours.call(&read), times);
    }
}

fn reads(key: &str) -> String {
    let read = match key.split(':').next().unwrap() {
        "hash" => "HGETALL @",
        "list" => "LRANGE @ 0 -1",
        "set" => "SMEMBERS @",
        "zset" => "ZRANGE @ 0 -1 WITHSCORES",
        "stream" => "XINFO STREAM @ FULL COUNT 0",
        _ => "GET @",
    };
    format!("PEXPIRETIME @; {read}").replace('@', key)
}

fn assert_same_reply(line: &str, one: &Reply, other: &Reply) {
    let sorted = |reply, width| {
        let mut all: Vec<_> = items(reply).chunks(width).map(|it| format!("{it:?}")).collect();
        all.sort();
        all
    };
    let scored = |reply| {
        items(reply).chunks(2).map(|it| (it[0].text(), it[1].text().parse::<f64>().unwrap()))
    };
    let is_same = match line.split(' ').next().unwrap() {
        "XINFO" => return assert_same_fields(one, other, line),
        "HGETALL" => sorted(one, 2) == sorted(other, 2),
        "SMEMBERS" => sorted(one, 1) == sorted(other, 1),
        "ZRANGE" => scored(one).eq(scored(other)),
        _ => one == other,
    };
    assert!(is_same, "{line}");
}

fn pipeline(client: &mut Client, lines: &str) -> Vec<Reply> {
    let commands = lines.split("; ").map(|line| command(&line.split(' ').collect::<Vec<_>>()));
    client.send(&commands.collect::<Vec<_>>().concat()).unwrap();
    let receive = |line| {
        let reply = client.receive().unwrap();
        assert_eq!(reply.error(), None, "{line}");
        reply
    };
    lines.split("; ").map(receive).collect()
}
