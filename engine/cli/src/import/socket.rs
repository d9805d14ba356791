//! A blocking RESP client socket: sends commands, and receives whole replies.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, BufWriter, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_resp::value::{self, NotAReply, Token};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_tls::blocking::Stream;
use piccolo_tls::host_of;
use piccolo_tls::rustls::ClientConfig;

use super::address::Address;
use crate::interrupt::{self, CLEAN_UP_TIMEOUT};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The socket's read and write timeout: twice the longest time that a command waits in a node for a
/// leader.
const IO_TIMEOUT: Duration = Duration::from_secs(30);
const IO_BUFFER_BYTES: usize = 64 << 10;
/// The longest reply that is accepted: room for the longest value, or for a page of the longest
/// keys.
const REPLY_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// A blocking connection that sends commands and returns whole replies. An error of the kind
/// `InvalidData` means that the other side does not speak RESP.
pub struct RespSocket {
    stream: Stream,
    received: Vec<u8>,
    /// Bytes of `received` that were already returned as replies.
    consumed_bytes: usize,
    reply_bytes_max: usize,
}

impl fmt::Debug for RespSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RespSocket").finish_non_exhaustive()
    }
}

impl RespSocket {
    /// Connects with the timeouts and the limit of an import.
    pub(super) fn connect(Address { host_and_port, tls, .. }: &Address) -> io::Result<Self> {
        let socket = Self::open(host_and_port, tls.clone(), CONNECT_TIMEOUT, REPLY_BYTES_MAX)?;
        let timeout = if interrupt::is_requested() { CLEAN_UP_TIMEOUT } else { IO_TIMEOUT };
        socket.set_timeout(timeout).map(|()| socket)
    }

    /// Connects to the first resolved address that accepts within `timeout`.
    ///
    /// # Errors
    ///
    /// If none does, or the TLS handshake fails.
    pub fn open(
        host_and_port: &str,
        tls: Option<Arc<ClientConfig>>,
        timeout: Duration,
        reply_bytes_max: usize,
    ) -> io::Result<Self> {
        let mut stream = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in host_and_port.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, timeout));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        let stream = match tls {
            Some(tls) => Stream::connect(stream, tls, host_of(host_and_port), timeout)?,
            None => Stream::Clear(stream),
        };
        Ok(Self { stream, received: Vec::new(), consumed_bytes: 0, reply_bytes_max })
    }

    /// Sets the timeout of each read and write.
    ///
    /// # Errors
    ///
    /// If it is zero.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.socket().set_read_timeout(Some(timeout))?;
        self.stream.socket().set_write_timeout(Some(timeout))
    }

    /// Sends encoded commands.
    ///
    /// # Errors
    ///
    /// Those of the socket.
    pub fn send_bytes(&mut self, commands: &[u8]) -> io::Result<()> {
        self.stream.write_all(commands)?;
        self.stream.flush()
    }

    pub(super) fn send<'a>(
        &mut self,
        requests: impl IntoIterator<Item = &'a Request>,
    ) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(IO_BUFFER_BYTES, &mut self.stream);
        requests.into_iter().try_for_each(|request| out.write_all(&request.bytes))?;
        out.flush()
    }

    /// Receives the reply to `request`. For a transaction: its first error, or else its results.
    pub(super) fn receive_result(&mut self, request: &Request) -> io::Result<Cow<'_, [u8]>> {
        let is_error = |reply: &&[u8]| reply.starts_with(b"-");
        let mut refusal = None;
        for _ in 1..request.command_count {
            refusal = refusal.or(Some(self.receive()?).filter(is_error).map(Vec::from));
        }
        let last = self.receive()?;
        let results = value::array_items(last).filter(|_| request.command_count > 1);
        let failure = results.and_then(|mut results| results.find(is_error));
        Ok(refusal.map_or(failure.unwrap_or(last).into(), Cow::Owned))
    }

    /// Blocks until the next whole reply has arrived, and returns its raw bytes.
    ///
    /// # Errors
    ///
    /// Those of the socket, and `InvalidData` for a reply that is malformed or too long.
    pub fn receive(&mut self) -> io::Result<&[u8]> {
        let mut scanner = ReplyScanner::default();
        loop {
            let start = self.consumed_bytes;
            match scanner.reply_length(&self.received[start..]) {
                Ok(Some(bytes)) if bytes <= self.reply_bytes_max => {
                    self.consumed_bytes += bytes;
                    return Ok(&self.received[start..self.consumed_bytes]);
                }
                Ok(None) if self.received.len() - start < self.reply_bytes_max => self.read()?,
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }

    /// Blocks until bytes have arrived, and returns at most `bytes_max` of them.
    pub(super) fn receive_raw(&mut self, bytes_max: usize) -> io::Result<&[u8]> {
        if self.consumed_bytes == self.received.len() {
            self.read()?;
        }
        let start = self.consumed_bytes;
        self.consumed_bytes += bytes_max.min(self.received.len() - start);
        Ok(&self.received[start..self.consumed_bytes])
    }

    /// Discards the consumed bytes and appends one read from the socket. End of stream is an error.
    fn read(&mut self) -> io::Result<()> {
        self.received.drain(..std::mem::take(&mut self.consumed_bytes));
        let mut chunk = vec![0; IO_BUFFER_BYTES];
        let bytes = loop {
            match self.stream.read(&mut chunk) {
                // The kernel does not restart a read with a timeout after a signal.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {
                    if interrupt::is_requested() {
                        self.set_timeout(CLEAN_UP_TIMEOUT)?;
                    }
                }
                outcome => break outcome?,
            }
        };
        self.received.extend_from_slice(&chunk[..bytes]);
        if bytes == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

/// Finds the end of one RESP2 reply. It resumes where it stopped, since scanning from the start
/// after each read would take quadratic time for a long array.
#[derive(Default)]
struct ReplyScanner {
    scanned_bytes: usize,
    /// Array elements that are announced and not scanned yet.
    elements_left: u64,
}

impl ReplyScanner {
    /// The length of the reply at the start of `bytes`; `None` if it is incomplete.
    fn reply_length(&mut self, bytes: &[u8]) -> Result<Option<usize>, NotAReply> {
        while let Some((token, length)) = value::first_token(&bytes[self.scanned_bytes..])? {
            self.scanned_bytes += length;
            if let Token::Array(elements) = token {
                self.elements_left += u64::from(elements);
            }
            match self.elements_left.checked_sub(1) {
                Some(left) => self.elements_left = left,
                None => return Ok(Some(self.scanned_bytes)),
            }
        }
        Ok(None)
    }
}

/// One command, or the commands of a transaction: the unit of retry.
#[derive(Default)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    pub(super) command_count: usize,
}

impl Request {
    /// Appends a command. It is encoded like a reply that is an array of bulk strings.
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        self.command_count += 1;
        self.bytes.reserve(words.iter().map(|word| word.len() + 16).sum());
        let mut array = Reply::new(&mut self.bytes, false);
        array.array(words.len());
        for word in words {
            array.bulk(word);
        }
    }
}

