//! Creates keys of all types, each with a name that starts with its type, and compares them.

use std::io::Read;

use super::*;
use crate::harness::dataset::{assert_same_fields, fill_stream, items};
use crate::harness::resp::command;

/// Reads the small keys of one number with commands whose replies have the same bytes on every
/// server. This unoptimized code would take too long to parse the replies for a million keys.
const SMALL_READS: &str = "GET string:#; HLEN hash:#; HMGET hash:# a b; LRANGE list:# 0 -1; \
    SCARD set:#; SMISMEMBER set:# # 1; ZRANGE zset:# 0 -1; ZCOUNT zset:# #.1 #.1; \
    ZCOUNT zset:# 5e-324 5e-324; ZSCORE zset:# b; XRANGE stream:# - +; PEXPIRETIME string:#; \
    PEXPIRETIME hash:#; PEXPIRETIME list:#; PEXPIRETIME set:#; PEXPIRETIME zset:#; \
    PEXPIRETIME stream:#";
const ROUNDS_PER_BATCH: usize = 100;

/// Creates about `count` small keys, and a collection of each type with a sixth as many elements.
pub(super) fn fill(client: &mut Client, count: usize) {
    let small = "SET string:# \"\\x00\\r\\n#\"; HSET hash:# a # b ''; RPUSH list:# # a #; \
        SADD set:# # 1; ZADD zset:# #.1 a -inf b 5e-324 c; XADD stream:# * f #; \
        PEXPIRE list:# 9000000#";
    let big = "HSET hash:big # v#; LPUSH list:big #; SADD set:big m#; ZADD zset:big -#.5 m#";
    run_numbered(client, &format!("{small}; {big}"), count / 6);
    fill_stream(client, "stream:big", count / 6);
    run_lines(client, "SET  ; SETBIT string:bits 3000000 1; PFADD string:log a b; SET t 1 EX 9000");
    run_lines(client, "GEOADD zset:geo 13.4 52.5 a; XGROUP CREATE stream:empty g $ MKSTREAM");
}

/// Runs inline commands `count` times, with the round's number for `#`.
pub(super) fn run_numbered(client: &mut Client, lines: &str, count: usize) {
    for batch in batches(lines, count) {
        client.send(batch.as_bytes()).unwrap();
        let replies = receive_batch(client);
        assert!(!replies.starts_with('-') && !replies.contains("\n-"), "{replies:.300}");
    }
}

/// Each batch ends with a `PING`.
fn batches(lines: &str, count: usize) -> impl Iterator<Item = String> {
    let lines = lines.replace("; ", "\r\n") + "\r\n";
    (0..count).step_by(ROUNDS_PER_BATCH).map(move |start| {
        let parts: Vec<_> = lines.split('#').collect();
        let rounds = start..count.min(start + ROUNDS_PER_BATCH);
        rounds.map(|at| parts.join(&at.to_string())).collect::<String>() + "PING\r\n"
    })
}

fn receive_batch(client: &Client) -> String {
    let (mut replies, mut buffer) = (Vec::new(), [0; 16 << 10]);
    while !replies.ends_with(b"+PONG\r\n") {
        let length = client.stream().read(&mut buffer).unwrap();
        assert!(length > 0, "the connection is closed");
        replies.extend_from_slice(&buffer[..length]);
    }
    String::from_utf8(replies).unwrap()
}

/// Compares all databases. Leaves database 0 selected.
pub(super) fn assert_same_keys(ours: &mut Client, theirs: &mut Client) {
    for database in (0..32).rev() {
        let select = format!("SELECT {database}; DBSIZE");
        assert_eq!(pipeline(ours, &select), pipeline(theirs, &select), "{select}");
        let Reply::Integer(count) = ours.call(&["LLEN", "list:big"]) else { panic!("{select}") };
        for batch in batches(SMALL_READS, count as usize) {
            ours.send(batch.as_bytes()).and_then(|()| theirs.send(batch.as_bytes())).unwrap();
            assert_eq!(receive_batch(ours), receive_batch(theirs), "{select}; {batch:.20}");
        }
        // The other keys, and the first small ones again with all that a server shows of them.
        let listed = pipeline(theirs, "KEYS *[^0-9]; KEYS *:[0-9]");
        let keys = listed.iter().flat_map(items).map(Reply::text).chain([String::new()]);
        for lines in keys.map(|key| reads(&key)) {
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
    let text = |element: &[Reply]| (element[0].text(), element.get(1).map(Reply::text));
    let sorted = |reply, width| {
        let mut all: Vec<_> = items(reply).chunks(width).map(text).collect();
        all.sort_unstable();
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
