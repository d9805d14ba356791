//! Resolves this machine's host name to the address that other nodes can reach, and waits for DNS
//! at startup.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use piccolo_program::exit::print_stderr;

use super::error::ConfigError;
use super::host::{Address, Host};

/// The address that Debian and its derivatives put into `/etc/hosts` for the machine's own name.
const DEBIAN_HOSTNAME_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// How long to wait for a name to resolve: twice the time that Kubernetes' DNS caches an answer.
const DNS_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause between two attempts to resolve the configured host names at startup.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The OS's name resolution and routing table, as a trait so that tests can fake them.
pub(super) trait Network {
    /// The addresses of a `HOST:PORT`; empty if the name is unknown.
    fn addresses(&self, host_and_port: &str) -> Vec<IpAddr>;
    /// Whether this machine has that address.
    fn is_local_ip(&self, ip: IpAddr) -> bool;
    /// The source address that this machine would use to reach `other`.
    fn source_ip_for(&self, other: IpAddr) -> Option<IpAddr>;
    /// The gateway of the default route.
    fn gateway(&self) -> Option<IpAddr>;
}

/// The machine that this runs on.
pub(super) struct SystemNetwork;

impl Network for SystemNetwork {
    fn addresses(&self, host_and_port: &str) -> Vec<IpAddr> {
        host_and_port.to_socket_addrs().into_iter().flatten().map(|found| found.ip()).collect()
    }

    fn is_local_ip(&self, ip: IpAddr) -> bool {
        UdpSocket::bind((ip, 0)).is_ok()
    }

    fn source_ip_for(&self, other: IpAddr) -> Option<IpAddr> {
        let socket = UdpSocket::bind((wildcard_ip_of_same_family(other), 0)).ok()?;
        // This chooses a route, and sends nothing.
        socket.connect((other, 1)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    fn gateway(&self) -> Option<IpAddr> {
        std::fs::read_to_string("/proc/net/route").ok()?.lines().find_map(|route| {
            let mut fields = route.split_whitespace();
            fields.nth(1).filter(|destination| *destination == "00000000")?;
            let gateway = u32::from_str_radix(fields.next()?, 16).ok()?;
            (gateway != 0).then(|| gateway.to_ne_bytes().into())
        })
    }
}

/// Resolves names for a node that will join `seeds`.
pub(super) struct HostResolver<'a> {
    pub(super) network: &'a dyn Network,
    /// The addresses of `--join`; a route to one reveals this machine's external address.
    pub(super) seeds: &'a [String],
}

impl HostResolver<'_> {
    /// Resolves an address to listen on, which must be this machine's: a container's name may still
    /// resolve to its previous address.
    pub(super) fn resolve_listen_address(
        &self,
        flag: &'static str,
        address: &Address,
    ) -> Result<SocketAddr, ConfigError> {
        let found = self.resolve(flag, address)?;
        match address {
            Address::Named(name, _) if !self.network.is_local_ip(found.ip()) => {
                Err(ConfigError::OtherMachine { flag, name: name.clone(), ip: found.ip() })
            }
            _ => Ok(found),
        }
    }

    /// Resolves an address to advertise, which may be that of a NAT router before this machine. A
    /// name other than `localhost` that resolves to loopback is replaced as by `external_address`.
    pub(super) fn resolve(
        &self,
        flag: &'static str,
        address: &Address,
    ) -> Result<SocketAddr, ConfigError> {
        let (name, port) = match address {
            Address::Known(known) => return Ok(*known),
            // `localhost` needs no password, so it must be loopback whatever `/etc/hosts` says.
            Address::Named(_, port) if !address.is_non_loopback() => {
                return Ok((Ipv4Addr::LOCALHOST, *port).into());
            }
            Address::Named(name, port) => (name.clone(), *port),
        };
        let Some(mut ip) = self.best_address(&address.to_string()) else {
            return Err(ConfigError::UnknownName { flag, name });
        };
        if ip.is_loopback() {
            ip = self.external_address(ip).ok_or(ConfigError::OnlyLoopback { flag, name, ip })?;
        }
        Ok(SocketAddr::new(ip, port))
    }