pub(crate) fn encode_command(words: &[&[u8]]) -> Request {
    let mut request = Request::default();
    request.push(words);
    request
}

/// The code of an error reply. For EXECABORT, the code of the error that caused it.
pub(crate) fn error_code(reply: &[u8]) -> Option<&str> {
    let text = reply.strip_prefix(b"-")?;
    let text = text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text);
    str::from_utf8(text.split(u8::is_ascii_whitespace).next()?).ok()
}

/// The text of a status or error reply, without control characters.
pub(crate) fn status_or_error_text(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply.get(1..).unwrap_or_default());
    text.trim_end().trim_end_matches('.').replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_at_the_same_byte_however_it_arrives() {
        for reply in
            ["+OK\r\n", "*0\r\n", "*-1\r\n", "*3\r\n*0\r\n*2\r\n$2\r\n\r\n\r\n$-1\r\n:1\r\n"]
        {
            let mut scanner = ReplyScanner::default();
            for cut in 0..reply.len() {
                assert_eq!(scanner.reply_length(&reply.as_bytes()[..cut]), Ok(None), "{reply:?}");
            }
            let with_next = format!("{reply}:2\r\n");
            assert_eq!(scanner.reply_length(with_next.as_bytes()), Ok(Some(reply.len())));
        }
        assert_eq!(ReplyScanner::default().reply_length(b"HTTP/1.1 400\r\n"), Err(NotAReply));
    }

    #[test]
    fn complete_elements_are_not_scanned_again() {
        let mut scanner = ReplyScanner::default();
        assert_eq!(scanner.reply_length(b"*2\r\n:1\r\n:2"), Ok(None));
        assert_eq!(scanner.reply_length(b"xxxxxxxx:2\r\n"), Ok(Some(12)));
    }
}
