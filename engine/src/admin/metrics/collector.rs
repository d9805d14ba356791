//! The Prometheus collector for a node's metrics, built from what its shards and reactor publish.

use std::sync::Arc;

use piccolo_admin_api::cache::CacheStatus;
use piccolo_admin_api::changes::{DetailedMember, MemberDetails};
use piccolo_admin_api::clock::WrongClock;
use piccolo_admin_api::differences::{Difference, VERSION};
use piccolo_admin_api::forecast::Survival;
use piccolo_admin_api::health::{ClusterReply, MovesReply};
use piccolo_admin_api::leaders::{Home, HomeReason};
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_admin_api::verdict::Grade;
use piccolo_command as command;
use piccolo_command::acl::DenialReason;
use piccolo_command::number::{NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER};
use piccolo_command::refused::OTHER_NAME;
use piccolo_core::shard::{CallResult, Gauge, Path, Proto, SharedCounters};
use piccolo_core::stats::client_limits::ClientLimit;
use piccolo_core::stats::transactions::BatchGauges;
use piccolo_gossip::{ProbeTimes, Stats};
use piccolo_schema::database::Database;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use super::families::{Families, MICROS_PER_SECOND};
use super::process::add_process_metrics;
use super::tls::add_tls_metrics;
use crate::admin::forecast::Forecast;
use crate::admin::view::View;
use crate::tls::NodeTls;

/// Builds the node's Prometheus metrics on each scrape, from its status and shard counters.
#[derive(Debug)]
pub(super) struct NodeCollector {
    view: Arc<View>,
    shard_counters: Arc<[SharedCounters]>,
    tls: Arc<NodeTls>,
    /// One descriptor per metric family, which the Prometheus registry asks for.
    descriptions: Vec<Desc>,
}

impl NodeCollector {
    /// Runs one scrape, to learn the descriptors of the families.
    pub(super) fn new(
        view: Arc<View>,
        shard_counters: Arc<[SharedCounters]>,
        tls: Arc<NodeTls>,
    ) -> Self {
        let mut collector = Self { view, shard_counters, tls, descriptions: Vec::new() };
        collector.descriptions = collector.collect_families().descriptions();
        collector
    }

    /// Runs one scrape: reads the current value of every metric.
    fn collect_families(&self) -> Families {
        let (status, shards) = (self.view.status(), &*self.shard_counters);
        let mut out = Families::default();
        add_node_metrics(&status, &mut out);
        let help = "1 if the node can serve clients (see /servez), else 0.";
        out.gauge("piccolo_serving", help).set(self.view.unavailable_because().is_none().into());
        add_command_metrics(shards, &mut out);
        add_local_read_metrics(shards, &mut out);
        add_keyspace_metrics(shards, &mut out);
        add_connection_metrics(shards, &status, &mut out);
        add_shard_metrics(shards, &mut out);
        add_slot_metrics(shards, &mut out);
        add_replication_metrics(shards, &mut out);
        add_wal_metrics(shards, &mut out);
        add_database_metrics(&status, shards, &mut out);
        add_script_metrics(shards, &mut out);
        add_messaging_metrics(shards, &mut out);
        add_transaction_metrics(shards, &mut out);
        add_backup_metrics(shards, &mut out);
        add_comparison_metrics(shards, &mut out);
        add_user_metrics(shards, &mut out);
        add_cluster_metrics(&status, &mut out);
        let diagnostics = self.view.diagnostics();
        add_clock_metrics(&status, &diagnostics.wrong_clocks, &mut out);
        add_home_metrics(&status, diagnostics.home.as_ref(), &mut out);
        add_cache_metrics(diagnostics.cache.as_ref(), shards, &mut out);
        add_difference_metrics(&diagnostics.differences, &mut out);
        add_gossip_metrics(&status.counts.gossip, &mut out);
        let help = "Running nodes that are refused their names because of their data directories.";
        out.gauge("piccolo_gossip_refused_nodes", help).set(diagnostics.refused_nodes.len() as u64);
        add_member_metrics(&diagnostics.listed_members(&status), &mut out);
        let forecast = Forecast::of(&status, &diagnostics).without_memory_limits();
        let (verdict, reply) = diagnostics.into_verdict(&status, None);
        add_survival_metrics(forecast.outlook(&reply).unwrap_or_default(), &mut out);
        add_verdict_metrics(&status, verdict.state, &reply, &mut out);
        add_tls_metrics(&self.tls, &mut out);
        add_process_metrics(&mut out);
        out
    }
}

impl Collector for NodeCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descriptions.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        self.collect_families().into_inner()
    }
}

/// The sum of a gauge over all shards.
fn sum(shards: &[SharedCounters], field: impl Fn(&SharedCounters) -> &Gauge) -> u64 {
    shards.iter().map(|shard| field(shard).get()).sum()
}

