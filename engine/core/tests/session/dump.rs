//! RESTORE and the node's free memory.

use piccolo_resp::value;

use super::*;

#[test]
fn a_collection_larger_than_a_value_is_restored_if_there_is_room() {
    let mut node = Node::new(None);
    let mut config = ShardConfig::single_shard(NodeId(1));
    config.limits.bulk_bytes_max = 50_000;
    node.shard = Shard::new(&config, node.now);
    node.shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    node.client = node.connect();
    // The payload has the field name only once for many entries.
    node.send(&format!("XADD s * {} 1\n", "f".repeat(1000)).repeat(200));
    node.shard.received(node.client, b"DUMP s\r\n");
    node.shard.turn();
    let payload = value::bulk(node.shard.output(node.client)).unwrap();
    let escaped: Vec<_> = payload.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    let restore = format!("RESTORE s 0 \"{}\"", escaped.concat());
    for (limit, fits) in [("0", true), ("2mb", true), ("1mb", false)] {
        for lines in [restore.clone(), format!("MULTI\nSET other 1\n{restore}\nEXEC")] {
            node.send("FLUSHALL\n");
            (0..20).for_each(|key| _ = node.send(&format!("SET {key} {}\n", "x".repeat(45_000))));
            assert_eq!(node.call(node.client, &format!("CONFIG SET maxmemory {limit}")), "+OK");
            let reply = node.call(node.client, &lines);
            assert_eq!(reply.contains("free memory"), !fits, "{limit}: {reply}");
            assert_eq!(node.call(node.client, "XLEN s"), if fits { ":200" } else { ":0" });
        }
    }
}
