//! The SCAN cursor: a scan's position, encoded as a number that clients pass back.
//!
//! Some clients store it as a double, which is exact below 2^53. So a short cursor has 14 bits of
//! slot, 20 bits of hash and a marker. Any other number is read as a long cursor, with 14 bits of
//! slot and 48 bits of hash.

use piccolo_schema::ids::Slot;
use piccolo_store::WALK_BITS;

/// The lowest bits of a short cursor. A long cursor can match them only in the first 32 slots,
/// there once in half a million times, and never at the start of a slot.
const SHORT_CURSOR_TAG: u64 = 0x5_2d96;
const SHORT_CURSOR_TAG_BITS: u32 = 19;

/// Bits of a short cursor: as many as a double holds exactly.
const SHORT_CURSOR_BITS: u32 = 53;

/// Bits of a long cursor for the position within the slot: the top bits of a hash.
const LONG_CURSOR_HASH_BITS: u32 = 48;

const _: () = assert!(
    14 + WALK_BITS + SHORT_CURSOR_TAG_BITS == SHORT_CURSOR_BITS
        && SHORT_CURSOR_TAG >> SHORT_CURSOR_TAG_BITS == 0
);

/// A position in the scan over all slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Cursor {
    /// `Slot::COUNT` or higher means past the last slot.
    pub(super) slot: u16,
    /// Entries with this hash or a higher one are not scanned yet.
    pub(super) next_key_hash: u64,
}

impl Cursor {
    /// Decodes a cursor from a client; zero is the start. Any other long cursor comes from another
    /// node. Only release 0.7.0 sends this.
    pub(crate) fn decode(number: u64) -> Self {
        if number >> SHORT_CURSOR_BITS == 0
            && number & ((1 << SHORT_CURSOR_TAG_BITS) - 1) == SHORT_CURSOR_TAG
        {
            let slot = (number >> (WALK_BITS + SHORT_CURSOR_TAG_BITS)) as u16;
            return Self {
                slot,
                next_key_hash: number >> SHORT_CURSOR_TAG_BITS << (u64::BITS - WALK_BITS),
            };
        }
        let slot = (number >> LONG_CURSOR_HASH_BITS) as u16;
        Self { slot, next_key_hash: number << (u64::BITS - LONG_CURSOR_HASH_BITS) }
    }

    /// Whether the cursor is inside `slot` or at its end.
    pub(crate) fn continues(self, slot: Slot) -> bool {
        self.slot == slot.number() || self == Self { slot: slot.number() + 1, next_key_hash: 0 }
    }

    /// Encodes the cursor for a client.
    pub(super) fn encode(self) -> u64 {
        (u64::from(self.slot) << WALK_BITS | self.next_key_hash >> (u64::BITS - WALK_BITS))
            << SHORT_CURSOR_TAG_BITS
            | SHORT_CURSOR_TAG
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_double_holds_a_short_cursor(slot in 0..1_u16 << 14, next_key_hash: u64) {
            let written = Cursor { slot, next_key_hash }.encode();
            prop_assert_eq!(written as f64 as u64, written);
            prop_assert!(written < 1 << 53);
            let next_key_hash = next_key_hash >> 44 << 44;
            prop_assert_eq!(Cursor::decode(written), Cursor { slot, next_key_hash });
        }

        #[test]
        fn a_long_cursor_keeps_its_encoding(slot in 32..1_u16 << 14, next_key_hash: u64) {
            let written = u64::from(slot) << 48 | next_key_hash >> 16;
            let read = Cursor { slot, next_key_hash: next_key_hash >> 16 << 16 };
            prop_assert_eq!(Cursor::decode(written), read);
        }
    }

    #[test]
    fn a_long_cursor_at_the_start_of_a_slot_is_never_read_as_a_short_one() {
        for slot in 0..1 << 14 {
            assert_eq!(Cursor::decode(u64::from(slot) << 48), Cursor { slot, next_key_hash: 0 });
        }
    }
}
