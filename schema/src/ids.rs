//! Identifiers and counters on the wire. Each is a newtype, so that they cannot be mixed up.

use std::fmt;

use crate::time::UnixMillis;

/// The id of one instance of a node: 128 random bits, some of which the next instance in the same
/// data directory [inherits](Self::resuming). Zero means no node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct NodeId(pub u128);

/// The part of a [`NodeId`] that all instances of one durable voter share. An empty or copied data
/// directory gets a new one, and so does each instance of a node that stores no votes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DirectoryId(u64);

/// A cluster: 128 random bits, drawn by the node that creates it. Zero means "none yet".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClusterId(pub u128);

impl NodeId {
    /// No node.
    pub const NONE: Self = Self(0);

    /// The 32 bits of an id that are copied from the id of the process that used the data directory
    /// before. The rest stay random.
    const PREDECESSOR_NODE_ID_MASK: u128 = (u32::MAX as u128) << 64;

    /// The 32 bits that every instance draws again.
    const RANDOM_MASK: u128 = (u32::MAX as u128) << 32;

    /// The 48 bits of the [`DirectoryId`]: the highest 16 and the lowest 32.
    const DIRECTORY_MASK: u128 = (u16::MAX as u128) << 112 | u32::MAX as u128;

    /// The position of the 16-bit start counter, which is among the digits that are displayed.
    const START_COUNTER_SHIFT: u32 = 96;

    /// Whether this names a node at all.
    pub const fn is_some(self) -> bool {
        self.0 != 0
    }

    /// This random id, changed so that it [follows](Self::follows) `predecessor`.
    #[must_use]
    pub const fn following(self, predecessor: Self) -> Self {
        Self(
            self.0 & !Self::PREDECESSOR_NODE_ID_MASK
                | (predecessor.0 << 32) & Self::PREDECESSOR_NODE_ID_MASK,
        )
    }

    /// Whether `predecessor` was the last process to start on the data directory of this one.
    /// For any other id the answer is wrong once in 2^32.
    pub const fn follows(self, predecessor: Self) -> bool {
        self.following(predecessor).0 == self.0
    }

    /// This random id, changed so that it refers to the same predecessor as `other`.
    #[must_use]
    pub const fn with_predecessor_of(self, other: Self) -> Self {
        Self(self.0 & !Self::PREDECESSOR_NODE_ID_MASK | other.0 & Self::PREDECESSOR_NODE_ID_MASK)
    }

    /// This random id, changed so that it follows `predecessor`, has its directory id, and has the
    /// next start counter.
    #[must_use]
    pub const fn resuming(self, predecessor: Self) -> Self {
        let counter = predecessor.start_counter().wrapping_add(1) as u128;
        let inherited = predecessor.0 & Self::DIRECTORY_MASK | counter << Self::START_COUNTER_SHIFT;
        Self(self.0 & Self::RANDOM_MASK | inherited).following(predecessor)
    }

    /// The data directory whose votes this instance holds.
    pub const fn directory(self) -> DirectoryId {
        DirectoryId(((self.0 >> 112) as u64) << 32 | self.0 as u32 as u64)
    }

    /// 32 random bits that differ between instances, even of one directory id.
    pub const fn instance_bits(self) -> u32 {
        (self.0 >> 32) as u32 ^ self.0 as u32
    }

    /// Counts the instances of one directory id. It starts at a random value and wraps around.
    pub const fn start_counter(self) -> u16 {
        (self.0 >> Self::START_COUNTER_SHIFT) as u16
    }
}

impl ClusterId {
    /// No cluster yet.
    pub const NONE: Self = Self(0);

    /// Whether this names a cluster at all.
    pub const fn is_some(self) -> bool {
        self.0 != 0
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {self}")
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {self}")
    }
}

/// The first 8 of 32 hex digits: enough for a person to tell nodes apart.
impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", (self.0 >> 96) as u32)
    }
}

/// The first 8 of 32 hex digits.
impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", (self.0 >> 96) as u32)
    }
}

/// A part of the key space: `0 .. Slot::COUNT`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Slot(u16);

impl Slot {
    /// Number of slots (source: Redis Cluster specification). The simulator also runs with fewer.
    pub const COUNT: u16 = if cfg!(feature = "few-slots") { 256 } else { 16384 };

    /// The slot of that number, if there is one.
    pub const fn new(number: u16) -> Option<Self> {
        if number < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// The slot of a CRC16 of a key.
    pub const fn of_hash(crc16: u16) -> Self {
        Self(crc16 & (Self::COUNT - 1))
    }

    /// Its number, `0 .. Slot::COUNT`.
    pub const fn number(self) -> u16 {
        self.0
    }

    /// Its number as an index.
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Every slot, in order.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator {
        (0..Self::COUNT).map(Self)
    }
}

impl fmt::Debug for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "slot {}", self.0)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A Raft term: there is at most one leader per slot, era and term. 24 bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Term(pub u32);

impl Term {
    /// The highest term: what 24 bits of a packed [`Version`] can hold.
    pub const MAX: Self = Self((1 << 24) - 1);

    /// The term after this one. Panics at `Term::MAX`.
    #[must_use]
    pub const fn next(self) -> Self {
        assert!(self.0 < Self::MAX.0, "a slot has had 16 million leaders");
        Self(self.0 + 1)
    }
}

/// The recovery epoch of a slot, compared before the term. A slot that lost its majority recovers
/// in a higher era, which fences the old one. The low half distinguishes two nodes that claim the
/// same number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Era(pub u64);

