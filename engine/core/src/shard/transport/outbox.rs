//! The output buffer of a connection.

use bytes::Bytes;

use piccolo_resp::{Reply, ValueChunk};
use piccolo_schema::link::{Batch, Request, Validity};

/// Bytes of replies that a client may leave unread before its commands stop executing
/// (backpressure). Large, because common clients write a whole pipeline before they read.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// Bytes to send: an owned buffer, interleaved with long values that are shared with the store.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// The output without its shared values. Bytes before `unsent_offset` are sent already.
    pub(crate) bytes: Vec<u8>,
    unsent_offset: usize,
    /// Shared values to send between the owned bytes, in order.
    shared_values: Vec<ValueChunk>,
    /// Its reader sends [`Self::next_unsent_slices`] in one write.
    pub(crate) has_vectored_writes: bool,
    /// It is never full, because the client's own limit on its output applies instead.
    pub(crate) is_unbounded: bool,
    /// Capacity that stays allocated while the buffer is empty.
    capacity_kept_when_empty: usize,
}

impl Outbox {
    /// An empty buffer that keeps `capacity_kept_when_empty` bytes allocated whenever it is empty.
    pub(crate) fn new(capacity_kept_when_empty: usize) -> Self {
        Self { capacity_kept_when_empty, ..Self::default() }
    }

    /// A writer that appends a reply without copying long values.
    #[inline]
    pub(crate) fn reply_writer(&mut self, resp3: bool) -> Reply<'_> {
        Reply::new(&mut self.bytes, resp3)
            .with_chunks(&mut self.shared_values)
            .with_vectored_writes(self.has_vectored_writes)
    }

    /// Appends bytes without copying them.
    pub(crate) fn push_shared(&mut self, value: Bytes) {
        self.shared_values.push(ValueChunk { at: self.bytes.len(), value: value.into() });
    }

    /// Appends the frames of a batch without copying long records, and clears the batch.
    #[inline]
    pub(crate) fn push_batch(&mut self, batch: &mut Batch) {
        if batch.may_have_long_records() {
            batch.write_sharing_records(&mut self.bytes, |at, records| {
                self.shared_values.push(ValueChunk { at, value: records.into() });
            });
        } else {
            batch.write(&mut self.bytes);
        }
    }

    /// Appends the frame of a request, and shares its `body`.
    pub(crate) fn push_long_request(
        &mut self,
        request: &Request<'_>,
        validity: Validity,
        body: Bytes,
    ) {
        let at = Batch::write_limited_request_without_body(request, validity, &mut self.bytes);
        self.shared_values.push(ValueChunk { at, value: body.into() });
    }

    /// Number of bytes to be sent.
    #[inline]
    pub(crate) fn unsent_bytes(&self) -> usize {
        let chunks: usize = self.shared_values.iter().map(|chunk| chunk.value.len()).sum();
        self.bytes.len() - self.unsent_offset + chunks
    }

    /// Whether the buffer may hold more memory than it always keeps allocated.
    #[inline]
    pub(crate) fn may_hold_extra_memory(&self) -> bool {
        self.bytes.capacity() > 2 * self.capacity_kept_when_empty || !self.shared_values.is_empty()
    }

    /// Bytes of memory attributed to this buffer, including its share of shared values.
    pub(crate) fn attributed_memory_bytes(&self) -> usize {
        self.bytes.len()
            + self.shared_values.iter().map(|chunk| chunk.value.charged_bytes()).sum::<usize>()
    }

    /// Whether the client has left so much unread that its commands stop executing.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.unsent_bytes() > OUTPUT_BYTES_MAX && !self.is_unbounded
    }

    /// Whether the owned buffer is longer than `bytes`, or shared values make the outbox full.
    #[inline]
    pub(crate) fn is_longer_than_or_full(&self, bytes: usize) -> bool {
        self.bytes.len() > bytes || !self.shared_values.is_empty() && self.is_full()
    }

    /// The next contiguous run of bytes to send.
    #[inline]
    pub(crate) fn next_unsent_slice(&self) -> &[u8] {
        match self.shared_values.first() {
            None => &self.bytes[self.unsent_offset..],
            Some(chunk) if chunk.at == self.unsent_offset => &chunk.value,
            Some(chunk) => &self.bytes[self.unsent_offset..chunk.at],
        }
    }

    /// [`Self::next_unsent_slice`], and what it returns next, up to the second shared value. Empty
    /// slices come last.
    #[inline]
    pub(crate) fn next_unsent_slices(&self) -> [&[u8]; 3] {
        let [chunk, later @ ..] = &self.shared_values[..] else {
            return [&self.bytes[self.unsent_offset..], &[], &[]];
        };
        let after = &self.bytes[chunk.at..later.first().map_or(self.bytes.len(), |next| next.at)];
        match &self.bytes[self.unsent_offset..chunk.at] {
            [] => [&chunk.value, after, &[]],
            before => [before, &chunk.value, after],
        }
    }

    /// Records that the first `bytes` of [`Self::next_unsent_slice`] were sent.
    #[inline]
    pub(crate) fn on_sent(&mut self, bytes: usize) {
        if self.shared_values.is_empty() && bytes == self.bytes.len() {
            self.bytes.clear();
            self.bytes.shrink_to(self.capacity_kept_when_empty);
        } else {
            self.on_part_sent(bytes);
        }
    }

    fn on_part_sent(&mut self, bytes: usize) {
        if let Some(chunk) =
            self.shared_values.first_mut().filter(|chunk| chunk.at == self.unsent_offset)
        {
            chunk.value.advance(bytes);
            if chunk.value.is_empty() {
                self.shared_values.remove(0);
            }
            return;
        }
        self.unsent_offset += bytes;
        if self.unsent_offset > self.bytes.len() / 2 {
            self.bytes.drain(..self.unsent_offset);
            self.shared_values.iter_mut().for_each(|chunk| chunk.at -= self.unsent_offset);
            self.unsent_offset = 0;
        }
        if self.bytes.is_empty() {
            self.bytes.shrink_to(self.capacity_kept_when_empty);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shared values lie between other replies, and writes may have any length.
    #[test]
    fn shared_values_are_sent_in_order_with_other_replies() {
        let values = [30_000, 1, 70_000].map(|bytes| Bytes::from(vec![b'x'; bytes]));
        for part in [1, 1_000, 77_777, usize::MAX] {
            let (mut outbox, mut expected, mut sent) = (Outbox::new(0), Vec::new(), Vec::new());
            for value in &values {
                outbox.reply_writer(false).ok();
                outbox.reply_writer(false).shared(&value.clone().into());
                outbox.push_shared(value.slice(..1));
                Reply::new(&mut expected, false).ok();
                Reply::new(&mut expected, false).bulk(value);
                expected.push(b'x');
            }
            assert!(outbox.bytes.len() < 100, "nothing is copied");
            while outbox.unsent_bytes() > 0 {
                let unsent = outbox.next_unsent_slice();
                let slices = outbox.next_unsent_slices();
                assert_eq!(slices[0].as_ptr_range(), unsent.as_ptr_range());
                assert!(part == 1 || expected[sent.len()..].starts_with(&slices.concat()));
                let bytes = unsent.len().min(part);
                assert!(bytes > 0);
                sent.extend_from_slice(&unsent[..bytes]);
                outbox.on_sent(bytes);
                assert_eq!(outbox.unsent_bytes(), expected.len() - sent.len());
            }
            assert!(sent == expected, "parts of {part}");
        }
    }
}
