//! What all handshakes share: their start, their time limit, and explanations of their failures.

use std::io::{self, ErrorKind};
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ContentType, Error, InvalidMessage};

use crate::certificate::date;

/// The time limit of a whole handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of a peer's list of names an explanation quotes.
const NAMES_CHARACTERS_MAX: usize = 200;

const UNKNOWN_AUTHORITY: &str = "is from an unknown authority; give that authority with --tls-ca, \
     and check that the peer sends its intermediate certificates";

pub(crate) const UNSUPPORTED_SIGNATURE: &str = "is signed with an unsupported algorithm such as \
     SHA-1 or P-521; issue it with SHA-256, from an authority with an RSA, P-256 or P-384 key";

/// Whether a connection that starts with `first_byte` is TLS.
pub fn starts_tls(first_byte: u8) -> bool {
    ContentType::from(first_byte) == ContentType::Handshake
}

/// The name to verify for `host`: a DNS name or an IP address, which may be in brackets.
///
/// # Errors
///
/// If `host` is neither.
pub fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
        let message = format!("TLS needs a DNS name or an IP address, not {host:?}");
        io::Error::new(ErrorKind::InvalidInput, message)
    })
}

/// One line that names the cause of `error` and what to do, for a client or a server.
pub fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => {
            format!("the peer's certificate {}", explain_certificate(error))
        }
        Error::AlertReceived(alert) => explain_alert(*alert),
        Error::NoCertificatesPresented => {
            "the peer presented no certificate; give it one from the authority in --tls-ca".into()
        }
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "the peer sent clear text, not TLS; use TLS on both sides or on neither".into(),
        Error::PeerIncompatible(why) => format!(
            "the peer must support TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20, within any \
             limits of --tls-protocols, --tls-ciphersuites and --tls-ciphers ({why:?})"
        ),
        Error::General(message) => message.clone(),
        other => other.to_string(),
    }
}

/// Gives an I/O error that wraps a rustls error the message of [`explain`]. Reads need this too:
/// in TLS 1.3 a client learns only after the handshake that its certificate was refused.
pub fn explain_io(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), format!("TLS: {}", explain(inner))),
        None => error,
    }
}

/// Like [`explain_io`], for a client's handshake: a clear-text port may also close or stay silent.
pub(crate) fn explain_connect(error: io::Error) -> io::Error {
    let (kind, what) = match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => (ErrorKind::TimedOut, "timed out"),
        kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
            (kind, "was closed by the server")
        }
        _ => return explain_io(error),
    };
    io::Error::new(kind, format!("TLS: the handshake {what}; check that the port serves TLS"))
}

/// The names in a peer's certificate, escaped and shortened for a message.
pub(crate) fn quote_names(names: &[String]) -> String {
    names.join(", ").escape_default().take(NAMES_CHARACTERS_MAX).collect()
}

pub(crate) fn has_unsupported_signature(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
    )
}

fn explain_certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}; renew it", date(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}; check the clocks", date(not_before.as_secs()))
        }
        // A bad signature usually comes from another authority with the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            UNKNOWN_AUTHORITY.into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let expected = expected.to_str();
            if presented.is_empty() {
                return format!("has no subjectAltName; issue it with one for {expected}");
            }
            let names = quote_names(presented);
            format!("is for {names}, not for {expected}; use one of its names, or add this name")
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("is not for {required}; issue it with that extendedKeyUsage")
        }
        // rustls does not export webpki's error type.
        CertificateError::Other(other) => match other.to_string().as_str() {
            "CaUsedAsEndEntity" => {
                "is self-signed or an authority's own; give it with --tls-ca to trust it".into()
            }
            "UnsupportedCertVersion" => {
                "is X.509 version 1; issue it again with an extension such as subjectAltName".into()
            }
            other => format!("is invalid: {other}"),
        },
        other if has_unsupported_signature(other) => UNSUPPORTED_SIGNATURE.into(),
        other => format!("is invalid: {other}"),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    let explanation = match alert {
        AlertDescription::CertificateRequired => {
            "requires a client certificate; give one with --tls-cert and --tls-key (a certificate \
             whose extendedKeyUsage lacks clientAuth is not sent)"
        }
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "does not trust the authority of --tls-cert; add it to the peer's CA file"
        }
        AlertDescription::CertificateExpired => {
            "finds --tls-cert expired or not yet valid; renew it, or check the clocks"
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => {
            "refused --tls-cert; check its names, its authority and its extendedKeyUsage"
        }
        other => return format!("the peer sent the alert {other:?}; see the peer's log"),
    };
    format!("the peer {explanation}")
}
