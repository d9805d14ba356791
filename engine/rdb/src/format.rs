//! The servers for which Piccolo writes files and payloads.

use std::fmt;

use piccolo_schema::collection::Kind;

use super::footer::PORTABLE_VERSION;
use super::header::VALKEY_VERSION;
use super::stream::write::type_code;

/// The RDB format of a release of Redis or Valkey. Later releases of the same server read it too,
/// except for [some strings in streams](crate::encode::is_portable_in_stream).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Format {
    /// Redis 7.0.
    Redis7,
    /// Redis 8.8.
    Redis8,
    /// Valkey 9.1.
    Valkey9,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 3] = [Self::Redis7, Self::Redis8, Self::Valkey9];

    /// The name in flags and settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis7 => "redis-7.0",
            Self::Redis8 => "redis-8.8",
            Self::Valkey9 => "valkey-9.1",
        }
    }

    /// The format with this [name](Self::name), in any case.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// The type byte of a collection without field expiry, or with `None` of a string.
    pub fn type_code(self, kind: Option<Kind>) -> u8 {
        match kind {
            None => 0,
            Some(Kind::List) => 1,
            Some(Kind::Set) => 2,
            Some(Kind::Hash) => 4,
            Some(Kind::SortedSet) => 5,
            Some(Kind::Stream) => type_code(self),
        }
    }

    /// The RDB version.
    pub const fn version(self) -> u16 {
        match self {
            Self::Redis7 => PORTABLE_VERSION,
            Self::Redis8 => 14,
            Self::Valkey9 => VALKEY_VERSION,
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Redis7 => "Redis 7.0",
            Self::Redis8 => "Redis 8.8",
            Self::Valkey9 => "Valkey 9.1",
        })
    }
}
