//! The envelope: an encrypted datagram inside a signed ping, for a receiver of unknown version.
//!
//! A current node decrypts the content. An older node sees a ping from an unknown sender, and its
//! challenge reveals that it needs clear text. The ping itself says nothing about its sender.

use capnp::message::Builder;
use piccolo_schema::gossip_capnp::envelope;
use piccolo_schema::ids::NodeId;

use super::wire::{pack, read_id, unpack, write_id};

/// Most bytes that an envelope adds: its fields, and packing, which adds up to 1 byte in 16.
pub(crate) const ENVELOPE_BYTES_MAX: usize = 144;

/// The upper half of the sender id of every envelope.
const ID_PREFIX: u64 = u64::from_be_bytes(*b"envelope");

/// Wraps an encrypted datagram. An older node's challenge echoes `tag`.
pub(crate) fn wrap(tag: u64, encrypted: &[u8]) -> Vec<u8> {
    let mut builder = Builder::new_default();
    let mut envelope = builder.init_root::<envelope::Builder<'_>>();
    write_id(envelope.reborrow().init_from(), u128::from(ID_PREFIX) << 64 | u128::from(tag));
    envelope.set_from_name("envelope");
    envelope.set_encrypted(encrypted);
    pack(&builder)
}

/// The encrypted datagram, if `payload` is an envelope.
pub(crate) fn content(payload: &[u8]) -> Option<Vec<u8>> {
    let reader = unpack(payload).ok()?;
    let envelope = reader.get_root::<envelope::Reader<'_>>().ok()?;
    tag_of(NodeId(read_id(envelope.get_from().ok()?)))?;
    envelope.get_encrypted().ok().map(<[u8]>::to_vec)
}

/// The tag, if `id` is the sender id of an envelope.
pub(crate) fn tag_of(id: NodeId) -> Option<u64> {
    (id.0 >> 64 == u128::from(ID_PREFIX)).then_some(id.0 as u64)
}

#[cfg(test)]
mod tests {
    use piccolo_schema::limits::DATAGRAM_BYTES_MAX;

    use super::*;
    use crate::protocol::message::Body;
    use crate::protocol::wire::decode;

    #[test]
    fn an_older_node_reads_a_ping_without_cluster_or_receiver() {
        let ping = decode(&wrap(7, b"content")).unwrap();
        assert_eq!((tag_of(ping.from), ping.body), (Some(7), Body::Ping(0)));
        assert!(!ping.cluster.is_some() && !ping.to.is_some());
    }

    #[test]
    fn content_that_packs_worst_is_within_the_bound() {
        let worst: Vec<u8> = (0..DATAGRAM_BYTES_MAX).map(|at| u8::from(at % 16 < 14)).collect();
        let envelope = wrap(u64::MAX, &worst);
        assert!(envelope.len() <= worst.len() + ENVELOPE_BYTES_MAX, "{}", envelope.len());
        assert_eq!(content(&envelope), Some(worst));
    }
}
