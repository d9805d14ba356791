//! A blocking RESP connection: a `ConnectionState` over a stream.

use std::io::{self, Read as _, Write};
use std::net::Shutdown;
use std::time::Duration;

use piccolo_resp::client::{IdentityQuery, Session};
use piccolo_schema::database::Database;
use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;

use super::{ConnectionState, Pipeline, Replies, Value};
use crate::error::{Error, error_from_reply};
use crate::settings::Settings;
use crate::transport::{Stream, is_idle_and_open, read_with_timeout, socket};

/// A connection to one node, from [`Client::connection`](crate::Client::connection). It never
/// reconnects, which would lose state such as a `WATCH`: after a failure, open another.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    state: ConnectionState,
    timeout: Duration,
}

impl Connection {
    /// The node's address.
    pub fn address(&self) -> &str {
        self.state.address()
    }

    /// Sets how long to wait for a reply. It must exceed the timeout of a blocking command;
    /// [`Duration::MAX`] waits forever.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Sends a command, and returns its reply.
    ///
    /// # Errors
    ///
    /// [`Error::Reply`] for an error reply, and those of [`Self::pipeline`].
    pub fn command(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Value, Error> {
        self.pipeline(&[command])?.remove(0)
    }

    /// Sends commands together, and returns their replies in order.
    ///
    /// # Errors
    ///
    /// [`Error::Usage`] if a command needs [`Self::send`]. After [`Error::Unknown`], any of the
    /// commands may have been executed.
    pub fn pipeline<A: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[A]>],
    ) -> Result<Vec<Result<Value, Error>>, Error> {
        self.exchange(&Pipeline::for_own_connection(commands)?)
    }

    /// Sends a command such as `MONITOR`, without waiting for a reply. From then on, only
    /// [`Self::receive`] returns replies.
    ///
    /// # Errors
    ///
    /// The command is invalid, or the connection has failed.
    pub fn send(&mut self, command: &[impl AsRef<[u8]>]) -> Result<(), Error> {
        self.exchange(&Pipeline::without_replies(command)?).map(drop)
    }

    /// The next reply or message; `None` if the node is silent for the timeout. The connection then
    /// stays open.
    ///
    /// # Errors
    ///
    /// The reply is an error, or the connection has failed.
    pub fn receive(&mut self) -> Result<Option<Value>, Error> {
        self.state.check_usable()?;
        let value = self.read_value();
        self.state.finish_receive(value)
    }

    /// Connects to a node of the client's cluster, and logs in.
    pub(crate) fn open(address: &str, settings: &Settings) -> Result<Self, Error> {
        let (mut connection, cluster) =
            settings.admit(address, Self::handshake(address, settings))?;
        connection.state.cluster = cluster;
        Ok(connection)
    }

    fn handshake(address: &str, settings: &Settings) -> Result<(Self, Identity), Error> {
        let stream =
            settings.connect(address).map_err(|error| Error::unreachable(address, &error))?;
        let mut connection = Self {
            stream,
            state: ConnectionState::new(address),
            timeout: settings.options.timeout,
        };
        let login = settings.login();
        let replies = connection.exchange(&Pipeline::of(login.commands()));
        ConnectionState::finish_login(&login, replies)?;
        let stream = &mut connection.stream;
        let identity = IdentityQuery::default().run(|query| {
            stream.write_all(&query.bytes).and_then(|()| stream.flush())?;
            Session::default().receive(|buffer| stream.read(buffer)).map(<[u8]>::to_vec)
        });
        let identity = identity.map_err(|error| Error::unreachable(address, &error))?;
        Ok((connection, identity.map_err(|why| error_from_reply(&why))?))
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.state.cluster
    }

    pub(crate) fn into_stream(self) -> Stream {
        self.stream
    }

    pub(crate) fn is_reusable(&mut self, cluster: ClusterId) -> bool {
        self.cluster() == cluster && self.state.is_reusable() && is_idle_and_open(&mut self.stream)
    }

    pub(crate) fn select(&mut self, database: Database) -> Result<(), Error> {
        let Some(select) = self.state.select_command(database) else { return Ok(()) };
        let replies = self.exchange(&select);
        self.state.finish_select(database, replies)
    }

    pub(crate) fn exchange(&mut self, pipeline: &Pipeline) -> Result<Replies, Error> {
        self.state.begin(pipeline)?;
        let transfer = self.transfer(pipeline);
        if transfer.is_err() {
            // A command that stayed blocked would pop an element that nobody reads.
            drop(socket(&self.stream).shutdown(Shutdown::Both));
        }
        self.state.finish(transfer)
    }

    fn transfer(&mut self, pipeline: &Pipeline) -> io::Result<()> {
        for window in &pipeline.windows {
            self.stream.write_all(&window.bytes)?;
            self.stream.flush()?;
            for _ in 0..window.replies {
                let value = self.read_value()?;
                self.state.add_reply(value);
            }
        }
        Ok(())
    }

    fn read_value(&mut self) -> io::Result<Value> {
        loop {
            if let Some(value) = self.state.next_value()? {
                return Ok(value);
            }
            let bytes =
                read_with_timeout(&mut self.stream, self.state.read_buffer(), self.timeout)?;
            self.state.received(bytes)?;
        }
    }
}
