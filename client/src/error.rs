//! The client's errors.

use piccolo_resp::client::ServerError;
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
    /// may or may not have been executed. Check [`Error::may_execute_later`] before you repeat it.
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
    /// A Redis command got an error reply. As in Redis, a script may have written before it failed.
    #[error("{message}")]
    Reply {
        /// The reply, which starts with a code such as `WRONGTYPE`.
        message: String,
    },
    /// A Redis command cannot be sent in this way. Nothing was sent.
    #[error("{detail}")]
    Usage {
        /// What to do instead.
        detail: String,
    },
}

impl Error {
    /// Whether this is an [`Error::Unknown`] whose write may take effect even after a later read,
    /// because the client timed out or lost its connection. Repeat such a write only with a
    /// condition on the key's version, or with a request id.
    ///
    /// It is false if a node has answered `UNKNOWN`. A read of the key then shows the write, or the
    /// write never happens.
    ///
    /// A read is not enough if the value does not identify the write, a failure loses writes, or a
    /// virtual machine is paused. Nor is it enough after a blocking pop, or a change of users,
    /// settings or function libraries. See `docs/applications/retries.md`.
    pub fn may_execute_later(&self) -> bool {
        // Only the text of a node's reply starts with the error code.
        let Self::Unknown { detail } = self else { return false };
        ServerError::of(detail) != ServerError::OutcomeUnknown
    }

    pub(crate) fn no_address() -> Self {
        Self::Unreachable { detail: "no address was given".to_owned() }
    }

    pub(crate) fn unreachable(address: &str, error: &std::io::Error) -> Self {
        Self::Unreachable { detail: format!("{address}: {error}") }
    }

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

/// Maps a RESP error to an unknown outcome or a refusal.
pub(crate) fn error_from_reply(why: &[u8]) -> Error {
    let detail = String::from_utf8_lossy(why).into_owned();
    let reason = match ServerError::of(why) {
        ServerError::OutcomeUnknown => return Error::Unknown { detail },
        ServerError::ClusterDown | ServerError::Loading => Reason::NotServed,
        ServerError::NoAuth | ServerError::WrongPassword | ServerError::NoPermission { .. } => {
            Reason::Unauthorised
        }
        ServerError::OutOfMemory { .. } => Reason::OutOfMemory,
        ServerError::Busy | ServerError::Disk | ServerError::ReadOnly => Reason::Busy,
        _ => Reason::Malformed,
    };
    Error::Refused { reason, detail }
}
