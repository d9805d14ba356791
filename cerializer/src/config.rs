//! The validated startup configuration. Flags override the environment, which overrides the file.
//!
//! * [`flags`]: the settings, declared once for flags, environment and file.
//! * [`mod@file`]: the configuration file.
//! * [`error`]: configuration errors.

pub mod error;
pub mod file;
pub mod flags;
mod print;
mod security;
mod validate;

use std::net::SocketAddr;
use std::time::Duration;

use log::LevelFilter;
use piccolo_program::logger::LogFormat;

pub use error::ConfigError;
use flags::AllSettings;
pub use flags::{CommandLine, Flags, Settings};
pub use security::Security;
use security::SecuritySettings;
pub(crate) use security::UsersMode;

/// The complete, validated configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The HTTP listen address. Default 127.0.0.1:8080, which other machines cannot reach.
    pub listen: SocketAddr,
    /// Client addresses of seed nodes as `HOST:PORT`, resolved on every connection attempt. The
    /// other nodes are discovered through any seed that answers. Default 127.0.0.1:7379.
    pub nodes: Vec<String>,
    /// The token that `Authorization: Bearer` must carry. Default none, which is allowed only on a
    /// loopback address.
    pub token: Option<String>,
    /// A second token, for GET and HEAD only. Default none.
    pub read_token: Option<String>,
    /// Allowed CORS origins, as browsers send them, or `*`. Default none.
    pub cors_origins: Vec<String>,
    /// The nodes' `--requirepass`. Default none.
    pub node_password: Option<String>,
    /// Maximum length of a value, 1 KiB to 64 MiB (`limits::VALUE_BYTES_MAX`). Default 64 MiB.
    pub body_bytes_max: u64,
    /// Maximum HTTP connections, 1 to 1,000,000; more are answered 503. Default 10,000.
    pub connections_max: u32,
    /// Maximum requests in flight on one connection to a node, 1 to 4096; more are answered 503.
    /// Default 4096, which is a node's own limit per connection.
    pub requests_max: u32,
    /// Maximum bodies above 64 KiB and Redis command requests in flight, 1 to 4096; more wait.
    /// Default 64: each takes up to 128 KiB of buffers and a connection to a node.
    pub bodies_max: u32,
    /// How long a new connection may be silent. Default 10 s.
    pub first_byte_timeout: Duration,
    /// How long the head of a request may take from its first byte. Default 10 s.
    pub head_timeout: Duration,
    /// How long a connection may be silent between requests. Default 60 s.
    pub idle_timeout: Duration,
    /// How long a body in transfer may make no progress. Default 30 s.
    pub body_timeout: Duration,
    /// How long a node may take to answer. Default 10 s: longer than the node's own request timeout
    /// of 5 s.
    pub node_timeout: Duration,
    /// How long shutdown waits for requests in flight, at most an hour; 0 stops at once. Default
    /// 30 s.
    pub drain: Duration,
    /// What is logged to standard error. Default: info.
    pub log_level: LevelFilter,
}

impl Config {
    /// Merges the flags with their configuration file, and validates the result.
    ///
    /// # Errors
    ///
    /// The first error found, as one line that says what to do.
    pub fn load(flags: Flags) -> Result<Self, ConfigError> {
        Self::load_with_log_format(flags, None).map(|(config, _)| config)
    }

    /// As [`Self::load`], and also merges `--log-format` with the file.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub fn load_with_log_format(
        flags: Flags,
        log_format: Option<LogFormat>,
    ) -> Result<(Self, LogFormat), ConfigError> {
        let from_file = flags.config.as_deref().map(file::read_with_log_format).transpose()?;
        let (lower, lower_format) = from_file.unwrap_or_default();
        Ok((
            Self::from_settings(flags.settings.over(lower), UsersMode::default())?,
            log_format.or(lower_format).unwrap_or_default(),
        ))
    }

    /// As [`Self::load_with_log_format`], with the settings for users and TLS, which that function
    /// refuses. Reads the TLS files.
    ///
    /// # Errors
    ///
    /// As [`Self::load`].
    pub fn load_with_security(
        command_line: CommandLine,
        log_format: Option<LogFormat>,
    ) -> Result<(Self, Security, LogFormat), ConfigError> {
        let CommandLine { flags, security } = command_line;
        let from_file = flags.config.as_deref().map(file::read_with_log_format::<AllSettings>);
        let (lower, lower_format) = from_file.transpose()?.unwrap_or_default();
        let (config, security) =
            security.over(lower.security).load(flags.settings.over(lower.general))?;
        Ok((config, security, log_format.or(lower_format).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests;
