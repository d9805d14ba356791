//! The JSON envelope of a value: key, value, version, expiry and content type.

use serde::Serialize;

use super::{base64, meta, tag};

/// The metadata of an entry.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EntryMeta<'a> {
    /// Changes with every write.
    pub(crate) version: u64,
    /// The remaining time to live, if the entry expires.
    pub(crate) ttl_ms: Option<u64>,
    /// The Unix time of expiry, if the entry expires.
    pub(crate) expires_at_ms: Option<u64>,
    /// Content type and encoding: see [`meta`].
    pub(crate) meta: &'a [u8],
}

impl<'a> EntryMeta<'a> {
    /// Builds it from a node's answer, where `expires_at_ms` is 0 for no expiry. `now_ms` is called
    /// only if the entry expires.
    pub(crate) fn new(
        version: u64,
        expires_at_ms: u64,
        meta: &'a [u8],
        now_ms: impl Fn() -> u64,
    ) -> Self {
        let expires_at_ms = (expires_at_ms != 0).then_some(expires_at_ms);
        let ttl_ms = expires_at_ms.map(|at| at.saturating_sub(now_ms()));
        Self { version, ttl_ms, expires_at_ms, meta }
    }
}

/// Bytes in JSON: a string if they are UTF-8, else `{"base64": "..."}`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Text<'a> {
    /// UTF-8.
    Plain(&'a str),
    /// Anything else.
    Bytes {
        /// The bytes in base64.
        base64: String,
    },
}

impl<'a> Text<'a> {
    /// Picks the variant that fits `bytes`.
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Plain(text),
            Err(_) => Self::Bytes { base64: base64::encode(bytes) },
        }
    }
}

/// Returns a line of JSON with the key, the value and its metadata.
pub(crate) fn write(key: &[u8], value: &[u8], entry_meta: &EntryMeta<'_>) -> Vec<u8> {
    let mut text = vec![b'{'];
    append_fields(key, value, entry_meta, &mut text);
    text.extend_from_slice(b"}\n");
    text
}

