//! LZF decompression. Redis compresses strings of more than 20 bytes with LZF.

/// The maximum expansion ratio: a back-reference of three bytes yields up to 264.
const EXPANSION_RATIO_MAX: usize = 88;

/// Decompresses the input; `None` if it is corrupt or the result is not exactly `bytes` long.
pub(super) fn decompress(mut compressed: &[u8], bytes: usize) -> Option<Vec<u8>> {
    let mut output =
        Vec::with_capacity(bytes.min(compressed.len().saturating_mul(EXPANSION_RATIO_MAX)));
    while output.len() < bytes {
        let mut next = || compressed.split_off_first().map(|byte| usize::from(*byte));
        let control = next()?;
        let length = match control >> 5 {
            0 => {
                output.extend_from_slice(compressed.split_off(..=control)?);
                continue;
            }
            7 => 9 + next()?,
            short => 2 + short,
        };
        let distance = ((control & 0x1f) << 8 | next()?) + 1;
        let (from, end) = (output.len().checked_sub(distance)?, output.len() + length);
        // A back-reference may overlap its own output.
        while output.len() < end {
            output.extend_from_within(from..output.len().min(from + end - output.len()));
        }
    }
    (output.len() == bytes && compressed.is_empty()).then_some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_back_reference_may_overlap_its_output() {
        assert_eq!(decompress(b"\x02abc\x20\x02", 6).unwrap(), b"abcabc");
        assert_eq!(decompress(b"\x01ab\xe0\x02\x01\x00!", 14).unwrap(), b"ababababababa!");
    }

    #[test]
    fn corrupt_input_is_refused() {
        for compressed in
            [&b"\x03abc"[..], b"\x02abc", b"\x04abcde", b"\x00a\x20\x01", b"\x03abcd\0"]
        {
            assert_eq!(decompress(compressed, 4), None, "{compressed:?}");
        }
    }
}
