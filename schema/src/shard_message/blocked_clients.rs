//! What a slot tells a batch of transactions about its blocked clients.

use crate::peer_capnp::BlockedClients as Wire;

/// The clients that are blocked on only one slot, after the uncommitted writes of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BlockedClients {
    /// The commit may end the wait of one.
    Servable,
    /// All go on waiting.
    Waiting,
    /// The slot has no such client.
    None,
}

impl BlockedClients {
    pub(super) fn to_wire(self) -> Wire {
        match self {
            Self::Servable => Wire::Servable,
            Self::Waiting => Wire::Waiting,
            Self::None => Wire::None,
        }
    }

    pub(super) fn from_wire(wire: Wire) -> Self {
        match wire {
            Wire::Servable => Self::Servable,
            Wire::Waiting => Self::Waiting,
            Wire::None => Self::None,
        }
    }
}
