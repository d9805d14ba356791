//! The commands about durability: SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE, WAITAOF and INFO
//! persistence.

use piccolo_command::durability::Durability;
use piccolo_resp::{Args, Reply};
use piccolo_schema::features::DATA_DIRECTORY;
use piccolo_wal::message::DiskFault;

use super::dispatch::ServerCommandCall;
use super::info::sum_over_shards;
use super::rdb_file;
use crate::rdb::saves::Purpose;
use crate::shard::context::Context;
use crate::shard::context::settings::redis::RedisSettings;
use crate::shard::env::ShardEnv;
use crate::shard::features::backup::save::save;
use crate::shard::slots::Slots;
use crate::stats::counters::SharedCounters;

pub(super) const STARTED_STATUS: &str = "Background saving started";
const NO_DISK_ERROR: &str = "ERR nothing can be saved: this node has no --data-dir";
pub(super) const NO_PERSISTENCE_ERROR: &str = "ERR nothing can be saved, because `save` and \
    `appendonly` are off: use `piccolo export` to write an RDB file";
const STALE_DUMP_ERROR: &str = "ERR this node never updates the RDB file in `dir`: back up with \
    `piccolo export`. To use this command to sync the WAL, move that file away";

impl ServerCommandCall<'_> {
    /// Returns false if it must wait for earlier commands.
    pub(super) fn save(&mut self) -> bool {
        if self.saves_file() { self.save_file(Purpose::Command) } else { self.sync_wals("OK") }
    }

    /// The node's own threads use SAVE only to fsync the WAL.
    fn saves_file(&self) -> bool {
        self.env.context.node_state().rdb.saves().is_some()
            && self.session().is_some_and(|it| !it.login.is_loader)
    }

    /// Replies with `status` once the WALs are fsynced. Returns false if it must wait for earlier
    /// commands.
    fn sync_wals(&mut self, status: &'static str) -> bool {
        if self.env.context.settings.disk.is_none() {
            self.env.context.shared[0].saving.has_save_failed.set(1);
            return self.refuse(no_disk_error(&self.env.context));
        }
        // After an OK, a backup script would copy the old file.
        let is_loader = self.session().is_some_and(|it| it.login.is_loader);
        let redis = self.env.context.settings.redis.as_ref();
        if !is_loader && redis.is_some_and(RedisSettings::look_for_dump) {
            // `redis-cli` exits with 0 after an error reply, so a script may not notice it.
            if self.env.context.shared[0].saving.has_save_failed.get() == 0 {
                self.env.context.warn(format!("a save was refused: {STALE_DUMP_ERROR}"));
            }
            self.env.context.shared[0].saving.has_save_failed.set(1);
            return self.refuse(STALE_DUMP_ERROR);
        }
        save(&mut self.clients.io(self.slots, self.env), self.connection_id, status)
    }

    /// BGSAVE replies only after the fsync, so its caller sees a failure of the WAL.
    pub(super) fn background_save(&mut self, args: &Args<'_>) -> bool {
        match (args.len(), args.iter().nth(1).map(<[u8]>::to_ascii_lowercase).as_deref()) {
            (1, _) | (2, Some(b"schedule")) if self.saves_file() => self.save_file_in_background(),
            (1, _) | (2, Some(b"schedule")) => self.sync_wals(STARTED_STATUS),
            (2, Some(b"cancel")) if cancel_save(&self.env.context) => {
                self.send_reply(|reply| reply.status("Background saving cancelled"));
                true
            }
            (2, Some(b"cancel")) => {
                self.refuse("ERR Background saving is currently not in progress or scheduled")
            }
            _ => self.refuse("ERR syntax error"),
        }
    }
}

/// BGREWRITEAOF. The WAL writer sees the request at its next check of the free space.
pub(super) fn request_rewrite(context: &Context, reply: &mut Reply<'_>) {
    let saving = &context.shared[0].saving;
    if context.settings.disk.is_none() {
        reply.error(no_disk_error(context));
    } else if is_rewriting(context) {
        reply.error("ERR Background append only file rewriting already in progress");
    } else if SharedCounters::disk_fault(&context.shared) != 0 {
        reply.error("MISCONF the disk of this node is stalled, full or failing: see its log");
    } else {
        saving.requested_rewrite.set(saving.finished_rewrites.get() + 1);
        reply.status("Background append only file rewriting started");
    }
}

fn cancel_save(context: &Context) -> bool {
    context.node_state().rdb.saves().is_some_and(|mut saves| saves.cancel())
}

fn no_disk_error(context: &Context) -> &'static str {
    if context.settings.redis.is_some() { NO_PERSISTENCE_ERROR } else { NO_DISK_ERROR }
}

/// When the Redis that this node replaces wrote its RDB file, if that is still in `dir`.
fn stale_dump_unix_seconds(context: &Context) -> Option<u64> {
    context.settings.redis.as_ref()?.dump_unix_seconds()
}

/// Whether a WAL rewrite is requested or in progress.
fn is_rewriting(context: &Context) -> bool {
    let SharedCounters { saving, wal_writer, .. } = &context.shared[0];
    saving.requested_rewrite.get() > saving.finished_rewrites.get()
        || wal_writer.is_rewriting_wal.get() != 0
}

