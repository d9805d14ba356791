//! Frames with one long payload, which the sender shares instead of copying it for each link.
//!
//! Such a frame is written without the payload. The caller sends that at the offset where it is
//! missing, so the receiver gets an ordinary frame.

use std::ops::Range;

use bytes::Bytes;
use capnp::message::{Builder, HeapAllocator};

use super::{Batch, write_slot_message};
use crate::limits::LONG_VALUE_BYTES_MIN;
use crate::link::{Request, Validity};
use crate::peer_capnp as wire;
use crate::slot_message::{Body, Change, ChangeKind, DiskInfo, SlotMessage};

impl Batch {
    /// Whether [`Self::write_sharing_records`] may save a copy.
    #[inline]
    pub fn may_have_long_records(&self) -> bool {
        self.slot_message_bytes >= LONG_VALUE_BYTES_MIN
    }

    /// As [`Self::write`], but leaves long records out. `share` gets each with the offset in
    /// `buffer` at which it must be sent.
    #[cold]
    pub fn write_sharing_records(
        &mut self,
        buffer: &mut Vec<u8>,
        mut share: impl FnMut(usize, Bytes),
    ) {
        let last = self.slot_messages.iter_mut().rposition(|(it, _)| long_records(it).is_some());
        if let Some(last) = last {
            let routes = std::mem::take(&mut self.routes);
            let mut earlier = Self { routes, ..Self::default() };
            for (mut message, info) in self.slot_messages.drain(..=last) {
                self.slot_message_bytes -= super::slot_message_bytes(&message);
                if let Some(records) = long_records(&mut message).map(std::mem::take) {
                    earlier.write(buffer);
                    share(write_without_records(&message, info, records.len(), buffer), records);
                } else {
                    earlier.push_slot_with_disk_info(message, info);
                }
            }
        }
        self.write(buffer);
        self.clear();
    }

    /// Appends a frame with only this request, but leaves its body out. Returns the offset in
    /// `buffer` at which the body must be sent.
    pub fn write_request_without_body(request: &Request<'_>, buffer: &mut Vec<u8>) -> usize {
        Self::write_limited_request_without_body(request, Validity::default(), buffer)
    }

    /// As [`Self::write_request_without_body`], for a request with a [`Validity`].
    pub fn write_limited_request_without_body(
        request: &Request<'_>,
        validity: Validity,
        buffer: &mut Vec<u8>,
    ) -> usize {
        let (mut alone, mut frame) = (Self::default(), Builder::new_default());
        alone.push_limited_request(&Request { body: b"", ..*request }, validity);
        let mut batch = frame.init_root::<wire::frame::Builder<'_>>().init_batch();
        alone.write_requests(&alone.requests, &mut batch);
        let written = batch.get_requests().expect("the list was just written").get(0);
        let body = addresses(written.init_body(request.body.len() as u32));
        append_without(&frame, body, buffer)
    }
}

/// The records of a message whose encoding has one field of records, if they are long.
fn long_records(message: &mut SlotMessage) -> Option<&mut Bytes> {
    let records = match &mut message.body {
        Body::Append { changes, .. } => match &mut changes[..] {
            [Change { version, kind: ChangeKind::Data(records) }]
                if version.term == message.term =>
            {
                records
            }
            _ => return None,
        },
        Body::Piece { records, .. } => records,
        _ => return None,
    };
    (records.len() >= LONG_VALUE_BYTES_MIN).then_some(records)
}

/// Appends a frame with a message from which `bytes` of records were taken. Returns their offset.
fn write_without_records(
    message: &SlotMessage,
    info: DiskInfo,
    bytes: usize,
    buffer: &mut Vec<u8>,
) -> usize {
    let mut frame = Builder::new_default();
    let mut written =
        frame.init_root::<wire::frame::Builder<'_>>().init_batch().init_slots(1).get(0);
    write_slot_message(written.reborrow(), message, info);
    let records = addresses(match written.which() {
        Ok(wire::slot_message::Follow(follow)) => follow.init_records(bytes as u32),
        Ok(wire::slot_message::Piece(Ok(piece))) => piece.init_records(bytes as u32),
        _ => unreachable!("only these messages have long records"),
    });
    append_without(&frame, records, buffer)
}

