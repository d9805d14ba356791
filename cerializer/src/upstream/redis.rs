//! RESP connections to nodes, and their pool. Each serves one HTTP request at a time, since a
//! transaction is connection state, and a slow command would block the commands behind it.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;

use piccolo_resp::client::{Cause, Handshake, IdentityQuery, IdentityStep, ServerError, Session};
use piccolo_schema::database::Database;
use piccolo_schema::ids::ClusterId;
use piccolo_schema::kv::Reason;
use piccolo_tls::asynchronous::Stream;
use tokio::sync::Mutex;

use super::answer::Failure;
use super::connector::Connector;
use super::socket::{CONNECT_TIMEOUT, is_silent};
use super::transport::{poll_receive, send_available};
use crate::credentials::Credentials;
use crate::resp::{self, Commands, Token};

/// Buffer space reserved for each read; most replies are short.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// An authenticated RESP connection.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) address: String,
    /// `None` until [`Self::check_cluster`] has admitted the connection.
    pub(super) cluster: Option<ClusterId>,
    stream: Mutex<Stream>,
    database: Database,
    /// Whether the node has ever accepted `MULTI` on this connection.
    pub(crate) has_run_multi: bool,
}

impl Connection {
    /// Connects and authenticates.
    ///
    /// # Errors
    ///
    /// The node cannot be reached in time, or refuses.
    pub(super) async fn open(address: &str, connector: &Connector) -> Result<Self, Failure> {
        let mut connection = Self::open_without_login(address, connector).await?;
        connection.log_in(&connector.credentials).await?;
        connection.check_cluster(connector).await?;
        Ok(connection)
    }

    pub(super) async fn open_without_login(
        address: &str,
        connector: &Connector,
    ) -> Result<Self, Failure> {
        let stream = Mutex::new(with_connect_timeout(connector.connect(address)).await?);
        Ok(Self {
            address: address.to_owned(),
            cluster: None,
            stream,
            database: Database::FIRST,
            has_run_multi: false,
        })
    }

    /// Fails with [`Reason::Unauthorised`] if the node rejects the credentials.
    pub(super) async fn log_in(&self, credentials: &Credentials) -> Result<(), Failure> {
        let user = (!credentials.is_default_user()).then_some(&credentials.user[..]);
        let login = Handshake::login(user, &credentials.password, None);
        let replies = with_connect_timeout(self.send_setup_commands(login.commands())).await?;
        let Some(why) = login.rejection(&replies) else { return Ok(()) };
        let detail = String::from_utf8_lossy(why).into_owned();
        let reason = match ServerError::of(why) {
            ServerError::NoAuth | ServerError::WrongPassword => Reason::Unauthorised,
            _ => Reason::Busy,
        };
        Err(Failure::Refused { reason, detail })
    }

    /// Fails unless the node belongs to the cluster of `connector`. A login must have succeeded.
    pub(super) async fn check_cluster(&mut self, connector: &Connector) -> Result<(), Failure> {
        let mut query = IdentityQuery::default();
        while self.cluster.is_none() {
            let reply = with_connect_timeout(self.send_setup_commands(&query.command())).await?;
            match query.on_reply(&reply) {
                IdentityStep::Done(identity) => {
                    self.cluster = Some(connector.admit(&self.address, &identity)?);
                }
                IdentityStep::Ask(next) => query = next,
                IdentityStep::Refused(why) => {
                    let detail = String::from_utf8_lossy(&why).into_owned();
                    return Err(Failure::Refused { reason: Reason::Busy, detail });
                }
            }
        }
        Ok(())
    }

