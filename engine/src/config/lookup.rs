//! Which address a name of this machine stands for.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::error::ConfigError;
use super::host::Address;

/// What Debian and its like write into `/etc/hosts` for the machine's own name.
const PLACEHOLDER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// What the system knows of names and routes.
pub(super) trait Network {
    /// Those of a `HOST:PORT`; none if the name is not known.
    fn addresses(&self, host_and_port: &str) -> Vec<IpAddr>;
    /// Whether this machine has that address.
    fn is_own(&self, ip: IpAddr) -> bool;
    /// From which of its addresses this machine would speak to another one.
    fn source_towards(&self, other: IpAddr) -> Option<IpAddr>;
    /// Where its default route leads.
    fn gateway(&self) -> Option<IpAddr>;
}

/// Looks up names for a node that is to meet those at `seeds`.
pub(super) struct Lookup<'a> {
    pub(super) network: &'a dyn Network,
    pub(super) seeds: &'a [String],
}

impl Lookup<'_> {
    /// An address to listen on. The name of a container may still stand for its former one.
    pub(super) fn own(
        &self,
        flag: &'static str,
        address: &Address,
    ) -> Result<SocketAddr, ConfigError> {
        let found = self.any(flag, address)?;
        match address {
            Address::Named(name, _) if !self.network.is_own(found.ip()) => {
                Err(ConfigError::OtherMachine { flag, name: name.clone(), ip: found.ip() })
            }
            _ => Ok(found),
        }
    }

    /// An address to tell others, which may be that of a router in front of this machine.
    pub(super) fn any(
        &self,
        flag: &'static str,
        address: &Address,
    ) -> Result<SocketAddr, ConfigError> {
        let (name, port) = match address {
            Address::Known(known) => return Ok(*known),
            Address::Named(name, port) => (name.clone(), *port),
        };
        let Some(mut ip) = self.best(&address.to_string()) else {
            return Err(ConfigError::UnknownName { flag, name });
        };
        if ip.is_loopback() && address.is_open() {
            ip = self.as_others_see(ip).ok_or(ConfigError::OnlyLoopback { flag, name, ip })?;
        }
        Ok(SocketAddr::new(ip, port))
    }

    /// IPv4 goes first, so that machines which have both choose alike.
    fn best(&self, host_and_port: &str) -> Option<IpAddr> {
        let needs_scope = |ip: &IpAddr| matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let all = self.network.addresses(host_and_port).into_iter();
        all.filter(|ip| !needs_scope(ip) && !ip.is_unspecified())
            .min_by_key(|ip| (ip.is_loopback(), !self.network.is_own(*ip), ip.is_ipv6()))
    }

    /// What a name is to the other nodes that is `loopback` here.
    fn as_others_see(&self, loopback: IpAddr) -> Option<IpAddr> {
        let seeds: Vec<_> = self.seeds.iter().map(|seed| self.best(seed)).collect();
        let all_are_here = seeds.iter().all(|seed| seed.is_some_and(|ip| ip.is_loopback()));
        if !all_are_here {
            let mut elsewhere = seeds.into_iter().flatten().filter(|ip| !ip.is_loopback());
            elsewhere.find_map(|seed| self.network.source_towards(seed))
        } else if loopback == PLACEHOLDER {
            self.network.source_towards(self.network.gateway()?)
        } else {
            Some(loopback)
        }
    }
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

        fn is_own(&self, ip: IpAddr) -> bool {
            ip.to_string().ends_with('1')
        }

        fn source_towards(&self, other: IpAddr) -> Option<IpAddr> {
            other.to_string().replace('2', "1").parse().ok()
        }

        fn gateway(&self) -> Option<IpAddr> {
            self.addresses("gateway:1").pop()
        }
    }

    fn own(hosts: &'static str) -> Result<String, ConfigError> {
        let lookup = Lookup { network: &Hosts(hosts), seeds: &["a:1".into(), "b:1".into()] };
        Ok(lookup.own("host", &"a:1".parse().unwrap())?.ip().to_string())
    }

    #[test]
    fn the_own_name_is_the_address_that_others_reach() {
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
    fn what_may_be_known_later_is_not_guessed() {
        for (hosts, cause) in [
            ("b=10.0.0.2", "no address is known"),
            ("a=10.0.0.9 b=10.0.0.2", "10.0.0.9, which this machine does not have"),
            ("a=127.0.1.1 gateway=10.9.9.2", "127.0.1.1, which others cannot reach"),
        ] {
            let error = own(hosts).unwrap_err();
            assert!(error.may_pass() && error.to_string().contains(cause), "{error}");
        }
    }
}
