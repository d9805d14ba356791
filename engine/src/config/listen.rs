//! Where clients connect besides `--client`: the addresses of `--listen`, and the Unix socket.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use piccolo_tls::Mode;

use super::{ConfigError, GivenSettings, ServeConfig};

/// Redis binds up to 16 addresses, each with and without TLS.
pub(crate) const LISTEN_ADDRESSES_MAX: usize = 32;

const CLEAR_PREFIX: &str = "clear:";

/// An item of `--listen`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListenAddress {
    None,
    Tcp(ClientPort),
}

/// A TCP address for ordinary clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientPort {
    pub(crate) address: SocketAddr,
    /// It is skipped if this machine lacks the address.
    pub(crate) is_optional: bool,
    /// It accepts clear text in every `--tls-mode`.
    pub(crate) is_exempt_from_tls: bool,
}

impl FromStr for ListenAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        fn strip<'a>(text: &'a str, prefix: &str) -> (bool, &'a str) {
            text.strip_prefix(prefix).map_or((false, text), |rest| (true, rest))
        }
        if text.trim() == "none" {
            return Ok(Self::None);
        }
        let (is_optional, text) = strip(text.trim(), "-");
        let (is_exempt_from_tls, text) = strip(text, CLEAR_PREFIX);
        let address = text.parse().ok().filter(|it: &SocketAddr| it.port() != 0);
        let address = address.ok_or("write [-][clear:]IP:PORT or none, such as [::1]:7379")?;
        Ok(Self::Tcp(ClientPort { address, is_optional, is_exempt_from_tls }))
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Tcp(port) = self else { return f.write_str("none") };
        let optional = if port.is_optional { "-" } else { "" };
        let clear = if port.is_exempt_from_tls { CLEAR_PREFIX } else { "" };
        write!(f, "{optional}{clear}{}", port.address)
    }
}

/// The permissions of the Unix socket. As in Redis, 0 leaves them to the umask.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SocketMode(pub(crate) u32);

impl FromStr for SocketMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
        mode.map(Self).ok_or("write an octal number up to 777, such as 770")
    }
}

impl fmt::Display for SocketMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:o}", self.0)
    }
}

impl GivenSettings {
    /// The addresses of `--listen`.
    fn listed_ports(&self) -> impl Iterator<Item = ClientPort> {
        self.listen.iter().flatten().filter_map(|item| match item {
            ListenAddress::None => None,
            ListenAddress::Tcp(port) => Some(*port),
        })
    }

    /// The addresses of `--listen` that other machines can reach.
    pub(crate) fn open_listed_ports(&self) -> impl Iterator<Item = ClientPort> {
        self.listed_ports().filter(|port| !port.address.ip().is_loopback())
    }
}

impl ServeConfig {
    /// Whether other machines reach a client port. With `--protected-mode`, Redis' rules replace
    /// the need for a password.
    pub(crate) fn needs_password(&self) -> bool {
        self.is_open() && self.given.protected_mode.is_none()
    }

    /// The addresses of `--listen`, or else that of `--client`.
    pub(crate) fn client_ports(&self) -> Vec<ClientPort> {
        if self.given.listen.is_some() {
            return self.given.listed_ports().collect();
        }
        vec![ClientPort { address: self.client, is_optional: false, is_exempt_from_tls: false }]
    }

    /// Whether other machines reach a listener for clients.
    pub(crate) fn is_open(&self) -> bool {
        [self.client, self.cluster_client].iter().any(|address| !address.ip().is_loopback())
            || self.given.open_listed_ports().next().is_some()
    }

    /// Where clients connect, for the log.
    pub(crate) fn client_endpoints(&self) -> String {
        let ports = self.client_ports().into_iter().map(|port| port.address.to_string());
        let path = self.given.unix_socket.iter().map(|path| path.display().to_string());
        ports.chain(path).collect::<Vec<_>>().join(" and ")
    }

    /// Redis' `port`: the first that accepts clear text, or 0.
    pub(crate) fn clear_text_port(&self) -> u16 {
        let all_do = self.given.effective_tls_mode().is_none_or(Mode::accepts_clear_text);
        self.first_port(|port| all_do || port.is_exempt_from_tls)
    }

