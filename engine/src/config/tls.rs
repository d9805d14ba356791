//! The TLS flags of a node.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use piccolo_tls::rustls::pki_types::DnsName;
use piccolo_tls::{AuthClients, CertificateUser, Files, Mode};
use toml::Value;

use super::added::toml_line;
use super::error::ConfigError;
use super::flags::env_unless_empty;

const TLS: &str = "TLS";

/// The TLS settings of a node. `None` means not given.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsSettings {
    /// PEM file with this node's certificate and its chain; turns TLS on for all TCP ports
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_CERT"),
          value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the certificate's private key [default: --tls-cert]
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_KEY"),
          value_name = "FILE", hide_env_values = true)]
    pub tls_key: Option<PathBuf>,
    /// PEM file with the authorities of nodes and clients [default: the system's, for nodes]
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_CA"), value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// allow and prefer also accept clear text; allow opens links in it [default: require]
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_MODE"),
          value_name = "allow|prefer|require")]
    pub tls_mode: Option<Mode>,
    /// Whether TLS clients need a certificate from --tls-ca [default: no]
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_AUTH_CLIENTS"),
          value_name = "no|optional|yes")]
    pub tls_auth_clients: Option<AuthClients>,
    /// Log a client in as the user in its certificate's common name [default: off]
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_AUTH_CLIENTS_USER"),
          value_name = "off|CN")]
    pub tls_auth_clients_user: Option<CertificateUser>,
    /// Accept as nodes only certificates with one of these names, such as *.db.example.com
    #[arg(long, help_heading = TLS, env = env_unless_empty("PICCOLO_TLS_PEER_NAME"),
          value_name = "NAME,..", value_delimiter = ',', value_parser = parse_peer_name)]
    pub tls_peer_name: Option<Vec<String>>,
}

impl TlsSettings {
    /// The mode in effect; `None` if the node has no certificate.
    pub fn mode(&self) -> Option<Mode> {
        self.tls_cert.as_ref().map(|_| self.tls_mode.unwrap_or_default())
    }

    pub(crate) fn files(&self) -> Files {
        Files { cert: self.tls_cert.clone(), key: self.tls_key.clone(), ca: self.tls_ca.clone() }
    }

    /// Merges two layers of settings: `self` wins, and `lower` fills in what is unset.
    pub(super) fn over(self, lower: Self) -> Self {
        merge! { self over lower:
            tls_cert, tls_key, tls_ca, tls_mode, tls_auth_clients, tls_auth_clients_user,
            tls_peer_name
        }
    }

    /// Refuses a setting that would have no effect, so that no operator relies on it.
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        // `--print-config` would print a key that stands in place of its path.
        for (flag, path) in [("tls-cert", &self.tls_cert), ("tls-key", &self.tls_key)] {
            if path.as_ref().is_some_and(|path| path.to_string_lossy().contains("-----BEGIN")) {
                return Err(ConfigError::NotAPath(flag));
            }
        }
        let verifies = self.tls_auth_clients.unwrap_or_default() != AuthClients::No;
        let names_user = self.tls_auth_clients_user == Some(CertificateUser::CommonName);
        let cert = (self.tls_cert.is_some(), "--tls-cert");
        let rules = [
            ("tls-key", self.tls_key.is_some(), cert),
            ("tls-ca", self.tls_ca.is_some(), cert),
            ("tls-mode", self.tls_mode.is_some(), cert),
            ("tls-peer-name", self.tls_peer_name.is_some(), cert),
            ("tls-auth-clients", verifies, cert),
            ("tls-auth-clients", verifies, (self.tls_ca.is_some(), "--tls-ca")),
            ("tls-auth-clients-user", names_user, (verifies, "--tls-auth-clients yes or optional")),
        ];
        let broken = rules.into_iter().find(|&(_, is_given, (is_met, _))| is_given && !is_met);
        broken.map_or(Ok(()), |(flag, _, (_, needs))| Err(ConfigError::NeedsFlag { flag, needs }))
    }

    pub(super) fn to_toml(&self) -> String {
        fn word(key: &str, given: Option<impl ToString + Default + Copy>) -> String {
            let default = given.unwrap_or_default().to_string().into();
            toml_line(key, given.map(|given| given.to_string().into()), &default)
        }
        let file = |key, path: &Option<PathBuf>| {
            toml_line(key, path.as_ref().map(|path| path.display().to_string().into()), &"".into())
        };
        let peer_names = self.tls_peer_name.clone().map(Value::from);
        file("tls-cert", &self.tls_cert)
            + &file("tls-key", &self.tls_key)
            + &file("tls-ca", &self.tls_ca)
            + &word("tls-mode", self.tls_mode)
            + &word("tls-auth-clients", self.tls_auth_clients)
            + &word("tls-auth-clients-user", self.tls_auth_clients_user)
            + &toml_line("tls-peer-name", peer_names, &Value::Array(Vec::new()))
    }
}

fn parse_peer_name(text: &str) -> Result<String, &'static str> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    DnsName::try_from(text.strip_prefix("*.").unwrap_or(text))
        .map(|_| text.trim_end_matches('.').to_owned())
        .or(Err("write a DNS name, which may start with `*.`, or an IP address"))
}
