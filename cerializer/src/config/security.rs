//! The settings for users, TLS, local reads and the cluster's name. They are no fields of
//! [`Settings`] and [`Config`], which users of the released library may build with literals.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use piccolo_client::tls::load_for_seeds;
use piccolo_schema::limits::NAME_BYTES_MAX;
use piccolo_tls::{AuthClients, ClientTls, Files, Mode, ServerTls, host_of};
use toml::Value;

use super::validate::validate_token;
use super::{Config, ConfigError, Settings};
use crate::credentials::CREDENTIAL_BYTES_MAX;

/// Whether requests may name an ACL user.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum UsersMode {
    #[default]
    Off,
    Allow,
    Require,
}

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum LocalReads {
    No,
    Yes,
}

/// The flags for users and TLS as given, before anything is checked.
#[derive(Args, Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SecuritySettings {
    /// Also accepted in place of --token, during a rotation
    #[arg(long, env = "CERIALIZER_TOKEN_ALTERNATE", value_name = "TOKEN", hide_env_values = true)]
    token_alternate: Option<String>,
    /// Whether requests name an ACL user [default: off]
    #[arg(long, env = "CERIALIZER_USERS", value_name = "MODE")]
    users: Option<UsersMode>,
    /// ACL user of the gateway's own login, with --node-password
    #[arg(long, env = "CERIALIZER_NODE_USER", value_name = "NAME")]
    node_user: Option<String>,
    /// PEM certificate chain; turns on HTTPS, and TLS to the nodes
    #[arg(long, env = "CERIALIZER_TLS_CERT", value_name = "FILE", hide_env_values = true)]
    tls_cert: Option<PathBuf>,
    /// PEM private key [default: in --tls-cert]
    #[arg(long, env = "CERIALIZER_TLS_KEY", value_name = "FILE", hide_env_values = true)]
    tls_key: Option<PathBuf>,
    /// PEM authorities of nodes and clients; turns on TLS to the nodes
    #[arg(long, env = "CERIALIZER_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Whether HTTPS clients need a certificate: no, optional or yes [default: no]
    #[arg(long, env = "CERIALIZER_TLS_AUTH_CLIENTS", value_name = "WHEN")]
    tls_auth_clients: Option<AuthClients>,
    /// allow (HTTP too, clear text to nodes), prefer (HTTP too) or require [default: require]
    #[arg(long, env = "CERIALIZER_TLS_MODE", value_name = "MODE")]
    tls_mode: Option<Mode>,
    /// Send reads to the first of --nodes, not to the leaders [default: no]
    #[arg(long, env = "CERIALIZER_LOCAL_READS", value_name = "WHETHER")]
    local_reads: Option<LocalReads>,
    /// Use no node that has another --cluster-name
    #[arg(long, env = "CERIALIZER_CLUSTER_NAME", value_name = "NAME")]
    cluster_name: Option<String>,
}

