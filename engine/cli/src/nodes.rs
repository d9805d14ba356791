//! The admin addresses that a command may query, with failover from one to the next.

use std::cell::Cell;
use std::ffi::OsStr;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use piccolo_admin_api::Token;
use piccolo_program::value::is_host_and_port;
use piccolo_text::shell::quoted;
use piccolo_tls::rustls::ClientConfig;
use piccolo_tls::{Credentials, Files, host_of};

use super::error::CliError;
use super::login::LoginFlags;
use super::tls::TlsFlags;

/// The default admin address.
pub(crate) const DEFAULT_ADMIN_ADDRESS: &str = "127.0.0.1:7381";

const HTTP: &str = "http://";
const HTTPS: &str = "https://";

/// Nodes of one cluster.
#[derive(Args, Debug, Clone, Default)]
pub struct Nodes {
    /// Admin address of a node, or a comma-separated list to try in order; https:// or a --tls
    /// flag selects TLS [default: 127.0.0.1:7381]
    #[arg(long = "admin", env = "PICCOLO_ADMIN", value_name = "ADDR", value_delimiter = ',',
          value_parser = parse_admin_address)]
    addresses: Vec<String>,
    /// File with the admin token, if the nodes require one
    #[arg(long = "admin-token", env = "PICCOLO_ADMIN_TOKEN", value_name = "FILE",
          value_parser = TokenFileParser)]
    token: Option<TokenFile>,
    #[command(flatten)]
    login: LoginFlags,
    #[command(flatten)]
    tls: TlsFlags,
    /// Also accept a certificate for this name, as when --admin is an IP address or a tunnel
    #[arg(long, env = "PICCOLO_TLS_SERVER_NAME", value_name = "NAME",
          value_parser = parse_server_name)]
    tls_server_name: Option<String>,
    /// The host that the user gave, if the address was learned from the node there.
    #[arg(skip)]
    seed_host: Option<String>,
    /// Any certificate is accepted, since the request holds no secret.
    #[arg(skip)]
    is_unverified: bool,
    /// The index of the address that replied last.
    #[arg(skip)]
    answered: Cell<usize>,
}

/// The admin token, and the path of the file from which it was read.
#[derive(Debug, Clone)]
struct TokenFile {
    path: PathBuf,
    token: Token,
}

/// Reads the token from the file that `--admin-token` names. A custom parser, since clap's usual
/// error repeats the value, which may be the token itself.
#[derive(Clone, Copy)]
struct TokenFileParser;

impl TypedValueParser for TokenFileParser {
    type Value = TokenFile;

    fn parse_ref(
        &self,
        _: &Command,
        _: Option<&Arg>,
        given: &OsStr,
    ) -> Result<TokenFile, clap::Error> {
        let path = PathBuf::from(given);
        let token =
            Token::read(&path).map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, why))?;
        Ok(TokenFile { path, token })
    }
}

impl Nodes {
    /// A single node that needs no token.
    pub fn at(address: &str) -> Self {
        Self::any_of(&[address])
    }

    /// Nodes that need no token, in the order in which they are tried.
    pub fn any_of(addresses: &[&str]) -> Self {
        Self { addresses: addresses.iter().map(ToString::to_string).collect(), ..Self::default() }
    }

    /// These nodes over TLS, verified against the authorities in the PEM file `ca`.
    #[must_use]
    pub fn trusting(self, ca: PathBuf) -> Self {
        Self { tls: TlsFlags::trusting(ca), ..self }
    }

    /// These nodes, with the login for changes that the environment has.
    #[must_use]
    pub fn with_inherited_login(self) -> Self {
        Self { login: LoginFlags::from_environment(), ..self }
    }

    /// The node at an address that the current node has named. It gets no token.
    pub(super) fn discovered(&self, address: &str) -> Self {
        let (scheme, seed) = self.current_scheme_and_address();
        let (tls, seed_host) = (self.tls.clone(), Some(host_of(seed).to_owned()));
        let tls_server_name = self.tls_server_name.clone();
        Self { tls, tls_server_name, seed_host, ..Self::at(&format!("{scheme}{address}")) }
    }

