//! Validates JSON and writes its normalized text in one pass, without building a tree.
//!
//! The parser is serde_json's, as in RedisJSON, so errors have the same words and positions.

use std::fmt;

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use crate::duplicates::Duplicates;
use crate::limits::DEPTH_MAX;
use crate::number::Number;
use crate::string::write_string;

/// Input that is not JSON, or is nested too deeply. The message ends with the position.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ParseError {
    message: String,
    line: usize,
    column: usize,
    is_too_deep: bool,
}

impl ParseError {
    /// The line of the error, from 1.
    pub fn line(&self) -> usize {
        self.line
    }

    /// The number of bytes that were read in that line.
    pub fn column(&self) -> usize {
        self.column
    }

    /// Whether the input exceeds [`DEPTH_MAX`].
    pub fn is_too_deep(&self) -> bool {
        self.is_too_deep
    }
}

/// What the parser has noticed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Findings {
    /// If the input is an array, the index of its first element that repeats a name. The text does
    /// not show that, but it makes a JSON Patch invalid.
    pub(crate) element_with_repeated_name: Option<usize>,
    /// The number of members of the widest object.
    pub(crate) member_count_max: usize,
}

pub(crate) fn normalize(input: &[u8]) -> Result<(Vec<u8>, Findings), ParseError> {
    let out = Vec::with_capacity(input.len() + 1);
    let mut writer = Writer {
        out,
        depth: 0,
        duplicates: Duplicates::default(),
        index_in_root: 0,
        findings: Findings::default(),
    };
    // Validating all input at once is faster. The other reader finds the position of a bad byte.
    let result = match str::from_utf8(input) {
        Ok(input) => writer.copy_all(serde_json::Deserializer::from_str(input)),
        Err(_) => writer.copy_all(serde_json::Deserializer::from_slice(input)),
    };
    match result {
        Ok(()) => Ok((writer.duplicates.resolve(writer.out), writer.findings)),
        Err(error) => Err(ParseError {
            message: error.to_string(),
            line: error.line(),
            column: error.column(),
            is_too_deep: writer.depth > DEPTH_MAX,
        }),
    }
}

struct Writer {
    out: Vec<u8>,
    depth: usize,
    duplicates: Duplicates,
    index_in_root: usize,
    findings: Findings,
}

impl Writer {
    fn copy_all<'de>(
        &mut self,
        mut parser: serde_json::Deserializer<impl serde_json::de::Read<'de>>,
    ) -> serde_json::Result<()> {
        parser.disable_recursion_limit();
        self.deserialize(&mut parser)?;
        self.check_size::<serde_json::Error>()?;
        parser.end()
    }

    fn check_size<E: de::Error>(&self) -> Result<(), E> {
        u32::try_from(self.out.len()).map(drop).map_err(|_| E::custom("the text exceeds 4 GiB"))
    }

    fn open<E: de::Error>(&mut self, bracket: u8) -> Result<(), E> {
        self.depth += 1;
        self.out.push(bracket);
        if self.depth > DEPTH_MAX { Err(E::custom("recursion limit exceeded")) } else { Ok(()) }
    }

    fn close(&mut self, bracket: u8) {
        self.depth -= 1;
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}

impl<'de> DeserializeSeed<'de> for &mut Writer {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Writer {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.out.extend_from_slice(b"null");
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.out.extend_from_slice(if value { b"true" } else { b"false" });
        Ok(())
    }

    fn visit_i64<E>(self, value: i64) -> Result<(), E> {
        Number::Integer(value).write(&mut self.out);
        Ok(())
    }

    fn visit_u64<E>(self, value: u64) -> Result<(), E> {
        Number::Unsigned(value).write(&mut self.out);
        Ok(())
    }

    fn visit_f64<E>(self, value: f64) -> Result<(), E> {
        Number::Float(value).write(&mut self.out);
        Ok(())
    }

    /// The parser lends only a string that has no escapes, and such a string needs none.
    #[inline]
    fn visit_borrowed_str<E>(self, content: &'de str) -> Result<(), E> {
        self.out.push(b'"');
        self.out.extend_from_slice(content.as_bytes());
        self.out.push(b'"');
        Ok(())
    }

    fn visit_str<E>(self, content: &str) -> Result<(), E> {
        write_string(content, &mut self.out);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        self.open(b'[')?;
        while elements.next_element_seed(&mut *self)?.is_some() {
            self.out.push(b',');
            self.index_in_root += usize::from(self.depth == 1);
        }
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.open(b'{')?;
        let (mut start, mut count) = (self.out.len(), 0);
        while members.next_key_seed(&mut *self)?.is_some() {
            let name = start..self.out.len();
            self.out.push(b':');
            members.next_value_seed(&mut *self)?;
            self.duplicates.end_member(&self.out, name);
            self.out.push(b',');
            (start, count) = (self.out.len(), count + 1);
        }
        self.check_size::<A::Error>()?;
        if self.duplicates.end_object(&self.out, count) && self.depth == 2 {
            self.findings.element_with_repeated_name.get_or_insert(self.index_in_root);
        }
        self.findings.member_count_max = self.findings.member_count_max.max(count);
        self.close(b'}');
        Ok(())
    }
}
