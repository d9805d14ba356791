//! The kinds of collections.

pub use piccolo_schema::collection::Kind;

/// Why a key cannot be used as the type that was asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unfit {
    /// It holds another.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// It would be a new collection, of which some member could keep no copy.
    #[error(
        "ERR a member of the cluster runs a version that has no collections or bitmaps. Nothing \
         was changed; upgrade every node first."
    )]
    OldMember,
}
