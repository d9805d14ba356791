//! One node of Piccolo.
//!
//! Pure half, driven by the simulator and by the threads alike: [`store`], [`resp`], [`command`],
//! [`keyspace`], [`lender`], [`disk`], [`shard`] and [`node`]. It reads no clock, opens no socket
//! and starts no thread.
//!
//! Around it: the threads and sockets in [`io`], the admin listener [`admin`], [`config`], the
//! command line [`cli`], and the memory they all have from the [`allocator`].

pub mod admin;
pub mod allocator;
pub mod cli;
pub mod command;
pub mod config;
pub mod disk;
pub mod io;
pub mod keyspace;
pub mod lender;
pub mod long;
mod measures;
pub mod node;
mod plural;
pub mod rdb;
pub mod resp;
mod seldom;
pub mod shard;
mod shell;
mod slot_set;
pub mod store;
pub mod support;

/// Unit tests use the allocator of the programs, except under valgrind.
#[cfg(test)]
#[global_allocator]
static ALLOCATOR: allocator::memcheck::TestAllocator = allocator::memcheck::TestAllocator;
