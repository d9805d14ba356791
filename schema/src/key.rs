//! A key as the parser hands it to the store.

/// A key with its hash, computed once per command.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    /// The key itself, up to 64 KiB.
    pub bytes: &'a [u8],
    /// The hash from the cluster's key hasher.
    pub hash: u64,
}
