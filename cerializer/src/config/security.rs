//! Checks the settings for users, TLS and the cluster's name, and warns of what is unprotected.

use std::net::IpAddr;

use piccolo_schema::limits::NAME_BYTES_MAX;
use piccolo_tls::{AuthClients, host_of};

use super::{Config, Settings, UsersMode};
use crate::credentials::CREDENTIAL_BYTES_MAX;

impl Settings {
    pub(super) fn check_security(&self) -> Result<(), &'static str> {
        let needs_certificate = self.tls_key.is_some()
            || self.tls_mode.is_some()
            || self.tls_auth_clients.is_some_and(|auth| auth != AuthClients::No);
        if needs_certificate && self.tls_cert.is_none() {
            return Err("--tls-key, --tls-mode and --tls-auth-clients need --tls-cert: add it");
        }
        if self.token_alternate.is_some()
            && (self.token.is_none() || self.token_alternate == self.read_token)
        {
            return Err("--token-alternate needs --token, and must differ from --read-token");
        }
        if self.monitoring_token.is_some()
            && [&self.token, &self.token_alternate, &self.read_token]
                .contains(&&self.monitoring_token)
        {
            return Err("--monitoring-token must differ from the other tokens");
        }
        if self.users == Some(UsersMode::Require)
            && (self.token.is_some() || self.read_token.is_some())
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

impl Config {
    /// One line for each thing that other machines could read or misuse.
    pub(crate) fn warnings(&self) -> Vec<&'static str> {
        let is_open = !self.listen.ip().is_loopback();
        let has_remote_node = !self.nodes.iter().all(|node| is_loopback(host_of(node)));
        let warnings = [
            (
                is_open && self.server_tls.is_none(),
                "HTTP is not encrypted, so tokens, passwords and values can be read on the \
                 network: set --tls-cert",
            ),
            (
                is_open && self.tls_mode.unwrap_or_default().accepts_clear_text(),
                "clear-text HTTP is still accepted, without a client certificate: set --tls-mode \
                 require once all clients use HTTPS",
            ),
            (
                has_remote_node && self.client_tls.is_none(),
                "connections to the nodes are not encrypted: write rediss:// in --nodes",
            ),
            (
                is_open
                    && self.token.is_some()
                    && self.node_user.as_deref().is_none_or(|user| user == "default"),
                "--token has the permissions of the default user, which usually include FLUSHALL: \
                 limit them with --node-user, or set --users require",
            ),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

/// Removes `redis://` or `rediss://` from `nodes`, and returns the one that they have.
pub(super) fn strip_schemes(nodes: &mut [String]) -> Result<Option<&'static str>, &'static str> {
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