fn add_member_metrics(members: &[DetailedMember], out: &mut Families) {
    let count = |state: MemberState, matches: fn(MemberDetails) -> bool| {
        let such = members.iter().filter(|it| it.status.state == state && matches(it.details));
        (state.as_str(), such.count() as u64)
    };
    let help = "Members of the cluster as this node sees them, itself included.";
    out.gauge("piccolo_cluster_members", help)
        .set_by("state", MemberState::ALL.map(|state| count(state, |_| true)));
    let dead = members.iter().filter(|it| it.status.state == MemberState::Dead);
    out.gauge("piccolo_cluster_dead_member", "1 for each dead member that no join has replaced.")
        .set_by("member", dead.filter(|it| !it.details.replaced).map(|it| (&it.status.name, 1)));
    let absent = [MemberState::Dead, MemberState::Stopped];
    out.gauge("piccolo_cluster_retired_members", "Members that have retired.")
        .set_by("state", absent.map(|state| count(state, |it| it.retired)));
    out.gauge("piccolo_cluster_replaced_members", "Retired members that a join has replaced.")
        .set_by("state", absent.map(|state| count(state, |it| it.replaced)));
}

fn add_verdict_metrics(status: &Status, grade: Grade, reply: &ClusterReply, out: &mut Families) {
    let help = "The state that piccolo status shows at this node: 0 OK, 1 DEGRADED, 2 DOWN.";
    out.gauge("piccolo_cluster_state", help).set(grade as u64);
    let help = "Slots of the cluster that cannot be read through this node.";
    out.gauge("piccolo_cluster_unreadable_slots", help).set(reply.slots_unreadable().into());
    let help = "Slots of the cluster that cannot be written through this node, apart from OOM.";
    out.gauge("piccolo_cluster_unwritable_slots", help).set(reply.slots_unwritable().into());
    let help = "1 while the setting read-only is on, else 0.";
    out.gauge("piccolo_cluster_read_only", help).set(reply.service.is_read_only.into());
    let help = "Failed links between running members, counted by each end that reports one.";
    out.gauge("piccolo_cluster_links_down", help).set(status.links_down.len() as u64);
    let help = "1 if slots await a migration or a replica and none makes progress, else 0.";
    out.gauge("piccolo_migration_stalled", help).set(reply.service.are_moves_stalled.into());
}

fn add_survival_metrics(Survival { node, worker, zone, .. }: Survival, out: &mut Families) {
    let losses = [("node", Some(node)), ("worker", worker), ("zone", zone)];
    let samples = losses.into_iter().filter_map(|(domain, loss)| {
        loss.filter(|it| it.should_be_survived).map(|it| (domain, it.is_survived.into()))
    });
    let help = "1 if every slot would be served after the loss of any one node, worker or zone.";
    out.gauge("piccolo_cluster_survives_loss", help).set_by("domain", samples);
}

fn add_cache_metrics(cache: Option<&CacheStatus>, shards: &[SharedCounters], out: &mut Families) {
    let help = "Nodes that may hold slots of the cache; 0 without --cache.";
    out.gauge("piccolo_cache_active_nodes", help).set(cache.map_or(0, |it| it.active_nodes as u64));
    let help = "Slots of a cache that were recreated empty here, because their node had failed.";
    out.counter("piccolo_cache_slots_recreated_total", help)
        .set(sum(shards, |it| &it.cache_slots_recreated));
}

fn add_clock_metrics(status: &Status, clocks: &[WrongClock], out: &mut Families) {
    let help = "Members whose system clocks differ from cluster time.";
    out.gauge("piccolo_cluster_wrong_clocks", help).set(clocks.len() as u64);
    let own = clocks.iter().find(|clock| clock.name == status.name);
    let help = "How far the system clock is ahead of cluster time; 0 while it is in use.";
    out.gauge("piccolo_clock_offset_seconds", help)
        .set_f64(own.map_or(0.0, |clock| clock.ahead_millis as f64 / 1000.0));
}

fn add_home_metrics(status: &Status, home: Option<&Home>, out: &mut Families) {
    let own = home.filter(|it| it.node == status.name).map(|it| it.reason);
    let reasons = [
        ("clients", HomeReason::Clients),
        ("transactions", HomeReason::Transactions),
        ("conflicts", HomeReason::Conflicts),
    ];
    out.gauge("piccolo_leaders_gathered", "1 while leaders are gathered on this node, by reason.")
        .set_by("reason", reasons.map(|(label, reason)| (label, u64::from(own == Some(reason)))));
}