impl Era {
    /// The era in which a cluster begins.
    pub const FIRST: Self = Self(1 << 32);

    /// The era that `claimant` may start after this one: higher, and different for each claimant.
    #[must_use]
    pub const fn next(self, claimant: NodeId) -> Self {
        Self((((self.0 >> 32) + 1) << 32) | claimant.instance_bits() as u64)
    }
}

/// The position of a change in its slot, ordered by term and then by sequence number. It is also
/// the version of the entries that the change wrote, which clients see as an ETag or CAS token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct Version {
    /// The term in which the change was made.
    pub term: Term,
    /// The sequence number of the change, from 1. 40 bits.
    pub seq: u64,
}

/// The time from which `Version::origin` counts. A clock that was never set counts from 1970
/// instead.
const YEAR_2026: UnixMillis = UnixMillis(1_767_225_600_000);

/// The first version of new slots wraps around after this many milliseconds: 69 years.
const VERSION_ORIGIN_WRAP_MILLIS: u64 = 1 << 41;

/// Milliseconds of wall time that raise the first term of a newly created slot by one.
const ORIGIN_MILLIS_PER_TERM: u64 = 1 << 19;

impl Version {
    /// Before the first change.
    pub const ZERO: Self = Self { term: Term(0), seq: 0 };

    /// The version from which a slot created at this time counts. It is above every version of
    /// slots created earlier, in any cluster, so that no client mistakes an entry for an older one.
    ///
    /// A term spans 524 s, and a millisecond spans 131072 sequence numbers, more than can be
    /// written in that time. Whatever the clock says, four million terms are left for elections,
    /// and so are most sequence numbers.
    pub const fn origin(wall: UnixMillis) -> Self {
        let since = if wall.0 < YEAR_2026.0 { wall.0 } else { wall.0 - YEAR_2026.0 };
        let term = Term((since % VERSION_ORIGIN_WRAP_MILLIS / ORIGIN_MILLIS_PER_TERM) as u32 + 1);
        Self { term, seq: (since % ORIGIN_MILLIS_PER_TERM) << 17 }
    }

    /// The change after this one in the same term.
    #[must_use]
    pub const fn next(self) -> Self {
        Self { term: self.term, seq: self.seq + 1 }
    }

    /// The version as one number: 24 bits of term above 40 bits of sequence number.
    pub const fn packed(self) -> u64 {
        debug_assert!(self.seq < 1 << 40 && self.term.0 <= Term::MAX.0);
        ((self.term.0 as u64) << 40) | self.seq
    }

    /// The inverse of [`Self::packed`].
    pub const fn unpacked(packed: u64) -> Self {
        Self { term: Term((packed >> 40) as u32), seq: packed & ((1 << 40) - 1) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_follows_its_predecessor_and_no_earlier_process() {
        let [first, second, third] = [3, 5, 7].map(|base| NodeId(u128::wrapping_pow(base, 90)));
        let second = second.following(first);
        let third = third.following(second);
        assert!(second.follows(first) && third.follows(second));
        assert!(!third.follows(first) && !first.follows(second));
    }

    #[test]
    fn only_a_resuming_instance_keeps_the_directory_id() {
        let (first, random) = (NodeId(u128::MAX - 9), NodeId(u128::wrapping_pow(5, 90)));
        let second = random.resuming(first);
        assert!(second.follows(first) && second.directory() == first.directory());
        assert_eq!((first.start_counter(), second.start_counter()), (u16::MAX, 0));
        assert_ne!(random.following(first).directory(), first.directory());
    }

    #[test]
    fn packed_versions_keep_their_order() {
        let low = Version { term: Term(1), seq: (1 << 40) - 1 };
        let high = Version { term: Term(2), seq: 0 };
        assert!(low < high && low.packed() < high.packed());
        assert_eq!(Version::unpacked(low.packed()), low);
    }

    #[test]
    fn a_later_origin_exceeds_every_version_written_since_an_earlier_one() {
        let start = YEAR_2026.0 + 77_777_777;
        for later in [1, 100, 524_288, 3_600_000, 1_000_000_000_000] {
            let (first, next) = (UnixMillis(start), UnixMillis(start + later));
            let written = Version::origin(first).packed() + later * 100_000;
            assert!(written < Version::origin(next).packed(), "{later} ms later");
        }
    }

    #[test]
    fn every_clock_gives_an_origin_that_other_nodes_accept() {
        for wall in [0, 1, 946_684_800_000, YEAR_2026.0, YEAR_2026.0 + (1 << 41) - 1, u64::MAX] {
            let Version { term, seq } = Version::origin(UnixMillis(wall));
            assert!(term > Term(0) && term.0 <= Term::MAX.0 / 4 + 1 && seq < 1 << 36, "{wall}");
        }
    }

    #[test]
    fn eras_of_two_instances_of_one_directory_differ() {
        let [first, random] = [3, 5].map(|base| NodeId(u128::wrapping_pow(base, 90)));
        assert_ne!(Era::FIRST.next(first), Era::FIRST.next(random.resuming(first)));
    }

    #[test]
    fn eras_of_two_claimants_differ_and_rise() {
        let (a, b) = (NodeId(7), NodeId(8));
        assert_ne!(Era::FIRST.next(a), Era::FIRST.next(b));
        assert!(Era::FIRST.next(a) > Era::FIRST && Era::FIRST.next(b).next(a) > Era::FIRST.next(b));
    }
}
