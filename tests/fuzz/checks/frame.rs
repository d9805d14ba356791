//! Fuzzes the frame decoders of peer links and of the native protocol.

use piccolo_schema::arena::Arena;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::{kv, link};

/// A frame may have one item per byte, plus this many for zero-size elements in a tiny frame. Any
/// more would let a short frame cause a lot of work.
const ITEMS_EXTRA: usize = 64;
/// A frame of a peer link may be packed, and so have more.
const LINK_ITEMS_PER_BYTE: usize = 4;

pub(crate) fn check(bytes: &[u8]) {
    let mut rest = bytes;
    while let Ok(Some(length)) = frame_bytes(rest) {
        let Some(frame) = rest.get(..length).filter(|frame| !frame.is_empty()) else { break };
        // An error is the sender's fault. The items before it have already been delivered.
        // Each request is delivered twice: as a prefetch hint, and then as itself.
        let (mut hints, mut others) = (0_usize, 0_usize);
        drop(link::read(frame, &mut Arena::default(), |item| match item {
            link::Item::Coming(..) => hints += 1,
            _ => others += 1,
        }));
        let items = hints.max(others);
        assert!(
            items <= LINK_ITEMS_PER_BYTE * length + ITEMS_EXTRA,
            "{items} items in {length} bytes"
        );
        let mut items = 0_usize;
        drop(kv::read(frame, |_| items += 1));
        assert!(items <= length + ITEMS_EXTRA, "{items} items in {length} bytes");
        rest = &rest[length..];
    }
}