fn add_difference_metrics(differences: &[Difference], out: &mut Families) {
    let versions = differences.iter().find(|it| it.name == VERSION).map(|it| it.values.len());
    let settings = differences.iter().filter(|it| it.name != VERSION && it.values.len() > 1);
    let help = "Settings that should be equal on the live members, but differ.";
    out.gauge("piccolo_cluster_differing_settings", help).set(settings.count() as u64);
    let help = "Different versions among the live members.";
    out.gauge("piccolo_cluster_versions", help).set(versions.unwrap_or(1) as u64);
}

fn add_command_metrics(shards: &[SharedCounters], out: &mut Families) {
    let help = "Client commands answered, by command, protocol and result.";
    let mut series = out.counter("piccolo_commands_total", help);
    for (proto, name, number) in command_labels() {
        for result in CallResult::ALL {
            let calls: u64 = shards.iter().map(|s| s.calls.get(number, result)).sum();
            let labels = [("command", name), ("proto", proto.label()), ("result", result.label())];
            series = series.with_sample(&labels, calls as f64);
        }
    }
    let help = "Time from receiving a command to replying.";
    let mut series = out.histogram("piccolo_command_duration_seconds", help);
    for path in Path::ALL {
        let durations = shards.iter().map(|shared| &shared.durations[path as usize]);
        series = series.add_duration_histogram(&[("path", path.label())], durations);
    }
    add_latency_by_command(shards, out);
    add_refused_commands(shards, out);
    out.counter("piccolo_forwarded_commands_total", "Commands sent to other nodes.")
        .set(sum(shards, |it| &it.forwarded));
    let help = "Forwarded commands that were redirected because their slot had migrated.";
    out.counter("piccolo_bounced_commands_total", help).set(sum(shards, |it| &it.bounced));
    let help = "Commands waiting for another shard, another node or a leader.";
    out.gauge("piccolo_commands_waiting", help).set(sum(shards, |it| &it.asking));
}

fn add_local_read_metrics(shards: &[SharedCounters], out: &mut Families) {
    let help = "Reads by this node's clients, of the kinds that a follower can serve.";
    out.counter("piccolo_reads_total", help).set(sum(shards, |it| &it.local_reads.reads));
    out.counter("piccolo_forwarded_reads_total", "Reads by clients that needed another node.")
        .set(sum(shards, |it| &it.local_reads.forwarded_reads));
    out.counter("piccolo_follower_reads_total", "Reads of a slot executed here as a follower.")
        .set(sum(shards, |it| &it.local_reads.follower_reads));
    out.counter("piccolo_cross_zone_sent_bytes_total", "Bytes sent to nodes in other zones.")
        .set(sum(shards, |it| &it.local_reads.cross_zone_sent_bytes));
    let help = "Time for which late followers with read permits delayed writes, over all shards.";
    out.counter("piccolo_read_permit_stall_seconds_total", help)
        .set_f64(sum(shards, |it| &it.local_reads.stall_micros) as f64 / MICROS_PER_SECOND);
    let help = "Times that a shard stopped giving read permits to a follower that delayed writes.";
    out.counter("piccolo_read_permit_suspensions_total", help)
        .set(sum(shards, |it| &it.local_reads.suspensions));
}

fn add_refused_commands(shards: &[SharedCounters], out: &mut Families) {
    let first = shards.first();
    let mut by_name = first.map(|it| it.users().audit.refused.by_name()).unwrap_or_default();
    by_name.entry(OTHER_NAME.to_owned()).or_default();
    let help = "Calls of commands that Piccolo does not have, by name.";
    out.counter("piccolo_refused_commands_total", help)
        .set_by("command", by_name.iter().map(|(name, refusals)| (name, refusals.total)));
}

/// Adds a histogram only for the commands that were called, since each has 19 series.
fn add_latency_by_command(shards: &[SharedCounters], out: &mut Families) {
    let help = "Time from receiving a successful command to replying, from samples.";
    let mut series = out.histogram("piccolo_command_latency_seconds", help);
    for (proto, name, number) in command_labels() {
        let durations = || shards.iter().filter_map(|it| it.calls.durations(number));
        if durations().next().is_some() {
            let labels = [("command", name), ("proto", proto.label())];
            series = series.add_duration_histogram(&labels, durations());
        }
    }
}

