//! Clients that verify as little of a server as redis-cli does.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::Credentials;
use crate::trust::{Trust, signature_checks};

impl Credentials {
    /// Accepts every server certificate of a trusted authority, whatever names it has.
    pub fn client_config_for_any_name(&self) -> ClientConfig {
        self.client_config_with(Arc::new(AnyName(Some(self.server_trust()))))
    }

    /// Does not authenticate the server, so any host on the path can read the connection.
    pub fn client_config_for_any_certificate(&self) -> ClientConfig {
        self.client_config_with(Arc::new(AnyName(None)))
    }
}

/// Verifies the chain, if it has authorities.
#[derive(Debug)]
struct AnyName(Option<Arc<Trust>>);

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trust) = &self.0 {
            trust.verify_server_chain(leaf, intermediates, now)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
