//! The kinds of collections, and the error for a key of the wrong kind.

pub use piccolo_schema::collection::{CollectionType, Kind};

/// Why a key cannot be used as the requested type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CollectionError {
    /// The key holds another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
}
