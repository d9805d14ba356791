//! Why certificates or keys cannot be used. No message contains any part of a key.

use std::path::PathBuf;

use crate::certificate::date;
use crate::handshake::UNSUPPORTED_SIGNATURE;
use crate::suites::BadList;

/// Why the TLS settings cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file is unusable.
    #[error("{flag} {path:?}: {problem}")]
    File {
        /// The flag that names the file.
        flag: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        problem: FileProblem,
    },
    /// A server, or a client with a key, has no certificate.
    #[error("no certificate is given: add --tls-cert")]
    NoCertificate,
    /// Client certificates are never checked against the system's authorities.
    #[error("--tls-auth-clients needs --tls-ca, the authority that issues client certificates")]
    NoClientAuthority,
    /// A node's certificate fails the checks that the node applies to its peers.
    #[error(
        "nodes with the same settings would refuse --tls-cert: put its authority in --tls-ca, and \
         check its intermediate certificates and --tls-peer-name"
    )]
    UntrustedByPeers,
    /// No thread could be started to reload the files.
    #[error("cannot start the thread that reloads certificates: {0}")]
    Thread(String),
    /// No node can verify a signature in the chain of a node's certificate.
    #[error("nodes would refuse --tls-cert, which {UNSUPPORTED_SIGNATURE}")]
    UnsupportedSignature,
    /// A list of versions or suites is unusable.
    #[error("{0}")]
    List(BadList),
}

/// What is wrong with a PEM file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum FileProblem {
    #[error("cannot read the file: {0}")]
    Unreadable(String),
    #[error("the file is too large for certificates and keys; check the path")]
    TooLarge,
    #[error("the value is PEM text; give the path of a file that contains it")]
    NotAPath,
    #[error(
        "the file is binary, not PEM; convert DER with `openssl x509 -inform der` or \
         `openssl pkey -inform der`, and PKCS#12 with `openssl pkcs12 -nodes`"
    )]
    Binary,
    #[error("a PEM section is truncated or damaged; copy the file again")]
    Damaged,
    #[error("the file has no BEGIN CERTIFICATE section; check the path")]
    NoCertificate,
    #[error("the file has no private key; give the key's PEM file with --tls-key")]
    NoKey,
    #[error("the key is encrypted; decrypt it with `openssl pkey -in OLD -out NEW`")]
    EncryptedKey,
    #[error("unsupported key; use RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519")]
    UnsupportedKey,
    #[error("the key does not match any certificate in {0:?}; give the certificate's own key")]
    KeyMismatch(PathBuf),
    #[error("the certificate expired on {}; renew it", date(*.0))]
    Expired(u64),
    #[error("the certificate is not valid before {}; check this machine's clock", date(*.0))]
    NotYetValid(u64),
    #[error(
        "the certificate is X.509 version 1; issue it again with an extension such as \
         subjectAltName (`openssl x509 -req -extfile`)"
    )]
    Version1,
    #[error("the certificate is not for servers; issue it with extendedKeyUsage serverAuth")]
    NotForServers,
    #[error("cannot issue a certificate: {0}")]
    CannotIssue(String),
}
