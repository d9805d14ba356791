//! Batches in Cap'n Proto's packed encoding, which omits zero bytes.
//!
//! A restart or a failover takes several messages for each of 16384 slots, and more than half of
//! their bytes are zero. Packing costs CPU time, so the messages of reads and writes stay unpacked.

use capnp::message::{Allocator, Builder, Reader};
use capnp::serialize::OwnedSegments;
use capnp::serialize_packed;

use crate::framing::{self, READS_PER_WORD_MAX};
use crate::limits::FRAME_BYTES_TARGET;
use crate::peer_capnp as wire;
use crate::slot_message::{Body, ChangeKind, SlotMessage};

/// Whether a message belongs to an election, a snapshot or a config change.
pub(super) fn is_control_message(message: &SlotMessage) -> bool {
    match &message.body {
        Body::Append { changes, .. } => {
            changes.first().is_some_and(|change| !matches!(change.kind, ChangeKind::Data(_)))
        }
        Body::Ack { .. } => false,
        _ => true,
    }
}

/// Appends a frame that holds `frame` packed, or `frame` itself if the receiver would refuse that.
#[cold]
pub(super) fn append(frame: &Builder<impl Allocator>, buffer: &mut Vec<u8>) {
    let mut packed = Vec::new();
    if serialize_packed::write_message(&mut packed, frame).is_err()
        || frame.size_in_words() > unpacked_words_max(&packed)
    {
        return framing::append(frame, buffer);
    }
    let mut outer = Builder::new_default();
    outer.init_root::<wire::frame::Builder<'_>>().init_batch().set_packed(&packed);
    framing::append(&outer, buffer);
}

/// Unpacks a frame.
pub(super) fn open(packed: &[u8]) -> capnp::Result<Reader<OwnedSegments>> {
    let options = framing::reader_options(READS_PER_WORD_MAX * unpacked_words_max(packed));
    serialize_packed::read_message(packed, options)
}

/// Two packed bytes can stand for 256 words, so a short frame could otherwise cause much work.
fn unpacked_words_max(packed: &[u8]) -> usize {
    packed.len().min(FRAME_BYTES_TARGET)
}

#[cfg(test)]
mod tests {
    use capnp::message::ReaderOptions;

    use super::*;
    use crate::arena::Arena;
    use crate::ids::{Era, NodeId, Slot, Term, Version};
    use crate::link::{Batch, read};
    use crate::slot_message::{Change, Changes, Config};

    const LAST: Version = Version { term: Term(2), seq: 300 };

    /// The bytes of a frame with `body` for 100 slots, before and after packing; `None` if the
    /// frame is not packed.
    fn sizes(body: &Body) -> Option<[usize; 2]> {
        let (mut batch, mut frame, mut item_count) = (Batch::default(), Vec::new(), 0);
        for slot in (0..100).map(Slot::of_hash) {
            let (era, term, body) = (Era::FIRST, LAST.term, body.clone());
            batch.push_slot(SlotMessage { slot, era, term, body });
        }
        batch.write(&mut frame);
        read(&frame, &mut Arena::default(), |item| {
            assert!(format!("{item:?}").contains(&format!("{body:?}")));
            item_count += 1;
        })
        .unwrap();
        assert_eq!(item_count, 100);
        let message = capnp::serialize::read_message(&frame[..], ReaderOptions::new()).unwrap();
        let root = message.get_root::<wire::frame::Reader<'_>>().unwrap();
        let Ok(wire::frame::Batch(Ok(batch))) = root.which() else { panic!("no batch") };
        let packed = batch.has_packed().then(|| batch.get_packed().unwrap())?;
        Some([8 * open(packed).unwrap().size_in_words(), frame.len()])
    }

    fn append_of(kind: ChangeKind) -> Body {
        let changes = Changes::from_buf([Change { version: LAST.next(), kind }]);
        Body::Append { prev: LAST, committed: LAST, changes }
    }

    #[test]
    fn control_messages_shrink_to_less_than_half() {
        let config = Config { version: 3, voters: vec![NodeId(u128::MAX); 3], learners: vec![] };
        for body in [
            Body::Open { snapshot: 1, ring: u64::MAX },
            Body::Vote { pre: true },
            append_of(ChangeKind::Config(config.clone())),
            Body::Close { snapshot: 1, last: LAST, committed: LAST, config },
        ] {
            let [plain, packed] = sizes(&body).expect("the frame is packed");
            assert!(2 * packed < plain, "{packed} of {plain} bytes for {body:?}");
        }
    }

    #[test]
    fn writes_and_entries_and_frames_beyond_the_readers_limit_stay_unpacked() {
        for body in [
            append_of(ChangeKind::Data(vec![1].into())),
            Body::Ack { last: LAST, member: true, epoch: 1, config: 1 },
            Body::Piece { snapshot: 1, records: vec![1; 1000].into() },
            Body::Piece { snapshot: 1, records: vec![0; 190].into() },
        ] {
            assert_eq!(sizes(&body), None, "{body:?}");
        }
    }

    #[test]
    fn a_short_frame_that_unpacks_to_a_long_one_is_refused() {
        let (mut frame, mut packed) = (Builder::new_default(), Vec::new());
        frame.init_root::<wire::frame::Builder<'_>>().init_batch().init_slots(10_000);
        serialize_packed::write_message(&mut packed, &frame).unwrap();
        assert!(open(&packed).is_err());
    }
}
