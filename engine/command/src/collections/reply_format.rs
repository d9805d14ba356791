//! Array, set and map replies of collection elements. A reply is measured before it is written, so
//! that an oversized reply costs no memory and little time.

use std::ops::Range;

use piccolo_resp::reply::{DOUBLE_BYTES_MAX, REPLY_BYTES_MAX, Reply, bulk_bytes};
use piccolo_schema::limits::COMMAND_BYTES_MAX;
use piccolo_store::collection::{Collection, Element};

use crate::arguments::End;
use crate::bad_argument::BadArgument;
use crate::call::HandlerResult;

/// Limits the temporary list of the elements of a range to 2 MiB.
const COLLECTED_ELEMENTS_MAX: usize = 64 << 10;

/// Maximum size of a reply with popped elements. The longest element fits, and the reply fits in
/// one frame between nodes. A longer reply would be lost, and its elements with it.
const POPPED_BYTES_MAX: usize = COMMAND_BYTES_MAX;

/// The format in which elements are written to a reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyFormat {
    aggregate: Aggregate,
    parts: ElementParts,
    /// Whether the reply is limited to `POPPED_BYTES_MAX` instead of `REPLY_BYTES_MAX`.
    has_pop_limit: bool,
}

/// The RESP aggregate that holds the elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Aggregate {
    Array,
    Set,
    Map,
    /// One array with both parts of each element.
    Flat,
    /// An array of arrays.
    Pairs,
    /// `Pairs` in RESP3, `Flat` in RESP2.
    PairsInResp3,
}

/// Which parts of an element are written.
#[derive(Clone, Copy, Debug)]
enum ElementParts {
    /// Only the hash field, the member or the list element.
    Name,
    Value,
    NameAndValue,
    NameAndScore,
    /// The score is a bulk string even in RESP3.
    NameAndScoreText,
}

impl ReplyFormat {
    /// An array of the members, fields or list elements.
    pub(crate) const NAMES: Self = Self::new(Aggregate::Array, ElementParts::Name);
    /// The members as a RESP set, which is an array in RESP2.
    pub(crate) const SET: Self = Self::new(Aggregate::Set, ElementParts::Name);
    /// Members with their scores: pairs in RESP3, a flat array in RESP2.
    pub(crate) const SCORED: Self = Self::new(Aggregate::PairsInResp3, ElementParts::NameAndScore);
    /// An array of member-score pairs, even in RESP2, as ZMPOP replies.
    pub(crate) const SCORED_PAIRS: Self = Self::new(Aggregate::Pairs, ElementParts::NameAndScore);
    pub(super) const SCORED_FLAT: Self = Self::new(Aggregate::Flat, ElementParts::NameAndScore);
    /// A flat array of members and scores, with the scores as bulk strings, as ZSCAN replies.
    pub(super) const SCORED_AS_TEXT: Self =
        Self::new(Aggregate::Flat, ElementParts::NameAndScoreText);
    pub(super) const VALUES: Self = Self::new(Aggregate::Array, ElementParts::Value);
    pub(super) const MAP: Self = Self::new(Aggregate::Map, ElementParts::NameAndValue);
    /// Hash fields with their values: pairs in RESP3, a flat array in RESP2.
    pub(super) const FIELDS: Self = Self::new(Aggregate::PairsInResp3, ElementParts::NameAndValue);
    pub(super) const FIELDS_FLAT: Self = Self::new(Aggregate::Flat, ElementParts::NameAndValue);

    const fn new(aggregate: Aggregate, parts: ElementParts) -> Self {
        Self { aggregate, parts, has_pop_limit: false }
    }

    /// The same format with the size limit for popped elements.
    pub(super) fn with_pop_limit(self) -> Self {
        Self { has_pop_limit: true, ..self }
    }

    /// Writes the elements at `indices`, starting at the end `from`.
    pub(super) fn write_range(
        self,
        collection: Collection<'_>,
        indices: Range<usize>,
        from: End,
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        // Writing takes two passes, each of which would look the members up.
        if collection.has_references() && indices.len() <= COLLECTED_ELEMENTS_MAX {
            let mut elements = Vec::with_capacity(indices.len());
            match from {
                End::Head => elements.extend(collection.range(indices)),
                End::Tail => elements.extend(collection.range_back(indices)),
            }
            return self.write(elements.iter().copied(), reply);
        }
        match from {
            End::Head => self.write(collection.range(indices), reply),
            End::Tail => self.write(collection.range_back(indices), reply),
        }
    }

