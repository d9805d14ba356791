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
    /// What a node of 0.4.0 needs on top of `bytes`.
    pub saved_bytes: u64,
    /// The same for `unevictable_bytes`.
    pub saved_unevictable_bytes: u64,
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
    /// A request with these fields.
    pub const fn new(purpose: Purpose, bytes: u64, unevictable_bytes: u64) -> Self {
        Self { purpose, bytes, unevictable_bytes, saved_bytes: 0, saved_unevictable_bytes: 0 }
    }

    pub(crate) fn read(from: room_request::Reader<'_>) -> Self {
        let purpose = match from.get_purpose() {
            Ok(room_request::Purpose::Placement) | Err(_) => Purpose::Placement,
            Ok(room_request::Purpose::SecondVoter) => Purpose::SecondVoter,
            Ok(room_request::Purpose::Return) => Purpose::Return,
        };
        let (saved_bytes, saved_unevictable_bytes) =
            (from.get_saved_bytes(), from.get_saved_unevictable_bytes());
        Self {
            purpose,
            bytes: from.get_bytes().saturating_sub(saved_bytes),
            unevictable_bytes: from.get_unevictable_bytes().saturating_sub(saved_unevictable_bytes),
            saved_bytes,
            saved_unevictable_bytes,
        }
    }

    pub(crate) fn write(self, mut to: room_request::Builder<'_>) {
        to.set_purpose(match self.purpose {
            Purpose::Placement => room_request::Purpose::Placement,
            Purpose::SecondVoter => room_request::Purpose::SecondVoter,
            Purpose::Return => room_request::Purpose::Return,
        });
        to.set_bytes(self.bytes.saturating_add(self.saved_bytes));
        to.set_unevictable_bytes(
            self.unevictable_bytes.saturating_add(self.saved_unevictable_bytes),
        );
        to.set_saved_bytes(self.saved_bytes);
        to.set_saved_unevictable_bytes(self.saved_unevictable_bytes);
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
    fn only_a_receiver_of_an_older_release_reads_the_uncompressed_sizes() {
        let mut request = RoomRequest::new(Purpose::Placement, 2, 1);
        (request.saved_bytes, request.saved_unevictable_bytes) = (40, 30);
        let mut message = capnp::message::Builder::new_default();
        request.write(message.init_root());
        let wire: room_request::Reader<'_> = message.get_root_as_reader().unwrap();
        assert_eq!((wire.get_bytes(), wire.get_unevictable_bytes()), (42, 31));
        assert_eq!(RoomRequest::read(wire), request);
    }
}
