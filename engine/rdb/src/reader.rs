//! Reads the records of an RDB file in order.

use std::io::BufRead;

use piccolo_schema::collection::Kind;
use piccolo_schema::limits::KEY_BYTES_MAX;

use super::elements::{CollectionReader, Element};
use super::error::RdbError;
use super::header::{HEADER_BYTES, RdbDialect, starts_like_aof};
use super::input::Input;
use super::layout::FieldLayout::{self, Bytes, Module, Numbers, Repeated, Text};
use super::layout::{layout_of_type, skip};
use super::module::{self, DocumentOrFilter, SizeLimits, Skipped};
use super::stream::Part;
use super::stream::read::StreamCursor;

pub(super) const TYPE_STRING: u8 = 0;
/// Redis Enterprise: the LRU position and the slot of the next key (source: librdb).
const OPCODE_ENTERPRISE_LRU: u8 = 107;
const OPCODE_ENTERPRISE_SLOT: u8 = 121;
const OPCODE_VALKEY_SLOT_IMPORT: u8 = 243;
/// Redis 8.6: metadata that modules have attached to the next key.
const OPCODE_KEY_METADATA: u8 = 243;
const OPCODE_SLOT_INFO: u8 = 244;
pub(super) const OPCODE_FUNCTION_LIBRARY: u8 = 245;
const OPCODE_MODULE_DATA: u8 = 247;
const OPCODE_LRU_IDLE_TIME: u8 = 248;
const OPCODE_LFU_FREQUENCY: u8 = 249;
pub(super) const OPCODE_AUX_FIELD: u8 = 250;
const OPCODE_RESIZE_DB: u8 = 251;
pub(super) const OPCODE_EXPIRY_MILLIS: u8 = 252;
const OPCODE_EXPIRY_SECONDS: u8 = 253;
pub(super) const OPCODE_SELECT_DB: u8 = 254;
pub(super) const OPCODE_EOF: u8 = 255;

/// The maximum length of the names and values of the auxiliary fields that the reader uses.
const AUX_FIELD_BYTES_MAX: usize = 16;
/// Length of the hexadecimal EOF mark of a transfer to a replica; `redis-cli --rdb -` leaves it in.
const EOF_MARK_BYTES: usize = 40;

/// Reads an RDB file. The checksum is not verified until [`Record::End`].
#[derive(Debug)]
pub struct Reader<R> {
    input: Input<R>,
    format: RdbDialect,
    /// The number of the database that the file selected last, to which the next keys belong.
    database: u64,
    /// The longest key or string value that is returned. Longer ones are skipped as too long.
    string_bytes_max: usize,
    /// The elements of the most recent record, if that is a collection.
    elements: Option<CollectionReader>,
    reads_streams: bool,
    /// The position in the most recent record, if that is a stream.
    stream: Option<StreamCursor>,
    /// The source of the most recent library, until it is taken.
    library: Option<Vec<u8>>,
    reads_modules: bool,
    /// The key and value of the most recent record, if that has a module's type.
    module: Option<(Vec<u8>, Result<DocumentOrFilter, Skipped>)>,
}

/// A record of an RDB file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// A key with its database, expiry and value.
    Entry(Entry),
    /// A library of Redis functions. [`Reader::take_library`] yields its source.
    Functions,
    /// The file comes from one node of a Redis Cluster. Files before Redis 7.4 do not show that.
    OfCluster,
    /// The file is the base file of an AOF.
    OfAppendOnly,
    /// The last record.
    End {
        /// Whether the file had a checksum. A wrong checksum is an error instead.
        verified: bool,
    },
}

/// A key with its database, expiry and value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The database number.
    pub database: u64,
    /// When the key expires, in milliseconds since 1970.
    pub expiry: Option<i64>,
    /// The key and its value.
    pub content: Content,
}

/// A key and its value, as far as they can be imported.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A key and its string value.
    String(Vec<u8>, Vec<u8>),
    /// A key that holds a collection. [`Reader::element`] yields the elements.
    Collection(Vec<u8>, Kind),
    /// The key or its string value exceeds the length limit.
    TooLong,
    /// A value of the named type, which was skipped unless [`Reader::take_module`] yields it.
    Other(&'static str),
}

