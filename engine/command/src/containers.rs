//! The subcommand tables of container commands such as CLIENT and CONFIG. As in Redis 7, a
//! subcommand is named `container|subcommand`.

use super::executor::Executor::{Messaging, ScriptCache, ScriptShow, Server, Session, Slot};
use super::object;
use super::pubsub::MessagingCommand::{
    ClientCaching, ClientGetRedir, ClientTracking, ClientTrackingInfo, ClientUnblock,
};
use super::row::{Row, commands, tip};
use super::server::ServerCommand::{MemoryDoctor, MemoryPurge, MemoryStats};
use super::spec::ScriptCommand::{Exists, Flush, Kill, Load};
use super::spec::SessionCommand::{
    Client, Cluster, Command as CommandDetails, Config, Configure, Help, Latency, Slowlog,
};

/// The table rows of the subcommands of CLIENT.
pub(super) const CLIENT: &[Row] = commands! {
    "client|getname" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "2.6.9" Session(Client),
        "Get the name of the connection",
        allows_busy: true;
    "client|caching" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.0.0"
        Messaging(ClientCaching),
        "Choose whether the keys of the next command are tracked",
        allows_busy: true;
    "client|capa" -3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "8.0.0" Session(Client),
        "Declare the capabilities of the client",
        allows_busy: true,
        note: "A Valkey command. No node sends `-REDIRECT`.";
    "client|getredir" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.0.0"
        Messaging(ClientGetRedir),
        "Get the id of the client that receives invalidation messages",
        allows_busy: true;
    "client|help" 2 [LOADING STALE UNLISTED] (0 0 0) Connection "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "client|id" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "5.0.0" Session(Client),
        "Return the id of the connection",
        allows_busy: true;
    "client|info" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.2.0" Session(Client),
        "Return information about the connection",
        tips: &[tip::NONDETERMINISTIC];
    "client|kill" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "2.4.0"
        Session(Client),
        "Close connections of the cluster",
        note: "With all filters of Valkey 9.1.";
    "client|list" -2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "2.4.0"
        Session(Client),
        "List the connections of the cluster",
        tips: &[tip::NONDETERMINISTIC],
        note: "With all filters of Valkey 9.1. The flags are `O`, `P`, `x`, `b`, `t`, `R`, `B`, \
            `r`, `e`, `T` and `N`.";
    "client|no-evict" 3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "7.0.0"
        Session(Client),
        "Exempt the connection from client eviction",
        allows_busy: true,
        note: "Accepted and ignored.";
    "client|no-touch" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "7.2.0" Session(Client),
        "Stop counting this connection's key accesses",
        allows_busy: true,
        note: "Accepted and ignored.";
    "client|pause" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "3.0.0"
        Session(Client),
        "Suspend commands from the cluster's clients",
        note: "At most an hour. Does not pause expiry or rebalancing.";
    "client|reply" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "3.2.0" Session(Client),
        "Turn replies to commands on or off",
        allows_busy: true;
    "client|setinfo" 4 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "7.2.0" Session(Client),
        "Set the name or version of the client library",
        allows_busy: true;
    "client|setname" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "2.6.9" Session(Client),
        "Name the connection",
        allows_busy: true;
    "client|tracking" -3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.0.0"
        Messaging(ClientTracking),
        "Turn client-side caching on or off",
        note: "`REDIRECT` must name a client of the same node. See \
            [messaging](../applications/messaging.md).";
    "client|trackinginfo" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.2.0"
        Messaging(ClientTrackingInfo),
        "Return the tracking settings of the connection";
    "client|unblock" -3 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "5.0.0"
        Messaging(ClientUnblock),
        "Unblock a client that waits in a blocking command",
        note: "Finds the client on any node.";
    "client|unpause" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Connection "6.2.0"
        Session(Client),
        "Resume clients suspended by CLIENT PAUSE";
};

