//! Tests that script several shards together.

mod cluster;
mod keyspace;
mod ordering;
