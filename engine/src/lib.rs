//! The Piccolo server: everything of a node that does I/O.
//!
//! [`io`] has the threads, sockets and files that drive the state machines of [`piccolo_core`].
//! [`admin`] is the HTTP server of the admin port, [`config`] the configuration, and [`cli`] the
//! command line.
#![forbid(unsafe_code)]

pub mod admin;
pub mod cli;
pub mod config;
mod exposure;
pub mod io;
mod tls;
