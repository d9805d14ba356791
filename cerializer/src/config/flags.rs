//! The flags of `cerializer`. Each is also a key of the configuration file and an environment
//! variable: `--body-bytes-max`, `body-bytes-max`, `CERIALIZER_BODY_BYTES_MAX`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, ValueEnum};
use log::LevelFilter;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use piccolo_program::manual::Manual;
use piccolo_program::value::{address, level, whole};
use piccolo_tls::{AuthClients, Mode};

/// Where `--help` lists the flags that are not settings: before `--token-alternate`.
const OTHER_FLAGS_POSITION: usize = 18;

/// The whole command line.
#[derive(Parser, Debug, Clone, Default, PartialEq, Eq)]
#[command(name = "cerializer", version, about = "REST and JSON gateway for Piccolo")]
#[command(max_term_width = piccolo_program::manual::HELP_COLUMNS_MAX)]
pub(crate) struct Flags {
    /// Settings, which the configuration file can also set.
    #[command(flatten)]
    pub(crate) settings: Settings,
    /// TOML configuration file; flags and environment variables override it
    #[arg(long, env = "CERIALIZER_CONFIG", value_name = "FILE")]
    #[arg(display_order = OTHER_FLAGS_POSITION)]
    pub(crate) config: Option<PathBuf>,
    /// Print the effective settings as TOML, and exit
    #[arg(long, display_order = OTHER_FLAGS_POSITION)]
    pub(crate) print_config: bool,
    /// Writes man pages or completions instead of serving.
    #[command(subcommand)]
    pub(crate) manual: Option<Manual>,
}

/// Settings as given, before anything is checked. `docs/applications/rest.md` has them all.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Address to listen on for HTTP [default: 127.0.0.1:8080]
    #[arg(long, env = "CERIALIZER_LISTEN", value_name = "ADDR")]
    #[arg(value_parser = address(8080))]
    pub(crate) listen: Option<SocketAddr>,
    /// Nodes as [rediss://]HOST:PORT; one reachable node is enough [default: 127.0.0.1:7379]
    #[arg(long, env = "CERIALIZER_NODES", value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) nodes: Option<Vec<String>>,
    /// Bearer token that requests must carry
    #[arg(long, env = "CERIALIZER_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Second token, for GET and HEAD only
    #[arg(long, env = "CERIALIZER_READ_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    pub(crate) read_token: Option<String>,
    /// Allowed CORS origins, or * for all
    #[arg(long, env = "CERIALIZER_CORS_ORIGINS", value_name = "ORIGIN,..", value_delimiter = ',')]
    pub(crate) cors_origins: Option<Vec<String>>,
    /// Password of the nodes (their --requirepass), or of --node-user
    #[arg(long, env = "CERIALIZER_NODE_PASSWORD", value_name = "PASSWORD", hide_env_values = true)]
    pub(crate) node_password: Option<String>,
    /// Maximum value size [default: 64m]
    #[arg(long, env = "CERIALIZER_BODY_BYTES_MAX", value_name = "BYTES")]
    pub(crate) body_bytes_max: Option<ByteCount>,
    /// Maximum HTTP connections [default: 10000]
    #[arg(long, env = "CERIALIZER_CONNECTIONS_MAX", value_name = "N")]
    #[arg(value_parser = whole::<u32>("connections, such as 10000"))]
    pub(crate) connections_max: Option<u32>,
    /// Maximum requests in flight per connection to a node [default: 4096]
    #[arg(long, env = "CERIALIZER_REQUESTS_MAX", value_name = "N")]
    #[arg(value_parser = whole::<u32>("requests, such as 4096"))]
    pub(crate) requests_max: Option<u32>,
    /// Maximum concurrent bodies above 64 KiB and Redis command requests [default: 64]
    #[arg(long, env = "CERIALIZER_BODIES_MAX", value_name = "N")]
    #[arg(value_parser = whole::<u32>("bodies, such as 64"))]
    pub(crate) bodies_max: Option<u32>,
    /// Timeout for a connection's first byte [default: 10]
    #[arg(long, env = "CERIALIZER_FIRST_BYTE_TIMEOUT", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 10"))]
    pub(crate) first_byte_timeout: Option<u64>,
    /// Timeout for a request's headers [default: 10]
    #[arg(long, env = "CERIALIZER_HEAD_TIMEOUT", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 10"))]
    pub(crate) head_timeout: Option<u64>,
    /// Timeout between the requests of a connection [default: 60]
    #[arg(long, env = "CERIALIZER_IDLE_TIMEOUT", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 60"))]
    pub(crate) idle_timeout: Option<u64>,
    /// Timeout for a stalled body [default: 30]
    #[arg(long, env = "CERIALIZER_BODY_TIMEOUT", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 30"))]
    pub(crate) body_timeout: Option<u64>,
    /// Timeout for a node's reply [default: 10]
    #[arg(long, env = "CERIALIZER_NODE_TIMEOUT", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 10"))]
    pub(crate) node_timeout: Option<u64>,
    /// Time to finish requests at shutdown [default: 30]
    #[arg(long, env = "CERIALIZER_DRAIN", value_name = "SECONDS")]
    #[arg(value_parser = whole::<u64>("seconds, such as 30"))]
    pub(crate) drain: Option<u64>,
    /// off, error, warn, info, debug or trace [default: info]
    #[arg(long, env = "CERIALIZER_LOG_LEVEL", value_name = "LEVEL")]
    #[arg(value_parser = level)]
    pub(crate) log_level: Option<LevelFilter>,
    /// Format of the log on standard error [default: text]
    #[arg(long, env = "CERIALIZER_LOG_FORMAT", value_name = "text|json")]
    pub(crate) log_format: Option<LogFormat>,
    /// Also accepted in place of --token, during a rotation
    #[arg(long, env = "CERIALIZER_TOKEN_ALTERNATE", value_name = "TOKEN", hide_env_values = true)]
    pub(crate) token_alternate: Option<String>,
    /// Whether requests name an ACL user [default: off]
    #[arg(long, env = "CERIALIZER_USERS", value_name = "MODE")]
    pub(crate) users: Option<UsersMode>,
    /// ACL user of the gateway's own login, with --node-password
    #[arg(long, env = "CERIALIZER_NODE_USER", value_name = "NAME")]
    pub(crate) node_user: Option<String>,
    /// PEM certificate chain; turns on HTTPS, and TLS to the nodes
    #[arg(long, env = "CERIALIZER_TLS_CERT", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM private key [default: in --tls-cert]
    #[arg(long, env = "CERIALIZER_TLS_KEY", value_name = "FILE", hide_env_values = true)]
    pub(crate) tls_key: Option<PathBuf>,
    /// PEM authorities of nodes and clients; turns on TLS to the nodes
    #[arg(long, env = "CERIALIZER_TLS_CA", value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Whether HTTPS clients need a certificate: no, optional or yes [default: no]
    #[arg(long, env = "CERIALIZER_TLS_AUTH_CLIENTS", value_name = "WHEN")]
    pub(crate) tls_auth_clients: Option<AuthClients>,
    /// allow (HTTP too, clear text to nodes), prefer (HTTP too) or require [default: require]
    #[arg(long, env = "CERIALIZER_TLS_MODE", value_name = "MODE")]
    pub(crate) tls_mode: Option<Mode>,
    /// Send reads to the first of --nodes, not to the leaders [default: no]
    #[arg(long, env = "CERIALIZER_LOCAL_READS", value_name = "WHETHER")]
    pub(crate) local_reads: Option<LocalReads>,
    /// Use no node that has another --cluster-name
    #[arg(long, env = "CERIALIZER_CLUSTER_NAME", value_name = "NAME")]
    pub(crate) cluster_name: Option<String>,
    /// Token that reads only /metrics and the discovery for Prometheus
    #[arg(long, env = "CERIALIZER_MONITORING_TOKEN", value_name = "TOKEN", hide_env_values = true)]
    pub(crate) monitoring_token: Option<String>,
}

