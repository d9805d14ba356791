//! The INFO command, with the fields that Redis tools look for.
//!
//! Redis features that do not exist here (forks, a replication backlog, files) have no fields,
//! except the few without which some tool fails.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use piccolo_command::acl::DenialReason;
use piccolo_command::number::{CommandNumber, OTHER};
use piccolo_command::script::gauges::ScriptKind;
use piccolo_command::{self as command, REDIS_VERSION};
use piccolo_resp::Args;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_store::Policy;
use piccolo_store::slot_set::SlotSet;

use super::dispatch::ServerCommandCall;
use super::memory::MemoryUsage;
use crate::shard::clients::session::{ListenerKind, Session};
use crate::shard::context::Context;
use crate::shard::features::keyspace::info::KeyspaceInfo;
use crate::shard::mesh::shard_request::ResettableStatsSnapshot;
use crate::shard::replicas::routes::Destination;
use crate::stats::calls::CallResult;
use crate::stats::client_limits::ClientLimit;
use crate::stats::counters::SharedCounters;
use crate::stats::durations::merged_counts;
use crate::stats::info::ProcessGauges;
use crate::stats::load::quantile_micros;

/// Seconds of a day.
const SECONDS_PER_DAY: u64 = 86_400;

/// The inputs of INFO.
struct InfoInput<'a> {
    context: &'a Context,
    /// The values to subtract from the counters.
    baseline: &'a ResettableStatsSnapshot,
    session: &'a Session,
}

/// Writes the lines of one section.
type SectionWriter = fn(&InfoInput<'_>, &mut String);

/// Title, whether the section is included by default, and its writer.
const SECTIONS: [(&str, bool, SectionWriter); 14] = [
    ("Server", true, write_server_section),
    ("Clients", true, write_clients_section),
    ("Memory", true, write_memory_section),
    ("Persistence", true, write_persistence_section),
    ("Stats", true, write_stats_section),
    ("Replication", true, write_replication_section),
    ("CPU", true, write_cpu_section),
    ("Modules", true, write_modules_section),
    ("Commandstats", false, write_commandstats_section),
    ("Errorstats", true, write_errorstats_section),
    ("Refusedstats", false, write_refusedstats_section),
    ("Latencystats", false, write_latencystats_section),
    ("Cluster", true, write_cluster_section),
    // Last, since a `KeyspaceInfo` appends its lines.
    ("Keyspace", true, |_, _| {}),
];

/// The sections that the Sentinel port has before its own.
const SENTINEL_PORT_SECTIONS: [&str; 4] = ["Server", "Clients", "Stats", "CPU"];

/// Reads one of the counters that shards publish.
type CounterReader = fn(&SharedCounters) -> u64;

/// The counters that INFO reports since startup or since CONFIG RESETSTAT.
const RESETTABLE_COUNTERS: [(&str, CounterReader); 29] = [
    ("total_connections_received", |shared| shared.accepted.get()),
    ("total_commands_processed", |shared| shared.commands.get()),
    ("total_net_input_bytes", |shared| shared.client_bytes_in_and_out()[0]),
    ("total_net_output_bytes", |shared| shared.client_bytes_in_and_out()[1]),
    ("rejected_connections", |shared| shared.info().rejected_connections.get()),
    ("expired_keys", |shared| shared.expired.get()),
    // Valkey and Redis name this count differently.
    ("expired_fields", |shared| shared.info().expired_fields.get()),
    ("expired_subkeys", |shared| shared.info().expired_fields.get()),
    ("evicted_keys", |shared| shared.evicted.get()),
    ("evicted_clients", |shared| shared.client_limits.count(ClientLimit::BufferBudget)),
    ("client_output_buffer_limit_disconnections", |shared| {
        shared.client_limits.count(ClientLimit::OutputBuffer)
    }),
    ("keyspace_hits", |shared| shared.hits.get()),
    ("keyspace_misses", |shared| shared.misses.get()),
    ("acl_access_denied_auth", |shared| shared.users().audit.log().count(DenialReason::Auth)),
    ("acl_access_denied_cmd", |shared| shared.users().audit.log().count(DenialReason::Command)),
    ("acl_access_denied_key", |shared| shared.users().audit.log().count(DenialReason::Key)),
    ("acl_access_denied_channel", |shared| shared.users().audit.log().count(DenialReason::Channel)),
    ("piccolo_forwarded_commands", |shared| shared.forwarded.get()),
    ("piccolo_bounced_commands", |shared| shared.bounced.get()),
    ("piccolo_reads", |shared| shared.local_reads.reads.get()),
    ("piccolo_forwarded_reads", |shared| shared.local_reads.forwarded_reads.get()),
    ("piccolo_follower_reads", |shared| shared.local_reads.follower_reads.get()),
    ("piccolo_cross_zone_sent_bytes", |shared| shared.local_reads.cross_zone_sent_bytes.get()),
    ("piccolo_transactions_committed", |shared| shared.transactions.committed.get()),
    ("piccolo_transactions_aborted", |shared| shared.transactions.aborted.get()),
    ("piccolo_transactions_unknown", |shared| shared.transactions.unknown.get()),
    ("piccolo_transaction_conflict_retries", |shared| shared.transactions.conflict_retries.get()),
    ("piccolo_transaction_lost_lock_retries", |shared| shared.transactions.lost_lock_retries.get()),
    ("piccolo_lock_waits", |shared| shared.transactions.lock_waits.get()),
];

impl ServerCommandCall<'_> {
    /// The text of INFO, up to the title of the keyspace section.
    pub(super) fn info_text(&self, args: &Args<'_>) -> String {
        self.slots.scripts.publish_memory();
        let Some(session) = self.session() else { return String::new() };
        let (context, baseline) = (&self.env.context, &self.server_commands.stats_baseline);
        let input = InfoInput { context, baseline, session };
        let mut text = format_info_sections(&input, args);
        if session.is_at_sentinel_port && is_section_requested(args, "Sentinel", true) {
            begin_section(&mut text, "Sentinel");
            super::sentinel::write_info_section(self.env, &mut text);
        }
        text
    }

    /// Starts the task for an INFO with the keyspace section, which asks the leaders for their key
    /// counts. Returns false if it has to wait for earlier commands.
    pub(super) fn info_with_keyspace(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.session_mut() else { return true };
        if !session.pause_until_answered() {
            return false;
        }
        let info = self.keyspace_info(args);
        self.begin_task(|| info.into_task())
    }

    /// Builds the INFO task: the text of the other sections, and the slots to count, grouped by
    /// leader. These are the slots that DBSIZE counts at this port, except those of silent leaders.
    pub(super) fn keyspace_info(&self, args: &Args<'_>) -> KeyspaceInfo {
        let context = &self.env.context;
        let listener_kind = self.listener_kind();
        let (mut groups, mut uncounted) = (BTreeMap::<NodeId, SlotSet>::new(), 0);
        for slot in Slot::all() {
            let leader = match self.slots.destination(context, slot, 0) {
                Destination::Here | Destination::Sibling(_) => Some(context.me),
                _ if listener_kind == ListenerKind::Cluster => continue,
                Destination::Peer(node, _) => {
                    Some(node).filter(|node| !self.env.peers.liveness.is_silent(*node))
                }
                Destination::Unknown => None,
            };
            match leader {
                Some(node) => groups.entry(node).or_default().insert(slot),
                None => uncounted += 1,
            }
        }
        KeyspaceInfo {
            preceding_text: self.info_text(args),
            uncounted_slot_sets: groups.into_values().collect(),
            uncounted_slot_count: uncounted,
            is_field_expiry_in_use: is_field_expiry_in_use(context),
        }
    }
}

