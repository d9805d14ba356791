//! RESP from the side of a client: commands out, whole replies in.

use std::io::{self, BufWriter, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use piccolo_schema::limits::VALUE_BYTES_MAX;

use crate::resp::{Reply, value};

const CONNECT_PATIENCE: Duration = Duration::from_secs(5);
/// Twice what the longest command waits in a node for a leader.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const PIECE_BYTES: usize = 64 << 10;
/// Room for the longest value, or for a page of the longest keys.
const REPLY_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;

/// One socket. An error of the kind `InvalidData` means that the other side speaks no RESP.
pub(super) struct Wire {
    stream: TcpStream,
    received: Vec<u8>,
    /// Bytes of `received` that were given out.
    taken: usize,
}

impl Wire {
    pub(super) fn connect(host_and_port: &str) -> io::Result<Self> {
        let mut stream = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in host_and_port.to_socket_addrs()? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_PATIENCE));
        }
        let stream = stream?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        stream.set_write_timeout(Some(SILENCE_MAX))?;
        Ok(Self { stream, received: Vec::new(), taken: 0 })
    }

    pub(super) fn send<'a>(
        &mut self,
        commands: impl IntoIterator<Item = &'a Vec<u8>>,
    ) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(PIECE_BYTES, &self.stream);
        commands.into_iter().try_for_each(|command| out.write_all(command))?;
        out.flush()
    }

    pub(super) fn receive(&mut self) -> io::Result<&[u8]> {
        loop {
            let start = self.taken;
            match value::skip(&self.received[start..]) {
                Ok(Some(bytes)) => {
                    self.taken += bytes;
                    return Ok(&self.received[start..self.taken]);
                }
                Ok(None) if self.received.len() - start < REPLY_BYTES_MAX => self.read()?,
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }

    fn read(&mut self) -> io::Result<()> {
        self.received.drain(..std::mem::take(&mut self.taken));
        let mut piece = vec![0; PIECE_BYTES];
        let bytes = self.stream.read(&mut piece)?;
        self.received.extend_from_slice(&piece[..bytes]);
        if bytes == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

/// A command as it is sent, which is how an array of strings is written in a reply.
pub(super) fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
    let mut array = Reply::new(&mut bytes, false);
    array.array(words.len());
    for word in words {
        array.bulk(word);
    }
    bytes
}

/// The first word of a reply that is an error.
pub(super) fn error_code(reply: &[u8]) -> Option<&str> {
    str::from_utf8(reply.strip_prefix(b"-")?.split(u8::is_ascii_whitespace).next()?).ok()
}

/// The words of a status or an error, fit for a terminal.
pub(super) fn words(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply.get(1..).unwrap_or_default());
    text.trim_end().trim_end_matches('.').replace(char::is_control, " ")
}