/// The table rows of the subcommands of CLUSTER.
pub(super) const CLUSTER: &[Row] = commands! {
    "cluster|addslots" -3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|addslotsrange" -4 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|count-failure-reports" 3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0"
        Session(Cluster),
        "Return 0: failure reports are not kept",
        tips: &[tip::NONDETERMINISTIC];
    "cluster|countkeysinslot" 3 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the number of keys in a slot";
    "cluster|delslots" -3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|delslotsrange" -4 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|failover" -2 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: failover is automatic";
    "cluster|flushslots" 2 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|forget" 3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: use piccolo leave or piccolo remove";
    "cluster|getkeysinslot" 4 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return keys in a slot",
        tips: &[tip::NONDETERMINISTIC],
        note: "Reads incrementally, and returns one reply.";
    "cluster|help" 2 [LOADING STALE UNLISTED NOQUEUE] (0 0 0) Cluster "5.0.0" Session(Cluster),
        "Show helpful text about the subcommands";
    "cluster|info" 2 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return information about the cluster",
        tips: &[tip::NONDETERMINISTIC],
        note: "The state is `fail` until any slot has a leader, then `ok`. Commands on a \
            leaderless slot wait in the node.";
    "cluster|keyslot" 3 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the slot of a key";
    "cluster|meet" -4 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: start a node to add it";
    "cluster|myid" 2 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the id of this node";
    "cluster|myshardid" 2 [STALE NOQUEUE] (0 0 0) Cluster "7.2.0" Session(Cluster),
        "Return the id of this node",
        note: "The same as `MYID`: each node appears as one Redis Cluster shard.";
    "cluster|nodes" 2 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the nodes, their state and their slots",
        tips: &[tip::NONDETERMINISTIC];
    "cluster|replicas" 3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "5.0.0" Session(Cluster),
        "Return an empty list: replication is per slot, not per node",
        tips: &[tip::NONDETERMINISTIC];
    "cluster|replicate" 3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: replication is per slot, not per node";
    "cluster|reset" -2 [ADMIN NOSCRIPT STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|setslot" -4 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: slots are assigned automatically";
    "cluster|shards" 2 [STALE NOQUEUE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Return ranges of slots and the nodes that hold them",
        tips: &[tip::NONDETERMINISTIC];
    "cluster|slaves" 3 [ADMIN STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return an empty list: replication is per slot, not per node",
        tips: &[tip::NONDETERMINISTIC];
    "cluster|slot-stats" -4 [LOADING STALE NOQUEUE] (0 0 0) Cluster "8.0.0" Session(Cluster),
        "Return statistics of the slots that this node leads",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_SHARDS],
        note: "The [metrics](../operations/monitoring.md#cluster-slot-stats) are `key-count` and \
            `accesses-per-second`.";
    "cluster|slots" 2 [STALE NOQUEUE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return ranges of slots and the nodes that lead them",
        tips: &[tip::NONDETERMINISTIC];
};

/// The table rows of the subcommands of COMMAND.
pub(super) const COMMAND: &[Row] = commands! {
    "command|count" 2 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Return the number of commands",
        categories: "@connection @slow";
    "command|docs" -2 [LOADING STALE] (0 0 0) Server "7.0.0" Session(CommandDetails),
        "Return documentation of commands",
        tips: &[tip::UNORDERED], categories: "@connection @slow",
        note: "Summary, since, group and subcommands.";
    "command|getkeys" -3 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Extract the keys from a command",
        categories: "@connection @slow";
    "command|getkeysandflags" -3 [LOADING STALE] (0 0 0) Server "7.0.0" Session(CommandDetails),
        "Extract the keys from a command, each with its flags",
        categories: "@connection @slow";
    "command|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "5.0.0" Session(Help),
        "Show helpful text about the subcommands",
        categories: "@connection @slow";
    "command|info" -2 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Return details of commands",
        tips: &[tip::UNORDERED], categories: "@connection @slow";
    "command|list" -2 [LOADING STALE] (0 0 0) Server "7.0.0" Session(CommandDetails),
        "Return the names of commands",
        tips: &[tip::UNORDERED], categories: "@connection @slow";
};

/// The table rows of the subcommands of CONFIG.
pub(super) const CONFIG: &[Row] = commands! {
    "config|get" -3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.0.0" Session(Config),
        "Return settings of this node",
        note: "Only `atomicity`, `key-groups`, `single-slot-databases` and settings that Redis \
            also has; see [configuration](configuration.md) for the others.";
    "config|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "config|resetstat" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.0.0"
        Session(Configure),
        "Reset the statistics of INFO",
        note: "Does not reset the Prometheus metrics.";
    "config|rewrite" 2 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.0"
        Session(Configure),
        "Write the settings to the configuration file",
        note: "Only for [`piccolo redis-server`](../start/redis-server.md#config).";
    "config|set" -4 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.0.0"
        Session(Configure),
        "Change settings of the cluster",
        tips: &[tip::ALL_NODES, tip::ALL_SUCCEEDED],
        secrets: crate::secrets::SETTINGS,
        note: "`atomicity`, `maxmemory`, `maxmemory-policy`, `requirepass` (not empty if other \
            machines can reach the node, unless it has `--protected-mode`), `protected-mode`, \
            `slowlog-log-slower-than` (-1 or more), \
            `slowlog-max-len` and `acllog-max-len` (up to 16384), `acl-pubsub-default`, \
            [`busy-reply-threshold`](../applications/scripts.md#long-running-scripts), \
            `pipeline-order`, `leader-placement`, `timeout`, `maxclients`, \
            `client-output-buffer-limit`, `script-memory-max`, `stream-node-max-*`, \
            `notify-keyspace-events`, `local-reads`, `bf-*`. \
            [Some uses](../operations/settings.md#config-set) change only one node. \
            `hash-max-listpack-entries` and similar settings are accepted and ignored. \
            `piccolo redis-server` accepts [more](../start/redis-server.md#config).";
};

/// The table rows of the subcommands of LATENCY.
pub(super) const LATENCY: &[Row] = commands! {
    "latency|doctor" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return a report about latency events",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_NODES, tip::SPECIAL_RESPONSE],
        note: "Reports that nothing is recorded.";
    "latency|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "2.8.13" Session(Help),
        "Show helpful text about the subcommands";
    "latency|histogram" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "7.0.0" Session(Latency),
        "Return histograms of latency per command",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_NODES, tip::SPECIAL_RESPONSE],
        note: "Empty: nothing is recorded.";
    "latency|history" 3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return the samples of a latency event",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_NODES, tip::SPECIAL_RESPONSE],
        note: "Empty: nothing is recorded.";
    "latency|latest" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return the latest sample of each latency event",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_NODES, tip::SPECIAL_RESPONSE],
        note: "Empty: nothing is recorded.";
    "latency|reset" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Reset the samples of latency events",
        tips: &[tip::ALL_NODES, tip::ALL_SUCCEEDED],
        note: "Always 0: nothing is recorded.";
};

/// The table rows of the subcommands of MEMORY.
pub(super) const MEMORY: &[Row] = commands! {
    "memory|doctor" 2 [] (0 0 0) Server "4.0.0" Server(MemoryDoctor),
        "Report memory problems of this node",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_SHARDS, tip::SPECIAL_RESPONSE];
    "memory|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "4.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "memory|purge" 2 [NOQUEUE] (0 0 0) Server "4.0.0" Server(MemoryPurge),
        "Return this node's freed memory to the kernel",
        tips: &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED];
    "memory|stats" 2 [] (0 0 0) Server "4.0.0" Server(MemoryStats),
        "Return the memory usage of this node",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_SHARDS, tip::SPECIAL_RESPONSE],
        note: "`total.allocated` is `used_memory`. `keys.*` and `dataset.*` cover the slots that \
            the node leads, and `clients.normal` the clients that use 16 KiB or more. Figures \
            that are not measured are omitted.";
    "memory|usage" -3 [READONLY] (2 2 1) Server "4.0.0" Slot(object::memory_usage),
        "Return the memory usage of a key and its value",
        key_flags: &["RO"],
        keymiss: false,
        note: "The entry's bytes, as counted in `used_memory`, without a document's index.";
};

