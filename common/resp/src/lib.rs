//! The Redis protocol (RESP2 and RESP3): a zero-copy command parser, a reply writer, and the
//! [client's side](client).
#![forbid(unsafe_code)]

pub mod client;
pub mod double;
pub mod inline;
pub mod number;
pub mod parse;
pub mod prefix;
pub mod reply;
pub mod value;

pub use parse::{Limits, Parsed, Parser, ProtocolError};
pub use reply::{Reply, ValueChunk};

use bytes::Bytes;

use piccolo_schema::key::Key;
use piccolo_schema::lender::Lender;

/// The position of an argument in its input buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// The offset of the first byte.
    pub start: u32,
    /// The length in bytes.
    pub bytes: u32,
}

/// The arguments of one command, starting with its name, borrowed from the input buffer.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    buffer: &'a [u8],
    spans: &'a [Span],
    /// Index and hash of the first key, if the hash is known.
    first_key_index_and_hash: Option<(u16, u64)>,
}

impl<'a> Args<'a> {
    /// The arguments at `spans` of `buffer`.
    pub fn new(buffer: &'a [u8], spans: &'a [Span]) -> Self {
        Self { buffer, spans, first_key_index_and_hash: None }
    }

    /// Attaches the precomputed hash of the argument at `index`.
    #[must_use]
    pub fn with_hash(self, index: u16, hash: u64) -> Self {
        Self { first_key_index_and_hash: Some((index, hash)), ..self }
    }

    /// The command whose name is the argument at `index`, which must be below [`Self::len`].
    #[must_use]
    pub fn starting_at(&self, index: usize) -> Self {
        Self::new(self.buffer, &self.spans[index..])
    }

    /// A command of other `spans` in the same buffer, such as a subset of these arguments.
    #[must_use]
    pub fn with_spans(&self, spans: &'a [Span]) -> Self {
        Self::new(self.buffer, spans)
    }

    /// Number of arguments, the name included; never zero.
    #[expect(clippy::len_without_is_empty, reason = "a command always has a name")]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// The argument at `index`, which must be below [`Self::len`].
    #[inline]
    pub fn get(&self, index: usize) -> &'a [u8] {
        let Span { start, bytes } = self.spans[index];
        &self.buffer[start as usize..start as usize + bytes as usize]
    }

    /// The position of the argument at `index` in the buffer.
    #[inline]
    pub fn span(&self, index: usize) -> Span {
        self.spans[index]
    }

    /// The argument at `index` as a zero-padded little-endian `u64`, and its length. `None` if it
    /// is longer than eight bytes, or too close to the end of the buffer.
    #[inline]
    pub fn short_arg_as_u64(&self, index: usize) -> Option<(u64, usize)> {
        let Span { start, bytes } = self.spans[index];
        let window = self.buffer.get(start as usize..)?.first_chunk()?;
        let unused = 8_u32.checked_sub(bytes)?;
        // Two shifts, since a single shift by 64 bits would overflow.
        let mask = u64::MAX >> (4 * unused) >> (4 * unused);
        Some((u64::from_le_bytes(*window) & mask, bytes as usize))
    }

    /// The argument at `index` as a key; `hash` computes its hash unless it is known.
    #[inline]
    pub fn key(&self, index: usize, hash: impl FnOnce(&[u8]) -> u64) -> Key<'a> {
        let bytes = self.get(index);
        let hash = match self.first_key_index_and_hash {
            Some((at, hash)) if usize::from(at) == index => hash,
            _ => hash(bytes),
        };
        Key { bytes, hash }
    }

    /// An owned version of these arguments: shared through `lender` if possible, otherwise copied.
    pub fn owned(&self, lender: &Lender) -> OwnedArgs {
        let (first, last) = (self.spans[0], self.spans[self.len() - 1]);
        let bytes = &self.buffer[first.start as usize..(last.start + last.bytes) as usize];
        let buffer = lender.lend(bytes).unwrap_or_else(|| Bytes::copy_from_slice(bytes));
        let moved = |span: &Span| Span { start: span.start - first.start, ..*span };
        OwnedArgs { buffer, spans: self.spans.iter().map(moved).collect() }
    }

    /// Every argument, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + '_ {
        (0..self.len()).map(|index| self.get(index))
    }
}

/// The arguments of one command, independent of the input buffer.
#[derive(Clone, Debug)]
pub struct OwnedArgs {
    buffer: Bytes,
    spans: Vec<Span>,
}

impl OwnedArgs {
    /// Borrows the arguments.
    pub fn args(&self) -> Args<'_> {
        Args::new(&self.buffer, &self.spans)
    }
}
