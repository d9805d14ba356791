//! The client side of RESP2, for the commands that the native protocol lacks. No I/O.

pub use piccolo_resp::client::Commands;
use piccolo_resp::client::ReplyScanner;
pub use piccolo_resp::value::{Token, tokens};

/// The input is not valid RESP2.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the node sent invalid RESP")]
pub struct Malformed;

/// Finds the end of a pipeline's replies incrementally, as they arrive.
#[derive(Debug)]
pub struct Progress(ReplyScanner);

impl Progress {
    /// Starts waiting for the replies to `commands`.
    pub fn of(commands: &Commands) -> Self {
        Self(ReplyScanner::new(commands.count))
    }

    /// Whether `received`, all bytes received so far, holds every reply.
    ///
    /// # Errors
    ///
    /// The input is not valid RESP2.
    pub fn is_whole(&mut self, received: &[u8]) -> Result<bool, Malformed> {
        Ok(self.0.scan(received).or(Err(Malformed))?.is_some())
    }
}

/// The commands after a leading `MULTI`; `None` if there is none.
pub(crate) fn bytes_after_multi(commands: &Commands) -> Option<&[u8]> {
    commands.bytes.strip_prefix(b"*1\r\n$5\r\nMULTI\r\n")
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
