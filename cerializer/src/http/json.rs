//! Parsing of JSON request bodies: zero-copy where possible, and with size limits.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::base64;
use super::problem::{Kind, Problem};

/// The BOM that some programs write at the start of a UTF-8 file.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Maximum characters kept of the parser's message, which quotes the input.
const PARSE_ERROR_CHARS_MAX: usize = 300;

/// The prefix of the error message of [`AtMost`].
const TOO_MANY_ITEMS_ERROR_PREFIX: &str = "more than";

/// Parses `text`, with error messages for common mistakes.
///
/// # Errors
///
/// `text` is not JSON, or does not have the shape of `example`.
pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a [u8], example: &str) -> Result<T, Problem> {
    let text = decode(text)?;
    serde_json::from_str(text)
        .map_err(|error| Problem::bad_request(explain_parse_error(text, error, example)))
}

/// The UTF-8 text of a body, without a byte order mark.
pub(crate) fn decode(body: &[u8]) -> Result<&str, Problem> {
    let text = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    let detail = match text {
        [0x1f, 0x8b, ..] => "this is gzip: decompress it first",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "this is UTF-16: save it as UTF-8",
        [b'-', b'-', ..] => "this is a form: send the file itself as the body",
        _ => {
            return str::from_utf8(text).map_err(|error| {
                let offset = body.len() - text.len() + error.valid_up_to();
                Problem::bad_request(format!("byte {offset} is not UTF-8")).at_offset(offset as u64)
            });
        }
    };
    Err(Problem::new(Kind::BadRequest, detail))
}

fn explain_parse_error(text: &str, error: serde_json::Error, example: &str) -> String {
    // The parser stops at the first unexpected field, but broken syntax is the cause to name.
    let syntax = error.is_data().then(|| serde_json::from_str::<IgnoredAny>(text).err());
    let error = syntax.flatten().unwrap_or(error);
    let why = if error.is_syntax() && is_at_trailing_comma(text, &error) {
        format!("trailing comma at line {} column {}", error.line(), error.column())
    } else {
        error.to_string()
    };
    if let Some((limit, _)) =
        why.split_once(" at line ").filter(|_| why.starts_with(TOO_MANY_ITEMS_ERROR_PREFIX))
    {
        return format!("{limit}: split the batch, command or line into smaller ones");
    }
    // An import counts lines itself; the parser sees each of them as line 1.
    let why = why.replace(" at line 1 column ", " at column ");
    format!("{why:.PARSE_ERROR_CHARS_MAX$}; write JSON such as {example}")
}

/// Whether the parser stopped at a closing brace or bracket that follows a comma.
fn is_at_trailing_comma(text: &str, error: &serde_json::Error) -> bool {
    let lines_before = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let end = lines_before.map(str::len).sum::<usize>() + error.column();
    matches!(
        text.as_bytes().get(..end),
        Some([before @ .., b'}' | b']']) if before.trim_ascii_end().ends_with(b",")
    )
}

/// Whether `text` starts an array, which serde would accept as the fields of a struct.
pub(crate) fn is_array(text: &[u8]) -> bool {
    text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text).trim_ascii_start().starts_with(b"[")
}

/// Whether `text` is exactly one JSON value.
pub(crate) fn is_value(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
}

/// Deserializes a field in which `null` differs from absence.
pub(super) fn keep_null<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// A string that is copied only if it has escapes; serde would copy each one inside an `Option`.
#[derive(Debug, Deserialize)]
pub(crate) struct Str<'a>(#[serde(borrow)] pub Cow<'a, str>);

impl<'a> Str<'a> {
    /// The UTF-8 bytes.
    pub(crate) fn into_bytes(self) -> Cow<'a, [u8]> {
        match self.0 {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        }
    }
}

/// A UTF-8 string in which U+FFFD replaces each unpaired surrogate. JavaScript produces those when
/// it truncates a string, and its Redis clients store the same replacement.
#[derive(Debug)]
pub(crate) struct LossyString<'a>(pub(crate) Cow<'a, [u8]>);

impl<'de: 'a, 'a> Deserialize<'de> for LossyString<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_bytes(LossyStringVisitor).map(Self)
    }
}

/// The serde visitor that reads a `LossyString`.
struct LossyStringVisitor;

impl<'de> Visitor<'de> for LossyStringVisitor {
    type Value = Cow<'de, [u8]>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a string")
    }

    fn visit_borrowed_bytes<E>(self, unescaped: &'de [u8]) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(unescaped))
    }

    /// The parser encodes an unpaired surrogate like a character: three bytes of invalid UTF-8.
    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Self::Value, E> {
        let (mut bytes, mut at) = (bytes.to_vec(), 0);
        while let Err(error) = str::from_utf8(&bytes[at..]) {
            at += error.valid_up_to();
            let Some(surrogate) = bytes[at..].first_chunk_mut::<3>() else { break };
            char::REPLACEMENT_CHARACTER.encode_utf8(surrogate);
        }
        Ok(Cow::Owned(bytes))
    }
}

/// Any bytes: a string, or `{"base64":"..."}`.
#[derive(Debug)]
pub(crate) struct Binary<'a>(pub(crate) Cow<'a, [u8]>);

impl<'de: 'a, 'a> Deserialize<'de> for Binary<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(BinaryVisitor).map(Self)
    }
}

/// The serde visitor that reads a `Binary` in either of its two forms.
struct BinaryVisitor;

impl<'de> Visitor<'de> for BinaryVisitor {
    type Value = Cow<'de, [u8]>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(r#"a string or {"base64":"..."}"#)
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(text.as_bytes()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(text.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Encoded {
            base64: String,
        }
        let encoded = Encoded::deserialize(MapAccessDeserializer::new(map))?;
        let bytes = base64::decode(&encoded.base64);
        bytes.map(Cow::Owned).map_err(|error| A::Error::custom(format!("not base64 ({error})")))
    }
}

/// An array that is rejected as soon as it exceeds `N` items, since a parsed item takes many times
/// the memory of its text.
#[derive(Debug)]
pub(crate) struct AtMost<T, const N: usize>(pub(crate) Vec<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Deserialize<'de> for AtMost<T, N> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(AtMostVisitor(PhantomData))
    }
}

/// The serde visitor that reads an `AtMost`, and fails once there are more than `N` items.
struct AtMostVisitor<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const N: usize> Visitor<'de> for AtMostVisitor<T, N> {
    type Value = AtMost<T, N>;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut all = Vec::new();
        while let Some(item) = items.next_element()? {
            if all.len() == N {
                return Err(A::Error::custom(format!("{TOO_MANY_ITEMS_ERROR_PREFIX} {N} items")));
            }
            all.push(item);
        }
        Ok(AtMost(all))
    }
}
