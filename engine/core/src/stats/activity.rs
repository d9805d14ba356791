//! The hot keys and slots, hits, evictions and errors of the whole cluster, for the admin API.
//!
//! Each shard publishes its own once a second. Nodes exchange theirs only while the admin API is
//! asked for them or transactions conflict, and over links: gossip has no room for key names, and
//! may be unencrypted.

pub(crate) mod report;

use std::array::from_fn;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use piccolo_admin_api::Status;
use piccolo_admin_api::activity::{
    ActivityCounts, ClusterActivity, HotKeyStatus, HotSlotStatus, TrafficCounts,
};
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use piccolo_text::escape::escape_unprintable;

use super::counters::{Counters, SharedCounters};
use report::{Counts, HOT_KEYS_MAX, HOT_SLOTS_MAX, Report, Traffic};

const WINDOW: Duration = Duration::from_secs(1);
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// An older report is dropped, and its node is listed as missing.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// From this rate at one node on, its transactions count as waiting for hot keys.
const HOT_CONFLICTS_PER_SECOND: u64 = 10;

/// What one shard publishes. Each lock is held only to copy a report.
#[derive(Debug, Default)]
pub(crate) struct SharedActivity {
    own: Mutex<Report>,
    /// The reports of other nodes by name, with their time of arrival. Only in the first shard.
    peers: Mutex<BTreeMap<String, (Moment, Report)>>,
    /// Whether the admin API was asked since the last request to the other nodes.
    is_in_demand: AtomicBool,
}

/// One shard's state for measuring its activity, and for exchanging reports.
#[derive(Debug, Default)]
pub(crate) struct ActivityMeter {
    window_start: Moment,
    conflicts_at_window_start: u64,
    last_request_at: Moment,
    last_conflict_check_at: Moment,
    /// The members that have asked for this node's report since the last tick.
    requesters: BTreeSet<NodeId>,
    unpublished_reports: BTreeMap<String, (Moment, Report)>,
}

impl ActivityMeter {
    /// Publishes the reports that have arrived, and the shard's own if its window has ended.
    /// A report that is being read waits for the next tick, since a scrape never blocks a shard.
    pub(crate) fn tick(&mut self, now: Moment, counters: &mut Counters, shared: &SharedCounters) {
        if let Ok(mut peers) = shared.activity.peers.try_lock() {
            peers.append(&mut self.unpublished_reports);
            peers.retain(|_, (at, _)| now.since(*at) < REPORT_AGE_MAX);
        }
        let window = now.since(self.window_start);
        if window >= WINDOW
            && let Ok(mut own) = shared.activity.own.try_lock()
        {
            self.window_start = now;
            counters.calls.successes.end_window();
            counters.key_sampler.end_window(window);
            let total = shared.transactions.conflict_retries.get();
            let before = std::mem::replace(&mut self.conflicts_at_window_start, total);
            *own = measure(counters, &own, total.saturating_sub(before), window);
        }
    }

    /// Handles a request or a report. After a malformed report, its node is listed as missing.
    pub(crate) fn on_message(
        &mut self,
        now: Moment,
        (sender, name): (NodeId, &str),
        report: Option<&[u8]>,
    ) {
        if report.is_none() {
            self.requesters.insert(sender);
        } else if let Some(report) = report.and_then(Report::decode) {
            self.unpublished_reports.insert(name.to_owned(), (now, report));
        }
    }

    /// While transactions wait for hot keys, has this node's report sent to `peers` unasked. One
    /// `piccolo status` then shows the [`hints`] at any node.
    pub(crate) fn announce_conflicts(
        &mut self,
        now: Moment,
        shards: &[SharedCounters],
        peers: impl Iterator<Item = NodeId>,
    ) {
        if now.since(self.last_conflict_check_at) < WINDOW {
            return;
        }
        self.last_conflict_check_at = now;
        let reports = shards.iter().filter_map(|it| it.activity.own.try_lock().ok());
        if reports.map(|it| it.conflicts_per_second).sum::<u64>() >= HOT_CONFLICTS_PER_SECOND {
            self.requesters.extend(peers);
        }
    }

    /// This node's encoded report for each member that has asked for it.
    pub(crate) fn take_requested_reports(
        &mut self,
        shards: &[SharedCounters],
    ) -> Vec<(NodeId, Vec<u8>)> {
        if self.requesters.is_empty() {
            return Vec::new();
        }
        let reports = shards.iter().map(|it| Some(it.activity.own.try_lock().ok()?.clone()));
        let Some(report) = reports.sum::<Option<Report>>() else { return Vec::new() };
        let requesters = std::mem::take(&mut self.requesters);
        requesters.into_iter().map(|node| (node, report.encode())).collect()
    }

    /// Whether the other nodes are to be asked for their reports now.
    pub(crate) fn take_demand(&mut self, now: Moment, shards: &[SharedCounters]) -> bool {
        let is_due = now.since(self.last_request_at) >= REQUEST_INTERVAL_MIN
            && shards[0].activity.is_in_demand.swap(false, Relaxed);
        if is_due {
            self.last_request_at = now;
        }
        is_due
    }
}

