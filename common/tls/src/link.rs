//! Mutual TLS between the nodes of a cluster.
//!
//! Nodes know each other by IP addresses, which their certificates often lack. So both sides verify
//! that the peer is *a node*, not which one: it needs a server's certificate from a trusted
//! authority. A certificate for clients only is refused, and none needs `clientAuth`.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DistinguishedName, OtherError, ServerConfig};

use crate::handshake::{has_unsupported_signature, quote_names};
use crate::trust::{SYSTEM, Trust, signature_checks};
use crate::{Certificate, Credentials, Error};

/// The configurations of a node's links.
#[derive(Debug)]
pub struct LinkConfigs {
    /// For links that peers open.
    pub inbound: Arc<ServerConfig>,
    /// For links that this node opens. It ignores the server name.
    pub outbound: Arc<ClientConfig>,
    /// Whether a node with the same settings would accept this node's certificate.
    pub accepts_own_certificate: bool,
}

impl LinkConfigs {
    /// A peer's certificate must have one of `peer_names`, in which `*.` stands for one label. If
    /// there are none, any name will do from a private authority. Anyone can get a certificate from
    /// a public one, so then the peer must share a name with this node.
    ///
    /// # Errors
    ///
    /// Without a server's certificate.
    pub fn new(credentials: &Credentials, peer_names: &[String]) -> Result<Self, Error> {
        let own = credentials.certificate().ok_or(Error::NoCertificate)?;
        let names = match &credentials.ca {
            _ if !peer_names.is_empty() => NodeNames::Patterns(peer_names.to_vec()),
            Some(ca) if !has_public_authority(ca) => NodeNames::Any,
            _ => NodeNames::Exact(own.names.clone()),
        };
        // Requiring a shared name instead would split a cluster that has a private authority.
        if matches!(names, NodeNames::Any) && SYSTEM.roots.is_empty() {
            tracing::warn!(
                "the system has no certificate store, so --tls-ca counts as private and any of its \
                 server certificates is accepted as a node's; set --tls-peer-name, or install \
                 ca-certificates"
            );
        }
        let verifier = Arc::new(NodeVerifier { trust: credentials.server_trust(), names });
        Ok(Self {
            accepts_own_certificate: !own.is_version_1
                && verifier.verify(&own.der, &intermediates(credentials), UnixTime::now()).is_ok(),
            inbound: Arc::new(credentials.server_config_with(verifier.clone())?),
            outbound: Arc::new(
                credentials.client_config_as(credentials.identity.as_ref(), verifier),
            ),
        })
    }

    /// The error to report for `credentials` if [`Self::accepts_own_certificate`] is false.
    pub fn refusal_of(credentials: &Credentials) -> Error {
        let Some(own) = credentials.certificate() else { return Error::NoCertificate };
        if let Err(error) = credentials.check_version() {
            return error;
        }
        let trust = credentials.server_trust();
        match trust.verify_server_chain(&own.der, &intermediates(credentials), UnixTime::now()) {
            Err(rustls::Error::InvalidCertificate(error)) if has_unsupported_signature(&error) => {
                Error::UnsupportedSignature
            }
            _ => Error::UntrustedByPeers,
        }
    }
}

/// A valid certificate with these names, none of which is a node's.
#[derive(Debug, thiserror::Error)]
#[error("its names ({0}) are not those of a node; give the nodes' names with --tls-peer-name")]
struct NotANode(String);

#[derive(Debug)]
enum NodeNames {
    Any,
    Exact(Vec<String>),
    Patterns(Vec<String>),
}

impl NodeNames {
    fn accept(&self, names: &[String]) -> bool {
        match self {
            Self::Any => true,
            Self::Exact(own) => names.iter().any(|name| own.contains(name)),
            Self::Patterns(patterns) => {
                patterns.iter().any(|pattern| names.iter().any(|name| matches(pattern, name)))
            }
        }
    }
}

#[derive(Debug)]
struct NodeVerifier {
    trust: Arc<Trust>,
    names: NodeNames,
}

impl NodeVerifier {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.trust.verify_server_chain(leaf, intermediates, now)?;
        let names = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?.names;
        if self.names.accept(&names) {
            return Ok(());
        }
        Err(CertificateError::Other(OtherError(Arc::new(NotANode(quote_names(&names))))).into())
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(leaf, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for NodeVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(leaf, intermediates, now).map(|()| ClientCertVerified::assertion())
    }

    signature_checks!();
}

fn intermediates(credentials: &Credentials) -> Vec<CertificateDer<'static>> {
    let chain = credentials.identity.iter().flat_map(|identity| &identity.chain);
    chain.skip(1).map(|issuer| issuer.der.clone()).collect()
}

/// Whether the CA file has one of the system's authorities, or a certificate issued by one.
fn has_public_authority(ca: &Trust) -> bool {
    // The subject of a trust anchor lacks the DER header.
    let mut subjects = SYSTEM.roots.roots.iter().map(|root| &root.subject);
    subjects.any(|subject| ca.listed.iter().any(|listed| listed.issuer.ends_with(subject)))
}

fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}
