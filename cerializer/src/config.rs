//! The validated startup configuration. Flags override the environment, which overrides the file.
//!
//! * [`flags`]: the settings, declared once for flags, environment and file.
//! * [`mod@file`]: the configuration file.
//! * [`error`]: configuration errors.

pub(crate) mod error;
pub(crate) mod file;
pub(crate) mod flags;
mod print;
mod security;
mod validate;

use std::net::SocketAddr;
use std::time::Duration;

use log::LevelFilter;
use piccolo_program::logger::LogFormat;
use piccolo_tls::{AuthClients, ClientTls, Files, Mode, ServerTls};

use error::ConfigError;
use flags::Settings;
pub(crate) use flags::{Flags, UsersMode};

/// The complete, validated configuration.
#[derive(Debug)]
pub(crate) struct Config {
    /// The HTTP listen address. Default 127.0.0.1:8080, which other machines cannot reach.
    pub(crate) listen: SocketAddr,
    /// Client addresses of seed nodes as `HOST:PORT`, resolved on every connection attempt. The
    /// other nodes are discovered through any seed that answers. Default 127.0.0.1:7379.
    pub(crate) nodes: Vec<String>,
    /// The token that `Authorization: Bearer` must carry. Default none, which is allowed only on a
    /// loopback address.
    pub(crate) token: Option<String>,
    /// A second token, for GET and HEAD only. Default none.
    pub(crate) read_token: Option<String>,
    /// Allowed CORS origins, as browsers send them, or `*`. Default none.
    pub(crate) cors_origins: Vec<String>,
    /// The nodes' `--requirepass`. Default none.
    pub(crate) node_password: Option<String>,
    /// Maximum length of a value, 1 KiB to 64 MiB (`limits::VALUE_BYTES_MAX`). Default 64 MiB.
    pub(crate) body_bytes_max: u64,
    /// Maximum HTTP connections, 1 to 1,000,000; more are answered 503. Default 10,000.
    pub(crate) connections_max: u32,
    /// Maximum requests in flight on one connection to a node, 1 to 4096; more are answered 503.
    /// Default 4096, which is a node's own limit per connection.
    pub(crate) requests_max: u32,
    /// Maximum bodies above 64 KiB and Redis command requests in flight, 1 to 4096; more wait.
    /// Default 64: each takes up to 128 KiB of buffers and a connection to a node.
    pub(crate) bodies_max: u32,
    /// How long a new connection may be silent. Default 10 s.
    pub(crate) first_byte_timeout: Duration,
    /// How long the head of a request may take from its first byte. Default 10 s.
    pub(crate) head_timeout: Duration,
    /// How long a connection may be silent between requests. Default 60 s.
    pub(crate) idle_timeout: Duration,
    /// How long a body in transfer may make no progress. Default 30 s.
    pub(crate) body_timeout: Duration,
    /// How long a node may take to answer. Default 10 s: longer than the node's own request timeout
    /// of 5 s.
    pub(crate) node_timeout: Duration,
    /// How long shutdown waits for requests in flight, at most an hour; 0 stops at once. Default
    /// 30 s.
    pub(crate) drain: Duration,
    /// What is logged to standard error. Default: info.
    pub(crate) log_level: LevelFilter,
    pub(crate) log_format: LogFormat,
    /// Accepted like `token`, during a rotation.
    pub(crate) token_alternate: Option<String>,
    /// A token for the metrics and the discovery only.
    pub(crate) monitoring_token: Option<String>,
    pub(crate) users: UsersMode,
    /// The ACL user of the gateway's own login.
    pub(crate) node_user: Option<String>,
    pub(crate) has_local_reads: bool,
    pub(crate) cluster_name: Option<String>,
    /// The scheme in `--nodes`, which overrides the other flags for connections to nodes.
    node_scheme: Option<&'static str>,
    tls_files: Files,
    tls_auth_clients: Option<AuthClients>,
    pub(crate) tls_mode: Option<Mode>,
    /// `None` for HTTP in clear text.
    pub(crate) server_tls: Option<ServerTls>,
    /// `None` for connections to the nodes in clear text.
    pub(crate) client_tls: Option<ClientTls>,
}

impl Config {
    /// Merges the flags with their configuration file, validates the result, and reads the TLS
    /// files.
    ///
    /// # Errors
    ///
    /// The first error found, as one line that says what to do.
    pub(crate) fn load(flags: Flags) -> Result<Self, ConfigError> {
        let from_file = flags.config.as_deref().map(file::read).transpose()?;
        Self::from_settings(flags.settings.over(from_file.unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests;
