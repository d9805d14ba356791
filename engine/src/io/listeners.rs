//! The sockets that a node listens on.

use std::io;
use std::net::SocketAddr;

use mio::net::{TcpListener, UdpSocket};
use piccolo_core::shard::ListenerKind;
use socket2::{Domain, Socket, Type};

use super::error::ServeError;
use crate::config::ServeConfig;

/// The most TCP listeners that the reactor accepts on: client, cluster, peer and Sentinel port.
pub(super) const LISTENERS_MAX: usize = 4;

/// The listen backlog. It is large because all clients reconnect at once after a network outage.
/// The kernel caps it at `net.core.somaxconn`.
const LISTEN_BACKLOG: i32 = 65_535;

/// The kind of connection that a listener accepts.
#[derive(Clone, Copy, Debug)]
pub(super) enum ConnectionKind {
    /// A client, of the ordinary port or of the Redis Cluster port.
    Client(ListenerKind),
    SentinelClient,
    Peer,
}

/// A listening TCP socket.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) socket: TcpListener,
    pub(super) kind: ConnectionKind,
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
    ) -> Result<(Self, Option<std::net::TcpListener>), ServeError> {
        let in_use = |address, flag| move |error| ServeError::from_bind_error(error, address, flag);
        let listener = |address, flag, kind| {
            let socket = listen(address).map_err(in_use(address, flag))?;
            Ok(Listener { socket: TcpListener::from_std(socket), kind })
        };
        let listeners =
            vec![listener(config.client, "client", ConnectionKind::Client(ListenerKind::Client))?];
        let mut sockets = Self { listeners, gossip: None };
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

/// Creates a non-blocking listener.
fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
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
