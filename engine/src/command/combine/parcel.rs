//! What a key holds, on its way from one slot to another: the number of its kind and the operations
//! that make it, as a copy gets them.

use super::refusal::Refusal;
use crate::keyspace::Keyspace;
use crate::resp::Reply;
use crate::store::collection::{Collection, Kind, OwnedCollection};

/// How much travels, or still may.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Load {
    pub(crate) elements: usize,
    pub(crate) bytes: usize,
}

impl Load {
    /// For the sources of one command, and again for its result. They are unpacked in one turn,
    /// which must stay well below a lease.
    pub(crate) const MAX: Self = Self { elements: 250_000, bytes: 16 << 20 };

    /// What is left of it without `other`, if that fits.
    pub(crate) fn less(self, other: Self) -> Option<Self> {
        let elements = self.elements.checked_sub(other.elements)?;
        Some(Self { elements, bytes: self.bytes.checked_sub(other.bytes)? })
    }

    /// The reply to a command that needs more.
    pub(crate) fn refusal() -> Vec<u8> {
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, false).error(&Refusal::TooHeavy.to_string());
        bytes
    }
}

/// Packs a collection, if there is `room` for it, which gets less by it.
pub(super) fn pack(collection: Collection<'_>, room: &mut Load) -> Result<Vec<u8>, Refusal> {
    let (elements, mut parcel) = (collection.len(), vec![collection.kind() as u8]);
    if elements <= room.elements {
        collection.write(0, room.bytes + 1, &mut parcel);
    }
    *room = room.less(Load { elements, bytes: parcel.len() }).ok_or(Refusal::TooHeavy)?;
    Ok(parcel)
}

pub(super) fn unpack(parcel: &[u8], keyspace: &Keyspace<'_>) -> Result<OwnedCollection, Refusal> {
    let (kind, operations) = parcel.split_first().ok_or(Refusal::Malformed)?;
    let kind = Kind::of_number(*kind).ok_or(Refusal::Malformed)?;
    let (collection, read) = keyspace.build(kind, |editor| editor.repeat(operations));
    read.map(|()| collection).ok_or(Refusal::Malformed)
}
