//! The subcommand tables of container commands such as CLIENT and CONFIG. As in Redis 7, a
//! subcommand is named `container|subcommand`. Subcommands with keys get the lowest numbers.

use super::row::{commands, next_number_after};
use super::spec::Command;
use super::spec::Place::{Session, Slot, Texts};
use super::spec::ScriptCommand::{Exists, Flush, Kill, Load};
use super::spec::SessionCommand::{
    Client, Cluster, Command as CommandDetails, Config, Configure, Help, Latency, Slowlog,
};
use super::{object, streams};

/// CLIENT
pub(super) const CLIENT: &[Command] = commands! {
    numbers from next_number_after(OBJECT);
    "client|getname" 2 [NOSCRIPT LOADING STALE] (0 0 0) Connection "2.6.9" Session(Client),
        "Get the name of the connection";
    "client|getredir" 2 [NOSCRIPT LOADING STALE] (0 0 0) Connection "6.0.0" Session(Client),
        "Get the id of the client that receives invalidation messages";
    "client|help" 2 [LOADING STALE] (0 0 0) Connection "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "client|id" 2 [NOSCRIPT LOADING STALE] (0 0 0) Connection "5.0.0" Session(Client),
        "Return the id of the connection";
    "client|info" 2 [NOSCRIPT LOADING STALE] (0 0 0) Connection "6.2.0" Session(Client),
        "Return information about the connection";
    "client|kill" -3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "2.4.0" Session(Client),
        "Close connections to this node";
    "client|list" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "2.4.0" Session(Client),
        "List the connections of this node";
    "client|no-evict" 3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "7.0.0" Session(Client),
        "Exempt the connection from client eviction";
    "client|no-touch" 3 [NOSCRIPT LOADING STALE] (0 0 0) Connection "7.2.0" Session(Client),
        "Stop counting this connection's key accesses";
    "client|pause" -3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "3.0.0" Session(Client),
        "Suspend commands from this node's clients";
    "client|reply" 3 [NOSCRIPT LOADING STALE] (0 0 0) Connection "3.2.0" Session(Client),
        "Turn replies to commands on or off";
    "client|setinfo" 4 [NOSCRIPT LOADING STALE] (0 0 0) Connection "7.2.0" Session(Client),
        "Set the name or version of the client library";
    "client|setname" 3 [NOSCRIPT LOADING STALE] (0 0 0) Connection "2.6.9" Session(Client),
        "Name the connection";
    "client|tracking" -3 [NOSCRIPT LOADING STALE] (0 0 0) Connection "6.0.0" Session(Client),
        "Turn client-side caching on or off";
    "client|unblock" -3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "5.0.0" Session(Client),
        "Unblock a client that waits in a blocking command";
    "client|unpause" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Connection "6.2.0" Session(Client),
        "Resume clients suspended by CLIENT PAUSE";
};

