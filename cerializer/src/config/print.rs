//! The settings in effect, as a configuration file that would give the same ones.

use std::fmt::Write;

use piccolo_program::byte_count::ByteCount;
use toml::Value;

use super::Config;

impl Config {
    /// The configuration as TOML, one key per line. A secret is only reported as set.
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        for (key, value) in self.non_secret_settings() {
            // Writing to a String cannot fail.
            writeln!(text, "{key} = {value}").unwrap_or_default();
        }
        for (key, secret) in [
            ("token", &self.token),
            ("read-token", &self.read_token),
            ("node-password", &self.node_password),
        ] {
            if secret.is_some() {
                writeln!(text, "# {key} is set, and not shown").unwrap_or_default();
            }
        }
        text
    }

    /// Every setting except the tokens and the password, as its flag name and TOML value.
    fn non_secret_settings(&self) -> Vec<(&'static str, Value)> {
        let text = |text: &dyn ToString| Value::String(text.to_string());
        let number = |number: u64| Value::Integer(number.cast_signed());
        vec![
            ("listen", text(&self.listen)),
            ("nodes", Value::Array(self.nodes.iter().cloned().map(Value::String).collect())),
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
        ]
    }
}
