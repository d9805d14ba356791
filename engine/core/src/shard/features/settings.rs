//! Applies the cluster's stored settings at a shard. `docs/internals/cluster-state.md` explains the
//! design.

use std::collections::BTreeMap;

use super::registers::Register;
use crate::shard::clients::Clients;
use crate::shard::context::settings::text::parse_setting;
use crate::shard::context::settings::{Setting, compared, storable};
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::users::{Assignment, SettingsChange, StoredSettings};

/// One shard's work for the stored settings.
#[derive(Debug, Default)]
pub(crate) struct SettingsState {
    /// The generation of the table that this shard has applied.
    generation: u64,
    /// The node's own values of the stored settings, to which it returns if those are unset.
    overridden: BTreeMap<&'static str, Setting>,
}

impl SettingsState {
    fn apply_stored(&mut self, slots: &mut Slots, env: &mut ShardEnv, stored: &StoredSettings) {
        for current in storable::of_shard(&env.context) {
            let named = current.to_stored().filter(|(name, _)| *name != storable::EVENTS);
            let Some((name, _)) = named else { continue };
            let parse = |value: &str| parse_setting(name.as_bytes(), value.as_bytes())?.ok();
            let wanted = if let Some(setting) = stored.value(name).and_then(parse) {
                self.overridden.entry(name).or_insert_with(|| current.clone());
                Some(setting)
            } else {
                self.overridden.remove(name)
            };
            if let Some(setting) = wanted.filter(|wanted| *wanted != current) {
                apply(slots, env, &setting);
            }
        }
    }
}

impl Clients {
    /// Changes the node's own values on this shard. A stored value keeps its precedence.
    pub(crate) fn change_own_settings(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        all: &[Setting],
    ) {
        for setting in all {
            match setting.to_stored().and_then(|(name, _)| self.settings.overridden.get_mut(name)) {
                Some(own) => own.clone_from(setting),
                None => apply(slots, env, setting),
            }
        }
        self.on_settings_changed(slots, env);
    }

    /// Updates the parts of the shard that keep a copy of a setting.
    pub(crate) fn on_settings_changed(&mut self, slots: &mut Slots, env: &ShardEnv) {
        let settings = &env.context.settings;
        self.connections.output_limiter.set_limits(settings.output_limits);
        self.connections.budget.output_limit_bytes = settings.output_limits.hard_bytes_max();
        slots.scripts.published.raised_bytes_max = settings.output_limits.message_bytes_max();
        slots.scripts.memory_limit = settings.script_memory_limit;
        if let Some(loan) = &mut self.connections.loan {
            loan.context = None;
        }
        if let Some((state, disk)) = slots.feed.disk.as_mut().zip(settings.disk.as_ref()) {
            state.set_policy(disk.sync);
        }
    }

    /// Starts a CONFIG SET of stored settings. Returns false if it must wait for earlier commands.
    pub(crate) fn store_settings(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        client: ConnectionId,
        of_cluster: Vec<Assignment>,
        of_node: Vec<Setting>,
    ) -> bool {
        self.change_register(slots, env, client, Register::Settings(of_node), |users, origin| {
            let change = SettingsChange::Assign(of_cluster);
            users.settings.with_replica(|replica| replica.propose(change, origin));
            Ok(())
        })
    }

    /// Applies the node's table, if it has changed.
    #[cold]
    pub(super) fn refresh_settings(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let generation = env.context.users.shared.settings.generation();
        if std::mem::replace(&mut self.settings.generation, generation) == generation {
            return;
        }
        let users = env.context.users.shared.clone();
        let table = users.settings.table();
        self.settings.apply_stored(slots, env, &table);
        self.on_settings_changed(slots, env);
        slots.adopt_read_only(&mut env.context, table.read_only());
        let (messaging, mut io) = self.messaging_with_io(slots, env);
        if io.env.context.read_only.is_on {
            messaging.blocked.wake_all(io.tasks());
        }
        messaging.event_setting.set_stored(&mut io, &table);
        publish(env);
        if users.settings.on_applied(table.version(), env.context.index, env.context.shared.len()) {
            // The change waits for the disk and for the other shards, which may be asleep.
            users.wake_file_thread();
            env.mesh.broadcast(&ShardRequest::ChangeSettings(Vec::new()));
        }
    }
}

/// In the first shard: shows the current values to the node's other threads.
pub(crate) fn publish(ShardEnv { context, .. }: &ShardEnv) {
    if context.index == 0 {
        let shared = &context.users.shared.settings;
        shared.publish_of_shards(storable::of_shard(context), compared::encode(context));
    }
}

fn apply(slots: &mut Slots, env: &mut ShardEnv, setting: &Setting) {
    env.context.change_setting(setting);
    slots.eviction.on_setting_changed(setting);
}
