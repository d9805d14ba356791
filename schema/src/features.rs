//! Feature bits: what a node can do beyond the oldest protocol that it speaks. Every member
//! advertises them in gossip, and both ends of a link in its handshake.
//!
//! A node advertises a bit when it can read what the bit stands for. What it writes depends on the
//! bits of the readers: all live members, or the peer of one link. A bit never changes its meaning
//! and is never reused.
//!
//! There are only 64 bits, so all capabilities that a release adds share one: declare a capability
//! as a name for that bit. Only a state in which nodes of one release differ gets a bit of its own.

/// The node keeps its entries in a data directory across restarts.
pub const DATA_DIRECTORY: u64 = 1;

/// The node has multiple databases.
pub const DATABASES: u64 = 1 << 1;

/// The node accepts scripts by their source text.
pub const SCRIPT_TEXTS: u64 = 1 << 2;

/// The node has collection values: hashes, lists, sets.
pub const COLLECTIONS: u64 = 1 << 3;

/// The node reads short heartbeats.
pub const SHORT_HEARTBEATS: u64 = 1 << 4;

/// The node reads scan cursors that fit in a double-precision float.
pub const SHORT_CURSORS: u64 = 1 << 5;

/// If eviction is on, the node evicts from the slots that it leads when a follower's node is full.
pub const EVICTS_FOR_FOLLOWERS: u64 = 1 << 6;

/// The node answers recovery polls, and transfers leadership away from a node with a failing disk.
pub const RECOVERY_POLLS: u64 = 1 << 7;

/// This instance of the node started with the WAL of an earlier instance.
pub const RESTARTED_WITH_WAL: u64 = 1 << 8;

/// The node answers the polls of watchers. Advertised only to native clients, and by a client that
/// is a watcher.
pub const WATCHING: u64 = 1 << 9;

/// The sender reads flat frames of gets or of their replies. Only between native clients and nodes.
pub const FLAT_READS: u64 = 1 << 10;

/// The node knows placeholders among the voters of a slot, and votes as a successor.
pub const RESERVED_VOTES: u64 = 1 << 11;

/// This instance of the node started in the directory of an earlier one, even if the WAL was empty.
pub const KEPT_DIRECTORY: u64 = 1 << 12;

/// The node answers `SHARD.KEYSPACE`, by which INFO counts the keys of the cluster.
pub const KEY_COUNTS: u64 = 1 << 13;

/// The node reads the record that moves a value to another key.
pub const RENAMES: u64 = 1 << 14;

/// The node has blocking commands, Pub/Sub and client tracking, and answers direct requests.
pub const MESSAGING: u64 = 1 << 15;

/// The node takes part in transactions across slots.
pub const TRANSACTIONS: u64 = 1 << 16;

/// The node has ACL users, and reads the user in the hello of a native client.
pub const USERS: u64 = 1 << 17;

/// The node has a user table, so other nodes must not serve clients without it.
pub const HAS_USER_TABLE: u64 = 1 << 18;

/// The node reads encrypted gossip.
pub const ENCRYPTED_GOSSIP: u64 = 1 << 19;

/// The node accepts clear text from other machines. Only for warnings.
pub const ACCEPTS_CLEAR_TEXT: u64 = 1 << 20;

/// The node answers `SHARD.EMPTY`, by which commands on all keys skip the empty slots.
pub const EMPTY_SLOTS: u64 = 1 << 21;

/// The node reports its hot keys, hits, evictions and errors in `ACTIVITY` messages.
pub const ACTIVITY_REPORTS: u64 = 1 << 22;

/// The node has the commands on strings, sorted sets and streams that release 0.2.0 lacks, such as
/// PFADD, GEOADD, LCS and RESTORE. They need no new record.
pub const EXTENDED_COMMANDS: u64 = 1 << 23;

/// The node has hashes whose fields expire.
pub const FIELD_EXPIRY: u64 = 1 << 24;

/// The node has function libraries.
pub const FUNCTIONS: u64 = 1 << 25;

/// The node compares replicas: it receives diffs, and answers the queries of the scrub.
pub const COMPARISONS: u64 = 1 << 26;

/// The node reads packed batches on links.
pub const PACKED_BATCHES: u64 = 1 << 27;

/// The node has `PICCOLO.DUMP`.
pub const DUMP_FORMATS: u64 = 1 << 29;

/// The node takes part in the backup and the restore of a cluster.
pub const BACKUPS: u64 = 1 << 30;

/// The node [merges](crate::merge) a backup into its keys, and stores the settings of a backup.
pub const MERGES: u64 = 1 << 55;

/// The node knows durable voters: it counts durable positions toward a commit, and gives a voter's
/// place to the next instance in the same data directory.
pub const DURABLE_VOTERS: u64 = 1 << 31;

/// The node is a durable voter: its data directory stores the terms and configs of all its
/// replicas, and its next instance there inherits its directory id.
pub const STORES_VOTES: u64 = 1 << 32;

/// The node reports its clocks in replies to heartbeats, and uses the majority's time.
pub const CLUSTER_TIME: u64 = 1 << 33;

