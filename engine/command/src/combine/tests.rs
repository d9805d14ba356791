//! Stored results whose destination already has a value.

use piccolo_store::collection::testing::steps_of;

use crate::tests::fixture::{Slot, slot};

/// The reply to `read`, and the TTL of `d`.
fn state(slot: &mut Slot, read: &str) -> [String; 2] {
    [slot.run(read), slot.run("TTL d")]
}

fn filled() -> Slot {
    let mut slot = slot();
    slot.value_bytes_max = 1 << 20;
    for at in 0..500 {
        for command in ["SADD s m#", "ZADD z #.1 m#", "RPUSH l #0", "APPEND b #abcdefg"] {
            slot.run(&command.replace('#', &at.to_string()));
        }
    }
    let elements: Vec<_> = (0..3000).map(|it| it.to_string()).collect();
    slot.run(&format!("PFADD p {}", elements.join(" ")));
    for command in ["SADD few m1 new", "SETBIT day 90000 1", "PFADD q a", "RPUSH l 15 2555"] {
        slot.run(command);
    }
    slot
}

#[test]
fn a_destination_with_most_of_the_result_records_only_the_difference() {
    let (mut slot, mut replica) = (filled(), slot());
    let (members, scores) = ("SORT d ALPHA", "ZRANGE d 0 -1 WITHSCORES");
    // `@` is the destination as a source.
    for (old, command, read) in [
        ("s", "SUNIONSTORE d few @", members),
        ("s", "SDIFFSTORE d @ few", members),
        ("s", "SDIFFSTORE d s few", members),
        ("s", "SINTERSTORE d s s", members),
        ("s", "SUNIONSTORE d @", members),
        ("z", "ZUNIONSTORE d 3 few @ few WEIGHTS 0.1 1 0.7", scores),
        ("z", "ZUNIONSTORE d 2 z few", scores),
        ("z", "ZDIFFSTORE d 2 @ few", scores),
        ("z", "ZRANGESTORE d z 2 -3", scores),
        ("z", "COPY z d REPLACE", scores),
        ("l", "SORT l LIMIT 3 495 STORE d", "LRANGE d 0 -1"),
        ("b", "BITOP OR d @ day", "GET d"),
        ("b", "BITOP OR d b", "GET d"),
    ] {
        slot.run("DEL d");
        let expected = (slot.run(&command.replace('@', old)), state(&mut slot, read));
        slot.assert_replies(&[("DEL d", ":1"), (&format!("COPY {old} d"), ":1")]);
        slot.run("EXPIRE d 9");
        let (version, start) = (slot.run("VERSION d"), slot.changes.records.len());
        let reply = slot.run(&command.replace('@', "d"));
        let bytes = slot.changes.records.len() - start;
        assert!(bytes < 250, "{command}: {bytes} bytes");
        assert_eq!((reply, state(&mut slot, read)), expected, "{command}");
        assert_ne!(slot.run("VERSION d"), version, "{command}");
        replica.keyspace(|it| it.apply_records(&slot.changes.records)).unwrap();
        assert_eq!(state(&mut replica, read), expected.1, "{command}");
        slot.changes.clear();
    }
    slot.assert_replies(&[("EXPIRE p 9", ":1"), ("PFMERGE p q", "+OK"), ("TTL p", ":9")]);
    assert!(slot.changes.records.len() < 250);
}

#[test]
fn a_union_or_difference_into_its_large_source_does_not_read_that_source() {
    let mut slot = filled();
    for command in ["SUNIONSTORE # s few", "SDIFFSTORE # s few", "ZUNIONSTORE # 2 few z"] {
        let keys = [&command[..1].to_lowercase(), "d"];
        let [own, other] = keys.map(|key| steps_of(|| slot.run(&command.replace('#', key))).1);
        assert!(own < other / 10, "{command}: {own} and {other} steps");
    }
}

#[test]
fn edits_turn_a_list_with_repeated_elements_into_any_other() {
    let (mut slot, mut seed) = (slot(), 1_u64);
    let mut random = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % bound
    };
    for _ in 0..300 {
        for _ in 0..=random(6) {
            let (one, other) = (random(9), random(9));
            slot.run(&match random(6) {
                0 => format!("LPUSH l {one}"),
                1 => format!("RPUSH l {one} {other}"),
                2 => format!("LINSERT l AFTER {one} {other}"),
                3 => format!("LSET l {} {one}", random(30)),
                4 => format!("LREM l -2 {one}"),
                _ => "LTRIM l 1 40".into(),
            });
        }
        slot.run("SORT l BY nosort STORE d");
        assert_eq!(slot.run("LRANGE d 0 -1"), slot.run("LRANGE l 0 -1"));
    }
}
