//! Finds the masters of the source, and notices failovers and slot migrations.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history::History;
use super::link::{LinkError, Position};
use crate::deadline::{Deadline, pause};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::import::source::server::{Master, masters};
use crate::import::source::slots::Slots;
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

/// A resharding counts as finished once no slot has migrated for this long.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// A part of the source's keys, with the server that is its master now.
pub(super) struct SourceShard {
    pub(super) master: Address,
    /// The slot ranges as `CLUSTER NODES` lists them; `None` without a cluster.
    ranges: Option<String>,
    /// The other servers to ask after a failover: a cluster's masters, and this master's replicas.
    peers: Vec<Address>,
    /// The history that is followed. A promoted replica keeps it as its second replication id.
    replication_id: Option<String>,
}

impl SourceShard {
    /// All shards, each with its position in `history`. Fails unless they continue it.
    pub(super) fn discover(
        sides: &Sides,
        history: &History,
    ) -> Result<Vec<(Self, Option<Position>)>, FollowError> {
        let source = sides.open_source()?;
        if !history.is_continued_by(&source.nodes.iter().map(|(_, it)| it).collect::<Vec<_>>()) {
            return Err(FollowError::HistoryLost(sides.source.to_string()));
        }
        let shards = source.nodes.iter().enumerate().map(|(at, (connection, info))| {
            let master = connection.address.clone();
            // Before 7.0, TTLs are replicated as relative times, and scripts may be as source code.
            if info.is_piccolo() || info.major_version().is_none_or(|major| major < 7) {
                let why = "cannot be followed: that needs Valkey, or Redis 7.0 or later";
                return Err(master.unusable_error(why));
            }
            if info.is_replica() {
                return Err(master.unusable_error("is a replica, which may lag: follow its master"));
            }
            let ranges = source.masters.get(at).map(|master| master.slots.clone());
            let position = history.required_position(info);
            Ok((Self { master, ranges, peers: Vec::new(), replication_id: None }, position))
        });
        Ok(shards.collect::<Result<_, ImportError>>()?)
    }

    pub(super) fn slots(&self) -> Slots {
        Slots::parse(self.ranges.as_deref())
    }

    pub(super) fn connect(&self) -> RetryingConnection {
        connect(&self.master)
    }

    /// Returns the server's `INFO` if it still is the master of exactly this shard.
    pub(super) fn check(&mut self, server: &mut RetryingConnection) -> Result<Info, LinkError> {
        let info = Info::fetch(server)?;
        let all = if self.ranges.is_some() { masters(server)? } else { Vec::new() };
        let has_ranges = |master: &&Master| Some(&master.slots) == self.ranges.as_ref();
        let owner = all.iter().find(has_ranges).filter(|master| !master.is_migrating());
        if self.ranges.is_some() && owner.is_none() {
            return Err(LinkError::Fatal(FollowError::migration()));
        }
        if info.is_replica() || owner.is_some_and(|master| !master.is_myself) {
            self.peers.extend(info.master().map(|endpoint| self.master.at(&endpoint)));
            self.peers.dedup_by(|one, other| one.host_and_port == other.host_and_port);
            return Err(LinkError::Lost("it is no longer the master".into()));
        }
        let others = all.iter().filter(|it| !it.is_myself).map(|it| it.host_and_port.clone());
        self.peers = others.chain(info.replicas()).map(|it| self.master.at(&it)).collect();
        self.replication_id = info.replication_id().map(String::from);
        if 2 * all.iter().filter(|master| master.is_failing).count() > all.len() {
            return Err(LinkError::Lost("it is partitioned from its cluster".into()));
        }
        Ok(info)
    }

    /// Switches to the server that has taken over, if there is one.
    pub(super) fn find_master(&mut self) {
        let successor = self.peers.iter().find_map(|peer| {
            let mut connection = connect(peer);
            let Some(ranges) = &self.ranges else {
                let info = Info::fetch(&mut connection).ok()?;
                return info.was_promoted_from(self.replication_id.as_ref()?).then(|| peer.clone());
            };
            let owner =
                masters(&mut connection).ok()?.into_iter().find(|it| it.slots == *ranges)?;
            Some(peer.at(&owner.host_and_port))
        });
        if let Some(successor) = successor {
            self.master = successor;
        }
    }
}

/// Fails if one of these replicas has left the source, and is now a master too. In a failover,
/// Sentinel sends clients there some seconds before it demotes the old master.
pub(super) fn check_none_promoted(
    sides: &Sides,
    mut replicas: BTreeSet<String>,
) -> Result<(), FollowError> {
    let mut source = RetryingConnection::to_known_server(sides.source.clone(), sides.timeout);
    let master = Info::fetch(&mut source)?;
    replicas.retain(|replica| master.replicas().all(|it| it != *replica));
    let promoted = replicas.into_iter().find(|replica| {
        let info = Info::fetch(&mut connect(&sides.source.at(replica))).ok();
        info.zip(master.replication_id()).is_some_and(|(info, id)| info.was_promoted_from(id))
    });
    promoted.map_or(Ok(()), |replica| Err(FollowError::Promoted(replica)))
}

/// Waits for the end of a resharding, as long as that makes progress.
pub(super) fn await_stable_slots(
    sides: &Sides,
    is_stopped: impl Fn() -> bool,
) -> Result<(), FollowError> {
    let (mut before, mut deadline) = (Vec::new(), Deadline::after(sides.timeout));
    while !is_stopped() {
        let (mut source, mut views) = (sides.open_source()?, Vec::new());
        for (connection, _) in source.nodes.iter_mut().filter(|(_, info)| info.is_cluster()) {
            views.extend(masters(connection)?);
        }
        if views != before {
            (before, deadline) = (views, Deadline::after(sides.timeout));
        } else if !views.iter().any(Master::is_migrating) {
            return Ok(());
        } else if deadline.remaining().is_none() {
            let (source, why) = (sides.source.to_string(), "a slot migration does not end".into());
            return Err(ImportError::GaveUp(source, why, sides.timeout.as_secs()).into());
        }
        pause(SETTLE_TIME);
    }
    Err(FollowError::Interrupted)
}

fn connect(address: &Address) -> RetryingConnection {
    RetryingConnection::to_known_server(address.clone(), Duration::ZERO)
}
