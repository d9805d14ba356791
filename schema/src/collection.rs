//! Hashes, lists, sets and sorted sets, and how a client carries one of any size by commands of
//! Redis: it reads in a [`Walk`], and writes each [`Piece`] for itself.

mod piece;
mod walk;

pub use piece::Piece;
pub use walk::Walk;

/// Elements that are read or written at once, about.
pub const PIECE_ELEMENTS_AIM: usize = 512;

/// Bytes of them, about.
pub const PIECE_BYTES_AIM: usize = 512 << 10;

/// What a collection is. The numbers are on the wire and on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Fields with values.
    Hash = 1,
    /// Strings in the order that they were given.
    List = 2,
    /// Members.
    Set = 3,
    /// Members in the order of their scores.
    SortedSet = 4,
    /// Entries in the order of their ids, and who has read them.
    Stream = 5,
}

impl Kind {
    /// Each of them.
    pub const ALL: [Self; 5] = [Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];

    /// Those that are nothing but their elements. Only they have a [`Walk`] and [`Piece`]s.
    pub const PLAIN: [Self; 4] = [Self::Hash, Self::List, Self::Set, Self::SortedSet];

    /// The one of this number.
    #[inline]
    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// The [plain](Self::PLAIN) one of this [name](Self::name).
    pub fn plain_named(name: &[u8]) -> Option<Self> {
        Self::PLAIN.into_iter().find(|kind| kind.name().as_bytes() == name)
    }

    /// Strings that make an element: a field has its value behind it, a sorted member its score.
    pub fn width(self) -> usize {
        match self {
            Self::List | Self::Set => 1,
            Self::Hash | Self::SortedSet | Self::Stream => 2,
        }
    }

    /// As TYPE tells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
        }
    }
}
