//! The frame with a node's monotonic clock, for which [`Item`](super::Item) has no place.

use capnp::message::{Builder, HeapAllocator};

use crate::framing;
use crate::peer_capnp::frame;
use crate::time::Moment;

/// Shorter than any frame with a batch, so that those are not opened twice.
const FRAME_BYTES_MAX: usize = 64;

/// Appends the frame. Earlier releases ignore it.
pub fn write(now: Moment, buffer: &mut Vec<u8>) {
    let words = (FRAME_BYTES_MAX / size_of::<capnp::Word>()) as u32;
    let mut message = Builder::new(HeapAllocator::new().first_segment_words(words));
    message.init_root::<frame::Builder<'_>>().set_clock(now.0);
    framing::append(&message, buffer);
}

/// The time in a whole frame; `None` for any other frame.
#[inline]
pub fn read(bytes: &[u8]) -> Option<Moment> {
    if bytes.len() > FRAME_BYTES_MAX {
        return None;
    }
    match framing::open(bytes).ok()?.get_root::<frame::Reader<'_>>().ok()?.which() {
        Ok(frame::Clock(micros)) => Some(Moment(micros)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::write_proof;

    #[test]
    fn only_a_frame_with_a_clock_has_a_time() {
        let (mut clock, mut proof) = (Vec::new(), Vec::new());
        write(Moment(7), &mut clock);
        write_proof(7, &mut proof);
        assert_eq!([read(&clock), read(&proof)], [Some(Moment(7)), None]);
    }
}
