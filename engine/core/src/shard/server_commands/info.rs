//! The INFO command, with the fields that Redis tools look for.
//!
//! Redis features that do not exist here (forks, a replication backlog, files) have no fields,
//! except the few without which some tool fails.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use piccolo_command::number::{CommandNumber, OTHER};
use piccolo_command::{self as command, REDIS_VERSION};
use piccolo_resp::Args;
use piccolo_schema::features::KEY_COUNTS;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_store::Policy;
use piccolo_store::slot_set::SlotSet;

use super::dispatch::ServerCall;
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::mesh::shard_request::StatsBaseline;
use crate::shard::slots::routes::Destination;
use crate::shard::task::{KeyspaceInfo, Task};
use crate::stats::calls::CallResult;
use crate::stats::counters::SharedCounters;
use crate::stats::info::ProcessGauges;

/// Seconds of a day.
const SECONDS_PER_DAY: u64 = 86_400;

/// The inputs of INFO.
struct InfoInput<'a> {
    context: &'a Context,
    /// The values to subtract from the counters.
    baseline: &'a StatsBaseline,
    /// The port on which the client connected.
    listener_kind: ListenerKind,
    /// Whether keys of the client's database may be evicted. Job queues check the policy and warn.
    is_cache: bool,
}

/// Writes the lines of one section.
type SectionWriter = fn(&InfoInput<'_>, &mut String);

/// Title, whether the section is included by default, and its writer.
const SECTIONS: [(&str, bool, SectionWriter); 10] = [
    ("Server", true, server),
    ("Clients", true, clients),
    ("Memory", true, memory),
    ("Persistence", true, persistence),
    ("Stats", true, stats),
    ("Replication", true, replication),
    ("CPU", true, cpu),
    ("Commandstats", false, command_stats),
    ("Cluster", true, cluster),
    // Last, since a `KeyspaceInfo` appends its lines.
    ("Keyspace", true, |_, _| {}),
];

/// Reads one of the counters that shards publish.
type CounterReader = fn(&SharedCounters) -> u64;

/// The counters that INFO reports since startup or since CONFIG RESETSTAT.
const RESETTABLE_COUNTERS: [(&str, CounterReader); 11] = [
    ("total_connections_received", |shared| shared.accepted.get()),
    ("total_commands_processed", |shared| shared.commands.get()),
    ("total_net_input_bytes", |shared| shared.client_bytes()[0]),
    ("total_net_output_bytes", |shared| shared.client_bytes()[1]),
    ("rejected_connections", |shared| shared.info().rejected_connections.get()),
    ("expired_keys", |shared| shared.expired.get()),
    ("evicted_keys", |shared| shared.evicted.get()),
    ("keyspace_hits", |shared| shared.hits.get()),
    ("keyspace_misses", |shared| shared.misses.get()),
    ("piccolo_forwarded_commands", |shared| shared.forwarded.get()),
    ("piccolo_bounced_commands", |shared| shared.bounced.get()),
];

impl ServerCall<'_> {
    /// The text of INFO, up to the title of the keyspace section.
    pub(super) fn info_text(&self, args: &Args<'_>, listener_kind: ListenerKind) -> String {
        let (context, baseline) = (&self.env.context, &self.server_commands.stats_baseline);
        let client = self.clients.connections.get(self.connection_id);
        let is_cache = client.is_none_or(|client| client.session.database.is_cache());
        info(&InfoInput { context, baseline, listener_kind, is_cache }, args)
    }

    /// Begins the reply to INFO. Returns false if it has to wait for earlier commands.
    pub(super) fn info_with_keyspace(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.clients.connections.session(self.connection_id) else {
            return true;
        };
        if !session.pause_until_answered() {
            return false;
        }
        let listener_kind = session.listener_kind;
        let info = self.keyspace_info(args, listener_kind);
        self.begin_task(|| Task::KeyspaceInfo(info))
    }

    /// Counts the keys that DBSIZE counts at this port, but waits for no node known to be down.
    pub(super) fn keyspace_info(
        &self,
        args: &Args<'_>,
        listener_kind: ListenerKind,
    ) -> KeyspaceInfo {
        let context = &self.env.context;
        let peers_count = context.members.features & KEY_COUNTS != 0;
        let (mut groups, mut uncounted) = (BTreeMap::<NodeId, SlotSet>::new(), 0);
        for slot in Slot::all() {
            let leader = match self.slots.destination(context, slot, 0) {
                Destination::Here | Destination::Sibling(_) => Some(context.me),
                _ if listener_kind == ListenerKind::Cluster => continue,
                Destination::Peer(node, _) => Some(node)
                    .filter(|node| peers_count && !self.env.peers.silence.is_silent(*node)),
                Destination::Unknown => None,
            };
            match leader {
                Some(node) => groups.entry(node).or_default().insert(slot),
                None => uncounted += 1,
            }
        }
        KeyspaceInfo::new(
            self.info_text(args, listener_kind),
            groups.into_values().collect(),
            uncounted,
        )
    }
}