    /// Whatever listens at `address`. It gets neither a token nor a client certificate.
    pub(super) fn unverified(address: SocketAddr, uses_tls: bool) -> Self {
        let scheme = if uses_tls { HTTPS } else { HTTP };
        Self { is_unverified: true, ..Self::at(&format!("{scheme}{address}")) }
    }

    /// One node for each address that the user gave, with this token and these TLS files. As in a
    /// list, one `https://` applies to all addresses without a scheme.
    pub(super) fn each_of(&self, addresses: &[String]) -> Vec<Self> {
        let all = Self { addresses: [addresses, &self.addresses].concat(), ..self.clone() };
        let node = |index| {
            all.answered.set(index);
            let (scheme, address) = all.current_scheme_and_address();
            let addresses = vec![format!("{scheme}{address}")];
            Self { addresses, answered: Cell::new(0), ..self.clone() }
        };
        (0..addresses.len()).map(node).collect()
    }

    /// `HOST:PORT` of the current node, and the TLS configuration unless it is clear text. The
    /// files are read each time, so that `piccolo top` outlasts a certificate.
    pub(super) fn endpoint(&self) -> Result<(&str, Option<Arc<ClientConfig>>), CliError> {
        let ((scheme, address), files) = (self.current_scheme_and_address(), self.tls.files());
        if scheme == HTTP || scheme.is_empty() && files.is_empty() && self.server_name().is_none() {
            return Ok((address, None));
        }
        let names = self.server_name().into_iter().chain(self.seed_host.as_deref());
        let credentials = Credentials::load(&files)?;
        let config = if self.is_unverified {
            credentials.client_config_for_any_certificate()
        } else {
            credentials.cluster_client_config(names)
        };
        Ok((address, Some(Arc::new(config))))
    }

    /// An empty value counts as none, as for the other TLS flags.
    fn server_name(&self) -> Option<&str> {
        self.tls_server_name.as_deref().filter(|name| !name.is_empty())
    }

    /// Whether the user gave no address, not even in the environment.
    pub(super) fn is_default(&self) -> bool {
        self.addresses.is_empty()
    }

