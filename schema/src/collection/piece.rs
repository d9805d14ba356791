//! Writing a collection in pieces.

use super::Kind;

/// Where some elements belong. Writing them twice does no harm, not even to a list.
#[derive(Clone, Copy, Debug)]
pub struct Piece<'a> {
    /// Of the collection.
    pub key: &'a [u8],
    /// Of the collection: a [plain](Kind::PLAIN) one.
    pub kind: Kind,
    /// Elements in the pieces before this one. The first piece replaces what the key holds.
    pub offset: u64,
    /// Each piece has it, so that a key which ends between two does not come back for good.
    pub expires_at_ms: Option<u64>,
}

impl Piece<'_> {
    /// Gives `send` each command of the transaction that writes `strings`, of which
    /// [`Kind::width`] make an element. The first result of it is for [`Self::joins`].
    pub fn write(&self, strings: &[impl AsRef<[u8]>], mut send: impl FnMut(&[&[u8]])) {
        let (count, add) = self.commands();
        send(&[b"MULTI"]);
        send(&[if self.offset == 0 { b"DEL" } else { count }, self.key]);
        if let (Kind::List, Some(last)) = (self.kind, self.offset.checked_sub(1)) {
            send(&[b"LTRIM", self.key, b"0", last.to_string().as_bytes()]);
        }
        let mut words = vec![add, self.key];
        words.extend(strings.iter().map(AsRef::as_ref));
        if self.kind == Kind::SortedSet {
            words[2..].chunks_mut(2).for_each(<[_]>::reverse);
        }
        send(&words);
        if let Some(at) = self.expires_at_ms {
            send(&[b"PEXPIREAT", self.key, at.to_string().as_bytes()]);
        }
        send(&[b"EXEC"]);
    }

    /// As [`Self::write`] for a later piece, with the same first result, but nothing is written.
    pub fn look(&self, mut send: impl FnMut(&[&[u8]])) {
        send(&[b"MULTI"]);
        send(&[self.commands().0, self.key]);
        send(&[b"EXEC"]);
    }

    /// The commands that count its elements, and add some.
    fn commands(&self) -> (&'static [u8], &'static [u8]) {
        match self.kind {
            Kind::Hash => (b"HLEN", b"HSET"),
            Kind::List => (b"LLEN", b"RPUSH"),
            Kind::Set => (b"SCARD", b"SADD"),
            Kind::SortedSet => (b"ZCARD", b"ZADD"),
            Kind::Stream => unreachable!("a stream is not plain"),
        }
    }

    /// Whether the pieces before were there when this one `found` so many elements. A scan may
    /// give an element twice, so only those of a list can be counted.
    pub fn joins(&self, found: u64) -> bool {
        found >= if self.kind == Kind::List { self.offset } else { self.offset.min(1) }
    }

    /// Whether the key is gone at this Unix time, whatever was written.
    pub fn has_ended(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }
}
