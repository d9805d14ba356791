//! The input buffer of a connection.

use std::ops::Range;

use bytes::Bytes;

use piccolo_store::LONG_VALUE_BYTES_MIN;

/// Spare capacity after the announced length of a long command, so that options after the value
/// cause no reallocation.
const TRAILING_OPTIONS_RESERVE_BYTES: usize = 256;

/// Bytes that are allocated up front for a command that announces at least as many. Beyond that,
/// the buffer grows to [`GROWTH_FACTOR`] times the bytes received: a client can announce any length
/// without sending it.
const UPFRONT_RESERVE_BYTES_MAX: usize = 1 << 20;
/// The capacity reserved for a long command is at most this multiple of the bytes received.
const GROWTH_FACTOR: usize = 8;

/// A command of at least this size is read straight into the buffer.
const DIRECT_COMMAND_BYTES_MIN: usize = 16 << 10;
/// The most that one such read adds, which takes some 0.2 ms.
const DIRECT_READ_BYTES_MAX: usize = UPFRONT_RESERVE_BYTES_MAX + TRAILING_OPTIONS_RESERVE_BYTES;
/// The most that it adds beyond the announced bytes. These may be many commands, all to be parsed.
const DIRECT_READ_AHEAD_BYTES_MAX: usize = 64 << 10;

/// Bytes that were received and are not consumed yet.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The received bytes. Those before `unread_offset` are consumed already.
    bytes: Vec<u8>,
    /// Replaces `bytes` while the buffer is lent, so that others can keep references into it.
    shared_buffer: Bytes,
    unread_offset: usize,
    /// The first unread command is long and not consumed yet, and capacity is reserved for it.
    has_long_command: bool,
    /// The first unread command was sent with a new name, and now has its original one. It may be
    /// parsed several times.
    pub(crate) has_translated_command: bool,
    /// The least size of the incomplete command or, while the buffer is empty, the size of the last
    /// command. Only a hint for [`Self::direct_read_buffer`]; zero if unknown.
    expected_command_bytes: u32,
    /// Capacity that stays allocated while the buffer is empty.
    capacity_kept_when_empty: usize,
    /// Range of the last executed command while it is still in the buffer, for the slow log.
    last_command_range: (usize, usize),
}

impl Inbox {
    /// An empty buffer that keeps `capacity_kept_when_empty` bytes allocated whenever it is empty.
    pub(crate) fn new(capacity_kept_when_empty: usize) -> Self {
        Self { capacity_kept_when_empty, ..Self::default() }
    }

    #[expect(clippy::inline_always, reason = "a call costs every turn 12 instructions")]
    #[inline(always)]
    pub(crate) fn unread(&self) -> &[u8] {
        &self.buffer()[self.unread_offset..]
    }

    /// Whether this is the default, which replaces a client's inbox while its command runs.
    pub(crate) fn is_taken(&self) -> bool {
        self.capacity_kept_when_empty == 0
    }

    /// The number of unread bytes.
    pub(crate) fn len(&self) -> usize {
        self.buffer().len() - self.unread_offset
    }

