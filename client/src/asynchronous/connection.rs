//! An async RESP connection: a `ConnectionState` over a stream.

use std::io;
use std::net::Shutdown;
use std::time::Duration;

use piccolo_resp::client::{Commands, IdentityQuery, IdentityStep, Session};
use piccolo_schema::database::Database;
use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::transport::{Stream, connect, is_idle_and_open, socket, within};
use crate::command::{ConnectionState, Pipeline, Replies, Value};
use crate::error::{Error, error_from_reply};
use crate::link::IN_FLIGHT_BYTES_MAX;
use crate::settings::Settings;

/// The async form of [`command::Connection`](crate::command::Connection). Canceling any call but
/// [`Self::receive`] closes the connection, and later calls fail.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    state: ConnectionState,
    timeout: Duration,
}

#[expect(clippy::missing_errors_doc, reason = "each method links to its blocking form")]
impl Connection {
    /// The node's address.
    pub fn address(&self) -> &str {
        self.state.address()
    }

    /// Sets [how long to wait](crate::command::Connection::set_timeout) for the node.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// [Sends a command](crate::command::Connection::command), and returns its reply.
    pub async fn command(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Value, Error> {
        let pipeline = Pipeline::for_own_connection(&[command])?;
        self.exchange(&pipeline).await?.remove(0)
    }

    /// [Sends commands together](crate::command::Connection::pipeline).
    pub async fn pipeline<A: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[A]>],
    ) -> Result<Vec<Result<Value, Error>>, Error> {
        self.exchange(&Pipeline::for_own_connection(commands)?).await
    }

    /// [Sends a command without waiting](crate::command::Connection::send) for a reply.
    pub async fn send(&mut self, command: &[impl AsRef<[u8]>]) -> Result<(), Error> {
        self.exchange(&Pipeline::without_replies(command)?).await.map(drop)
    }

    /// [The next reply or message](crate::command::Connection::receive). Canceling loses nothing.
    pub async fn receive(&mut self) -> Result<Option<Value>, Error> {
        self.state.check_usable()?;
        let value = self.read_value().await;
        self.state.finish_receive(value)
    }

    /// Connects to a node of the client's cluster, and logs in.
    pub(super) async fn open(address: &str, settings: &Settings) -> Result<Self, Error> {
        let handshake = Self::handshake(address, settings).await;
        let (mut connection, cluster) = settings.admit(address, handshake)?;
        connection.state.cluster = cluster;
        Ok(connection)
    }

    async fn handshake(address: &str, settings: &Settings) -> Result<(Self, Identity), Error> {
        let stream = connect(address, settings)
            .await
            .map_err(|error| Error::unreachable(address, &error))?;
        let mut connection = Self {
            stream,
            state: ConnectionState::new(address),
            timeout: settings.options.timeout,
        };
        let login = settings.login();
        let replies = connection.exchange(&Pipeline::of(login.commands())).await;
        ConnectionState::finish_login(&login, replies)?;
        let mut query = IdentityQuery::default();
        loop {
            let reply = within(connection.timeout, connection.call_raw(&query.command())).await;
            match query.on_reply(&reply.map_err(|error| Error::unreachable(address, &error))?) {
                IdentityStep::Done(identity) => return Ok((connection, identity)),
                IdentityStep::Ask(next) => query = next,
                IdentityStep::Refused(why) => return Err(error_from_reply(&why)),
            }
        }
    }

    /// The encoded reply to one command.
    async fn call_raw(&mut self, command: &Commands) -> io::Result<Vec<u8>> {
        self.stream.write_all(&command.bytes).await?;
        self.stream.flush().await?;
        let mut session = Session::default();
        while !session.has_replies(1).map_err(io::Error::other)? {
            match self.stream.read(session.read_buffer()).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                bytes => session.received(bytes),
            }
        }
        Ok(std::mem::take(session.input()))
    }

    pub(super) fn is_reusable(&self, cluster: ClusterId) -> bool {
        self.state.cluster == cluster && self.state.is_reusable() && is_idle_and_open(&self.stream)
    }

    pub(super) async fn select(&mut self, database: Database) -> Result<(), Error> {
        let Some(select) = self.state.select_command(database) else { return Ok(()) };
        let replies = self.exchange(&select).await;
        self.state.finish_select(database, replies)
    }

    pub(super) async fn exchange(&mut self, pipeline: &Pipeline) -> Result<Replies, Error> {
        self.state.begin(pipeline)?;
        let guard = CloseUnlessFinished(self);
        let transfer = guard.0.transfer(pipeline).await;
        guard.0.state.finish(transfer)
    }

    async fn transfer(&mut self, pipeline: &Pipeline) -> io::Result<()> {
        for window in &pipeline.windows {
            for chunk in window.bytes.chunks(IN_FLIGHT_BYTES_MAX) {
                within(self.timeout, self.stream.write_all(chunk)).await?;
            }
            within(self.timeout, self.stream.flush()).await?;
            for _ in 0..window.replies {
                let value = self.read_value().await?;
                self.state.add_reply(value);
            }
        }
        Ok(())
    }

    async fn read_value(&mut self) -> io::Result<Value> {
        loop {
            if let Some(value) = self.state.next_value()? {
                return Ok(value);
            }
            let bytes = within(self.timeout, self.stream.read(self.state.read_buffer())).await?;
            self.state.received(bytes)?;
        }
    }
}

/// A command that stayed blocked after its cancellation would pop an element that nobody reads.
struct CloseUnlessFinished<'a>(&'a mut Connection);

impl Drop for CloseUnlessFinished<'_> {
    fn drop(&mut self) {
        if self.0.state.check_usable().is_err() {
            drop(socket(&self.0.stream).shutdown(Shutdown::Both));
        }
    }
}
