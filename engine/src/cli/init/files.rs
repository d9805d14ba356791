//! The contents of the folder that `piccolo init` writes.

use std::io;

use piccolo_command::acl::Sha256;
use piccolo_program::byte_count::ByteCount;
use piccolo_tls::authority::{Authority, LOOPBACK_NAMES};
use toml::Value;

use crate::config::Host;

/// Only the certificates of nodes have this name, so that the gateway's opens no link.
const NODE_CERTIFICATE_NAME: &str = "node.piccolo.internal";

/// What the operator has chosen.
pub(super) struct Plan<'a> {
    pub(super) cluster_name: &'a str,
    pub(super) hosts: &'a [Host],
    /// Without any, a gateway serves only its own machine.
    pub(super) gateways: &'a [Host],
    pub(super) max_memory: Option<ByteCount>,
}

/// The secrets that more than one role needs.
struct SharedSecrets {
    gateway_password: String,
    gateway_token: String,
    backup_password: String,
    monitoring_token: String,
}

impl Plan<'_> {
    /// The path and the text of each file. `secret` returns a new secret at each call.
    pub(super) fn files(
        &self,
        secret: impl Fn() -> String,
    ) -> io::Result<Vec<(&'static str, String)>> {
        let shared = SharedSecrets {
            gateway_password: secret(),
            gateway_token: secret(),
            backup_password: secret(),
            monitoring_token: secret(),
        };
        let authority = Authority::new(&format!("{} (Piccolo)", self.cluster_name))?;
        let names: Vec<String> = self.gateways.iter().map(Host::to_string).collect();
        let names: Vec<&str> =
            names.iter().map(String::as_str).chain(LOOPBACK_NAMES.iter().copied()).collect();
        let gateway = authority.issue("piccolo gateway", &names)?;
        let line = |text: &str| format!("{text}\n");
        Ok(vec![
            ("ca.crt", authority.pem()),
            ("gateway.token", line(&shared.gateway_token)),
            ("node/install", include_str!("install-node").into()),
            ("node/piccolo.toml", self.node_settings()),
            ("node/password", line(&secret())),
            ("node/cluster.key", line(&secret())),
            ("node/admin.token", line(&secret())),
            ("node/monitoring.token", line(&shared.monitoring_token)),
            ("node/users.acl", users(&shared)),
            ("node/ca.crt", authority.pem()),
            ("node/ca.key", authority.key_pem()),
            ("gateway/install", include_str!("install-gateway").into()),
            ("gateway/cerializer.toml", self.gateway_settings(&shared)),
            ("gateway/tls.pem", gateway.cert + &gateway.key),
            ("gateway/ca.crt", authority.pem()),
            ("backup/install", include_str!("install-backup").into()),
            ("backup/piccolo-backup.env", self.backup_settings(&shared)),
            ("backup/ca.crt", authority.pem()),
            ("prometheus/prometheus.yml", self.prometheus_settings()),
            ("prometheus/alerts.yml", include_str!("alerts.yml").into()),
            ("prometheus/recording.yml", include_str!("recording.yml").into()),
            ("prometheus/monitoring.token", line(&shared.monitoring_token)),
            ("prometheus/ca.crt", authority.pem()),
        ])
    }

    fn node_settings(&self) -> String {
        let (name, seeds) =
            (Value::from(self.cluster_name), Value::from(addresses(self.hosts, 7380)));
        let names =
            self.hosts.iter().map(Host::to_string).chain([NODE_CERTIFICATE_NAME.to_owned()]);
        let names = Value::from(names.collect::<Vec<_>>());
        let memory = self
            .max_memory
            .map_or("#max-memory = \"4g\"".to_owned(), |it| format!("max-memory = \"{it}\""));
        format!(
            r#"# The settings of every node. Each flag in `man piccolo-serve` is a key here.

cluster-name = {name}
join = {seeds}
host = "auto"
data-dir = "/var/lib/piccolo"
{memory}

requirepass-file = "/etc/piccolo/password"
cluster-key = "/etc/piccolo/cluster.key"
admin-token = "/etc/piccolo/admin.token"
monitoring-token = "/etc/piccolo/monitoring.token"
# The first users. Add others with ACL SETUSER, because an edit of this file replaces all users.
aclfile = "/etc/piccolo/users.acl"
# Load balancers and autoscalers send no token with their health checks.
admin-open-probes = true

tls-ca = "/etc/piccolo/ca.crt"
tls-ca-key = "/etc/piccolo/ca.key"
tls-name = {names}
tls-peer-name = ["{NODE_CERTIFICATE_NAME}"]

"#
        )
    }

    fn gateway_settings(&self, shared: &SharedSecrets) -> String {
        let SharedSecrets { gateway_password, gateway_token, monitoring_token, .. } = shared;
        let (name, nodes) =
            (Value::from(self.cluster_name), Value::from(addresses(self.hosts, 7379)));
        let ip = if self.gateways.is_empty() { "127.0.0.1" } else { "0.0.0.0" };
        format!(
            r#"# The settings of every gateway. Each flag in `man cerializer` is a key here.

listen = "{ip}:8080"
token = "{gateway_token}"
monitoring-token = "{monitoring_token}"

cluster-name = {name}
nodes = {nodes}
node-user = "gateway"
node-password = "{gateway_password}"

tls-cert = "/etc/cerializer/tls.pem"
tls-ca = "/etc/cerializer/ca.crt"
"#
        )
    }

    fn backup_settings(&self, shared: &SharedSecrets) -> String {
        let (password, nodes) = (&shared.backup_password, addresses(self.hosts, 7379).join(","));
        format!(
            "# The settings of piccolo-backup.service and piccolo-recorder.service.\n\n\
             PICCOLO_BACKUP_FROM=rediss://backup:{password}@{nodes}\n\
             PICCOLO_TLS_CA=/etc/piccolo-backup.crt\n\n\
             # A directory or s3://BUCKET/PREFIX/, and how many backups it keeps.\n\
             BACKUP_LOCATION=/var/lib/piccolo-backup/\n\
             BACKUP_KEEP=28\n"
        )
    }

    fn prometheus_settings(&self) -> String {
        const ACCESS: [&str; 2] = [
            "authorization: {type: Bearer, credentials_file: monitoring.token}",
            "tls_config: {ca_file: ca.crt}",
        ];
        let [token, tls] = ACCESS;
        let list = |address| {
            format!(
                "      - url: https://{address}/v1/cluster/prometheus-sd\n        \
                 refresh_interval: 15s\n        {token}\n        {tls}\n"
            )
        };
        let lists: String = addresses(self.hosts, 7381).into_iter().map(list).collect();
        let nodes = format!(
            "# The paths are relative to this file.
global: {{scrape_interval: 15s}}
rule_files: [alerts.yml, recording.yml]
scrape_configs:
  - job_name: piccolo
    {token}
    {tls}
    http_sd_configs:
{lists}    relabel_configs:
      - {{source_labels: [node], target_label: instance}}
"
        );
        if self.gateways.is_empty() {
            return nodes;
        }
        let targets = Value::from(addresses(self.gateways, 8080));
        format!(
            "{nodes}  - job_name: cerializer
    scheme: https
    {token}
    {tls}
    static_configs:
      - targets: {targets}
"
        )
    }
}

fn users(shared: &SharedSecrets) -> String {
    let [gateway, backup] =
        [&shared.gateway_password, &shared.backup_password].map(|it| Sha256::of(it.as_bytes()));
    format!(
        "user gateway on #{gateway} ~* &* +@all -@dangerous\n\
         user backup on #{backup} %R~* +piccolo.backup +function|dump +acl|list\n"
    )
}

fn addresses(hosts: &[Host], port: u16) -> Vec<String> {
    hosts.iter().map(|host| host.with_port(port).to_string()).collect()
}
