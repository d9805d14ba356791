//! Validates the settings and fills in the defaults.

use std::net::SocketAddr;
use std::time::Duration;

use log::LevelFilter;
use piccolo_client::tls::load_for_seeds;
use piccolo_program::value::{is_host_and_port, within};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_tls::{Files, ServerTls};

use super::error::ConfigError;
use super::flags::{LocalReads, Settings};
use super::security::strip_schemes;
use super::{Config, UsersMode};
use crate::credentials::CREDENTIAL_BYTES_MAX;
use crate::http::cors;

/// Upper bound of every timeout; a longer one is a typo.
const TIMEOUT_SECONDS_MAX: u64 = 3600;

/// A `--body-bytes-max` below this must be missing its suffix.
const BODY_LIMIT_BYTES_MIN: u64 = 1 << 10;

/// Maximum length of a token, which easily fits a request head.
const TOKEN_BYTES_MAX: usize = 1024;

/// Maximum requests in flight on one connection to a node.
const IN_FLIGHT_REQUESTS_MAX: u64 = piccolo_client::UNANSWERED_MAX as u64;

/// Minimum node timeout in seconds. A node holds a request that it cannot serve for 5 s, then
/// refuses it. A shorter timeout would fail the connection, and every write on it, before that.
const NODE_TIMEOUT_SECONDS_MIN: u64 = 6;

/// Maximum addresses in `--nodes`; they are only seeds.
const SEEDS_MAX: usize = 256;

impl Config {
    /// Checks `settings`, fills in what they leave out, and loads the TLS files.
    pub(super) fn from_settings(mut settings: Settings) -> Result<Self, ConfigError> {
        settings.check_security().map_err(ConfigError::Security)?;
        let token_alternate = validate_token("token-alternate", settings.token_alternate)?;
        let node_scheme = strip_schemes(settings.nodes.as_deref_mut().unwrap_or_default())
            .map_err(ConfigError::Security)?;
        let listen = settings.listen.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 8080)));
        if listen.port() == 0 {
            return Err(ConfigError::NoPort { address: listen });
        }
        let read_token = validate_token("read-token", settings.read_token)?;
        let token = validate_token("token", settings.token)?;
        if read_token.is_some() && (token.is_none() || token == read_token) {
            return Err(ConfigError::ReadTokenAlone);
        }
        let users = settings.users.unwrap_or_default();
        let needs_login = token.is_some() || users == UsersMode::Require;
        let cors_origins =
            validate_cors_origins(settings.cors_origins.unwrap_or_default(), needs_login)?;
        if !listen.ip().is_loopback() && !needs_login {
            return Err(ConfigError::Open { address: listen });
        }
        let bytes = settings.body_bytes_max.map_or(VALUE_BYTES_MAX as u64, |count| count.0);
        let unit = "bytes, with an optional suffix k or m";
        within("body-bytes-max", bytes, BODY_LIMIT_BYTES_MIN, VALUE_BYTES_MAX as u64, unit)?;
        let count = |flag, given: Option<u32>, default: u32, highest: u64, unit| {
            let given = given.unwrap_or(default);
            within(flag, given.into(), 1, highest, unit).map(|()| given)
        };
        let connections =
            count("connections-max", settings.connections_max, 10_000, 1_000_000, "connections")?;
        let requests =
            count("requests-max", settings.requests_max, 4096, IN_FLIGHT_REQUESTS_MAX, "requests")?;
        let bodies = count("bodies-max", settings.bodies_max, 64, 4096, "bodies")?;
        let node_password = validate_node_password(settings.node_password, needs_login)?;
        let mut config = Self {
            listen,
            nodes: nodes(settings.nodes)?,
            token,
            read_token,
            cors_origins,
            node_password,
            body_bytes_max: bytes,
            connections_max: connections,
            requests_max: requests,
            bodies_max: bodies,
            first_byte_timeout: seconds("first-byte-timeout", settings.first_byte_timeout, 10, 1)?,
            head_timeout: seconds("head-timeout", settings.head_timeout, 10, 1)?,
            idle_timeout: seconds("idle-timeout", settings.idle_timeout, 60, 1)?,
            body_timeout: seconds("body-timeout", settings.body_timeout, 30, 1)?,
            node_timeout: seconds(
                "node-timeout",
                settings.node_timeout,
                10,
                NODE_TIMEOUT_SECONDS_MIN,
            )?,
            drain: seconds("drain", settings.drain, 30, 0)?,
            log_level: settings.log_level.unwrap_or(LevelFilter::Info),
            log_format: settings.log_format.unwrap_or_default(),
            token_alternate,
            monitoring_token: validate_token("monitoring-token", settings.monitoring_token)?,
            users,
            node_user: settings.node_user,
            has_local_reads: settings.local_reads == Some(LocalReads::Yes),
            cluster_name: settings.cluster_name,
            node_scheme,
            tls_files: Files {
                cert: settings.tls_cert,
                key: settings.tls_key,
                ca: settings.tls_ca,
            },
            tls_auth_clients: settings.tls_auth_clients,
            tls_mode: settings.tls_mode,
            server_tls: None,
            client_tls: None,
        };
        config.load_tls()?;
        Ok(config)
    }

    fn load_tls(&mut self) -> Result<(), piccolo_tls::Error> {
        let files = &self.tls_files;
        if files.cert.is_some() {
            let auth = self.tls_auth_clients.unwrap_or_default();
            self.server_tls = Some(ServerTls::load(files, auth, &[b"h2", b"http/1.1"])?);
        }
        let connects_with_tls = match self.node_scheme {
            Some(scheme) => scheme == "rediss://",
            None => !files.is_empty() && self.tls_mode.unwrap_or_default().connects_with_tls(),
        };
        if connects_with_tls {
            self.client_tls = Some(load_for_seeds(files, &self.nodes)?);
        }
        Ok(())
    }
}

