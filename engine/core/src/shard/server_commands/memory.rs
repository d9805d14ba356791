//! MEMORY STATS and MEMORY DOCTOR, and the figures that they share with INFO.

use piccolo_resp::Reply;
use piccolo_schema::database::Database;

use super::info::{human_bytes, publish_counters, sum_over_shards};
use crate::shard::context::Context;
use crate::stats::counters::SharedCounters;

/// MEMORY DOCTOR ignores this much resident memory beyond the entries: code, slots and buffers.
const EXPECTED_OVERHEAD_BYTES: u64 = 256 << 20;

/// The memory usage of a node, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryUsage {
    /// Entries and hash tables of all replicas.
    pub(super) used: u64,
    pub(super) peak: u64,
    pub(super) resident: u64,
    clients: u64,
}

impl MemoryUsage {
    pub(super) fn of(context: &Context) -> Self {
        context.own_shared_counters().publish_keyspace_counters(&context.counters);
        let used = sum_over_shards(context, |shared| shared.bytes.get());
        let peaks = context.shared.iter().map(|shared| shared.info().peak_entry_memory_bytes.get());
        Self {
            used,
            peak: peaks.fold(used, u64::max),
            resident: context.own_shared_counters().info().process.resident_bytes.get(),
            clients: sum_over_shards(context, |shared| shared.clients_bytes.get()),
        }
    }

    /// An empty Redis reports about a megabyte in use, and alerts are tuned to the ratios that
    /// result.
    pub(super) fn fragmentation_ratio(self) -> f64 {
        self.resident as f64 / self.used.max(1 << 20) as f64
    }
}

/// Replies to MEMORY STATS.
pub(super) fn write_stats(context: &Context, reply: &mut Reply<'_>) {
    publish_counters(context);
    let usage @ MemoryUsage { used, peak, resident, clients } = MemoryUsage::of(context);
    let sizes = Database::all().map(|it| SharedCounters::size_led(&context.shared, it));
    let (keys, dataset) =
        sizes.fold((0, 0), |(keys, bytes), it| (keys + it.entries as u64, bytes + it.bytes as u64));
    let integers = [
        ("peak.allocated", peak),
        ("total.allocated", used),
        ("clients.normal", clients),
        ("script.VMs", sum_over_shards(context, |shared| shared.scripts.bytes())),
        ("keys.count", keys),
        ("keys.bytes-per-key", dataset.checked_div(keys).unwrap_or(0)),
        ("dataset.bytes", dataset),
        ("fragmentation.bytes", resident.saturating_sub(used)),
    ];
    let percentage = |part: u64, whole: u64| 100.0 * part as f64 / whole.max(part).max(1) as f64;
    let ratios = [
        ("dataset.percentage", percentage(dataset, used)),
        ("peak.percentage", percentage(used, peak)),
        ("fragmentation", usage.fragmentation_ratio()),
    ];
    reply.map(integers.len() + ratios.len());
    for (name, integer) in integers {
        reply.field(name).integer(integer as i64);
    }
    for (name, ratio) in ratios {
        reply.field(name).double(ratio);
    }
}

/// The text of MEMORY DOCTOR: the figures, and a line for each problem.
pub(super) fn diagnose(context: &Context, client_bytes_max: u64) -> String {
    let MemoryUsage { used, resident, clients, .. } = MemoryUsage::of(context);
    let limit = context.memory.node_bytes_max as u64;
    let checks = [
        (
            limit > 0 && used > limit - limit / 10 && !context.memory.policy.evicts(),
            "The entries use over 90 % of maxmemory, at which writes are refused: delete keys, \
             raise the limit, or see whether `piccolo status` advises more nodes.\n",
        ),
        (
            clients > client_bytes_max / 2,
            "Unread replies and queued commands use over half of their budget: see tot-mem in \
             CLIENT LIST.\n",
        ),
        (
            resident > used + used / 2 + clients + EXPECTED_OVERHEAD_BYTES,
            "The process is much larger than its entries: MEMORY PURGE returns freed memory to \
             the kernel.\n",
        ),
    ];
    let problems: String = checks.iter().filter(|(is_found, _)| *is_found).map(|it| it.1).collect();
    let verdict = if problems.is_empty() { "No memory problem was found.\n" } else { &problems };
    let [used, resident] = [used, resident].map(human_bytes);
    format!("This node's entries use {used}, and its process {resident}.\n{verdict}")
}
