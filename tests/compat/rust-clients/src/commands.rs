//! Common commands through redis-rs, over RESP2 and RESP3.

use redis::Commands as _;

/// Writes through each node in turn and reads through the next. The cluster must be empty.
pub(crate) fn check(nodes: &[&str]) {
    for (at, node) in nodes.iter().enumerate() {
        let mut one = connect(node, "");
        let mut next = connect(nodes[(at + 1) % nodes.len()], "?protocol=resp3");
        let _: () = one.set("key", "value").unwrap();
        assert_eq!(next.get::<_, String>("key").unwrap(), "value");
        assert_eq!(next.get::<_, Option<String>>("none").unwrap(), None);
        assert_eq!(one.incr::<_, _, i64>("count", 5).unwrap(), 5 * (at as i64 + 1));
        let _: () = one.mset(&[("x", 1), ("y", 2), ("z", 3)]).unwrap();
        assert_eq!(next.mget::<_, Vec<i64>>(&["x", "y", "z"]).unwrap(), [1, 2, 3]);
        let (first, second): (i64, i64) =
            redis::pipe().atomic().incr("{tag}one", 1).incr("{tag}two", 2).query(&mut one).unwrap();
        assert_eq!((first, second), (at as i64 + 1, 2 * (at as i64 + 1)));
        let mut keys: Vec<String> = next.scan().unwrap().map(|key| key.unwrap()).collect();
        keys.sort();
        assert_eq!(keys, ["count", "key", "x", "y", "z", "{tag}one", "{tag}two"]);
        let refusal = redis::cmd("VADD").query::<i64>(&mut one).unwrap_err();
        assert!(refusal.to_string().contains("unknown command"), "{refusal}");
        assert_eq!(one.del::<_, i64>(&["x", "y", "z", "none"]).unwrap(), 3);
    }
}

#[track_caller]
fn connect(node: &str, options: &str) -> redis::Connection {
    let client = redis::Client::open(format!("redis://{node}/{options}"));
    client.and_then(|client| client.get_connection()).expect("redis-rs connects")
}
