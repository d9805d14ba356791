//! Splits the input of a connection into replies, as it arrives.

use std::{fmt, io, mem};

use super::Incoming;
use crate::value::{NotAReply, Token, first_token};

const READ_BYTES: usize = 64 << 10;

/// Why a session cannot go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SessionError {
    /// The input is not RESP2.
    #[error("the node sent invalid RESP")]
    Malformed,
    /// A reply exceeds [the limit](Session::with_limit).
    #[error("the reply is too long")]
    TooLong,
}

/// The received bytes of one connection. The caller owns the socket.
#[derive(Default)]
pub struct Session {
    input: Vec<u8>,
    /// The length of the part of `input` that was already returned.
    consumed_bytes: usize,
    /// The progress through the replies that are awaited.
    scanner: Option<ReplyScanner>,
    bytes_max: Option<usize>,
    /// Allocated at its first use.
    read_buffer: Vec<u8>,
}

/// Omits the buffers, which hold values.
impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    /// A session that returns at most `bytes_max` at once. The default has no limit.
    pub fn with_limit(bytes_max: usize) -> Self {
        Self { bytes_max: Some(bytes_max), ..Self::default() }
    }

    /// Room for a read, whose length then goes to [`Self::received`].
    pub fn read_buffer(&mut self) -> &mut [u8] {
        self.read_buffer.resize(READ_BYTES, 0);
        &mut self.read_buffer
    }

    /// Takes the first `bytes` of [`Self::read_buffer`].
    pub fn received(&mut self, bytes: usize) {
        self.discard_consumed();
        self.input.extend_from_slice(&self.read_buffer[..bytes]);
    }

    /// The unreturned input, for a caller that appends to it without a copy.
    pub fn input(&mut self) -> &mut Vec<u8> {
        self.discard_consumed();
        &mut self.input
    }

    /// Whether all input has been returned.
    pub fn is_empty(&self) -> bool {
        self.consumed_bytes == self.input.len()
    }

    /// Frees the memory of the returned input.
    pub fn discard_consumed(&mut self) {
        if self.consumed_bytes > 0 {
            self.input.drain(..mem::take(&mut self.consumed_bytes));
            self.input.shrink_to(2 * self.input.len().max(2 * READ_BYTES));
        }
    }

    /// Whether the next `count` replies are complete. `count` must not change until they are taken.
    ///
    /// # Errors
    ///
    /// They are malformed or too long.
    pub fn has_replies(&mut self, count: usize) -> Result<bool, SessionError> {
        let input = &self.input[self.consumed_bytes..];
        let scanner = self.scanner.get_or_insert(ReplyScanner::new(count));
        let length = scanner.scan(input).or(Err(SessionError::Malformed))?;
        if self.bytes_max.is_some_and(|max| length.unwrap_or(input.len() + 1) > max) {
            return Err(SessionError::TooLong);
        }
        Ok(length.is_some())
    }

    /// The next reply, if it is complete.
    ///
    /// # Errors
    ///
    /// As [`Self::has_replies`].
    pub fn next_reply(&mut self) -> Result<Option<&[u8]>, SessionError> {
        Ok(self.has_replies(1)?.then(|| self.take_scanned()))
    }

    /// As [`Self::next_reply`], on a connection that may have subscribed.
    ///
    /// # Errors
    ///
    /// As [`Self::has_replies`].
    pub fn next_incoming(&mut self) -> Result<Option<Incoming<'_>>, SessionError> {
        Ok(self.next_reply()?.map(Incoming::of))
    }

    /// The next token, if it is complete, for a caller that decodes a long array as it arrives.
    /// The limit does not apply.
    ///
    /// # Errors
    ///
    /// The input is malformed.
    pub fn next_token(&mut self) -> Result<Option<Token<'_>>, SessionError> {
        let token = first_token(&self.input[self.consumed_bytes..]);
        Ok(token.or(Err(SessionError::Malformed))?.map(|(token, length)| {
            self.scanner = None;
            self.consumed_bytes += length;
            token
        }))
    }

    /// Calls the blocking `read` until the next reply is complete, and returns it.
    ///
    /// # Errors
    ///
    /// Those of `read`, `UnexpectedEof`, and `InvalidData` for a [`SessionError`].
    pub fn receive(
        &mut self,
        mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<&[u8]> {
        while !self.has_replies(1).or(Err(io::ErrorKind::InvalidData))? {
            self.read_once(&mut read)?;
        }
        Ok(self.take_scanned())
    }

    /// As [`Self::receive`], for up to `bytes_max` bytes that are no replies, such as a snapshot.
    ///
    /// # Errors
    ///
    /// Those of `read`, and `UnexpectedEof`.
    pub fn receive_raw(
        &mut self,
        bytes_max: usize,
        mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<&[u8]> {
        if self.is_empty() {
            self.read_once(&mut read)?;
        }
        Ok(self.take(bytes_max.min(self.input.len() - self.consumed_bytes)))
    }

    fn read_once(
        &mut self,
        read: &mut dyn FnMut(&mut [u8]) -> io::Result<usize>,
    ) -> io::Result<()> {
        loop {
            match read(self.read_buffer()) {
                // The kernel does not restart a read with a timeout after a signal.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                outcome => return outcome.map(|bytes| self.received(bytes)),
            }
        }
    }

    fn take_scanned(&mut self) -> &[u8] {
        self.take(self.scanner.as_ref().map_or(0, |scanner| scanner.scanned_bytes))
    }

    fn take(&mut self, bytes: usize) -> &[u8] {
        self.scanner = None;
        self.consumed_bytes += bytes;
        &self.input[self.consumed_bytes - bytes..self.consumed_bytes]
    }
}

/// Finds the end of some replies. It resumes where it stopped, since scanning from the start after
/// each read would take quadratic time for a long array.
#[derive(Debug)]
struct ReplyScanner {
    /// The values that are announced and not scanned yet, nested ones included.
    missing_values: u64,
    scanned_bytes: usize,
}

impl ReplyScanner {
    /// Awaits `count` replies.
    fn new(count: usize) -> Self {
        Self { missing_values: count as u64, scanned_bytes: 0 }
    }

    /// The length of the replies at the start of `input`, which is all that has arrived so far;
    /// `None` if they are incomplete.
    ///
    /// # Errors
    ///
    /// The input is not RESP2.
    fn scan(&mut self, input: &[u8]) -> Result<Option<usize>, NotAReply> {
        while self.missing_values > 0 {
            let Some((token, length)) = first_token(&input[self.scanned_bytes..])? else {
                return Ok(None);
            };
            self.scanned_bytes += length;
            self.missing_values -= 1;
            if let Token::Array(count) = token {
                self.missing_values += u64::from(count);
            }
        }
        Ok(Some(self.scanned_bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    const REPLIES: [&str; 4] =
        ["+OK\r\n", "*0\r\n", "*-1\r\n", "*3\r\n*0\r\n*2\r\n$2\r\n\r\n\r\n$-1\r\n:1\r\n"];

    #[test]
    fn a_reply_ends_at_the_same_byte_however_it_arrives() {
        for reply in REPLIES {
            let mut scanner = ReplyScanner::new(1);
            for cut in 0..reply.len() {
                assert_eq!(scanner.scan(&reply.as_bytes()[..cut]), Ok(None), "{reply:?}");
            }
            assert_eq!(scanner.scan(format!("{reply}:2\r\n").as_bytes()), Ok(Some(reply.len())));
        }
        assert_eq!(ReplyScanner::new(1).scan(b"HTTP/1.1 400\r\n"), Err(NotAReply));
    }

    #[test]
    fn complete_elements_are_not_scanned_again() {
        let mut scanner = ReplyScanner::new(1);
        assert_eq!(scanner.scan(b"*2\r\n:1\r\n:2"), Ok(None));
        assert_eq!(scanner.scan(b"xxxxxxxx:2\r\n"), Ok(Some(12)));
    }

    #[test]
    fn replies_do_not_depend_on_the_size_of_reads() {
        let input = REPLIES.concat() + "x";
        for size in 1..=input.len() {
            let (mut session, mut rest) = (Session::default(), input.as_bytes());
            let mut read = |buffer: &mut [u8]| rest.read(&mut buffer[..size]);
            for reply in REPLIES {
                assert_eq!(session.receive(&mut read).unwrap(), reply.as_bytes());
            }
            assert_eq!(session.receive_raw(9, &mut read).unwrap(), b"x");
            let end = session.receive(&mut read).unwrap_err();
            assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[test]
    fn the_limit_applies_to_each_reply_even_before_its_end() {
        for too_long in [":100\r\n", ":1000"] {
            let mut session = Session::with_limit(5);
            session.input().extend(format!("+OK\r\n{too_long}").bytes());
            assert_eq!(session.next_reply(), Ok(Some(&b"+OK\r\n"[..])));
            assert_eq!(session.next_reply(), Err(SessionError::TooLong));
        }
    }
}