/// Adds hits, misses and key counts, and also the node's memory use and limit.
fn add_keyspace_metrics(shards: &[SharedCounters], out: &mut Families) {
    let help = "Successful key lookups by read-only commands on this node.";
    out.counter("piccolo_keyspace_hits_total", help).set(sum(shards, |it| &it.hits));
    let help = "Failed key lookups by read-only commands on this node.";
    out.counter("piccolo_keyspace_misses_total", help).set(sum(shards, |it| &it.misses));
    let help = "Keys deleted because they expired.";
    out.counter("piccolo_expired_keys_total", help).set(sum(shards, |it| &it.expired));
    let help = "Keys evicted from slots that this node leads.";
    out.counter("piccolo_evicted_keys_total", help).set(sum(shards, |it| &it.evicted));
    let help = "Commands of this node's clients that were refused for lack of memory.";
    out.counter("piccolo_oom_errors_total", help).set(SharedCounters::oom_errors(shards));
    out.gauge("piccolo_keys", "Keys in slots led here.").set(sum(shards, |it| &it.keys));
    let help = "Memory used by keys, values and hash tables.";
    out.gauge("piccolo_memory_used_bytes", help).set(sum(shards, |it| &it.bytes));
    let help = "Memory above which keys are evicted or writes refused; 0 for no limit.";
    // Every shard has the limit of the whole node.
    let limit = shards.first().map_or(0, |shared| shared.memory_bytes_max.get());
    out.gauge("piccolo_memory_limit_bytes", help).set(limit);
    let help = "1 if keys are evicted at the memory limit, 0 if writes are refused.";
    let evicts = shards.first().map_or(0, |shared| shared.evicts.get());
    out.gauge("piccolo_memory_evicts", help).set(evicts);
    let help = "Memory used by unread replies and by commands queued in MULTI.";
    out.gauge("piccolo_clients_memory_bytes", help).set(sum(shards, |it| &it.clients_bytes));
}

/// Adds the client connection counts, and also network bytes by protocol and link faults.
fn add_connection_metrics(shards: &[SharedCounters], status: &Status, out: &mut Families) {
    let (resp, native) = (("proto", Proto::Resp.label()), ("proto", Proto::Native.label()));
    let open = sum(shards, |it| &it.connections);
    let open_native = sum(shards, |it| &it.native_connections);
    out.gauge("piccolo_connections", "Open client connections.")
        .with_sample(&[resp], open.saturating_sub(open_native) as f64)
        .with_sample(&[native], open_native as f64);
    let accepted = sum(shards, |it| &it.accepted);
    let accepted_native = sum(shards, |it| &it.native_accepted);
    out.counter("piccolo_connections_accepted_total", "Client connections accepted.")
        .with_sample(&[resp], accepted.saturating_sub(accepted_native) as f64)
        .with_sample(&[native], accepted_native as f64);
    let counts = &status.counts;
    out.counter("piccolo_connections_rejected_total", "Client connections rejected.")
        .with_sample(&[("reason", "full")], counts.clients_refused_full as f64)
        .with_sample(&[("reason", "leaving")], counts.clients_refused_leaving as f64);
    let help = "Clients disconnected for not reading replies or not finishing a large command.";
    out.counter("piccolo_connections_cut_off_total", help).set(sum(shards, |it| &it.cut_off));
    let count = |limit| shards.iter().map(|it| it.client_limits.count(limit)).sum::<u64>();
    out.counter("piccolo_client_limits_reached_total", "Times that a client has reached a limit.")
        .set_by("limit", ClientLimit::LABELS.iter().map(|(limit, label)| (*label, count(*limit))));
    let bytes = |field: fn(&SharedCounters) -> &[Gauge], gossip| {
        let total = |proto| sum(shards, |it| &field(it)[proto as usize]);
        let others = Proto::ALL.map(|proto| (proto.label(), total(proto)));
        others.into_iter().chain([("gossip", gossip)])
    };
    out.counter("piccolo_network_receive_bytes_total", "Bytes received.")
        .set_by("proto", bytes(|shared| &shared.received, counts.gossip.bytes_in));
    out.counter("piccolo_network_transmit_bytes_total", "Bytes sent.")
        .set_by("proto", bytes(|shared| &shared.sent, counts.gossip.bytes_out));
    let help = "Links between nodes closed because the peer violated the protocol.";
    out.counter("piccolo_link_faults_total", help).set(sum(shards, |it| &it.link_faults));
}

/// Adds, for each shard: busy time, slow turns, commands, keys, memory and connections.
fn add_shard_metrics(shards: &[SharedCounters], out: &mut Families) {
    let by_shard = |field: fn(&SharedCounters) -> &Gauge| {
        shards.iter().map(move |shared| field(shared).get()).enumerate()
    };
    let help = "Time spent working; its rate is the share of a core that the shard uses.";
    let mut series = out.counter("piccolo_shard_busy_seconds_total", help);
    for (shard, micros) in by_shard(|shared| &shared.busy) {
        let seconds = micros as f64 / MICROS_PER_SECOND;
        series = series.with_sample(&[("shard", &shard.to_string())], seconds);
    }
    let help = "Event-loop iterations that took slowlog-log-slower-than or longer.";
    out.counter("piccolo_shard_slow_turns_total", help)
        .set_by("shard", by_shard(|shared| &shared.slow_turns));
    out.counter("piccolo_shard_commands_total", "Commands received from the shard's clients.")
        .set_by("shard", by_shard(|shared| &shared.commands));
    out.gauge("piccolo_shard_keys", "Keys in slots that the shard leads.")
        .set_by("shard", by_shard(|shared| &shared.keys));
    let help = "Memory used by the shard's keys, values and hash tables.";
    out.gauge("piccolo_shard_memory_bytes", help).set_by("shard", by_shard(|shared| &shared.bytes));
    out.gauge("piccolo_shard_connections", "Open client connections of the shard.")
        .set_by("shard", by_shard(|shared| &shared.connections));
}

