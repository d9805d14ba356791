//! The TLS flags of a node.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_tls::authority::LOOPBACK_NAMES;
use piccolo_tls::suites::{BadList, Suites};
use piccolo_tls::{AuthClients, CertificateUser, Files, Issuer, Mode};

use super::{ConfigError, GivenSettings, Host, ServeConfig};

/// The subject of a node's own certificate. A node's name may be that of a user, as whom the
/// certificate would log in.
const COMMON_NAME: &str = "piccolo node";

impl ServeConfig {
    /// `None` unless the node issues its own certificate.
    pub(crate) fn certificate_issuer(&self) -> Option<Issuer> {
        let given = self.given.with_defaults();
        let announced =
            [self.advertise_client, self.advertise_cluster_client, self.advertise_admin()];
        let mut names: BTreeSet<String> = announced.map(|it| it.ip().to_string()).into();
        names.extend(given.tls_names.into_iter().flatten());
        names.extend(self.advertised_hosts.names().cloned());
        names.extend(self.host.iter().filter_map(Host::own_name));
        names.extend(LOOPBACK_NAMES.iter().map(|&name| name.to_owned()));
        Some(Issuer {
            ca: given.tls_ca?,
            ca_key: given.tls_ca_key?,
            common_name: COMMON_NAME.to_owned(),
            names: names.into_iter().collect(),
            lifetime: Duration::from_secs(given.tls_lifetime?),
        })
    }
}

impl GivenSettings {
    /// The mode in effect; `None` if the node has no certificate.
    pub(crate) fn effective_tls_mode(&self) -> Option<Mode> {
        self.has_certificate().then(|| self.tls_mode.unwrap_or_default())
    }

    /// Whether the node is given a certificate, or issues one.
    pub(crate) const fn has_certificate(&self) -> bool {
        self.tls_cert.is_some() || self.tls_ca_key.is_some()
    }

    pub(crate) fn tls_files(&self) -> Files {
        Files { cert: self.tls_cert.clone(), key: self.tls_key.clone(), ca: self.tls_ca.clone() }
    }

    pub(crate) fn tls_suites(&self) -> Result<Suites, BadList> {
        let lists = [&self.tls_protocols, &self.tls_ciphersuites, &self.tls_ciphers];
        Suites::select(lists.map(|list| list.as_deref().unwrap_or_default()))
    }

    /// Refuses a setting that would have no effect, so that no operator relies on it.
    pub(super) fn validate_tls(&self) -> Result<(), ConfigError> {
        // `--print-config` would print a key that stands in place of its path.
        for (flag, path) in [
            ("tls-cert", &self.tls_cert),
            ("tls-key", &self.tls_key),
            ("tls-ca-key", &self.tls_ca_key),
        ] {
            if path.as_ref().is_some_and(|path| path.to_string_lossy().contains("-----BEGIN")) {
                return Err(ConfigError::NotAPath(flag));
            }
        }
        let verifies = self.tls_auth_clients.unwrap_or_default() != AuthClients::No;
        let names_user = self.tls_auth_clients_user == Some(CertificateUser::CommonName);
        if self.tls_cert.is_some() && self.tls_ca_key.is_some() {
            return Err(ConfigError::TwoCertificates);
        }
        let cert = (self.has_certificate(), "--tls-cert");
        let ca_key = (self.tls_ca_key.is_some(), "--tls-ca-key");
        let rules = [
            ("tls-key", self.tls_key.is_some(), (self.tls_cert.is_some(), "--tls-cert")),
            ("tls-ca-key", ca_key.0, (self.tls_ca.is_some(), "--tls-ca")),
            ("tls-name", self.tls_names.is_some(), ca_key),
            ("tls-lifetime", self.tls_lifetime.is_some(), ca_key),
            ("tls-ca", self.tls_ca.is_some(), cert),
            ("tls-mode", self.tls_mode.is_some(), cert),
            ("tls-peer-name", self.tls_peer_name.is_some(), cert),
            ("tls-protocols", self.tls_protocols.is_some(), cert),
            ("tls-ciphersuites", self.tls_ciphersuites.is_some(), cert),
            ("tls-ciphers", self.tls_ciphers.is_some(), cert),
            ("tls-auth-clients", verifies, cert),
            ("tls-auth-clients", verifies, (self.tls_ca.is_some(), "--tls-ca")),
            ("tls-auth-clients-user", names_user, (verifies, "--tls-auth-clients yes or optional")),
        ];
        let broken = rules.into_iter().find(|&(_, is_given, (is_met, _))| is_given && !is_met);
        broken.map_or(Ok(()), |(flag, _, (_, needs))| Err(ConfigError::NeedsFlag { flag, needs }))
    }
}
