//! The rows of SENTINEL and ROLE, by which clients find a live node. The client's shard answers
//! them from its view of the members.

use crate::help;
use crate::pubsub::CLIENT_SHARD;
use crate::row::{CONTAINER, Row, commands};
use crate::spec::{Place, SessionCommand};
use SentinelCommand::{
    CheckQuorum, Master, MasterAddress, Masters, MyId, Replicas, Role, Sentinels,
};

pub(crate) const ROWS: &[Row] = commands! {
    "role" 1 [NOSCRIPT LOADING STALE FAST NOQUEUE] (0 0 0) Server "2.8.12" CLIENT_SHARD,
        "Return the replication role",
        sentinel: Some(Role), categories: "@admin @fast @dangerous",
        note: "Always `master`, without replicas: every node accepts writes.";
    "sentinel" -2 [] (0 0 0) Server "2.8.4" CONTAINER,
        "A container for Sentinel commands",
        subcommands: SENTINEL, help: help::SENTINEL;
};

const SENTINEL: &[Row] = commands! {
    "sentinel|ckquorum" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" CLIENT_SHARD,
        "Check whether this node reaches a quorum of the members",
        sentinel: Some(CheckQuorum);
    "sentinel|get-master-addr-by-name" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4"
        CLIENT_SHARD,
        "Return the address of a live node",
        sentinel: Some(MasterAddress),
        note: "Every node acts as a Sentinel at its client port. See [failover](failover.md).";
    "sentinel|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.2.0"
        Place::Session(SessionCommand::Help),
        "Show helpful text about the subcommands";
    "sentinel|master" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" CLIENT_SHARD,
        "Describe a live node as the master",
        sentinel: Some(Master);
    "sentinel|masters" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" CLIENT_SHARD,
        "Describe a live node as the master of each name",
        sentinel: Some(Masters);
    "sentinel|myid" 2 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "6.2.0" CLIENT_SHARD,
        "Return the id of this node",
        sentinel: Some(MyId);
    "sentinel|replicas" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "5.0.0" CLIENT_SHARD,
        "List the replicas of the master",
        sentinel: Some(Replicas), note: "Always empty.";
    "sentinel|sentinels" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.4" CLIENT_SHARD,
        "List the other live nodes",
        sentinel: Some(Sentinels);
    "sentinel|slaves" 3 [NOSCRIPT LOADING STALE NOQUEUE] (0 0 0) Server "2.8.0" CLIENT_SHARD,
        "List the replicas of the master",
        sentinel: Some(Replicas), note: "Always empty.";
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