    pub(super) fn has_multiple_addresses(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Whether the addresses were given explicitly, not by default or by an easily forgotten
    /// environment variable.
    pub(super) fn are_on_command_line(&self) -> bool {
        let inherited = std::env::var("PICCOLO_ADMIN").unwrap_or_default();
        !self.addresses.is_empty() && self.addresses.join(",") != inherited.trim()
    }

    pub(super) fn token(&self) -> Option<&Token> {
        self.token.as_ref().map(|file| &file.token)
    }

    /// The `Authorization` header of a request. A node takes the password only for changes, and
    /// only over loopback, so it is sent nowhere else.
    pub(super) fn authorization(&self, method: &str) -> Result<Option<String>, CliError> {
        let is_loopback = || {
            let resolved = self.current_scheme_and_address().1.to_socket_addrs();
            resolved.is_ok_and(|mut all| all.all(|address| address.ip().is_loopback()))
        };
        match self.token() {
            Some(token) => Ok(Some(token.authorization_header_value())),
            None if method != "GET" && is_loopback() => self.login.authorization(),
            None => Ok(None),
        }
    }

    /// The flags that another command in the same shell needs to reach the current node, each
    /// preceded by a space.
    pub(super) fn flags(&self) -> String {
        let file = |flag, variable, path: Option<PathBuf>| {
            let path =
                path.filter(|path| std::env::var_os(variable).is_none_or(|set| set != **path));
            path.map(|path| (flag, path.to_string_lossy().into_owned()))
        };
        let (scheme, address) = self.current_scheme_and_address();
        let Files { cert, key, ca } = self.tls.files();
        let flags = [
            self.are_on_command_line().then(|| ("admin", format!("{scheme}{address}"))),
            file("admin-token", "PICCOLO_ADMIN_TOKEN", self.token.clone().map(|file| file.path)),
            file("tls-ca", "PICCOLO_TLS_CA", ca),
            file("tls-cert", "PICCOLO_TLS_CERT", cert),
            file("tls-key", "PICCOLO_TLS_KEY", key),
            self.server_name().map(|name| ("tls-server-name", name.to_owned())),
        ];
        flags
            .into_iter()
            .flatten()
            .map(|(flag, value)| format!(" --{flag} {}", quoted(&value)))
            .collect::<Vec<_>>()
            .concat()
    }

    /// The address that replied last, or else the first.
    pub(super) fn current_address(&self) -> &str {
        self.addresses.get(self.answered.get()).map_or(DEFAULT_ADMIN_ADDRESS, String::as_str)
    }

    /// In `https://a:1,b:1` both have the scheme, so that the token is never sent in clear text.
    fn current_scheme_and_address(&self) -> (&'static str, &str) {
        let is_any_https = self.addresses.iter().any(|address| address.starts_with(HTTPS));
        match split_scheme(self.current_address()) {
            ("", address) if is_any_https => (HTTPS, address),
            split => split,
        }
    }

    /// Tries each address in turn, starting with the current one, until a node replies or refuses.
    pub(super) fn try_each_address<T>(
        &self,
        query: impl Fn(&str) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        if !self.has_multiple_addresses() {
            return query(self.current_address());
        }
        let mut silences = Vec::new();
        for _ in &self.addresses {
            match query(self.current_address()) {
                Err(
                    CliError::Unreachable { address, reason, .. }
                    | CliError::NotANode { address, what: reason }
                    | CliError::Refused { address, status: 503, detail: reason },
                ) => silences.push(format!("{address}: {reason}")),
                answer => return answer,
            }
            self.answered.set((self.answered.get() + 1) % self.addresses.len());
        }
        Err(CliError::NoneAnswers { silences })
    }
}

pub(super) fn parse_admin_address(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = is_host_and_port(split_scheme(text).1);
    is_valid
        .then(|| text.into())
        .ok_or("write HOST:PORT, such as 127.0.0.1:7381, or https://HOST:PORT")
}

fn parse_server_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.is_empty() || piccolo_tls::server_name(text).is_ok();
    is_valid.then(|| text.into()).ok_or("write a host name without a port, such as db1.example.com")
}

/// The scheme with its `://`, which may be empty, and `HOST:PORT`.
fn split_scheme(address: &str) -> (&'static str, &str) {
    let split = |scheme| Some((scheme, address.strip_prefix(scheme)?.trim_end_matches('/')));
    split(HTTPS).or_else(|| split(HTTP)).unwrap_or(("", address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_quoted_for_a_shell() {
        let token = Token::parse(b"0123456789abcdef").unwrap();
        let token = Some(TokenFile { path: "Ann's files/token".into(), token });
        let nodes = Nodes { token, ..Nodes::at("[::1]:7381") };
        assert_eq!(nodes.flags(), r" --admin '[::1]:7381' --admin-token 'Ann'\''s files/token'");
        assert_eq!(Nodes::default().flags(), "");
    }

    #[test]
    fn https_holds_for_a_whole_list_and_for_discovered_nodes() {
        let nodes = Nodes::any_of(&["a:1", "https://b:1/"]).trusting("ca.pem".into());
        assert_eq!(nodes.flags(), " --admin https://a:1 --tls-ca ca.pem");
        let named = nodes.each_of(&["c:1".into()]);
        assert_eq!(named[0].flags(), " --admin https://c:1 --tls-ca ca.pem");
        assert_eq!(nodes.discovered("c:1").flags(), " --admin https://c:1 --tls-ca ca.pem");
    }
}