/// Whether a client of this node has run HEXPIRE or a related command.
fn is_field_expiry_in_use(context: &Context) -> bool {
    publish_counters(context);
    let calls = |number| sum_over_shards(context, |it| it.calls.get(number, CallResult::Ok));
    command::Command::of_field_expiry().any(|it| calls(it.number) > 0)
}

/// Publishes this shard's counters, then sums the resettable counters over all shards.
pub(crate) fn snapshot_resettable_stats(context: &Context) -> ResettableStatsSnapshot {
    publish_counters(context);
    let calls = |number| {
        CallResult::ALL.map(|r| sum_over_shards(context, |shared| shared.calls.get(number, r)))
    };
    ResettableStatsSnapshot {
        info_counter_values: RESETTABLE_COUNTERS
            .map(|(_, field)| sum_over_shards(context, field))
            .into(),
        call_counts_by_command: (0..=OTHER).map(calls).collect(),
        latency_counts_by_command: (0..=OTHER)
            .map(|number| {
                merged_counts(context.shared.iter().filter_map(|it| it.calls.durations(number)))
            })
            .collect(),
        rejected_calls_by_command: (0..=OTHER)
            .map(|number| sum_over_shards(context, |shared| shared.calls.rejected(number)))
            .collect(),
    }
}

/// Publishes this shard's current counters. Those of other shards lag a moment behind.
pub(super) fn publish_counters(context: &Context) {
    let shared = context.own_shared_counters();
    shared.publish(&context.counters);
    shared.publish_periodic_counters(&context.counters);
}

