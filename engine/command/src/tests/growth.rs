//! Tests that growing a string costs only the added bytes, on the leader and on a follower.

use std::collections::BTreeSet;

use piccolo_schema::ids::ClusterId;
use piccolo_store::apply::apply;
use piccolo_store::{KeyHasher, Tables};

use super::fixture::{Slot, slot};

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));

/// The address and the length of the string `k`.
fn address_and_length(tables: &Tables) -> (usize, usize) {
    let value = tables.selected.get(HASHER.hash(b"k"), b"k").unwrap().value;
    (value.as_ptr().addr(), value.len())
}

/// Runs a command on the leader and applies its records on the follower. Returns their size.
fn replicate(leader: &mut Slot, follower: &mut Tables, line: &str) -> usize {
    let reply = leader.run(line);
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    let records = std::mem::take(&mut leader.changes).records;
    apply(follower, HASHER, &records.clone().into(), &mut Vec::new()).unwrap();
    records.len()
}

#[test]
fn a_string_that_grows_is_neither_copied_nor_replicated_whole() {
    for length in [20_000, 2_000_000] {
        let (mut leader, mut follower) = (slot(), Tables::new());
        leader.value_bytes_max = 64 << 20;
        replicate(&mut leader, &mut follower, &format!("SETRANGE k {length} x"));
        replicate(&mut leader, &mut follower, "APPEND k x");
        let mut addresses = BTreeSet::new();
        for step in 0..500 {
            let end = address_and_length(&leader.table).1;
            let line = match step % 7 {
                0 => "APPEND k 0123456789".to_owned(),
                1 => format!("SETRANGE k {} x", end + 3),
                2 => format!("SETBIT k {} 1", 8 * end),
                3 => format!("BITFIELD k INCRBY u16 {} 7", 8 * end),
                4 | 5 => "EXPIRE k 100".to_owned(),
                _ => "PERSIST k".to_owned(),
            };
            assert!(replicate(&mut leader, &mut follower, &line) < 100, "{line}");
            addresses
                .extend([address_and_length(&leader.table).0, address_and_length(&follower).0]);
        }
        assert_eq!(addresses.len(), 2, "one for each replica, at {length} bytes");
        assert_eq!(leader.table.digest(&HASHER), follower.digest(&HASHER));
    }
}

#[test]
fn spare_capacity_is_counted_and_keeps_copying_linear() {
    let (mut slot, line) = (slot(), format!("APPEND k {}", "x".repeat(1000)));
    slot.value_bytes_max = 64 << 20;
    slot.run("SET other 1");
    let (empty, mut copied, mut address) = (slot.table.bytes(), 0, 0);
    for _ in 0..1000 {
        slot.run(&line);
        let (at, length) = address_and_length(&slot.table);
        copied += if std::mem::replace(&mut address, at) == at { 0 } else { length };
        assert!((length..length + length / 8 + 200).contains(&(slot.table.bytes() - empty)));
    }
    assert!(copied < 10 * 1_000_000, "{copied} bytes");
    slot.assert_replies(&[("EXPIRE k 9", ":1"), ("SET k v", "+OK"), ("DEL k", ":1")]);
    assert_eq!(slot.table.bytes(), empty);
}
