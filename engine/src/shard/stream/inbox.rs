//! What a connection has sent.

use std::ops::Range;

use bytes::Bytes;

use crate::store::HELD_BYTES_MIN;

/// Bytes for which a long command has room behind what is expected of it: the options that may
/// follow a value, so that it is not moved for them.
const OPTIONS_BYTES: usize = 256;

/// Bytes for which a command gets room at once if it says that it has as many. Beyond that it gets
/// [`TRUST`] times the room for what has come: saying so costs nothing.
const TRUSTED_BYTES: usize = 1 << 20;
const TRUST: usize = 8;

/// Bytes that came in and are not used up.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    bytes: Vec<u8>,
    /// In place of `bytes`, while others may hold on to what lies there.
    lent: Bytes,
    start: usize,
    /// The command at the start is long, and not done: it has room made for it.
    long: bool,
    /// Bytes that stay allocated when it is empty.
    kept: usize,
    /// Where the command done last lies, as long as it is there: the slow log looks at it.
    last: (usize, usize),
}

impl Inbox {
    /// An empty one that keeps so many bytes allocated when it is.
    pub(crate) fn new(kept: usize) -> Self {
        Self { kept, ..Self::default() }
    }

    #[inline]
    pub(crate) fn unread(&self) -> &[u8] {
        &self.all()[self.start..]
    }

    pub(crate) fn len(&self) -> usize {
        self.all().len() - self.start
    }

