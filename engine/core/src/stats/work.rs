//! The totals from which a node measures the work that decides about a home node, and about the
//! pace of rebalancing.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use piccolo_command::number::CommandNumber;
use piccolo_command::plain_read::is_plain_read;
use piccolo_command::{Command, Executor};

use super::counters::Counters;
use super::durations::Path;
use super::transactions::TransactionGauges;

/// The commands that run at the leaders of their keys, unlike those of health checks and monitors.
static KEY_COMMANDS: LazyLock<BTreeSet<CommandNumber>> = LazyLock::new(|| {
    let has_keys = |it: &&Command| {
        it.keys.first != 0
            || matches!(it.executor, Executor::Slot(_) | Executor::Split(..) | Executor::Script(_))
    };
    piccolo_command::all().iter().filter(has_keys).map(|it| it.number).collect()
});

/// One shard's totals since its start. [`piccolo_gossip::HomeReport`] has their rates.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkTotals {
    pub(crate) commands: u64,
    /// The part of `commands` that followers can execute.
    pub(crate) plain_reads: u64,
    pub(crate) are_reads_local: bool,
    pub(crate) routed_commands: u64,
    pub(crate) transactions: u64,
    pub(crate) busy_micros: u64,
    pub(crate) published_messages: u64,
    /// The commands that make up `latency_micros`. Gathered ones do not, since they may block.
    pub(crate) timed_commands: u64,
    pub(crate) latency_micros: u64,
}

impl WorkTotals {
    pub(crate) fn of(counters: &Counters, gauges: &TransactionGauges) -> Self {
        let calls = counters.calls.successes.commands();
        let (mut commands, mut plain_reads) = (0, 0);
        for (number, count, _) in calls.filter(|(number, ..)| KEY_COMMANDS.contains(number)) {
            commands += count;
            plain_reads += if is_plain_read(number) { count } else { 0 };
        }
        let latencies = [Path::Local, Path::Sibling, Path::Forwarded]
            .map(|path| &counters.command_latency_by_path[path as usize]);
        Self {
            commands,
            plain_reads,
            are_reads_local: counters.key_sampler.are_reads_local,
            routed_commands: counters.routed_commands,
            transactions: gauges.committed.get() + gauges.aborted.get(),
            busy_micros: counters.busy_micros,
            published_messages: counters.published_messages,
            timed_commands: latencies.iter().map(|it| it.count()).sum(),
            latency_micros: latencies.iter().map(|it| it.sum_micros()).sum(),
        }
    }
}