/// Adds the slot counts by state, and the migration counters.
fn add_slot_metrics(shards: &[SharedCounters], out: &mut Families) {
    out.gauge("piccolo_slots_led", "Slots that this node leads.")
        .set(sum(shards, |it| &it.slots_led));
    out.gauge("piccolo_slots_moving", "Slots led here that are migrating.")
        .set(sum(shards, |it| &it.slots_moving));
    out.gauge("piccolo_slots_waiting", "Slots led here that are queued for migration.")
        .set(sum(shards, |it| &it.slots_waiting));
    let help = "Slots led here that have fewer live replicas than --replicas.";
    out.gauge("piccolo_slots_short_of_copies", help).set(sum(shards, |it| &it.slots_short));
    let help = "Slots led here whose writes fail because no node can hold a second replica.";
    out.gauge("piccolo_slots_read_only", help).set(sum(shards, |it| &it.slots_read_only));
    let help = "Slots that have lost their majority, and are not served: see piccolo recover.";
    out.gauge("piccolo_slots_without_majority", help).set(sum(shards, |it| &it.slots_stranded));
    out.gauge(
        "piccolo_slots_missing",
        "Slots that this node should lead or hold, and does not yet.",
    )
    .set(sum(shards, |it| &it.slots_missing));
    out.gauge("piccolo_slots_unrouted", "Slots with no leader known to this node.")
        .set(sum(shards, |it| &it.slots_unrouted));
    let help = "Slots that lost acknowledged writes, or may have: see DATA LOST in the log.";
    out.counter("piccolo_slots_lost_total", help).set(sum(shards, |it| &it.slots_lost));
    let help = "Slot replicas on this node, as leader or follower.";
    out.gauge("piccolo_slots_held", help).set(sum(shards, |it| &it.replicas));
    out.counter("piccolo_migration_slots_total", "Finished migrations of slots led here.")
        .set(sum(shards, |it| &it.slots_moved));
    out.counter("piccolo_migration_snapshots_total", "Snapshots of slots sent to other nodes.")
        .set(sum(shards, |it| &it.snapshots));
    out.counter("piccolo_migration_bytes_total", "Bytes of snapshots sent to other nodes.")
        .set(sum(shards, |it| &it.snapshot_bytes));
}

fn add_replication_metrics(shards: &[SharedCounters], out: &mut Families) {
    out.counter(
        "piccolo_elections_total",
        "Elections for a slot that this node has won, by cause.",
    )
    .with_sample(&[("cause", "failover")], sum(shards, |it| &it.failover_elections) as f64)
    .with_sample(&[("cause", "transfer")], sum(shards, |it| &it.transfer_elections) as f64);
    let lag = shards.iter().map(|shard| shard.replication_lag_micros.get()).max().unwrap_or(0);
    let help = "How long the slowest follower of a slot led here has not acknowledged a change.";
    out.gauge("piccolo_replication_lag_seconds", help).set_f64(lag as f64 / MICROS_PER_SECOND);
}

/// Every command's protocol and name label, with the number that indexes its counters.
fn command_labels() -> impl Iterator<Item = (Proto, &'static str, u16)> {
    let every = command::all().iter();
    let rows = every.flat_map(|row| std::iter::once(row).chain(row.subcommands()));
    let resp = rows.filter(|row| row.is_callable()).map(|row| (row.name, row.number));
    let native = command::native::operations().map(|(name, row)| (name, row.number));
    let rest = [("scan", NATIVE_SCAN), ("topology", NATIVE_TOPOLOGY)];
    let resp = resp.chain([("other", OTHER)]).map(|(name, number)| (Proto::Resp, name, number));
    resp.chain(native.chain(rest).map(|(name, number)| (Proto::Native, name, number)))
}

/// Adds the version, the uptime and the readiness.
fn add_node_metrics(status: &Status, out: &mut Families) {
    out.gauge("piccolo_build_info", "Always 1; the version is in the label.")
        .with_sample(&[("version", &status.version)], 1.0);
    out.gauge("piccolo_uptime_seconds", "Time since the node started.").set(status.uptime_seconds);
    let help = "1 if the node is ready (see /readyz), else 0.";
    out.gauge("piccolo_ready", help).set(u64::from(status.ready));
}

