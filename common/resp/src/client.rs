//! The client's side of RESP2, for every program that talks to a server. No I/O.
//!
//! A client writes the [`Commands`] of a [`Handshake`], and then its own. It passes what it reads
//! to a [`Session`], which returns whole replies and [published messages](Incoming).
//! [`ServerError`] says what an error reply means.

mod commands;
mod document_error;
mod error;
mod handshake;
mod identity;
mod incoming;
mod session;

pub use commands::{Commands, encode};
pub use document_error::DocumentError;
pub use error::{Cause, ServerError, abort_cause, error_text, split_code};
pub use handshake::Handshake;
pub use identity::{IdentityQuery, IdentityStep};
pub use incoming::Incoming;
pub use session::{Session, SessionError};
