//! The ports of a node of `piccolo dev`.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use piccolo_cli::CliError;

/// The distance between the first ports of two nodes: room for more listeners, and easy to read.
const PORTS_PER_NODE: u16 = 10;

/// Four ports in a row on loopback: for clients, peers, admin and cluster clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ports {
    /// The client port; the peer, admin and cluster client ports follow it.
    first: u16,
}

impl Ports {
    /// The ports of each of `nodes` nodes.
    pub(super) fn of_nodes(base_port: u16, nodes: u16) -> Result<Vec<Self>, CliError> {
        let last = u32::from(base_port)
            + u32::from(PORTS_PER_NODE) * u32::from(nodes.saturating_sub(1))
            + 3;
        if last > u32::from(u16::MAX) {
            return Err(CliError::PortsEnd { base_port, nodes, last });
        }
        Ok((0..nodes).map(|node| Self { first: base_port + node * PORTS_PER_NODE }).collect())
    }

    /// The ports of the node with that index.
    pub(super) fn of_node(base_port: u16, index: usize) -> Result<Self, CliError> {
        Ok(Self::of_nodes(base_port, index as u16 + 1)?[index])
    }

    pub(super) fn client(self) -> SocketAddr {
        loopback_address(self.first)
    }

    pub(super) fn peer(self) -> SocketAddr {
        loopback_address(self.first + 1)
    }

    pub(super) fn admin(self) -> SocketAddr {
        loopback_address(self.first + 2)
    }

    pub(super) fn cluster_client(self) -> SocketAddr {
        loopback_address(self.first + 3)
    }

    /// Checks that none of the ports is in use.
    pub(super) fn check_free(self) -> Result<(), CliError> {
        const BASE_PORT_FLAG: &str = "base-port";
        for address in [self.client(), self.peer(), self.admin(), self.cluster_client()] {
            check_free(address, BASE_PORT_FLAG)?;
        }
        let peer = self.peer();
        UdpSocket::bind(peer).map(drop).map_err(|error| bind_error(peer, BASE_PORT_FLAG, &error))
    }
}

/// Checks that the TCP address is not in use; `flag` is the flag that changes it.
pub(super) fn check_free(address: SocketAddr, flag: &'static str) -> Result<(), CliError> {
    TcpListener::bind(address).map(drop).map_err(|error| bind_error(address, flag, &error))
}

pub(super) fn loopback_address(port: u16) -> SocketAddr {
    SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port)
}

fn bind_error(address: SocketAddr, flag: &'static str, error: &std::io::Error) -> CliError {
    if error.kind() == ErrorKind::AddrInUse {
        CliError::AddressInUse { flag, address }
    } else {
        CliError::CannotListen { flag, address, reason: error.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_ten_ports_apart() {
        let ports = Ports::of_nodes(7379, 3).unwrap();
        let clients: Vec<u16> = ports.iter().map(|ports| ports.client().port()).collect();
        assert_eq!(clients, [7379, 7389, 7399]);
        let third = ports.last().unwrap();
        assert_eq!((third.peer().port(), third.admin().port()), (7400, 7401));
    }

    #[test]
    fn ports_end_at_65535() {
        assert!(Ports::of_nodes(65532, 1).is_ok());
        assert!(Ports::of_nodes(65522, 2).is_ok());
        for (base, nodes) in [(65533, 1), (65523, 2), (65535, 32)] {
            let error = Ports::of_nodes(base, nodes).unwrap_err();
            assert!(matches!(error, CliError::PortsEnd { .. }), "{error}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn a_taken_port_is_named() {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = tcp.local_addr().unwrap();
        let error = Ports { first: taken.port() }.check_free().unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("address in use: {taken} (another Redis or Piccolo? use --base-port)")
        );
        assert_eq!(error.exit_code(), 2);

        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = udp.local_addr().unwrap();
        let error = Ports { first: taken.port() - 1 }.check_free().unwrap_err();
        assert!(matches!(error, CliError::AddressInUse { .. }), "{error}");
    }
}
