//! What the comparison with Valkey cannot show: records, limits, and rare or corrupt values.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::tests::fixture::{Slot, slot};

fn slot_with(value: &[u8]) -> Slot {
    let mut slot = Slot { value_bytes_max: 1 << 20, ..slot() };
    slot.keyspace(|keyspace| keyspace.put(keyspace.key(b"k"), value, None));
    slot.changes.clear();
    slot
}

fn stale_value(encoding: u8, registers: &[u8]) -> Vec<u8> {
    [&b"HYLL"[..], &[encoding], &[0; 10], &[STALE_FLAG], registers].concat()
}

#[test]
fn a_dense_value_replicates_only_its_changed_bytes() {
    let mut slot = slot_with(&stale_value(0, &[0; dense::BYTES]));
    for (line, reply, bytes) in [
        ("PFCOUNT k", ":0", 1..50),
        ("PFADD k a b", ":1", 1..120),
        ("PFCOUNT k", ":2", 1..50),
        ("PFADD k a", ":0", 0..1),
        ("PFCOUNT k", ":2", 0..1),
    ] {
        assert_eq!(slot.run(line), reply);
        assert!(bytes.contains(&slot.changes.records.len()), "{line}");
        slot.changes.clear();
    }
}

#[test]
fn a_register_above_32_makes_the_value_dense() {
    let mut sketch = Sketch::new();
    sketch.raise_all([Register { index: 1, value: 32 }]).unwrap();
    assert_eq!(sketch.dense_registers(), None);
    sketch.raise_all([Register { index: 2, value: 33 }]).unwrap();
    assert_eq!(dense::values(sketch.dense_registers().unwrap()).next(), Some([0, 32, 33, 0]));
}

#[test]
fn a_value_cannot_grow_beyond_the_size_limit() {
    let mut slot = Slot { value_bytes_max: 22, ..slot() };
    assert_eq!(slot.run("PFADD k a"), ":1");
    assert!(slot.run("PFADD k b c").starts_with("-ERR string exceeds"));
    assert_eq!(slot.run("PFCOUNT k"), ":1");
}

#[test]
fn saturated_registers_give_the_greatest_count() {
    for value in [51, 63] {
        let mut registers = Vec::new();
        dense::encode(&[value; register::REGISTER_COUNT], &mut registers);
        let count = slot_with(&stale_value(0, &registers)).run("PFCOUNT k");
        assert_eq!(count, format!(":{}", i64::MAX));
    }
}

proptest! {
    #[test]
    fn runs_for_too_few_or_too_many_registers_are_refused(
        mut runs in vec(any::<u8>(), 0..40),
        has_too_many: bool,
    ) {
        if has_too_many {
            runs.extend(b"\0\x7f\xff");
        } else {
            runs.retain(|byte| !(0x41..0x80).contains(byte));
        }
        let mut slot = slot_with(&stale_value(1, &runs));
        // PFADD reads only up to its register, so it may succeed.
        let is_refused = slot.run("PFADD k a b c").starts_with("-INVALIDOBJ");
        for line in ["PFCOUNT k", "PFCOUNT other k", "PFMERGE k", "PFMERGE other k"] {
            prop_assert!(slot.run(line).starts_with("-INVALIDOBJ"), "{line}");
        }
        prop_assert!(!is_refused || slot.changes.records.is_empty());
    }
}
