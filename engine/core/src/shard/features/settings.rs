//! The cluster's stored settings at a shard: drives their replica, applies each new table, and
//! replies to CONFIG SET. `docs/internals/cluster-state.md` explains the design.

use std::collections::BTreeMap;

use piccolo_resp::Reply;
use piccolo_schema::time::Moment;

use super::users::{ADVANCE_INTERVAL, ADVANCE_INTERVAL_FOR_CHANGE, poll_peers};
use crate::shard::clients::Clients;
use crate::shard::clients::reply_order::ReplyTo;
use crate::shard::context::settings::text::parse_setting;
use crate::shard::context::settings::{Setting, compared, storable};
use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::mesh::work::DEADLINE;
use crate::shard::runtime::inbox::Inbox;
use crate::shard::runtime::io::ShardIo;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::users::{Assignment, Change, Origin, StoredSettings};

/// One shard's work for the stored settings.
#[derive(Debug, Default)]
pub(crate) struct SettingsState {
    /// The generation of the table that this shard has applied.
    generation: u64,
    /// The node's own values of the stored settings, to which it returns if those are unset.
    overridden: BTreeMap<&'static str, Setting>,
    /// The clients that wait for a change, by client id. Each has the part of its CONFIG SET that
    /// is only for this node, and that applies only if the change succeeds.
    changing_clients: BTreeMap<u64, (ReplyTo, Vec<Setting>)>,
    next_advance_at: Moment,
    answers: Inbox,
}

impl SettingsState {
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        if self.changing_clients.is_empty() { Moment::NEVER } else { self.next_advance_at }
    }

    /// Changes the node's own values on this shard. A stored value keeps its precedence.
    pub(crate) fn change_own(&mut self, slots: &mut Slots, env: &mut ShardEnv, all: &[Setting]) {
        for setting in all {
            match setting.to_stored().and_then(|(name, _)| self.overridden.get_mut(name)) {
                Some(own) => own.clone_from(setting),
                None => apply(slots, env, setting),
            }
        }
    }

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
    /// Starts a CONFIG SET of stored settings. Returns false if it must wait for earlier commands.
    pub(crate) fn store_settings(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        client: ConnectionId,
        of_cluster: Vec<Assignment>,
        of_node: Vec<Setting>,
    ) -> bool {
        let (_, mut io) = self.messaging_with_io(slots, env);
        if !io.is_answered_or_pause(client) {
            return false;
        }
        let Some(id) = io.connections.session(client).map(|it| it.info.id) else { return true };
        let (now, to) = (io.now(), io.reserve_reply_and_pause(client));
        env.context.users.shared.settings.with_replica(|replica| {
            replica.propose(Change::Settings(of_cluster), Origin::unaudited(id, now + DEADLINE));
        });
        self.settings.changing_clients.insert(id, (to, of_node));
        self.settings.next_advance_at = now;
        true
    }

    #[cold]
    pub(super) fn update_settings(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if self.settings.next_advance_at <= env.context.now.moment
            || self.settings.answers.has_answers()
        {
            self.advance_settings(slots, env);
        }
        let generation = env.context.users.shared.settings.generation();
        if std::mem::replace(&mut self.settings.generation, generation) != generation {
            self.apply_settings_table(slots, env);
        }
    }

    fn advance_settings(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let Self { connections, forwarder, settings, .. } = self;
        let (users, now) = (env.context.users.shared.clone(), env.context.now.moment);
        users.settings.advance_admin_changes(now + DEADLINE);
        let outcomes: Vec<_> = users.settings.with_replica(|replica| {
            let mut io = ShardIo { connections, forwarder, slots, env };
            poll_peers(replica, &settings.answers, &mut io);
            let clients = settings.changing_clients.keys();
            clients.filter_map(|id| Some((*id, replica.take_outcome(*id)?))).collect()
        });
        for (client_id, outcome) in outcomes {
            let Some((to, of_node)) = settings.changing_clients.remove(&client_id) else {
                continue;
            };
            let mut bytes = Vec::new();
            let mut reply = Reply::new(&mut bytes, false);
            if let Err(text) = outcome {
                reply.error(&text);
            } else {
                settings.change_own(slots, env, &of_node);
                env.mesh.broadcast(&ShardRequest::ChangeSettings(of_node));
                reply.ok();
            }
            connections.deliver(&mut env.context, to, &bytes);
        }
        let is_idle = settings.changing_clients.is_empty();
        settings.next_advance_at =
            now + if is_idle { ADVANCE_INTERVAL } else { ADVANCE_INTERVAL_FOR_CHANGE };
    }

    fn apply_settings_table(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        let users = env.context.users.shared.clone();
        let table = users.settings.table();
        if let Some(stored) = &table.settings {
            self.settings.apply_stored(slots, env, stored);
            let (messaging, mut io) = self.messaging_with_io(slots, env);
            messaging.event_setting.set_stored(&mut io, stored);
        }
        publish(env);
        if users.settings.on_applied(&table, env.context.index, env.context.shared.len()) {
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