    /// The address of `--host auto`: the source address of the route to a seed. A DNS name may list
    /// only running nodes, so without any the default route counts.
    pub(super) fn own_address(&self) -> Result<IpAddr, ConfigError> {
        let seeds = self.seeds.iter().filter_map(|seed| self.best_address(seed));
        let seed = seeds.filter(|ip| *ip != DEBIAN_HOSTNAME_IP).min_by_key(IpAddr::is_loopback);
        let target = seed.or_else(|| self.network.gateway());
        target.and_then(|ip| self.network.source_ip_for(ip)).ok_or(ConfigError::NoRoute)
    }

    /// Whether there are seeds, and all are known to be on other machines.
    pub(super) fn are_seeds_remote(&self) -> bool {
        let is_remote = |ip: IpAddr| !ip.is_loopback() && !self.network.is_local_ip(ip);
        !self.seeds.is_empty()
            && self.seeds.iter().all(|seed| self.best_address(seed).is_some_and(is_remote))
    }

    /// Whether a seed may be this machine, which others reach at `advertised`. A name and an IP
    /// address always count as a possible match: a container's name resolves only after a while.
    pub(super) fn may_be_in_seed_list(&self, host: &Host, advertised: IpAddr) -> bool {
        let may_mean_host = |seed: &String| match (host, seed.parse()) {
            (Host::Name(own), Ok(Address::Named(name, _))) => {
                without_domain(own).eq_ignore_ascii_case(without_domain(&name))
            }
            (Host::Ip(own), Ok(Address::Known(address))) => *own == address.ip(),
            _ => true,
        };
        let mut addresses = self.seeds.iter().flat_map(|seed| self.network.addresses(seed));
        self.seeds.iter().any(may_mean_host)
            || addresses.any(|ip| ip == advertised || self.network.is_local_ip(ip))
    }

    /// Picks one address of a name: prefers non-loopback, then this machine's, then IPv4, so that
    /// dual-stack machines all choose alike.
    fn best_address(&self, host_and_port: &str) -> Option<IpAddr> {
        let needs_scope = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let all = self.network.addresses(host_and_port).into_iter();
        all.filter(|ip| !needs_scope(ip) && !ip.is_unspecified())
            .min_by_key(|ip| (ip.is_loopback(), !self.network.is_local_ip(*ip), ip.is_ipv6()))
    }

    /// The address under which other nodes see a name that resolves to `loopback` here: the source
    /// address of the route to a remote seed. If all seeds are local, it is `loopback` itself, or
    /// for Debian's 127.0.1.1 the source address of the default route.
    fn external_address(&self, loopback: IpAddr) -> Option<IpAddr> {
        let seeds: Vec<_> = self.seeds.iter().map(|seed| self.best_address(seed)).collect();
        let all_are_local = seeds.iter().all(|seed| seed.is_some_and(|ip| ip.is_loopback()));
        if !all_are_local {
            let mut elsewhere = seeds.into_iter().flatten().filter(|ip| !ip.is_loopback());
            elsewhere.find_map(|seed| self.network.source_ip_for(seed))
        } else if loopback == DEBIAN_HOSTNAME_IP {
            self.network.source_ip_for(self.network.gateway()?)
        } else {
            Some(loopback)
        }
    }
}