/// Adds rebalancing state, slots with a dead leader, lease grants and the ring digest.
fn add_cluster_metrics(status: &Status, out: &mut Families) {
    let moves = MovesReply::of(status);
    let help = "1 if an operator has paused rebalancing in the cluster, else 0.";
    out.gauge("piccolo_migration_paused", help).set(u64::from(moves.paused));
    let own = moves.nodes.get(&status.name).copied().unwrap_or_default();
    let help = "Estimated time to finish this node's outgoing migrations; 0 if idle or unknown.";
    out.gauge("piccolo_migration_remaining_seconds", help)
        .set(own.seconds_left.unwrap_or(0).into());
    let help = "Slots that are unavailable because their leader is dead, stopped or has left.";
    out.gauge("piccolo_slots_led_by_the_dead", help).set(status.slots_led_by_the_dead().into());
    let help = "Other nodes that currently grant this node a lease.";
    out.gauge("piccolo_supporters", help).set(status.counts.supporters as u64);
    let help = "A 48-bit hash of the ring; equal on nodes that agree on placement.";
    out.gauge("piccolo_cluster_ring_digest", help)
        .set(ring_digest_top_48_bits(&status.ring_digest));
}

/// The upper 48 bits, which an `f64` sample holds exactly. 0 before there is a ring.
fn ring_digest_top_48_bits(digest: &str) -> u64 {
    u64::from_str_radix(digest, 16).unwrap_or(0) >> 16
}

fn add_gossip_metrics(stats: &Stats, out: &mut Families) {
    out.counter("piccolo_gossip_datagrams_total", "Gossip datagrams, including rejected ones.")
        .with_sample(&[("direction", "in")], stats.datagrams_in as f64)
        .with_sample(&[("direction", "out")], stats.datagrams_out as f64);
    let help = "Gossip datagrams dropped because the send queue was full.";
    out.counter("piccolo_gossip_datagrams_dropped_total", help).set(stats.datagrams_dropped);
    let help = "Gossip datagrams rejected, by reason.";
    let rejects = [
        ("malformed", stats.rejects_malformed),
        ("foreign", stats.rejects_foreign),
        ("not_for_us", stats.rejects_not_for_us),
        ("unsolicited", stats.rejects_unsolicited),
        ("full", stats.rejects_full),
        ("unauthentic", stats.rejects_unauthentic),
        ("undated", stats.rejects_undated),
        ("other", stats.rejects_other),
    ];
    out.counter("piccolo_gossip_rejects_total", help).set_by("reason", rejects);
    out.counter("piccolo_gossip_probes_total", "Probes of members started.").set(stats.probes);
    let help = "Probes with no direct or indirect ack.";
    out.counter("piccolo_gossip_probes_failed_total", help).set(stats.probes_failed);
    let help = "Members that this node began to suspect.";
    out.counter("piccolo_gossip_suspicions_raised_total", help).set(stats.suspicions_raised);
    let help = "Confirmations of a suspicion by other members.";
    out.counter("piccolo_gossip_suspicions_confirmed_total", help).set(stats.suspicions_confirmed);
    let help = "Refuted suspicions and deaths, raised by any node.";
    out.counter("piccolo_gossip_suspicions_refuted_total", help).set(stats.suspicions_refuted);
    let help = "Times that this node refuted being suspect or dead.";
    out.counter("piccolo_gossip_refutations_total", help).set(stats.refutations);
    let help = "Members that this node declared dead.";
    out.counter("piccolo_gossip_deaths_total", help).set(stats.deaths);
    let help = "Pauses of its own process that this node detected.";
    out.counter("piccolo_gossip_pauses_total", help).set(stats.pauses);
    let help = "Local health score, which scales probe timeouts: 0 is healthy, 8 the worst.";
    out.gauge("piccolo_gossip_local_health", help).set(u64::from(stats.local_health));
    let help = "Round-trip time of direct probes.";
    let ProbeTimes { counts, micros } = stats.probe_times;
    out.histogram("piccolo_gossip_probe_duration_seconds", help).add_histogram(
        &[],
        &ProbeTimes::BOUNDS_MICROS,
        &counts,
        micros,
    );
    let help = "Updates about unknown members that were ignored, as when the member table is full.";
    out.counter("piccolo_gossip_claims_ignored_total", help).set(stats.claims_ignored);
}