/// The current values of the counters.
pub(crate) fn counts(context: &Context) -> StatsBaseline {
    publish_counters(context);
    let calls =
        |number| CallResult::ALL.map(|r| sum(context, |shared| shared.calls.get(number, r)));
    StatsBaseline {
        counts: RESETTABLE_COUNTERS.map(|(_, field)| sum(context, field)).into(),
        calls: (0..=OTHER).map(calls).collect(),
    }
}

/// Publishes this shard's current counters. Those of other shards lag a moment behind.
fn publish_counters(context: &Context) {
    let shared = context.published();
    shared.publish(&context.counters);
    shared.publish_remaining_counters(&context.counters);
}

/// The text of INFO, for the requested sections.
fn info(input: &InfoInput<'_>, args: &Args<'_>) -> String {
    input.context.published().publish_sizes(&input.context.counters);
    let mut text = String::new();
    for (title, is_default, write) in SECTIONS {
        if is_requested(args, title, is_default) {
            if !text.is_empty() {
                text.push_str("\r\n");
            }
            line(&mut text, format_args!("# {title}"));
            write(input, &mut text);
        }
    }
    text
}

/// Whether INFO with these arguments has the keyspace section.
pub(super) fn has_keyspace(args: &Args<'_>) -> bool {
    is_requested(args, "Keyspace", true)
}

fn is_requested(args: &Args<'_>, title: &str, is_default: bool) -> bool {
    let has_arg =
        |name: &str| args.iter().skip(1).any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let default = args.len() == 1 || has_arg("default");
    has_arg("all") || has_arg("everything") || default && is_default || has_arg(title)
}

pub(crate) fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    if text.write_fmt(line).is_err() {
        unreachable!("writing into a String does not fail");
    }
    text.push_str("\r\n");
}

fn sum(context: &Context, field: impl Fn(&SharedCounters) -> u64) -> u64 {
    context.shared.iter().map(field).sum()
}

fn server(&InfoInput { context, listener_kind, .. }: &InfoInput<'_>, text: &mut String) {
    let mode = if listener_kind == ListenerKind::Cluster { "cluster" } else { "standalone" };
    let system = if cfg!(target_os = "linux") { "Linux" } else { "other" };
    let uptime = context.now.moment.since(context.started_at).as_secs();
    line(text, format_args!("redis_version:{REDIS_VERSION}"));
    line(text, format_args!("redis_mode:{mode}"));
    line(text, format_args!("piccolo_version:{}", env!("CARGO_PKG_VERSION")));
    line(text, format_args!("piccolo_node:{}", context.me));
    line(text, format_args!("piccolo_cluster:{:032x}", context.cluster.0));
    line(text, format_args!("piccolo_shards:{}", context.shards));
    line(text, format_args!("os:{system}"));
    line(text, format_args!("arch_bits:{}", usize::BITS));
    line(text, format_args!("process_id:{}", process(context).id.get()));
    line(text, format_args!("run_id:{:032x}{:08x}", context.me.0, context.me.0 as u32));
    line(
        text,
        format_args!("tcp_port:{}", context.published().info().ports[listener_kind as usize].get()),
    );
    line(text, format_args!("server_time_usec:{}", context.now.wall.0 * 1000));
    line(text, format_args!("uptime_in_seconds:{uptime}"));
    line(text, format_args!("uptime_in_days:{}", uptime / SECONDS_PER_DAY));
}

fn process(context: &Context) -> &ProcessGauges {
    &context.published().info().process
}

fn clients(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    line(text, format_args!("connected_clients:{}", sum(context, |s| s.connections.get())));
    line(text, format_args!("maxclients:{}", context.settings.listeners.clients_max));
    line(text, format_args!("blocked_clients:{}", sum(context, |s| s.info().paused_clients.get())));
}

fn memory(&InfoInput { context, is_cache, .. }: &InfoInput<'_>, text: &mut String) {
    let used = sum(context, |shared| shared.bytes.get());
    let peak = context.shared.iter().map(|shared| shared.info().bytes_peak.get());
    let peak = peak.max().unwrap_or(0).max(used);
    let resident = process(context).resident_bytes.get();
    let sizes = [
        ("used_memory", used),
        ("used_memory_rss", resident),
        ("used_memory_peak", peak),
        ("maxmemory", context.memory.node_bytes_max as u64),
    ];
    for (name, bytes) in sizes {
        line(text, format_args!("{name}:{bytes}"));
        line(text, format_args!("{name}_human:{}", human_bytes(bytes)));
    }
    line(text, format_args!("used_memory_lua:{}", sum(context, |s| s.scripts.bytes())));
    line(
        text,
        format_args!("number_of_cached_scripts:{}", context.published().scripts.cached_scripts()),
    );
    let policy = if is_cache { context.memory.policy } else { Policy::Refuse };
    line(text, format_args!("maxmemory_policy:{policy}"));
    // An empty Redis reports about a megabyte in use, and alerts are tuned to the resulting ratios.
    let ratio = resident as f64 / used.max(1 << 20) as f64;
    line(text, format_args!("mem_fragmentation_ratio:{ratio:.2}"));
}

