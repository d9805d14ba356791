//! The credentials and TLS settings with which connections to nodes are opened, and the check of
//! their cluster.

use std::io;
use std::time::Duration;

use piccolo_client::watch::{Watch, Watcher};
use piccolo_client::{ClusterGuard, Conversation, Database, Greeting};
use piccolo_schema::identity::{Identity, Mismatch};
use piccolo_schema::ids::ClusterId;
use piccolo_tls::asynchronous::Stream;
use piccolo_tls::{ClientTls, host_of};
use tokio::net::TcpStream;

use super::answer::Failure;
use super::socket::Socket;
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
    /// Once its cluster changes, the connections to the previous one must not be used.
    pub(crate) guard: ClusterGuard,
}

impl Connector {
    /// The gateway's own login.
    pub(crate) fn new(
        user: Option<&str>,
        password: Option<&str>,
        tls: Option<ClientTls>,
        guard: ClusterGuard,
    ) -> Self {
        let [user, password] = [user, password].map(|text| text.unwrap_or_default().into());
        Self { session: None, credentials: Credentials { user, password }, tls, guard }
    }

    pub(crate) fn for_session(&self, session: SessionId, credentials: Credentials) -> Self {
        Self {
            session: Some(session),
            credentials,
            tls: self.tls.clone(),
            guard: self.guard.clone(),
        }
    }

    /// Opens a native connection to a node of the cluster.
    pub(super) async fn open(
        &self,
        address: &str,
        chunked: bool,
    ) -> Result<Socket<Stream>, Failure> {
        let socket = Socket::open(self.connect(address), self.conversation(chunked)).await;
        let socket = socket.inspect_err(|failure| self.record_failure(address, failure))?;
        self.admit(address, &socket.conversation.identity().unwrap_or(Identity::Unknown))?;
        Ok(socket)
    }

    /// Checks a new connection before its first request, and returns its cluster.
    pub(super) fn admit(&self, address: &str, identity: &Identity) -> Result<ClusterId, Failure> {
        let mismatch = match self.guard.admit(address, identity) {
            // The connection would stay open while the node joins any cluster.
            Ok(ClusterId::NONE) if matches!(identity, Identity::Node { .. }) => Mismatch::NoCluster,
            Ok(cluster) => return Ok(cluster),
            Err(mismatch) => mismatch,
        };
        Err(Failure::Connect(format!("the node {mismatch}")))
    }

    /// Reports that `address` has not named a cluster.
    pub(super) fn record_failure(&self, address: &str, failure: &Failure) {
        let refusal =
            if let Failure::Refused { reason, .. } = failure { Some(*reason) } else { None };
        self.guard.record_failure(address, refusal);
    }

    /// Connects without logging in. TLS buffers writes, so the caller must flush.
    pub(super) async fn connect(&self, address: &str) -> io::Result<Stream> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Stream::Clear(socket)) };
        Box::pin(Stream::connect(socket, tls.current(), host_of(address), TLS_HANDSHAKE_TIMEOUT))
            .await
    }

    fn conversation(&self, chunked: bool) -> Conversation {
        Conversation::for_user(&self.credentials.user, self.greeting("cerializer", chunked))
    }

    pub(crate) fn watch(&self, seeds: &[String], database: Database, prefix: &[u8]) -> Watch {
        let greeting = self.greeting("cerializer-watch", false);
        let watcher = Watcher::for_user(&self.credentials.user, seeds, greeting, database, prefix)
            .guarded_by(self.guard.clone());
        match &self.tls {
            Some(tls) => Watch::with_tls(watcher, tls.clone()),
            None => Watch::new(watcher),
        }
    }

    fn greeting(&self, name: &str, pieces: bool) -> Greeting {
        Greeting { password: self.credentials.password.clone(), name: name.to_owned(), pieces }
    }
}