/// Adds the WAL metrics. Without a data directory they report a healthy state.
fn add_wal_metrics(shared: &[SharedCounters], out: &mut Families) {
    let Some(SharedCounters { wal_writer, .. }) = shared.first() else { return };
    let wal_buffers = || shared.iter().map(|shared| &shared.wal);
    out.gauge("piccolo_log_bytes", "Size of the WAL on disk.")
        .set(wal_writer.size_on_disk_bytes.get());
    out.counter("piccolo_log_written_bytes_total", "Bytes written to the WAL, by kind.")
        .with_sample(&[("kind", "change")], wal_writer.change_bytes_written.get() as f64)
        .with_sample(&[("kind", "image")], wal_writer.checkpoint_bytes_written.get() as f64);
    let lag =
        wal_buffers().map(|buffer| buffer.oldest_unsynced_age_micros.get()).max().unwrap_or(0);
    out.gauge("piccolo_log_unsynced_seconds", "Age of the oldest change that is not durable.")
        .set_f64(lag as f64 / 1e6);
    out.histogram("piccolo_log_sync_seconds", "Duration of WAL fsync calls.")
        .add_duration_histogram(&[], [&wal_writer.fsync_durations].into_iter());
    out.counter("piccolo_log_failures_total", "Failed WAL writes and fsyncs.")
        .set(wal_writer.write_and_fsync_failures.get());
    out.gauge("piccolo_log_state", "Disk state: 0 healthy, 1 slow, 2 full, 3 failing.")
        .set(SharedCounters::disk_fault(shared));
    out.gauge("piccolo_log_read_ratio", "Progress of WAL replay at startup, from 0 to 1.")
        .set_f64(wal_writer.replay_progress_ratio());
    out.gauge("piccolo_disk_free_bytes", "Bytes free on the disk of the data directory.")
        .set(wal_writer.free_bytes.get());
}

/// Adds the sizes of database 0, and of each other database in which this node leads keys.
fn add_database_metrics(status: &Status, shared: &[SharedCounters], out: &mut Families) {
    let sizes = || {
        Database::all()
            .map(|database| (database, SharedCounters::size_led(shared, database)))
            .filter(|(database, size)| *database == Database::FIRST || size.entries > 0)
    };
    out.gauge("piccolo_database_keys", "Keys that this node leads, by database.")
        .set_by("database", sizes().map(|(database, size)| (database, size.entries as u64)));
    out.gauge("piccolo_database_bytes", "Memory of keys led here, by database.")
        .set_by("database", sizes().map(|(database, size)| (database, size.bytes as u64)));
    let help = "Bytes by which a single-slot database that this node leads can grow.";
    let mut series = out.gauge("piccolo_database_room_bytes", help);
    let me = status.nodes.iter().filter(|node| node.name == status.name);
    for database in me.flat_map(|node| &node.databases) {
        let room = database.room_bytes.map_or(f64::INFINITY, |bytes| bytes as f64);
        series = series.with_sample(&[("database", &database.number.to_string())], room);
    }
}

/// Adds the memory used by Lua, and the number of scripts aborted at the time limit.
fn add_script_metrics(shared: &[SharedCounters], out: &mut Families) {
    let gauges = || shared.iter().map(|shared| &shared.scripts);
    out.gauge("piccolo_script_bytes", "Memory used by Lua.")
        .set(gauges().map(|gauges| gauges.bytes()).sum());
    out.counter("piccolo_scripts_overdue_total", "Scripts aborted at the time limit.")
        .set(gauges().map(|gauges| gauges.timeout_count()).sum());
}

/// Adds the metrics of blocked clients, pub/sub and client-side caching (tracking).
fn add_messaging_metrics(shards: &[SharedCounters], out: &mut Families) {
    out.gauge("piccolo_blocked_clients", "Clients that wait in a blocking command.")
        .set(sum(shards, |it| &it.messaging.blocked_clients));
    out.gauge("piccolo_pubsub_clients", "Clients with at least one subscription.")
        .set(sum(shards, |it| &it.messaging.subscribers));
    let channel = sum(shards, |it| &it.messaging.channels);
    let pattern = sum(shards, |it| &it.messaging.patterns);
    let shard_channel = sum(shards, |it| &it.messaging.shard_channels);
    out.gauge("piccolo_pubsub_names", "Names with subscribers, summed over the shards.").set_by(
        "kind",
        [("channel", channel), ("pattern", pattern), ("shard_channel", shard_channel)],
    );
    out.counter("piccolo_pubsub_messages_total", "Messages published by this node.")
        .set(sum(shards, |it| &it.messaging.published_messages));
    out.gauge("piccolo_tracking_clients", "Clients with tracking on.")
        .set(sum(shards, |it| &it.messaging.tracking_clients));
    out.gauge("piccolo_tracking_keys", "Keys that clients may have cached.")
        .set(sum(shards, |it| &it.messaging.tracked_keys));
    out.gauge("piccolo_tracking_items", "Pairs of a tracked key and a client that has read it.")
        .set(sum(shards, |it| &it.messaging.tracked_items));
    out.gauge("piccolo_tracking_prefixes", "Prefixes of the clients that track with BCAST.")
        .set(sum(shards, |it| &it.messaging.tracked_prefixes));
    out.counter(
        "piccolo_connections_missed_message_total",
        "Clients closed because they may have missed a message.",
    )
    .set(sum(shards, |it| &it.messaging.closed_after_missed_message));
}

