//! A blocking RESP connection.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use piccolo_resp::client::{Incoming, Session, encode};
use piccolo_schema::ids::ClusterId;

use crate::command;
use crate::error::{Error, error_from_reply};
use crate::settings::Settings;
use crate::transport::{Stream, is_idle_and_open, read_with_timeout};

/// An authenticated, blocking RESP connection to one node, for publishing or subscribing.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) address: String,
    pub(super) cluster: ClusterId,
    stream: Stream,
    reply_timeout: Duration,
    session: Session,
}

impl Connection {
    /// Connects, authenticates, and names the connection.
    pub(super) fn open(address: &str, settings: &Settings) -> Result<Self, Error> {
        let connection = command::Connection::open(address, settings)?;
        Ok(Self {
            address: address.to_owned(),
            cluster: connection.cluster(),
            stream: connection.into_stream(),
            reply_timeout: settings.options.timeout,
            session: Session::default(),
        })
    }

    /// Whether the node has neither closed the connection nor sent anything.
    pub(super) fn is_idle_and_open(&mut self) -> bool {
        is_idle_and_open(&mut self.stream)
    }

    /// Sends a pipeline of commands.
    pub(super) fn send<'a>(
        &mut self,
        commands: impl IntoIterator<Item = impl AsRef<[&'a [u8]]>>,
    ) -> Result<(), Error> {
        let mut bytes = Vec::new();
        for command in commands {
            encode(command.as_ref(), &mut bytes);
        }
        self.stream
            .write_all(&bytes)
            .and_then(|()| self.stream.flush())
            .map_err(|error| self.unreachable(&error))
    }

    /// Waits for the next reply, and returns its value if it is an integer. Discards the messages
    /// before it. The outer error is a failed connection, and the inner one an error reply.
    pub(super) fn reply(&mut self) -> Result<Result<Option<i64>, Error>, Error> {
        loop {
            match self.next_buffered()? {
                Some(Incoming::Message { .. }) => {}
                Some(Incoming::Error(why)) => return Ok(Err(error_from_reply(why))),
                Some(Incoming::Integer(number)) => return Ok(Ok(Some(number))),
                Some(_) => return Ok(Ok(None)),
                None => {
                    if !self.receive(self.reply_timeout)? {
                        return Err(self.unreachable(&ErrorKind::TimedOut.into()));
                    }
                }
            }
        }
    }

    /// The next value that has been received completely.
    pub(super) fn next_buffered(&mut self) -> Result<Option<Incoming<'_>>, Error> {
        self.session.next_incoming().map_err(|error| Error::Misbehaved {
            address: self.address.clone(),
            detail: error.to_string(),
        })
    }

    /// Waits up to `limit` for more input. Returns whether any arrived.
    pub(super) fn receive(&mut self, limit: Duration) -> Result<bool, Error> {
        self.session.discard_consumed();
        match read_with_timeout(&mut self.stream, self.session.read_buffer(), limit) {
            Ok(0) => Err(self.unreachable(&io::Error::other("the node closed the connection"))),
            Ok(bytes) => {
                self.session.received(bytes);
                Ok(true)
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Ok(false)
            }
            Err(error) => Err(self.unreachable(&error)),
        }
    }

    /// Converts an I/O error of this connection to [`Error::Unreachable`].
    pub(super) fn unreachable(&self, error: &io::Error) -> Error {
        Error::unreachable(&self.address, error)
    }
}

/// Opens a connection to one address after another until `set_up` succeeds, and records that
/// address in `last_address`. The previous one is tried last. Fails with the last error.
pub(super) fn connect_to_any(
    mut addresses: Vec<String>,
    last_address: &mut String,
    settings: &Settings,
    set_up: impl Fn(&mut Connection) -> Result<(), Error>,
) -> Result<Connection, Error> {
    addresses.sort_by_key(|address| address == last_address);
    let connection = settings.try_each_address(addresses, |address| {
        let mut connection = Connection::open(address, settings)?;
        set_up(&mut connection).map(|()| connection)
    })?;
    last_address.clone_from(&connection.address);
    Ok(connection)
}
