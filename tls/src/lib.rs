//! Certificates and TLS settings shared by Piccolo's programs.

pub use rustls;