/// The text of INFO, for the requested sections.
fn format_info_sections(input: &InfoInput<'_>, args: &Args<'_>) -> String {
    input.context.own_shared_counters().publish_keyspace_counters(&input.context.counters);
    let mut text = String::new();
    for (title, is_default, write) in SECTIONS {
        let exists = !input.session.is_at_sentinel_port || SENTINEL_PORT_SECTIONS.contains(&title);
        if exists && is_section_requested(args, title, is_default) {
            begin_section(&mut text, title);
            write(input, &mut text);
        }
    }
    text
}

fn begin_section(text: &mut String, title: &str) {
    if !text.is_empty() {
        text.push_str("\r\n");
    }
    line(text, format_args!("# {title}"));
}

/// Whether INFO with these arguments has the keyspace section.
pub(super) fn requests_keyspace_section(args: &Args<'_>) -> bool {
    is_section_requested(args, "Keyspace", true)
}

/// Whether INFO's arguments select a section: by its title, by `all`, or as a default section.
fn is_section_requested(args: &Args<'_>, title: &str, is_default: bool) -> bool {
    let has_arg =
        |name: &str| args.iter().skip(1).any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let default = args.len() == 1 || has_arg("default");
    has_arg("all") || has_arg("everything") || default && is_default || has_arg(title)
}

/// Appends a line and CRLF to `text`.
pub(crate) fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    if text.write_fmt(line).is_err() {
        unreachable!("writing into a String does not fail");
    }
    text.push_str("\r\n");
}

pub(super) fn field(text: &mut String, name: &str, value: impl Display) {
    line(text, format_args!("{name}:{value}"));
}

pub(super) fn sum_over_shards(context: &Context, field: impl Fn(&SharedCounters) -> u64) -> u64 {
    context.shared.iter().map(field).sum()
}

fn write_server_section(&InfoInput { context, session, .. }: &InfoInput<'_>, text: &mut String) {
    let system = if cfg!(target_os = "linux") { "Linux" } else { "other" };
    let uptime = context.now.moment.since(context.started_at).as_secs();
    field(text, "redis_version", REDIS_VERSION);
    field(text, "redis_mode", session.server_mode());
    field(text, "piccolo_version", env!("CARGO_PKG_VERSION"));
    field(text, "piccolo_node", context.me);
    line(text, format_args!("piccolo_cluster:{:032x}", context.cluster.0));
    field(text, "piccolo_shards", context.shards);
    // For `piccolo import`, which may be denied CONFIG GET.
    if let Some(count) = context.locator.database_count() {
        field(text, "piccolo_databases", usize::from(count.get()).min(Database::COUNT));
    }
    if let Some(path) = context.settings.redis.as_ref().and_then(|it| it.config_file.as_ref()) {
        field(text, "config_file", path.display());
    }
    field(text, "os", system);
    field(text, "arch_bits", usize::BITS);
    field(text, "process_id", process_gauges(context).pid.get());
    line(text, format_args!("run_id:{:032x}{:08x}", context.me.0, context.me.0 as u32));
    field(text, "tcp_port", session.info.local_address.port());
    field(text, "server_time_usec", context.now.wall.0 * 1000);
    field(text, "uptime_in_seconds", uptime);
    field(text, "uptime_in_days", uptime / SECONDS_PER_DAY);
    field(text, "availability_zone", context.users.shared.settings.zone());
}

/// The process id, resident size and CPU times of the whole process.
fn process_gauges(context: &Context) -> &ProcessGauges {
    &context.own_shared_counters().info().process
}

fn write_clients_section(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    field(text, "connected_clients", sum_over_shards(context, |s| s.connections.get()));
    field(text, "maxclients", context.settings.listeners.clients_max);
    let gauges: [(&str, CounterReader); 5] = [
        ("blocked_clients", |it| {
            it.info().paused_clients.get() + it.messaging.blocked_clients.get()
        }),
        ("tracking_clients", |shared| shared.messaging.tracking_clients.get()),
        ("pubsub_clients", |shared| shared.messaging.subscribers.get()),
        ("total_blocking_keys", |shared| shared.messaging.awaited_keys.get()),
        ("total_blocking_keys_on_nokey", |shared| shared.messaging.keys_awaited_by_groups.get()),
    ];
    for (name, gauge) in gauges {
        field(text, name, sum_over_shards(context, gauge));
    }
}

