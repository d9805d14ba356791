//! Commands about a connection, this node and the cluster: CLIENT, CONFIG, INFO, CLUSTER, MULTI and
//! their like. The connection's own shard answers them; commands on keys are in
//! [`command`](crate::command).

mod client;
mod client_list;
mod cluster;
mod config;
pub(crate) mod dialogue;
mod errands;
mod hello;
mod info;
mod keyspace;
mod latency;
mod packing;
mod persistence;
mod shutdown;
mod slowlog;
mod stateless;
mod topology;
mod transaction;

use crate::shard::mesh::errand::Baseline;
pub(crate) use persistence::last_save;
use topology::TopologyCache;

/// What a shard remembers for such commands.
#[derive(Debug, Default)]
pub(crate) struct Console {
    topology: TopologyCache,
    /// What INFO counts from, for all shards of the node.
    baseline: Baseline,
}

impl Console {
    /// Forgets what was encoded of the members.
    pub(crate) fn members_changed(&mut self) {
        self.topology = TopologyCache::default();
    }
}