/// The activity of this node and of those that have reported. Makes the node ask for new reports.
pub fn collect(status: &Status, shards: &[SharedCounters]) -> ClusterActivity {
    let mut reports = BTreeMap::new();
    if let Some(first) = shards.first() {
        first.activity.is_in_demand.store(true, Relaxed);
        let peers = lock(&first.activity.peers).clone();
        reports.extend(peers.into_iter().map(|(name, (_, report))| (name, report)));
    }
    reports
        .insert(status.name.clone(), shards.iter().map(|it| lock(&it.activity.own).clone()).sum());
    let all: Report = reports.values().cloned().sum();
    let mut keys = Vec::new();
    for (node, report) in &reports {
        keys.extend(report.hot_keys.iter().map(|key| (node, key)));
    }
    keys.sort_by_key(|(_, key)| Reverse(key.accesses));
    keys.truncate(HOT_KEYS_MAX);
    let hot_keys = keys.iter().map(|&(node, key)| HotKeyStatus {
        key: key.name_prefix.escape_ascii().to_string(),
        truncated: key.name_bytes > key.name_prefix.len() as u64,
        database: key.database,
        node: node.clone(),
        accesses: key.accesses,
        share: key.accesses as f64 / all.accesses.max(1) as f64,
    });
    let running = status.members.iter().filter(|member| !member.state.is_dead_or_gone());
    let named = |[hits, misses, evictions, errors]: Counts| ActivityCounts {
        hits,
        misses,
        evictions,
        errors,
    };
    let traffic = |[reads, forwarded, bytes]: Traffic| TrafficCounts::new(reads, forwarded, bytes);
    let own = &reports[&status.name];
    ClusterActivity {
        per_second: named(all.per_second),
        total: named(all.total),
        hot_keys: hot_keys.collect(),
        hot_keys_hidden_because: None,
        missing: running.map(|it| it.name.clone()).filter(|it| !reports.contains_key(it)).collect(),
        hot_key_texts: keys.iter().map(|(_, it)| escape_unprintable(&it.name_prefix)).collect(),
        hot_slots: hottest_slots(&reports, all.load.total),
        node_per_second: traffic(own.traffic_per_second),
        node_total: traffic(own.traffic_total),
    }
}

/// The settings that would speed up the current load. They name no key, so any client may see them.
pub fn hints(shards: &[SharedCounters]) -> Vec<String> {
    let mut rates = vec![shards.iter().map(|it| lock(&it.activity.own).conflicts_per_second).sum()];
    if let Some(first) = shards.first() {
        rates.extend(lock(&first.activity.peers).values().map(|(_, it)| it.conflicts_per_second));
    }
    let hot = rates.into_iter().filter(|rate| *rate >= HOT_CONFLICTS_PER_SECOND);
    let hint = |rate| {
        format!(
            "transactions across slots wait for hot keys ({rate} retries a second): give their \
             keys one {{hashtag}}, or restore a backup into a cluster that has their prefix in \
             --key-groups or their database in --single-slot-databases"
        )
    };
    hot.reduce(u64::saturating_add).map(hint).into_iter().collect()
}

fn hottest_slots(reports: &BTreeMap<String, Report>, total: u64) -> Vec<HotSlotStatus> {
    let mut slots = Vec::new();
    for (node, report) in reports {
        let hot = report.load.hot_slots.iter();
        slots.extend(hot.map(|(slot, rate)| HotSlotStatus::new(slot.number(), node, *rate, total)));
    }
    slots.sort_by_key(|slot| Reverse(slot.accesses_per_second));
    slots.truncate(HOT_SLOTS_MAX);
    slots
}

/// A shard's report at the end of a window that began with the report `before`.
fn measure(counters: &Counters, before: &Report, conflicts: u64, window: Duration) -> Report {
    let (lookups, hot_keys) = (counters.key_hits_and_misses, &counters.key_sampler.hot_keys);
    let total = [lookups.hits, lookups.misses, counters.evicted_keys, counters.calls.failure_total];
    let traffic =
        [counters.calls.plain_reads(), counters.forwarded_reads, counters.cross_zone_sent_bytes];
    let rate =
        |now: u64, from| (now.saturating_sub(from) as f64 / window.as_secs_f64()).round() as u64;
    Report {
        per_second: from_fn(|at| rate(total[at], before.total[at])),
        total,
        traffic_per_second: from_fn(|at| rate(traffic[at], before.traffic_total[at])),
        traffic_total: traffic,
        accesses: hot_keys.accesses_of_all_keys(),
        conflicts_per_second: rate(conflicts, 0),
        hot_keys: hot_keys.hottest(HOT_KEYS_MAX),
        load: counters.key_sampler.slots.load.clone(),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_node_has_a_hint_only_while_the_transactions_of_one_conflict() {
        let nodes: [[SharedCounters; 1]; 2] = Default::default();
        let [mut busy, mut idle]: [ActivityMeter; 2] = Default::default();
        let (mut counters, mut now) = (Counters::default(), Moment(0));
        for (conflicts, expected) in
            [(9, [0, 0]), (50, [1, 1]), (0, [0, 1]), (0, [0, 1]), (0, [0, 0])]
        {
            now = now + WINDOW;
            nodes[0][0].transactions.conflict_retries.add(conflicts);
            busy.tick(now, &mut counters, &nodes[0][0]);
            busy.announce_conflicts(now, &nodes[0], [NodeId(2)].into_iter());
            for (_, message) in busy.take_requested_reports(&nodes[0]) {
                let items = piccolo_resp::value::array_items(&message).unwrap().skip(1);
                idle.on_message(now, (NodeId(1), "a"), Some(&items.collect::<Vec<_>>().concat()));
            }
            idle.tick(now, &mut counters, &nodes[1][0]);
            assert_eq!(nodes.each_ref().map(|it| hints(it).len()), expected, "at {now:?}");
        }
    }
}
