//! The types of values other than strings.

use super::Kind;

/// The type of a value that is stored as elements. The numbers appear on the wire and on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum CollectionType {
    /// Fields with values.
    Hash = 1,
    /// Strings in insertion order.
    List = 2,
    /// Unordered, unique members.
    Set = 3,
    /// Members in the order of their scores.
    SortedSet = 4,
    /// Entries in the order of their ids, with consumer groups.
    Stream = 5,
    /// A JSON document, whose elements are the pieces of its text.
    Json = 6,
    /// A Bloom filter, whose elements are its parameters and the blocks of its bits.
    Bloom = 7,
}

impl CollectionType {
    /// Every type, in the order of their numbers.
    pub const ALL: &[Self] = &[
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::Json,
        Self::Bloom,
    ];

    /// The type with this number.
    #[inline]
    pub const fn of_number(number: u8) -> Option<Self> {
        Some(match number {
            1 => Self::Hash,
            2 => Self::List,
            3 => Self::Set,
            4 => Self::SortedSet,
            5 => Self::Stream,
            6 => Self::Json,
            7 => Self::Bloom,
            _ => return None,
        })
    }

    /// The type with this [name](Self::name).
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name().as_bytes() == name)
    }

    /// The name that `TYPE` returns.
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "ReJSON-RL",
            Self::Bloom => "MBbloom--",
            _ => self.layout().name(),
        }
    }

    /// The data structure that holds the elements. It decides their order and the operations that
    /// edit them, but never which commands accept the key.
    #[inline]
    pub const fn layout(self) -> Kind {
        match self {
            Self::Hash | Self::Bloom => Kind::Hash,
            Self::List | Self::Json => Kind::List,
            Self::Set => Kind::Set,
            Self::SortedSet => Kind::SortedSet,
            Self::Stream => Kind::Stream,
        }
    }

    /// Whether Redis has this type in a module. Its elements are internal.
    #[inline]
    pub const fn is_module_type(self) -> bool {
        matches!(self, Self::Json | Self::Bloom)
    }

    /// The same type as a [`Kind`]; `None` for a [module type](Self::is_module_type).
    #[inline]
    pub const fn kind(self) -> Option<Kind> {
        if self.is_module_type() { None } else { Some(self.layout()) }
    }
}

impl From<Kind> for CollectionType {
    #[inline]
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Hash => Self::Hash,
            Kind::List => Self::List,
            Kind::Set => Self::Set,
            Kind::SortedSet => Self::SortedSet,
            Kind::Stream => Self::Stream,
        }
    }
}

/// A module type equals no [`Kind`], not even its layout.
impl PartialEq<Kind> for CollectionType {
    #[inline]
    fn eq(&self, kind: &Kind) -> bool {
        *self == Self::from(*kind)
    }
}
