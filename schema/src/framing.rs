//! Framing: splitting a byte stream into whole Cap'n Proto messages.
//!
//! A frame is one message in Cap'n Proto's standard stream encoding: a header with the segment
//! count and the segment lengths in words, then the segments. So any Cap'n Proto tool can read a
//! capture.

use capnp::message::{Allocator, Builder, ReaderOptions};
use capnp::serialize::{BufferSegments, write_message};

use crate::limits::{FRAME_BYTES_MAX, FRAME_SEGMENTS_MAX};

/// Bytes of a Cap'n Proto word.
const WORD_BYTES: usize = 8;

/// How often a word may be read: lists are traversed more than once.
pub(crate) const READS_PER_WORD_MAX: usize = 4;

/// An invalid frame header. It is always the sender's fault, and the link is closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FramingError {
    /// The header announces more segments than [`FRAME_SEGMENTS_MAX`].
    #[error("a frame of {segments} segments exceeds the limit of {FRAME_SEGMENTS_MAX}")]
    TooManySegments {
        /// The announced number of segments.
        segments: u64,
    },
    /// The header announces more bytes than [`FRAME_BYTES_MAX`].
    #[error("a frame of {bytes} bytes exceeds the limit of {FRAME_BYTES_MAX}")]
    TooLong {
        /// The announced length.
        bytes: u64,
    },
}

/// The length in bytes of the frame at the start of `buffer`, or `None` while its header is
/// incomplete. The frame itself may still be incomplete.
///
/// # Errors
///
/// The header announces more than the limits allow.
pub fn frame_bytes(buffer: &[u8]) -> Result<Option<usize>, FramingError> {
    let Some(count) = read_u32(buffer, 0) else { return Ok(None) };
    let segments = u64::from(count) + 1;
    if segments > FRAME_SEGMENTS_MAX as u64 {
        return Err(FramingError::TooManySegments { segments });
    }
    let segments = segments as usize;
    // The count and the lengths, padded to a word.
    let header = (4 + 4 * segments).next_multiple_of(WORD_BYTES);
    if buffer.len() < header {
        return Ok(None);
    }
    let words: u64 =
        (0..segments).filter_map(|i| read_u32(buffer, 4 + 4 * i)).map(u64::from).sum::<u64>();
    let bytes = header as u64 + words * WORD_BYTES as u64;
    if bytes > FRAME_BYTES_MAX as u64 {
        return Err(FramingError::TooLong { bytes });
    }
    Ok(Some(bytes as usize))
}

fn read_u32(buffer: &[u8], at: usize) -> Option<u32> {
    let bytes = buffer.get(at..at + 4)?;
    bytes.try_into().ok().map(u32::from_le_bytes)
}

/// Opens one whole frame for reading, with a traversal limit against hostile senders.
///
/// # Errors
///
/// The bytes are not one message.
pub fn open(frame: &[u8]) -> capnp::Result<capnp::message::Reader<BufferSegments<&[u8]>>> {
    // Zero-sized elements count as one word, so a short frame cannot announce millions of them.
    open_with_traversal_limit(frame, READS_PER_WORD_MAX * frame.len() / WORD_BYTES + 64)
}

/// Opens one whole frame with a traversal limit of `words`. A word that is read twice counts twice.
pub(crate) fn open_with_traversal_limit(
    frame: &[u8],
    words: usize,
) -> capnp::Result<capnp::message::Reader<BufferSegments<&[u8]>>> {
    let options = reader_options(words);
    let segments = BufferSegments::new(frame, options)?;
    Ok(capnp::message::Reader::new(segments, options))
}

pub(crate) fn reader_options(traversal_limit_words: usize) -> ReaderOptions {
    *ReaderOptions::new().traversal_limit_in_words(Some(traversal_limit_words)).nesting_limit(16)
}

/// Appends `message` to `buffer` as a frame.
pub fn append(message: &Builder<impl Allocator>, buffer: &mut Vec<u8>) {
    if let Err(error) = write_message(&mut *buffer, message) {
        unreachable!("writing into memory failed: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_capnp::frame;
    use proptest::prelude::*;

    fn refusal(text: &str) -> Vec<u8> {
        let mut message = Builder::new_default();
        message.init_root::<frame::Builder<'_>>().set_refuse(text);
        let mut buffer = Vec::new();
        append(&message, &mut buffer);
        buffer
    }

    #[test]
    fn a_frame_is_found_however_the_stream_is_cut() {
        let first = refusal("no");
        let mut buffer = first.clone();
        buffer.extend(refusal("never"));
        for cut in 0..first.len() {
            assert!(frame_bytes(&buffer[..cut]).unwrap().is_none_or(|bytes| bytes == first.len()));
        }
        assert_eq!(frame_bytes(&buffer), Ok(Some(first.len())));
        open(&buffer[..first.len()]).unwrap().get_root::<frame::Reader<'_>>().unwrap();
    }

    #[test]
    fn an_oversized_header_is_refused_before_anything_is_allocated() {
        let huge = [0, 0, 0, 0, 0xff, 0xff, 0xff, 0x7f];
        assert!(matches!(frame_bytes(&huge), Err(FramingError::TooLong { .. })));
        assert!(matches!(
            frame_bytes(&[0xff; 8]),
            Err(FramingError::TooManySegments { segments }) if segments == 1 << 32
        ));
    }

    #[test]
    fn a_short_frame_yields_no_more_items_than_it_has_bytes() {
        let mut message = Builder::new_default();
        message.init_root::<frame::Builder<'_>>().init_batch().init_routes(0);
        let mut buffer = Vec::new();
        append(&message, &mut buffer);
        // The last word is the list's tag: the number of elements, and their size.
        let header = buffer.len() - WORD_BYTES;
        buffer[header..].copy_from_slice(&(1_u64 << 22).to_le_bytes());
        let mut items = 0;
        assert!(
            crate::link::read(&buffer, &mut crate::arena::Arena::default(), |_| items += 1)
                .is_err()
        );
        assert!(items <= buffer.len(), "{items} items in {} bytes", buffer.len());
    }

    proptest! {
        #[test]
        fn any_bytes_are_either_refused_or_read_within_bounds(bytes: Vec<u8>) {
            if let Ok(Some(length)) = frame_bytes(&bytes)
                && length <= bytes.len()
                && let Ok(reader) = open(&bytes[..length])
                && let Ok(frame) = reader.get_root::<frame::Reader<'_>>()
            {
                drop(frame.which());
            }
        }
    }
}
