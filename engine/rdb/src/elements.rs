//! Decodes the elements of a hash, list, set or sorted set, in every RDB encoding.

use std::io::BufRead;

use piccolo_schema::collection::Kind::{self, Hash, List, Set, SortedSet};
use piccolo_schema::limits::VALUE_BYTES_MAX;

use super::error::RdbError;
use super::header::RdbDialect;
use super::input::Input;
use super::packed::CompactEncoding::{self, Intset, Listpack, Ziplist, Zipmap};
use super::packed::{Corrupt, PackedCollectionReader};

/// Maximum size of a packed collection: the longest element fits, together with others.
pub(super) const PACKED_BYTES_MAX: usize = 2 * VALUE_BYTES_MAX;
const CORRUPT_PACKED_MESSAGE: &str = "a packed collection is malformed";

/// An element of a collection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Element {
    /// An element that was read completely.
    Whole {
        /// A hash field, a member, or a list element.
        name: Vec<u8>,
        /// The value of a hash field, or the score of a member as decimal text.
        value: Option<Vec<u8>>,
        /// When a hash field expires, in milliseconds since 1970.
        expiry: Option<i64>,
    },
    /// One or more elements that were skipped because they exceed the maximum value length.
    TooLong,
}

/// How the elements of a collection are encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    /// A count, then the strings.
    Plain,
    /// Like `Plain`, with scores as decimal text.
    TextScores,
    /// Like `Plain`, with scores as 8-byte doubles.
    BinaryScores,
    /// Like `Plain`, with an expiry before each field (Redis).
    ExpiryBeforeField,
    /// Like `Plain`, with an expiry after each value (Valkey).
    ExpiryAfterValue,
    /// All elements in one string.
    Packed(CompactEncoding),
    /// One listpack, with an expiry after each value.
    ListpackWithExpiry,
    /// A quicklist: a count, then ziplists.
    Ziplists,
    /// A quicklist of Redis 7: a count, then nodes, each a listpack or one long string.
    QuicklistNodes,
}

/// The reader's state within one collection.
#[derive(Debug)]
pub(super) struct CollectionReader {
    pub(super) kind: Kind,
    encoding: Encoding,
    /// The base of the fields' relative expiries, if the collection starts with its earliest
    /// expiry.
    field_expiry_base_millis: Option<i64>,
    /// The number of elements, or of packed strings, that are still to be read from the file.
    items_left: u64,
    /// The reader of the ziplist, listpack or other packed string that was opened last.
    packed: Option<PackedCollectionReader>,
}

impl CollectionReader {
    /// A reader for the elements of a collection of one RDB type.
    /// `None` unless the RDB type `code` is a supported collection.
    pub(super) fn for_rdb_type(code: u8, format: RdbDialect) -> Option<Self> {
        let (kind, encoding) = match code {
            1 => (List, Encoding::Plain),
            2 => (Set, Encoding::Plain),
            3 => (SortedSet, Encoding::TextScores),
            4 => (Hash, Encoding::Plain),
            5 => (SortedSet, Encoding::BinaryScores),
            9 => (Hash, Encoding::Packed(Zipmap)),
            10 => (List, Encoding::Packed(Ziplist)),
            11 => (Set, Encoding::Packed(Intset)),
            12 => (SortedSet, Encoding::Packed(Ziplist)),
            13 => (Hash, Encoding::Packed(Ziplist)),
            14 => (List, Encoding::Ziplists),
            16 => (Hash, Encoding::Packed(Listpack)),
            17 => (SortedSet, Encoding::Packed(Listpack)),
            18 => (List, Encoding::QuicklistNodes),
            20 => (Set, Encoding::Packed(Listpack)),
            22 if format == RdbDialect::Valkey => (Hash, Encoding::ExpiryAfterValue),
            _ if format == RdbDialect::Valkey => return None,
            22 | 24 => (Hash, Encoding::ExpiryBeforeField),
            23 | 25 => (Hash, Encoding::ListpackWithExpiry),
            _ => return None,
        };
        Some(Self {
            kind,
            encoding,
            field_expiry_base_millis: (code >= 24).then_some(0),
            items_left: 1,
            packed: None,
        })
    }