/// Appends the fields of an envelope, without its braces.
pub(crate) fn append_fields(
    key: &[u8],
    value: &[u8],
    entry_meta: &EntryMeta<'_>,
    to: &mut Vec<u8>,
) {
    append_text_field(r#""key":"#, key, to);
    let value = Text::of(value);
    let (value, encoding) = match &value {
        Text::Plain(text) => (*text, r#","encoding":"utf-8""#),
        Text::Bytes { base64 } => (base64.as_str(), r#","encoding":"base64""#),
    };
    append_field(r#","value":"#, &value, to);
    to.extend_from_slice(encoding.as_bytes());
    append_entry_meta(entry_meta, to);
}

/// As [`append_fields`], but embeds a value that is JSON as it is.
pub(crate) fn append_fields_embedding_json(
    key: &[u8],
    value: &[u8],
    entry_meta: &EntryMeta<'_>,
    to: &mut Vec<u8>,
) {
    if !super::json::is_value(value) {
        return append_fields(key, value, entry_meta, to);
    }
    append_text_field(r#""key":"#, key, to);
    for part in [br#","value":"#, value, br#","encoding":"json""#] {
        to.extend_from_slice(part);
    }
    append_entry_meta(entry_meta, to);
}

/// The text before and after the base64 value in an envelope, for streaming a long value.
pub(crate) fn around_base64(key: &[u8], entry_meta: &EntryMeta<'_>) -> (Vec<u8>, Vec<u8>) {
    let (mut before, mut after) = (Vec::new(), br#"","encoding":"base64""#.to_vec());
    append_text_field(r#"{"key":"#, key, &mut before);
    before.extend_from_slice(br#","value":""#);
    append_entry_meta(entry_meta, &mut after);
    after.extend_from_slice(b"}\n");
    (before, after)
}

/// Appends the fields `version` and `ttl_ms`, and those of `expires_at_ms`, `content_type` and
/// `content_encoding` that are set, each after a comma.
fn append_entry_meta(entry_meta: &EntryMeta<'_>, to: &mut Vec<u8>) {
    let digits_at = to.len() + r#","version":""#.len();
    to.extend_from_slice(br#","version":"0123456789abcdef","ttl_ms":"#);
    tag::write_version_hex(entry_meta.version, &mut to[digits_at..]);
    match entry_meta.ttl_ms {
        Some(ms) => append(&ms, to),
        None => to.extend_from_slice(b"null"),
    }
    if let Some(at) = entry_meta.expires_at_ms {
        append_field(r#","expires_at_ms":"#, &at, to);
    }
    let (kind, encoding) = meta::split(entry_meta.meta);
    if !kind.is_empty() {
        append_text_field(r#","content_type":"#, kind, to);
    }
    if let Some(encoding) = encoding {
        append_text_field(r#","content_encoding":"#, encoding, to);
    }
}

/// Appends `prefix`, the field's name with its punctuation, and then `value` in JSON.
#[inline]
fn append_field(prefix: &str, value: &impl Serialize, to: &mut Vec<u8>) {
    to.extend_from_slice(prefix.as_bytes());
    append(value, to);
}

/// Appends `prefix`, then `bytes` as a JSON string, or as a base64 object if they are not UTF-8.
#[inline]
fn append_text_field(prefix: &str, bytes: &[u8], to: &mut Vec<u8>) {
    append_field(prefix, &Text::of(bytes), to);
}

/// An upper bound on the length of what [`write()`] returns.
pub(crate) fn bytes_max(key: &[u8], value: &[u8], meta: &[u8]) -> usize {
    let meta_bytes = if meta.is_empty() { 0 } else { 6 * meta.len() + OVERHEAD_BYTES };
    json_encoded_length(key) + json_encoded_length(value) + meta_bytes + OVERHEAD_BYTES
}

/// An upper bound on [`bytes_max`] that uses only the lengths, without scanning the contents.
pub(crate) fn bytes_worst(key: &[u8], value: &[u8], meta: &[u8]) -> usize {
    6 * (key.len() + value.len() + meta.len()) + 2 * OVERHEAD_BYTES
}

/// The length of `bytes` as a JSON string, or in base64 if they are not UTF-8.
pub(super) fn json_encoded_length(bytes: &[u8]) -> usize {
    if std::str::from_utf8(bytes).is_err() {
        return bytes.len().div_ceil(3) * 4;
    }
    let escaped = |byte: &u8| match byte {
        b'"' | b'\\' => 2,
        0..0x20 => 6,
        _ => 1,
    };
    bytes.iter().map(escaped).sum()
}

/// An upper bound on an envelope's overhead: field names, numbers and punctuation.
pub(crate) const OVERHEAD_BYTES: usize = 160;

/// `body` in JSON, with a final line feed for terminals.
pub(crate) fn json(body: &impl Serialize) -> Vec<u8> {
    let mut text = Vec::new();
    append(body, &mut text);
    text.push(b'\n');
    text
}

/// Appends `value` in JSON.
pub(crate) fn append(value: &impl Serialize, to: &mut Vec<u8>) {
    // Cannot fail: our types hold only strings and numbers.
    serde_json::to_writer(to, value).unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn entry_meta(version: u64, ttl_ms: Option<u64>) -> EntryMeta<'static> {
        EntryMeta { version, ttl_ms, ..EntryMeta::default() }
    }

    #[test]
    fn text_stays_text_and_the_rest_is_base64() {
        let text = |key: &[u8], value: &[u8], ttl| {
            String::from_utf8(write(key, value, &entry_meta(255, ttl))).unwrap()
        };
        assert_eq!(
            text(b"a/b", b"h\"i", Some(9)),
            "{\"key\":\"a/b\",\"value\":\"h\\\"i\",\"encoding\":\"utf-8\",\
             \"version\":\"00000000000000ff\",\"ttl_ms\":9}\n"
        );
        assert_eq!(
            text(b"\xff", b"\xff\xfe", None),
            "{\"key\":{\"base64\":\"/w==\"},\"value\":\"//4=\",\"encoding\":\"base64\",\
             \"version\":\"00000000000000ff\",\"ttl_ms\":null}\n"
        );
    }

    #[test]
    fn each_byte_amid_text_is_written_as_serde_writes_it() {
        for bytes in (0..=u8::MAX).map(|byte| [b'a', byte, b'z']) {
            let mut ours = Vec::new();
            append_text_field("", &bytes, &mut ours);
            assert_eq!(ours, serde_json::to_vec(&Text::of(&bytes)).unwrap());
        }
    }

    #[test]
    fn the_length_bound_includes_escapes() {
        let (key, value) = (&[b'"'; 100], [1; 1000]);
        let longest =
            EntryMeta { expires_at_ms: Some(u64::MAX), ..entry_meta(u64::MAX, Some(u64::MAX)) };
        let bytes = write(key, &value, &longest).len();
        assert!((bytes..bytes + 64).contains(&bytes_max(key, &value, b"")), "{bytes}");
    }

    proptest! {
        #[test]
        fn any_value_round_trips_through_its_envelope(key: Vec<u8>, value: Vec<u8>, version: u64) {
            let text = write(&key, &value, &entry_meta(version, None));
            prop_assert!(text.len() <= bytes_max(&key, &value, b""));
            prop_assert!(bytes_max(&key, &value, b"a") <= bytes_worst(&key, &value, b"a"));
            let read: serde_json::Value = serde_json::from_slice(&text).unwrap();
            let shown = read["value"].as_str().unwrap();
            if read["encoding"] == "utf-8" {
                prop_assert_eq!(shown.as_bytes(), &value);
            } else {
                prop_assert_eq!(shown, base64::encode(&value));
            }
        }
    }
}
