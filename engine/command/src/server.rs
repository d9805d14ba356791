//! The rows of MONITOR, MODULE, CLUSTERSCAN and the commands that save. The client's shard executes
//! them.

use crate::executor::Executor::{Container, Server, Session};
use crate::help;
use crate::row::{Row, commands, tip};
use crate::spec::SessionCommand::Help;
use ServerCommand::{
    BgRewriteAof, BgSave, ClusterScan, ModuleList, Monitor, PiccoloBackup, PiccoloRestore, Save,
};

pub(crate) const ROWS: &[Row] = commands! {
    "monitor" 1 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "1.0.0" Server(Monitor),
        "Stream the commands of this node's clients",
        note: "See [monitoring](../operations/monitoring.md#monitor).";
    "save" 1 [ADMIN NOSCRIPT NO_MULTI] (0 0 0) Server "1.0.0" Server(Save),
        "Fsync the write-ahead log of every live node",
        note: "Only `piccolo redis-server` also writes an RDB file. See \
            [persistence](../operations/persistence.md#save-and-bgsave).";
    "bgsave" -1 [ADMIN NOSCRIPT NOQUEUE] (0 0 0) Server "1.0.0" Server(BgSave),
        "Fsync the write-ahead log of every live node",
        note: "Like `SAVE`, it replies after the fsync.";
    "sync" 1 [ADMIN NOSCRIPT NO_MULTI] (0 0 0) Server "1.0.0" Server(ServerCommand::Sync),
        "Send an RDB file of the whole cluster",
        note: "Only for [`redis-cli --rdb`](../operations/moving-out.md#fetching-an-rdb-file), \
            not for replicas. Needs read access to all keys.";
    "replconf" -1 [ADMIN NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "3.0.0"
        Server(ServerCommand::ReplConf),
        "Choose what SYNC sends",
        allows_busy: true,
        note: "Only the options that `redis-cli --rdb` and `--functions-rdb` send.";
    "bgrewriteaof" 1 [ADMIN NOSCRIPT] (0 0 0) Server "1.0.0" Server(BgRewriteAof),
        "Start a rewrite of this node's write-ahead log",
        note: "Refused if the node keeps no keys on disk.";
    "piccolo.backup" 3 [ADMIN NOSCRIPT NO_MULTI] (0 0 0) Server "0.3.0" Server(PiccoloBackup),
        "Read a part of a backup of the cluster",
        note: "Not in Redis: for \
            [`piccolo backup`](../operations/backups.md). Needs read access to all keys.";
    "piccolo.restore" 3 [WRITE ADMIN NOSCRIPT NO_MULTI] (0 0 0) Server "0.3.0"
        Server(PiccoloRestore),
        "Write a part of a backup into the cluster",
        categories: "@admin @slow @dangerous",
        note: "Not in Redis: for \
            [`piccolo restore`](../operations/backups.md). Needs write access to all keys.";
    "replicaof" 3 [ADMIN NOSCRIPT STALE] (0 0 0) Server "5.0.0" Server(ServerCommand::ReplicaOf),
        "Confirm with NO ONE that this node replicates no other server",
        note: REPLICAOF_NOTE;
    "slaveof" 3 [ADMIN NOSCRIPT STALE] (0 0 0) Server "1.0.0" Server(ServerCommand::ReplicaOf),
        "Confirm with NO ONE that this node replicates no other server",
        note: REPLICAOF_NOTE;
    "module" -2 [] (0 0 0) Server "4.0.0" Container(&[]),
        "A container for module commands",
        subcommands: MODULE, help: help::MODULE;
    "clusterscan" -2 [READONLY NOQUEUE] (1 1 1) Cluster "9.1.0" Server(ClusterScan),
        "Incrementally iterate the keys of the cluster or of one slot",
        key_flags: &["not_key"], categories: "@keyspace @read @slow",
        tips: &[tip::NONDETERMINISTIC, tip::SPECIAL_REQUEST, tip::SPECIAL_RESPONSE],
        note: "Cluster port. A Valkey command. Every node accepts every cursor. Not in scripts.";
};

const REPLICAOF_NOTE: &str = "Only `NO ONE`, which changes nothing. Add a node with `--join`, or \
    copy from Redis with `piccolo import`.";

const MODULE: &[Row] = commands! {
    "module|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "5.0.0" Session(Help),
        "Show helpful text about the subcommands";
    "module|list" 2 [ADMIN NOSCRIPT] (0 0 0) Server "4.0.0" Server(ModuleList),
        "List the loaded modules",
        tips: &[tip::UNORDERED], note: "Names `ReJSON` and `bf`, whose commands are built in.";
};

/// A command of this module, MIGRATE, or a subcommand of MEMORY that has no key.
#[expect(missing_docs, reason = "each is the command of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerCommand {
    Monitor,
    Save,
    BgSave,
    BgRewriteAof,
    ModuleList,
    MemoryStats,
    MemoryDoctor,
    MemoryPurge,
    ClusterScan,
    Migrate,
    PiccoloBackup,
    PiccoloRestore,
    ReplicaOf,
    Sync,
    ReplConf,
}
