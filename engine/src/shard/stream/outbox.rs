//! What is to be sent on a connection.

use bytes::Bytes;

use crate::resp::{Piece, Reply};

/// Bytes of replies that a client may leave unread before its commands are no longer executed.
/// Large, since common clients write a whole pipeline before they read.
pub(crate) const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// Bytes to go out: its own, and long values between them that entries hold, too.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) bytes: Vec<u8>,
    start: usize,
    /// Values to be sent between its own bytes, in order.
    pieces: Vec<Piece>,
    /// Bytes that stay allocated when it is empty.
    kept: usize,
}

impl Outbox {
    /// An empty one that keeps so many bytes allocated when it is.
    pub(crate) fn new(kept: usize) -> Self {
        Self { kept, ..Self::default() }
    }

    /// A reply to be written behind all others, in which long values are not copied.
    #[inline]
    pub(crate) fn reply(&mut self, resp3: bool) -> Reply<'_> {
        Reply::new(&mut self.bytes, resp3).with_pieces(&mut self.pieces)
    }

    /// Adds bytes that are not copied.
    pub(crate) fn hold(&mut self, value: Bytes) {
        self.pieces.push(Piece { at: self.bytes.len(), value: value.into() });
    }

    /// Number of bytes to be sent.
    #[inline]
    pub(crate) fn unsent_bytes(&self) -> usize {
        let pieces: usize = self.pieces.iter().map(|piece| piece.value.len()).sum();
        self.bytes.len() - self.start + pieces
    }

    /// Whether it may hold more than it keeps allocated anyway.
    #[inline]
    pub(crate) fn is_heavy(&self) -> bool {
        self.bytes.capacity() > 2 * self.kept || !self.pieces.is_empty()
    }

    /// Bytes that are in memory for its sake, its part of values that others hold included.
    pub(crate) fn own_bytes(&self) -> usize {
        self.bytes.len() + self.pieces.iter().map(|piece| piece.value.own_bytes()).sum::<usize>()
    }

    /// Whether a client has left so much unread that nothing more is executed for it.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.unsent_bytes() > OUTPUT_BYTES_MAX
    }

    /// Whether it has more than so many bytes of its own, or is full by values that it holds.
    #[inline]
    pub(crate) fn is_beyond(&self, bytes: usize) -> bool {
        self.bytes.len() > bytes || !self.pieces.is_empty() && self.is_full()
    }

    /// Those that come next and lie together.
    #[inline]
    pub(crate) fn unsent(&self) -> &[u8] {
        match self.pieces.first() {
            None => &self.bytes[self.start..],
            Some(piece) if piece.at == self.start => &piece.value,
            Some(piece) => &self.bytes[self.start..piece.at],
        }
    }

    /// So many of [`Self::unsent`] have been sent.
    pub(crate) fn sent(&mut self, bytes: usize) {
        if let Some(piece) = self.pieces.first_mut().filter(|piece| piece.at == self.start) {
            piece.value.advance(bytes);
            if piece.value.is_empty() {
                self.pieces.remove(0);
            }
            return;
        }
        self.start += bytes;
        if self.start > self.bytes.len() / 2 {
            self.bytes.drain(..self.start);
            self.pieces.iter_mut().for_each(|piece| piece.at -= self.start);
            self.start = 0;
        }
        if self.bytes.is_empty() {
            self.bytes.shrink_to(self.kept);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values lie between other replies, and are sent in parts of any length.
    #[test]
    fn pieces_are_sent_in_their_places() {
        let values = [30_000, 1, 70_000].map(|bytes| Bytes::from(vec![b'x'; bytes]));
        for part in [1, 1_000, 77_777, usize::MAX] {
            let (mut outbox, mut expected, mut sent) = (Outbox::new(0), Vec::new(), Vec::new());
            for value in &values {
                outbox.reply(false).ok();
                outbox.reply(false).shared(&value.clone().into());
                outbox.hold(value.slice(..1));
                Reply::new(&mut expected, false).ok();
                Reply::new(&mut expected, false).bulk(value);
                expected.push(b'x');
            }
            assert!(outbox.bytes.len() < 100, "nothing is copied");
            while outbox.unsent_bytes() > 0 {
                let unsent = outbox.unsent();
                let bytes = unsent.len().min(part);
                assert!(bytes > 0);
                sent.extend_from_slice(&unsent[..bytes]);
                outbox.sent(bytes);
                assert_eq!(outbox.unsent_bytes(), expected.len() - sent.len());
            }
            assert!(sent == expected, "parts of {part}");
        }
    }
}
