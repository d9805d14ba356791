//! The sockets that a node listens on.

mod unix_socket;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;

use mio::event::Source;
use mio::net::{TcpListener, TcpStream, UdpSocket};
use piccolo_core::shard::ListenerKind;
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};

use super::error::NodeError;
use crate::config::{ClientPort, LISTEN_ADDRESSES_MAX, ServeConfig};
use unix_socket::UnixSocket;
pub(super) use unix_socket::UnixSocketError;

/// The most listeners of the reactor: `--listen`, Unix socket, cluster, peer and Sentinel port.
pub(super) const LISTENERS_MAX: usize = LISTEN_ADDRESSES_MAX + 4;

/// The listen backlog. It is large because all clients reconnect at once after a network outage.
/// The kernel caps it at `net.core.somaxconn`.
const LISTEN_BACKLOG: i32 = 65_535;

/// The kind of connection that a listener accepts.
#[derive(Clone, Debug)]
pub(super) enum ConnectionKind {
    /// A client, of the ordinary port or of the Redis Cluster port.
    Client(ListenerKind),
    /// An ordinary client that may use clear text in every `--tls-mode`.
    ClearTextClient,
    /// The same on the Unix socket. `tcp_port` is for INFO.
    UnixClient {
        path: Arc<str>,
        tcp_port: u16,
    },
    SentinelClient,
    Peer,
}

/// A listening socket.
#[derive(Debug)]
pub(super) struct Listener {
    socket: ListeningSocket,
    pub(super) kind: ConnectionKind,
}

#[derive(Debug)]
enum ListeningSocket {
    Tcp(TcpListener),
    Unix(UnixSocket),
}

impl Listener {
    fn tcp(socket: std::net::TcpListener, kind: ConnectionKind) -> Self {
        Self { socket: ListeningSocket::Tcp(TcpListener::from_std(socket)), kind }
    }

    pub(super) fn source(&mut self) -> &mut dyn Source {
        match &mut self.socket {
            ListeningSocket::Tcp(listener) => listener,
            ListeningSocket::Unix(socket) => &mut socket.listener,
        }
    }

    /// A client of the Unix socket is a `TcpStream` from loopback too: it takes the same system
    /// calls, so reads and writes need no branch. Setting a TCP option on it fails without harm.
    pub(super) fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match &self.socket {
            ListeningSocket::Tcp(listener) => listener.accept(),
            ListeningSocket::Unix(socket) => {
                let descriptor = OwnedFd::from(socket.listener.accept()?.0);
                Ok((TcpStream::from_std(descriptor.into()), (Ipv4Addr::LOCALHOST, 0).into()))
            }
        }
    }
}

/// The sockets that the reactor listens on.
#[derive(Debug)]
pub(super) struct Sockets {
    /// All listeners but that of the admin port.
    pub(super) listeners: Vec<Listener>,
    /// `None` on a standalone node.
    pub(super) gossip: Option<UdpSocket>,
}

impl Sockets {
    /// Binds all addresses of a node, and also returns the admin port's listener. The error names
    /// the address that failed.
    pub(super) fn bind(
        config: &ServeConfig,
    ) -> Result<(Self, Option<std::net::TcpListener>), NodeError> {
        let in_use = |address, flag| move |error| NodeError::from_bind_error(error, address, flag);
        let listener = |address, flag, kind| {
            listen(address).map(|socket| Listener::tcp(socket, kind)).map_err(in_use(address, flag))
        };
        let mut sockets = Self { listeners: client_listeners(config)?, gossip: None };
        if !config.is_standalone() {
            let cluster = ConnectionKind::Client(ListenerKind::Cluster);
            sockets.listeners.push(listener(config.cluster_client, "cluster-client", cluster)?);
            sockets.listeners.push(listener(config.peer, "peer", ConnectionKind::Peer)?);
            sockets.gossip =
                Some(UdpSocket::bind(config.peer).map_err(in_use(config.peer, "peer"))?);
        }
        if let Some(address) = config.sentinel_address() {
            sockets.listeners.push(listener(
                address,
                "sentinel-port",
                ConnectionKind::SentinelClient,
            )?);
        }
        let admin = config.has_admin_port().then(|| listen(config.admin));
        Ok((sockets, admin.transpose().map_err(in_use(config.admin, "admin"))?))
    }
}

/// The listeners for ordinary clients: at least one.
fn client_listeners(config: &ServeConfig) -> Result<Vec<Listener>, NodeError> {
    let is_listed = config.given.listen.is_some();
    let flag = if is_listed { "listen" } else { "client" };
    let mut listeners = Vec::new();
    for ClientPort { address, is_optional, is_exempt_from_tls } in config.client_ports() {
        let kind = if is_exempt_from_tls {
            ConnectionKind::ClearTextClient
        } else {
            ConnectionKind::Client(ListenerKind::Client)
        };
        // A dual-stack `[::]` would collide with a listed `0.0.0.0`.
        match listen_with(address, is_listed && address.is_ipv6()) {
            Ok(socket) => listeners.push(Listener::tcp(socket, kind)),
            Err(error) if is_optional && is_address_missing(&error) => {
                // Test fixtures for Redis give up at the words "error" and "not listening".
                tracing::info!("skipping the optional address {address}, which this machine lacks");
            }
            Err(error) => return Err(NodeError::from_bind_error(error, address, flag)),
        }
    }
    if let Some(path) = &config.given.unix_socket {
        let socket = UnixSocket::bind(path, config.given.unix_socket_mode.unwrap_or_default())
            .map_err(|error| NodeError::UnixSocket(path.clone(), error))?;
        let (path, tcp_port) = (path.to_string_lossy().into(), config.clear_text_port());
        let kind = ConnectionKind::UnixClient { path, tcp_port };
        listeners.push(Listener { socket: ListeningSocket::Unix(socket), kind });
    }
    if listeners.is_empty() {
        return Err(NodeError::NoClientAddress(config.client_endpoints()));
    }
    Ok(listeners)
}

/// Whether this machine lacks the address, or its whole family.
fn is_address_missing(error: &io::Error) -> bool {
    let causes = [Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| causes.contains(&errno))
}

/// Creates a non-blocking listener.
fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    listen_with(address, false)
}

fn listen_with(address: SocketAddr, is_only_v6: bool) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if is_only_v6 {
        socket.set_only_v6(true)?;
    }
    // After a restart, connections of the previous instance may still be in `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// Beyond its backlog a listener drops connection attempts, which are retried after a second.
    #[test]
    #[cfg_attr(target_os = "macos", ignore = "needs `kern.ipc.somaxconn` above 128")]
    fn the_backlog_holds_hundreds_of_connections() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        // Nothing accepts, so a connection beyond the backlog never opens, however long it waits.
        let connect = || TcpStream::connect_timeout(&address, Duration::from_secs(30));
        let waiting: Vec<_> = (0..400).map_while(|_| connect().ok()).collect();
        assert_eq!(waiting.len(), 400);
    }
}