    /// Selects `database` and waits for the reply: commands pipelined behind a rejected SELECT
    /// would run in the wrong database. Does nothing if it is already selected.
    ///
    /// # Errors
    ///
    /// As [`Self::open`].
    pub(crate) async fn select(self, database: Database) -> Result<Self, Failure> {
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
    pub(super) fn into_stream(self) -> Stream {
        self.stream.into_inner()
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
    pub(crate) async fn exchange(
        &self,
        commands: &Commands,
        mut fits: impl FnMut(usize) -> bool,
    ) -> io::Result<Option<Vec<u8>>> {
        let (mut unsent, mut session) = (commands.bytes.as_slice(), Session::default());
        let mut stream = self.stream.lock().await;
        while !session.has_replies(commands.count).map_err(io::Error::other)? {
            let replies = session.input();
            replies.reserve(READ_BUFFER_BYTES);
            poll_fn(|cx| {
                // A node that closes the connection has said why, and a write can fail before the
                // runtime reports that as readable. So only a failed read ends the exchange.
                if send_available(&mut stream, cx, &mut unsent).is_err() {
                    unsent = &[];
                }
                poll_receive(&mut stream, cx, replies)
            })
            .await
            .map_err(|error| protocol_error(replies).unwrap_or(error))?;
            if !fits(replies.len()) {
                return Ok(None);
            }
        }
        Ok(Some(std::mem::take(session.input())))
    }
}

/// The error with which the node has closed the connection, if `replies` end with one.
fn protocol_error(replies: &[u8]) -> Option<io::Error> {
    let Token::Error(why) = resp::tokens(replies).last()? else { return None };
    matches!(ServerError::of(why), ServerError::Generic(Cause::Protocol | Cause::ArgumentTooLong))
        .then(|| io::Error::other(String::from_utf8_lossy(why)))
}

/// Runs a setup step, which precedes any client command, under the connect timeout.
async fn with_connect_timeout<T>(step: impl Future<Output = io::Result<T>>) -> Result<T, Failure> {
    let done = tokio::time::timeout(CONNECT_TIMEOUT, step).await;
    done.unwrap_or_else(|elapsed| Err(elapsed.into()))
        .map_err(|why| Failure::Connect(why.to_string()))
}

/// The pool of idle RESP connections to all nodes, oldest first.
#[derive(Debug, Default)]
pub(crate) struct IdlePool(RefCell<Vec<Connection>>);

impl IdlePool {
    /// The pool size: as many as can be in use at once by default (`--bodies-max`).
    const CONNECTIONS_MAX: usize = 64;
    /// More than the length of any protocol error.
    const ERROR_BYTES_MAX: usize = 256;

    /// Takes a connection to `address` that is still open. Drops the closed ones that it finds on
    /// the way.
    pub(crate) fn take(&self, address: &str) -> Option<Connection> {
        let mut idle = self.0.borrow_mut();
        loop {
            let at = idle.iter().rposition(|connection| connection.address == address)?;
            let mut connection = idle.remove(at);
            if is_silent(connection.stream.get_mut().socket()) {
                return Some(connection);
            }
        }
    }

    /// As [`Self::take`], and drops the connections to a cluster that has been replaced.
    pub(super) fn take_for(&self, address: &str, connector: &Connector) -> Option<Connection> {
        let cluster = connector.guard.cluster();
        std::iter::from_fn(|| self.take(address))
            .find(|it| it.cluster.is_none_or(|it| it == cluster))
    }

    /// Returns a connection to the pool. All its replies must have arrived. A full pool drops its
    /// oldest connection.
    pub(crate) fn put_back(&self, connection: Connection) {
        self.0.borrow_mut().push(connection);
        self.shrink_to(Self::CONNECTIONS_MAX);
    }

    /// As [`Self::put_back`], unless the node is about to close the connection after `replies`.
    pub(crate) fn put_back_after(&self, connection: Connection, replies: &[u8]) {
        // Only the last line is parsed. A value that looks like the error just costs a connection.
        let tail = &replies[replies.len().saturating_sub(Self::ERROR_BYTES_MAX)..];
        let last_line = tail.split_inclusive(|byte| *byte == b'\n').next_back();
        if last_line.and_then(protocol_error).is_none() {
            self.put_back(connection);
        }
    }

    /// Drops the connections that their node has closed.
    pub(crate) fn check(&self) {
        self.0
            .borrow_mut()
            .retain_mut(|connection| is_silent(connection.stream.get_mut().socket()));
    }

    /// Drops the oldest connections beyond `count`.
    pub(crate) fn shrink_to(&self, count: usize) {
        let mut idle = self.0.borrow_mut();
        let excess = idle.len().saturating_sub(count);
        idle.drain(..excess);
    }

    /// The number of idle connections.
    pub(crate) fn count(&self) -> usize {
        self.0.borrow().len()
    }
}
