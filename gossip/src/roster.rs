//! What outlives a process of its membership.

use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

/// What a node has to keep of its cluster to [resume](crate::Gossip::resume) it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    /// Which cluster.
    pub cluster: ClusterId,
    /// All other members, by name.
    pub members: Vec<Listed>,
}

/// One member on a [`Roster`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its latest life.
    pub id: NodeId,
    /// Orders the lives of a name.
    pub generation: u64,
    /// Where it was reached.
    pub peer: SocketAddr,
    /// What it could do.
    pub features: u64,
    /// Whether it is gone, which a member with an older roster has to hear.
    pub fate: Fate,
}

/// What has become of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It runs, or may come back.
    Expected,
    /// It has left for good.
    Left,
    /// An operator has given it up.
    Removed,
}

impl Roster {
    /// The members that may come back.
    pub fn expected(&self) -> impl Iterator<Item = &Listed> {
        self.members.iter().filter(|listed| listed.fate == Fate::Expected)
    }
}

/// A node's way back.
#[derive(Clone, Debug)]
pub(crate) struct Resumption {
    pub(crate) roster: Roster,
    /// When it first asked.
    pub(crate) since: Option<Moment>,
}