/// Formats a size as in the `_human` fields of Redis: `1.50M`.
fn human_bytes(bytes: u64) -> String {
    let units = [(1_u64 << 40, 'T'), (1 << 30, 'G'), (1 << 20, 'M'), (1 << 10, 'K')];
    match units.into_iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, letter)) => format!("{:.2}{letter}", bytes as f64 / unit as f64),
        None => format!("{bytes}B"),
    }
}

fn persistence(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    for (name, value) in super::persistence::fields(context) {
        line(text, format_args!("{name}:{value}"));
    }
}

fn stats(&InfoInput { context, baseline, .. }: &InfoInput<'_>, text: &mut String) {
    let now = counts(context);
    let from = baseline.counts.iter().copied().chain(std::iter::repeat(0));
    for ((name, _), (count, from)) in RESETTABLE_COUNTERS.iter().zip(now.counts.iter().zip(from)) {
        line(text, format_args!("{name}:{}", count.saturating_sub(from)));
    }
    let [commands, received, sent] =
        [0, 1, 2].map(|index| sum(context, |shared| shared.info().rates[index].get()));
    line(text, format_args!("instantaneous_ops_per_sec:{commands}"));
    line(text, format_args!("instantaneous_input_kbps:{:.2}", received as f64 / 1024.0));
    line(text, format_args!("instantaneous_output_kbps:{:.2}", sent as f64 / 1024.0));
    let errors: u64 = (0..=OTHER).map(|number| call_counts(baseline, &now, number).1).sum();
    line(text, format_args!("total_error_replies:{errors}"));
    for absent in ["pubsub_channels", "pubsub_patterns", "latest_fork_usec"] {
        line(text, format_args!("{absent}:0"));
    }
}

fn replication(_: &InfoInput<'_>, text: &mut String) {
    line(text, format_args!("role:master"));
    line(text, format_args!("connected_slaves:0"));
    line(text, format_args!("master_repl_offset:0"));
}

fn cpu(&InfoInput { context, .. }: &InfoInput<'_>, text: &mut String) {
    let seconds = |micros: u64| micros as f64 / 1e6;
    let ProcessGauges { system_micros, user_micros, .. } = process(context);
    line(text, format_args!("used_cpu_sys:{:.6}", seconds(system_micros.get())));
    line(text, format_args!("used_cpu_user:{:.6}", seconds(user_micros.get())));
    line(text, format_args!("used_cpu_sys_children:0.000000"));
    line(text, format_args!("used_cpu_user_children:0.000000"));
}

/// How often a command was called, and how often it was answered with an error.
fn call_counts(baseline: &StatsBaseline, now: &StatsBaseline, number: CommandNumber) -> (u64, u64) {
    let of =
        |counts: &StatsBaseline| counts.calls.get(usize::from(number)).copied().unwrap_or_default();
    let (now, from) = (of(now), of(baseline));
    let [ok, errors, unserved] = [0, 1, 2].map(|result| now[result].saturating_sub(from[result]));
    (ok + errors + unserved, errors + unserved)
}

/// Commands are not timed individually, so their time is reported as 0 us.
fn command_stats(&InfoInput { context, baseline, .. }: &InfoInput<'_>, text: &mut String) {
    let (now, every) = (counts(context), command::all().iter());
    for command in every.flat_map(|row| std::iter::once(row).chain(row.subcommands())) {
        let (calls, failed) = call_counts(baseline, &now, command.number);
        if calls > 0 {
            line(
                text,
                format_args!(
                    "cmdstat_{}:calls={calls},usec=0,usec_per_call=0.00,rejected_calls=0,\
                     failed_calls={failed}",
                    command.name
                ),
            );
        }
    }
}

fn cluster(&InfoInput { context, listener_kind, .. }: &InfoInput<'_>, text: &mut String) {
    line(
        text,
        format_args!("cluster_enabled:{}", u8::from(listener_kind == ListenerKind::Cluster)),
    );
    line(text, format_args!("piccolo_slots_led:{}", sum(context, |s| s.slots_led.get())));
    line(text, format_args!("piccolo_slots_moving:{}", sum(context, |s| s.slots_moving.get())));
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
