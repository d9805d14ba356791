//! Verification of servers whose addresses a client has learned from their cluster.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::trust::{Trust, signature_checks, verify_name};
use crate::{Credentials, server_name};

impl Credentials {
    /// Like [`client_config`](Self::client_config), and also accepts a certificate for one of
    /// `seed_hosts`, which the user gave. Clusters advertise IP addresses, which many certificates
    /// do not list.
    pub fn cluster_client_config<'a>(
        &self,
        seed_hosts: impl IntoIterator<Item = &'a str>,
    ) -> ClientConfig {
        let seeds = seed_hosts.into_iter().filter_map(|host| server_name(host).ok()).collect();
        self.client_config_with(Arc::new(SeedNames { trust: self.server_trust(), seeds }))
    }
}

/// The host of `HOST:PORT`.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

#[derive(Debug)]
struct SeedNames {
    trust: Arc<Trust>,
    seeds: Vec<ServerName<'static>>,
}

impl ServerCertVerifier for SeedNames {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let seed = self.seeds.iter().find(|seed| verify_name(leaf, seed).is_ok());
        self.trust.verify_server_chain(leaf, intermediates, now)?;
        verify_name(leaf, seed.unwrap_or(name)).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}