fn addresses(bytes: &[u8]) -> Range<usize> {
    bytes.as_ptr().addr()..bytes.as_ptr().addr() + bytes.len()
}

/// Appends a frame, except for the field at these addresses. Returns the field's offset.
fn append_without(
    frame: &Builder<HeapAllocator>,
    field: Range<usize>,
    buffer: &mut Vec<u8>,
) -> usize {
    let segments = frame.get_segments_for_output();
    let lengths = segments.iter().map(|segment| segment.len() / size_of::<capnp::Word>());
    let padding = segments.len().is_multiple_of(2).then_some(0);
    for number in [segments.len() - 1].into_iter().chain(lengths).chain(padding) {
        buffer.extend((number as u32).to_le_bytes());
    }
    let mut offset = buffer.len();
    for mut segment in segments.iter().copied() {
        let all = addresses(segment);
        if all.contains(&field.start) {
            buffer.extend_from_slice(&segment[..field.start - all.start]);
            (offset, segment) = (buffer.len(), &segment[field.end - all.start..]);
        }
        buffer.extend_from_slice(segment);
    }
    offset
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arena::Arena;
    use crate::database::Database;
    use crate::framing::frame_bytes;
    use crate::ids::{Era, Slot, Term, Version};
    use crate::link::{RequestKind, read};

    fn payload(bytes: usize) -> Bytes {
        (0..bytes).map(|at| b'a' + (at % 23) as u8).collect()
    }

    fn batch() -> Batch {
        let (mut batch, term) = (Batch::default(), Term(1));
        for bytes in [5, LONG_VALUE_BYTES_MIN, 6, LONG_VALUE_BYTES_MIN + 3, 7] {
            let (version, prev) = (Version { term, seq: bytes as u64 }, Version::ZERO);
            let changes = [Change { version, kind: ChangeKind::Data(payload(bytes)) }].into();
            let append = Body::Append { prev, committed: prev, changes };
            let piece = Body::Piece { snapshot: 1, records: payload(bytes) };
            for (body, info) in [(append, DiskInfo::FsyncRequest), (piece, DiskInfo::None)] {
                let message = SlotMessage { slot: Slot::default(), era: Era::FIRST, term, body };
                batch.push_slot_with_disk_info(message, info);
            }
        }
        batch
    }

    fn items(mut frames: &[u8]) -> Vec<String> {
        let mut items = Vec::new();
        while let Some(bytes) = frame_bytes(frames).unwrap() {
            let frame = frames.split_off(..bytes).unwrap();
            read(frame, &mut Arena::default(), |item| {
                items.push(format!("{item:?}"));
            })
            .unwrap();
        }
        items
    }

    #[test]
    fn frames_with_shared_payloads_are_read_like_those_with_copies() {
        let body = payload(LONG_VALUE_BYTES_MIN + 1);
        let request = Request {
            id: 7,
            slot: Slot::default(),
            database: Database::FIRST,
            kind: RequestKind::Command,
            resp3: true,
            fence: 2,
            patience_ms: 5000,
            body: &body,
        };
        let (mut whole, mut copied) = (batch(), Vec::new());
        whole.push_request(&request);
        whole.write(&mut copied);

        let (mut sent, mut shared) = (Vec::new(), Vec::new());
        batch().write_sharing_records(&mut sent, |at, records| shared.push((at, records)));
        shared.push((Batch::write_request_without_body(&request, &mut sent), body));
        assert!(sent.len() < 4096, "{} bytes were copied", sent.len());
        for (at, payload) in shared.into_iter().rev() {
            sent.splice(at..at, payload);
        }
        assert!(items(&sent).into_iter().eq(items(&copied)));
    }
}