    /// Bytes for which there is room, those unread included.
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity().max(self.len())
    }

    #[inline]
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if self.start == self.bytes.len() {
            self.clear();
        }
        if self.start > 0 && self.bytes.len() + bytes.len() > self.bytes.capacity() {
            self.compact();
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Whether the command at its start is a long one.
    pub(crate) fn is_long(&self) -> bool {
        self.long
    }

    /// Bytes that may be read at once: into the room made for a long command, and not past it.
    /// None once it is full; if there are more to come, [`Self::expect`] makes more room.
    pub(crate) fn wanted(&self) -> usize {
        if self.long { self.bytes.capacity() - self.bytes.len() } else { usize::MAX }
    }

    /// Makes room for a command of at least so many bytes, those that are there included, so that
    /// it is not copied as it grows. Said again whenever some have come and it is not whole.
    pub(crate) fn expect(&mut self, bytes: usize) {
        if bytes <= self.kept {
            return;
        }
        self.compact();
        self.long = bytes >= HELD_BYTES_MIN;
        let (come, capacity) = (self.bytes.len(), self.bytes.capacity());
        if come == capacity {
            let trusted = bytes.min(TRUSTED_BYTES.max(TRUST * come));
            // Just what one long value needs; but a command of many short ones tells only of the
            // next, and would grow by that.
            let many = bytes - come < come / 16;
            let room = trusted.max(if many { capacity / 2 * 3 } else { 0 }) + OPTIONS_BYTES;
            self.bytes.reserve_exact(room - come);
        }
    }

    /// Makes room for a frame of another node, which is trusted: it gets all of its room at once.
    pub(crate) fn expect_frame(&mut self, bytes: usize) {
        // What is long is read into the room that there is: so one condition decides on both.
        self.long = bytes >= HELD_BYTES_MIN;
        if self.long && bytes > self.bytes.capacity() - self.start {
            self.compact();
            self.bytes.reserve_exact(bytes - self.bytes.len());
        }
    }

    /// Lends the memory of long commands to those who execute them, until [`Self::take_back`].
    /// `None` if there are none, or they lie in more memory than they need: whoever holds on to
    /// them would hold that, too.
    pub(crate) fn lend(&mut self) -> Option<Bytes> {
        let (bytes, capacity) = (self.bytes.len(), self.bytes.capacity());
        if bytes < HELD_BYTES_MIN || capacity - bytes > bytes / 16 {
            return None;
        }
        self.lent = Bytes::from(std::mem::take(&mut self.bytes));
        Some(self.lent.clone())
    }

    /// Whoever wants to hold on to something has said so.
    pub(crate) fn take_back(&mut self) {
        let lent = std::mem::take(&mut self.lent);
        if lent.is_empty() {
            return;
        }
        if self.start == 0 {
            self.bytes = Vec::from(lent);
        } else {
            self.bytes = lent[self.start..].to_vec();
            (self.start, self.last) = (0, (0, 0));
        }
    }

    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.start += bytes;
        self.long = false;
        if self.start == self.bytes.len() && self.bytes.capacity() > self.kept {
            self.clear();
            self.bytes.shrink_to(self.kept);
        }
    }

    /// Consumes everything up to the end of the command that lies at `last` among what is unread.
    #[inline]
    pub(crate) fn consume_command(&mut self, last: Range<usize>) {
        self.last = (self.start + last.start, self.start + last.end);
        self.consume(last.end);
    }

    /// The command done last, if it is there yet.
    pub(crate) fn last_command(&self) -> &[u8] {
        self.bytes.get(self.last.0..self.last.1).unwrap_or_default()
    }

    /// Puts `with` in place of the first `bytes` unread.
    pub(crate) fn replace(&mut self, bytes: usize, with: &[u8]) {
        self.bytes.splice(self.start..self.start + bytes, with.iter().copied());
    }

    #[inline]
    fn all(&self) -> &[u8] {
        if self.lent.is_empty() { &self.bytes } else { &self.lent }
    }

    fn compact(&mut self) {
        self.bytes.drain(..self.start);
        (self.start, self.last) = (0, (0, 0));
    }

    fn clear(&mut self) {
        self.bytes.clear();
        (self.start, self.last) = (0, (0, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a command as it comes in, which says after so many bytes how long it is at least.
    /// Returns how often it was read, and moved.
    fn gather(inbox: &mut Inbox, whole: usize, says: impl Fn(usize) -> usize) -> (usize, usize) {
        let (mut reads, mut moves) = (0, 0);
        while inbox.len() < whole {
            let (come, capacity) = (inbox.len(), inbox.bytes.capacity());
            inbox.expect(says(come));
            inbox.extend(&vec![0; inbox.wanted().min(whole - come).min(64 << 10)]);
            (reads, moves) = (reads + 1, moves + usize::from(inbox.bytes.capacity() != capacity));
        }
        (reads, moves)
    }

    #[test]
    fn a_long_value_gets_as_much_room_as_it_needs_and_no_more() {
        for bytes in [300_000, 1 << 20, 4 << 20, 64 << 20] {
            let mut inbox = Inbox::new(8 << 10);
            inbox.extend(&[0; 100]);
            inbox.consume(50);
            let whole = bytes + 60;
            let (_, moves) = gather(&mut inbox, whole, |_| whole);
            assert!(moves <= 6, "{moves} of {bytes}");
            assert!(inbox.wanted() <= OPTIONS_BYTES, "{} are free", inbox.wanted());
            inbox.extend(&vec![0; inbox.wanted()]);
            assert_eq!(inbox.wanted(), 0, "it is there, whoever waits for what");
            assert!(inbox.lend().is_some());
            inbox.take_back();
            inbox.consume(whole);
            assert_eq!(inbox.wanted(), usize::MAX);
        }
    }

    #[test]
    fn who_only_says_that_much_will_come_gets_little_room() {
        let mut inbox = Inbox::new(8 << 10);
        inbox.extend(&[0; 100]);
        inbox.expect(64 << 20);
        assert_eq!(inbox.bytes.capacity(), TRUSTED_BYTES + OPTIONS_BYTES);
    }

    /// Around the length from which on a frame counts as long, and behind another one.
    #[test]
    fn a_frame_of_any_length_comes_in_whole() {
        for kept in [8 << 10, HELD_BYTES_MIN] {
            for before in [0, 70_000, HELD_BYTES_MIN, 2 * HELD_BYTES_MIN] {
                for frame in (HELD_BYTES_MIN - 16..=HELD_BYTES_MIN + 16).step_by(8) {
                    let mut inbox = Inbox::new(kept);
                    for bytes in [before, frame] {
                        while inbox.len() < bytes {
                            let next = inbox.wanted().min(bytes - inbox.len()).min(60_000);
                            assert!(next > 0, "{} of {frame} behind {before}", inbox.len());
                            inbox.extend(&vec![0; next]);
                            inbox.expect_frame(bytes);
                        }
                        inbox.consume(bytes);
                    }
                }
            }
        }
    }

    /// Each argument of such a command says only how long itself is.
    #[test]
    fn a_command_of_many_short_parts_is_read_in_few_steps() {
        let (reads, moves) = gather(&mut Inbox::new(8 << 10), 10_000_000, |come| come + 20);
        assert!(reads < 180 && moves < 15, "{reads} reads, {moves} moves");
    }
}
