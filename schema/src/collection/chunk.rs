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
        let (count, add) = self.count_and_add_commands();
        send(&[b"MULTI"]);
        send(&[if self.offset == 0 { b"DEL" } else { count }, self.key]);
        if let (Kind::List, Some(last)) = (self.kind, self.offset.checked_sub(1)) {
            send(&[b"LTRIM", self.key, b"0", last.to_string().as_bytes()]);
        }
        let mut args = vec![add, self.key];
        args.extend(strings.iter().map(AsRef::as_ref));
        if self.kind == Kind::SortedSet {
            args[2..].chunks_mut(2).for_each(<[_]>::reverse);
        }
        send(&args);
        if let Some(at) = self.expires_at_ms {
            send(&[b"PEXPIREAT", self.key, at.to_string().as_bytes()]);
        }
        send(&[b"EXEC"]);
    }

    /// As [`Self::write`] for a later chunk, with the same first result, but writes nothing.
    pub fn count_only(&self, mut send: impl FnMut(&[&[u8]])) {
        send(&[b"MULTI"]);
        send(&[self.count_and_add_commands().0, self.key]);
        send(&[b"EXEC"]);
    }

    /// The commands that count and add elements of this type.
    fn count_and_add_commands(&self) -> (&'static [u8], &'static [u8]) {
        match self.kind {
            Kind::Hash => (b"HLEN", b"HSET"),
            Kind::List => (b"LLEN", b"RPUSH"),
            Kind::Set => (b"SCARD", b"SADD"),
            Kind::SortedSet => (b"ZCARD", b"ZADD"),
            Kind::Stream => unreachable!("a stream is not in `Kind::PLAIN`"),
        }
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