/// The wildcard address in the family of `ip`.
pub(super) fn wildcard_ip_of_same_family(ip: IpAddr) -> IpAddr {
    if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Retries `attempt` on transient errors until the timeout, and prints once what it waits for.
#[expect(clippy::disallowed_methods, reason = "DNS can only be polled")]
pub(super) fn retry_transient<T>(
    attempt: impl Fn() -> Result<T, ConfigError>,
) -> Result<T, ConfigError> {
    let (began, mut has_printed) = (Instant::now(), false);
    loop {
        let error = match attempt() {
            Err(error) if error.is_transient() && began.elapsed() < DNS_TIMEOUT => error,
            outcome => return outcome,
        };
        if !std::mem::replace(&mut has_printed, true) {
            print_stderr(&format!("piccolo: waiting up to {} s: {error}\n", DNS_TIMEOUT.as_secs()));
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn without_domain(name: &str) -> &str {
    name.split_once('.').map_or(name, |(machine, _)| machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine whose addresses end in 1, with pairs `NAME=IP` for its `/etc/hosts`.
    struct Hosts(&'static str);

    impl Network for Hosts {
        fn addresses(&self, host_and_port: &str) -> Vec<IpAddr> {
            let start = host_and_port.replace(":1", "=");
            self.0.split(' ').filter_map(|pair| pair.strip_prefix(&start)?.parse().ok()).collect()
        }

        fn is_local_ip(&self, ip: IpAddr) -> bool {
            ip.to_string().ends_with('1')
        }

        fn source_ip_for(&self, other: IpAddr) -> Option<IpAddr> {
            other.to_string().replace('2', "1").parse().ok()
        }

        fn gateway(&self) -> Option<IpAddr> {
            self.addresses("gateway:1").pop()
        }
    }

    fn own(hosts: &'static str) -> Result<String, ConfigError> {
        let lookup = HostResolver { network: &Hosts(hosts), seeds: &["a:1".into(), "b:1".into()] };
        Ok(lookup.resolve_listen_address("host", &"a:1".parse().unwrap())?.ip().to_string())
    }

    #[test]
    fn the_own_name_resolves_to_the_address_that_others_reach() {
        for (hosts, found) in [
            ("a=127.0.1.1 a=fd00::1 a=10.0.0.9 a=10.0.0.1", "10.0.0.1"),
            ("a=fe80::1 a=fd00::1", "fd00::1"),
            ("a=127.0.1.1 b=fd00::2 b=10.0.0.2 gateway=10.9.9.2", "10.0.0.1"),
            ("a=127.0.0.1 b=fd00::2", "fd00::1"),
            ("a=127.0.0.1 b=127.0.0.2 gateway=10.9.9.2", "127.0.0.1"),
            ("a=127.0.1.1 b=127.0.1.1 gateway=10.9.9.2", "10.9.9.1"),
        ] {
            assert_eq!(own(hosts).unwrap(), found, "{hosts}");
        }
    }

    #[test]
    fn an_automatic_address_is_on_the_route_to_the_seeds() {
        for (hosts, found) in [
            ("a=127.0.1.1 b=10.0.0.2 gateway=10.9.9.2", Some("10.0.0.1")),
            ("a=127.0.1.1 gateway=10.9.9.2", Some("10.9.9.1")),
            ("", None),
        ] {
            let seeds = &["a:1".into(), "b:1".into()];
            let own = HostResolver { network: &Hosts(hosts), seeds }.own_address();
            assert_eq!(own.ok().map(|ip| ip.to_string()).as_deref(), found, "{hosts}");
        }
    }

    #[test]
    fn localhost_is_loopback_whatever_the_system_says() {
        let lookup = HostResolver { network: &Hosts("localhost=10.0.0.1"), seeds: &[] };
        let found = lookup.resolve_listen_address("host", &"localhost:1".parse().unwrap()).unwrap();
        assert_eq!(found.to_string(), "127.0.0.1:1");
    }

    #[test]
    fn a_machine_may_be_a_seed_if_its_name_or_address_matches() {
        let network = &Hosts("alias=10.0.0.1 router=10.0.0.7 b=10.0.0.2");
        for (host, seed, may_be) in [
            ("a", "A.nodes:1", true),
            ("a", "alias:1", true),
            ("a", "router:1", true),
            ("10.0.0.1", "10.0.0.1:1", true),
            ("10.0.0.1", "unknown:1", true),
            ("a", "b:1", false),
            ("a", "unknown:1", false),
            ("10.0.0.1", "10.0.0.2:1", false),
        ] {
            let lookup = HostResolver { network, seeds: &[seed.into()] };
            let found = lookup.may_be_in_seed_list(&host.parse().unwrap(), [10, 0, 0, 7].into());
            assert_eq!(found, may_be, "{host} in {seed}");
        }
    }

    #[test]
    fn unresolved_names_are_transient_errors() {
        for (hosts, cause) in [
            ("b=10.0.0.2", "cannot resolve"),
            ("a=10.0.0.9 b=10.0.0.2", "10.0.0.9, which this machine does not have"),
            ("a=127.0.1.1 gateway=10.9.9.2", "127.0.1.1, which others cannot reach"),
        ] {
            let error = own(hosts).unwrap_err();
            assert!(error.is_transient() && error.to_string().contains(cause), "{error}");
        }
    }
}