/// Adds the outcomes, retries and locks of transactions across slots.
fn add_transaction_metrics(shards: &[SharedCounters], out: &mut Families) {
    let committed = sum(shards, |it| &it.transactions.committed);
    let aborted = sum(shards, |it| &it.transactions.aborted);
    let unknown = sum(shards, |it| &it.transactions.unknown);
    out.counter("piccolo_transactions_total", "Transactions across slots that this node has run.")
        .set_by("outcome", [("committed", committed), ("aborted", aborted), ("unknown", unknown)]);
    let by_kind = |field: fn(&BatchGauges) -> &Gauge| {
        [
            ("hot_slot", sum(shards, |it| field(&it.transactions.hot_slot_batches))),
            ("pipeline", sum(shards, |it| field(&it.transactions.pipeline_batches))),
            ("sequence", sum(shards, |it| field(&it.transactions.sequences))),
        ]
    };
    out.counter("piccolo_transaction_batches_total", "Batches of transactions or scripts.")
        .set_by("kind", by_kind(|it| &it.batches));
    out.counter("piccolo_transaction_batch_members_total", "Transactions and scripts in batches.")
        .set_by("kind", by_kind(|it| &it.members));
    let conflict = sum(shards, |it| &it.transactions.conflict_retries);
    let lost_lock = sum(shards, |it| &it.transactions.lost_lock_retries);
    out.counter("piccolo_transaction_retries_total", "Attempts that were repeated.")
        .set_by("cause", [("conflict", conflict), ("lost_lock", lost_lock)]);
    out.counter("piccolo_transaction_passes_total", "Passes over batches and scripts.")
        .set(sum(shards, |it| &it.transactions.passes));
    out.counter("piccolo_transaction_rounds_total", "Rounds of commands that coordinators sent.")
        .set(sum(shards, |it| &it.transactions.rounds));
    out.counter("piccolo_lock_waits_total", "Requests that have waited for a transaction's lock.")
        .set(sum(shards, |it| &it.transactions.lock_waits));
    out.gauge("piccolo_locked_slots", "Slots in which a transaction holds locks.")
        .set(sum(shards, |it| &it.transactions.locked_slots));
}

fn add_backup_metrics(shards: &[SharedCounters], out: &mut Families) {
    out.gauge("piccolo_backup_timestamp_seconds", "Time of the cluster's last backup, or 0.")
        .set(shards.iter().map(|it| it.backup_unix_seconds.get()).max().unwrap_or(0));
    out.gauge("piccolo_backup_age_seconds", "Time since the cluster's last backup, or 0.")
        .set(shards.iter().map(|it| it.backup_age_seconds.get()).max().unwrap_or(0));
    out.gauge("piccolo_recording_lag_seconds", "Age of the last recorded state, or 0.")
        .set(sum(shards, |it| &it.recording_lag_seconds));
    out.gauge("piccolo_recording_gap_seconds", "Total length of the gaps in recordings.")
        .set(sum(shards, |it| &it.recording_gap_seconds));
}

/// Adds the counters of diffs and of the scrub.
fn add_comparison_metrics(shards: &[SharedCounters], out: &mut Families) {
    let backlog = sum(shards, |it| &it.comparisons.backlog_diffs);
    let comparison = sum(shards, |it| &it.comparisons.compared_diffs);
    out.counter("piccolo_diffs_sent_total", "Snapshots begun with only what a replica lacks.")
        .set_by("source", [("backlog", backlog), ("comparison", comparison)]);
    out.counter("piccolo_diffs_applied_total", "Replicas here that a diff has brought up to date.")
        .set(sum(shards, |it| &it.comparisons.applied_diffs));
    out.counter("piccolo_scrubbed_bytes_total", "Bytes of led slots compared with all replicas.")
        .set(sum(shards, |it| &it.comparisons.scrubbed_bytes));
    out.counter("piccolo_replicas_damaged_total", "Replicas here that differed from the others.")
        .set(sum(shards, |it| &it.comparisons.damaged));
    out.counter("piccolo_replicas_repaired_total", "Damaged replicas here that were replaced.")
        .set(sum(shards, |it| &it.comparisons.repaired));
}

fn add_user_metrics(shards: &[SharedCounters], out: &mut Families) {
    use DenialReason::{Auth, Channel, Command, Key};
    let Some(users) = shards.first().map(SharedCounters::users) else { return };
    out.gauge("piccolo_acl_users", "ACL users, including the default user.")
        .set(users.count() as u64);
    let count = |reason: DenialReason| (reason.name(), users.audit.log().count(reason));
    out.counter("piccolo_acl_denied_total", "Failed logins and refused commands.")
        .set_by("reason", [Auth, Command, Key, Channel].map(count));
}
