//! Encoding of the roster's members in the `node` file.

use piccolo_gossip::{RosterEntry, RosterStatus, check_name};
use piccolo_schema::ids::NodeId;

use super::bytes::{FieldReader, write_length_prefixed};

pub(super) fn write(members: &[RosterEntry], to: &mut Vec<u8>) {
    for RosterEntry { name, id, generation, peer, features, fate } in members {
        to.extend(id.0.to_le_bytes());
        to.extend(generation.to_le_bytes());
        to.extend(features.to_le_bytes());
        to.push(*fate as u8);
        write_length_prefixed(name.as_bytes(), to);
        write_length_prefixed(peer.to_string().as_bytes(), to);
    }
}

/// Decodes all of `fields` as a list of members; `None` if it is malformed.
pub(super) fn read(mut fields: FieldReader<'_>) -> Option<Vec<RosterEntry>> {
    let mut members = Vec::new();
    while !fields.0.is_empty() {
        members.push(RosterEntry {
            id: NodeId(fields.u128()?),
            generation: fields.u64()?,
            features: fields.u64()?,
            fate: *[RosterStatus::Expected, RosterStatus::Left, RosterStatus::Removed]
                .get(usize::from(fields.u8()?))?,
            name: fields.text().filter(|name| check_name(name).is_ok())?.to_owned(),
            peer: fields.text()?.parse().ok()?,
        });
    }
    Some(members)
}
