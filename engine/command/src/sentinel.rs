//! The rows of SENTINEL and ROLE, by which clients find a live node. The client's shard answers
//! them from its view of the members.

use crate::executor::Executor::{Container, Sentinel, Session};
use crate::help;
use crate::row::{Row, commands};
use crate::spec::SessionCommand::Help;
use SentinelCommand::{
    CheckQuorum, Master, MasterAddress, Masters, MyId, Replicas, Role, Sentinels,
};

pub(crate) const ROWS: &[Row] = commands! {
    "role" 1 [NOSCRIPT LOADING STALE FAST NOQUEUE] (0 0 0) Server "2.8.12" Sentinel(Role),
        "Return the replication role",
        categories: "@admin @fast @dangerous",
        note: "`master` without replicas, unless the node has lost its quorum.";
    "sentinel" -2 [] (0 0 0) Server "2.8.4" Container(&[]),
        "A container for Sentinel commands",
        subcommands: SENTINEL, help: help::SENTINEL;
};

const SENTINEL: &[Row] = commands! {
    "sentinel|ckquorum" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4"
        Sentinel(CheckQuorum),
        "Check whether this node reaches a quorum of the members";
    "sentinel|get-master-addr-by-name" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4"
        Sentinel(MasterAddress),
        "Return the address of a live node",
        note: "Every node acts as a Sentinel at its client port. See \
            [failover](../applications/failover.md).";
    "sentinel|get-primary-addr-by-name" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "8.0.0"
        Sentinel(MasterAddress),
        "Valkey's name for SENTINEL GET-MASTER-ADDR-BY-NAME";
    "sentinel|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "sentinel|master" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" Sentinel(Master),
        "Describe a live node as the master";
    "sentinel|masters" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" Sentinel(Masters),
        "Describe a live node as the master of each name";
    "sentinel|myid" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.2.0" Sentinel(MyId),
        "Return the id of this node";
    "sentinel|primaries" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "8.0.0"
        Sentinel(Masters),
        "Valkey's name for SENTINEL MASTERS";
    "sentinel|primary" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "8.0.0" Sentinel(Master),
        "Valkey's name for SENTINEL MASTER";
    "sentinel|replicas" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "5.0.0"
        Sentinel(Replicas),
        "List the replicas of the master",
        note: "Always empty.";
    "sentinel|sentinels" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4"
        Sentinel(Sentinels),
        "List the other live nodes";
    "sentinel|slaves" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.0" Sentinel(Replicas),
        "List the replicas of the master",
        note: "Always empty.";
};

/// ROLE, or a subcommand of SENTINEL.
#[expect(missing_docs, reason = "each is the command of a similar name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SentinelCommand {
    Role,
    MasterAddress,
    Master,
    Masters,
    Replicas,
    Sentinels,
    CheckQuorum,
    MyId,
}
