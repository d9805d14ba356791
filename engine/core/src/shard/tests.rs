//! Tests that script several shards together.

mod backup;
mod cluster;
mod damage;
mod failover;
mod functions;
mod keyspace;
mod leader_change;
mod long_partitions;
mod memory;
mod message_order;
mod messaging;
mod monitor;
mod node;
mod ordering;
mod overdue;
mod pipelines;
mod rename;
mod script_errors;
mod split;
mod subscriber_counts;
mod sweeps;
mod transaction_time;
mod transactions;
mod waiters;
mod wal;
mod watch;
