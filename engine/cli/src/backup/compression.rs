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

/// `None` unless `frame` is exactly one intact frame.
pub(super) fn decompress(frame: &[u8]) -> Option<Vec<u8>> {
    let (stored, block) = frame.split_at_checked(FRAME_HEADER_BYTES)?;
    let length = u64::from_le_bytes(*stored.last_chunk()?);
    if stored != header(block, length).as_flattened() || length > RATIO_MAX * block.len() as u64 {
        return None;
    }
    lz4_flex::block::decompress(block, length as usize).ok().filter(|it| it.len() as u64 == length)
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
            assert_eq!(decompress(&frame), Some(vec![7; length]));
        }
    }
}