    /// Writes `elements`. If they are too long, fails and writes nothing.
    pub(crate) fn write<'e>(
        self,
        elements: impl Iterator<Item = Element<'e>> + Clone,
        reply: &mut Reply<'_>,
    ) -> HandlerResult {
        let lengths = elements.clone().map(|element| self.parts.reply_bytes_max(element));
        let count = if self.has_pop_limit {
            count_if_all_fit(reply.budget(POPPED_BYTES_MAX), lengths, BadArgument::PopTooLong)?
        } else {
            count_if_all_fit_reply(lengths, reply)?
        };
        let in_pairs = self.aggregate == Aggregate::Pairs
            || self.aggregate == Aggregate::PairsInResp3 && reply.resp3();
        match self.aggregate {
            Aggregate::Set => reply.set(count),
            Aggregate::Map => reply.map(count),
            Aggregate::Flat | Aggregate::PairsInResp3 if !in_pairs => reply.array(2 * count),
            _ => reply.array(count),
        }
        for element in elements {
            if in_pairs {
                reply.array(2);
            }
            self.parts.write(element, reply);
        }
        Ok(())
    }
}

impl ElementParts {
    /// An upper bound on the reply bytes of `element`.
    #[inline]
    fn reply_bytes_max(self, element: Element<'_>) -> usize {
        const PAIR_HEADER_BYTES: usize = "*2\r\n".len();
        let (name, value) = (bulk_bytes(element.name.len()), bulk_bytes(element.value.len()));
        match self {
            Self::Name => name,
            Self::Value => value,
            Self::NameAndValue => PAIR_HEADER_BYTES + name + value,
            Self::NameAndScore | Self::NameAndScoreText => {
                PAIR_HEADER_BYTES + name + DOUBLE_BYTES_MAX
            }
        }
    }

    #[inline]
    fn write(self, element: Element<'_>, reply: &mut Reply<'_>) {
        if !matches!(self, Self::Value) {
            reply.bulk(element.name);
        }
        match self {
            Self::Name => {}
            Self::Value | Self::NameAndValue => reply.bulk(element.value),
            Self::NameAndScore => reply.double(element.score()),
            Self::NameAndScoreText => reply.double_as_text(element.score()),
        }
    }
}

/// Writes an array with null for each missing value. If it is too long, fails and writes nothing.
#[inline]
pub(crate) fn write_values<'a>(
    values: impl Iterator<Item = Option<&'a [u8]>> + Clone,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    reply.array(count_if_all_fit_reply(values.clone().map(reply_bytes), reply)?);
    values.for_each(|value| reply.bulk_or_null(value));
    Ok(())
}

#[inline]
pub(crate) fn reply_bytes(value: Option<&[u8]>) -> usize {
    bulk_bytes(value.unwrap_or_default().len())
}

/// Counts the items, given their lengths in bytes. Fails if they do not all fit in `reply`.
pub(crate) fn count_if_all_fit_reply(
    lengths: impl Iterator<Item = usize>,
    reply: &Reply<'_>,
) -> Result<usize, BadArgument> {
    count_if_all_fit(reply.budget(REPLY_BYTES_MAX), lengths, BadArgument::ReplyTooLong)
}

/// Counts the items, given their lengths. Fails with `make_error(capacity)` if their sum exceeds
/// `capacity` bytes.
fn count_if_all_fit(
    capacity: usize,
    mut lengths: impl Iterator<Item = usize>,
    make_error: fn(usize) -> BadArgument,
) -> Result<usize, BadArgument> {
    let fit = |(count, left): (usize, usize), bytes| Some((count + 1, left.checked_sub(bytes)?));
    lengths.try_fold((0, capacity), fit).map(|(count, _)| count).ok_or_else(|| make_error(capacity))
}

/// Writes one element that is about to be popped. Fails if earlier replies of the same transaction
/// have used up the size limit.
pub(super) fn write_popped(name: &[u8], reply: &mut Reply<'_>) -> HandlerResult {
    check_popped_fit(std::iter::once(name), reply)?;
    reply.bulk(name);
    Ok(())
}

/// Fails if these strings exceed the size limit for popped elements.
pub(super) fn check_popped_fit<'s>(
    strings: impl Iterator<Item = &'s [u8]>,
    reply: &Reply<'_>,
) -> HandlerResult {
    let lengths = strings.map(|string| bulk_bytes(string.len()));
    count_if_all_fit(reply.budget(POPPED_BYTES_MAX), lengths, BadArgument::PopTooLong).map(drop)
}
