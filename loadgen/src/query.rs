//! RESP commands on a blocking connection of their own, outside the measurement.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use piccolo_resp::client::{self, Commands, IdentityQuery, Session, SessionError};
use piccolo_schema::identity::Identity;
use piccolo_tls::blocking::Stream;

use crate::link::{LinkError, admit};
use crate::protocol::{HandshakeSettings, ProtocolError, handshake, handshake_error};

/// Maximum length of a reply.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Sends the handshake and the command `args`, and returns the command's undecoded reply.
pub(crate) fn call(
    address: SocketAddr,
    setup: &HandshakeSettings,
    args: &[&[u8]],
    timeout: Duration,
) -> Result<Vec<u8>, String> {
    let call = || {
        let mut connection = Connection::to(address, setup, timeout)?;
        if let Some(guard) = &setup.guard {
            admit(guard, address, &connection.identify()?)?;
        }
        connection.call(&Commands::of(args))
    };
    call().map_err(|error: LinkError| {
        setup.guard.iter().for_each(|guard| error.report_to(guard, address));
        let hint =
            if let LinkError::Socket(_) = error { "; is the target running there?" } else { "" };
        format!("{address}: {error}{hint}")
    })
}

/// Whether the server accepts connections, but names no cluster of Piccolo. A proxy may even close
/// a connection that asks.
pub(crate) fn hides_cluster(
    address: SocketAddr,
    setup: &HandshakeSettings,
    timeout: Duration,
) -> bool {
    connect(address, timeout).is_ok_and(|socket| {
        let identity =
            Connection::open(socket, address, setup, timeout).and_then(|mut it| it.identify());
        match identity {
            Ok(Identity::Node { .. }) => false,
            Err(LinkError::Protocol(error)) => error.is_permanent(),
            // A node that is slow now must still be checked later.
            Err(LinkError::Socket(error)) => error.kind() != ErrorKind::WouldBlock,
            _ => true,
        }
    })
}

/// The message of an error reply.
pub(crate) fn error_text(reply: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(client::error_text(reply)?).into_owned())
}

fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = TcpStream::connect_timeout(&address, timeout)?;
    socket.set_read_timeout(Some(timeout)).map(|()| socket)
}

/// A connection, with TLS if `setup` has it, on which nothing was sent yet.
pub(crate) fn open_stream(
    address: SocketAddr,
    setup: &HandshakeSettings,
    timeout: Duration,
) -> Result<Stream, LinkError> {
    start_tls(connect(address, timeout)?, address, setup, timeout)
}

fn start_tls(
    socket: TcpStream,
    address: SocketAddr,
    setup: &HandshakeSettings,
    timeout: Duration,
) -> Result<Stream, LinkError> {
    let Some(tls) = &setup.tls else { return Ok(Stream::Clear(socket)) };
    Stream::connect(socket, tls.config.clone(), &tls.host(address), timeout)
        .map_err(LinkError::Query)
}

/// A RESP connection that has logged in.
pub(crate) struct Connection {
    stream: Stream,
    session: Session,
}

impl Connection {
    pub(crate) fn to(
        address: SocketAddr,
        setup: &HandshakeSettings,
        timeout: Duration,
    ) -> Result<Self, LinkError> {
        Self::open(connect(address, timeout)?, address, setup, timeout)
    }

    fn open(
        socket: TcpStream,
        address: SocketAddr,
        setup: &HandshakeSettings,
        timeout: Duration,
    ) -> Result<Self, LinkError> {
        let stream = start_tls(socket, address, setup, timeout)?;
        let mut connection = Self { stream, session: Session::with_limit(REPLY_BYTES_MAX) };
        let handshake = handshake(setup);
        connection.stream.write_all(&handshake.commands().bytes)?;
        // One by one, since a server may close the connection after a rejection.
        for _ in 0..handshake.commands().count {
            if let Some(why) = client::error_text(&connection.receive()?) {
                return Err(handshake_error(why).into());
            }
        }
        Ok(connection)
    }

    pub(crate) fn identify(&mut self) -> Result<Identity, LinkError> {
        let identity = IdentityQuery::default().run(|query| self.call(query))?;
        Ok(identity.map_err(|why| handshake_error(&why))?)
    }

    pub(crate) fn call(&mut self, command: &Commands) -> Result<Vec<u8>, LinkError> {
        self.stream.write_all(&command.bytes)?;
        self.receive()
    }

    fn receive(&mut self) -> Result<Vec<u8>, LinkError> {
        let Self { stream, session } = self;
        let error = match session.receive(|buffer| stream.read(buffer)) {
            Ok(reply) => return Ok(reply.to_vec()),
            Err(error) => error,
        };
        Err(match error.kind() {
            kind if kind == ErrorKind::UnexpectedEof
                || session.has_replies(1) == Err(SessionError::TooLong) =>
            {
                LinkError::Query(io::Error::other("the reply is incomplete or too long"))
            }
            ErrorKind::InvalidData if error.get_ref().is_none() => {
                ProtocolError::malformed_with_excerpt("invalid RESP reply", session.input()).into()
            }
            _ => error.into(),
        })
    }
}
