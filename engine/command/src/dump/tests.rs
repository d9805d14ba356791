//! What the comparison with other servers cannot show: limits, times and damaged payloads.

use piccolo_rdb::{footer, stream};
use piccolo_resp::{Reply, value};

use super::*;
use crate::call::run_handler;
use crate::tests::fixture::{Slot, slot, with_args};

const STREAM: &str = "XADD k 1 f v|XADD k 2 f w|XADD k 3 g x|XGROUP CREATE k g 0|\
    XREADGROUP GROUP g c COUNT 2 STREAMS k >|XGROUP CREATECONSUMER k g d";

fn slot_after(lines: &str) -> Slot {
    let mut slot = Slot { value_bytes_max: 100_000, ..slot() };
    for line in lines.split('|') {
        assert!(!slot.run(line).starts_with('-'), "{line}");
    }
    slot
}

fn payload_of(slot: &mut Slot) -> Vec<u8> {
    let mut reply = Vec::new();
    with_args(b"DUMP k\n", |args| {
        slot.keyspace(|it| run_handler(args, it, &mut Reply::new(&mut reply, false), dump));
    });
    value::bulk(&reply).unwrap().to_vec()
}

/// Also checks that an error has changed nothing.
fn replace(slot: &mut Slot, payload: &[u8]) -> String {
    restore_with(b"REPLACE", slot, payload)
}

fn restore_with(option: &[u8], slot: &mut Slot, payload: &[u8]) -> String {
    let mut command = b"*5\r\n".to_vec();
    for word in [b"RESTORE", &b"k"[..], b"0", payload, option] {
        Reply::new(&mut command, false).bulk(word);
    }
    slot.changes.clear();
    let reply = with_args(&command, |args| slot.execute(args));
    assert!(reply == "+OK" || slot.changes.records.is_empty());
    reply
}

fn with_footer(body: &[u8], version: u16) -> Vec<u8> {
    let mut payload = body.to_vec();
    footer::append(&mut payload, version);
    payload
}

#[test]
fn a_stream_keeps_the_active_times_of_its_consumers() {
    let (mut source, mut target) = (slot_after(STREAM), slot());
    replace(&mut target, &payload_of(&mut source));
    assert!(target.run("XINFO CONSUMERS k g").ends_with("inactive :-1"));
    assert_eq!(target.run("XINFO STREAM k FULL"), source.run("XINFO STREAM k FULL"));
}

#[test]
fn a_stream_keeps_its_idempotent_ids_until_they_expire() {
    let adds = ["XADD k IDMP p 1 * f v", "XADD k IDMPAUTO p * f v"];
    let mut slot = slot_after(&adds.join("|"));
    for (passed_ms, length) in [(0, ":2"), (1, ":2"), (101_000, ":4")] {
        slot.now.0 += passed_ms;
        let payload = payload_of(&mut slot);
        assert_eq!(replace(&mut slot, &payload), "+OK");
        _ = adds.map(|line| slot.run(line));
        assert_eq!(slot.run("XLEN k"), length);
    }
}

#[test]
fn merging_a_later_state_of_a_stream_gives_that_state_and_can_be_repeated() {
    let later = "XCLAIM k g d 0 1|XNACK k g FAIL IDS 1 2|XADD k IDMP p 1 * f v";
    let payload = payload_of(&mut slot_after(&format!("{STREAM}|{later}")));
    let mut target = slot_after(STREAM);
    for _ in 0..2 {
        assert_eq!(restore_with(b"MERGE", &mut target, &payload), "+OK");
        assert_eq!(payload_of(&mut target), payload);
    }
}

#[test]
fn only_a_stream_that_continues_the_key_is_merged() {
    for (source, target, error) in [
        (STREAM, "SET other v", "no such key"),
        (STREAM, "SET k v", "WRONGTYPE"),
        (STREAM, "XADD k 9 f v", "cannot lower the last id"),
        ("SADD k a", STREAM, "needs a stream"),
    ] {
        let payload = payload_of(&mut slot_after(source));
        assert!(restore_with(b"MERGE", &mut slot_after(target), &payload).contains(error));
    }
}

#[test]
fn fields_that_have_expired_since_the_dump_are_not_restored() {
    let mut slot = slot_after("HSETEX k PX 5 FIELDS 1 a 1|HSETEX k PX 15 FIELDS 1 b 2");
    let payload = payload_of(&mut slot);
    for (line, reply) in [("HPTTL k FIELDS 2 a b", "*2 :-2 :5"), ("EXISTS k", ":0")] {
        slot.now.0 += 10;
        slot.run("SET k old");
        assert_eq!(replace(&mut slot, &payload), "+OK");
        assert_eq!(slot.run(line), reply);
    }
}

#[test]
fn invalid_values_are_refused() {
    for body in [
        &b""[..],
        b"\x63",
        b"\x07module",
        b"\x01\x00",
        b"\x02\x02\x01a\x01a",
        b"\x04\x02\x01a\x01b\x01a\x01c",
        b"\x03\x02\x01a\x011\x01a\x012",
        b"\x03\x01\x01a\xfd",
        b"\x01\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a",
        b"\x0f\0\x01\0\0\0",
        b"\x0f\0\0\0\0\x02\x01g\0\0\0\0\x01g\0\0\0\0",
    ] {
        let reply = replace(&mut slot(), &with_footer(body, 10));
        assert!(reply.starts_with("-ERR Bad data format"), "{}: {reply}", body.escape_ascii());
    }
}