impl SecuritySettings {
    /// Merges two layers: `lower` supplies the settings that `self` does not set.
    pub(super) fn over(self, lower: Self) -> Self {
        Self {
            token_alternate: self.token_alternate.or(lower.token_alternate),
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

    /// Validates these and the other `settings`, and loads the TLS files.
    pub(super) fn load(self, mut settings: Settings) -> Result<(Config, Security), ConfigError> {
        self.check(&settings).map_err(ConfigError::Security)?;
        validate_token("token-alternate", self.token_alternate.clone())?;
        let node_scheme = strip_schemes(settings.nodes.as_deref_mut().unwrap_or_default())
            .map_err(ConfigError::Security)?;
        let config = Config::from_settings(settings, self.users.unwrap_or_default())?;
        let files = Files {
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            ca: self.tls_ca.clone(),
        };
        let connects_with_tls = match node_scheme {
            Some(scheme) => scheme == "rediss://",
            None => !files.is_empty() && self.tls_mode.unwrap_or_default().connects_with_tls(),
        };
        let auth = self.tls_auth_clients.unwrap_or_default();
        let server =
            files.cert.is_some().then(|| ServerTls::load(&files, auth, &[b"h2", b"http/1.1"]));
        let client = connects_with_tls.then(|| load_for_seeds(&files, &config.nodes));
        Ok((
            config,
            Security {
                given: self,
                node_scheme,
                server: server.transpose()?,
                client: client.transpose()?,
            },
        ))
    }

    fn check(&self, settings: &Settings) -> Result<(), &'static str> {
        let needs_certificate = self.tls_key.is_some()
            || self.tls_mode.is_some()
            || self.tls_auth_clients.is_some_and(|auth| auth != AuthClients::No);
        if needs_certificate && self.tls_cert.is_none() {
            return Err("--tls-key, --tls-mode and --tls-auth-clients need --tls-cert: add it");
        }
        if self.token_alternate.is_some()
            && (settings.token.is_none() || self.token_alternate == settings.read_token)
        {
            return Err("--token-alternate needs --token, and must differ from --read-token");
        }
        if self.users == Some(UsersMode::Require)
            && (settings.token.is_some() || settings.read_token.is_some())
        {
            return Err("--users require admits only users: omit --token and --read-token");
        }
        if self
            .node_user
            .as_ref()
            .is_some_and(|name| !(1..=CREDENTIAL_BYTES_MAX).contains(&name.len()))
        {
            return Err("--node-user: use the name of an ACL user (1 to 1024 bytes), or omit it");
        }
        let is_name =
            |it: &str| it.len() <= NAME_BYTES_MAX && it.bytes().all(|it| it.is_ascii_graphic());
        if !self.cluster_name.as_deref().is_none_or(is_name) {
            return Err(
                "--cluster-name: use at most 64 printable ASCII characters, without spaces",
            );
        }
        Ok(())
    }
}

/// The validated settings for users and TLS. The default is clear text, without users.
#[derive(Debug, Clone, Default)]
pub struct Security {
    given: SecuritySettings,
    /// The scheme in `--nodes`, which overrides the other flags for connections to nodes.
    node_scheme: Option<&'static str>,
    pub(crate) server: Option<ServerTls>,
    pub(crate) client: Option<ClientTls>,
}

impl Security {
    /// [`Config::to_toml`] with these settings. Those that were not given are left out, because
    /// older releases refuse their keys.
    pub fn to_toml(&self, config: &Config) -> String {
        let (given, scheme) = (&self.given, self.node_scheme.unwrap_or_default());
        let nodes = config.nodes.iter().map(|node| format!("{scheme}{node}")).collect();
        let mut text = Config { nodes, ..config.clone() }.to_toml();
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let users = given.users.and_then(|mode| mode.to_possible_value());
        let local_reads = given.local_reads.and_then(|it| it.to_possible_value());
        for (key, value) in [
            ("users", users.map(|mode| mode.get_name().to_owned())),
            ("node-user", given.node_user.clone()),
            ("tls-cert", path(&given.tls_cert)),
            ("tls-key", path(&given.tls_key)),
            ("tls-ca", path(&given.tls_ca)),
            ("tls-auth-clients", given.tls_auth_clients.map(|auth| auth.to_string())),
            ("tls-mode", given.tls_mode.map(|mode| mode.to_string())),
            ("local-reads", local_reads.map(|it| it.get_name().to_owned())),
            ("cluster-name", given.cluster_name.clone()),
        ] {
            if let Some(value) = value {
                writeln!(text, "{key} = {}", Value::String(value)).unwrap_or_default();
            }
        }
        if given.token_alternate.is_some() {
            text.push_str("# token-alternate is set, and not shown\n");
        }
        text
    }

    pub(crate) fn token_alternate(&self) -> Option<&str> {
        self.given.token_alternate.as_deref()
    }

    pub(crate) fn users(&self) -> UsersMode {
        self.given.users.unwrap_or_default()
    }

    pub(crate) fn node_user(&self) -> Option<&str> {
        self.given.node_user.as_deref()
    }

    pub(crate) fn cluster_name(&self) -> Option<&str> {
        self.given.cluster_name.as_deref()
    }

    pub(crate) fn has_local_reads(&self) -> bool {
        self.given.local_reads == Some(LocalReads::Yes)
    }

    pub(crate) fn tls_mode(&self) -> Mode {
        self.given.tls_mode.unwrap_or_default()
    }

    /// One line for each thing that other machines could read or misuse.
    pub(crate) fn warnings(&self, config: &Config) -> Vec<&'static str> {
        let is_open = !config.listen.ip().is_loopback();
        let has_remote_node = !config.nodes.iter().all(|node| is_loopback(host_of(node)));
        let warnings = [
            (
                is_open && self.server.is_none(),
                "HTTP is not encrypted, so tokens, passwords and values can be read on the \
                 network: set --tls-cert",
            ),
            (
                is_open && self.tls_mode().accepts_clear_text(),
                "clear-text HTTP is still accepted, without a client certificate: set --tls-mode \
                 require once all clients use HTTPS",
            ),
            (
                has_remote_node && self.client.is_none(),
                "connections to the nodes are not encrypted: write rediss:// in --nodes",
            ),
            (
                is_open
                    && config.token.is_some()
                    && self.node_user().is_none_or(|user| user == "default"),
                "--token has the permissions of the default user, which usually include FLUSHALL: \
                 limit them with --node-user, or set --users require",
            ),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

/// Removes `redis://` or `rediss://` from `nodes`, and returns the one that they have.
fn strip_schemes(nodes: &mut [String]) -> Result<Option<&'static str>, &'static str> {
    let mut found = None;
    for node in nodes {
        if node.contains('@') {
            return Err("--nodes takes no credentials: use --node-user and --node-password");
        }
        for scheme in ["redis://", "rediss://"] {
            let Some(address) = node.trim().strip_prefix(scheme) else { continue };
            if *found.get_or_insert(scheme) != scheme {
                return Err("--nodes mixes redis:// and rediss://: use one for all nodes");
            }
            *node = address.trim_end_matches('/').to_owned();
        }
    }
    Ok(found)
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}
