//! Feature bits: what a node can do beyond the oldest protocol that it speaks. Every member
//! advertises them in gossip, and both ends of a link in its handshake.
//!
//! A node advertises a bit when it can read what the bit stands for. What it writes depends on the
//! bits of the readers: all live members, or the peer of one link. A bit never changes its meaning
//! and is never reused, since `node` files store the bits.
//!
//! There are only 64 bits, so all capabilities that a release adds share one. Only a state in which
//! nodes of one release differ gets a bit of its own.

/// The capabilities that every member has. Only release 0.7.0 tests them.
pub const BASE: u64 = 0x039d_7f36_efeb_e8fe;

/// The node has the capabilities that release 0.7.0 adds. A node without this bit is refused.
pub const RELEASE_0_7: u64 = 1 << 59;

/// The node has the capabilities that release 0.8.0 adds.
pub const RELEASE_0_8: u64 = 1 << 60;

/// The feature bits that every node of this build has, whatever its settings and history.
pub const SUPPORTED: u64 = BASE | RELEASE_0_7 | RELEASE_0_8;

/// The node keeps its entries in a data directory across restarts.
pub const DATA_DIRECTORY: u64 = 1;

/// This instance of the node started with the WAL of an earlier instance.
pub const RESTARTED_WITH_WAL: u64 = 1 << 8;

/// The node answers the polls of watchers. Advertised only to native clients, and by a client that
/// is a watcher.
pub const WATCHING: u64 = 1 << 9;

/// The sender reads flat frames of gets or of their replies. Only between native clients and nodes.
pub const FLAT_READS: u64 = 1 << 10;

/// This instance of the node started in the directory of an earlier one, even if the WAL was empty.
pub const KEPT_DIRECTORY: u64 = 1 << 12;

/// The node has a user table, so other nodes must not serve clients without it.
pub const HAS_USER_TABLE: u64 = 1 << 18;

/// The node accepts clear text from other machines. Only for warnings.
pub const ACCEPTS_CLEAR_TEXT: u64 = 1 << 20;

/// The node is a durable voter: its data directory stores the terms and configs of all its
/// replicas, and its next instance there inherits its directory id.
pub const STORES_VOTES: u64 = 1 << 32;

/// The node was started with `--cache`. Either all members of a cluster have this bit, or none.
pub const CACHE: u64 = 1 << 58;

/// Whether `features` includes all bits of `wanted`.
#[inline]
pub const fn has(features: u64, wanted: u64) -> bool {
    features & wanted == wanted
}
