//! Connections that speak RESP. Each serves one request at a time, since a transaction is the state
//! of its connection, and a slow command would hold up those behind it.

use std::cell::RefCell;
use std::io;

use piccolo_schema::database::Database;
use piccolo_schema::kv::Reason;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::answer::Failure;
use super::channel::Endpoint;
use super::socket::{CONNECT_LIMIT, is_silent};
use crate::resp::{self, Commands, Progress, Token};

/// Room for the first read; most replies are short.
const READ_BYTES: usize = 4 << 10;

/// A connection that the node has let in.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: TcpStream,
    database: Database,
}

impl Connection {
    /// Connects, and says the password.
    ///
    /// # Errors
    ///
    /// The node cannot be reached in time, or refuses.
    pub async fn open(endpoint: &Endpoint) -> Result<Self, Failure> {
        let (connection, replies) = in_time(Self::greet(endpoint)).await?;
        // PING decides: a node that needs no password refuses AUTH, and serves all the same.
        let Some(Token::Error(why)) = resp::tokens(&replies).last() else { return Ok(connection) };
        let reason = if why.starts_with(b"NOAUTH") { Reason::Unauthorised } else { Reason::Busy };
        Err(Failure::Refused { reason, detail: String::from_utf8_lossy(why).into_owned() })
    }

    async fn greet(endpoint: &Endpoint) -> io::Result<(Self, Vec<u8>)> {
        let stream = TcpStream::connect(&endpoint.address).await?;
        stream.set_nodelay(true)?;
        let connection =
            Self { address: endpoint.address.clone(), stream, database: Database::FIRST };
        let mut greeting = Commands::default();
        if let Some(password) = &endpoint.password {
            greeting.push(&["AUTH", password]);
        }
        greeting.push(&["PING"]);
        let replies = connection.ask_briefly(&greeting).await?;
        Ok((connection, replies))
    }

    /// Goes to `database`, and waits for that: commands behind a SELECT that is refused would be
    /// executed in another.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub async fn select(self, database: Database) -> Result<Self, Failure> {
        if database == self.database {
            return Ok(self);
        }
        let select = Commands::of(&["SELECT", &database.to_string()]);
        let replies = in_time(self.ask_briefly(&select)).await?;
        if let Some(Token::Error(why)) = resp::tokens(&replies).next() {
            let detail = String::from_utf8_lossy(why).into_owned();
            return Err(Failure::Refused { reason: Reason::Malformed, detail });
        }
        Ok(Self { database, ..self })
    }

    async fn ask_briefly(&self, commands: &Commands) -> io::Result<Vec<u8>> {
        let replies = self.exchange(commands, |bytes| bytes < READ_BYTES).await?;
        Ok(replies.ok_or(io::ErrorKind::InvalidData)?)
    }

    /// The replies to `commands`; `None` once `fits` says no to the bytes of them so far. Reads
    /// while it writes, since a node takes no more from a client that does not listen.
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
                unsent = &unsent[moved(self.stream.try_write(unsent))?..];
            }
            replies.reserve(READ_BYTES);
            moved(self.stream.try_read_buf(&mut replies))?;
            if !fits(replies.len()) {
                return Ok(None);
            }
        }
        Ok(Some(replies))
    }
}

/// A step before any command of a client is sent.
async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, Failure> {
    let done = tokio::time::timeout(CONNECT_LIMIT, step).await;
    done.unwrap_or_else(|late| Err(late.into())).map_err(|why| Failure::Connect(why.to_string()))
}

/// Bytes that a read or write has moved, which are none if it would have had to wait.
fn moved(tried: io::Result<usize>) -> io::Result<usize> {
    match tried {
        Ok(0) => Err(io::Error::other("the node closed the connection")),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        other => other,
    }
}

/// Connections with nothing under way, to whichever node; the oldest first.
#[derive(Debug, Default)]
pub struct Idle(RefCell<Vec<Connection>>);

impl Idle {
    /// How many are kept at most: as many as are in use at once by default (`--bodies-max`).
    const MAX: usize = 64;

    /// One to `address` that is still open.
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

    /// Keeps one whose replies have all come.
    pub fn put_back(&self, connection: Connection) {
        let mut idle = self.0.borrow_mut();
        if idle.len() == Self::MAX {
            idle.remove(0);
        }
        idle.push(connection);
    }

    /// Closes those that their node has closed.
    pub fn check(&self) {
        self.0.borrow_mut().retain(|connection| is_silent(&connection.stream));
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.0.borrow().len()
    }
}
