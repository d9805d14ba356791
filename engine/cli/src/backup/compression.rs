//! Frames: an LZ4 block after its checksum and lengths.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_seeded};

pub(super) const FRAME_HEADER_BYTES: usize = 24;
/// One byte of LZ4 stands for at most this many.
const RATIO_MAX: u64 = 255;

pub(super) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut frame = lz4_flex::block::compress(bytes);
    let header = header(&frame, bytes.len() as u64);
    frame.reserve_exact(FRAME_HEADER_BYTES);
    frame.splice(..0, header.into_iter().flatten());
    frame
}

/// The LZ4 block; `None` unless `frame` is exactly one intact frame of `length` uncompressed bytes.
pub(super) fn checked_block(frame: &[u8], length: u64) -> Option<&[u8]> {
    let (stored, block) = frame.split_at_checked(FRAME_HEADER_BYTES)?;
    (length <= RATIO_MAX * block.len() as u64 && stored == header(block, length).as_flattened())
        .then_some(block)
}

/// Returns whether the block is valid, and fills `output` exactly.
pub(super) fn decompress(block: &[u8], output: &mut [u8]) -> bool {
    lz4_flex::block::decompress_into(block, output).is_ok_and(|it| it == output.len())
}

/// The length of the frame that starts with `header`.
pub(super) fn frame_bytes(header: &[u8]) -> Option<u64> {
    u64::from_le_bytes(*header.first_chunk()?).checked_add(FRAME_HEADER_BYTES as u64)
}

fn header(block: &[u8], uncompressed_bytes: u64) -> [[u8; 8]; 3] {
    let checksum = rapidhash_v3_seeded(block, &RapidSecrets::seed_cpp(uncompressed_bytes));
    [block.len() as u64, checksum, uncompressed_bytes].map(u64::to_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_short_and_uniform_inputs_are_decompressed() {
        for length in [0, 1, 1 << 20] {
            let frame = compress(&vec![7; length]);
            assert!(frame.len() < 100 + length / 200);
            assert_eq!(frame_bytes(&frame), Some(frame.len() as u64));
            let mut output = vec![0; length];
            assert!(decompress(checked_block(&frame, length as u64).unwrap(), &mut output));
            assert_eq!(output, vec![7; length]);
        }
    }
}