    /// The listeners as Redis' CONFIG GET reports them.
    pub(crate) fn redis_listener_settings(&self) -> [(&'static str, String); 5] {
        let mut ips = Vec::new();
        for ClientPort { address, is_optional, .. } in self.client_ports() {
            let ip = format!("{}{}", if is_optional { "-" } else { "" }, address.ip());
            if !ips.contains(&ip) {
                ips.push(ip);
            }
        }
        let GivenSettings { unix_socket, unix_socket_mode, .. } = &self.given;
        let tls_port =
            self.first_port(|port| self.given.has_certificate() && !port.is_exempt_from_tls);
        [
            ("bind", ips.join(" ")),
            ("port", self.clear_text_port().to_string()),
            ("tls-port", tls_port.to_string()),
            ("unixsocket", unix_socket.clone().unwrap_or_default().display().to_string()),
            ("unixsocketperm", unix_socket_mode.unwrap_or_default().to_string()),
        ]
    }

    pub(super) fn check_client_listeners(&self) -> Result<(), ConfigError> {
        if self.given.unix_socket.as_ref().is_some_and(|path| path.starts_with("~")) {
            return Err(ConfigError::Tilde("unixsocket"));
        }
        let Some(items) = &self.given.listen else { return Ok(()) };
        let refuse = |why: &str| Err(ConfigError::BadValue("listen", why.into()));
        if items[..] == [ListenAddress::None] {
            // Other nodes would send clients to the address of `--client`.
            let is_usable = self.is_standalone() && self.given.unix_socket.is_some();
            let why = "none needs --standalone and --unixsocket: add them, or remove --listen";
            return if is_usable { Ok(()) } else { refuse(why) };
        }
        if items.len() > LISTEN_ADDRESSES_MAX || items.contains(&ListenAddress::None) {
            return refuse(&format!("write up to {LISTEN_ADDRESSES_MAX} addresses, or only none"));
        }
        let mut seen = Vec::new();
        for ClientPort { address, .. } in self.given.listed_ports() {
            if seen.contains(&address) {
                return refuse(&format!("{address} is listed twice: remove one"));
            }
            seen.push(address);
        }
        if seen.contains(&self.client) {
            return Ok(());
        }
        refuse(&format!(
            "it lacks {}, which is --client: add that, or change --client",
            self.client
        ))
    }

    fn first_port(&self, is_wanted: impl Fn(&ClientPort) -> bool) -> u16 {
        self.client_ports().into_iter().find(is_wanted).map_or(0, |port| port.address.port())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::flags::ServeArguments;

    fn load(line: &str) -> Result<ServeConfig, String> {
        let given = GivenSettings::parse(line.split(' ').map(str::to_owned));
        let given = given.map_err(|error| error.to_string())?;
        let arguments = ServeArguments { given, config: None, print_config: true };
        ServeConfig::load(arguments, 1).map_err(|error| error.to_string())
    }

    #[test]
    fn listeners_that_cannot_work_are_refused() {
        for (flags, cause) in [
            ("--create --listen=none --unixsocket=s", "needs --standalone"),
            ("--standalone --listen=none", "and --unixsocket"),
            ("--create --listen=none,127.0.0.1:7379", "or only none"),
            ("--create --listen=[::1]:7379", "it lacks 127.0.0.1:7379"),
            ("--create --listen=127.0.0.1:7379,-127.0.0.1:7379", "listed twice"),
            ("--create --listen=127.0.0.1:0", "such as [::1]:7379"),
            ("--create --unixsocket=~/s", "only a shell"),
            ("--create --unixsocketperm=778", "octal"),
        ] {
            let error = load(flags).unwrap_err();
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }

    #[test]
    fn an_open_client_port_needs_a_password_or_a_choice_of_protected_mode() {
        for flags in ["--client=192.0.2.1:1", "--listen=127.0.0.1:7379,-[::]:1"] {
            assert!(load(&format!("--create {flags}")).unwrap_err().contains("is open to other"));
            for choice in ["--requirepass=p", "--protected-mode=yes", "--protected-mode=no"] {
                assert!(load(&format!("--create {flags} {choice}")).unwrap().is_open());
            }
        }
        let error = load("--create --host=192.0.2.1 --protected-mode=no").unwrap_err();
        assert!(error.starts_with("--peer 192.0.2.1:7380 is open"), "{error}");
    }

    #[test]
    fn listeners_are_printed_as_given_and_reported_as_in_redis() {
        let listen = "--listen=127.0.0.1:7379,-[::1]:7379,-clear:[::1]:1";
        let line = format!("--create {listen} --tls-cert=c --unixsocket=s --unixsocketperm=0770");
        let config = load(&line).unwrap();
        let values = config.redis_listener_settings().map(|(_, value)| value);
        assert_eq!(values, ["127.0.0.1 -::1", "1", "7379", "s", "770"]);
        let printed = config.given.to_toml();
        let listen = "listen = [\"127.0.0.1:7379\", \"-[::1]:7379\", \"-clear:[::1]:1\"]\n";
        assert!(printed.contains(listen) && !printed.contains("protected-mode"), "{printed}");
    }
}
