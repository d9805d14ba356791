//! Flat frames carry the same items as ordinary frames.

use super::*;
use crate::database::Database;
use crate::kv::flat::READS_BEFORE_FLAT_ENCODING;
use crate::{framing, kv_capnp as wire};

/// Runs of reads, with anything between them.
fn runs() -> impl Strategy<Value = (Vec<Sample>, bool)> {
    let one = (sample(), prop::bool::weighted(0.97));
    (prop::collection::vec(one, 1..4 * READS_BEFORE_FLAT_ENCODING), any::<bool>()).prop_map(
        |(all, are_replies)| {
            let reads = if are_replies { [0, 8, 8] } else { [0, 1, 2] };
            let mostly_read = |(sample, is_read): (Sample, bool)| Sample {
                op: if is_read { reads[usize::from(sample.op % 3)] } else { sample.op },
                ..sample
            };
            (all.into_iter().map(mostly_read).collect(), are_replies)
        },
    )
}

fn frames(all: &[Sample], are_replies: bool, is_flat: bool) -> Vec<Vec<u8>> {
    let (mut requests, mut replies) = (RequestBatch::default(), ReplyBatch::default());
    if is_flat {
        requests.allow_flat();
        replies.allow_flat();
    }
    let (mut buffer, mut frames) = (Vec::new(), Vec::new());
    for sample in all {
        if are_replies {
            replies.push(&sample.reply(), &mut buffer);
        } else {
            requests.select(Database::new(sample.id % 32).unwrap());
            requests.push(&sample.request(), &mut buffer);
        }
    }
    requests.write(&mut buffer);
    replies.write(&mut buffer);
    while let Some(Extent { frame, behind }) = extent(&buffer, FRAME_BYTES_MAX).unwrap() {
        frames.push(buffer.drain(..frame + behind).take(frame).collect());
    }
    frames
}

/// The items, decoded by a reader that pauses after every `step` items.
fn decoded_items(frames: &[Vec<u8>], step: usize) -> Vec<String> {
    let mut decoded_items = Vec::new();
    for frame in frames {
        let mut next = Some(0);
        while let Some(first) = next {
            let end = decoded_items.len() + step;
            let take = |database: Database, item: Item<'_>| {
                (decoded_items.len() < end)
                    .then(|| decoded_items.push(format!("{database} {item:?}")))
                    .is_some()
            };
            next = read_in(frame, first, take).unwrap();
        }
    }
    decoded_items
}

fn is_flat(frame: &[u8]) -> bool {
    let message = framing::open(frame).unwrap();
    let kind = message.get_root::<wire::frame::Reader<'_>>().unwrap().which();
    matches!(kind, Ok(wire::frame::Gets(_) | wire::frame::Entries(_)))
}

proptest! {
    #[test]
    fn flat_frames_carry_the_same_items_in_the_same_order(
        (all, are_replies) in runs(), step in 1..20_usize,
    ) {
        let decode = |is_flat| decoded_items(&frames(&all, are_replies, is_flat), step);
        prop_assert_eq!(decode(true), decode(false));
    }

    #[test]
    fn a_run_is_flat_only_if_the_reader_supports_it(
        sample in sample(), are_replies: bool, reads_flat: bool,
    ) {
        let all = vec![Sample { op: 0, ..sample }; READS_BEFORE_FLAT_ENCODING + 1];
        let frames = frames(&all, are_replies, reads_flat);
        prop_assert_eq!(frames.iter().any(|frame| is_flat(frame)), reads_flat);
    }

    #[test]
    fn flipped_frames_are_read_or_refused(
        (all, are_replies) in runs(), at: prop::sample::Index, flip: u8, first in 0..9_u32,
    ) {
        for mut frame in frames(&all, are_replies, true) {
            *at.get_mut(&mut frame) ^= flip;
            decode_without_panic(&frame);
            read_keys(&frame, first, |_| true);
        }
    }
}

#[test]
fn rows_neither_share_bytes_nor_reach_beyond_them() {
    for (ends, is_sound) in [([2, 2, 4], true), ([4, 0, 4], false), ([1, 2, 5], false)] {
        let (mut message, mut frame) = (capnp::message::Builder::new_default(), Vec::new());
        let mut gets = message.init_root::<wire::frame::Builder<'_>>().init_gets();
        gets.set_keys(b"abcd");
        let mut rows = gets.init_rows(3);
        for (at, end) in (0..).zip(ends) {
            rows.reborrow().get(at).set_key_end(end);
        }
        framing::append(&message, &mut frame);
        assert_eq!(read(&frame, |_| ()).is_ok(), is_sound, "{ends:?}");
    }
}
