//! The client side of RESP2, for the commands that the native protocol lacks. No I/O.

use piccolo_resp::value;
pub use piccolo_resp::value::{Token, tokens};

/// A pipeline of encoded commands.
#[derive(Debug, Default)]
pub struct Commands {
    /// The commands in RESP.
    pub bytes: Vec<u8>,
    /// The number of commands, and so of expected replies.
    pub count: usize,
}

impl Commands {
    /// One command.
    pub fn of(args: &[impl AsRef<[u8]>]) -> Self {
        let mut commands = Self::default();
        commands.push(args);
        commands
    }

    /// Adds a command.
    pub fn push(&mut self, args: &[impl AsRef<[u8]>]) {
        self.count += 1;
        self.length(b'*', args.len());
        for arg in args {
            self.length(b'$', arg.as_ref().len());
            self.push_line(arg.as_ref());
        }
    }

    /// The commands after a leading `MULTI`; `None` if there is none.
    pub(crate) fn bytes_after_multi(&self) -> Option<&[u8]> {
        self.bytes.strip_prefix(b"*1\r\n$5\r\nMULTI\r\n")
    }

    /// Appends a RESP header line: `mark` (`*` or `$`), then `length`.
    fn length(&mut self, mark: u8, length: usize) {
        self.bytes.push(mark);
        self.push_line(itoa::Buffer::new().format(length).as_bytes());
    }

    fn push_line(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }
}

/// The input is not valid RESP2.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the node sent invalid RESP")]
pub struct Malformed;

/// Finds the end of a pipeline's replies incrementally, as they arrive.
#[derive(Debug)]
pub struct Progress {
    /// The RESP values that are still missing, nested ones included, in all replies together.
    reply_tokens_awaited: u64,
    bytes_parsed: usize,
}

impl Progress {
    /// Starts waiting for the replies to `commands`.
    pub fn of(commands: &Commands) -> Self {
        Self { reply_tokens_awaited: commands.count as u64, bytes_parsed: 0 }
    }

    /// Whether `received`, all bytes received so far, holds every reply.
    ///
    /// # Errors
    ///
    /// The input is not valid RESP2.
    pub fn is_whole(&mut self, received: &[u8]) -> Result<bool, Malformed> {
        while self.reply_tokens_awaited > 0 {
            let first = value::first_token(&received[self.bytes_parsed..]).or(Err(Malformed))?;
            let Some((token, length)) = first else { break };
            self.bytes_parsed += length;
            self.reply_tokens_awaited -= 1;
            if let Token::Array(count) = token {
                self.reply_tokens_awaited += u64::from(count);
            }
        }
        Ok(self.reply_tokens_awaited == 0)
    }
}

/// The bulk strings among `replies`, at any depth.
pub(crate) fn bulk_strings(replies: &[u8]) -> impl Iterator<Item = &[u8]> {
    tokens(replies)
        .filter_map(|token| if let Token::Bulk(string) = token { Some(string) } else { None })
}

/// The integers among `replies`, at any depth.
pub(crate) fn integers(replies: &[u8]) -> impl Iterator<Item = i64> {
    tokens(replies)
        .filter_map(|token| if let Token::Integer(number) = token { Some(number) } else { None })
}

/// Parses a decimal number.
///
/// # Errors
///
/// `digits` is not a number of type `T`.
pub fn number<T: std::str::FromStr>(digits: &[u8]) -> Result<T, Malformed> {
    std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_complete_with_their_last_byte() {
        let replies = b"+OK\r\n*3\r\n$4\r\na\r\nb\r\n*0\r\n*2\r\n:-1\r\n$-1\r\n-ERR no\r\n";
        let mut progress = Progress::of(&Commands { bytes: Vec::new(), count: 3 });
        for end in 0..=replies.len() {
            assert_eq!(progress.is_whole(&replies[..end]), Ok(end == replies.len()));
        }
    }
}
