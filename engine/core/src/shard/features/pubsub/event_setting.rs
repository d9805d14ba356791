//! Decides a shard's `notify-keyspace-events`. All nodes need the same value: the leader of a key
//! publishes its events, wherever the subscriber is.
//!
//! The stored value overrides the flags, of which the latest wins. In a node without stored
//! settings, CONFIG SET sends its value to every reachable shard with a timestamp. The first shard
//! of each node also sends the value to every peer that cannot get it from the settings table.

use std::collections::BTreeSet;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::UnixMillis;
use piccolo_store::keyspace::EventClasses;

use crate::shard::context::settings::storable::EVENTS;
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::direct::Direct;
use crate::shard::protocol::failure::{Cause, cause_of};
use crate::shard::runtime::call;
use crate::shard::runtime::io::ShardIo;
use crate::users::{Assignment, SettingsChange, StoredSettings};

/// The sources of this shard's `notify-keyspace-events`, and the nodes that it was sent to.
#[derive(Debug, Default)]
pub(crate) struct EventSetting {
    flag: Versioned,
    /// A CONFIG SET that is later than the stored value.
    unstored: Option<Versioned>,
    stored: Option<Versioned>,
    /// When the setting was last stored or unset.
    stored_at_millis: u64,
    /// The nodes to which the current value was sent.
    notified_nodes: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Versioned {
    /// The wall time of the CONFIG SET, and a number from its node's id. Zero if it was never set.
    /// A value from a flag has the time zero.
    version: (u64, u64),
    classes: EventClasses,
}

impl EventSetting {
    /// The request that sets `notify-keyspace-events` on another shard.
    pub(crate) fn request_for(&self, io: &ShardIo<'_>, classes: EventClasses) -> Direct<'static> {
        let context = &io.env.context;
        let latest = self.current().version.0.max(self.stored_at_millis);
        let version = (context.now.wall.0.max(latest + 1), context.me.0 as u64);
        Direct::SetEvents { version, classes }
    }

    /// Adopts another shard's value, if its version is newer.
    pub(crate) fn receive(
        &mut self,
        io: &mut ShardIo<'_>,
        version: (u64, u64),
        classes: EventClasses,
    ) {
        if version.0 == 0 && version > self.flag.version {
            self.flag = Versioned { version, classes };
        } else if version.0 > self.stored_at_millis && version > self.current().version {
            self.unstored = Some(Versioned { version, classes });
        } else {
            return;
        }
        self.apply(io);
    }

    /// Sets the value of `--notify-keyspace-events`. Any CONFIG SET wins over it, and so does the
    /// flag of a node that starts later: a rolling restart can change the value.
    pub(crate) fn set_initial(
        &mut self,
        io: &mut ShardIo<'_>,
        classes: EventClasses,
        started_at: UnixMillis,
    ) {
        let tie_breaker = u64::from(io.env.context.me.0 as u16 | 1);
        self.receive(io, (0, started_at.0 << 16 | tie_breaker), classes);
    }

    /// Takes the value from a new settings table.
    pub(crate) fn set_stored(&mut self, io: &mut ShardIo<'_>, settings: &StoredSettings) {
        let at = settings.changed_at_millis(EVENTS);
        if at == 0 && self.stored_at_millis == 0 {
            return;
        }
        let classes = settings.value(EVENTS).and_then(|it| EventClasses::parse(it.as_bytes()));
        // It wins over another CONFIG SET of the same millisecond.
        self.stored = classes.map(|classes| Versioned { version: (at, u64::MAX), classes });
        self.stored_at_millis = at;
        self.unstored.take_if(|it| it.version.0 <= at);
        self.apply(io);
    }

    fn current(&self) -> Versioned {
        self.unstored.or(self.stored).unwrap_or(self.flag)
    }

    /// Applies the current value on this shard, and marks all peers as not told yet.
    fn apply(&mut self, io: &mut ShardIo<'_>) {
        let classes = self.current().classes;
        self.notified_nodes.clear();
        io.env.context.uses_messaging = true;
        io.env.context.settings.event_classes = classes;
        io.slots.set_event_classes(classes);
    }

    /// In the node's first shard: stores the value, and sends it to the nodes that lack it.
    pub(crate) fn tick(&mut self, io: &mut ShardIo<'_>) {
        let Versioned { version, classes } = self.current();
        if version == (0, 0) || io.env.context.index > 0 {
            return;
        }
        let settings = &io.env.context.users.shared.settings;
        if self.unstored.is_some() && settings.is_connected() {
            let (value, made_at_millis) = (Some(classes.to_string()), Some(version.0));
            let change =
                SettingsChange::Assign(vec![Assignment { name: EVENTS, value, made_at_millis }]);
            settings.with_replica(|replica| replica.propose_unless(change, |_| true));
        } else if self.stored.is_some() && settings.is_connected() {
            return;
        }
        self.notified_nodes.retain(|node| io.env.peers.contains(*node));
        for shard in
            io.peer_shards(|node| !self.notified_nodes.contains(&node) && io.can_reach(node))
        {
            let body = Direct::SetEvents { version, classes }.encode();
            self.notified_nodes.insert(shard.node);
            io.tasks().spawn(move || async move {
                if cause_of(&call::shard(shard, &body).await) == Some(Cause::Unknown) {
                    with_messaging(|it, _| it.event_setting.notified_nodes.remove(&shard.node));
                }
            });
        }
    }
}
