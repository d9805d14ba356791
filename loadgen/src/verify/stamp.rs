//! Self-describing test values: each holds its run, key and write number, and a checksum.

use crate::keys::fnv1a;

/// The start of a test value, which identifies the run, the key and the write that it came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueHeader {
    /// Unique to this run, so that values of another run are never accepted.
    pub(crate) run_id: u64,
    pub(crate) key_number: u64,
    /// Which write to this key it is, counted from 1.
    pub(crate) write_number: u64,
}

/// Minimum length of a value: the header and the checksum.
pub(crate) const VALUE_BYTES_MIN: usize = HEAD_BYTES + CHECKSUM_BYTES;

impl ValueHeader {
    /// The name of key number `key` in the store.
    pub(crate) fn key_text(run_id: u64, key: u64) -> String {
        format!("verify:{run_id:016x}:{key:08}")
    }

    /// Replaces the contents of `out` by a value of `length` bytes, at least [`VALUE_BYTES_MIN`]:
    /// this header, padding, and a checksum.
    pub(crate) fn write_full_value(&self, length: usize, out: &mut Vec<u8>) {
        out.clear();
        let head = format!(
            "{VALUE_PREFIX}{:016x}:{:016x}:{:016x}:",
            self.run_id, self.key_number, self.write_number
        );
        out.extend_from_slice(head.as_bytes());
        // The padding differs from write to write, so that a torn write is detected.
        let letter = b'a' + (self.write_number % 26) as u8;
        out.resize(length.saturating_sub(CHECKSUM_BYTES).max(HEAD_BYTES), letter);
        let sum = fnv1a(out);
        out.extend_from_slice(format!("{sum:016x}").as_bytes());
    }

    /// The write number in `value`, if it is intact and belongs to this run and `key`.
    pub(crate) fn parse_write_number(run_id: u64, key: u64, value: &[u8]) -> Option<u64> {
        let (body, sum) = value.split_at_checked(value.len().checked_sub(CHECKSUM_BYTES)?)?;
        let head = body.get(VALUE_PREFIX.len()..HEAD_BYTES)?;
        let mut parts = head.split(|byte| *byte == b':').map(parse_hex);
        let is_intact = body.starts_with(VALUE_PREFIX.as_bytes()) && parse_hex(sum)? == fnv1a(body);
        let ours = parts.next()?? == run_id && parts.next()?? == key;
        (is_intact && ours).then(|| parts.next())??
    }
}

/// The text with which every test value begins.
const VALUE_PREFIX: &str = "v:";
/// The length of a value's header: the prefix, and three hexadecimal numbers with their colons.
const HEAD_BYTES: usize = VALUE_PREFIX.len() + 3 * 17;
/// The length of the checksum that ends a value, in hexadecimal digits.
const CHECKSUM_BYTES: usize = 16;

fn parse_hex(text: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(text).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn value(write_number: u64, length: usize) -> Vec<u8> {
        let mut out = Vec::new();
        ValueHeader { run_id: 7, key_number: 3, write_number }.write_full_value(length, &mut out);
        out
    }

    #[test]
    fn a_value_of_another_run_or_key_is_not_ours() {
        let value = value(9, 100);
        assert_eq!(ValueHeader::parse_write_number(7, 3, &value), Some(9));
        assert_eq!(ValueHeader::parse_write_number(8, 3, &value), None);
        assert_eq!(ValueHeader::parse_write_number(7, 4, &value), None);
        assert_eq!(ValueHeader::parse_write_number(7, 3, b""), None);
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(number: u64, length in VALUE_BYTES_MIN..500) {
            let value = value(number, length);
            prop_assert_eq!(value.len(), length);
            prop_assert_eq!(ValueHeader::parse_write_number(7, 3, &value), Some(number));
        }

        #[test]
        fn a_changed_byte_is_seen(offset in 0_usize..100, change in 1_u8..) {
            let mut value = value(12, 100);
            value[offset] ^= change;
            // The case of a letter in hexadecimal is no change.
            prop_assume!(!value[offset].is_ascii_uppercase());
            prop_assert_eq!(ValueHeader::parse_write_number(7, 3, &value), None);
        }

        #[test]
        fn a_cut_value_is_seen(length in 0_usize..100) {
            prop_assert_eq!(ValueHeader::parse_write_number(7, 3, &value(12, 100)[..length]), None);
        }
    }
}
