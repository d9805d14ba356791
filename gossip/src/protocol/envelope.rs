//! The envelope: an encrypted datagram inside a signed ping. Only release 0.7.0 sends this, at each
//! first contact.

use piccolo_schema::gossip_capnp::envelope;

use super::wire::{read_id, unpack};

/// The upper half of the sender id of every envelope.
const ID_PREFIX: u64 = u64::from_be_bytes(*b"envelope");

/// The encrypted datagram, if `payload` is an envelope.
pub(crate) fn content(payload: &[u8]) -> Option<Vec<u8>> {
    let reader = unpack(payload).ok()?;
    let envelope = reader.get_root::<envelope::Reader<'_>>().ok()?;
    if read_id(envelope.get_from().ok()?) >> 64 != u128::from(ID_PREFIX) {
        return None;
    }
    envelope.get_encrypted().ok().map(<[u8]>::to_vec)
}

/// An envelope as release 0.7.0 writes it.
#[cfg(test)]
pub(crate) fn wrap(encrypted: &[u8]) -> Vec<u8> {
    let mut builder = capnp::message::Builder::new_default();
    let mut envelope = builder.init_root::<envelope::Builder<'_>>();
    super::wire::write_id(envelope.reborrow().init_from(), u128::from(ID_PREFIX) << 64 | 7);
    envelope.set_from_name("envelope");
    envelope.set_encrypted(encrypted);
    super::wire::pack(&builder)
}
