//! The kinds of collections, and the error for a key of the wrong kind.

pub use piccolo_schema::collection::{CollectionType, Kind};

/// Why a key cannot be used as the requested type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CollectionError {
    /// The key holds another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The collection would be new, and some member of the cluster is too old to replicate it.
    #[error(
        "ERR a member of the cluster runs a version without this data type. Nothing was \
         changed; upgrade every node first, and remove any --compatible-with."
    )]
    OldMember,
}
