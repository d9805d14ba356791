//! One RESP command on a blocking connection of its own, outside the measurement.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use piccolo_resp::value::skip;
use piccolo_tls::blocking::Stream;

use crate::protocol::{HandshakeSettings, ProtocolError, encode_command, handshake_commands};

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
    let handshake = handshake_commands(setup);
    let mut out = handshake.concat();
    encode_command(args, &mut out);
    stream.write_all(&out).map_err(text)?;
    let (mut input, mut chunk) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        let bytes = stream.read(&mut chunk).map_err(text)?;
        if bytes == 0 || input.len() > REPLY_BYTES_MAX {
            return Err(format!("{address}: the reply is incomplete or too long"));
        }
        input.extend_from_slice(&chunk[..bytes]);
        let reply = reply_after_handshake(&input, handshake.len());
        if let Some(reply) = reply.map_err(|error| format!("{address}: {error}"))? {
            return Ok(reply.to_vec());
        }
    }
}

/// The message of an error reply.
pub(crate) fn error_text(reply: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(reply.strip_prefix(b"-")?.trim_ascii()).into_owned())
}

fn reply_after_handshake(
    input: &[u8],
    handshake_replies: usize,
) -> Result<Option<&[u8]>, ProtocolError> {
    let invalid = |_| ProtocolError::malformed_with_excerpt("invalid RESP reply", input);
    let Some(length) = skip(input).map_err(invalid)? else { return Ok(None) };
    let (reply, rest) = input.split_at(length);
    match (handshake_replies, error_text(reply)) {
        (0, _) => Ok(Some(reply)),
        (_, Some(why)) => Err(ProtocolError::HandshakeRejected(why)),
        (left, None) => reply_after_handshake(rest, left - 1),
    }
}
