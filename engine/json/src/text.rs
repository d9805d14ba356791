//! A value that is not stored: an argument, a patch, or a copy.

use std::fmt;
use std::sync::OnceLock;

use crate::normalize::{Findings, ParseError, normalize};
use crate::number::Number;
use crate::split::Capacity;
use crate::string::write_string;
use crate::value::Value;

/// A longer text is read through a tree. Otherwise, each level of a recursive traversal, and each
/// comparison with another value, would scan all of it again.
const SCANNED_BYTES_MAX: usize = 8 << 10;

/// Valid JSON as RedisJSON prints it: without whitespace or duplicate names, and with one spelling
/// for each string and number.
#[derive(Clone)]
pub struct Text {
    bytes: Vec<u8>,
    list: OnceLock<Vec<Vec<u8>>>,
    pub(crate) findings: Findings,
}

impl Text {
    /// Validates and normalizes JSON. The result can be longer: `1e3` becomes `1000.0`. A repeated
    /// name keeps its first position and its last value.
    ///
    /// # Errors
    ///
    /// If the input is not one JSON value in UTF-8, or exceeds [`DEPTH_MAX`](crate::DEPTH_MAX).
    pub fn parse(input: &[u8]) -> Result<Self, ParseError> {
        let (bytes, findings) = normalize(input)?;
        Ok(Self { bytes, list: OnceLock::new(), findings })
    }

    /// A string.
    pub fn string(content: &str) -> Self {
        let mut bytes = Vec::with_capacity(content.len() + 2);
        write_string(content, &mut bytes);
        Self::of_normalized(bytes)
    }

    /// A number; `None` if it is not finite.
    pub fn number(number: Number) -> Option<Self> {
        let mut bytes = Vec::new();
        number.write(&mut bytes);
        number.to_f64().is_finite().then(|| Self::of_normalized(bytes))
    }

    pub(crate) fn of_normalized(bytes: Vec<u8>) -> Self {
        Self { bytes, list: OnceLock::new(), findings: Findings::default() }
    }

    /// The text, in UTF-8.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The text, in UTF-8.
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// The number of members of the widest object, if the text was parsed; otherwise 0.
    pub fn member_count_max(&self) -> usize {
        self.findings.member_count_max
    }

    /// The whole value. The first call on a long text copies it into pieces.
    pub fn root(&self) -> Value<'_> {
        if self.bytes.len() <= SCANNED_BYTES_MAX {
            Value::of_normalized(&self.bytes)
        } else {
            Value::root(self.list.get_or_init(|| self.to_list()))
        }
    }

    /// Pushes the elements of a [`List`](crate::List) with this text, which must be below 4 GiB.
    pub fn for_each_element(&self, push: &mut dyn FnMut(&[u8])) {
        Capacity::DEFAULT.build(0, &self.bytes, push);
    }

    /// A [`List`](crate::List) with this text.
    pub fn to_list(&self) -> Vec<Vec<u8>> {
        let mut list = Vec::new();
        self.for_each_element(&mut |element| list.push(element.to_vec()));
        list
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Text {}

impl fmt::Display for Text {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&String::from_utf8_lossy(&self.bytes))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Text({self})")
    }
}
