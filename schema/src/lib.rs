//! Piccolo's wire protocols, in Cap'n Proto: between nodes, and between native clients and nodes.
//!
//! * [`ids`]: the identifiers on the wire: node, cluster, slot, era, term, version.
//! * [`time`]: monotonic time and wall-clock time, always passed in.
//! * [`key_slot`]: the hash slot of a key in Redis Cluster.
//! * [`locator`]: the slot that holds a key, by the settings of a cluster.
//! * [`key`], [`long_value`], [`lender`]: keys and values as they pass from a protocol to the store
//!   without a copy.
//! * [`database`]: the numbered key spaces.
//! * [`collection`]: the collection types, and how clients read and write them in chunks.
//! * [`limits`]: the size limits of everything on the wire.
//! * [`features`]: the feature bits that nodes and clients negotiate.
//! * [`framing`]: splitting a byte stream into messages, incrementally and with bounded sizes.
//! * [`link`]: the messages of a link between two nodes, as Rust values.
//! * [`kv`]: the native protocol between a client and a node, as Rust values.
//! * [`watch`]: the messages between a watcher and a node.
//! * [`shard_message`]: the requests between shards, and their answers.
//! * [`slot_message`]: the consensus messages between the replicas of a slot.
//! * [`generated`]: the code that `regenerate.sh` generates from the `.capnp` files. Gossip uses it
//!   directly for its datagrams.
//!
//! Nothing here does I/O, reads a clock or starts a thread.
#![forbid(unsafe_code)]

pub mod admission;
pub mod arena;
pub mod collection;
pub mod comparison;
pub mod database;
pub mod features;
pub mod framing;
pub mod identity;
pub mod ids;
pub mod key;
pub mod key_slot;
pub mod kv;
pub mod lender;
pub mod limits;
pub mod link;
pub mod locator;
pub mod long_value;
pub mod merge;
pub mod recorder;
pub mod release;
pub mod shard_message;
pub mod slot_message;
pub mod time;
pub mod watch;

/// Code generated from the `.capnp` files by `schema/regenerate.sh`. Do not edit it.
#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    elided_lifetimes_in_paths,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::let_underscore_must_use,
    missing_debug_implementations,
    reason = "generated"
)]
pub mod generated {
    #[path = "gossip_capnp.rs"]
    pub mod gossip_capnp;
    #[path = "kv_capnp.rs"]
    pub mod kv_capnp;
    #[path = "peer_capnp.rs"]
    pub mod peer_capnp;
}

// The generated code names its siblings by these paths.
pub use generated::{gossip_capnp, kv_capnp, peer_capnp};