#[test]
fn a_stream_of_redis_5_is_restored() {
    let mut slot = slot();
    replace(&mut slot, &with_footer(b"\x0f\0\0\x07\0\x01\x01g\x07\0\0\0", 9));
    assert!(slot.run("XINFO GROUPS k").ends_with("7-0 $12 entries-read :0 $3 lag :0"));
}

#[test]
fn a_short_payload_cannot_expand_beyond_the_size_of_a_value() {
    for (count, reply) in [(8, "+OK"), (11, "too large")] {
        let name = vec![0; 10_000];
        let entries = (1..=count).map(|id| (id as u128, std::iter::once([&name[..], b""])));
        let state = stream::State { last_id: 100, ..stream::State::default() };
        let shared_names = payload::build(|to| encode::stream(count, entries, &state, to));
        // Each element has 265 bytes.
        let elements = b"\xc3\x05\x41\x09\x00a\xe0\xff\x00".repeat(40 * count);
        let list = [&b"\x01\x81"[..], &(40 * count as u64).to_be_bytes(), &elements].concat();
        for payload in [shared_names, with_footer(&list, 10)] {
            assert!(payload.len() < 20_000);
            assert!(replace(&mut slot_after("SET k v"), &payload).contains(reply), "{count}");
        }
    }
}

#[test]
fn the_number_of_restored_elements_is_limited() {
    let count = DECODED_BYTES_MAX / 32 + 1;
    let payload =
        payload::build(|to| encode::list(count, std::iter::repeat_n(&b""[..], count), to));
    assert!(replace(&mut slot_after("SET k v"), &payload).contains("too large"));
}

#[test]
fn a_value_with_too_many_strings_to_restore_is_not_dumped() {
    for command in ["RPUSH k", "XADD k *"] {
        let line = command.to_owned() + &" a".repeat(12_000);
        let mut slot = slot_after(&format!("{line}|{line}"));
        let payload = payload_of(&mut slot);
        assert_eq!(replace(&mut slot, &payload), "+OK");
        slot.run(&line);
        assert!(slot.run("DUMP k").contains("too large"), "{command}");
    }
}

#[test]
fn an_uncompressed_payload_of_the_maximum_size_is_restored() {
    let entry = format!("XADD k 1 f {}", "v".repeat(500));
    for line in ["ZADD k 0.1234567890123456 a 0.2345678901234567 b", &entry] {
        let mut slot = slot_after(line);
        let payload = payload_of(&mut slot);
        slot.value_bytes_max = payload.len();
        assert_eq!(replace(&mut slot, &payload), "+OK");
    }
}

#[test]
fn values_beyond_the_size_limits_are_refused() {
    let push = format!("RPUSH k {}", "x".repeat(60_000));
    let mut source = slot_after(&push);
    assert!(replace(&mut slot(), &payload_of(&mut source)).contains("too large"));
    (0..20).for_each(|_| _ = source.run(&push));
    assert!(source.run("DUMP k").contains("too large"));
}

#[test]
fn documents_and_filters_beyond_the_size_limits_are_refused() {
    let document = format!("JSON.SET k $ [{}1]", "1,".repeat(20_000));
    for line in [&document, "BF.RESERVE k 0.01 1000000"] {
        assert!(replace(&mut slot(), &payload_of(&mut slot_after(line))).contains("too large"));
    }
    assert!(slot_after("BF.RESERVE k 0.01 1000000000").run("DUMP k").contains("too large"));
}

#[test]
fn a_payload_with_any_changed_byte_is_refused_or_gives_a_usable_value() {
    let stream_reads = "XINFO STREAM k FULL|XINFO CONSUMERS k g|XPENDING k g - + 9|\
        XAUTOCLAIM k g d 0 0|XADD k * f v|XREADGROUP GROUP g c STREAMS k >";
    for (lines, reads) in [
        (STREAM, stream_reads),
        (&format!("{STREAM}|XNACK k g FAIL IDS 1 2"), stream_reads),
        ("HSET k a 1 b 2|HEXPIRE k 9 FIELDS 1 a", "HGETALL k|HTTL k FIELDS 2 a b"),
        ("JSON.SET k $ [1.5,[true]]", "JSON.GET k $..*|JSON.ARRPOP k"),
        ("BF.RESERVE k 0.1 1|BF.MADD k a b", "BF.MADD k c d e|BF.INFO k|BF.SCANDUMP k 1"),
        ("ZADD k 1 a inf b", "GEOPOS k a b|GEOHASH k a b|GEORADIUSBYMEMBER k a 1 km"),
    ] {
        let mut slot = slot_after(lines);
        let payload = payload_of(&mut slot);
        let (body, version) = footer::verify(&payload).unwrap();
        for (at, byte) in (0..body.len()).flat_map(|at| [0, 0x7f, 0x81].map(|byte| (at, byte))) {
            let damaged = [&body[..at], &[byte], &body[at + 1..]].concat();
            if replace(&mut slot, &with_footer(&damaged, version)) == "+OK" {
                let again = payload_of(&mut slot);
                assert_eq!(replace(&mut slot, &again), "+OK");
                reads.split('|').for_each(|line| _ = slot.run(line));
            }
        }
    }
}
