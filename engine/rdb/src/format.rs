//! The servers for which Piccolo writes files and payloads.

use std::fmt;

use piccolo_schema::collection::Kind;

use super::footer::PORTABLE_VERSION;
use super::header::VALKEY_VERSION;
use super::stream::write::type_code;

/// The RDB format of a release of Redis or Valkey. Later releases of the same server read it too,
/// except for [some strings in streams](crate::encode::is_portable_in_stream).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Redis 7.0.
    Redis7,
    /// Redis 8.8.
    Redis8,
    /// Valkey 9.1.
    Valkey9,
    /// Redis 7.4 to 8.4.
    Redis74,
    /// Redis 8.6.
    Redis86,
    /// Valkey 7.2 to 8.1.
    Valkey8,
    /// Valkey 9.0.
    Valkey90,
}

impl Format {
    /// The oldest format, and the latest of each server.
    pub const ALL: [Self; 3] = [Self::Redis7, Self::Redis8, Self::Valkey9];

    /// Every format. Those of each server are in the order of their releases.
    pub const KNOWN: &[Self] = &[
        Self::Redis7,
        Self::Redis74,
        Self::Redis86,
        Self::Redis8,
        Self::Valkey8,
        Self::Valkey90,
        Self::Valkey9,
    ];

    /// The name in flags and settings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Redis7 => "redis-7.0",
            Self::Redis74 => "redis-7.4",
            Self::Redis86 => "redis-8.6",
            Self::Redis8 => "redis-8.8",
            Self::Valkey8 => "valkey-8.0",
            Self::Valkey90 => "valkey-9.0",
            Self::Valkey9 => "valkey-9.1",
        }
    }

    /// The format with this [name](Self::name), in any case.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::KNOWN.iter().copied().find(|it| it.name().as_bytes().eq_ignore_ascii_case(name))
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
            Self::Valkey8 => 11,
            Self::Redis74 => 12,
            Self::Redis86 => 13,
            Self::Redis8 => 14,
            Self::Valkey90 | Self::Valkey9 => VALKEY_VERSION,
        }
    }

    /// Whether the server is Valkey.
    pub fn is_valkey(self) -> bool {
        matches!(self, Self::Valkey8 | Self::Valkey90 | Self::Valkey9)
    }

    /// Whether the fields of a hash may expire.
    pub fn has_field_ttls(self) -> bool {
        !matches!(self, Self::Redis7 | Self::Valkey8)
    }

    /// Whether a stream may have the state of idempotent XADD.
    pub fn has_idempotence(self) -> bool {
        matches!(self, Self::Redis86 | Self::Redis8)
    }

    /// Whether [some strings in streams](crate::encode::is_portable_in_stream) get an encoding on
    /// which the latest servers can crash.
    pub fn has_old_listpacks(self) -> bool {
        !matches!(self, Self::Redis8 | Self::Valkey9)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Redis7 => "Redis 7.0",
            Self::Redis74 => "Redis 7.4",
            Self::Redis86 => "Redis 8.6",
            Self::Redis8 => "Redis 8.8",
            Self::Valkey8 => "Valkey 8.0",
            Self::Valkey90 => "Valkey 9.0",
            Self::Valkey9 => "Valkey 9.1",
        })
    }
}
