//! The settings with which a client opens connections.

use std::time::Duration;

use piccolo_resp::client::Handshake;
use piccolo_schema::identity::Identity;
use piccolo_schema::ids::ClusterId;

use crate::error::Error;
use crate::greeting::Greeting;
use crate::guard::ClusterGuard;
use crate::transport::{Stream, Transport};

/// How a client connects and for how long it tries.
#[derive(Clone, PartialEq, Eq)]
pub struct Options {
    /// The cluster's password, or that of the [user](crate::Security::user); empty for none.
    pub password: Vec<u8>,
    /// The name shown in a node's list of clients: visible ASCII, at most 64 bytes.
    pub name: String,
    /// The timeout for connecting, and for each reply. Keep it above the 5 s that a node waits for
    /// another node, or more writes end with an unknown outcome.
    pub timeout: Duration,
    /// The maximum number of attempts of a call that is safe to retry. At least 1.
    pub attempts: u32,
}

/// Leaves out the password, which must not reach a log.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { password: _, name, timeout, attempts } = self;
        f.debug_struct("Options")
            .field("name", name)
            .field("timeout", timeout)
            .field("attempts", attempts)
            .finish_non_exhaustive()
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            password: Vec::new(),
            name: "piccolo-client".to_owned(),
            timeout: Duration::from_secs(10),
            attempts: 3,
        }
    }
}

/// All that opening a connection needs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) options: Options,
    /// Empty for the default user.
    pub(crate) user: Vec<u8>,
    pub(crate) transport: Transport,
    pub(crate) guard: ClusterGuard,
}

impl Settings {
    pub(crate) fn connect(&self, address: &str) -> std::io::Result<Stream> {
        self.transport.connect(address, self.options.timeout)
    }

    /// Ends every attempt to connect. Returns the connection with its cluster, if it may be used.
    pub(crate) fn admit<T>(
        &self,
        address: &str,
        handshake: Result<(T, Identity), Error>,
    ) -> Result<(T, ClusterId), Error> {
        let (connection, identity) = handshake.inspect_err(|error| {
            let refusal =
                if let Error::Refused { reason, .. } = error { Some(*reason) } else { None };
            self.guard.record_failure(address, refusal);
        })?;
        match self.guard.admit(address, &identity) {
            Ok(cluster) => Ok((connection, cluster)),
            Err(mismatch) => Err(Error::Unreachable { detail: format!("{address} {mismatch}") }),
        }
    }

    /// Calls `attempt` with `addresses` and all other known ones, until it succeeds. Starts again
    /// if the failures show that the cluster was recreated. Fails with the last error.
    pub(crate) fn try_each_address<T>(
        &self,
        addresses: Vec<String>,
        mut attempt: impl FnMut(&str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (addresses, mut last) = (self.guard.addresses_after(addresses), Error::no_address());
        for _ in 0..2 {
            for address in &addresses {
                match attempt(address) {
                    Ok(done) => return Ok(done),
                    Err(error) => last = error,
                }
            }
            if !self.guard.review() {
                break;
            }
        }
        Err(last)
    }

    /// The async form of [`Self::try_each_address`].
    #[cfg(feature = "tokio")]
    pub(crate) async fn try_each_address_async<T, F: Future<Output = Result<T, Error>>>(
        &self,
        addresses: Vec<String>,
        attempt: impl Fn(String) -> F,
    ) -> Result<T, Error> {
        let (addresses, mut last) = (self.guard.addresses_after(addresses), Error::no_address());
        for _ in 0..2 {
            for address in &addresses {
                match attempt(address.clone()).await {
                    Ok(done) => return Ok(done),
                    Err(error) => last = error,
                }
            }
            if !self.guard.review() {
                break;
            }
        }
        Err(last)
    }

    /// Authenticates and names a RESP connection.
    pub(crate) fn login(&self) -> Handshake {
        let user = Some(&self.user[..]).filter(|user| !matches!(*user, b"" | b"default"));
        let name = self.greeting().visible_name();
        Handshake::login(user, &self.options.password, Some(name.as_bytes()))
    }

    pub(crate) fn greeting(&self) -> Greeting {
        let Options { password, name, .. } = self.options.clone();
        Greeting { password, name, pieces: false }
    }
}
