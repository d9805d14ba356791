//! The messages with which a leader reserves memory on a node before it sends a replica there.
//! They are part of the [negotiation of a snapshot](crate::comparison).

use crate::peer_capnp::{room_answer, room_request};

/// Why a node is to get a replica. It decides how much of its memory the node may use for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Repair or rebalancing.
    Placement,
    /// The slot accepts no writes until it has a second voter.
    SecondVoter,
    /// The node held the replica until it restarted or was cut off.
    Return,
}

/// Asks a node to reserve memory for a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RoomRequest {
    /// Why the node is to get the replica.
    pub purpose: Purpose,
    /// The size of the leader's replica.
    pub bytes: u64,
    /// The part of `bytes` that the leader cannot evict.
    pub unevictable_bytes: u64,
}

/// The answer to a [`RoomRequest`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoomAnswer {
    /// The memory is reserved, and this many bytes remain for other replicas.
    Granted(u64),
    /// The replica does not fit.
    Refused,
    /// The node first receives the replicas that return to it.
    Deferred,
}

impl RoomRequest {
    pub(crate) fn read(from: room_request::Reader<'_>) -> Self {
        let purpose = match from.get_purpose() {
            Ok(room_request::Purpose::Placement) | Err(_) => Purpose::Placement,
            Ok(room_request::Purpose::SecondVoter) => Purpose::SecondVoter,
            Ok(room_request::Purpose::Return) => Purpose::Return,
        };
        // The sizes include what compression saves. Only release 0.7.0 sends this.
        let (saved_bytes, saved_unevictable_bytes) =
            (from.get_saved_bytes(), from.get_saved_unevictable_bytes());
        Self {
            purpose,
            bytes: from.get_bytes().saturating_sub(saved_bytes),
            unevictable_bytes: from.get_unevictable_bytes().saturating_sub(saved_unevictable_bytes),
        }
    }

    pub(crate) fn write(self, mut to: room_request::Builder<'_>) {
        to.set_purpose(match self.purpose {
            Purpose::Placement => room_request::Purpose::Placement,
            Purpose::SecondVoter => room_request::Purpose::SecondVoter,
            Purpose::Return => room_request::Purpose::Return,
        });
        to.set_bytes(self.bytes);
        to.set_unevictable_bytes(self.unevictable_bytes);
    }
}

impl RoomAnswer {
    pub(crate) fn read(from: room_answer::Reader<'_>) -> Option<Self> {
        Some(match from.which().ok()? {
            room_answer::Granted(free_bytes) => Self::Granted(free_bytes),
            room_answer::Refused(()) => Self::Refused,
            room_answer::Deferred(()) => Self::Deferred,
        })
    }

    pub(crate) fn write(self, mut to: room_answer::Builder<'_>) {
        match self {
            Self::Granted(free_bytes) => to.set_granted(free_bytes),
            Self::Refused => to.set_refused(()),
            Self::Deferred => to.set_deferred(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sizes_from_release_0_7_lose_what_compression_saves() {
        let mut message = capnp::message::Builder::new_default();
        let mut wire: room_request::Builder<'_> = message.init_root();
        wire.set_bytes(42);
        wire.set_unevictable_bytes(31);
        wire.set_saved_bytes(40);
        wire.set_saved_unevictable_bytes(30);
        let request = RoomRequest::read(wire.into_reader());
        assert_eq!((request.bytes, request.unevictable_bytes), (2, 1));
    }
}
