//! The events that no comparison with Redis 7.0 covers.

use piccolo_resp::Reply;
use piccolo_schema::limits::CHANGE_BYTES_MAX;
use piccolo_store::keyspace::EventClasses;

use crate::tests::fixture::{Slot, slot, with_args};
use crate::{find_internal, in_slot, resolve};

/// Runs each inline command, and checks its events, written as `name:key`.
fn assert_events(slot: &mut Slot, script: &[(&str, &str)]) {
    slot.changes.events.classes = EventClasses::parse(b"EAn");
    for (line, expected) in script {
        with_args(format!("{line}\n").as_bytes(), |args| {
            let command = find_internal(args.get(0)).unwrap_or_else(|| resolve(args).unwrap());
            let mut out = Vec::new();
            let reply = &mut Reply::new(&mut out, false);
            slot.keyspace(|keyspace| in_slot::run(command, args, &mut 0, keyspace, reply));
        });
        let events = slot.changes.events.collected.drain(..);
        let events: Vec<_> =
            events.map(|event| format!("{}:{}", event.name, event.key.escape_ascii())).collect();
        assert_eq!(events.join(" "), *expected, "{line}");
    }
}

#[test]
fn native_operations_have_the_events_of_their_redis_commands() {
    let script = [
        ("N.SET k 1 always +5000 m", "new:k set:k expire:k"),
        ("N.SET k 2 absent never m", ""),
        ("N.SET k 2 present keep m", "set:k"),
        ("N.INCR k 1", "incrby:k"),
        ("N.APPEND k 1", "append:k"),
        ("N.EXPIRE k never always", "persist:k"),
        ("N.EXPIRE k +9 always", "expire:k"),
        ("N.DELETE k always", "del:k"),
        ("N.DELETE k always", ""),
    ];
    assert_events(&mut slot(), &script);
}

#[test]
fn a_key_expires_before_the_command_that_overwrites_it() {
    let mut slot = slot();
    let script = [
        ("PSETEX a 5 v", "new:a set:a expire:a"),
        ("SET b v PX 5", "new:b set:b expire:b"),
        ("SET c v PXAT 1", "new:c set:c expire:c expired:c"),
        ("PICCOLO.SETWITHMETA d v a/b PXAT 2000000", "new:d set:d expire:d"),
    ];
    assert_events(&mut slot, &script);
    slot.now.0 += 5;
    assert_events(&mut slot, &[("SET a v", "expired:a new:a set:a"), ("DEL b", "expired:b")]);
}

#[test]
fn conditional_deletions_report_only_what_they_delete() {
    let script = [
        ("MSET a 1 b 1", "new:a set:a new:b set:b"),
        ("DELEX a IFEQ 2", ""),
        ("DELEX a IFEQ 1", "del:a"),
        ("SET b 2 IFEQ 2", ""),
        ("DELIFEQ b 1", "del:b"),
    ];
    assert_events(&mut slot(), &script);
}

#[test]
fn a_consumer_is_reported_by_the_command_that_creates_it() {
    let script = [
        ("XGROUP CREATE s g 0 MKSTREAM", "new:s xgroup-create:s"),
        ("XREADGROUP GROUP g a STREAMS s >", "xgroup-createconsumer:s"),
        ("XADD s 1 f v", "xadd:s"),
        ("XREADGROUP GROUP g b STREAMS s >", "xgroup-createconsumer:s"),
        ("XCLAIM s g a 0 1", ""),
        ("XCLAIM s g c 0 1", "xgroup-createconsumer:s"),
        ("XAUTOCLAIM s g d 0 0", "xgroup-createconsumer:s"),
    ];
    assert_events(&mut slot(), &script);
}

#[test]
fn returned_elements_are_reported_as_pushed() {
    let script = [
        (
            r#"BLOCKED.RETURN r head 2000000 "*2\r\n$1\r\nl\r\n$1\r\nv\r\n""#,
            "new:l lpush:l expire:l",
        ),
        (r#"BLOCKED.RETURN s tail 0 "*2\r\n$1\r\nl\r\n$1\r\nv\r\n""#, "rpush:l"),
        (r#"BLOCKED.RETURN t sorted 0 "*3\r\n$1\r\nz\r\n$1\r\nv\r\n,1\r\n""#, "new:z zadd:z"),
    ];
    assert_events(&mut slot(), &script);
}

#[test]
fn a_rename_record_and_a_change_too_long_to_record_lose_no_event() {
    let mut slot = Slot { value_bytes_max: CHANGE_BYTES_MAX, ..slot() };
    let script = [
        ("SETRANGE a 1000000 v", "new:a setrange:a"),
        ("RENAME a b", "new:b rename_from:a rename_to:b"),
    ];
    assert_events(&mut slot, &script);
    assert!(slot.changes.has_rename);
    slot.changes.records.resize(CHANGE_BYTES_MAX, 0);
    assert_events(&mut slot, &[("LPUSH l v", "new:l lpush:l"), ("LPOP l", "lpop:l del:l")]);
    assert!(slot.changes.too_long);
}