    /// Reads the header between the key and the first element.
    pub(super) fn read_collection_header(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<(), RdbError> {
        if let Some(expiry_base) = &mut self.field_expiry_base_millis {
            // The earliest expiry is encoded as 1, since 0 means no expiry.
            *expiry_base = i64::from_le_bytes(input.read_array()?).saturating_sub(1);
        }
        if !matches!(self.encoding, Encoding::Packed(_) | Encoding::ListpackWithExpiry) {
            self.items_left = input.read_length_encoded()?;
        }
        Ok(())
    }

    /// Reads the next element; `None` after the last.
    pub(super) fn read(
        &mut self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<Element>, RdbError> {
        loop {
            let element = self
                .next_packed_element()
                .map_err(|Corrupt| input.corruption_error(CORRUPT_PACKED_MESSAGE))?;
            if element.is_some() || self.items_left == 0 {
                return Ok(element);
            }
            self.items_left -= 1;
            let Some(packing) = self.read_next_item_packing(input)? else {
                return self.read_unpacked_element(input).map(Some);
            };
            let Some(bytes) = input.read_string(PACKED_BYTES_MAX)? else {
                return Ok(Some(Element::TooLong));
            };
            let packed = PackedCollectionReader::open(packing, bytes);
            self.packed =
                Some(packed.map_err(|Corrupt| input.corruption_error(CORRUPT_PACKED_MESSAGE))?);
        }
    }

    /// The compact encoding of the next item; `None` if it is a plain element. Reads input only for
    /// the type tag of a quicklist node.
    fn read_next_item_packing(
        &self,
        input: &mut Input<impl BufRead>,
    ) -> Result<Option<CompactEncoding>, RdbError> {
        Ok(match self.encoding {
            Encoding::Packed(packing) => Some(packing),
            Encoding::ListpackWithExpiry => Some(Listpack),
            Encoding::Ziplists => Some(Ziplist),
            Encoding::QuicklistNodes => match input.read_length_encoded()? {
                1 => None,
                2 => Some(Listpack),
                _ => return Err(input.corruption_error("expected a list node")),
            },
            _ => None,
        })
    }

    /// Reads one plain element with its value or score and its expiry. One that is too long is
    /// skipped, and yields `Element::TooLong`.
    fn read_unpacked_element(&self, input: &mut Input<impl BufRead>) -> Result<Element, RdbError> {
        let before = if self.encoding == Encoding::ExpiryBeforeField {
            input.read_length_encoded()?
        } else {
            0
        };
        let name = input.read_string(VALUE_BYTES_MAX)?;
        let value = match self.kind {
            Hash => input.read_string(VALUE_BYTES_MAX)?,
            SortedSet => Some(self.read_score(input)?),
            List | Set | Kind::Stream => None,
        };
        let expiry = if self.encoding == Encoding::ExpiryAfterValue {
            Some(i64::from_le_bytes(input.read_array()?)).filter(|at| *at >= 0)
        } else {
            (before > 0)
                .then(|| self.field_expiry_base_millis.unwrap_or(0).saturating_add_unsigned(before))
        };
        let name = name.filter(|_| self.kind != Hash || value.is_some());
        Ok(name.map_or(Element::TooLong, |name| Element::Whole { name, value, expiry }))
    }

    /// Reads a binary or text score, and returns it as decimal text. NaN counts as corruption.
    fn read_score(&self, input: &mut Input<impl BufRead>) -> Result<Vec<u8>, RdbError> {
        let score = match self.encoding {
            Encoding::BinaryScores => Ok(f64::from_le_bytes(input.read_array()?)),
            _ => match input.read_byte()? {
                253 => Ok(f64::NAN),
                254 => Ok(f64::INFINITY),
                255 => Ok(f64::NEG_INFINITY),
                digits => parse_number(&input.read_up_to(digits.into())?),
            },
        };
        score
            .and_then(format_score)
            .map_err(|Corrupt| input.corruption_error("a score is not a number"))
    }

    /// The next element of the open packed string; `None` if there is none, or it is exhausted.
    fn next_packed_element(&mut self) -> Result<Option<Element>, Corrupt> {
        let Some(packed) = &mut self.packed else { return Ok(None) };
        let Some(name) = packed.read_next_string()? else { return Ok(None) };
        let mut next = || packed.read_next_string()?.ok_or(Corrupt);
        let value = match self.kind {
            Hash => Some(next()?),
            SortedSet => Some(format_score(parse_number(&next()?)?)?),
            List | Set | Kind::Stream => None,
        };
        let at =
            if self.encoding == Encoding::ListpackWithExpiry { parse_number(&next()?)? } else { 0 };
        Ok(Some(Element::Whole { name, value, expiry: (at != 0).then_some(at) }))
    }
}

pub(super) fn parse_number<T: std::str::FromStr>(digits: &[u8]) -> Result<T, Corrupt> {
    str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).ok_or(Corrupt)
}

/// Formats a score as the shortest text that round-trips.
fn format_score(score: f64) -> Result<Vec<u8>, Corrupt> {
    if score.is_nan() { Err(Corrupt) } else { Ok(format!("{score:?}").into_bytes()) }
}
