//! One RESP command on a blocking connection of its own, outside the measurement.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use piccolo_resp::client::{self, Commands, Session, SessionError};
use piccolo_tls::blocking::Stream;

use crate::protocol::{HandshakeSettings, ProtocolError, handshake};

/// Maximum length of a reply.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Sends the handshake and the command `args`, and returns the command's undecoded reply.
pub(crate) fn call(
    address: SocketAddr,
    setup: &HandshakeSettings,
    args: &[&[u8]],
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let text = |error: std::io::Error| format!("{address}: {error}; is the target running there?");
    let socket = TcpStream::connect_timeout(&address, timeout).map_err(text)?;
    socket.set_read_timeout(Some(timeout)).map_err(text)?;
    let mut stream = match &setup.tls {
        Some(tls) => Stream::connect(socket, tls.config.clone(), &tls.host(address), timeout)
            .map_err(|error| format!("{address}: {error}"))?,
        None => Stream::Clear(socket),
    };
    let (handshake, mut session) = (handshake(setup), Session::with_limit(REPLY_BYTES_MAX));
    let commands = [&handshake.commands().bytes[..], &Commands::of(args).bytes].concat();
    stream.write_all(&commands).map_err(text)?;
    let mut receive = || match session.receive(|buffer| stream.read(buffer)) {
        Ok(replies) => Ok(replies.to_vec()),
        Err(error) => Err(match error.kind() {
            kind if kind == ErrorKind::UnexpectedEof
                || session.has_replies(1) == Err(SessionError::TooLong) =>
            {
                format!("{address}: the reply is incomplete or too long")
            }
            ErrorKind::InvalidData if error.get_ref().is_none() => {
                let what =
                    ProtocolError::malformed_with_excerpt("invalid RESP reply", session.input());
                format!("{address}: {what}")
            }
            _ => text(error),
        }),
    };
    // One by one, since a server may close the connection after a rejection.
    for _ in 0..handshake.commands().count {
        if let Some(why) = error_text(&receive()?) {
            return Err(format!("{address}: {}", ProtocolError::HandshakeRejected(why)));
        }
    }
    receive()
}

/// The message of an error reply.
pub(crate) fn error_text(reply: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(client::error_text(reply)?).into_owned())
}
