//! The addresses at which a node without encryption was seen lately, apart from the members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use siphasher::sip::SipHasher24;

/// How long an address is kept: several times the interval at which dead members are pinged.
const KEEP_TIME: Duration = Duration::from_mins(1);
const ADDRESSES_MAX: usize = 1024;

/// Addresses are known by a tag. An envelope carries the tag of its destination, so a reply counts
/// for that destination even if it comes from another address of the same machine.
#[derive(Clone, Debug)]
pub(crate) struct OlderNodes {
    /// Keyed with this instance's id, so that replies to other instances match no address.
    hasher: SipHasher24,
    seen_at_by_tag: BTreeMap<u64, Moment>,
}

impl OlderNodes {
    pub(crate) fn new(me: NodeId) -> Self {
        let hasher = SipHasher24::new_with_key(&me.0.to_le_bytes());
        Self { hasher, seen_at_by_tag: BTreeMap::new() }
    }

    pub(crate) fn tag(&self, address: SocketAddr) -> u64 {
        self.hasher.hash(address.to_string().as_bytes())
    }

    pub(crate) fn contains(&self, tag: u64) -> bool {
        self.seen_at_by_tag.contains_key(&tag)
    }

    /// At the limit it replaces another address, whose node will reply to the next envelope again.
    pub(crate) fn insert(&mut self, now: Moment, tag: u64) {
        if self.seen_at_by_tag.len() >= ADDRESSES_MAX {
            self.seen_at_by_tag.pop_first();
        }
        self.seen_at_by_tag.insert(tag, now);
    }

    pub(crate) fn remove(&mut self, address: SocketAddr) {
        if !self.seen_at_by_tag.is_empty() {
            self.seen_at_by_tag.remove(&self.tag(address));
        }
    }

    pub(crate) fn expire(&mut self, now: Moment) {
        self.seen_at_by_tag.retain(|_, seen_at| now.since(*seen_at) < KEEP_TIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_bounded_in_number_and_time() {
        let mut older = OlderNodes::new(NodeId(1));
        (0..2 * ADDRESSES_MAX as u64).for_each(|tag| older.insert(Moment(0), tag));
        older.expire(Moment(1));
        assert_eq!(older.seen_at_by_tag.len(), ADDRESSES_MAX);
        older.expire(Moment(0) + KEEP_TIME);
        assert!(older.seen_at_by_tag.is_empty());
    }
}
