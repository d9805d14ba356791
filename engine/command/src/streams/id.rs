//! Stream entry ids, and the parsing of ids and id ranges.

use std::ops::RangeInclusive;

use piccolo_resp::Reply;
use piccolo_resp::number::parse_u64;
use piccolo_schema::time::UnixMillis;

use crate::bad_argument::streams::BadStreamArgument;

/// A stream entry's id: milliseconds in the upper half, a sequence number in the lower.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Id(pub(super) u128);

/// The stream entry ids between two bounds, both included.
pub(super) type IdRange = RangeInclusive<Id>;

impl Id {
    /// `0-0`, which no entry can have.
    pub(super) const ZERO: Self = Self(0);
    pub(super) const MAX: Self = Self(u128::MAX);
    pub(super) const ALL: IdRange = Self::ZERO..=Self::MAX;

    pub(super) fn new(millis: u64, sequence: u64) -> Self {
        Self(u128::from(millis) << u64::BITS | u128::from(sequence))
    }

    fn millis(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// The range of all greater ids.
    pub(super) fn greater_ids(self) -> IdRange {
        self.next().map_or(Self::MAX..=Self::ZERO, |next| next..=Self::MAX)
    }

    /// `millis[-sequence]`
    pub(super) fn parse(word: &[u8]) -> Result<Self, BadStreamArgument> {
        Self::parse_with_default_sequence(word, 0)
    }

    pub(super) fn parse_all<'a>(
        words: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Vec<Self>, BadStreamArgument> {
        words.map(Self::parse).collect()
    }

    fn parse_with_default_sequence(word: &[u8], sequence: u64) -> Result<Self, BadStreamArgument> {
        let mut halves = word.splitn(2, |byte| *byte == b'-').map(parse_u64);
        let millis = halves.next().flatten().ok_or(BadStreamArgument::InvalidId)?;
        Ok(Self::new(
            millis,
            halves.next().unwrap_or(Some(sequence)).ok_or(BadStreamArgument::InvalidId)?,
        ))
    }

    /// Parses one end of a range, `-`, `+` or `millis[-sequence]`. `sequence` is the default.
    pub(super) fn parse_bound(word: &[u8], sequence: u64) -> Result<Self, BadStreamArgument> {
        match word {
            b"-" => Ok(Self::ZERO),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with_default_sequence(word, sequence),
        }
    }

    /// Parses an id range. A bound that starts with `(` is exclusive.
    pub(super) fn parse_range(start: &[u8], end: &[u8]) -> Result<IdRange, BadStreamArgument> {
        let first = match start.strip_prefix(b"(") {
            Some(word) => {
                Self::parse(word)?.next().ok_or(BadStreamArgument::InvalidInterval("start"))?
            }
            None => Self::parse_bound(start, 0)?,
        };
        let last = match end.strip_prefix(b"(") {
            Some(word) => {
                Self::parse_with_default_sequence(word, u64::MAX)?.0.checked_sub(1).map(Self)
            }
            None => Some(Self::parse_bound(end, u64::MAX)?),
        };
        Ok(first..=last.ok_or(BadStreamArgument::InvalidInterval("end"))?)
    }

    /// Writes the id to the reply as the bulk string `millis-sequence`.
    pub(super) fn write(self, reply: &mut Reply<'_>) {
        // Two numbers of up to 20 digits, and the hyphen.
        let (mut text, mut digits) = ([b'-'; 41], [itoa::Buffer::new(); 2]);
        let [millis, sequence] = &mut digits;
        let (millis, sequence) = (millis.format(self.millis()), sequence.format(self.0 as u64));
        let text = &mut text[..=millis.len() + sequence.len()];
        text[..millis.len()].copy_from_slice(millis.as_bytes());
        text[millis.len() + 1..].copy_from_slice(sequence.as_bytes());
        reply.bulk(text);
    }
}

/// The id argument of XADD.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum IdSpec {
    /// `*`
    Auto,
    /// `millis-*`: the milliseconds are given, and the sequence number is generated.
    Millis(u64),
    Exactly(Id),
}

impl IdSpec {
    pub(super) fn parse(word: &[u8]) -> Result<Self, BadStreamArgument> {
        match word {
            b"*" => Ok(Self::Auto),
            [millis @ .., b'-', b'*'] => {
                parse_u64(millis).map(Self::Millis).ok_or(BadStreamArgument::InvalidId)
            }
            _ => Id::parse(word).map(Self::Exactly),
        }
    }

    /// Assigns an id above `last`, even if this node's clock is behind that of an earlier leader.
    pub(super) fn assign(self, last: Id, now: UnixMillis) -> Result<Id, BadStreamArgument> {
        let lowest_allowed = last.next().ok_or(BadStreamArgument::IdsExhausted)?;
        match self {
            Self::Auto => Ok(lowest_allowed.max(Id::new(now.0, 0))),
            Self::Millis(millis) if millis >= lowest_allowed.millis() => {
                Ok(lowest_allowed.max(Id::new(millis, 0)))
            }
            Self::Exactly(id) if id >= lowest_allowed => Ok(id),
            _ => Err(BadStreamArgument::IdNotIncreasing),
        }
    }
}
