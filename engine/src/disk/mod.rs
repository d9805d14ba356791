//! The log of a node: what brings its keys back when its memory is gone. `docs/storage.md` has the
//! format, and the reasons.
//!
//! ```text
//! shard: Journal --blocks--> Writer --> Directory --> Reader --items--> shard: Shelf
//! ```
//!
//! Nothing here touches a file or a clock: a `Directory` is real in a node, and loses what a
//! power cut loses in tests.

pub(crate) mod backup;
mod bytes;
pub(crate) mod directory;
pub(crate) mod error;
mod item;
pub(crate) mod journal;
pub(crate) mod message;
pub(crate) mod node_file;
mod policy;
pub(crate) mod reader;
mod segment;
pub(crate) mod shelf;
mod space;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

pub(crate) use directory::Directory;
pub use error::DiskError;
pub use policy::{DiskSettings, SyncPolicy};