impl<R: BufRead> Reader<R> {
    /// Reads the header. Strings of more than `string_bytes_max` will be [`Content::TooLong`].
    ///
    /// # Errors
    ///
    /// If the header is not that of an RDB file of a known version.
    pub fn new(source: R, string_bytes_max: usize) -> Result<Self, RdbError> {
        let mut input = Input::new(source);
        let format = RdbDialect::of(&input.read_up_to(HEADER_BYTES)?)?;
        Ok(Self {
            input,
            format,
            database: 0,
            string_bytes_max,
            elements: None,
            reads_streams: false,
            stream: None,
            library: None,
            reads_modules: false,
            module: None,
        })
    }

    /// Yields streams as [`Content::Collection`], to be read with [`Self::stream_part`], instead of
    /// skipping them.
    #[must_use]
    pub fn with_streams(self) -> Self {
        Self { reads_streams: true, ..self }
    }

    /// Reads each JSON document and Bloom filter whole, for [`Self::take_module`]. The length limit
    /// applies to a document's text, but not to a filter.
    #[must_use]
    pub fn with_modules(self) -> Self {
        Self { reads_modules: true, ..self }
    }

    /// Bytes read so far.
    pub fn position(&self) -> u64 {
        self.input.position()
    }

    /// Reads the next record. Must not be called after [`Record::End`] or after an error.
    ///
    /// # Errors
    ///
    /// If the file is truncated, damaged or unreadable, or holds an unknown type.
    pub fn record(&mut self) -> Result<Record, RdbError> {
        while self.element()?.is_some() || self.stream_part()?.is_some() {}
        self.module = None;
        let mut expiry = None;
        loop {
            match self.input.read_byte()? {
                OPCODE_EXPIRY_MILLIS => expiry = Some(i64::from_le_bytes(self.input.read_array()?)),
                OPCODE_EXPIRY_SECONDS => {
                    expiry = Some(i64::from(i32::from_le_bytes(self.input.read_array()?)) * 1000);
                }
                OPCODE_SELECT_DB => self.database = self.input.read_length_encoded()?,
                OPCODE_LFU_FREQUENCY => self.input.skip(1)?,
                OPCODE_LRU_IDLE_TIME | OPCODE_ENTERPRISE_LRU | OPCODE_ENTERPRISE_SLOT => {
                    self.skip(&[Numbers(1)])?;
                }
                OPCODE_RESIZE_DB => self.skip(&[Numbers(2)])?,
                OPCODE_MODULE_DATA => self.skip(&[Numbers(1), Module])?,
                OPCODE_VALKEY_SLOT_IMPORT if self.format == RdbDialect::Valkey => {
                    self.skip(&[Text, Repeated(&[Numbers(2)])])?;
                }
                OPCODE_KEY_METADATA => self.skip(&[Repeated(&[Bytes(4), Module])])?,
                OPCODE_SLOT_INFO => return self.skip(&[Numbers(3)]).map(|()| Record::OfCluster),
                OPCODE_FUNCTION_LIBRARY => {
                    self.library = self.input.read_string(self.string_bytes_max)?;
                    return Ok(Record::Functions);
                }
                OPCODE_AUX_FIELD => {
                    if let Some(record) = self.read_aux_field()? {
                        return Ok(record);
                    }
                }
                OPCODE_EOF => return self.read_trailer(),
                code => {
                    let content = self.read_key_and_value(code)?;
                    return Ok(Record::Entry(Entry { database: self.database, expiry, content }));
                }
            }
        }
    }

    /// The source of the last [`Record::Functions`]; `None` if it exceeds the length limit.
    pub fn take_library(&mut self) -> Option<Vec<u8>> {
        self.library.take()
    }

    /// The key and value of the last [`Content::Other`], if it has a module's type. Needs
    /// [`Self::with_modules`].
    pub fn take_module(&mut self) -> Option<(Vec<u8>, Result<DocumentOrFilter, Skipped>)> {
        self.module.take()
    }

