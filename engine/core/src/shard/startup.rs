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
use super::context::derived_limit::DerivedLimit;
use super::context::members::Members;
use super::context::memory::MemoryLimit;
use super::context::settings::{Setting, Settings, StartupSettings};
use super::context::{Context, TICK_INTERVAL};
use super::env::ShardEnv;
use super::inbound::InboundBuffers;
use super::maintenance::Maintenance;
use super::protocol::announcement::Endpoints;
use super::replicas::wal::WalState;
use super::server_commands::ServerCommands;
use super::slots::Slots;

pub(super) fn create_shard(config: &ShardConfig, now: Now) -> Shard {
    let mut context = create_context(config, now);
    let slots = Slots::new(&context);
    // Until the first count, the node must not assume that all routes are known.
    context.report.unrouted_slots = slots.local_slots.len() as u64;
    context.publish_report();
    let mut shard = Shard {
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
    configure_peers(&mut shard, config);
    if let Some(wal) = &config.wal {
        configure_wal(&mut shard, wal);
    }
    configure_clients(&mut shard, config);
    configure_maintenance(&mut shard, config);
    // Last, because a setting may override one of the values above.
    configure_settings(&mut shard, config);
    shard
}

fn create_context(config: &ShardConfig, now: Now) -> Context {
    let mut settings = Settings::new(config.limits, config.password.clone(), config.acks);
    settings.listeners = config.listeners;
    settings.sentinel_names = config.sentinel_names.iter().cloned().collect();
    settings.endpoints = Endpoints {
        client_host: config.client_host.clone(),
        cluster_host: config.cluster_host.clone(),
        sentinel_port: config.sentinel_port,
    };
    settings.script_time_max = config.script_time.max;
    let mut memory = MemoryLimit::new(config.memory_max, config.policy);
    memory.container_bytes = config.container_bytes;
    memory.derived = config.derived_limits.map(|_| DerivedLimit::default());
    let (shared, locator) = (config.shared.clone(), config.locator.clone());
    let mut context = Context::new(config.index, config.me, shared, settings, memory, locator, now);
    context.users.wait_max = config.leader_wait;
    context.users.secure_random = config.secure_random;
    context.switches = config.switches;
    context
}

fn configure_peers(shard: &mut Shard, config: &ShardConfig) {
    let handshake = &mut shard.env.peers.handshake;
    handshake.keyring.own.clone_from(&config.keys);
    handshake.hidden_features = config.hidden_features;
    if config.compatible_with.is_some() {
        let features = Release::supported_features(config.compatible_with);
        handshake.features = features;
        shard.env.context.replace_members(Members { features, ..Members::default() }.into());
    }
}

pub(super) fn configure_wal(shard: &mut Shard, config: &WalConfig) {
    let (context, hasher) = (&mut shard.env.context, KeyHasher::new(config.cluster));
    let share_bytes = config.unsynced_bytes_max / usize::from(context.shards);
    let mut wal = WalBuffer::new(context.index, config.settings.sync, hasher, share_bytes);
    wal.join_pool(context.node_state().unsynced_pool.clone(), context.shards);
    if context.memory.derived.is_some() {
        wal.follower_slack_bytes = share_bytes;
    }
    let replay = Replay::new(hasher, |slot| shard.slots.shard_of(slot) == context.index);
    let mut disk = WalState::new(wal, replay);
    disk.replayed_votes = config.votes;
    shard.slots.feed.enable_wal(disk);
    context.settings.disk = Some(config.settings.clone());
}

fn configure_clients(shard: &mut Shard, config: &ShardConfig) {
    let Shard { clients, slots, env, .. } = shard;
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
    env.context.settings.is_standalone = config.is_standalone;
    if config.is_standalone {
        let libraries = slots.scripts.libraries.clone();
        clients.connections.loan = Some(Box::new(Loan { libraries, ..Loan::default() }));
    }
}

fn configure_maintenance(shard: &mut Shard, config: &ShardConfig) {
    shard.set_migration_budget(config.migration_budget);
    if config.has_default_step_limit {
        shard.maintenance.migrations.use_default_step_limit();
    }
    shard.maintenance.scrub.bytes_per_second = config.scrub_bytes_per_second;
}

fn configure_settings(shard: &mut Shard, config: &ShardConfig) {
    shard.apply_settings(&config.settings);
    if let Some((classes, started_at)) = config.event_classes {
        let (messaging, mut io) = shard.clients.messaging_with_io(&mut shard.slots, &mut shard.env);
        messaging.event_setting.set_initial(&mut io, classes, started_at);
    }
    if let Some(redis) = &config.redis {
        let names = ["appendfsync", "appendonly", "maxmemory-policy"];
        let values = names.into_iter().filter_map(|name| {
            Setting::of_directive(name.as_bytes(), redis.directives().get(name)?.as_bytes())
        });
        shard.apply_settings(&StartupSettings(values.collect()));
        shard.env.context.settings.redis = Some(redis.clone());
    }
}