fn write_memory_section(&InfoInput { context, session, .. }: &InfoInput<'_>, text: &mut String) {
    let usage @ MemoryUsage { used, peak, resident, .. } = MemoryUsage::of(context);
    let [(eval_vms, scripts), (function_vms, libraries)] =
        [ScriptKind::Eval, ScriptKind::Function].map(|kind| script_memory(context, kind));
    let sizes = [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("used_memory_vm_total", eval_vms + function_vms),
        ("used_memory_scripts", scripts + libraries),
        ("maxmemory", context.memory.node_bytes_max as u64),
    ];
    for (name, bytes) in sizes {
        field(text, name, bytes);
        line(text, format_args!("{name}_human:{}", human_bytes(bytes)));
    }
    let peak_percent = 100.0 * used.max(1) as f64 / peak.max(1) as f64;
    line(text, format_args!("used_memory_peak_perc:{peak_percent:.2}%"));
    field(text, "used_memory_lua", sum_over_shards(context, |s| s.scripts.bytes()));
    field(text, "used_memory_vm_eval", eval_vms);
    field(text, "used_memory_vm_functions", function_vms);
    field(text, "used_memory_scripts_eval", scripts);
    field(text, "used_memory_functions", libraries);
    field(text, "number_of_cached_scripts", context.own_shared_counters().scripts.cached_scripts());
    // Job queues check the policy, and warn if their keys may be evicted.
    let policy = if session.database.is_cache() {
        context.command_settings.policy.name()
    } else {
        Policy::Refuse.name()
    };
    field(text, "maxmemory_policy", policy);
    let ratio = usage.fragmentation_ratio();
    line(text, format_args!("mem_fragmentation_ratio:{ratio:.2}"));
}

/// The bytes of the VMs and of the sources, over all shards.
fn script_memory(context: &Context, kind: ScriptKind) -> (u64, u64) {
    let shards = context.shared.iter().map(|it| it.scripts.memory_by_kind()[kind as usize]);
    shards.fold((0, 0), |(vms, sources), it| (vms + it.vm_bytes, sources + it.source_bytes))
}

/// Formats a size as in the `_human` fields of Redis: `1.50M`.
pub(super) fn human_bytes(bytes: u64) -> String {
    let units = [(1_u64 << 40, 'T'), (1 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
    match units.into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, letter)) => format!("{:.2}{letter}", bytes as f64 / unit as f64),
        None => format!("{bytes}B"),
    }
}

fn write_persistence_section(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    for (name, value) in super::persistence::fields(context) {
        field(text, name, value);
    }
}

fn write_stats_section(&InfoInput { context, baseline, .. }: &InfoInput<'_>, text: &mut String) {
    let now = snapshot_resettable_stats(context);
    let from = baseline.info_counter_values.iter().copied().chain(std::iter::repeat(0));
    for ((name, _), (count, from)) in
        RESETTABLE_COUNTERS.iter().zip(now.info_counter_values.iter().zip(from))
    {
        field(text, name, count.saturating_sub(from));
    }
    let [commands, received, sent] = [0, 1, 2].map(|index| {
        sum_over_shards(context, |shared| shared.info().command_and_byte_rates[index].get())
    });
    field(text, "instantaneous_ops_per_sec", commands);
    line(text, format_args!("instantaneous_input_kbps:{:.2}", received as f64 / 1024.0));
    line(text, format_args!("instantaneous_output_kbps:{:.2}", sent as f64 / 1024.0));
    let errors: u64 =
        (0..=OTHER).map(|number| call_and_error_counts(baseline, &now, number).1).sum();
    field(text, "total_error_replies", errors);
    let gauges: [(&str, CounterReader); 8] = [
        ("pubsub_channels", |shared| shared.messaging.channels.get()),
        ("pubsub_patterns", |shared| shared.messaging.patterns.get()),
        ("pubsubshard_channels", |shared| shared.messaging.shard_channels.get()),
        ("tracking_total_keys", |shared| shared.messaging.tracked_keys.get()),
        ("tracking_total_items", |shared| shared.messaging.tracked_items.get()),
        ("tracking_total_prefixes", |shared| shared.messaging.tracked_prefixes.get()),
        ("piccolo_locked_slots", |shared| shared.transactions.locked_slots.get()),
        ("latest_fork_usec", |_| 0),
    ];
    for (name, gauge) in gauges {
        field(text, name, sum_over_shards(context, gauge));
    }
}

fn write_errorstats_section(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    let mut totals = BTreeMap::<String, u64>::new();
    for shared in context.shared.iter() {
        for (code, count) in shared.info().errors.by_code().iter() {
            *totals.entry(code.clone()).or_default() += count;
        }
    }
    for (code, count) in totals {
        line(text, format_args!("errorstat_{code}:count={count}"));
    }
}

