//! The roster: the part of the membership that is persisted across restarts.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::release::Release;

use crate::protocol::keyring::Secret;

/// What a node has to persist to [resume](crate::Gossip::resume) its cluster after a restart.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// All other members, by name.
    pub members: Vec<RosterEntry>,
    /// What the members demand of each other; `None` if that is not stored.
    pub secret: Option<Secret>,
}

/// One member on a [`Roster`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RosterEntry {
    /// Its name.
    pub name: String,
    /// The id of its latest instance.
    pub id: NodeId,
    /// Orders the instances of a name.
    pub generation: u64,
    /// Its last known peer address.
    pub peer: SocketAddr,
    /// Its feature bits.
    pub features: u64,
    /// Whether it is gone. Persisted so that members with an older roster can learn of it.
    pub fate: RosterStatus,
}

/// Whether a member on the roster is still part of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RosterStatus {
    /// It is running, or may come back.
    Expected,
    /// It left permanently.
    Left,
    /// An operator removed it.
    Removed,
}

impl Roster {
    /// The members that may come back.
    pub fn expected(&self) -> impl Iterator<Item = &RosterEntry> {
        self.members.iter().filter(|listed| listed.fate == RosterStatus::Expected)
    }

    /// Those of [`Self::expected`] that last ran a release before 0.7.0.
    pub fn old_members(&self) -> impl Iterator<Item = &RosterEntry> {
        self.expected().filter(|listed| Release::is_too_old(listed.features))
    }
}
