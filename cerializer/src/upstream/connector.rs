//! The credentials and TLS settings with which connections to nodes are opened.

use std::io;
use std::time::Duration;

use piccolo_client::watch::{Watch, Watcher};
use piccolo_client::{Conversation, Database, Greeting};
use piccolo_tls::asynchronous::Stream;
use piccolo_tls::{ClientTls, host_of};
use tokio::net::TcpStream;

use crate::credentials::Credentials;

/// Just below the timeout for connecting, so that the error names TLS.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(1900);

/// Identifies the session of a user. It is never reused.
pub(crate) type SessionId = u64;

#[derive(Debug)]
pub(crate) struct Connector {
    /// `None` for the gateway's own login.
    pub(crate) session: Option<SessionId>,
    pub(crate) credentials: Credentials,
    tls: Option<ClientTls>,
}

impl Connector {
    /// The gateway's own login.
    pub(crate) fn new(user: Option<&str>, password: Option<&str>, tls: Option<ClientTls>) -> Self {
        let [user, password] = [user, password].map(|text| text.unwrap_or_default().into());
        Self { session: None, credentials: Credentials { user, password }, tls }
    }

    /// The default user, in clear text.
    pub(super) fn for_password(password: Option<&str>) -> Self {
        Self::new(None, password, None)
    }

    pub(crate) fn for_session(&self, session: SessionId, credentials: Credentials) -> Self {
        Self { session: Some(session), credentials, tls: self.tls.clone() }
    }

    /// Connects without logging in. TLS buffers writes, so the caller must flush.
    pub(super) async fn connect(&self, address: &str) -> io::Result<Stream> {
        let socket = connect_tcp(address).await?;
        let Some(tls) = &self.tls else { return Ok(Stream::Clear(socket)) };
        Box::pin(Stream::connect(socket, tls.current(), host_of(address), TLS_HANDSHAKE_TIMEOUT))
            .await
    }

    pub(super) fn conversation(&self, chunked: bool) -> Conversation {
        Conversation::for_user(&self.credentials.user, self.greeting("cerializer", chunked))
    }

    pub(crate) fn watch(&self, seeds: &[String], database: Database, prefix: &[u8]) -> Watch {
        let greeting = self.greeting("cerializer-watch", false);
        let watcher = Watcher::for_user(&self.credentials.user, seeds, greeting, database, prefix);
        match &self.tls {
            Some(tls) => Watch::with_tls(watcher, tls.clone()),
            None => Watch::new(watcher),
        }
    }

    fn greeting(&self, name: &str, pieces: bool) -> Greeting {
        Greeting { password: self.credentials.password.clone(), name: name.to_owned(), pieces }
    }
}

pub(super) async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true).map(|()| socket)
}
