//! Configuration errors, each with advice for the operator.

use std::net::SocketAddr;
use std::path::PathBuf;

use piccolo_program::config_file::FileError;
use piccolo_program::value::OutOfRange;

/// Why a configuration was rejected. The operator must fix it: print the one-line message and exit
/// with [`piccolo_program::exit::USAGE`]. Nothing was opened or started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The configuration file is refused.
    #[error(transparent)]
    File(#[from] FileError),
    /// A key in the file has a value of the wrong type.
    #[error("{}: key \"{key}\" holds {found}: write {wanted}", .file.display())]
    WrongKind {
        /// The file named by `--config`.
        file: PathBuf,
        /// The key.
        key: String,
        /// The kind of value found.
        found: &'static str,
        /// The kind of value that it takes.
        wanted: &'static str,
    },
    /// An address of `--nodes` is not `HOST:PORT`, or there is none.
    #[error("--nodes {given:?}: write HOST:PORT, such as 127.0.0.1:7379, or several with commas")]
    BadNode {
        /// As given.
        given: String,
    },
    /// Port 0: clients could not know which port was chosen.
    #[error("--listen {address}: use a port from 1 to 65535")]
    NoPort {
        /// As given.
        address: SocketAddr,
    },
    /// A non-loopback address without a token.
    #[error(
        "--listen {address} is open to other machines: set --token too, or --users require, or \
         listen on 127.0.0.1"
    )]
    Open {
        /// As given.
        address: SocketAddr,
    },
    /// A token that is empty, too long, or not valid in a header.
    #[error("--{flag}: use 1 to {bytes_max} printable ASCII characters without spaces")]
    BadToken {
        /// `token` or `read-token`.
        flag: &'static str,
        /// Bytes allowed.
        bytes_max: usize,
    },
    /// A read token whose holder could write anyway: `--token` is missing or equal to it.
    #[error("--read-token: set --token too, with a different value")]
    ReadTokenAlone,
    /// A value of `--cors-origins` is not an origin.
    #[error(
        "--cors-origins {given:?}: write an origin without a path or a wildcard, such as \
         https://app.example"
    )]
    BadOrigin {
        /// As given.
        given: String,
    },
    /// The wildcard origin without a token.
    #[error("--cors-origins * opens all keys to every web page: set --token too, or list origins")]
    AnyOrigin,
    /// A password that is empty, or too long for the native handshake.
    #[error("--node-password: use a password of 1 to {bytes_max} bytes, or omit it")]
    BadPassword {
        /// Bytes allowed.
        bytes_max: usize,
    },
    /// The settings for users or TLS are invalid, or contradict each other.
    #[error("{0}")]
    Security(&'static str),
    /// A TLS file cannot be used.
    #[error(transparent)]
    Tls(#[from] piccolo_tls::Error),
    /// A number out of its range.
    #[error(transparent)]
    OutOfRange(#[from] OutOfRange),
}
