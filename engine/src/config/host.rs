//! Hosts and addresses as the operator writes them: with an IP address or a host name.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use piccolo_program::value::is_host_and_port;

/// A machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Host {
    /// An IP address.
    Ip(IpAddr),
    /// A host name that is not resolved yet.
    Name(String),
}

/// `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    /// An IP address and a port, which need no lookup.
    Known(SocketAddr),
    /// A host name and a port.
    Named(String, u16),
}

impl Host {
    /// Whether it stands for the address from which this machine reaches the other nodes.
    pub(crate) fn is_auto(&self) -> bool {
        matches!(self, Self::Name(name) if name == "auto")
    }

    /// The name of the machine, if it is known. For `auto`, that is the system's host name.
    pub(super) fn own_name(&self) -> Option<String> {
        match self {
            _ if self.is_auto() => {
                let name = rustix::system::uname().nodename().to_string_lossy().to_lowercase();
                (is_host_name(&name) && !name.starts_with("localhost")).then_some(name)
            }
            Self::Name(name) => Some(name.clone()),
            Self::Ip(_) => None,
        }
    }

    pub(crate) fn with_port(&self, port: u16) -> Address {
        match self {
            Self::Ip(ip) => Address::Known(SocketAddr::new(*ip, port)),
            Self::Name(name) => Address::Named(name.clone(), port),
        }
    }
}

impl Address {
    /// Whether other machines may reach it. Any name but `localhost` counts, since its address can
    /// change between two starts.
    pub(crate) fn is_non_loopback(&self) -> bool {
        match self {
            Self::Known(address) => !address.ip().is_loopback(),
            Self::Named(name, _) => !name.eq_ignore_ascii_case("localhost"),
        }
    }

    /// Whether it stands for every address of the machine.
    pub(super) fn is_wildcard(&self) -> bool {
        matches!(self, Self::Known(address) if address.ip().is_unspecified())
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            Ok(ip) if !ip.is_unspecified() => Ok(Self::Ip(ip)),
            Err(_) if is_host_name(text) => Ok(Self::Name(text.into())),
            _ => Err("write the name or the IP address by which others reach this machine, \
                      without a port, such as db1"),
        }
    }
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let named = || {
            let (name, port) = text.rsplit_once(':').filter(|(name, _)| is_host_name(name))?;
            Some(Self::Named(name.into(), port.parse().ok()?))
        };
        let known = text.parse().ok().map(Self::Known);
        known.or_else(named).ok_or("write HOST:PORT, such as 127.0.0.1:7380")
    }
}

/// Whether `text` is a valid host name. Digits and dots alone are not: they are a mistyped IP
/// address, which the OS would expand in its own way.
fn is_host_name(text: &str) -> bool {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    !is_number && is_host_and_port(&format!("{text}:1"))
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known(address) => address.fmt(f),
            Self::Named(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_one_machine_without_a_port() {
        for text in ["db1", "db-0.db.default.svc", "10.0.0.1", "fd00::1"] {
            assert_eq!(text.parse::<Host>().unwrap().to_string(), text);
        }
        assert_eq!("[fd00::1]".parse::<Host>(), "fd00::1".parse());
        for text in ["", "0.0.0.0", "::", "db1:7379", "10.0.1", "a b", "tcp://db1"] {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }
}
