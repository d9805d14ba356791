//! What clients see when hash fields expire.

use crate::Node;

/// The numbers of expiring fields in a small hash, and in one that a lookup cannot finish.
const COUNTS: [usize; 2] = [2, 700];

/// The hash `h`, whose fields `0`, `1` and so on expire after 10 ms.
fn node_with_hash(count: usize) -> Node {
    let mut node = Node::new(None);
    let pairs: Vec<_> = (0..count).map(|field| format!("{field} 5")).collect();
    let set = format!("HSETEX h PX 10 FIELDS {count} {}", pairs.join(" "));
    assert_eq!(node.call(node.client, &set), ":1");
    node
}

#[test]
fn no_command_sees_an_expired_field() {
    for count in COUNTS {
        let mut node = node_with_hash(count);
        node.call(node.client, "HSETEX h PX 2510 FIELDS 1 a 1\nRPUSH l h");
        node.now.wall.0 += 10;
        node.wait(0);
        for (command, reply) in [
            ("SORT l BY nosort GET *->0 GET *->a", "*2 $-1 $1 1"),
            ("HLEN h\nHGETALL h\nHRANDFIELD h -2", ":1 *2 $1 a $1 1 *2 $1 a $1 a"),
            ("HSCAN h 0 COUNT 999 NOVALUES", "*2 $1 0 *1 $1 a"),
            ("HTTL h FIELDS 2 0 a\nHPTTL h FIELDS 1 a", "*2 :-2 :3 *1 :2500"),
            ("HPERSIST h FIELDS 1 0\nHEXPIRE h 9 FIELDS 1 0\nHDEL h 0", "*1 :-2 *1 :-2 :0"),
            ("HINCRBY h 0 1\nHSETNX h 1 x\nHTTL h FIELDS 2 0 1", ":1 :1 *2 :-1 :-1"),
            ("COPY h {h}2\nRENAME {h}2 far\nHLEN far\nHPTTL far FIELDS 1 a", ":1 +OK :3 *1 :2500"),
            ("HDEL h 0 1 a\nEXISTS h", ":3 :0"),
        ] {
            assert_eq!(node.call(node.client, command), reply, "{count}: {command}");
        }
    }
}

#[test]
fn a_hash_whose_fields_have_all_expired_is_absent() {
    for (command, reply) in [("KEYS *\nRANDOMKEY\nTYPE h", "*0 $-1 +none"), ("INCR h", ":1")] {
        for count in COUNTS {
            let mut node = node_with_hash(count);
            node.now.wall.0 += 10;
            node.wait(0);
            assert_eq!(node.call(node.client, command), reply, "{count}");
        }
    }
}

#[test]
fn an_expiry_fails_a_watch() {
    for count in COUNTS {
        let mut node = node_with_hash(count);
        node.call(node.client, "HSET h a 1\nWATCH h");
        node.now.wall.0 += 10;
        node.wait(0);
        assert_eq!(node.call(node.client, "MULTI\nHLEN h\nEXEC"), "+OK +QUEUED *-1");
    }
}

#[test]
fn a_sweep_publishes_the_expiry_invalidates_caches_and_is_counted() {
    for classes in ["Kxg", "Khg"] {
        let mut node = node_with_hash(2);
        let (subscriber, cache) = (node.connect(), node.connect());
        node.call(subscriber, "SUBSCRIBE __keyspace@0__:h");
        node.call(cache, "HELLO 3\nCLIENT TRACKING on\nHGET h 0");
        node.call(node.client, &format!("CONFIG SET notify-keyspace-events {classes}"));
        assert!(node.call(node.client, "INFO keyspace").ends_with(",keys_with_volatile_items=1"));
        node.now.wall.0 += 100;
        node.wait(100);
        let messages = node.call(subscriber, "").replace("*3 $7 message $16 __keyspace@0__:h ", "");
        assert_eq!(messages, "$8 hexpired $3 del");
        assert_eq!(node.call(cache, ""), ">2 $10 invalidate *1 $1 h");
        let info = node.call(node.client, "SET k v\nINFO keyspace");
        assert!(info.ends_with(",keys_with_volatile_items=0"), "{info}");
        let counts = "expired_keys:0 expired_fields:2 expired_subkeys:2";
        assert!(node.call(node.client, "INFO stats").contains(counts));
    }
}
