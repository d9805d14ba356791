//! `--print-config`: the effective settings as an equivalent configuration file.

use std::net::SocketAddr;

use piccolo_admin_api::settings::Row;
use piccolo_core::shard::MigrationBudget;
use piccolo_program::byte_count::ByteCount;
use piccolo_program::logger::LogFormat;
use toml::Value;

use super::{Address, GivenSettings, ServeConfig, Start};

impl GivenSettings {
    /// The settings as TOML, one key to a line. A password is not shown, only that there is
    /// one. An unset key is a comment, because the previous release may refuse it.
    pub(crate) fn to_toml(&self) -> String {
        let log_format = self.log_format.filter(|it| *it != LogFormat::default());
        let given = Self { log_format, ..self.clone() }.values();
        let rows = given.into_iter().zip(self.with_defaults().values());
        rows.map(|((row, given, is_list), (_, value, _))| {
            let empty = if is_list { Value::Array(Vec::new()) } else { "".into() };
            line(row, given.is_some(), value.unwrap_or(empty))
        })
        .collect()
    }
}

impl ServeConfig {
    /// The given settings, and what has been resolved from them.
    pub(crate) fn effective_settings(&self) -> GivenSettings {
        let (it, hosts) = (self.clone(), self.advertised_hosts.clone());
        let named = |host: Option<String>, address: SocketAddr| {
            Some(host.map_or(Address::Known(address), |host| Address::Named(host, address.port())))
        };
        let (create, join, expect) = match it.start {
            Start::Create => (Some(true), None, None),
            Start::Join { seeds, expect } => (None, Some(seeds), expect.and(self.given.expect)),
        };
        let has_step_limit = self.given.move_steps_per_second.is_some()
            || it.moves.steps_per_second != MigrationBudget::STEPS_PER_SECOND;
        GivenSettings {
            create,
            join,
            expect,
            host: it.host,
            name: Some(it.name),
            client: named(None, it.client),
            cluster_client: named(None, it.cluster_client),
            peer: named(None, it.peer),
            admin: named(None, it.admin),
            admin_open_probes: Some(it.admin_open_probes),
            advertise_client: named(hosts.client, it.advertise_client),
            advertise_cluster_client: named(hosts.cluster_client, it.advertise_cluster_client),
            advertise_peer: named(None, it.advertise_peer),
            shards: Some(it.shards.get()),
            pin: Some(it.pin),
            replicas: Some(it.replicas),
            acks: Some(it.acks),
            // As a key, the default would keep the node from deriving the limit.
            max_memory: (!self.derives_limits()).then_some(ByteCount(it.max_memory)),
            evict: Some(it.evict),
            value_bytes_max: Some(ByteCount(it.value_bytes_max as u64)),
            zone: Some(it.zone),
            weight: Some(it.weight),
            drain: Some(it.drain.as_secs()),
            down_grace: Some(it.down_grace.as_secs()),
            leader_wait: Some(it.leader_wait.as_millis() as u64),
            script_time_max: Some(it.script_time_max.as_millis() as u64),
            move_slots_max: Some(it.moves.slots_max),
            move_bytes_per_second: Some(ByteCount(it.moves.bytes_per_second)),
            // As a key, the default would limit an idle cluster too.
            move_steps_per_second: has_step_limit
                .then(|| it.moves.steps_per_second.try_into().unwrap_or(u32::MAX)),
            clients_max: Some(it.clients_max),
            log_level: Some(it.log_level),
            admin_token: it.admin_token,
            sync: it.disk.as_ref().map(|disk| disk.sync),
            data_dir: it.disk.map(|disk| disk.path),
            members_dir: it.members_dir,
            cluster_key: it.cluster_key,
            requirepass: it.requirepass,
            ..self.given.clone()
        }
        .without_unused_by_standalone(&self.given)
    }
}

fn line(row: &Row, is_set: bool, value: Value) -> String {
    let bytes = value.as_integer().filter(|_| row.takes_bytes());
    let value = bytes.map_or(value, |it| ByteCount(it.cast_unsigned()).to_string().into());
    let key = row.name;
    match (is_set, row.redacted_as) {
        (true, None) => format!("{key} = {value}\n"),
        (true, Some(text)) => format!("# {key} {text}\n"),
        (false, None) if key == "max-memory" => format!("# {key} = {value}, or from the cgroup\n"),
        (false, None) if !row.is_omitted_if_unset => format!("# {key} = {value}\n"),
        (false, _) => String::new(),
    }
}
