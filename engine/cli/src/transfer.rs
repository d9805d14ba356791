//! What `backup`, `export` and `import` share. Each of those may use the ones before it.
//!
//! `remote` talks to one server, and alone waits and retries. It uses the other modules here.

pub(crate) mod digest;
pub(crate) mod error;
pub(crate) mod progress;
pub(crate) mod remote;