/// CLUSTER
pub(super) const CLUSTER: &[Command] = commands! {
    numbers from next_number_after(CLIENT);
    "cluster|addslots" -3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|addslotsrange" -4 [ADMIN STALE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|count-failure-reports" 3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return 0: failure reports are not kept";
    "cluster|countkeysinslot" 3 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the number of keys in a slot";
    "cluster|delslots" -3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|delslotsrange" -4 [ADMIN STALE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|failover" -2 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: failover is automatic";
    "cluster|flushslots" 2 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|forget" 3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: use piccolo leave or piccolo remove";
    "cluster|getkeysinslot" 4 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return keys in a slot";
    "cluster|help" 2 [LOADING STALE] (0 0 0) Cluster "5.0.0" Session(Cluster),
        "Show helpful text about the subcommands";
    "cluster|info" 2 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return information about the cluster";
    "cluster|keyslot" 3 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the slot of a key";
    "cluster|meet" -4 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: start a node to add it";
    "cluster|myid" 2 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the id of this node";
    "cluster|myshardid" 2 [STALE] (0 0 0) Cluster "7.2.0" Session(Cluster),
        "Return the id of this node";
    "cluster|nodes" 2 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return the nodes, their state and their slots";
    "cluster|replicas" 3 [ADMIN STALE] (0 0 0) Cluster "5.0.0" Session(Cluster),
        "Return an empty list: replication is per slot, not per node";
    "cluster|replicate" 3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: replication is per slot, not per node";
    "cluster|reset" -2 [ADMIN NOSCRIPT STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|setslot" -4 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Refused: the ring assigns slots";
    "cluster|shards" 2 [STALE] (0 0 0) Cluster "7.0.0" Session(Cluster),
        "Return ranges of slots and the nodes that hold them";
    "cluster|slaves" 3 [ADMIN STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return an empty list: replication is per slot, not per node";
    "cluster|slots" 2 [STALE] (0 0 0) Cluster "3.0.0" Session(Cluster),
        "Return ranges of slots and the nodes that lead them";
};

/// COMMAND
pub(super) const COMMAND: &[Command] = commands! {
    numbers from next_number_after(CLUSTER);
    "command|count" 2 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Return the number of commands";
    "command|docs" -2 [LOADING STALE] (0 0 0) Server "7.0.0" Session(CommandDetails),
        "Return documentation of commands";
    "command|getkeys" -3 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Extract the keys from a command";
    "command|help" 2 [LOADING STALE] (0 0 0) Server "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "command|info" -2 [LOADING STALE] (0 0 0) Server "2.8.13" Session(CommandDetails),
        "Return details of commands";
    "command|list" -2 [LOADING STALE] (0 0 0) Server "7.0.0" Session(CommandDetails),
        "Return the names of commands";
};

/// CONFIG
pub(super) const CONFIG: &[Command] = commands! {
    numbers from next_number_after(COMMAND);
    "config|get" -3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.0.0" Session(Config),
        "Return settings of this node";
    "config|help" 2 [LOADING STALE] (0 0 0) Server "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "config|resetstat" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.0.0" Session(Configure),
        "Reset the statistics of INFO";
    "config|rewrite" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.0" Session(Configure),
        "Write the settings to the configuration file";
    "config|set" -4 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.0.0" Session(Configure),
        "Change settings of this node until it restarts";
};

/// LATENCY
pub(super) const LATENCY: &[Command] = commands! {
    numbers from next_number_after(CONFIG);
    "latency|doctor" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return a report about latency events";
    "latency|help" 2 [LOADING STALE] (0 0 0) Server "2.8.13" Session(Help),
        "Show helpful text about the subcommands";
    "latency|histogram" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "7.0.0" Session(Latency),
        "Return histograms of latency per command";
    "latency|history" 3 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return the samples of a latency event";
    "latency|latest" 2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Return the latest sample of each latency event";
    "latency|reset" -2 [ADMIN NOSCRIPT LOADING STALE] (0 0 0) Server "2.8.13" Session(Latency),
        "Reset the samples of latency events";
};

/// MEMORY
pub(super) const MEMORY: &[Command] = commands! {
    numbers from next_number_after(streams::XINFO);
    "memory|help" 2 [LOADING STALE] (0 0 0) Server "4.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "memory|usage" -3 [READONLY] (2 2 1) Server "4.0.0" Slot(object::memory_usage),
        "Return the memory usage of a key and its value";
};

/// OBJECT
pub(super) const OBJECT: &[Command] = commands! {
    numbers from next_number_after(MEMORY);
    "object|encoding" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::encoding),
        "Return how Redis would store the value of a key";
    "object|freq" 3 [READONLY] (2 2 1) Generic "4.0.0" Slot(object::freq),
        "Return the access frequency of a key";
    "object|help" 2 [LOADING STALE] (0 0 0) Generic "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "object|idletime" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::idletime),
        "Return the time since a key was last used";
    "object|refcount" 3 [READONLY] (2 2 1) Generic "2.2.3" Slot(object::refcount),
        "Return the number of references to the value of a key";
};

/// SLOWLOG
pub(super) const SLOWLOG: &[Command] = commands! {
    numbers from next_number_after(LATENCY);
    "slowlog|get" -2 [ADMIN LOADING STALE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Return the latest entries of this node's slow log";
    "slowlog|help" 2 [LOADING STALE] (0 0 0) Server "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "slowlog|len" 2 [ADMIN LOADING STALE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Return the number of entries in this node's slow log";
    "slowlog|reset" 2 [ADMIN LOADING STALE] (0 0 0) Server "2.2.12" Session(Slowlog),
        "Clear this node's slow log";
};

/// SCRIPT
pub(super) const SCRIPT: &[Command] = commands! {
    numbers from next_number_after(SLOWLOG);
    "script|exists" -3 [NOSCRIPT] (0 0 0) Scripting "2.6.0" Texts(Exists),
        "Determine which scripts are in the script cache";
    "script|flush" -2 [NOSCRIPT] (0 0 0) Scripting "2.6.0" Texts(Flush),
        "Clear the script cache on every node";
    "script|help" 2 [LOADING STALE] (0 0 0) Scripting "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "script|kill" 2 [NOSCRIPT] (0 0 0) Scripting "2.6.0" Texts(Kill),
        "Abort the scripts running on this node and roll back their writes";
    "script|load" 3 [NOSCRIPT STALE] (0 0 0) Scripting "2.6.0" Texts(Load),
        "Load a script into the script cache on every node";
};
