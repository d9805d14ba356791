//! Writing a collection in chunks.

use super::Kind;

/// Where one chunk of a collection's elements is written, without the elements themselves. Writing
/// a chunk is idempotent, even for a list.
#[derive(Clone, Copy, Debug)]
pub struct Chunk<'a> {
    /// The collection's key.
    pub key: &'a [u8],
    /// The collection's type, one of [`Kind::PLAIN`].
    pub kind: Kind,
    /// The number of elements in earlier chunks. The first chunk replaces the key's value.
    pub offset: u64,
    /// The key's expiry as Unix time in milliseconds, if it has one. Every chunk sets the expiry,
    /// so that a key that expires between two chunks is not recreated without a TTL.
    pub expires_at_ms: Option<u64>,
}

impl Chunk<'_> {
    /// Passes to `send` each command of the transaction that writes `strings`, [`Kind::width`] per
    /// element. The transaction's first result is the input of [`Self::has_earlier_chunks`].
    pub fn write(&self, strings: &[impl AsRef<[u8]>], mut send: impl FnMut(&[&[u8]])) {
        let [count, _] = self.kind.count_command(self.key);
        send(&[b"MULTI"]);
        send(&[if self.offset == 0 { b"DEL" } else { count }, self.key]);
        if let (Kind::List, Some(last)) = (self.kind, self.offset.checked_sub(1)) {
            send(&[b"LTRIM", self.key, b"0", last.to_string().as_bytes()]);
        }
        send(&self.kind.add_command(self.key, strings));
        if let Some(at) = self.expires_at_ms {
            send(&[b"PEXPIREAT", self.key, at.to_string().as_bytes()]);
        }
        send(&[b"EXEC"]);
    }

    /// As [`Self::write`] for a later chunk, with the same first result, but writes nothing.
    pub fn count_only(&self, mut send: impl FnMut(&[&[u8]])) {
        send(&[b"MULTI"]);
        send(&self.kind.count_command(self.key));
        send(&[b"EXEC"]);
    }

    /// Whether the earlier chunks were present, given that this chunk `found` that many elements. A
    /// scan may return an element twice, so the count is exact only for a list.
    pub fn has_earlier_chunks(&self, found: u64) -> bool {
        found >= if self.kind == Kind::List { self.offset } else { self.offset.min(1) }
    }

    /// Whether the key has expired at this Unix time, whatever was written.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }
}