/// The fields of INFO persistence.
pub(super) fn fields(context: &Context) -> Vec<(&'static str, String)> {
    let (is_loading, has_disk) = (context.is_loading(), context.settings.disk.is_some());
    let SharedCounters { saving, wal_writer: wal, .. } = &context.shared[0];
    let wal_buffers = || context.shared.iter().map(|shared| &shared.wal);
    let fails =
        has_disk && wal_buffers().any(|it| it.fault_code.get() > DiskFault::Stalled.metric_value());
    let is_rewriting = has_disk && is_rewriting(context);
    let rewrites = saving.finished_rewrites.get() + u64::from(is_rewriting);
    let mut fields =
        vec![("loading", u8::from(is_loading).to_string()), ("async_loading", "0".into())];
    fields.extend(match context.node_state().rdb.saves() {
        Some(saves) => rdb_file::fields(context, &saves),
        None => fields_without_file(context),
    });
    fields.extend([
        ("rdb_last_cow_size", "0".into()),
        ("aof_enabled", u8::from(has_disk).to_string()),
        ("aof_rewrite_in_progress", u8::from(is_rewriting).to_string()),
        ("aof_rewrite_scheduled", "0".into()),
        ("aof_rewrites", rewrites.to_string()),
        ("aof_last_bgrewrite_status", status(is_rewriting && fails)),
        ("aof_last_write_status", status(fails)),
    ]);
    if has_disk {
        let delays: u64 = wal_buffers().map(|wal_buffer| wal_buffer.backpressure_count.get()).sum();
        fields.extend([
            ("aof_current_size", wal.size_on_disk_bytes.get().to_string()),
            ("aof_delayed_fsync", delays.to_string()),
        ]);
    }
    if has_disk && is_loading {
        let (ratio, spent) = (
            wal.replay_progress_ratio(),
            context.now.moment.since(context.started_at).as_secs_f64(),
        );
        let left = if ratio > 0.0 { spent * (1.0 - ratio) / ratio } else { 1.0 };
        fields.extend([
            ("loading_total_bytes", wal.replay_total_bytes.get().to_string()),
            ("loading_loaded_bytes", wal.replayed_bytes.get().to_string()),
            ("loading_loaded_perc", format!("{:.2}", 100.0 * ratio)),
            ("loading_eta_seconds", format!("{left:.0}")),
        ]);
    }
    fields
}

/// The fields about saves that only fsync. Nothing counts the changes of a whole cluster, and an
/// import would take a `rdb_changes_since_last_save` of 0 for an idle source.
fn fields_without_file(context: &Context) -> Vec<(&'static str, String)> {
    let saving = &context.shared[0].saving;
    let save_seconds = saving.save_seconds_plus_one.get().cast_signed() - 1;
    vec![
        ("rdb_bgsave_in_progress", "0".into()),
        ("rdb_last_save_time", last_save_unix_seconds(context).to_string()),
        ("rdb_saves", sum_over_shards(context, |it| it.saving.saves.get()).to_string()),
        ("rdb_last_bgsave_status", status(saving.has_save_failed.get() != 0)),
        ("rdb_last_bgsave_time_sec", save_seconds.to_string()),
        ("rdb_current_bgsave_time_sec", "-1".into()),
    ]
}

pub(super) fn status(has_failed: bool) -> String {
    if has_failed { "err" } else { "ok" }.to_owned()
}

/// The Unix time in seconds up to which all of the node's data is durable; without a disk, the
/// start time. With an RDB file, it is the time of that file.
pub(crate) fn last_save_unix_seconds(context: &Context) -> u64 {
    let saved = context.node_state().rdb.saves().map(|it| it.saved_unix_seconds);
    if let Some(seconds) = saved.or_else(|| stale_dump_unix_seconds(context)) {
        return seconds;
    }
    let saved = context.shared.iter().map(|shared| shared.wal.durable_until_unix_millis.get());
    saved.min().unwrap_or(0).max(context.started_at_wall.0) / 1000
}

/// What WAIT and WAITAOF report. With `--sync always`, every acknowledged write is durable.
pub(crate) fn durability(slots: &Slots, env: &ShardEnv) -> Durability {
    let context = &env.context;
    let may_be_alone = !slots.needs_two_voters() && may_lack_followers(slots, env);
    let followers = if may_be_alone { 0 } else { context.acknowledging_followers() as u8 };
    let is_synced =
        slots.feed.disk.as_ref().is_some_and(|it| it.wal.are_answered_changes_durable());
    let with_disk = if context.members.supports(DATA_DIRECTORY) { followers } else { 0 };
    let synced_followers = is_synced.then_some(with_disk);
    Durability { followers, has_disk: context.settings.disk.is_some(), synced_followers }
}

/// Whether some leader may have continued without its follower, or not promoted it again yet.
fn may_lack_followers(slots: &Slots, env: &ShardEnv) -> bool {
    let context = &env.context;
    let is_repairing = |it: &SharedCounters| it.slots_sole.get() + it.slots_missing.get() > 0;
    // Of two nodes, each sees every repair in its own replicas.
    let has_other_groups = context.members.nodes.len() > 2;
    context.conditions.disks.has_fault
        || has_other_groups && context.conditions.has_short_slots
        || slots.own_disk_fault().is_some()
        || env.peers.liveness.has_silent_peer()
        || context.shared.iter().any(is_repairing)
}