    /// Reads the next element of the current record. Elements left unread are still validated.
    ///
    /// # Errors
    ///
    /// As [`Self::record`].
    pub fn element(&mut self) -> Result<Option<Element>, RdbError> {
        self.elements.as_mut().map_or(Ok(None), |elements| elements.read(&mut self.input))
    }

    /// Reads the next part of the current record, if that is a stream.
    ///
    /// # Errors
    ///
    /// As [`Self::record`].
    pub fn stream_part(&mut self) -> Result<Option<Part>, RdbError> {
        self.stream.as_mut().map_or(Ok(None), |stream| stream.read(&mut self.input))
    }

    /// Reads a key and its value of RDB type `code`. Of a collection it reads only the header, and
    /// leaves the elements to `element`. A type that is not imported is skipped.
    fn read_key_and_value(&mut self, code: u8) -> Result<Content, RdbError> {
        let key_bytes_max = self.string_bytes_max.min(KEY_BYTES_MAX);
        self.elements = CollectionReader::for_rdb_type(code, self.format);
        self.stream = StreamCursor::for_rdb_type(code, self.format).filter(|_| self.reads_streams);
        if self.stream.is_some() {
            let key = self.input.read_string(key_bytes_max)?;
            return Ok(key.map_or(Content::TooLong, |key| Content::Collection(key, Kind::Stream)));
        }
        if let Some(elements) = &mut self.elements {
            let key = self.input.read_string(key_bytes_max)?;
            elements.read_collection_header(&mut self.input)?;
            return Ok(key.map_or(Content::TooLong, |key| Content::Collection(key, elements.kind)));
        }
        if code == TYPE_STRING {
            let key = self.input.read_string(key_bytes_max)?;
            let pair = key.zip(self.input.read_string(self.string_bytes_max)?);
            return Ok(pair.map_or(Content::TooLong, |(key, value)| Content::String(key, value)));
        }
        let at = self.position() - 1;
        let (name, parts) =
            layout_of_type(code, self.format).ok_or(RdbError::UnknownType { at, code })?;
        if code == module::VALUE_TYPE.code && self.reads_modules {
            let key = self.input.read_string(key_bytes_max)?;
            let limits =
                SizeLimits { text_bytes_max: self.string_bytes_max, bitmap_bytes_max: usize::MAX };
            self.module = key.zip(Some(module::read(&mut self.input, limits)?));
            return Ok(if self.module.is_some() { Content::Other(name) } else { Content::TooLong });
        }
        self.skip(&[Text])?;
        self.skip(parts).map(|()| Content::Other(name))
    }

    /// Reads an auxiliary field. Returns a record only if it marks an AOF base or a cluster node.
    fn read_aux_field(&mut self) -> Result<Option<Record>, RdbError> {
        let name = self.input.read_string(AUX_FIELD_BYTES_MAX)?;
        let value = self.input.read_string(AUX_FIELD_BYTES_MAX)?;
        Ok(match (name.as_deref(), value.as_deref()) {
            (Some(b"aof-base"), Some(b"1")) => Some(Record::OfAppendOnly),
            (Some(b"slot-info"), _) => Some(Record::OfCluster),
            _ => None,
        })
    }

    /// Verifies the checksum, unless it is absent or zero, and that nothing follows it but the EOF
    /// mark of a transfer to a replica.
    fn read_trailer(&mut self) -> Result<Record, RdbError> {
        let found = self.input.checksum();
        // A server with `rdbchecksum no` writes zero.
        let written = if self.format.has_checksum() {
            u64::from_le_bytes(self.input.read_array()?)
        } else {
            0
        };
        if written != 0 && written != found {
            return Err(RdbError::Checksum);
        }
        let rest = self.input.read_up_to(EOF_MARK_BYTES + 1)?;
        let is_mark = rest.len() == EOF_MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        if rest.is_empty() || is_mark {
            Ok(Record::End { verified: written != 0 })
        } else if starts_like_aof(&rest) {
            Err(RdbError::AppendOnly)
        } else {
            Err(self.input.corruption_error("data follows the end marker"))
        }
    }

    fn skip(&mut self, parts: &[FieldLayout]) -> Result<(), RdbError> {
        skip(&mut self.input, parts)
    }
}
