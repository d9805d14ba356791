//! Byte counts as cerializer takes them: a suffix is one letter.

use piccolo_program::byte_count::{BadByteCount, ByteCount};

/// Reads a number of bytes, written plainly or with `k`, `m` or `g`. The `b` that a node takes
/// behind these, as Redis does, is refused.
pub(super) fn byte_count(text: &str) -> Result<ByteCount, String> {
    let count =
        if text.ends_with(['b', 'B']) { Err(BadByteCount::Malformed) } else { text.parse() };
    count.map_err(|bad| match bad {
        BadByteCount::Malformed => bad.to_string(),
        BadByteCount::TooMany => "that many bytes do not fit 64 bits".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_take_suffixes_and_come_back_as_written() {
        for (text, bytes) in
            [("0", 0), ("1023", 1023), ("1k", 1024), ("512M", 512 << 20), ("4g", 4 << 30)]
        {
            let count = byte_count(text).unwrap();
            assert_eq!(count.0, bytes);
            assert_eq!(count.to_string(), text.to_lowercase());
        }
    }

    #[test]
    fn what_is_no_byte_count_is_refused() {
        for text in ["", "k", "-1", "+1", "1.5g", "10mb", "99999999999999999999", "17179869184g"] {
            assert!(byte_count(text).is_err(), "{text}");
        }
    }
}
