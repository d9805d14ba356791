//! The server under test: a protocol and an address.

use std::fmt;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::str::FromStr;
use std::time::Duration;

/// The connect timeout for each address of a host name.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A target as given on the command line, e.g. `resp://127.0.0.1:7379`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) protocol: ProtocolKind,
    /// `host:port` as given.
    pub(crate) authority: String,
    pub(crate) is_tls: bool,
    pub(crate) user: Option<String>,
    /// The password of `redis://USER:PASSWORD@HOST`. Reports never show it.
    pub(crate) password: Option<String>,
    /// The number after the port, as in `redis://HOST:PORT/3`.
    pub(crate) database: Option<u32>,
}

/// The protocol of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ProtocolKind {
    /// Redis' protocol, to this one address.
    #[default]
    Resp,
    /// Redis' protocol, each key to the node that CLUSTER SLOTS names.
    RespCluster,
    /// cerializer's REST.
    Http,
    /// Piccolo's native protocol.
    Native,
}

impl ProtocolKind {
    pub(crate) fn is_resp(self) -> bool {
        matches!(self, Self::Resp | Self::RespCluster)
    }
}

impl Target {
    /// Resolves the host name. Of several addresses it picks the first that accepts a test
    /// connection, or else the first.
    pub(crate) fn resolve(&self) -> Result<SocketAddr, String> {
        let found = self.authority.to_socket_addrs().map_err(|error| {
            format!("cannot resolve {}: {error}; check the host name", self.authority)
        })?;
        first_listening(found.as_slice())
            .ok_or_else(|| format!("{} has no address", self.authority))
    }
}

/// The first address that accepts a connection, or else the first address. `localhost` often
/// resolves to `::1` before `127.0.0.1`.
fn first_listening(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    if let [only] = addresses {
        return Some(*only);
    }
    let listens = |address: &&_| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok();
    addresses.iter().find(listens).or(addresses.first()).copied()
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let shape = || {
            format!(
                "{text:?} is not a target: use HOST:PORT, resp://HOST:PORT, \
                 resp+cluster://HOST:PORT, http://HOST:PORT or capnp://HOST:PORT; for TLS, \
                 rediss://, rediss+cluster://, https:// or capnps://"
            )
        };
        let (scheme, rest) = text.split_once("://").unwrap_or(("resp", text));
        if ["redis", "valkey", "rediss", "valkeys"].contains(&scheme) {
            let is_tls = matches!(scheme, "rediss" | "valkeys");
            return Ok(Self { is_tls, ..parse_redis_url(rest)? });
        }
        if rest.contains('@') {
            return Err(
                "only redis:// and rediss:// take a login: use --user and --password".into()
            );
        }
        if rest.contains(',') {
            return Err(format!("{text:?} has a comma: separate the targets with spaces"));
        }
        let known = SCHEMES.into_iter().find(|(names, _)| names.contains(&scheme));
        let ([_, tls_scheme], protocol) = known.ok_or_else(shape)?;
        let is_tls = scheme == tls_scheme;
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let database = (!path.is_empty()).then(|| path.parse().map_err(|_| shape())).transpose()?;
        let (host, port) = authority.rsplit_once(':').ok_or_else(shape)?;
        if host.is_empty() || port.parse::<u16>().is_err() {
            return Err(shape());
        }
        Ok(Self { protocol, authority: authority.to_owned(), is_tls, database, ..Self::default() })
    }
}

/// `[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, with the port of Redis unless one is given.
fn parse_redis_url(text: &str) -> Result<Target, String> {
    let (login, location) = text.rsplit_once('@').unwrap_or(("", text));
    let (user, password) = login.split_once(':').unwrap_or(("", login));
    let (authority, database) = location.split_once('/').unwrap_or((location, ""));
    if password.contains('%') {
        return Err(
            "% is not supported in a URL's password: pass it unencoded with --password".into()
        );
    }
    let port = if authority.contains(':') && !authority.ends_with(']') { "" } else { ":6379" };
    let password = (!password.is_empty()).then(|| password.to_owned());
    let user = (!["", "default"].contains(&user)).then(|| user.to_owned());
    Ok(Target { user, password, ..format!("{authority}{port}/{database}").parse()? })
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = SCHEMES.iter().find(|(_, kind)| *kind == self.protocol);
        let scheme = known.map_or("", |(names, _)| names[usize::from(self.is_tls)]);
        write!(f, "{scheme}://{}", self.authority)?;
        self.database.filter(|number| *number > 0).map_or(Ok(()), |number| write!(f, "/{number}"))
    }
}

/// The URL schemes of each protocol: clear text, and TLS.
const SCHEMES: [([&str; 2], ProtocolKind); 4] = [
    (["resp", "rediss"], ProtocolKind::Resp),
    (["resp+cluster", "rediss+cluster"], ProtocolKind::RespCluster),
    (["http", "https"], ProtocolKind::Http),
    (["capnp", "capnps"], ProtocolKind::Native),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_addresses_one_that_listens_is_taken() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        let client = TcpStream::connect(open).unwrap();
        let closed = client.local_addr().unwrap();
        assert_eq!(first_listening(&[closed, open]), Some(open));
        assert_eq!(first_listening(&[closed, closed]), Some(closed));
    }

    #[test]
    fn targets_are_read_and_printed_alike() {
        let clear = ["resp://h:1", "resp+cluster://[::1]:65535", "http://a.b:80", "capnp://h:2"];
        let tls = ["rediss://h:1", "rediss+cluster://h:1", "https://h:1", "capnps://h:1"];
        for text in [clear, tls].concat() {
            assert_eq!(text.parse::<Target>().unwrap().to_string(), text);
        }
        assert_eq!("http://h:80/".parse::<Target>().unwrap().authority, "h:80");
    }

    #[test]
    fn urls_of_redis_and_bare_addresses_are_resp() {
        for text in ["h:6379", "redis://h", "valkey://h:6379/0", "redis://default:p@ss@h/"] {
            assert_eq!(text.parse::<Target>().unwrap().to_string(), "resp://h:6379");
        }
        assert_eq!("redis://h/3".parse::<Target>().unwrap().to_string(), "resp://h:6379/3");
        assert!("redis://h/x".parse::<Target>().is_err());
        assert!("https://u:p@h:1".parse::<Target>().unwrap_err().contains("--password"));
    }

    #[test]
    fn an_invalid_target_gets_a_usage_hint() {
        for text in ["", "h", "ftp://h:1", "redis://", "resp://h", "resp://:1", "resp://h:65536"] {
            let error = text.parse::<Target>().unwrap_err();
            assert!(error.contains("resp://HOST:PORT"), "{error}");
        }
    }
}