/// The node reads user tables that list their voters, and stores its promises about users.
pub const USER_VOTERS: u64 = 1 << 34;

/// The node relays links between other nodes, and reports how slow it is.
pub const PARTIAL_FAILURES: u64 = 1 << 50;

/// The node keeps the receipts of pops and returns until they are acknowledged.
pub const KEPT_RECEIPTS: u64 = 1 << 36;

/// The node reads the WAIT that holds later commands until its client is served.
pub const HELD_KEYS: u64 = 1 << 40;

/// The node runs the steps of a transaction at the time that its coordinator has chosen.
pub const TRANSACTION_TIME: u64 = 1 << 41;

/// The node runs batches of transactions: it knows `Submit`, and the conditions of `Try` and `Run`.
pub const TRANSACTION_BATCHES: u64 = 1 << 45;

/// The node can keep a transaction's locks until its messages are published.
pub const ORDERED_MESSAGES: u64 = 1 << 42;

/// The node reads `ANNOUNCE`, by which nodes agree on what they tell Sentinel clients.
pub const ANNOUNCEMENTS: u64 = 1 << 43;

/// The node lets the member that claims a hot slot in its report lead that slot.
pub const HOT_SLOT_CLAIMS: u64 = 1 << 51;

/// The node lists and closes its clients for other nodes.
pub const CLIENT_LISTS: u64 = 1 << 44;

/// The node reserves memory for a replica before it is sent, and observes the zone limit.
pub const ADMISSION: u64 = 1 << 46;

/// The node reads long lease grants, and needs no lease from a node with which it shares no slot.
pub const LONG_LEASES: u64 = 1 << 52;

/// The node adopts and stores its cluster's [locator](crate::locator). Not in [`SUPPORTED`], since
/// it needs the help of the program that drives the node.
pub const LOCATOR: u64 = 1 << 37;

/// The node replicates the cluster's stored settings, and reports its settings and its version.
/// Not in [`SUPPORTED`], for the same reason as [`LOCATOR`].
pub const STORED_SETTINGS: u64 = 1 << 48;

/// The node has the capabilities that release 0.5.0 adds.
pub const RELEASE_0_5: u64 = 1 << 56;

/// The node passes on the reports of the members that it hears.
pub const RELAYED_REPORTS: u64 = RELEASE_0_5;

/// The node's report tells whether one of its shards lags.
pub const REPORTED_LAG: u64 = RELEASE_0_5;

/// The node knows the steps of a parallel commit, and finishes a staged transaction.
pub const PARALLEL_COMMIT: u64 = RELEASE_0_5;

/// The node places replicas by worker.
pub const WORKERS: u64 = RELEASE_0_5;

/// The node sends a script's `OOM` or `MISCONF` as its own error if it has refused the script.
pub const SCRIPT_REFUSALS: u64 = RELEASE_0_5;

/// The node stores JSON documents and Bloom filters, and has their commands.
pub const MODULE_TYPES: u64 = RELEASE_0_5;

/// The node has the capabilities that release 0.6.0 adds.
pub const RELEASE_0_6: u64 = 1 << 57;

/// The node was started with `--cache`. Either all members of a cluster have this bit, or none.
pub const CACHE: u64 = 1 << 58;

/// The node has the capabilities that release 0.7.0 adds.
pub const RELEASE_0_7: u64 = 1 << 59;

/// The node has the capabilities that release 0.8.0 adds.
pub const RELEASE_0_8: u64 = 1 << 60;

/// The feature bits that every node of this build has, whatever its settings and history.
pub const SUPPORTED: u64 = DATABASES
    | SCRIPT_TEXTS
    | KEY_COUNTS
    | BACKUPS
    | CLIENT_LISTS
    | CLUSTER_TIME
    | COLLECTIONS
    | COMPARISONS
    | ACTIVITY_REPORTS
    | ADMISSION
    | ANNOUNCEMENTS
    | SHORT_HEARTBEATS
    | LONG_LEASES
    | SHORT_CURSORS
    | EVICTS_FOR_FOLLOWERS
    | RECOVERY_POLLS
    | RELEASE_0_5
    | RELEASE_0_6
    | RELEASE_0_7
    | RELEASE_0_8
    | RENAMES
    | RESERVED_VOTES
    | ENCRYPTED_GOSSIP
    | USERS
    | USER_VOTERS
    | DUMP_FORMATS
    | DURABLE_VOTERS
    | EMPTY_SLOTS
    | EXTENDED_COMMANDS
    | FIELD_EXPIRY
    | FUNCTIONS
    | KEPT_RECEIPTS
    | PARTIAL_FAILURES
    | MERGES
    | MESSAGING
    | HELD_KEYS
    | HOT_SLOT_CLAIMS
    | TRANSACTION_TIME
    | TRANSACTION_BATCHES
    | ORDERED_MESSAGES
    | PACKED_BATCHES
    | TRANSACTIONS;

/// Whether `features` includes all bits of `wanted`.
#[inline]
pub const fn has(features: u64, wanted: u64) -> bool {
    features & wanted == wanted
}
