//! The member table: one entry per name, with incrementally maintained digests for anti-entropy.

use std::collections::btree_map::Values;
use std::collections::{BTreeMap, BTreeSet};

use piccolo_schema::ids::NodeId;

use crate::member::{Member, State};

/// Number of hash ranges that are compared separately when two tables differ. With 1000 members
/// each range holds 16, which fit into one datagram.
pub(crate) const DIGEST_RANGES: usize = 64;

/// The members by name.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    members: BTreeMap<String, Member>,
    /// The name of each member, by id.
    names_by_id: BTreeMap<NodeId, String>,
    live_count: usize,
    /// The number of members in the state `Left`: they left gracefully or were removed.
    left_count: usize,
    /// For each hash range of names: the XOR of its members' digests, for anti-entropy.
    range_digests: [u64; DIGEST_RANGES],
    /// The absent members that the cluster does without.
    pub(crate) retired: BTreeSet<NodeId>,
}

impl Default for Table {
    fn default() -> Self {
        let (members, names_by_id) = (BTreeMap::new(), BTreeMap::new());
        Self {
            members,
            names_by_id,
            live_count: 0,
            left_count: 0,
            range_digests: [0; DIGEST_RANGES],
            retired: BTreeSet::new(),
        }
    }
}

impl Table {
    pub(crate) fn get(&self, name: &str) -> Option<&Member> {
        self.members.get(name)
    }

    pub(crate) fn with_id(&self, id: NodeId) -> Option<&Member> {
        self.members.get(self.names_by_id.get(&id)?)
    }

    /// The member whose id has these upper 64 bits.
    pub(crate) fn with_id_prefix(&self, id_prefix: u64) -> Option<&Member> {
        let lowest = u128::from(id_prefix) << 64;
        let ids = NodeId(lowest)..=NodeId(lowest | u128::from(u64::MAX));
        self.names_by_id.range(ids).next().and_then(|(_, name)| self.members.get(name))
    }

    /// Inserts a member, replacing any entry with its name.
    pub(crate) fn put(&mut self, member: Member) {
        self.update_totals(&member, true);
        let (name, id) = (member.name.clone(), member.id);
        if let Some(old) = self.members.insert(name.clone(), member) {
            self.update_totals(&old, false);
            if old.id == id {
                return;
            }
            self.names_by_id.remove(&old.id);
        }
        self.names_by_id.insert(id, name);
    }

    /// Removes the unwanted members, among those that the digests do not cover.
    pub(crate) fn forget_left_members_if(&mut self, mut unwanted: impl FnMut(&Member) -> bool) {
        for (_, member) in self.members.extract_if(.., |_, it| !is_in_digest(it) && unwanted(it)) {
            self.names_by_id.remove(&member.id);
            self.left_count -= 1;
        }
    }

    /// All members, including dead ones and those that left, in order of name.
    pub(crate) fn iter(&self) -> Values<'_, String, Member> {
        self.members.values()
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether another member fits. Members that left do not count toward `members_max`, but have a
    /// separate limit of the same size.
    pub(crate) fn has_room_for_member(&self, members_max: usize) -> bool {
        self.members.len() - self.left_count < members_max && self.left_count <= members_max
    }

    /// Number of members that are neither dead nor left.
    pub(crate) const fn live_count(&self) -> usize {
        self.live_count
    }

    /// One hash of the whole table, equal for equal tables. Omits members that left gracefully and
    /// hold no data, which nodes forget at different times.
    pub(crate) fn digest(&self) -> u64 {
        self.range_digests.iter().fold(0, |all, range| all ^ range)
    }

    /// The digest of each range.
    pub(crate) const fn range_digests(&self) -> &[u64; DIGEST_RANGES] {
        &self.range_digests
    }

    /// Adds a member to the live and left counts and to its range's digest, or takes it out of
    /// them.
    fn update_totals(&mut self, member: &Member, is_added: bool) {
        let update = |count: &mut usize| *count = if is_added { *count + 1 } else { *count - 1 };
        if member.state.is_live() {
            update(&mut self.live_count);
        }
        if member.state == State::Left {
            update(&mut self.left_count);
        }
        if is_in_digest(member) {
            self.range_digests[digest_range_of_name(&member.name)] ^= digest(member);
        }
    }
}

/// Whether the digests cover a member. Each node forgets a member that left gracefully at a
/// different time, so it is not covered. A removed member is never forgotten.
fn is_in_digest(member: &Member) -> bool {
    !member.may_be_forgotten()
}

/// The range that a name falls into.
pub(crate) fn digest_range_of_name(name: &str) -> usize {
    hash(&[name.as_bytes()]) as usize % DIGEST_RANGES
}

/// Hashes the fields that decide an update's precedence. Detects loss, not tampering.
fn digest(member: &Member) -> u64 {
    hash(&[
        member.name.as_bytes(),
        &[0],
        &member.id.0.to_le_bytes(),
        &member.generation.to_le_bytes(),
        &member.incarnation.to_le_bytes(),
        &[member.state as u8 + u8::from(member.has_stopped())],
    ])
}

/// FNV-1a, 64 bits.
fn hash(parts: &[&[u8]]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in parts.iter().copied().flatten() {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    }
    // Every bit of the result depends on every input bit, so that digests can be combined by XOR
    // (source: the finalizer of SplitMix64).
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::tests::member;

    #[test]
    fn the_digest_covers_every_precedence_field_and_skips_members_that_left() {
        let mut table = Table::default();
        table.put(member("a", 1));
        let before = table.digest();
        for changed in [
            Member { id: NodeId(2), ..member("a", 1) },
            Member { generation: 2, ..member("a", 1) },
            Member { incarnation: 1, ..member("a", 1) },
            Member { state: State::Suspect, ..member("a", 1) },
        ] {
            table.put(changed);
            assert_ne!(table.digest(), before);
        }
        table.put(member("a", 1));
        table.put(Member { state: State::Left, said: State::Left, ..member("b", 2) });
        assert_eq!(table.digest(), before);
        table.put(Member { state: State::Left, ..member("b", 2) });
        assert_ne!(table.digest(), before, "a removed member counts");
        table.put(member("b", 2));
        assert_ne!(table.digest(), before);
    }

    #[test]
    fn digests_and_the_live_count_follow_every_change() {
        let mut table = Table::default();
        for id in 0..200 {
            table.put(member(&format!("n{id}"), id + 1));
        }
        let (all, ranges) = (table.digest(), *table.range_digests());
        assert_eq!(table.live_count(), 200);
        table.put(Member { state: State::Dead, ..member("n7", 8) });
        let differ = |(a, b): &(&u64, &u64)| a != b;
        let changed = ranges.iter().zip(table.range_digests()).filter(differ).count();
        assert_eq!((table.live_count(), changed), (199, 1));
        table.put(member("n7", 8));
        assert_eq!(
            (table.live_count(), table.digest(), table.range_digests()),
            (200, all, &ranges)
        );
        table.forget_left_members_if(|_| true);
        assert_eq!(table.len(), 200, "only members that left are forgotten");
    }

    #[test]
    fn names_are_spread_over_all_ranges() {
        let mut counts = [0; DIGEST_RANGES];
        for number in 0..6400 {
            counts[digest_range_of_name(&format!("node-{number}:7380"))] += 1;
        }
        assert!(counts.iter().all(|count| (60..150).contains(count)), "{counts:?}");
    }
}