/// Normalizes the origins and drops blank ones. Rejects an invalid origin, and `*` without a login.
fn validate_cors_origins(
    given: Vec<String>,
    needs_login: bool,
) -> Result<Vec<String>, ConfigError> {
    let checked = |given: String| match cors::origin(&given) {
        Some(origin) if origin == cors::ANY && !needs_login => Err(ConfigError::AnyOrigin),
        Some(origin) => Ok(origin),
        None => Err(ConfigError::BadOrigin { given }),
    };
    given.into_iter().filter(|given| !given.trim().is_empty()).map(checked).collect()
}

fn validate_token(
    flag: &'static str,
    given: Option<String>,
) -> Result<Option<String>, ConfigError> {
    let fits = |text: &String| {
        (1..=TOKEN_BYTES_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if given.as_ref().is_none_or(fits) {
        Ok(given)
    } else {
        Err(ConfigError::BadToken { flag, bytes_max: TOKEN_BYTES_MAX })
    }
}

/// Any characters are allowed, since the password is never put in an HTTP header.
fn validate_node_password(
    given: Option<String>,
    needs_login: bool,
) -> Result<Option<String>, ConfigError> {
    match &given {
        Some(text) if !(1..=CREDENTIAL_BYTES_MAX).contains(&text.len()) => {
            Err(ConfigError::BadPassword { bytes_max: CREDENTIAL_BYTES_MAX })
        }
        Some(_) if !needs_login => Err(ConfigError::Security(
            "--node-password would give every caller the keys without a password: set --token \
             too, or --users require",
        )),
        _ => Ok(given),
    }
}

/// Trims and validates the seeds: 1 to `SEEDS_MAX` of `HOST:PORT`. The default is 127.0.0.1:7379.
fn nodes(given: Option<Vec<String>>) -> Result<Vec<String>, ConfigError> {
    let given = given.unwrap_or_else(|| vec!["127.0.0.1:7379".to_owned()]);
    let nodes: Vec<String> = given.iter().map(|node| node.trim().to_owned()).collect();
    if nodes.is_empty() || nodes.len() > SEEDS_MAX {
        return Err(ConfigError::BadNode { given: given.join(",") });
    }
    match nodes.iter().find(|node| !is_host_and_port(node)) {
        Some(bad) => Err(ConfigError::BadNode { given: bad.clone() }),
        None => Ok(nodes),
    }
}

/// The duration of `flag`, or its default. Fails unless it is from `lowest` seconds to an hour.
fn seconds(
    flag: &'static str,
    given: Option<u64>,
    default: u64,
    lowest: u64,
) -> Result<Duration, ConfigError> {
    let seconds = given.unwrap_or(default);
    within(flag, seconds, lowest, TIMEOUT_SECONDS_MAX, "seconds")?;
    Ok(Duration::from_secs(seconds))
}
