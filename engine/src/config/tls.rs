//! The TLS flags of a node.

use piccolo_tls::suites::{BadList, Suites};
use piccolo_tls::{AuthClients, CertificateUser, Files, Mode};

use super::{ConfigError, GivenSettings};

impl GivenSettings {
    /// The mode in effect; `None` if the node has no certificate.
    pub(crate) fn effective_tls_mode(&self) -> Option<Mode> {
        self.tls_cert.as_ref().map(|_| self.tls_mode.unwrap_or_default())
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
