//! The client's errors.

use piccolo_schema::kv::Reason;

use crate::conversation::Broken;

/// Why a call did not succeed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The node refused. Nothing was changed; [`Reason`] tells whose fault it is.
    #[error("refused: {detail}")]
    Refused {
        /// The machine-readable reason.
        reason: Reason,
        /// The human-readable explanation.
        detail: String,
    },
    /// The outcome of a write is unknown, as when the connection fails while it is in flight. It
    /// may or may not have been executed; read the key before you repeat it.
    #[error("the write may or may not have been executed: {detail}")]
    Unknown {
        /// What happened.
        detail: String,
    },
    /// No node could be reached, or none answered in time. Nothing was changed.
    #[error("no node answers: {detail}")]
    Unreachable {
        /// The last error.
        detail: String,
    },
    /// A node violated the protocol. Nothing was changed.
    #[error("{address} violated the protocol: {detail}")]
    Misbehaved {
        /// The node's address.
        address: String,
        /// The violation.
        detail: String,
    },
    /// An address or a TLS file cannot be used. Nothing was sent.
    #[error("{detail}")]
    Configuration {
        /// What is wrong, and what to do.
        detail: String,
    },
    /// An argument exceeds its size limit. Nothing was sent.
    #[error("{what} of {bytes} bytes; the limit is {max}")]
    TooLong {
        /// The argument.
        what: &'static str,
        /// Its length.
        bytes: usize,
        /// The limit.
        max: usize,
    },
}

impl Error {
    /// The error for calls that the node at `address` cannot have executed when its connection
    /// failed.
    pub(crate) fn from_connection_error(address: &str, broken: Broken) -> Self {
        match broken {
            Broken::Refused { reason, detail } => Self::Refused { reason, detail },
            Broken::Malformed(_) | Broken::OutOfPlace(_) => {
                Self::Misbehaved { address: address.to_owned(), detail: broken.to_string() }
            }
        }
    }
}
