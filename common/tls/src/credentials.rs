//! The parsed PEM files, and the rustls configurations made from them.

use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::{ClientConfig, ServerConfig};

use crate::files::Contents;
use crate::identity::Identity;
use crate::suites::Suites;
use crate::trust::{ClientVerifier, PROVIDER, SYSTEM, Trust, verify_name};
use crate::{AuthClients, Certificate, Error, FileProblem, Files, server_name};

/// A program's certificate and key, and the authorities that it trusts.
///
/// Each configuration has its own session cache, so no session is resumed across a reload.
#[derive(Debug)]
pub struct Credentials {
    pub(crate) identity: Option<Identity>,
    pub(crate) ca: Option<Arc<Trust>>,
    pub(crate) suites: Suites,
}

impl Credentials {
    /// Reads and checks `files`.
    ///
    /// # Errors
    ///
    /// If a file is unusable, the key does not match, or the certificate is not valid now.
    pub fn load(files: &Files) -> Result<Self, Error> {
        let credentials = Self::parse(&files.read()?, UnixTime::now())?;
        credentials.check_version().map(|()| credentials)
    }

    /// A server can present a version 1 certificate to other TLS libraries, but rustls accepts none
    /// from a peer.
    ///
    /// # Errors
    ///
    /// If the program's own certificate has that version.
    pub fn check_version(&self) -> Result<(), Error> {
        match &self.identity {
            Some(identity) if identity.leaf().is_version_1 => {
                let (path, problem) = (identity.path.clone(), FileProblem::Version1);
                Err(Error::File { flag: "--tls-cert", path, problem })
            }
            _ => Ok(()),
        }
    }

    /// A copy whose configurations allow only `suites`.
    #[must_use]
    pub fn with_suites(&self, suites: Suites) -> Self {
        Self { identity: self.identity.clone(), ca: self.ca.clone(), suites }
    }

    pub(crate) fn parse(contents: &Contents, now: UnixTime) -> Result<Self, Error> {
        let identity = match (&contents.cert, &contents.key) {
            (Some(cert), key) => Some(Identity::parse(cert, key.as_ref().unwrap_or(cert), now)?),
            (None, Some(_)) => return Err(Error::NoCertificate),
            (None, None) => None,
        };
        let ca = contents.ca.as_ref();
        let ca = ca.map(|file| Trust::parse(&file.bytes).map_err(|problem| file.error(problem)));
        let suites = Suites(Arc::clone(&PROVIDER));
        Ok(Self { identity, ca: ca.transpose()?.map(Arc::new), suites })
    }

    /// The program's own certificate.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.identity.as_ref().map(Identity::leaf)
    }

    /// Whether a client that connects to `host` accepts the name in the program's own certificate.
    pub fn has_name(&self, host: &str) -> bool {
        let both = self.certificate().zip(server_name(host).ok());
        both.is_some_and(|(own, name)| verify_name(&own.der, &name).is_ok())
    }

    /// When the first of the certificate, its chain and its authority expires, in Unix seconds.
    pub fn expiry(&self) -> Option<u64> {
        let chain = &self.identity.as_ref()?.chain;
        let issuer = &chain.last()?.issuer;
        let listed = self.ca.iter().flat_map(|trust| &trust.listed);
        let authority = listed.filter(|ca| ca.subject == *issuer).max_by_key(|ca| ca.not_after);
        chain.iter().chain(authority).map(|certificate| certificate.not_after).min()
    }

    /// The configuration of a server that offers the protocols `alpn`, preferred first.
    ///
    /// # Errors
    ///
    /// Without a server's certificate, or if `auth` asks for certificates without a CA file.
    pub fn server_config(&self, auth: AuthClients, alpn: &[&[u8]]) -> Result<ServerConfig, Error> {
        let mut config = self.server_config_with(if auth == AuthClients::No {
            Arc::new(NoClientAuth)
        } else {
            let trust = self.ca.clone().ok_or(Error::NoClientAuthority)?;
            Arc::new(ClientVerifier::new(trust, auth == AuthClients::Yes))
        })?;
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(config)
    }

    /// The configuration of a client, which presents the certificate if it is valid for clients.
    pub fn client_config(&self) -> ClientConfig {
        self.cluster_client_config([])
    }

    /// Logs a warning if clients that check names cannot accept this server's certificate. It is
    /// no error, because `redis-cli` and some libraries check none.
    pub fn warn_if_unnamed(&self) {
        if self.certificate().is_some_and(|certificate| certificate.names.is_empty()) {
            tracing::warn!(
                "the certificate of --tls-cert has no subjectAltName, so most clients will refuse \
                 it; issue it with the server's DNS names and IP addresses"
            );
        }
    }

    pub(crate) fn server_trust(&self) -> Arc<Trust> {
        self.ca.clone().unwrap_or_else(|| Arc::clone(&SYSTEM))
    }

    pub(crate) fn server_config_with(
        &self,
        verifier: Arc<dyn ClientCertVerifier>,
    ) -> Result<ServerConfig, Error> {
        let identity = self.identity.as_ref().ok_or(Error::NoCertificate)?;
        if !identity.leaf().is_for_servers {
            let (path, problem) = (identity.path.clone(), FileProblem::NotForServers);
            return Err(Error::File { flag: "--tls-cert", path, problem });
        }
        let verifies_clients = verifier.offer_client_auth();
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.suites.0))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(identity.resolver.clone());
        config.ignore_client_order = true;
        if verifies_clients {
            // Resumption skips verification, so a client could go on after its certificate expired.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(config)
    }

    pub(crate) fn client_config_with(&self, verifier: Arc<dyn ServerCertVerifier>) -> ClientConfig {
        // A server with optional client certificates refuses an invalid one, but accepts none.
        let identity = self.identity.as_ref().filter(|identity| identity.leaf().is_for_clients);
        self.client_config_as(identity, verifier)
    }

    pub(crate) fn client_config_as(
        &self,
        identity: Option<&Identity>,
        verifier: Arc<dyn ServerCertVerifier>,
    ) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.suites.0))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver.clone()),
            None => builder.with_no_client_auth(),
        }
    }
}
