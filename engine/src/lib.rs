//! The Piccolo server: everything of a node that does I/O.
//!
//! `io` has the threads, sockets and files that drive the state machines of [`piccolo_core`].
//! `admin` is the HTTP server of the admin port, `config` the configuration, and `cli` the
//! command line.
#![forbid(unsafe_code)]

mod admin;
mod cli;
mod config;
mod exposure;
mod io;
mod tls;

pub use cli::run;
