//! RESP connections to nodes, and their pool. Each serves one HTTP request at a time, since a
//! transaction is connection state, and a slow command would block the commands behind it.

use std::cell::RefCell;
use std::io;

use piccolo_schema::database::Database;
use piccolo_schema::kv::Reason;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::answer::Failure;
use super::channel::Endpoint;
use super::socket::{CONNECT_TIMEOUT, is_silent};
use crate::resp::{self, Commands, Progress, Token};

pub use crate::deprecated::upstream_redis::*;

/// Buffer space reserved for each read; most replies are short.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// An authenticated RESP connection.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: TcpStream,
    database: Database,
}

impl Connection {
    /// Connects and authenticates.
    ///
    /// # Errors
    ///
    /// The node cannot be reached in time, or refuses.
    pub async fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let (connection, replies) =
            with_connect_timeout(Self::connect_and_authenticate(endpoint)).await?;
        // The reply to PING decides: a node without a password rejects AUTH but still serves.
        let Some(Token::Error(why)) = resp::tokens(&replies).last() else { return Ok(connection) };
        let reason = if why.starts_with(b"NOAUTH") { Reason::Unauthorised } else { Reason::Busy };
        Err(Failure::Refused { reason, detail: String::from_utf8_lossy(why).into_owned() })
    }

    /// Connects, and sends AUTH if there is a password, then PING. Returns the replies unchecked.
    async fn connect_and_authenticate(endpoint: &Endpoint) -> io::Result<(Self, Vec<u8>)> {
        let stream = TcpStream::connect(&endpoint.address).await?;
        stream.set_nodelay(true)?;
        let connection =
            Self { address: endpoint.address.clone(), stream, database: Database::FIRST };
        let mut greeting = Commands::default();
        if let Some(password) = &endpoint.password {
            greeting.push(&["AUTH", password]);
        }
        greeting.push(&["PING"]);
        let replies = connection.send_setup_commands(&greeting).await?;
        Ok((connection, replies))
    }

    /// Selects `database` and waits for the reply: commands pipelined behind a rejected SELECT
    /// would run in the wrong database. Does nothing if it is already selected.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub async fn select(self, database: Database) -> Result<Self, Failure> {
        if database == self.database {
            return Ok(self);
        }
        let select = Commands::of(&["SELECT", &database.to_string()]);
        let replies = with_connect_timeout(self.send_setup_commands(&select)).await?;
        if let Some(Token::Error(why)) = resp::tokens(&replies).next() {
            let detail = String::from_utf8_lossy(why).into_owned();
            return Err(Failure::Refused { reason: Reason::Malformed, detail });
        }
        Ok(Self { database, ..self })
    }

    /// The socket, for a caller that does not alternate between commands and replies.
    pub(super) fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Sends `commands` and returns their replies. Fails if those reach `READ_BUFFER_BYTES`.
    async fn send_setup_commands(&self, commands: &Commands) -> io::Result<Vec<u8>> {
        let replies = self.exchange(commands, |bytes| bytes < READ_BUFFER_BYTES).await?;
        Ok(replies.ok_or(io::ErrorKind::InvalidData)?)
    }

    /// Sends `commands` and returns their replies; `None` once `fits` rejects the number of bytes
    /// received so far. Reads while it writes, since a node applies backpressure to a client that
    /// does not read its replies.
    ///
    /// # Errors
    ///
    /// The connection broke. Any of the commands may have been executed.
    pub async fn exchange(
        &self,
        commands: &Commands,
        mut fits: impl FnMut(usize) -> bool,
    ) -> io::Result<Option<Vec<u8>>> {
        let (mut unsent, mut replies) = (commands.bytes.as_slice(), Vec::new());
        let mut progress = Progress::of(commands);
        while !progress.is_whole(&replies).map_err(io::Error::other)? {
            if unsent.is_empty() {
                self.stream.readable().await?;
            } else {
                self.stream.ready(Interest::READABLE | Interest::WRITABLE).await?;
                unsent = &unsent[transferred_bytes(self.stream.try_write(unsent))?..];
            }
            replies.reserve(READ_BUFFER_BYTES);
            transferred_bytes(self.stream.try_read_buf(&mut replies))?;
            if !fits(replies.len()) {
                return Ok(None);
            }
        }
        Ok(Some(replies))
    }
}

/// Runs a setup step, which precedes any client command, under the connect timeout.
async fn with_connect_timeout<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, Failure> {
    let done = tokio::time::timeout(CONNECT_TIMEOUT, step).await;
    done.unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|why| Failure::Connect(why.to_string()))
}

/// The bytes that a nonblocking read or write transferred; 0 if it would block. A result of 0 bytes
/// means that the node has closed the connection, and becomes an error.
pub(crate) fn transferred_bytes(result: io::Result<usize>) -> io::Result<usize> {
    match result {
        Ok(0) => Err(io::Error::other("the node closed the connection")),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        other => other,
    }
}

/// The pool of idle RESP connections to all nodes, oldest first.
#[derive(Debug, Default)]
pub struct IdlePool(RefCell<Vec<Connection>>);

impl IdlePool {
    /// The pool size: as many as can be in use at once by default (`--bodies-max`).
    const CONNECTIONS_MAX: usize = 64;

    /// Takes a connection to `address` that is still open. Drops the closed ones that it finds on
    /// the way.
    pub fn take(&self, address: &str) -> Option<Connection> {
        let mut idle = self.0.borrow_mut();
        loop {
            let at = idle.iter().rposition(|connection| connection.address == address)?;
            let connection = idle.remove(at);
            if is_silent(&connection.stream) {
                return Some(connection);
            }
        }
    }

    /// Returns a connection to the pool. All its replies must have arrived. A full pool drops its
    /// oldest connection.
    pub fn put_back(&self, connection: Connection) {
        let mut idle = self.0.borrow_mut();
        if idle.len() == Self::CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.push(connection);
    }

    /// Drops the connections that their node has closed.
    pub fn check(&self) {
        self.0.borrow_mut().retain(|connection| is_silent(&connection.stream));
    }

    /// The number of idle connections.
    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }
}