/// The table rows of the subcommands of OBJECT.
pub(super) const OBJECT: &[Row] = commands! {
    "object|encoding" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::encoding),
        "Return how Redis would store the value of a key",
        key_flags: &["RO"], tips: &[tip::NONDETERMINISTIC],
        keymiss: false,
        note: "For a string, the encoding that `SET` would choose, even after `APPEND`. For a \
            collection, depends on whether it is \
            [small](../applications/data-types.md#differences-from-redis).";
    "object|freq" 3 [READONLY] (2 2 1) Generic "4.0.0" Slot(object::freq),
        "Return the access frequency of a key",
        key_flags: &["RO"], tips: &[tip::NONDETERMINISTIC],
        keymiss: false,
        note: "The estimated recent accesses of a \
            [hot key](../operations/monitoring.md#hot-keys), and at most 3 \
            for other keys. Needs no `lfu` policy.";
    "object|help" 2 [LOADING STALE UNLISTED] (0 0 0) Generic "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "object|idletime" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::idletime),
        "Return the time since a key was last used",
        key_flags: &["RO"], tips: &[tip::NONDETERMINISTIC],
        keymiss: false,
        note: "Refused: access times are not tracked. The error text differs from Redis.";
    "object|refcount" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::refcount),
        "Return the number of references to the value of a key",
        key_flags: &["RO"], tips: &[tip::NONDETERMINISTIC],
        keymiss: false,
        note: "Always 1; Redis shares small integers.";
};

