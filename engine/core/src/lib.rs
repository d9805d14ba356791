//! A node as sans-IO state machines, which the real threads and the simulator both drive.
//!
//! * [`shard`]: one per core. Owns client connections, slots and their replicas, and peer links.
//! * [`node`]: one per process. Owns membership, and tells the shards where slots belong.
//! * [`interface`]: what the node and its shards tell each other, and what they share.
//! * `leadership`: which of a slot's replicas should lead.
//! * [`lease_grants`]: the heartbeats between nodes, on which leader leases depend.
//! * `cache`: with `--cache`, the nodes that may hold slots, and their leases.
//! * [`cluster_time`]: the time that shards use in place of a wrong system clock.
//! * [`users`]: the ACL users, which all nodes replicate.
//! * `rdb`: the requests for RDB files, which other threads write.
//! * [`stats`]: the counters that shards publish.
//! * `simulation`: the counters and thresholds with which the simulator reaches every path.
//! * [`admin_status`]: builds the status that the admin API shows.
//!
//! Nothing here reads a clock, opens a socket or starts a thread.
#![forbid(unsafe_code)]

pub mod admin_status;
mod cache;
pub mod cluster_time;
pub mod directives;
pub mod interface;
mod leadership;
pub mod lease_grants;
pub mod node;
mod pace;
mod quorum;
pub mod rdb;
mod register;
pub mod shard;
pub mod simulation;
pub mod stats;
pub mod users;

/// The tests of defragmentation need the allocator of the programs.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: piccolo_store::allocator::Allocator = piccolo_store::allocator::Allocator;
