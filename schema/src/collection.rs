//! Collection types, and how a client transfers a collection of any size with Redis commands: it
//! reads pages with a [`PageCursor`], and writes each [`Chunk`] separately.

mod chunk;
mod collection_type;
mod field_expiry;
mod page_cursor;

pub use chunk::Chunk;
pub use collection_type::CollectionType;
pub use page_cursor::PageCursor;

/// The target number of elements in one page or chunk.
pub const CHUNK_ELEMENTS_TARGET: usize = 512;

/// The target size of one page or chunk, in bytes.
pub const CHUNK_BYTES_TARGET: usize = 512 << 10;

/// One of the five data structures of Redis itself. [`CollectionType`] also has the types that are
/// built on them. The numbers appear on the wire and on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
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
}

impl Kind {
    /// Every type.
    pub const ALL: [Self; 5] = [Self::Hash, Self::List, Self::Set, Self::SortedSet, Self::Stream];

    /// The types that consist of their elements only. Only they can be used with [`PageCursor`] and
    /// [`Chunk`].
    pub const PLAIN: [Self; 4] = [Self::Hash, Self::List, Self::Set, Self::SortedSet];

    /// The type with this number.
    #[inline]
    pub fn of_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }

    /// The type in [`Self::PLAIN`] with this [name](Self::name).
    pub fn plain_named(name: &[u8]) -> Option<Self> {
        Self::PLAIN.into_iter().find(|kind| kind.name().as_bytes() == name)
    }

    /// The number of strings per element: two for a field and its value, or a member and its score.
    pub fn width(self) -> usize {
        match self {
            Self::List | Self::Set => 1,
            Self::Hash | Self::SortedSet | Self::Stream => 2,
        }
    }

    /// The command that counts the elements of `key`, for a type in [`Self::PLAIN`].
    pub fn count_command(self, key: &[u8]) -> [&[u8]; 2] {
        [self.count_and_add_commands().0, key]
    }

    /// The command that adds `strings`, [`Self::width`] per element, for a type in [`Self::PLAIN`].
    pub fn add_command<'a>(self, key: &'a [u8], strings: &'a [impl AsRef<[u8]>]) -> Vec<&'a [u8]> {
        let mut args = vec![self.count_and_add_commands().1, key];
        args.extend(strings.iter().map(AsRef::as_ref));
        if self == Self::SortedSet {
            args[2..].chunks_mut(2).for_each(<[_]>::reverse);
        }
        args
    }

    /// The commands that count and add elements of this type.
    fn count_and_add_commands(self) -> (&'static [u8], &'static [u8]) {
        match self {
            Self::Hash => (b"HLEN", b"HSET"),
            Self::List => (b"LLEN", b"RPUSH"),
            Self::Set => (b"SCARD", b"SADD"),
            Self::SortedSet => (b"ZCARD", b"ZADD"),
            Self::Stream => unreachable!("a stream is not in `Kind::PLAIN`"),
        }
    }

    /// The name that `TYPE` returns.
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
