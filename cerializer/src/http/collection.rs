//! Hashes, lists, sets and sorted sets in an export or import: one chunk per line of JSON.

use std::borrow::Cow;

use piccolo_schema::collection::{Chunk, CollectionType, Kind};
use piccolo_schema::kv::Expiry;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::envelope::{Text, append};
use super::json::{self, AtMost, Binary};
use super::problem::Problem;
use super::{base64, item};

/// Maximum length of a line: a node's longest page, in base64.
pub(crate) const LINE_BYTES_MAX: usize = 32 << 20;
/// Maximum elements per line.
const ELEMENTS_PER_LINE_MAX: usize = 100_000;
/// In a chunk longer than this, UTF-8 text is written in base64 too, since JSON escapes can make it
/// six times as long.
const BASE64_THRESHOLD_BYTES: usize = 2 << 20;

const EXAMPLE_LINE: &str = r#"{"key":"k","type":"hash","elements":[["field","value"]]}"#;

/// A parsed import line that holds a chunk of a collection.
#[derive(Debug)]
pub(crate) struct Line<'a> {
    /// The elements, flattened: [`Kind::width`] strings per element.
    pub(crate) strings: Vec<Cow<'a, [u8]>>,
    /// For each element, its expiry as Unix time in milliseconds. Only a hash field can have one.
    pub(crate) field_expiries: Vec<Option<u64>>,
    key: Cow<'a, [u8]>,
    kind: Kind,
    /// The number of the collection's elements that precede this chunk.
    first_element_index: u64,
    expires_at_ms: Option<u64>,
}

/// One line of an import that holds a chunk of a collection, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CollectionLineJson<'a> {
    #[serde(borrow)]
    key: Binary<'a>,
    r#type: String,
    elements: AtMost<&'a RawValue, ELEMENTS_PER_LINE_MAX>,
    /// The index in the collection of the chunk's first element; 0 if absent.
    offset: Option<u32>,
    ttl_ms: Option<u64>,
    expires_at_ms: Option<i64>,
}

impl<'a> Line<'a> {
    /// Whether `text` is meant as a collection line: an object with `elements`, valid or not.
    pub(crate) fn is_collection_line(text: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct ElementsFieldDetector {
            elements: Option<IgnoredAny>,
        }
        !json::is_array(text)
            && json::parse(text, "")
                .is_ok_and(|probe: ElementsFieldDetector| probe.elements.is_some())
    }

    /// Parses one chunk of a collection. `now_ms` is the Unix time that `ttl_ms` counts from.
    ///
    /// # Errors
    ///
    /// Anything that a node would reject. It is checked here, since the node would have deleted the
    /// old key by then.
    pub(crate) fn parse(text: &'a [u8], now_ms: u64) -> Result<Self, Problem> {
        Self::of(json::parse(text, EXAMPLE_LINE)?, now_ms).map_err(Problem::bad_request)
    }

    /// The key, type, offset and expiry of this chunk.
    pub(crate) fn piece(&self) -> Chunk<'_> {
        let Self { ref key, kind, first_element_index, expires_at_ms, .. } = *self;
        Chunk { key, kind, offset: first_element_index, expires_at_ms }
    }

    /// Validates the fields, and flattens the elements into strings. A `ttl_ms` becomes an absolute
    /// time, counted from `now_ms`.
    fn of(fields: CollectionLineJson<'a>, now_ms: u64) -> Result<Self, String> {
        item::check_key_length(&fields.key.0)?;
        let kind = Kind::plain_named(fields.r#type.as_bytes());
        let kind = kind.ok_or("type: write hash, list, set or zset")?;
        let (mut strings, mut field_expiries) = (Vec::new(), Vec::new());
        for (at, element) in fields.elements.0.into_iter().enumerate() {
            let bad = || format!("elements[{at}]: write {}", element_syntax_hint(kind));
            let mut at_ms = None;
            if parse_element_into(kind, element.get(), &mut strings).is_none() {
                let expiring =
                    serde_json::from_str(element.get()).ok().filter(|_| kind == Kind::Hash);
                let (Binary(field), Binary(value), expiry) = expiring.ok_or_else(bad)?;
                item::expiry(expiry, None).map_err(|why| format!("elements[{at}]: {why}"))?;
                strings.extend([field, value]);
                at_ms = expiry.map(i64::unsigned_abs);
            }
            field_expiries.push(at_ms);
        }
        if strings.is_empty() {
            return Err("elements: must not be empty".to_owned());
        }
        let expires_at_ms = match item::expiry(fields.expires_at_ms, fields.ttl_ms)? {
            Some(Expiry::AtMs(at)) => Some(at),
            Some(Expiry::InMs(ttl_ms)) => Some(now_ms + ttl_ms),
            _ => None,
        };
        let first_element_index = fields.offset.unwrap_or(0).into();
        Ok(Self {
            strings,
            field_expiries,
            key: fields.key.0,
            kind,
            first_element_index,
            expires_at_ms,
        })
    }
}

