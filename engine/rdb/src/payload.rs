//! The payload of DUMP and RESTORE: a type byte, one value, and a [footer].

use std::io;

use piccolo_schema::collection::Kind;

use super::bloom::HeaderError;
use super::elements::{CollectionReader, Element};
use super::encode::ValueType;
use super::error::RdbError;
use super::footer;
use super::format::Format;
use super::header::RdbDialect;
use super::input::Input;
use super::layout::layout_of_type;
use super::module::{self, DocumentOrFilter, SizeLimits, Skipped};
use super::packed::Corrupt;
use super::reader::TYPE_STRING;
use super::stream::read::StreamCursor;

pub use super::stream::read::StreamReader;

/// What each string counts toward [`Limits::total_bytes_max`] besides its length.
const STRING_OVERHEAD_BYTES: usize = 32;

/// No score needs a longer text.
const SCORE_TEXT_BYTES_MAX: usize = 32;

/// Why a payload cannot be decoded. The first two messages are those of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PayloadError {
    /// The footer is missing or wrong.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// No server writes such a value.
    #[error("Bad data format")]
    Damaged,
    /// The value exceeds the [`Limits`].
    #[error(
        "the uncompressed value is too large to dump or restore, or for the free memory: copy it \
         in parts"
    )]
    TooLarge,
    /// The name of a stream's group or consumer has more than this many bytes.
    #[error("the name of a group or consumer is longer than {0} bytes")]
    NameTooLong(usize),
    /// The value has the named type.
    #[error("Bad data format: {0} values are not supported, so skip this key")]
    UnsupportedType(&'static str),
    /// The stream has only the hashes of some idempotent ids.
    #[error(
        "the idempotent ids that an earlier version has stored cannot be dumped: let them expire, \
         or clear them by changing a setting with XCFGSET"
    )]
    IdempotentIds,
    /// The requested format has no place for the named part of the value.
    #[error("{0} cannot hold {1}")]
    NotInFormat(Format, &'static str),
}

impl From<RdbError> for PayloadError {
    fn from(_: RdbError) -> Self {
        Self::Damaged
    }
}

impl From<Skipped> for PayloadError {
    fn from(reason: Skipped) -> Self {
        match reason {
            Skipped::OtherType(_) => Self::UnsupportedType("this module's"),
            Skipped::TooLarge | Skipped::Filter(HeaderError::TooLarge) => Self::TooLarge,
            Skipped::TooDeep => Self::UnsupportedType("such deeply nested"),
            Skipped::Encoding(_) | Skipped::InvalidJson | Skipped::Filter(_) => Self::Damaged,
        }
    }
}

impl From<Corrupt> for PayloadError {
    fn from(_: Corrupt) -> Self {
        Self::Damaged
    }
}

/// Limits for the decoded value, which can be far larger than its payload.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The total length of all strings, in which a score has at most 8 bytes. Also the total output
    /// of decompression.
    pub string_bytes_max: usize,
    /// The total of all lengths, plus 32 bytes for each string.
    pub total_bytes_max: usize,
}

