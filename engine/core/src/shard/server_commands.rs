//! Commands about a connection, this node and the cluster, such as CLIENT, CONFIG, INFO, CLUSTER
//! and MULTI. The connection's own shard answers them; commands on keys are in
//! [`command`](piccolo_command).

mod acl;
mod announcer;
mod backup;
mod client;
mod cluster;
mod cluster_scan;
mod config;
pub(crate) mod dispatch;
mod hello;
mod info;
mod libraries;
mod memory;
mod migrate;
mod persistence;
mod rdb_file;
mod sentinel;
mod shard_requests;
mod shutdown;
mod slowlog;
mod stateless;
mod sync;
mod transaction;

use crate::shard::env::ShardEnv;
use crate::shard::mesh::shard_request::ResettableStatsSnapshot;
use announcer::Announcer;
use cluster::TopologyCache;
pub(crate) use persistence::{durability, last_save_unix_seconds};
use sentinel::{QuorumLoss, SentinelEvents};

/// A shard's state for these commands.
#[derive(Debug, Default)]
pub(crate) struct ServerCommands {
    /// The cached replies to CLUSTER SLOTS, SHARDS and NODES.
    topology: TopologyCache,
    pub(crate) announcer: Announcer,
    pub(crate) quorum_loss: QuorumLoss,
    /// Detects a new master, for the `+sdown` and `+switch-master` messages to Sentinel clients.
    pub(crate) sentinel_events: SentinelEvents,
    /// The values that INFO subtracts from the node's counters.
    stats_baseline: ResettableStatsSnapshot,
    audited_runs: backup::AuditedRuns,
}

impl ServerCommands {
    /// Invalidates the cached topology replies, and replaces a Sentinel master that is leaving.
    pub(crate) fn on_members_changed(&mut self, env: &mut ShardEnv) {
        self.announcer.update(env);
        self.topology = TopologyCache::default();
    }
}