impl Settings {
    /// Merges two layers: `lower` supplies the settings that `self` does not set.
    #[must_use]
    pub(crate) fn over(self, lower: Self) -> Self {
        Self {
            listen: self.listen.or(lower.listen),
            nodes: self.nodes.or(lower.nodes),
            token: self.token.or(lower.token),
            read_token: self.read_token.or(lower.read_token),
            cors_origins: self.cors_origins.or(lower.cors_origins),
            node_password: self.node_password.or(lower.node_password),
            body_bytes_max: self.body_bytes_max.or(lower.body_bytes_max),
            connections_max: self.connections_max.or(lower.connections_max),
            requests_max: self.requests_max.or(lower.requests_max),
            bodies_max: self.bodies_max.or(lower.bodies_max),
            first_byte_timeout: self.first_byte_timeout.or(lower.first_byte_timeout),
            head_timeout: self.head_timeout.or(lower.head_timeout),
            idle_timeout: self.idle_timeout.or(lower.idle_timeout),
            body_timeout: self.body_timeout.or(lower.body_timeout),
            node_timeout: self.node_timeout.or(lower.node_timeout),
            drain: self.drain.or(lower.drain),
            log_level: self.log_level.or(lower.log_level),
            log_format: self.log_format.or(lower.log_format),
            token_alternate: self.token_alternate.or(lower.token_alternate),
            monitoring_token: self.monitoring_token.or(lower.monitoring_token),
            users: self.users.or(lower.users),
            node_user: self.node_user.or(lower.node_user),
            tls_cert: self.tls_cert.or(lower.tls_cert),
            tls_key: self.tls_key.or(lower.tls_key),
            tls_ca: self.tls_ca.or(lower.tls_ca),
            tls_auth_clients: self.tls_auth_clients.or(lower.tls_auth_clients),
            tls_mode: self.tls_mode.or(lower.tls_mode),
            local_reads: self.local_reads.or(lower.local_reads),
            // An empty variable counts as unset, as it does for a node.
            cluster_name: self
                .cluster_name
                .filter(|it| !it.is_empty())
                .or(lower.cluster_name.filter(|it| !it.is_empty())),
        }
    }

    /// Whether the setting with this name takes several values.
    pub(super) fn is_list_setting(name: &str) -> bool {
        let command = Self::augment_args(clap::Command::new("settings"));
        let mut flags = command.get_arguments().filter(|flag| flag.get_long() == Some(name));
        flags.any(|flag| flag.get_value_delimiter().is_some())
    }
}

/// Whether requests may name an ACL user.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum UsersMode {
    #[default]
    Off,
    Allow,
    Require,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalReads {
    No,
    Yes,
}
