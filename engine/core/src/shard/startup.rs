//! Creates a shard from its configuration.

use piccolo_schema::release::Release;
use piccolo_schema::time::Now;
use piccolo_store::KeyHasher;
use piccolo_wal::replay::Replay;
use piccolo_wal::wal_buffer::WalBuffer;

use super::Shard;
use super::clients::Clients;
use super::clients::lending::Loan;
use super::config::{DerivedLimits, ShardConfig, WalConfig};
use super::context::members::Members;
use super::context::settings::{Setting, StartupSettings};
use super::context::{Context, TICK_INTERVAL};
use super::env::ShardEnv;
use super::inbound::InboundBuffers;
use super::maintenance::Maintenance;
use super::replicas::wal::WalState;
use super::server_commands::ServerCommands;
use super::slots::Slots;

impl Shard {
    /// Creates a shard that belongs to no cluster yet.
    pub fn new(config: &ShardConfig, now: Now) -> Self {
        let mut context = Context::new(config, now);
        let slots = Slots::new(&context);
        // Until the first count, the node must not assume that all routes are known.
        context.report.unrouted_slots = slots.local_slots.len() as u64;
        context.publish_report();
        let mut shard = Self {
            server_commands: ServerCommands::default(),
            clients: Clients::new(&context),
            maintenance: Maintenance::new(now.moment),
            slots,
            env: ShardEnv::new(context),
            command_batch: None,
            inbound_buffers: InboundBuffers::default(),
            last_tick: now.moment,
            tick_deadline: now.moment + TICK_INTERVAL,
            activity_at_last_tick: (0, 0),
        };
        shard.configure_peers(config);
        if let Some(wal) = &config.wal {
            shard.configure_wal(wal);
        }
        shard.configure_clients(config);
        shard.configure_maintenance(config);
        // Last, because a setting may override one of the values above.
        shard.configure_settings(config);
        shard
    }

    fn configure_peers(&mut self, config: &ShardConfig) {
        let handshake = &mut self.env.peers.handshake;
        handshake.keys.clone_from(&config.keys);
        handshake.hidden_features = config.hidden_features;
        if config.compatible_with.is_some() {
            let features = Release::supported_features(config.compatible_with);
            handshake.features = features;
            self.env.context.replace_members(Members { features, ..Members::default() }.into());
        }
    }

    pub(super) fn configure_wal(&mut self, config: &WalConfig) {
        let (context, hasher) = (&mut self.env.context, KeyHasher::new(config.cluster));
        let share_bytes = config.unsynced_bytes_max / usize::from(context.shards);
        let mut wal = WalBuffer::new(context.index, config.settings.sync, hasher, share_bytes);
        wal.join_pool(context.node_state().unsynced_pool.clone(), context.shards);
        if context.memory.derived.is_some() {
            wal.follower_slack_bytes = share_bytes;
        }
        let replay = Replay::new(hasher, |slot| self.slots.shard_of(slot) == context.index);
        let mut disk = WalState::new(wal, replay);
        disk.replayed_votes = config.votes;
        self.slots.feed.enable_wal(disk);
        context.settings.disk = Some(config.settings.clone());
    }

    fn configure_clients(&mut self, config: &ShardConfig) {
        let Self { clients, slots, env, .. } = self;
        if let Some(DerivedLimits { client_bytes, command_bytes }) = config.derived_limits {
            let share_bytes = command_bytes / usize::from(env.context.shards);
            clients.connections.budget.bytes_max_override = Some(client_bytes);
            clients.backpressure.limit_partial_commands(share_bytes);
            clients.forwarder.limit_request_bytes(share_bytes);
        }
        env.context.set_clients_max(config.listeners.clients_max);
        clients.migrate_targets.is_enabled = config.allows_migrate;
        clients.forwarder.set_leader_wait(config.leader_wait);
        slots.leader_wait = config.leader_wait;
        slots.scripts.timer.time_limit = config.script_time;
        slots.scripts.time.clock = config.wall_clock;
        if config.has_busy_responder {
            let libraries = slots.scripts.libraries.clone();
            clients.connections.loan = Some(Box::new(Loan { libraries, ..Loan::default() }));
        }
    }

    fn configure_maintenance(&mut self, config: &ShardConfig) {
        self.set_migration_budget(config.migration_budget);
        if config.has_default_step_limit {
            self.maintenance.migrations.use_default_step_limit();
        }
        self.maintenance.scrub.bytes_per_second = config.scrub_bytes_per_second;
    }

    fn configure_settings(&mut self, config: &ShardConfig) {
        self.apply_settings(&config.settings);
        if let Some((classes, started_at)) = config.event_classes {
            let (messaging, mut io) =
                self.clients.messaging_with_io(&mut self.slots, &mut self.env);
            messaging.event_setting.set_initial(&mut io, classes, started_at);
        }
        if let Some(redis) = &config.redis {
            let names = ["appendfsync", "appendonly", "maxmemory-policy"];
            let values = names.into_iter().filter_map(|name| {
                Setting::of_directive(name.as_bytes(), redis.directives().get(name)?.as_bytes())
            });
            self.apply_settings(&StartupSettings(values.collect()));
            self.env.context.settings.redis = Some(redis.clone());
        }
    }
}
