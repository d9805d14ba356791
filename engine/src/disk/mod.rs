//! The log of a node: what brings its keys back when its memory is gone. `docs/storage.md` has the
//! format, and the reasons.
//!
//! ```text
//! shard: Journal --blocks--> Writer --> Directory --> Reader --items--> shard: Replay, Shelf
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
mod opening;
mod policy;
pub(crate) mod reader;
pub(crate) mod replay;
mod roster;
mod segment;
pub(crate) mod shelf;
pub mod simulated;
mod space;
pub(crate) mod stand;
mod unsynced;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

pub use directory::Directory;
pub use error::DiskError;
pub use message::{Block, DiskNews, Lot};
pub use opening::Opening;
pub use policy::{DiskSettings, SyncPolicy};
pub use writer::Writer;
