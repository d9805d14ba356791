//! Tests of the cost of commands on large streams: memory, logged bytes, and
//! [steps](piccolo_store::collection::testing).

use piccolo_schema::ids::ClusterId;
use piccolo_store::apply::apply;
use piccolo_store::collection::testing::{steps_of, use_real_pages};
use piccolo_store::{KeyHasher, Tables};

use super::fixture::{Slot, slot};

const ENTRY_COUNT: usize = 1000;
const CONSUMER: &str = "worker-7d9f8c6b5-x2x9k-0f8fad5b-d9cb-469f-a165-70867728950e";

/// A slot with the stream `s` of `entries` entries, and its group `g`.
fn stream(entries: usize) -> Slot {
    let mut slot = slot();
    slot.run("XGROUP CREATE s g 0 MKSTREAM");
    for id in 1..=entries {
        slot.run(&format!("XADD s {id} a 1"));
    }
    slot
}

#[test]
fn the_summary_of_xpending_skips_consumers_without_pending_entries() {
    let mut slot = stream(3);
    for number in 0..500 {
        slot.run(&format!("XGROUP CREATECONSUMER s g gone{number}"));
    }
    slot.run("XREADGROUP GROUP g z COUNT 1 STREAMS s >");
    slot.run("XREADGROUP GROUP g busy STREAMS s >");
    let (reply, steps) = steps_of(|| slot.run("XPENDING s g"));
    assert_eq!(reply, "*4 :3 $3 1-0 $3 3-0 *2 *2 $4 busy $1 2 *2 $1 z $1 1");
    assert!(steps < 20, "{steps} steps");
}

