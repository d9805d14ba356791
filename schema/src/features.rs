//! What a node can do beyond the oldest protocol that it speaks: one bit each, said by every
//! member in gossip, and on each link by those who open and take it.
//!
//! A node says a bit when it reads what the bit stands for. What it writes depends on those who
//! read it: on all live members together, or on the one at the other end of a link. A bit never
//! changes its meaning, and is not used again.

/// It keeps its entries in a directory of its own, over its restarts.
pub const DATA_DIRECTORY: u64 = 1;

/// It knows several databases.
pub const DATABASES: u64 = 1 << 1;

/// It takes scripts by their texts.
pub const SCRIPT_TEXTS: u64 = 1 << 2;

/// It knows values that are collections: hashes, lists, sets.
pub const COLLECTIONS: u64 = 1 << 3;

/// It reads short heartbeats.
pub const SHORT_HEARTBEATS: u64 = 1 << 4;

/// It reads cursors of scans that a number of double precision holds.
pub const SHORT_CURSORS: u64 = 1 << 5;

/// It makes room in slots that it leads, if told to evict, where a node with copies is full.
pub const MAKES_ROOM: u64 = 1 << 6;

/// It answers roll calls, and lets others lead for a node whose disk is bad.
pub const ROLL_CALLS: u64 = 1 << 7;

/// It began this life with a log of an earlier one.
pub const BRINGS_ENTRIES: u64 = 1 << 8;

/// It answers the polls of watchers. Said to native clients alone, and by one that is a watcher.
pub const WATCHING: u64 = 1 << 9;

/// It reads flat frames of gets or of their replies. Said between native clients and nodes alone.
pub const FLAT_READS: u64 = 1 << 10;

/// It knows placeholders among the voters of a slot, and votes as a successor.
pub const RESERVED_VOTES: u64 = 1 << 11;

/// It began this life in the directory of an earlier one, even if the log there was empty.
pub const KEPT_DIRECTORY: u64 = 1 << 12;

/// It answers `SHARD.KEYSPACE`, by which INFO counts the keys of the cluster.
pub const KEY_COUNTS: u64 = 1 << 13;

/// It reads the record that moves a value to another key.
pub const RENAMES: u64 = 1 << 14;

/// What this build can do.
pub const SPOKEN: u64 = DATABASES
    | SCRIPT_TEXTS
    | KEY_COUNTS
    | COLLECTIONS
    | SHORT_HEARTBEATS
    | SHORT_CURSORS
    | MAKES_ROOM
    | ROLL_CALLS
    | RENAMES
    | RESERVED_VOTES;
