//! The numbered databases (key spaces), and the slot of a key in each.

use std::fmt;

use crate::ids::Slot;
use crate::key_slot::slot_of;

/// A separate key space. Databases 0 to 15 are *spread* over all slots. Databases 16 to 31 are
/// *whole*: each lies in a single slot, so that any multi-key operation in it is atomic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Database(u8);

impl Database {
    /// The database that a client uses until it selects another.
    pub const FIRST: Self = Self(0);
    /// The number of spread databases, and also of single-slot databases.
    pub const OF_EACH_KIND: usize = 16;
    /// The number of databases that clients can select.
    pub const COUNT: usize = 2 * Self::OF_EACH_KIND;
    /// The system database, which clients never see. It is spread over all slots, and holds script
    /// texts, the subscription directory and the receipts of blocking commands.
    pub const SYSTEM: Self = Self(Self::COUNT as u8);
    /// The database that maps script names to their source: the system database.
    pub const SCRIPTS: Self = Self::SYSTEM;

    /// The database with this number, if clients may select it.
    pub fn new(number: impl TryInto<u8>) -> Option<Self> {
        number.try_into().ok().map(Self).filter(|database| *database < Self::SYSTEM)
    }

    /// The database with this number in a message from a node, which may also be [`Self::SYSTEM`].
    pub fn of_node(number: u8) -> Option<Self> {
        Some(Self(number)).filter(|database| *database <= Self::SYSTEM)
    }

    /// The databases that clients can select, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::SYSTEM.0).map(Self)
    }

    /// The single-slot databases, in order.
    pub fn whole() -> impl Iterator<Item = Self> {
        Self::all().skip(Self::OF_EACH_KIND)
    }

    /// Its number.
    pub const fn number(self) -> u8 {
        self.0
    }

    /// Whether its keys may be evicted: true for databases 0 to 15.
    pub const fn is_cache(self) -> bool {
        self.0 < Self::OF_EACH_KIND as u8
    }

    /// The slot of a single-slot database. These slots are a prime apart, so that they spread over
    /// a node's shards as well as over the ring.
    #[inline]
    pub fn slot(self) -> Option<Slot> {
        (self.0 & 16 != 0).then(|| Slot::of_hash(512 + 1021 * u16::from(self.0 & 15)))
    }

    /// The slot of `key` in this database, by the plain [locator](crate::locator). Nodes must ask
    /// the locator of their cluster instead, also for [`Self::slot`].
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
    fn keys_map_to_the_slots_that_existing_wal_files_use() {
        let home = |number| Database::of_node(number).unwrap().home(b"key");
        assert_eq!([0, 15, 32].map(home), [slot_of(b"key"); 3]);
        assert_eq!([16, 17, 31].map(home), [512, 1533, 15827].map(Slot::of_hash));
    }
}