/// Pages have four elements in these tests. Removing an element by its name takes two steps.
#[test]
fn adjacent_elements_are_removed_page_by_page_on_leader_and_follower() {
    let (mut leader, mut follower) = (stream(1000), Tables::new());
    let hasher = KeyHasher::new(ClusterId(7));
    for (consumer, count) in [("a", 400), ("b", 1), ("a", 1), ("b", 1), ("a", 99), ("c", 498)] {
        leader.run(&format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS s >"));
    }
    for (line, reply, elements) in [
        ("XLEN s", ":1000", None),
        ("XGROUP DELCONSUMER s g a", ":500", Some(1000)),
        ("XPENDING s g", "*4 :500 $5 401-0 $6 1000-0 *2 *2 $1 b $1 2 *2 $1 c $3 498", None),
        ("XTRIM s MAXLEN 10", ":990", Some(990)),
        ("XGROUP DESTROY s g", ":1", Some(1000)),
        ("XRANGE s - + COUNT 1", "*1 *2 $5 991-0 *2 $1 a $1 1", None),
    ] {
        let (actual, leader_steps) = steps_of(|| leader.run(line));
        let records = std::mem::take(&mut leader.changes).records.into();
        let (applied, follower_steps) =
            steps_of(|| apply(&mut follower, hasher, &records, &mut vec![]));
        assert_eq!((&actual[..], applied), (reply, Ok(false)));
        assert_eq!(follower.digest(&hasher), leader.table.digest(&hasher), "{line}");
        let is_cheap =
            elements.is_none_or(|elements| leader_steps.max(follower_steps) < elements / 2);
        assert!(is_cheap, "{line}: {leader_steps} and {follower_steps} steps");
    }
}

#[test]
fn a_removed_range_is_logged_as_such() {
    let hasher = KeyHasher::new(ClusterId(7));
    for line in [
        "XTRIM s MAXLEN 10",
        "XTRIM s MINID ~ 290",
        "XTRIM s MAXLEN 10 DELREF",
        "XTRIM s MAXLEN 0 ACKED",
        "XADD s MAXLEN 1 * a 1",
        "XGROUP DELCONSUMER s g c",
        "XGROUP DESTROY s g",
    ] {
        let (mut leader, mut follower) = (stream(300), Tables::new());
        leader.run("XREADGROUP GROUP g c COUNT 150 STREAMS s >");
        leader.run("XREADGROUP GROUP g c NOACK STREAMS s >");
        let before = leader.changes.records.len();
        leader.run(line);
        let records = leader.changes.records;
        assert!(records.len() - before < 200, "{line}");
        apply(&mut follower, hasher, &records.into(), &mut vec![]).unwrap();
        assert_eq!(follower.digest(&hasher), leader.table.digest(&hasher), "{line}");
    }
}

fn slot_with_real_pages() -> Slot {
    let slot = slot();
    use_real_pages();
    slot
}

/// Runs a command for each number, and returns the memory that one has added.
fn bytes_each(slot: &mut Slot, line: impl Fn(usize) -> String) -> usize {
    let before = slot.table.bytes();
    for number in 1..=ENTRY_COUNT {
        slot.now.0 += number as u64 % 2;
        assert!(!slot.run(&line(number)).starts_with('-'));
    }
    slot.table.bytes().saturating_sub(before) / ENTRY_COUNT
}

fn six_numbers(number: usize) -> String {
    let (percent, time) = (number % 100, 1_800_000_000 + number);
    format!(
        "device_id {number} temperature 21 humidity {percent} pressure 1013 \
         battery_level {percent} timestamp {time}"
    )
}

#[test]
fn entries_share_their_field_names() {
    let check = |fields: fn(usize) -> String, bytes_max| {
        let bytes =
            bytes_each(&mut slot_with_real_pages(), |it| format!("XADD s * {}", fields(it)));
        assert!(bytes <= bytes_max, "{}: {bytes} bytes", fields(1));
    };
    check(six_numbers, 22);
    check(|it| format!("a_long_name_of_the_kind_{} {it}", it % 3), 10);
    check(|it| format!("json {it:0100}"), 114);
    check(|it| format!("{it:020} 1"), 30);
}

#[test]
fn field_names_are_freed_with_their_last_entry() {
    let mut slot = slot_with_real_pages();
    bytes_each(&mut slot, |it| format!("XADD s MAXLEN 100 {it} {it:050} 1"));
    assert!(slot.table.bytes() < 100 * 70, "{}", slot.table.bytes());
    slot.run("XTRIM s MAXLEN 1");
    assert!(slot.table.bytes() < 900, "{}", slot.table.bytes());
}

#[test]
fn pending_entries_share_their_names_even_after_most_are_acknowledged() {
    let mut slot = slot_with_real_pages();
    bytes_each(&mut slot, |it| format!("XADD s {it} a 1"));
    slot.run("XGROUP CREATE s g 0");
    let before = slot.table.bytes();
    let read = |it| format!("XREADGROUP GROUP g {CONSUMER}{} COUNT 1 STREAMS s >", it % 4);
    let bytes = bytes_each(&mut slot, read);
    assert!(bytes <= 24, "{bytes}");
    bytes_each(&mut slot, |it| format!("XACK s g {}", if it % 40 == 0 { 0 } else { it }));
    let bytes = (slot.table.bytes() - before) / (ENTRY_COUNT / 40);
    assert!(bytes <= 60, "{bytes}");
}

#[test]
fn no_command_decompresses_the_whole_stream() {
    let mut slot = stream(1000);
    for line in [
        "XADD s MAXLEN ~ 950 * a 1",
        "XADD s IDMP p 1 * a 1",
        "XREADGROUP GROUP g c COUNT 2 STREAMS s >",
        "XAUTOCLAIM s g d 0 0",
        "XINFO STREAM s FULL",
        "XREVRANGE s + - COUNT 1",
        "OBJECT ENCODING s",
        "MEMORY USAGE s",
        "COPY s {s}2",
        "DUMP s",
    ] {
        let (reply, steps) = steps_of(|| slot.run(line));
        assert!(steps < 200 && !reply.starts_with('-'), "{line}: {steps} steps, {reply}");
    }
}

#[test]
fn the_uncompressed_size_of_a_slot_follows_its_checkpoint() {
    let mut slot = slot_with_real_pages();
    bytes_each(&mut slot, |it| format!("XADD s * {}", six_numbers(it)));
    let lines = ["COPY s {s}2", "EXPIRE s 99", "XTRIM s MAXLEN 500", "RENAME s {s}3", "SET {s}2 1"];
    for line in lines.into_iter().chain(["DEL {s}3"]) {
        assert!(!slot.run(line).starts_with('-'), "{line}");
        let (hasher, mut records) = (KeyHasher::new(ClusterId(7)), Vec::new());
        slot.table.write_chunk(&hasher, piccolo_ring::group::Cursor::START, 1 << 20, &mut records);
        assert!(slot.table.uncompressed_bytes().abs_diff(records.len()) < 1500, "{line}");
    }
    assert_eq!(slot.table.bytes_saved_by_compression(), 0);
}

#[test]
fn a_read_is_charged_its_exact_size_whether_or_not_it_is_measured_first() {
    let mut slot = stream(200);
    slot.run("XADD {s}2 1 a 1");
    let bytes = (112 + "{s}2".len()) + (112 + "s".len()) + 201 * (112 + 14);
    for left in [bytes, bytes - 1] {
        slot.earlier_reply_bytes = piccolo_resp::reply::REPLY_BYTES_MAX - left;
        assert_eq!(slot.run("XREAD STREAMS {s}2 s 0 0").starts_with('*'), left == bytes);
    }
}
