//! The nodes that were refused the name of a durable voter, as both sides remember them. The
//! protocol steps are in `gossip/takeover.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::member::Member;

/// Maximum number of refusals remembered in each direction; the least recent is dropped first.
const REFUSALS_MAX: usize = 64;

/// How long a refusal counts. A refused node asks again about every second.
const REFUSAL_TTL: Duration = Duration::from_secs(5);

/// Why a node does not get the name of a durable voter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum NameFault {
    /// The name belongs to another data directory, which the cluster may still need.
    Reserved,
    /// The node's data directory is an old copy or a clone of the voter's.
    RolledBack,
}

/// A repeated refusal of a name, between this node and another.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct NameRefusal {
    /// The reason.
    pub fault: NameFault,
    /// The entry of the name's holder.
    pub holder: Member,
    /// The other node's id.
    pub id: NodeId,
    /// The other node's address.
    pub address: SocketAddr,
    /// Since when the refusal has been repeated.
    pub since: Moment,
    pub(crate) cluster: ClusterId,
    pub(crate) repeated_at: Moment,
}

/// The refusals that this node has sent and received, and the takeovers that it may grant.
#[derive(Clone, Debug, Default)]
pub(crate) struct Takeovers {
    pub(crate) sent: Refusals,
    pub(crate) received: Refusals,
    /// The holders without which every slot is served, and until when that is known.
    pub(crate) replaceable: (Vec<NodeId>, Moment),
}

/// Refusals, by the other node's id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals(BTreeMap<NodeId, NameRefusal>);

impl NameRefusal {
    pub(crate) const fn new(
        now: Moment,
        fault: NameFault,
        holder: Member,
        (address, id): (SocketAddr, NodeId),
        cluster: ClusterId,
    ) -> Self {
        Self { fault, holder, id, address, since: now, cluster, repeated_at: now }
    }

    pub(crate) fn is_recent(&self, now: Moment) -> bool {
        now.since(self.repeated_at) < REFUSAL_TTL
    }
}

impl Takeovers {
    pub(crate) fn is_replaceable(&self, now: Moment, holder: NodeId) -> bool {
        now < self.replaceable.1 && self.replaceable.0.contains(&holder)
    }

    /// Whether a member has found this node's directory rolled back, which is final.
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.received.rollbacks().next().is_some()
    }
}

impl Refusals {
    pub(crate) fn record(&mut self, mut refusal: NameRefusal) {
        if let Some(before) = self.0.remove(&refusal.id)
            && before.is_recent(refusal.repeated_at)
            && before.holder.id == refusal.holder.id
        {
            refusal.since = before.since;
        }
        if self.0.len() >= REFUSALS_MAX
            && let Some(oldest) = self.iter().min_by_key(|it| it.repeated_at).map(|it| it.id)
        {
            self.0.remove(&oldest);
        }
        self.0.insert(refusal.id, refusal);
    }

    pub(crate) fn forget_address(&mut self, address: SocketAddr) {
        self.0.retain(|_, refusal| refusal.address != address);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &NameRefusal> {
        self.0.values()
    }

    pub(crate) fn rollbacks(&self) -> impl Iterator<Item = &NameRefusal> {
        self.iter().filter(|refusal| refusal.fault == NameFault::RolledBack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::member;

    #[test]
    fn refusals_are_bounded() {
        let (mut refusals, holder) = (Refusals::default(), member("x", 1));
        for time in 0..REFUSALS_MAX as u64 + 10 {
            let (node, fault) = ((holder.peer, NodeId(time.into())), NameFault::Reserved);
            refusals.record(NameRefusal::new(
                Moment(time),
                fault,
                holder.clone(),
                node,
                ClusterId(1),
            ));
        }
        assert_eq!(refusals.iter().count(), REFUSALS_MAX);
        assert_eq!(refusals.iter().map(|refusal| refusal.since).min(), Some(Moment(10)));
    }
}
