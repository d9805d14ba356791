//! The numbered key spaces, and which slot a key of each lies in.

use std::fmt;

use crate::ids::Slot;
use crate::key_slot::slot_of;

/// A key space of its own. The keys of 0 to 15 are *spread* over all slots; each of 16 to 31 lies
/// *whole* in one slot, so that anything over its keys is atomic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Database(u8);

impl Database {
    /// What a client has until it selects another.
    pub const FIRST: Self = Self(0);
    /// Number of those that are spread, and of those that are whole.
    pub const OF_EACH_KIND: usize = 16;
    /// Number of those that clients can select.
    pub const COUNT: usize = 2 * Self::OF_EACH_KIND;
    /// The cluster's own: the texts of scripts under their names, over all slots.
    pub const SCRIPTS: Self = Self(Self::COUNT as u8);

    /// The one that a client means by a number.
    pub fn new(number: impl TryInto<u8>) -> Option<Self> {
        number.try_into().ok().map(Self).filter(|database| *database < Self::SCRIPTS)
    }

    /// The one that a node means by a number.
    pub fn of_node(number: u8) -> Option<Self> {
        Some(Self(number)).filter(|database| *database <= Self::SCRIPTS)
    }

    /// Those that clients can select, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::SCRIPTS.0).map(Self)
    }

    /// Those that are whole, in order.
    pub fn whole() -> impl Iterator<Item = Self> {
        Self::all().skip(Self::OF_EACH_KIND)
    }

    /// Its number.
    pub const fn number(self) -> u8 {
        self.0
    }

    /// Whether its keys may be evicted.
    pub const fn is_cache(self) -> bool {
        self.0 < Self::OF_EACH_KIND as u8
    }

    /// Its one slot, if it is whole. A prime lies between two of them, so that they are spread over
    /// the shards of a node as over the ring.
    #[inline]
    pub fn slot(self) -> Option<Slot> {
        (self.0 & 16 != 0).then(|| Slot::of_hash(512 + 1021 * u16::from(self.0 & 15)))
    }

    /// The slot of one of its keys.
    #[inline]
    pub fn home(self, key: &[u8]) -> Slot {
        self.slot().unwrap_or_else(|| slot_of(key))
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_lie_where_logs_on_disk_have_them() {
        let home = |number| Database::of_node(number).unwrap().home(b"key");
        assert_eq!([0, 15, 32].map(home), [slot_of(b"key"); 3]);
        assert_eq!([16, 17, 31].map(home), [512, 1533, 15827].map(Slot::of_hash));
    }
}
