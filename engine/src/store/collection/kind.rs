//! The kinds of collections.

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
}

impl Kind {
    /// Each of them.
    pub const ALL: [Self; 4] = [Self::Hash, Self::List, Self::Set, Self::SortedSet];

    /// The one of this number.
    #[inline]
    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// As TYPE tells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
        }
    }
}

/// Why a key cannot be used as the type that was asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unfit {
    /// It holds another.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// It would be a new collection, of which some member could keep no copy.
    #[error(
        "ERR a member of the cluster runs a version that has no hashes, lists or sets. Nothing \
         was changed; upgrade every node first."
    )]
    OldMember,
}
