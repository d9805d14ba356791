//! The settings in effect, as a configuration file that would give the same ones.

use std::fmt::Write;
use std::path::PathBuf;

use clap::ValueEnum as _;
use piccolo_program::byte_count::ByteCount;
use toml::Value;

use super::Config;

impl Config {
    /// The configuration as TOML, one key per line. A secret is only reported as set.
    pub(crate) fn to_toml(&self) -> String {
        let mut text = String::new();
        for (key, value) in
            self.settings_with_defaults().into_iter().chain(self.optional_settings())
        {
            // Writing to a String cannot fail.
            writeln!(text, "{key} = {value}").unwrap_or_default();
        }
        for (key, secret) in [
            ("token", &self.token),
            ("read-token", &self.read_token),
            ("node-password", &self.node_password),
            ("token-alternate", &self.token_alternate),
            ("monitoring-token", &self.monitoring_token),
        ] {
            if secret.is_some() {
                writeln!(text, "# {key} is set, and not shown").unwrap_or_default();
            }
        }
        text
    }

    /// Each as its flag name and TOML value.
    fn settings_with_defaults(&self) -> Vec<(&'static str, Value)> {
        let text = |text: &dyn ToString| Value::String(text.to_string());
        let number = |number: u64| Value::Integer(number.cast_signed());
        let scheme = self.node_scheme.unwrap_or_default();
        let nodes: Vec<_> = self.nodes.iter().map(|node| format!("{scheme}{node}")).collect();
        let users = self.users.to_possible_value().unwrap_or_default();
        vec![
            ("listen", text(&self.listen)),
            ("nodes", nodes.into()),
            ("cors-origins", self.cors_origins.clone().into()),
            ("body-bytes-max", text(&ByteCount(self.body_bytes_max))),
            ("connections-max", number(self.connections_max.into())),
            ("requests-max", number(self.requests_max.into())),
            ("bodies-max", number(self.bodies_max.into())),
            ("first-byte-timeout", number(self.first_byte_timeout.as_secs())),
            ("head-timeout", number(self.head_timeout.as_secs())),
            ("idle-timeout", number(self.idle_timeout.as_secs())),
            ("body-timeout", number(self.body_timeout.as_secs())),
            ("node-timeout", number(self.node_timeout.as_secs())),
            ("drain", number(self.drain.as_secs())),
            ("log-level", text(&self.log_level.to_string().to_lowercase())),
            ("log-format", text(&self.log_format)),
            ("users", users.get_name().into()),
            ("local-reads", if self.has_local_reads { "yes" } else { "no" }.into()),
        ]
    }

    /// Only those that were given. Even the default of `tls-mode` is refused without a certificate.
    fn optional_settings(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let settings = [
            ("node-user", self.node_user.clone()),
            ("tls-cert", path(&self.tls_files.cert)),
            ("tls-key", path(&self.tls_files.key)),
            ("tls-ca", path(&self.tls_files.ca)),
            ("tls-auth-clients", self.tls_auth_clients.map(|auth| auth.to_string())),
            ("tls-mode", self.tls_mode.map(|mode| mode.to_string())),
            ("cluster-name", self.cluster_name.clone()),
        ];
        settings.into_iter().filter_map(|(key, value)| Some((key, value?.into())))
    }
}
