//! A node's listen addresses and advertised addresses: defaults and validation.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::error::ConfigError;
use super::host::{Address, Host};
use super::resolve::{HostResolver, wildcard_ip_of_same_family};
use super::{GivenSettings, ServeConfig, standalone};

pub(crate) const CLIENT_PORT: u16 = 7379;
const PEER_PORT: u16 = 7380;
pub(crate) const ADMIN_PORT: u16 = 7381;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// All addresses of a node, resolved and with defaults filled in.
pub(super) struct Addresses {
    /// Listen address for ordinary clients.
    pub(super) client: SocketAddr,
    /// Listen address for Redis Cluster clients.
    pub(super) cluster_client: SocketAddr,
    /// Listen address for other nodes, TCP and UDP.
    pub(super) peer: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) advertise_client: SocketAddr,
    pub(super) advertise_cluster_client: SocketAddr,
    pub(super) advertise_peer: SocketAddr,
}

impl Addresses {
    /// Resolves the addresses of `settings`, for which [`missing_flags`] must be empty. Fails if a
    /// name does not resolve, a port is 0, or two listeners have the same address.
    pub(super) fn resolve(
        settings: &GivenSettings,
        lookup: &HostResolver<'_>,
    ) -> Result<Self, ConfigError> {
        let host = match &settings.host {
            Some(host) if host.is_auto() => lookup.own_address()?,
            Some(host) => lookup.resolve_listen_address("host", &host.with_port(PEER_PORT))?.ip(),
            None if settings.peer.is_none() && lookup.are_seeds_remote() => {
                return Err(ConfigError::RemoteSeeds);
            }
            None => LOOPBACK,
        };
        // Listen on the wildcard address, so that local clients can still use localhost.
        let client_ip = if host.is_loopback() { host } else { wildcard_ip_of_same_family(host) };
        let admin_ip = if has_admin_access_setting(settings) || host.is_loopback() {
            client_ip
        } else {
            LOOPBACK
        };
        let listen = |flag, given: &Option<Address>, default: SocketAddr| {
            given.as_ref().map_or(Ok(default), |given| lookup.resolve_listen_address(flag, given))
        };
        let client = listen("client", &settings.client, (client_ip, CLIENT_PORT).into())?;
        check_port_is_nonzero("client", client)?;
        let advertise = |flag, given: &Option<Address>, default| {
            let address =
                given.as_ref().map_or(Ok(default), |given| lookup.resolve(flag, given))?;
            check_port_is_nonzero(flag, address).map(|()| address)
        };
        let advertise_client = advertise(
            "advertise-client",
            &settings.advertise_client,
            reachable_address(client, host),
        )?;
        if settings.is_standalone() {
            let admin =
                settings.admin.as_ref().map(|it| lookup.resolve_listen_address("admin", it));
            return Self::standalone(client, advertise_client, admin.transpose()?);
        }
        let cluster_client = listen(
            "cluster-client",
            &settings.cluster_client,
            default_cluster_client_address(client),
        )?;
        let peer = listen("peer", &settings.peer, (host, PEER_PORT).into())?;
        let admin = listen("admin", &settings.admin, (admin_ip, ADMIN_PORT).into())?;
        check_distinct(&[
            ("client", client),
            ("cluster-client", cluster_client),
            ("peer", peer),
            ("admin", admin),
        ])?;
        // The IP address of `--advertise-client` applies to the cluster port, too.
        let cluster_default = reachable_address(cluster_client, advertise_client.ip());
        let advertise_cluster_client = advertise(
            "advertise-cluster-client",
            &settings.advertise_cluster_client,
            cluster_default,
        )?;
        let advertise_peer =
            advertise("advertise-peer", &settings.advertise_peer, reachable_address(peer, host))?;
        Ok(Self {
            client,
            cluster_client,
            peer,
            admin,
            advertise_client,
            advertise_cluster_client,
            advertise_peer,
        })
    }

    /// A member's record needs every address. The node's own port leads to no other node.
    fn standalone(
        client: SocketAddr,
        advertise_client: SocketAddr,
        admin: Option<SocketAddr>,
    ) -> Result<Self, ConfigError> {
        if let Some(admin) = admin {
            check_distinct(&[("client", client), ("admin", admin)])?;
        }
        let unused = SocketAddr::new(LOOPBACK, client.port());
        Ok(Self {
            client,
            cluster_client: client,
            peer: unused,
            admin: admin.unwrap_or(unused),
            advertise_client,
            advertise_cluster_client: advertise_client,
            advertise_peer: advertise_client,
        })
    }
}

/// The host names in `--advertise-client` and `--advertise-cluster-client`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AdvertisedHosts {
    pub(crate) client: Option<String>,
    pub(crate) cluster_client: Option<String>,
}

impl AdvertisedHosts {
    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.client.iter().chain(&self.cluster_client)
    }

    /// `cluster_client` is the listen address that follows from `settings`.
    pub(super) fn of(settings: &GivenSettings, cluster_client: SocketAddr) -> Self {
        let name = |address: Option<&Address>| match address? {
            Address::Named(name, _) => Some(name.clone()),
            Address::Known(_) => None,
        };
        let client = settings.advertise_client.as_ref();
        let inherited = client.filter(|_| cluster_client.ip().is_unspecified());
        let cluster_client = name(settings.advertise_cluster_client.as_ref().or(inherited));
        Self { client: name(client), cluster_client }
    }
}

