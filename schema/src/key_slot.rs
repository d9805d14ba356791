//! The hash slot of a key, computed exactly as in Redis Cluster so that its clients agree.

use crate::ids::Slot;

/// The slot of `key`: CRC16 of its hashtag if it has one, else of the whole key.
#[inline]
pub fn slot_of(key: &[u8]) -> Slot {
    Slot::of_hash(crc16(hashtag(key)))
}

/// The part of `key` that is hashed: the bytes between the first `{` and the first `}` after it, if
/// there are any, and otherwise the whole key (source: Redis Cluster specification, "Hash tags").
#[inline]
pub fn hashtag(key: &[u8]) -> &[u8] {
    if !has_open_brace(key) {
        return key;
    }
    let tag = key
        .iter()
        .position(|&byte| byte == b'{')
        .and_then(|open| key.get(open + 1..))
        .and_then(|rest| rest.get(..rest.iter().position(|&byte| byte == b'}')?));
    match tag {
        Some(tag) if !tag.is_empty() => tag,
        _ => key,
    }
}

/// Whether `key` contains `{`. Most keys are short and have no brace. A branch-free test of eight
/// bytes at a time (SWAR) finds that out in a tenth of the instructions that `contains` takes.
#[inline]
fn has_open_brace(key: &[u8]) -> bool {
    const ONE_IN_EACH_BYTE: u64 = u64::from_ne_bytes([1; 8]);
    const BRACE_IN_EACH_BYTE: u64 = u64::from_ne_bytes([b'{'; 8]);
    let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) else {
        return key.contains(&b'{');
    };
    // Sets the top bit of the lowest zero byte of `word`. Other bits are set only if there is one.
    let zeros = |word: u64| word.wrapping_sub(ONE_IN_EACH_BYTE) & !word & (ONE_IN_EACH_BYTE << 7);
    let braces = |word: &[u8; 8]| zeros(u64::from_ne_bytes(*word) ^ BRACE_IN_EACH_BYTE);
    braces(first) | braces(last) != 0
        || key.len() > 16 && key[8..].as_chunks().0.iter().any(|word| braces(word) != 0)
}

/// CRC16-XMODEM: polynomial 0x1021, initial value 0, no reflection, no final inversion.
#[inline(never)]
pub fn crc16(bytes: &[u8]) -> u16 {
    let (chunks, tail) = bytes.as_chunks::<CRC_BYTES_PER_STEP>();
    let mut crc = 0_u16;
    for chunk in chunks {
        let [high, low] = crc.to_be_bytes();
        // Slicing-by-8: eight independent lookups instead of eight dependent ones.
        crc = crc_with_zeros(7, chunk[0] ^ high)
            ^ crc_with_zeros(6, chunk[1] ^ low)
            ^ crc_with_zeros(5, chunk[2])
            ^ crc_with_zeros(4, chunk[3])
            ^ crc_with_zeros(3, chunk[4])
            ^ crc_with_zeros(2, chunk[5])
            ^ crc_with_zeros(1, chunk[6])
            ^ crc_with_zeros(0, chunk[7]);
    }
    tail.iter().fold(crc, |crc, &byte| (crc << 8) ^ crc_with_zeros(0, byte ^ (crc >> 8) as u8))
}

/// The CRC of `byte` followed by `zeros` zero bytes.
#[inline]
fn crc_with_zeros(zeros: usize, byte: u8) -> u16 {
    CRC_TABLES[zeros][usize::from(byte)]
}

/// Bytes processed per step. Each needs a table of 512 bytes.
const CRC_BYTES_PER_STEP: usize = 8;

/// The results of [`crc_with_zeros`], computed at compile time.
static CRC_TABLES: [[u16; 256]; CRC_BYTES_PER_STEP] = tables();

/// Computes the CRC16 lookup tables for slicing-by-8.
const fn tables() -> [[u16; 256]; CRC_BYTES_PER_STEP] {
    let mut tables = [[0; 256]; CRC_BYTES_PER_STEP];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut zeros = 0;
        while zeros < CRC_BYTES_PER_STEP {
            crc = advance_crc_by_zero_byte(crc);
            tables[zeros][byte] = crc;
            zeros += 1;
        }
        byte += 1;
    }
    tables
}

/// Eight steps of the division by the polynomial, bit by bit.
const fn advance_crc_by_zero_byte(mut crc: u16) -> u16 {
    let mut bit = 0;
    while bit < 8 {
        crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        bit += 1;
    }
    crc
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The definition, with no table.
    fn bitwise(bytes: &[u8]) -> u16 {
        bytes.iter().fold(0, |mut crc: u16, &byte| {
            crc ^= u16::from(byte) << 8;
            for _ in 0..8 {
                crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
            }
            crc
        })
    }

    #[test]
    fn vectors_of_the_specification_hold() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
        assert_eq!(crc16(b""), 0);
        assert_eq!(slot_of(b"").number(), 0);
        // From CLUSTER KEYSLOT of a Redis Cluster.
        assert_eq!(slot_of(b"foo").number(), 12182);
        assert_eq!(slot_of(b"bar").number(), 5061);
        assert_eq!(slot_of(b"somekey").number(), 11058);
        assert_eq!(slot_of(b"foo{hash_tag}").number(), 2515);
        assert_eq!(slot_of(b"hash_tag").number(), 2515);
    }

    /// The examples of the specification, then edge cases.
    #[test]
    fn hashtag_is_between_the_first_brace_and_the_first_that_closes_it() {
        let cases: [(&[u8], &[u8]); 13] = [
            (b"{user1000}.following", b"user1000"),
            (b"foo{}{bar}", b"foo{}{bar}"),
            (b"foo{{bar}}zap", b"{bar"),
            (b"foo{bar}{zap}", b"bar"),
            (b"{}", b"{}"),
            (b"{", b"{"),
            (b"}", b"}"),
            (b"}{", b"}{"),
            (b"}a{b}", b"b"),
            (b"a{b", b"a{b"),
            (b"{a}", b"a"),
            (b"a{b}", b"b"),
            (b"", b""),
        ];
        for (key, tag) in cases {
            assert_eq!(hashtag(key), tag, "key {:?}", key.escape_ascii().to_string());
        }
    }

    proptest! {
        #[test]
        fn tables_agree_with_the_division(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(crc16(&bytes), bitwise(&bytes));
        }

        #[test]
        fn keys_with_one_tag_share_a_slot(
            before in "[a-z}]{0,40}", tag in "[^{}]{1,20}", suffix in "[a-z{}]{0,9}",
        ) {
            let key = format!("{before}{{{tag}}}{suffix}");
            prop_assert_eq!(slot_of(key.as_bytes()), slot_of(tag.as_bytes()));
        }
    }
}
