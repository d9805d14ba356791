//! Splits a replication stream into commands.

use piccolo_resp::value::{self, Token};
use piccolo_schema::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use crate::import::error::FollowError;

/// The longest command that a node accepts.
const COMMAND_BYTES_MAX: usize = VALUE_BYTES_MAX + 2 * KEY_BYTES_MAX;

/// The name and the arguments of a command.
pub(super) type Words = Vec<Vec<u8>>;

/// An incremental parser that tracks the replication offset.
#[derive(Default)]
pub(super) struct Decoder {
    /// The replication offset after the last whole command.
    offset: u64,
    buffer: Vec<u8>,
    parsed_bytes: usize,
    /// The parsed part of the next command.
    words: Words,
    command_bytes: usize,
    words_left: u32,
}

impl Decoder {
    pub(super) fn at(offset: u64) -> Self {
        Self { offset, ..Self::default() }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.parsed_bytes));
        self.buffer.extend_from_slice(bytes);
    }

    /// The next command; `None` until all of it has arrived.
    pub(super) fn command(&mut self) -> Result<Option<Words>, FollowError> {
        let malformed = || FollowError::Unsupported("a malformed replication stream".into());
        loop {
            let rest = &self.buffer[self.parsed_bytes..];
            let token = value::first_token(rest).map_err(|_| malformed())?;
            let length = token.map_or(rest.len(), |(_, length)| length);
            if self.command_bytes + length > COMMAND_BYTES_MAX {
                return Err(FollowError::Diverged("the source sent a command above 64 MiB".into()));
            }
            match (token, self.words_left) {
                (None, _) => return Ok(None),
                (Some((Token::Array(count @ 1..), _)), 0) => self.words_left = count,
                (Some((Token::Bulk(word), _)), 1..) => {
                    self.words.push(word.to_vec());
                    self.words_left -= 1;
                }
                _ => return Err(malformed()),
            }
            self.parsed_bytes += length;
            self.command_bytes += length;
            if self.words_left == 0 {
                self.offset += std::mem::take(&mut self.command_bytes) as u64;
                return Ok(Some(std::mem::take(&mut self.words)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_advances_by_whole_commands_wherever_the_stream_is_cut() {
        let bytes = b"*2\r\n$4\r\nINCR\r\n$2\r\n\r\n\r\n";
        for cut in 0..bytes.len() {
            let mut decoder = Decoder::at(100);
            decoder.extend(&bytes[..cut]);
            assert_eq!((decoder.command().unwrap(), decoder.offset()), (None, 100));
            decoder.extend(&bytes[cut..]);
            assert_eq!(decoder.command().unwrap().unwrap(), [&b"INCR"[..], b"\r\n"]);
            assert_eq!(decoder.offset(), 100 + bytes.len() as u64);
        }
    }

    #[test]
    fn anything_but_a_command_is_an_error() {
        for bytes in ["+OK\r\n", "*0\r\n", "*1\r\n:1\r\n", "$1\r\na\r\n", "PING\r\n"] {
            let mut decoder = Decoder::default();
            decoder.extend(bytes.as_bytes());
            assert!(decoder.command().is_err(), "{bytes:?}");
        }
    }
}