/// The value in a payload. Collections and streams are validated while they are read.
#[derive(Debug)]
pub enum Value<'a> {
    /// A string.
    String(Vec<u8>),
    /// A hash, list, set or sorted set.
    Collection(Elements<'a>),
    /// A stream.
    Stream(StreamReader<'a>),
}

/// The payload of the value that `write` appends with a function of [`encode`](super::encode).
pub fn build(write: impl FnOnce(&mut Vec<u8>) -> ValueType) -> Vec<u8> {
    let mut payload = vec![0];
    let ValueType { code, version } = write(&mut payload);
    payload[0] = code;
    footer::append(&mut payload, version);
    payload
}

/// The payload of the value that `write` appends with a function of [`module`].
pub fn build_module(write: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> Vec<u8> {
    build(|to| write(to).map(|()| module::VALUE_TYPE).expect("a vector accepts every write"))
}

/// Decodes a document of up to `text_bytes_max`, or a filter. `None` unless the payload has a
/// module's type, which [`decode`] refuses.
///
/// # Errors
///
/// See [`PayloadError`].
pub fn decode_module(
    payload: &[u8],
    limits: Limits,
    text_bytes_max: usize,
) -> Result<Option<DocumentOrFilter>, PayloadError> {
    if payload.first() != Some(&module::VALUE_TYPE.code) {
        return Ok(None);
    }
    let (body, _) = footer::verify(payload).ok_or(PayloadError::Footer)?;
    let bytes_max = limits.string_bytes_max.min(limits.total_bytes_max);
    let mut input = Input::new(body).with_decompressed_bytes_max(bytes_max as u64);
    input.skip(1)?;
    let limits = SizeLimits { text_bytes_max, bitmap_bytes_max: bytes_max };
    Ok(Some(module::read(&mut input, limits)??))
}

/// Verifies the footer, and starts to read the value.
///
/// # Errors
///
/// See [`PayloadError`].
pub fn decode(payload: &[u8], limits: Limits) -> Result<Value<'_>, PayloadError> {
    let (body, version) = footer::verify(payload).ok_or(PayloadError::Footer)?;
    let format = RdbDialect::of_version(version).ok_or(PayloadError::Footer)?;
    let mut input = Input::new(body).with_decompressed_bytes_max(limits.string_bytes_max as u64);
    let mut remaining = limits;
    let code = input.read_byte()?;
    if code == TYPE_STRING {
        let string = input.read_string(limits.string_bytes_max)?.ok_or(PayloadError::TooLarge)?;
        return remaining.admit(&string).map(|()| Value::String(string));
    }
    if let Some(mut reader) = CollectionReader::for_rdb_type(code, format) {
        reader.read_collection_header(&mut input)?;
        return Ok(Value::Collection(Elements { input, remaining, reader }));
    }
    let cursor = StreamCursor::for_rdb_type(code, format);
    cursor.map(|cursor| Value::Stream(StreamReader { input, remaining, cursor })).ok_or_else(|| {
        let name = layout_of_type(code, format).map(|(name, _)| name);
        name.map_or(PayloadError::Damaged, PayloadError::UnsupportedType)
    })
}

/// Checks that a payload from [`build`] is within [`Limits::total_bytes_max`]. `element_count` is
/// the length of its collection.
///
/// # Errors
///
/// [`PayloadError::TooLarge`] otherwise.
pub fn check_total_size(
    payload: &[u8],
    kind: Kind,
    element_count: usize,
    total_bytes_max: usize,
) -> Result<(), PayloadError> {
    // Only the payload of a stream can be shorter than its strings.
    let bound = payload.len() + 2 * element_count * STRING_OVERHEAD_BYTES;
    if kind != Kind::Stream && bound <= total_bytes_max {
        return Ok(());
    }
    match decode(payload, Limits { string_bytes_max: total_bytes_max, total_bytes_max })? {
        Value::String(_) => Ok(()),
        Value::Collection(elements) => elements.read(|_, _, _| Ok(())),
        Value::Stream(reader) => reader.read(|_, _| Ok(())).map(drop),
    }
}

/// Reads the collection in a payload.
#[derive(Debug)]
pub struct Elements<'a> {
    input: Input<&'a [u8]>,
    /// What is left of the limits.
    remaining: Limits,
    reader: CollectionReader,
}

impl Elements<'_> {
    /// The collection's type.
    pub fn kind(&self) -> Kind {
        self.reader.kind
    }

    /// Passes the name, value and expiry of each [element](Element::Whole) to `visit`.
    ///
    /// # Errors
    ///
    /// If the collection is damaged, empty or too large, or if `visit` fails.
    pub fn read(
        mut self,
        mut visit: impl FnMut(&[u8], &[u8], Option<i64>) -> Result<(), PayloadError>,
    ) -> Result<(), PayloadError> {
        let mut has_elements = false;
        while let Some(element) = self.reader.read(&mut self.input)? {
            let Element::Whole { name, value, expiry } = element else {
                return Err(PayloadError::TooLarge);
            };
            self.remaining.admit(&name)?;
            if let Some(value) = &value {
                // A score is stored as a number, not as this text.
                let is_score =
                    self.kind() == Kind::SortedSet && value.len() <= SCORE_TEXT_BYTES_MAX;
                let number = value.get(..size_of::<f64>()).filter(|_| is_score);
                self.remaining.admit(number.unwrap_or(value))?;
            }
            visit(&name, &value.unwrap_or_default(), expiry)?;
            has_elements = true;
        }
        ensure(has_elements)
    }
}

/// Checks something that holds for every valid payload.
///
/// # Errors
///
/// [`PayloadError::Damaged`], unless `is_valid`.
pub fn ensure(is_valid: bool) -> Result<(), PayloadError> {
    is_valid.then_some(()).ok_or(PayloadError::Damaged)
}

impl Limits {
    /// Checks a decoded string against both limits.
    pub(super) fn admit(&mut self, string: &[u8]) -> Result<(), PayloadError> {
        let left = &mut self.string_bytes_max;
        *left = left.checked_sub(string.len()).ok_or(PayloadError::TooLarge)?;
        self.charge(string.len() + STRING_OVERHEAD_BYTES)
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), PayloadError> {
        let left = &mut self.total_bytes_max;
        *left = left.checked_sub(bytes).ok_or(PayloadError::TooLarge)?;
        Ok(())
    }
}
