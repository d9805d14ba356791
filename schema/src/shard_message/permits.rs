//! Read permits and their leases. `docs/internals/read-permits.md` explains the protocol.

use capnp::struct_list;

use super::slot_query::{read_slots, write_slots};
use crate::ids::{Slot, Version};
use crate::peer_capnp::{permit, permit_grant, permit_request};
use crate::time::Moment;

/// Allows one follower to read a slot. A slot's later permits compare greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Permit {
    /// The slot.
    pub slot: Slot,
    /// The slot's last change, which is committed.
    pub version: Version,
    /// The issuer's count of revocations, which tells the permit from a revoked one.
    pub revocations: u32,
}

/// A message from a follower's shard to a leader's shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PermitRequest {
    /// The number of the lease. The sender has ended its earlier leases from the receiver.
    pub epoch: u64,
    /// Requests that the lease begins or is renewed, at this time of the sender.
    pub renewal: Option<Moment>,
    /// The sender has ended the lease.
    pub ends: bool,
    /// The slots in which a read found no permit.
    pub wanted: Vec<Slot>,
    /// The answers to revocations.
    pub returned: Vec<Permit>,
}

/// A message from a leader's shard to a follower's shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PermitGrant {
    /// The number of the lease.
    pub epoch: u64,
    /// Grants the request with this [`PermitRequest::renewal`].
    pub renewal: Option<Moment>,
    /// The lease will not be renewed, and the receiver should end it.
    pub ends: bool,
    /// New or repeated permits.
    pub issued: Vec<Permit>,
    /// The permits that the receiver is to return.
    pub revoked: Vec<Permit>,
}

impl Permit {
    /// A permit with these fields.
    pub fn new(slot: Slot, version: Version, revocations: u32) -> Self {
        Self { slot, version, revocations }
    }
}

impl PermitRequest {
    /// Takes the message for sending under `epoch`, unless it says nothing.
    pub fn take(&mut self, epoch: u64) -> Option<Self> {
        (*self != Self::default()).then(|| Self { epoch, ..std::mem::take(self) })
    }

    pub(super) fn write(&self, mut to: permit_request::Builder<'_>) {
        to.set_epoch(self.epoch);
        to.set_renewal(self.renewal.unwrap_or_default().0);
        to.set_ends(self.ends);
        write_slots(&self.wanted, to.reborrow().init_wanted(self.wanted.len() as u32));
        write_permits(&self.returned, to.init_returned(self.returned.len() as u32));
    }

    pub(super) fn read(from: permit_request::Reader<'_>) -> Option<Self> {
        Some(Self {
            epoch: from.get_epoch(),
            renewal: read_renewal(from.get_renewal()),
            ends: from.get_ends(),
            wanted: read_slots(from.get_wanted().ok()?)?,
            returned: read_permits(from.get_returned().ok()?)?,
        })
    }
}

impl PermitGrant {
    /// Takes the message for sending under `epoch`, unless it says nothing.
    pub fn take(&mut self, epoch: u64) -> Option<Self> {
        (*self != Self::default()).then(|| Self { epoch, ..std::mem::take(self) })
    }

    pub(super) fn write(&self, mut to: permit_grant::Builder<'_>) {
        to.set_epoch(self.epoch);
        to.set_renewal(self.renewal.unwrap_or_default().0);
        to.set_ends(self.ends);
        write_permits(&self.issued, to.reborrow().init_issued(self.issued.len() as u32));
        write_permits(&self.revoked, to.init_revoked(self.revoked.len() as u32));
    }

    pub(super) fn read(from: permit_grant::Reader<'_>) -> Option<Self> {
        Some(Self {
            epoch: from.get_epoch(),
            renewal: read_renewal(from.get_renewal()),
            ends: from.get_ends(),
            issued: read_permits(from.get_issued().ok()?)?,
            revoked: read_permits(from.get_revoked().ok()?)?,
        })
    }
}

fn read_renewal(micros: u64) -> Option<Moment> {
    (micros > 0).then_some(Moment(micros))
}

fn write_permits(permits: &[Permit], mut to: struct_list::Builder<'_, permit::Owned>) {
    for (at, permit) in (0..).zip(permits) {
        let mut to = to.reborrow().get(at);
        to.set_slot(permit.slot.number());
        to.set_version(permit.version.packed());
        to.set_revocations(permit.revocations);
    }
}

fn read_permits(from: struct_list::Reader<'_, permit::Owned>) -> Option<Vec<Permit>> {
    let read = |it: permit::Reader<'_>| {
        let version = Version::unpacked(it.get_version());
        Some(Permit::new(Slot::new(it.get_slot())?, version, it.get_revocations()))
    };
    from.iter().map(read).collect()
}
