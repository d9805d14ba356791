//! The values of the modules that Piccolo has built in: JSON documents and Bloom filters.
//!
//! Such a value is an id, which names its type and the version of its encoding, and then tagged
//! fields. The tags let a reader skip the values of any other module.

mod cbor;
mod read;
mod write;

use piccolo_json::Text;
use piccolo_schema::collection::CollectionType;

pub(super) use self::read::{SizeLimits, read};
pub use self::write::{write_document, write_filter};
use super::bloom::{Header, HeaderError};
use super::encode::ValueType;
use super::footer::PORTABLE_VERSION;

/// The RDB type of every module's values.
pub const VALUE_TYPE: ValueType = ValueType { code: 7, version: PORTABLE_VERSION };

pub(super) const TAG_END: u64 = 0;
pub(super) const TAG_SIGNED: u64 = 1;
pub(super) const TAG_UNSIGNED: u64 = 2;
pub(super) const TAG_FLOAT: u64 = 3;
pub(super) const TAG_DOUBLE: u64 = 4;
pub(super) const TAG_STRING: u64 = 5;

/// An id has nine of these characters, in six bits each, followed by the version.
const ID_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const ID_VERSION_BITS: u32 = 10;

/// A value that has been validated.
#[derive(Clone, PartialEq, Debug)]
pub enum DocumentOrFilter {
    /// A JSON document.
    Document(Text),
    /// A Bloom filter with its whole bitmap.
    Filter(Header, Vec<u8>),
}

/// Why a module's value was skipped. Each message is worded to follow "a key".
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Skipped {
    /// It belongs to another module, and has the type of this name.
    #[error("of type {0}")]
    OtherType(String),
    /// Its encoding has an unknown version, or unknown parts.
    #[error("of type {} in an unknown encoding: import from a running server", .0.name())]
    Encoding(CollectionType),
    /// It exceeds the caller's limits.
    #[error("with a value that is too large")]
    TooLarge,
    /// It is a document with too many levels.
    #[error("with JSON of more than {} levels", piccolo_json::DEPTH_MAX)]
    TooDeep,
    /// It is a document whose text is not JSON.
    #[error("with invalid JSON")]
    InvalidJson,
    /// It is a filter with unusable parameters.
    #[error("of type {}: {}", CollectionType::Bloom.name(), .0)]
    Filter(#[from] HeaderError),
}

impl DocumentOrFilter {
    /// The type of a key with this value.
    pub fn collection_type(&self) -> CollectionType {
        match self {
            Self::Document(_) => CollectionType::Json,
            Self::Filter(..) => CollectionType::Bloom,
        }
    }

    /// The text or the bitmap.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Document(text) => text.as_bytes(),
            Self::Filter(_, bitmap) => bitmap,
        }
    }
}

/// Parses a document whose compact text may have `bytes_max`.
///
/// # Errors
///
/// If the text is invalid, too deep or too large.
pub fn parse_document(text: &[u8], bytes_max: usize) -> Result<Text, Skipped> {
    match Text::parse(text) {
        Ok(text) if text.as_bytes().len() > bytes_max => Err(Skipped::TooLarge),
        Ok(text) => Ok(text),
        Err(error) if error.is_too_deep() => Err(Skipped::TooDeep),
        Err(_) => Err(Skipped::InvalidJson),
    }
}

fn encode_id(kind: CollectionType, version: u64) -> u64 {
    let digits = kind.name().bytes().filter_map(|it| ID_ALPHABET.iter().position(|c| *c == it));
    digits.fold(0, |id, digit| id << 6 | digit as u64) << ID_VERSION_BITS | version
}

/// The name of the type, and the version of its encoding.
fn decode_id(id: u64) -> (String, u64) {
    let character = |at| char::from(ID_ALPHABET[(id >> (ID_VERSION_BITS + 6 * at)) as usize % 64]);
    ((0..9_u32).rev().map(character).collect(), id % (1 << ID_VERSION_BITS))
}

#[cfg(test)]
mod tests;
