//! Certificates and TLS settings shared by Piccolo's programs.
//!
//! [`ServerTls`] and [`ClientTls`] turn PEM [`Files`] into rustls configurations, and can reload
//! them when the files change. [`blocking`] and `asynchronous` (feature `tokio`) have streams that
//! are either clear text or TLS. `authority` (feature `authority`) issues certificates.
//! A node uses [`session`] in its event loops, and [`LinkConfigs`] with other nodes.
//!
//! ```no_run
//! use piccolo_tls::{ClientTls, Files, HANDSHAKE_TIMEOUT, blocking};
//!
//! let tls = ClientTls::load(&Files { ca: Some("ca.pem".into()), ..Files::default() })?;
//! let socket = std::net::TcpStream::connect("localhost:6379")?;
//! let stream = blocking::Stream::connect(socket, tls.current(), "localhost", HANDSHAKE_TIMEOUT)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![forbid(unsafe_code)]

mod any_name;
#[cfg(feature = "tokio")]
pub mod asynchronous;
#[cfg(any(test, feature = "authority"))]
pub mod authority;
pub mod blocking;
mod certificate;
mod credentials;
mod discovered;
mod error;
mod files;
mod handshake;
mod identity;
#[cfg(any(test, feature = "authority"))]
mod issuer;
mod link;
mod pem;
mod reload;
pub mod session;
mod settings;
pub mod suites;
#[cfg(test)]
mod tests;
mod trust;

pub use certificate::{Certificate, peer_common_name};
pub use credentials::Credentials;
pub use discovered::host_of;
pub use error::{Error, FileProblem};
pub use files::Files;
pub use handshake::{HANDSHAKE_TIMEOUT, explain, explain_io, server_name, starts_tls};
#[cfg(any(test, feature = "authority"))]
pub use issuer::Issuer;
pub use link::LinkConfigs;
pub use reload::{ClientTls, Reloadable, ServerTls};
pub use rustls;
pub use settings::{AuthClients, CertificateUser, Mode, UnknownValue};
#[cfg(feature = "tokio")]
pub use tokio_rustls;