/// Appends the export line of a chunk. A hash field that has a time in `expiries` gets it as a
/// third item.
pub(crate) fn append_line(
    chunk: &Chunk<'_>,
    strings: &[&[u8]],
    expiries: &[Option<u64>],
    now_ms: u64,
    to: &mut Vec<u8>,
) {
    #[derive(Serialize)]
    struct Pair<'a>(
        &'a Text<'a>,
        &'a Text<'a>,
        #[serde(skip_serializing_if = "Option::is_none")] Option<u64>,
    );

    let is_long = strings.iter().map(|string| string.len()).sum::<usize>() > BASE64_THRESHOLD_BYTES;
    let text = |(at, string)| match (chunk.kind, at % 2) {
        (Kind::SortedSet, 1) => Text::of(string),
        _ if is_long => Text::Bytes { base64: base64::encode(string) },
        _ => Text::of(string),
    };
    let texts: Vec<_> = strings.iter().copied().enumerate().map(text).collect();
    to.extend_from_slice(br#"{"key":"#);
    append(&Text::of(chunk.key), to);
    append_type_and_expiry(chunk.kind.into(), chunk.expires_at_ms, now_ms, to);
    to.extend(format!(r#","offset":{},"elements":"#, chunk.offset).bytes());
    if chunk.kind.width() == 1 {
        append(&texts, to);
    } else {
        let expiries = expiries.iter().copied().chain(std::iter::repeat(None));
        let pairs = texts.as_chunks().0.iter().zip(expiries);
        append(&pairs.map(|([name, value], at)| Pair(name, value, at)).collect::<Vec<_>>(), to);
    }
    to.extend_from_slice(b"}\n");
}

/// Appends the line that reports that the value under `key` is not exported.
pub(crate) fn append_left_out(key: &[u8], of: CollectionType, to: &mut Vec<u8>) {
    to.extend_from_slice(br#"{"key":"#);
    append(&Text::of(key), to);
    to.extend(format!(",\"type\":\"{}\",\"left_out\":true}}\n", type_name(of)).bytes());
}

/// Whether `text` is a line written by [`append_left_out`].
pub(crate) fn is_left_out(text: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct LeftOutFieldDetector {
        left_out: bool,
    }
    !json::is_array(text)
        && json::parse(text, "").is_ok_and(|probe: LeftOutFieldDetector| probe.left_out)
}

/// Appends the type and expiry fields to an object that already has fields.
pub(crate) fn append_type_and_expiry(
    of: CollectionType,
    expires_at_ms: Option<u64>,
    now_ms: u64,
    to: &mut Vec<u8>,
) {
    let expiry = |at: u64| format!(r#"{},"expires_at_ms":{at}"#, at.saturating_sub(now_ms));
    let expiry = expires_at_ms.map_or_else(|| "null".to_owned(), expiry);
    to.extend(format!(r#","type":"{}","ttl_ms":{expiry}"#, type_name(of)).bytes());
}

/// The name of a type in paths, exports and events.
pub(crate) fn type_name(of: CollectionType) -> &'static str {
    match of {
        CollectionType::Json => "json",
        CollectionType::Bloom => "bloom",
        other => other.name(),
    }
}

/// Appends the one or two strings of an element. `None` if it is malformed, its score is NaN, or
/// `kind` is a stream.
fn parse_element_into<'a>(kind: Kind, json: &'a str, to: &mut Vec<Cow<'a, [u8]>>) -> Option<()> {
    match kind {
        Kind::List | Kind::Set => to.push(serde_json::from_str::<Binary<'_>>(json).ok()?.0),
        Kind::Hash => to.extend(serde_json::from_str::<[Binary<'_>; 2]>(json).ok()?.map(|it| it.0)),
        Kind::Stream => return None,
        Kind::SortedSet => {
            let (member, score): (Binary<'_>, &RawValue) = serde_json::from_str(json).ok()?;
            let score = score.get().trim_matches('"').parse::<f64>().ok();
            let score = score.filter(|score| !score.is_nan())?;
            to.extend([member.0, format!("{score:?}").into_bytes().into()]);
        }
    }
    Some(())
}

fn element_syntax_hint(kind: Kind) -> &'static str {
    match kind {
        Kind::List | Kind::Set => r#"a string or {"base64":"..."}"#,
        Kind::Hash => r#"["field","value"] or ["field","value",expires_at_ms]"#,
        Kind::SortedSet => r#"["member",1.5]"#,
        Kind::Stream => "none: streams are not imported",
    }
}
