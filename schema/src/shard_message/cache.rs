//! The messages between the nodes of a cache. `docs/internals/cache.md` explains them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use capnp::struct_list;

use super::slot_query::{read_slots, write_slots};
use crate::ids::{NodeId, Slot};
use crate::link::read::read_id;
use crate::link::write::write_id;
use crate::peer_capnp::{cache_report, id, lost_slots};

/// The nodes that may hold slots.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ActiveList {
    /// Rises with each change; zero for a node that has no list yet.
    pub number: u64,
    /// Each node, with the number of the list that has admitted it.
    pub nodes: BTreeMap<NodeId, u64>,
}

/// An attempt to choose the next list.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Ballot {
    /// Counts the attempts.
    pub round: u64,
    /// The node that makes this one.
    pub proposer: NodeId,
}

/// A node's state. It is both the request and the answer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CacheReport {
    /// The node.
    pub from: NodeId,
    /// The number of its list.
    pub number: u64,
    /// That list, if the receiver may lack it.
    pub list: Option<Arc<ActiveList>>,
    /// The highest ballot that it has seen for the next list.
    pub promised: Ballot,
    /// The last proposal that it has accepted for the next list.
    pub accepted: Option<(Ballot, Arc<ActiveList>)>,
    /// The active nodes that it does not hear.
    pub suspects: Vec<NodeId>,
    /// It does not want to be active.
    pub resigns: bool,
    /// Equal on nodes that know the same members.
    pub members_digest: u64,
    /// The rest of a lease that it shares with the receiver.
    pub shared_lease: Duration,
}

/// Slots that the sender wants to recreate. The answer has those that the receiver lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostSlots {
    /// The number of the sender's list.
    pub list_number: u64,
    /// The slots.
    pub slots: Vec<Slot>,
}

impl ActiveList {
    /// Whether `node` is active.
    pub fn contains(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Whether `node` has been active in every list from `earlier` to this one.
    pub fn has_kept(&self, node: NodeId, earlier: &Self) -> bool {
        self.nodes.get(&node).is_some_and(|admitted_in| *admitted_in <= earlier.number)
    }

    fn write(&self, mut to: cache_report::active_list::Builder<'_>) {
        to.set_number(self.number);
        let mut nodes = to.init_nodes(self.nodes.len() as u32);
        for (at, (id, admitted_in)) in (0..).zip(&self.nodes) {
            let mut node = nodes.reborrow().get(at);
            node.set_admitted_in(*admitted_in);
            write_id(node.init_id(), id.0);
        }
    }

    fn read(from: cache_report::active_list::Reader<'_>) -> Option<Arc<Self>> {
        let nodes = from.get_nodes().ok()?.iter();
        let nodes =
            nodes.map(|it| Some((NodeId(read_id(it.get_id().ok()?)), it.get_admitted_in())));
        Some(Self { number: from.get_number(), nodes: nodes.collect::<Option<_>>()? }.into())
    }
}

impl Ballot {
    fn write(self, mut to: cache_report::ballot::Builder<'_>) {
        to.set_round(self.round);
        write_id(to.init_proposer(), self.proposer.0);
    }

    fn read(from: cache_report::ballot::Reader<'_>) -> Option<Self> {
        Some(Self { round: from.get_round(), proposer: NodeId(read_id(from.get_proposer().ok()?)) })
    }
}

impl CacheReport {
    pub(super) fn write(&self, mut to: cache_report::Builder<'_>) {
        write_id(to.reborrow().init_from(), self.from.0);
        to.set_number(self.number);
        if let Some(list) = &self.list {
            list.write(to.reborrow().init_list());
        }
        self.promised.write(to.reborrow().init_promised());
        if let Some((ballot, list)) = &self.accepted {
            ballot.write(to.reborrow().init_accepted_in());
            list.write(to.reborrow().init_accepted());
        }
        to.set_resigns(self.resigns);
        to.set_members_digest(self.members_digest);
        to.set_lease_micros(self.shared_lease.as_micros() as u32);
        write_nodes(&self.suspects, to.init_suspects(self.suspects.len() as u32));
    }

    pub(super) fn read(from: cache_report::Reader<'_>) -> Option<Self> {
        let list = ActiveList::read(from.get_list().ok()?)?;
        let accepted_in = Ballot::read(from.get_accepted_in().ok()?)?;
        let accepted = ActiveList::read(from.get_accepted().ok()?)?;
        Some(Self {
            from: NodeId(read_id(from.get_from().ok()?)),
            number: from.get_number(),
            list: from.has_list().then_some(list),
            promised: Ballot::read(from.get_promised().ok()?)?,
            accepted: from.has_accepted().then_some((accepted_in, accepted)),
            suspects: read_nodes(from.get_suspects().ok()?),
            resigns: from.get_resigns(),
            members_digest: from.get_members_digest(),
            shared_lease: Duration::from_micros(from.get_lease_micros().into()),
        })
    }
}

impl LostSlots {
    pub(super) fn write(&self, mut to: lost_slots::Builder<'_>) {
        to.set_list_number(self.list_number);
        write_slots(&self.slots, to.init_slots(self.slots.len() as u32));
    }

    pub(super) fn read(from: lost_slots::Reader<'_>) -> Option<Self> {
        Some(Self {
            list_number: from.get_list_number(),
            slots: read_slots(from.get_slots().ok()?)?,
        })
    }
}

pub(super) fn write_nodes(nodes: &[NodeId], mut to: struct_list::Builder<'_, id::Owned>) {
    (0..).zip(nodes).for_each(|(at, node)| write_id(to.reborrow().get(at), node.0));
}

pub(super) fn read_nodes(from: struct_list::Reader<'_, id::Owned>) -> Vec<NodeId> {
    from.iter().map(|id| NodeId(read_id(id))).collect()
}