fn write_refusedstats_section(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    for (name, refusals) in context.users.shared.audit.refused.by_name() {
        if refusals.since_reset > 0 {
            line(text, format_args!("refusedstat_{name}:count={}", refusals.since_reset));
        }
    }
}

/// Writes fixed lines, those of a Redis master without replicas, whatever the cluster's state.
fn write_replication_section(_: &InfoInput<'_>, text: &mut String) {
    field(text, "role", "master");
    field(text, "connected_slaves", "0");
    field(text, "master_repl_offset", "0");
}

fn write_cpu_section(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    let seconds = |micros: u64| micros as f64 / 1e6;
    let ProcessGauges { system_micros, user_micros, .. } = process_gauges(context);
    line(text, format_args!("used_cpu_sys:{:.6}", seconds(system_micros.get())));
    line(text, format_args!("used_cpu_user:{:.6}", seconds(user_micros.get())));
    field(text, "used_cpu_sys_children", "0.000000");
    field(text, "used_cpu_user_children", "0.000000");
}

fn write_modules_section(_: &InfoInput<'_>, text: &mut String) {
    command::modules::info_values().for_each(|value| field(text, "module", value));
}

/// How often a command was called since `baseline`, and how often it was answered with an error.
fn call_and_error_counts(
    baseline: &ResettableStatsSnapshot,
    now: &ResettableStatsSnapshot,
    number: CommandNumber,
) -> (u64, u64) {
    let of = |counts: &ResettableStatsSnapshot| {
        counts.call_counts_by_command.get(usize::from(number)).copied().unwrap_or_default()
    };
    let (now, from) = (of(now), of(baseline));
    let [ok, errors, unserved] = [0, 1, 2].map(|result| now[result].saturating_sub(from[result]));
    (ok + errors + unserved, errors + unserved)
}

/// Writes the calls and failures of each command that was called since CONFIG RESETSTAT.
/// Commands are not timed individually, so their time is reported as 0 us.
fn write_commandstats_section(
    &InfoInput { context, baseline, .. }: &InfoInput<'_>,
    text: &mut String,
) {
    let now = snapshot_resettable_stats(context);
    for command in command::lookup::all_with_subcommands() {
        let rejected_in = |it: &ResettableStatsSnapshot| {
            it.rejected_calls_by_command.get(usize::from(command.number)).copied().unwrap_or(0)
        };
        let rejected = rejected_in(&now).saturating_sub(rejected_in(baseline));
        let (calls, failed) = call_and_error_counts(baseline, &now, command.number);
        let [calls, failed] = [calls, failed].map(|count| count.saturating_sub(rejected));
        if calls + rejected > 0 {
            line(
                text,
                format_args!(
                    "cmdstat_{}:calls={calls},usec=0,usec_per_call=0.00,rejected_calls={rejected},\
                     failed_calls={failed}",
                    command.name
                ),
            );
        }
    }
}

/// Writes the latency percentiles of each command that was sampled since CONFIG RESETSTAT.
fn write_latencystats_section(
    &InfoInput { context, baseline, .. }: &InfoInput<'_>,
    text: &mut String,
) {
    let now = snapshot_resettable_stats(context);
    for command in command::lookup::all_with_subcommands() {
        let [before, after] = [baseline, &now].map(|it| {
            it.latency_counts_by_command
                .get(usize::from(command.number))
                .copied()
                .unwrap_or_default()
        });
        let counts = std::array::from_fn(|at| after[at].saturating_sub(before[at]));
        // Calls from before the reset can reach the histogram up to a second after it.
        let (calls, _) = call_and_error_counts(baseline, &now, command.number);
        if calls > 0 && before != after {
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|it| quantile_micros(&counts, it));
            let values = format!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000");
            line(text, format_args!("latency_percentiles_usec_{}:{values}", command.name));
        }
    }
}

fn write_cluster_section(&InfoInput { context, session, .. }: &InfoInput<'_>, text: &mut String) {
    field(text, "cluster_enabled", u8::from(session.listener_kind == ListenerKind::Cluster));
    field(text, "piccolo_cache", u8::from(context.is_cache()));
    field(text, "piccolo_read_only", u8::from(context.read_only.is_on));
    field(text, "piccolo_slots_led", sum_over_shards(context, |s| s.slots_led.get()));
    field(text, "piccolo_slots_moving", sum_over_shards(context, |s| s.slots_moving.get()));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected texts are those of Redis 7.0.
    #[test]
    fn bytes_are_written_for_people() {
        let texts = [0, 1023, 1024, 1_572_864, 5 << 30, 3 << 40].map(human_bytes);
        assert_eq!(texts, ["0B", "1023B", "1.00K", "1.50M", "5.00G", "3.00T"]);
    }
}
