//! Tests that script several shards together.

mod catch_up;
mod cluster;
mod deposed;
mod keyspace;
mod memory;
mod node;
mod ordering;
mod overdue;
mod rename;
mod wal;
mod watch;