    /// Capacity in bytes, including the unread bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity().max(self.len())
    }

    /// Appends received bytes. May first drop the consumed bytes, and with them the last command.
    #[inline]
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if self.unread_offset == self.bytes.len() {
            self.clear();
        }
        if self.unread_offset > 0 && self.bytes.len() + bytes.len() > self.bytes.capacity() {
            self.compact();
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// The buffer, if a large command is arriving or likely to. The next read should then fill its
    /// spare capacity, and be followed by [`Self::end_direct_read`].
    pub(crate) fn direct_read_buffer(&mut self) -> Option<&mut Vec<u8>> {
        let expected = std::mem::take(&mut self.expected_command_bytes) as usize;
        if expected < DIRECT_COMMAND_BYTES_MIN {
            return None;
        }
        if self.len() == 0 {
            self.clear();
            // A long command needs its exact capacity, so only its start is read at first.
            self.bytes = Vec::with_capacity(match expected {
                ..LONG_VALUE_BYTES_MIN => expected + expected / 16,
                _ => DIRECT_COMMAND_BYTES_MIN,
            });
            return Some(&mut self.bytes);
        }
        let missing = expected.checked_sub(self.len())?;
        let spare = self.bytes.capacity() - self.bytes.len();
        let spare_min = if self.has_long_command { 1 } else { missing.max(1) };
        let spare_max = DIRECT_READ_BYTES_MAX.min(missing + DIRECT_READ_AHEAD_BYTES_MAX);
        (spare_min..=spare_max).contains(&spare).then_some(&mut self.bytes)
    }

    /// Frees the capacity for a large command that has not come.
    pub(crate) fn end_direct_read(&mut self) {
        if self.bytes.len() < self.capacity_kept_when_empty && !self.has_long_command {
            self.bytes.shrink_to(self.capacity_kept_when_empty);
        }
    }

    /// Whether the first unread command is long.
    pub(crate) fn has_long_command(&self) -> bool {
        self.has_long_command
    }

    /// Bytes that the next read may add: for a long command, only the free reserved capacity. Zero
    /// once that is full; if the command is still incomplete, [`Self::reserve_command`] reserves
    /// more.
    pub(crate) fn next_read_bytes_max(&self) -> usize {
        if self.has_long_command { self.bytes.capacity() - self.bytes.len() } else { usize::MAX }
    }

    /// Reserves capacity for a command of at least `bytes`, including those already received, so
    /// that it is not copied as it grows. Called again after each read that leaves it incomplete.
    pub(crate) fn reserve_command(&mut self, bytes: usize) {
        if bytes <= self.capacity_kept_when_empty {
            return;
        }
        self.compact();
        self.has_long_command = bytes >= LONG_VALUE_BYTES_MIN;
        self.expected_command_bytes = bytes as u32;
        let (received, capacity) = (self.bytes.len(), self.bytes.capacity());
        if received == capacity {
            let allowed = bytes.min(UPFRONT_RESERVE_BYTES_MAX.max(GROWTH_FACTOR * received));
            // Reserve exactly what one long value needs. A command with many short arguments
            // announces only the next argument, so grow geometrically in that case.
            let has_many_args = bytes - received < received / 16;
            let new_capacity = allowed.max(if has_many_args { capacity / 2 * 3 } else { 0 })
                + TRAILING_OPTIONS_RESERVE_BYTES;
            self.bytes.reserve_exact(new_capacity - received);
        }
    }

    /// Reserves capacity for a long frame from another node, and limits reads to that capacity.
    /// Nodes are trusted, so all of it is reserved at once. A short frame reserves nothing.
    pub(crate) fn reserve_frame(&mut self, bytes: usize) {
        // Reads of a long frame are limited to the capacity, so one condition must decide both.
        self.has_long_command = bytes >= LONG_VALUE_BYTES_MIN;
        if self.has_long_command && bytes > self.bytes.capacity() - self.unread_offset {
            self.compact();
            self.bytes.reserve_exact(bytes - self.bytes.len());
        }
    }

    /// Lends the buffer to the code that executes long commands, until [`Self::unshare_buffer`].
    /// `None` if the buffer is short or has much unused capacity, which a reference to a value
    /// would keep allocated too.
    pub(crate) fn share_buffer(&mut self) -> Option<Bytes> {
        let (bytes, capacity) = (self.bytes.len(), self.bytes.capacity());
        if bytes < LONG_VALUE_BYTES_MIN || capacity - bytes > bytes / 16 {
            return None;
        }
        self.shared_buffer = Bytes::from(std::mem::take(&mut self.bytes));
        Some(self.shared_buffer.clone())
    }

    /// Ends the loan, if any, and keeps the unread bytes. Borrowers that keep a value have taken
    /// their own references by now.
    pub(crate) fn unshare_buffer(&mut self) {
        let shared_buffer = std::mem::take(&mut self.shared_buffer);
        if shared_buffer.is_empty() {
            return;
        }
        // A long pipeline must not be copied again after each of its commands.
        if self.unread_offset <= shared_buffer.len() / 2 {
            self.bytes = Vec::from(shared_buffer);
        } else {
            self.bytes = shared_buffer[self.unread_offset..].to_vec();
            self.expect_size_of_last_command();
            (self.unread_offset, self.last_command_range) = (0, (0, 0));
        }
    }

    /// Marks `bytes` as read, which ends a long command. An emptied buffer frees its extra
    /// capacity.
    #[inline]
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.unread_offset += bytes;
        (self.has_long_command, self.has_translated_command) = (false, false);
        if self.unread_offset == self.bytes.len()
            && self.bytes.capacity() > self.capacity_kept_when_empty
        {
            self.free_extra_capacity();
        }
    }

    #[cold]
    fn free_extra_capacity(&mut self) {
        self.expect_size_of_last_command();
        self.clear();
        // Shrinking would copy the consumed bytes.
        self.bytes = Vec::with_capacity(self.capacity_kept_when_empty);
    }

    fn expect_size_of_last_command(&mut self) {
        self.expected_command_bytes =
            (self.last_command_range.1 - self.last_command_range.0) as u32;
    }

    /// Consumes everything up to the end of the command at `last_range` in the unread bytes.
    /// Remembers that command for `last_command`.
    #[inline]
    pub(crate) fn consume_command(&mut self, last_range: Range<usize>) {
        self.last_command_range =
            (self.unread_offset + last_range.start, self.unread_offset + last_range.end);
        self.consume(last_range.end);
    }

    /// The last executed command, if it is still in the buffer.
    pub(crate) fn last_command(&self) -> &[u8] {
        self.bytes.get(self.last_command_range.0..self.last_command_range.1).unwrap_or_default()
    }

    /// Replaces the first `bytes` unread bytes by `with`.
    pub(crate) fn replace_unread_prefix(&mut self, bytes: usize, with: &[u8]) {
        let end = self.unread_offset + bytes;
        // Overwrite consumed bytes rather than move a long pipeline once for each command.
        if let Some(start) = end.checked_sub(with.len()) {
            self.bytes[start..end].copy_from_slice(with);
            (self.unread_offset, self.last_command_range) = (start, (0, 0));
        } else {
            self.bytes.splice(self.unread_offset..end, with.iter().copied());
        }
    }

    /// All buffered bytes, consumed ones included, whether the buffer is lent or not.
    #[inline]
    fn buffer(&self) -> &[u8] {
        if self.shared_buffer.is_empty() { &self.bytes } else { &self.shared_buffer }
    }

    /// Drops the consumed bytes, and with them the last command.
    fn compact(&mut self) {
        self.bytes.drain(..self.unread_offset);
        (self.unread_offset, self.last_command_range) = (0, (0, 0));
    }

    fn clear(&mut self) {
        self.bytes.clear();
        (self.unread_offset, self.last_command_range) = (0, (0, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives a command of `whole` bytes. `announced_len` maps the bytes received to the minimum
    /// length known by then. Returns the numbers of reads and of reallocations.
    fn receive_command(
        inbox: &mut Inbox,
        whole: usize,
        announced_len: impl Fn(usize) -> usize,
    ) -> (usize, usize) {
        let (mut reads, mut reallocations) = (0, 0);
        while inbox.len() < whole {
            let (received, capacity) = (inbox.len(), inbox.bytes.capacity());
            inbox.reserve_command(announced_len(received));
            inbox.extend(&vec![0; inbox.next_read_bytes_max().min(whole - received).min(64 << 10)]);
            (reads, reallocations) =
                (reads + 1, reallocations + usize::from(inbox.bytes.capacity() != capacity));
        }
        (reads, reallocations)
    }

    #[test]
    fn a_long_value_gets_exactly_the_capacity_it_needs() {
        for bytes in [300_000, 1 << 20, 4 << 20, 64 << 20] {
            let mut inbox = Inbox::new(8 << 10);
            inbox.extend(&[0; 100]);
            inbox.consume(50);
            let whole = bytes + 60;
            let (_, reallocations) = receive_command(&mut inbox, whole, |_| whole);
            assert!(reallocations <= 6, "{reallocations} of {bytes}");
            assert!(
                inbox.next_read_bytes_max() <= TRAILING_OPTIONS_RESERVE_BYTES,
                "{} are free",
                inbox.next_read_bytes_max()
            );
            inbox.extend(&vec![0; inbox.next_read_bytes_max()]);
            assert_eq!(inbox.next_read_bytes_max(), 0, "the command is complete");
            assert!(inbox.share_buffer().is_some());
            inbox.unshare_buffer();
            inbox.consume(whole);
            assert_eq!(inbox.next_read_bytes_max(), usize::MAX);
        }
    }

    #[test]
    fn a_pipeline_of_long_commands_is_copied_at_most_once_in_all() {
        let (mut inbox, mut copied) = (Inbox::new(8 << 10), 0);
        inbox.extend(&vec![0; 32 * LONG_VALUE_BYTES_MIN]);
        for left in (0..32).rev() {
            assert!(inbox.share_buffer().is_some());
            inbox.consume(LONG_VALUE_BYTES_MIN);
            let before = inbox.unread().as_ptr();
            inbox.unshare_buffer();
            assert_eq!(inbox.len(), left * LONG_VALUE_BYTES_MIN);
            copied += if inbox.unread().as_ptr() == before { 0 } else { left };
        }
        assert!(copied <= 32, "{copied} commands");
    }

    #[test]
    fn an_announced_length_alone_allocates_little() {
        let mut inbox = Inbox::new(8 << 10);
        inbox.extend(&[0; 100]);
        inbox.reserve_command(64 << 20);
        assert_eq!(
            inbox.bytes.capacity(),
            UPFRONT_RESERVE_BYTES_MAX + TRAILING_OPTIONS_RESERVE_BYTES
        );
    }

    /// Tests lengths near the threshold for long frames, also after another frame.
    #[test]
    fn a_frame_of_any_length_is_received_completely() {
        for kept_capacity in [8 << 10, LONG_VALUE_BYTES_MIN] {
            for before in [0, 70_000, LONG_VALUE_BYTES_MIN, 2 * LONG_VALUE_BYTES_MIN] {
                for frame in (LONG_VALUE_BYTES_MIN - 16..=LONG_VALUE_BYTES_MIN + 16).step_by(8) {
                    let mut inbox = Inbox::new(kept_capacity);
                    for bytes in [before, frame] {
                        while inbox.len() < bytes {
                            let next =
                                inbox.next_read_bytes_max().min(bytes - inbox.len()).min(60_000);
                            assert!(next > 0, "{} of {frame} behind {before}", inbox.len());
                            inbox.extend(&vec![0; next]);
                            inbox.reserve_frame(bytes);
                        }
                        inbox.consume(bytes);
                    }
                }
            }
        }
    }

    /// Each argument of such a command announces only its own length.
    #[test]
    fn a_command_of_many_short_parts_is_read_in_few_steps() {
        let (reads, reallocations) =
            receive_command(&mut Inbox::new(8 << 10), 10_000_000, |received| received + 20);
        assert!(reads < 180 && reallocations < 15, "{reads} reads, {reallocations} moves");
    }
}
