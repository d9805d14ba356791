//! `piccolo import` of hashes, lists, sets and sorted sets.

use super::*;

#[test]
#[ignore = "needs redis-server"]
fn collections_arrive_in_each_encoding_and_a_second_run_doubles_nothing() {
    let (mut redis, node) = (RedisServer::start("--list-compress-depth 1"), node(&[]));
    redis.run_commands("DEBUG QUICKLIST-PACKED-THRESHOLD 100000");
    let numbers = |bits| (0..bits).flat_map(|bit| [1_i64 << bit, -1 << bit]);
    let numbers = |bits| numbers(bits).map(|number| number.to_string().into_bytes()).collect();
    let of_lengths = |lengths: &[usize]| lengths.iter().map(|bytes| vec![0xff; *bytes]).collect();
    let samples: [Vec<Vec<u8>>; 8] = [
        numbers(15),
        numbers(31),
        numbers(63),
        of_lengths(&[0, 1, 63, 64]),
        of_lengths(&[125, 126, 4095, 4096, 16_377, 16_378, 16_379]),
        (4..516).map(value).collect(),
        (4..517).map(value).collect(),
        (0..3000).map(value).collect(),
    ];
    let keys: Vec<_> =
        (0..).zip(&samples).flat_map(|(at, all)| fill(&mut redis, at, all)).collect();
    let mut ours = node.connect();
    for source in [redis.save(), redis.url()] {
        for key in &keys {
            assert_eq!(ours.call(&["SET", key, "in the way", "EX", "1000"]), Reply::ok());
        }
        assert_output(&mut import(&source, &node), 1, "already has 32 keys");
        for flags in [&["--replace"][..], &["--replace"], &[]] {
            if flags.is_empty() {
                assert_eq!(ours.call(&["FLUSHALL"]), Reply::ok());
            }
            let output = assert_output(import(&source, &node).args(flags), 0, "imported 32 keys");
            assert!(output.contains("16 with a TTL"), "{output}");
            let differs =
                |key: &&String| contents(&mut redis.client, key) != contents(&mut ours, key);
            assert_eq!(keys.iter().find(differs), None, "{source}");
        }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn nothing_stays_of_a_collection_with_an_element_that_is_too_long() {
    let (mut redis, node) = (RedisServer::start(""), node(&["--value-bytes-max", "1m"]));
    fill(&mut redis, 0, &(1..2000).rev().map(value).collect::<Vec<_>>());
    for source in [redis.save(), redis.url()] {
        assert_output(&mut import(&source, &node), 1, "4 keys too long");
        assert_eq!(key_count(&node), 0);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_list_import_resumes_unless_the_target_has_lost_its_beginning() {
    for is_lost in [false, true] {
        let (mut redis, node) = (RedisServer::start(""), node(&["--max-memory", "8m"]));
        (0..240).for_each(|at| redis.run_commands(&format!("RPUSH list {at:050000}")));
        let (mut import, mut ours) = (waiting_import(&redis, &node), node.connect());
        if is_lost {
            assert_eq!(ours.call(&["DEL", "list"]), Reply::Integer(1));
        }
        assert_eq!(ours.call(&["CONFIG", "SET", "maxmemory", "1gb"]), Reply::ok());
        assert_eq!(import.wait(HANG_TIMEOUT).success(), !is_lost, "{}", import.printed());
        if is_lost {
            assert!(import.printed().contains("half written") && key_count(&node) == 0);
        } else {
            let is_same = contents(&mut redis.client, "list") == contents(&mut ours, "list");
            assert!(is_same);
        }
    }
}

#[test]
fn expired_hash_fields_are_skipped_and_field_ttls_are_reported() {
    let (path, node) = (folder("import").join("valkey.rdb"), node(&[]));
    let field = |name, expiry: i64| [&[1, name, 1, b'v'][..], &expiry.to_le_bytes()].concat();
    let fields = [field(b'a', 1), field(b'b', FAR_FUTURE_MILLIS as i64), field(b'c', -1)].concat();
    fs::write(&path, [&b"VALKEY080\x16\x01h\x03"[..], &fields, b"\xff", &[0; 8]].concat()).unwrap();
    assert_output(&mut import(path.to_str().unwrap(), &node), 0, "1 hash has fields with a TTL");
    let left = Reply::Array(vec![Reply::bulk(b"b"), Reply::bulk(b"c")]);
    assert_eq!(node.connect().call(&["HKEYS", "h"]), left);
}

#[test]
#[ignore = "needs Valkey and Redis 8"]
fn hash_fields_keep_their_expiry_times() {
    for variable in ["PICCOLO_VALKEY", "PICCOLO_REDIS_8"] {
        let (mut redis, node) = (RedisServer::start_from(variable), node(&[]));
        let hashes = [("hash0", 4), ("hash1", 1300)];
        for (key, field) in hashes.iter().flat_map(|it| (0..it.1).map(|field| (it.0, field))) {
            let at = FAR_FUTURE_MILLIS + field % 100;
            let expiry = if field % 3 == 0 { "KEEPTTL".into() } else { format!("PXAT {at}") };
            redis.run_commands(&format!("HSETEX {key} {expiry} FIELDS 1 {field} v{field}"));
        }
        redis.run_commands(
            "HSET plain a 1; SADD set a; ACL SETUSER few on >p ~* +@all -hpexpiretime",
        );
        let mut ours = node.connect();
        for source in [redis.save(), redis.url()] {
            let mut command = import(&source, &node);
            assert_output(command.arg("--replace"), 0, "2 hashes have fields with a TTL");
            for (key, count) in hashes {
                let mut read = ["HPEXPIRETIME", key, "FIELDS"].map(String::from).to_vec();
                read.extend([count].into_iter().chain(0..count).map(|it| it.to_string()));
                assert_eq!(ours.call(&read), redis.client.call(&read), "{variable} {source}");
                assert_eq!(contents(&mut ours, key), contents(&mut redis.client, key));
                assert_eq!(ours.call(&["DEL", key]), Reply::Integer(1));
            }
        }
        let restricted = format!("redis://few:p@{}", redis.address);
        assert_output(&mut import(&restricted, &node), 1, "hpexpiretime");
    }
}

/// Creates a collection of each kind from `strings`. They have a TTL if `number` is odd.
fn fill(redis: &mut RedisServer, number: usize, strings: &[Vec<u8>]) -> [String; 4] {
    let keys = ["hash", "list", "set", "zset"].map(|kind| format!("{kind}{number}"));
    let [hash, list, set, zset] = keys.each_ref().map(String::as_bytes);
    let scores = ["0.1", "-inf", "inf", "7", "-1.7976931348623157e308", "5e-324"].iter().cycle();
    let mut commands: [Vec<&[u8]>; 4] =
        [vec![b"HSET", hash], vec![b"RPUSH", list], vec![b"SADD", set], vec![b"ZADD", zset]];
    for (string, score) in strings.iter().zip(scores) {
        commands[0].extend([string, score.as_bytes()]);
        commands[1].push(string);
        commands[2].push(string);
        commands[3].extend([score.as_bytes(), string]);
    }
    for command in commands {
        assert_eq!(redis.client.call(&command).error(), None);
    }
    for key in keys.iter().filter(|_| number % 2 == 1) {
        redis.run_commands(&format!("PEXPIREAT {key} {}", FAR_FUTURE_MILLIS + number));
    }
    keys
}

/// The expiry time and the elements of a key whose name begins with its type.
fn contents(client: &mut Client, key: &str) -> (Reply, Vec<Vec<Vec<u8>>>) {
    let kind = key.trim_end_matches(char::is_numeric);
    let (reply, width) = match kind {
        "hash" => (client.call(&["HGETALL", key]), 2),
        "list" => (client.call(&["LRANGE", key, "0", "-1"]), 1),
        "set" => (client.call(&["SMEMBERS", key]), 1),
        _ => (client.call(&["ZRANGE", key, "0", "-1", "WITHSCORES"]), 2),
    };
    let Reply::Array(strings) = reply else { panic!("{key}: {reply:?}") };
    let bytes = |(at, string): (usize, &Reply)| match string {
        Reply::Bulk(score) if (kind, at) == ("zset", 1) => {
            str::from_utf8(score).unwrap().parse::<f64>().unwrap().to_le_bytes().into()
        }
        Reply::Bulk(bytes) => bytes.clone(),
        other => panic!("{key}: {other:?}"),
    };
    let mut elements: Vec<Vec<_>> =
        strings.chunks(width).map(|one| one.iter().enumerate().map(bytes).collect()).collect();
    if kind != "list" {
        elements.sort();
    }
    (client.call(&["PEXPIRETIME", key]), elements)
}