/// The table rows of the subcommands of SLOWLOG.
pub(super) const SLOWLOG: &[Row] = commands! {
    "slowlog|get" -2 [ADMIN LOADING STALE NOQUEUE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Return the latest entries of this node's slow log",
        tips: &[tip::ALL_NODES, tip::NONDETERMINISTIC],
        note: "An entry covers one event-loop turn of a shard and shows its last command: its \
            first 8 words, cut to 128 bytes, without passwords.";
    "slowlog|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "slowlog|len" 2 [ADMIN LOADING STALE NOQUEUE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Return the number of entries in this node's slow log",
        tips: &[tip::ALL_NODES, tip::AGG_SUM, tip::NONDETERMINISTIC],
        note: "The sum over this node's shards, each of which has its own slow log.";
    "slowlog|reset" 2 [ADMIN LOADING STALE NOQUEUE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Clear this node's slow log",
        tips: &[tip::ALL_NODES, tip::ALL_SUCCEEDED];
};

/// The table rows of the subcommands of SCRIPT.
pub(super) const SCRIPT: &[Row] = commands! {
    "script|exists" -3 [NOSCRIPT] (0 0 0) Scripting "2.6.0" ScriptCache(Exists),
        "Determine which scripts are in the script cache",
        tips: &[tip::ALL_SHARDS, tip::AGG_LOGICAL_AND];
    "script|flush" -2 [NOSCRIPT NOQUEUE] (0 0 0) Scripting "2.6.0" ScriptCache(Flush),
        "Clear the script cache on every node",
        tips: &[tip::ALL_NODES, tip::ALL_SUCCEEDED];
    "script|help" 2 [LOADING STALE UNLISTED] (0 0 0) Scripting "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "script|kill" 2 [NOSCRIPT NOQUEUE] (0 0 0) Scripting "2.6.0" ScriptCache(Kill),
        "Abort and roll back the scripts on this node, and its clients' scripts across slots",
        tips: &[tip::ALL_SHARDS, tip::ONE_SUCCEEDED],
        note: "Works only if it arrives on a shard that is not running a script.";
    "script|load" 3 [NOSCRIPT STALE] (0 0 0) Scripting "2.6.0" ScriptCache(Load),
        "Load a script into the script cache on every node",
        tips: &[tip::ALL_NODES, tip::ALL_SUCCEEDED],
        note: "Inside MULTI, or if memory or disk is full, loads it only on this node.";
    "script|show" 3 [NOSCRIPT STALE] (0 0 0) Scripting "8.0.0" ScriptShow,
        "Return the source of a script in the script cache";
};
