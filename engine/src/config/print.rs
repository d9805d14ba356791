//! `--print-config`: the effective settings as an equivalent configuration file.

use std::fmt::Write;
use std::net::SocketAddr;

use piccolo_program::byte_count::ByteCount;
use toml::Value;

use super::addresses::AdvertisedHosts;
use super::{AddedSettings, Config, Start};

impl Config {
    /// As TOML, one key to a line. The password is not shown, only that there is one.
    pub fn to_toml(&self) -> String {
        self.fields_to_toml(&AddedSettings::default())
    }

    /// As [`Self::to_toml`], with the settings that are no fields of this struct.
    pub fn to_toml_with_added(&self, added: &AddedSettings) -> String {
        self.fields_to_toml(added) + &added.to_toml()
    }

    fn fields_to_toml(&self, added: &AddedSettings) -> String {
        let hosts = added.advertised_hosts.clone().unwrap_or_default();
        let mut text = String::new();
        for (key, value) in self.toml_key_values(hosts) {
            // As a key, the default would keep the node from deriving the limit.
            let is_derived = key == "max-memory" && added.may_derive_limits == Some(true);
            let (before, after) =
                if is_derived { ("# ", ", or from the cgroup") } else { ("", "") };
            // Writing to a String cannot fail.
            writeln!(text, "{before}{key} = {value}{after}").unwrap_or_default();
        }
        if self.requirepass.is_some() {
            text.push_str("# requirepass is set, and not shown\n");
        }
        text
    }

    fn toml_key_values(&self, hosts: AdvertisedHosts) -> Vec<(&'static str, Value)> {
        let text = |text: &dyn ToString| Value::String(text.to_string());
        let named = |host: Option<String>, address: SocketAddr| {
            host.map_or_else(|| text(&address), |host| text(&format!("{host}:{}", address.port())))
        };
        let number = |number: u64| Value::Integer(number.cast_signed());
        let mut entries = match &self.start {
            Start::Create => vec![("create", Value::Boolean(true))],
            Start::Join { seeds, expect } => {
                let seeds = seeds.iter().cloned().map(Value::String).collect();
                let expect = expect.map(|count| ("expect", number(count as u64)));
                [("join", Value::Array(seeds))].into_iter().chain(expect).collect()
            }
        };
        entries.extend(self.host.iter().map(|host| ("host", text(host))));
        entries.extend([
            ("name", text(&self.name)),
            ("client", text(&self.client)),
            ("cluster-client", text(&self.cluster_client)),
            ("peer", text(&self.peer)),
            ("admin", text(&self.admin)),
            ("admin-open-probes", Value::Boolean(self.admin_open_probes)),
            ("advertise-client", named(hosts.client, self.advertise_client)),
            (
                "advertise-cluster-client",
                named(hosts.cluster_client, self.advertise_cluster_client),
            ),
            ("advertise-peer", text(&self.advertise_peer)),
            ("shards", number(self.shards.get().into())),
            ("pin", text(&self.pin)),
            ("replicas", number(self.replicas.into())),
            ("acks", text(&self.acks)),
            ("max-memory", text(&ByteCount(self.max_memory))),
            ("evict", text(&self.evict)),
            ("value-bytes-max", text(&ByteCount(self.value_bytes_max as u64))),
            ("zone", text(&self.zone)),
            ("weight", number(self.weight.into())),
            ("drain", number(self.drain.as_secs())),
            ("down-grace", number(self.down_grace.as_secs())),
            ("leader-wait", number(self.leader_wait.as_millis() as u64)),
            ("script-time-max", number(self.script_time_max.as_millis() as u64)),
            ("move-slots-max", number(self.moves.slots_max.into())),
            ("move-bytes-per-second", text(&ByteCount(self.moves.bytes_per_second))),
            ("move-steps-per-second", number(self.moves.steps_per_second)),
            ("clients-max", number(self.clients_max.into())),
            ("log-level", text(&self.log_level.to_string().to_lowercase())),
        ]);
        entries.extend(self.admin_token.iter().map(|file| ("admin-token", text(&file.display()))));
        if let Some(disk) = &self.disk {
            entries.extend([("data-dir", text(&disk.path.display())), ("sync", text(&disk.sync))]);
        }
        entries.extend(self.members_dir.iter().map(|path| ("members-dir", text(&path.display()))));
        entries.extend(self.cluster_key.iter().map(|file| ("cluster-key", text(&file.display()))));
        entries
    }
}
