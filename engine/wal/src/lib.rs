//! The write-ahead log (WAL) of a node, from which it recovers its keys after a restart.
//! `docs/internals/storage.md` describes the format and the design.
//!
//! ```text
//! WalBuffer --blocks--> Writer --> Directory --> Reader --items--> Replay, InactiveReplicas
//! ```
//!
//! The two ends belong to the shards. Nothing here touches a file or a clock: a `Directory` is the
//! real file system in a node, and a simulated disk that can lose power in tests.
#![forbid(unsafe_code)]

pub mod backup;
mod bytes;
pub mod cluster_backup;
pub(crate) mod directory;
pub(crate) mod error;
pub mod inactive_replicas;
mod item;
mod loader;
pub mod message;
pub(crate) mod node_file;
mod policy;
pub mod position;
pub(crate) mod reader;
pub mod replay;
mod segment;
pub mod simulated;
mod space;
mod unstored;
mod unsynced;
mod unsynced_limit;
pub mod wal_buffer;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

pub use directory::Directory;
pub use error::DiskError;
pub use loader::WalLoader;
pub use message::{Block, DiskStatus, ReplayBatch};
pub use node_file::StoredVotes;
pub use policy::{DiskSettings, SyncPolicy};
pub use space::reserved_bytes;
pub use unsynced_limit::UnsyncedPool;
pub use writer::Writer;
