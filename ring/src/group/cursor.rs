//! How far a snapshot is.

/// What a follower has been sent of a slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Cursor {
    /// The entries whose hash is lower, and every change of them since.
    pub below: u64,
    /// Unless it is 0, the last of them goes on here. Only who has the entries knows what it means.
    pub place: u64,
}

impl Cursor {
    /// Nothing.
    pub const START: Self = Self { below: 0, place: 0 };
}

impl From<u64> for Cursor {
    fn from(below: u64) -> Self {
        Self { below, place: 0 }
    }
}