impl ServeConfig {
    /// The Sentinel port shares the IP address of the client port, and so its need for a password.
    pub(crate) fn sentinel_address(&self) -> Option<SocketAddr> {
        let mut address = self.client;
        address.set_port(self.given.sentinel_port?.get());
        Some(address)
    }

    pub(super) fn check_sentinel_port(&self) -> Result<(), ConfigError> {
        let Some(address) = self.sentinel_address() else { return Ok(()) };
        let others = [
            ("client", self.client),
            ("cluster-client", self.cluster_client),
            ("peer", self.peer),
            ("admin", self.admin),
        ];
        others
            .into_iter()
            .try_for_each(|other| check_distinct(&[("sentinel-port", address), other]))
    }

    /// The advertised address of the admin port.
    pub(crate) fn advertise_admin(&self) -> SocketAddr {
        reachable_address(self.admin, self.advertise_peer.ip())
    }

    /// Whether the node may adopt the name `stored_name` from its data directory. A default name
    /// may differ if the address has changed or was replaced by a host name; two different host
    /// names are two nodes. A standalone node's default name stands for any address.
    pub(crate) fn can_adopt_name(&self, stored_name: &str) -> bool {
        let is_default = self.name == standalone::NAME
            || self.name == default_name(self.host.as_ref(), self.advertise_peer);
        let is_address =
            |name: &str| name == standalone::NAME || name.parse::<SocketAddr>().is_ok();
        self.name == stored_name
            || is_default && (is_address(&self.name) || is_address(stored_name))
    }
}

/// The default of `--name`. A non-default port is included, since nodes may share a machine.
pub(super) fn default_name(host: Option<&Host>, peer: SocketAddr) -> String {
    match host.and_then(Host::own_name) {
        Some(name) if peer.port() == PEER_PORT => name,
        Some(name) => format!("{name}:{}", peer.port()),
        None => peer.to_string(),
    }
}

/// One error for each flag that these addresses require but `settings` lacks. Does no DNS lookup.
pub(super) fn missing_flags(settings: &GivenSettings) -> Vec<ConfigError> {
    let open = |given: &Option<Address>, port| {
        given
            .clone()
            .or_else(|| Some(settings.host.as_ref()?.with_port(port)))
            .filter(Address::is_non_loopback)
    };
    let mut missing_flags = Vec::new();
    if settings.requirepass.is_none() {
        let client = open(&settings.client, CLIENT_PORT).map(|address| ("client", address));
        let cluster = settings.cluster_client.clone().filter(Address::is_non_loopback);
        let listed = settings.open_listed_ports().next();
        let open_listener = client
            .or(cluster.map(|address| ("cluster-client", address)))
            .or(listed.map(|port| ("listen", Address::Known(port.address))));
        missing_flags.extend(
            open_listener
                .filter(|_| settings.acl_file.is_none() && settings.protected_mode.is_none())
                .map(|(flag, address)| ConfigError::OpenClient { flag, address }),
        );
        let peer = open(&settings.peer, PEER_PORT)
            .filter(|_| settings.cluster_key.is_none() && !settings.is_standalone());
        missing_flags.extend(peer.map(|address| ConfigError::OpenPeer { address }));
    }
    let admin = settings
        .admin
        .clone()
        .filter(|at| at.is_non_loopback() && !has_admin_access_setting(settings));
    missing_flags.extend(admin.map(|address| ConfigError::OpenAdmin { address }));
    for (flag, advertised, listener) in [
        ("client", &settings.advertise_client, &settings.client),
        ("cluster-client", &settings.advertise_cluster_client, &None),
        ("peer", &settings.advertise_peer, &settings.peer),
    ] {
        let is_listener_advertised = settings.host.is_none() && !settings.is_standalone();
        let effective =
            advertised.as_ref().or(listener.as_ref().filter(|_| is_listener_advertised));
        let unreachable = effective.filter(|address| address.is_wildcard()).cloned();
        missing_flags
            .extend(unreachable.map(|address| ConfigError::NotAnAddress { flag, address }));
    }
    missing_flags
}

/// Whether a token or `--admin-open-probes` allows a non-loopback admin port.
fn has_admin_access_setting(settings: &GivenSettings) -> bool {
    settings.admin_token.is_some()
        || settings.monitoring_token.is_some()
        || settings.admin_open_probes == Some(true)
}

/// The address at which `listener` is reachable: a wildcard IP is replaced by `host`.
fn reachable_address(listener: SocketAddr, host: IpAddr) -> SocketAddr {
    if listener.ip().is_unspecified() { SocketAddr::new(host, listener.port()) } else { listener }
}

/// The default cluster port: the client port plus 3, so that nodes on one machine do not collide.
fn default_cluster_client_address(client: SocketAddr) -> SocketAddr {
    SocketAddr::new(client.ip(), client.port().checked_add(3).unwrap_or(CLIENT_PORT + 3))
}

/// Checks that no listener has port 0, and that no two have the same address.
fn check_distinct(listeners: &[(&'static str, SocketAddr)]) -> Result<(), ConfigError> {
    for (index, &(one, address)) in listeners.iter().enumerate() {
        check_port_is_nonzero(one, address)?;
        if let Some(&(other, _)) = listeners[index + 1..].iter().find(|(_, a)| *a == address) {
            return Err(ConfigError::SamePort { one, other, address });
        }
    }
    Ok(())
}

fn check_port_is_nonzero(flag: &'static str, address: SocketAddr) -> Result<(), ConfigError> {
    if address.port() == 0 { Err(ConfigError::NoPort { flag, address }) } else { Ok(()) }
}
