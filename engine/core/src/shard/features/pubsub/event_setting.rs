//! Spreads `notify-keyspace-events` to all nodes: the leader of a key publishes its events,
//! wherever the subscriber is.
//!
//! CONFIG SET sends the value to every reachable shard, with a version. The first shard of each
//! node also sends it to every peer that it has not told yet, so a node that joins or returns gets
//! it too. The latest version wins.

use std::collections::BTreeSet;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::EventClasses;

use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_messaging;
use crate::shard::runtime::wait::call_shard;

/// The version of this shard's `notify-keyspace-events`, and the nodes that it was sent to.
#[derive(Debug, Default)]
pub(crate) struct EventSetting {
    /// Orders the values of the setting. The wall time of the CONFIG SET, and a number from its
    /// node's id. Zero if it was never set. A value from a flag has the time zero.
    version: (u64, u64),
    /// The nodes to which the current value was sent.
    notified_nodes: BTreeSet<NodeId>,
}

impl EventSetting {
    /// The request that sets `notify-keyspace-events` on another shard.
    pub(crate) fn request_for(&self, io: &ShardIo<'_>, classes: EventClasses) -> Direct<'static> {
        let context = &io.env.context;
        let version = (context.now.wall.0.max(self.version.0 + 1), context.me.0 as u64);
        Direct::SetEvents { version, classes }
    }

    /// Adopts another shard's value, if its version is newer.
    pub(crate) fn receive(
        &mut self,
        io: &mut ShardIo<'_>,
        version: (u64, u64),
        classes: EventClasses,
    ) {
        if version > self.version {
            self.set(io, version, classes);
        }
    }

    /// Sets the value of `--notify-keyspace-events`. Any CONFIG SET wins over it, and so does the
    /// flag of a node that starts later: a rolling restart can change the value.
    pub(crate) fn set_initial(
        &mut self,
        io: &mut ShardIo<'_>,
        classes: EventClasses,
        started_at: UnixMillis,
    ) {
        io.env.context.uses_messaging = true;
        let tie_breaker = u64::from(io.env.context.me.0 as u16 | 1);
        self.set(io, (0, started_at.0 << 16 | tie_breaker), classes);
    }

    /// Applies `classes` on this shard under `version`, and marks all peers as not told yet.
    fn set(&mut self, io: &mut ShardIo<'_>, version: (u64, u64), classes: EventClasses) {
        (self.version, self.notified_nodes) = (version, BTreeSet::new());
        io.env.context.settings.event_classes = classes;
        io.slots.set_event_classes(classes);
    }

    /// In the node's first shard: sends the value to the reachable nodes that lack it.
    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        if self.version == (0, 0) || io.env.context.index > 0 {
            return;
        }
        self.notified_nodes.retain(|node| io.env.peers.contains(*node));
        for shard in
            io.peer_shards(|node| !self.notified_nodes.contains(&node) && io.can_reach(node))
        {
            let (version, classes) = (self.version, io.env.context.settings.event_classes);
            let body = Direct::SetEvents { version, classes }.encode();
            self.notified_nodes.insert(shard.node);
            io.tasks().spawn(move |_| async move {
                if call_shard(shard, &body).await.is_none() {
                    with_messaging(|it, _| it.event_setting.notified_nodes.remove(&shard.node));
                }
            });
        }
    }
}
