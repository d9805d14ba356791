//! The trusted authorities, and the verification of peers against them.
//!
//! webpki does the verification, with one addition: a certificate that is itself in the CA file is
//! trusted, as in OpenSSL. `openssl req -x509` marks its self-signed certificates as authorities,
//! which webpki refuses from a peer.

use std::sync::{Arc, LazyLock};

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, CipherSuite, DistinguishedName, RootCertStore};

use crate::{Certificate, FileProblem, pem};

/// ring's algorithms. AES-128 is first because it is the fastest.
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, as the guide says")]
    let mut provider = ring::default_provider();
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
});

/// The system's authorities, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub(crate) static SYSTEM: LazyLock<Arc<Trust>> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Arc::new(Trust { roots: Arc::new(roots), listed: Vec::new() })
});

/// The methods of a verifier that check the peer's signature of the handshake.
macro_rules! signature_checks {
    () => {
        signature_checks!(verify_tls12_signature);
        signature_checks!(verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::trust::PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
    ($method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            let algorithms = &$crate::trust::PROVIDER.signature_verification_algorithms;
            rustls::crypto::$method(message, certificate, signature, algorithms)
        }
    };
}
pub(crate) use signature_checks;

/// A set of authorities. It verifies servers.
#[derive(Debug)]
pub(crate) struct Trust {
    pub(crate) roots: Arc<RootCertStore>,
    /// The certificates of the CA file.
    pub(crate) listed: Vec<Certificate>,
}

impl Trust {
    pub(crate) fn parse(file: &[u8]) -> Result<Self, FileProblem> {
        let listed = pem::certificates(file)?;
        let mut roots = RootCertStore::empty();
        // webpki lets every root issue certificates, whatever its basicConstraints say.
        for certificate in listed.iter().filter(|certificate| certificate.is_authority) {
            roots.add(certificate.der.clone()).map_err(|_| FileProblem::Damaged)?;
        }
        Ok(Self { roots: Arc::new(roots), listed })
    }

    /// Verifies everything about a server's certificate except its names.
    pub(crate) fn verify_server_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        if self.listed_and_valid(leaf, now).is_some_and(|listed| listed.is_for_servers) {
            return Ok(());
        }
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(
            &leaf,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )
    }

    fn listed_and_valid(&self, leaf: &CertificateDer<'_>, now: UnixTime) -> Option<&Certificate> {
        let listed = self.listed.iter().find(|listed| listed.der == *leaf)?;
        (listed.not_before..=listed.not_after).contains(&now.as_secs()).then_some(listed)
    }
}

/// Verifies that `leaf` is for `name`. The error lists its names as plain text.
pub(crate) fn verify_name(
    leaf: &CertificateDer<'_>,
    name: &ServerName<'_>,
) -> Result<(), rustls::Error> {
    verify_server_name(&ParsedCertificate::try_from(leaf)?, name).map_err(|_| {
        let presented = Certificate::parse(leaf).map(|leaf| leaf.names).unwrap_or_default();
        CertificateError::NotValidForNameContext { expected: name.to_owned(), presented }.into()
    })
}

/// Verifies clients against the CA file.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust: Arc<Trust>,
    /// `None` if the CA file has no authority.
    webpki: Option<Arc<dyn ClientCertVerifier>>,
    /// The issuers by which a client selects its certificate.
    hints: Vec<DistinguishedName>,
    is_mandatory: bool,
}

impl ClientVerifier {
    pub(crate) fn new(trust: Arc<Trust>, is_mandatory: bool) -> Self {
        let roots = Arc::clone(&trust.roots);
        let webpki =
            WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&PROVIDER)).build().ok();
        let hint = |listed: &Certificate| {
            if listed.is_authority { &listed.subject } else { &listed.issuer }.clone().into()
        };
        let hints = trust.listed.iter().map(hint).collect();
        Self { trust, webpki, hints, is_mandatory }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if self.trust.listed_and_valid(leaf, now).is_some() {
            return Ok(ClientCertVerified::assertion());
        }
        let webpki = self.webpki.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        webpki.verify_client_cert(leaf, intermediates, now)
    }

    signature_checks!();
}
