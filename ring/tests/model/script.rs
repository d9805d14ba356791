//! Drives the first slot of a model through a fixed order of events. Every lease grant that is
//! checked has expired, and an event that is not possible is skipped.

use piccolo_schema::ids::NodeId;

use crate::disk::{Disk, Stop};
use crate::replica::{Event, Interner};
use crate::world::{Action, InFlight, World};
use crate::{IDS, id, node_of};

pub(crate) const A: NodeId = IDS[0];
pub(crate) const B: NodeId = IDS[1];
pub(crate) const C: NodeId = IDS[2];
pub(crate) const D: NodeId = IDS[3];
pub(crate) const E: NodeId = IDS[4];

/// A restart that loses all that is not durable.
pub(crate) const POWER_CUT: Event = Event::Restart(Stop::Crash { kept: 0 });
pub(crate) const CLEAN_RESTART: Event = Event::Restart(Stop::Clean);

/// A state, and the steps that change it. Nodes are named by their first instance.
pub(crate) struct Script<'a> {
    pub(crate) world: World,
    pub(crate) interner: &'a Interner,
}

impl Script<'_> {
    /// Returns whether the action has changed anything.
    pub(crate) fn try_action(&mut self, action: Action) -> bool {
        self.world.after(self.interner, action).map(|next| self.world = next).is_some()
    }

    fn try_event(&mut self, node: NodeId, event: Event) -> bool {
        let action = |expired| Action::Event { slot: 0, node: node_of(node), event, expired };
        self.try_action(action(true)) || self.try_action(action(false))
    }

    pub(crate) fn at(&mut self, node: NodeId, event: Event) -> &mut Self {
        self.try_event(node, event);
        self
    }

    pub(crate) fn write(&mut self, leader: NodeId) -> &mut Self {
        self.at(leader, Event::Write(self.world.written))
    }

    /// The nodes learn each other's current instances.
    pub(crate) fn rebind(&mut self, nodes: &[NodeId]) -> &mut Self {
        for node in nodes {
            for of in nodes.iter().filter(|of| *of != node) {
                self.at(*node, self.world.rebind_event(node_of(*of)));
            }
        }
        self
    }

    pub(crate) fn lose_messages(&mut self) -> &mut Self {
        self.world.net.clear();
        self
    }

    /// Delivers the messages in one direction.
    pub(crate) fn deliver_from(&mut self, from: NodeId, to: NodeId) -> &mut Self {
        self.deliver_matching(|it| (id(it.from), id(it.sent.to)) == (from, to))
    }

    /// Delivers the messages among `nodes`, and their replies.
    pub(crate) fn deliver(&mut self, nodes: &[NodeId]) -> &mut Self {
        self.deliver_matching(|it| nodes.contains(&id(it.from)) && nodes.contains(&id(it.sent.to)))
    }

    fn deliver_matching(&mut self, matches: impl Fn(&InFlight) -> bool) -> &mut Self {
        while let Some(at) = self.world.net.iter().position(&matches) {
            let action = |expired| Action::Deliver { at: at as u8, expired };
            assert!(self.try_action(action(true)) || self.try_action(action(false)));
        }
        self
    }

    /// As [`Self::deliver`], and also ends the fsyncs of `nodes`.
    pub(crate) fn deliver_and_fsync(&mut self, nodes: &[NodeId]) -> &mut Self {
        loop {
            self.deliver(nodes);
            let disk = |node| self.world.replica(node_of(node)).disk.as_ref();
            match nodes.iter().find(|node| disk(**node).is_some_and(Disk::can_finish_fsync)) {
                Some(node) => self.at(*node, Event::Fsync),
                None => return self,
            };
        }
    }

    /// Sends the snapshots that the leader's followers need. They arrive only at `nodes`.
    pub(crate) fn send_snapshots(&mut self, leader: NodeId, nodes: &[NodeId]) -> &mut Self {
        while self.try_event(leader, Event::OpenSnapshot(self.world.budget.snapshots)) {
            while self.deliver(nodes).try_event(leader, Event::SendChunk) {}
        }
        self
    }

    /// Completes all that `nodes` can do without a timer, and loses the other messages.
    pub(crate) fn settle(&mut self, nodes: &[NodeId]) -> &mut Self {
        self.deliver_and_fsync(nodes);
        for node in nodes {
            self.send_snapshots(*node, nodes);
        }
        self.deliver_and_fsync(nodes).lose_messages()
    }

    /// The first of `nodes` campaigns among them.
    pub(crate) fn elect(&mut self, nodes: &[NodeId]) -> &mut Self {
        self.rebind(nodes).at(nodes[0], Event::Campaign).settle(nodes)
    }
}
