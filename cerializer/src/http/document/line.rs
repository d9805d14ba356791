//! A document in an export or import: one line of JSON, which embeds it as the member `document`.

use std::borrow::Cow;

use piccolo_schema::collection::CollectionType;
use piccolo_schema::kv::Expiry;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::http::envelope::{Text, append};
use crate::http::json::{self, Binary};
use crate::http::problem::Problem;
use crate::http::{collection, item};

const EXAMPLE_LINE: &str = r#"{"key":"k","type":"json","document":{"a":1}}"#;

/// A parsed import line.
pub(crate) struct DocumentLine<'a> {
    pub(crate) key: Cow<'a, [u8]>,
    pub(crate) document: &'a [u8],
    pub(crate) expiry: Expiry,
}

/// A line before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DocumentLineJson<'a> {
    #[serde(borrow)]
    key: Binary<'a>,
    r#type: Option<String>,
    document: &'a RawValue,
    ttl_ms: Option<u64>,
    expires_at_ms: Option<i64>,
}

impl<'a> DocumentLine<'a> {
    /// Whether `text` is an object with a `document`, valid or not.
    pub(crate) fn is_document_line(text: &[u8]) -> bool {
        #[derive(Deserialize)]
        struct DocumentFieldDetector {
            #[serde(rename = "document")]
            _document: IgnoredAny,
        }
        !json::is_array(text) && json::parse::<DocumentFieldDetector>(text, "").is_ok()
    }

    pub(crate) fn parse(text: &'a [u8]) -> Result<Self, Problem> {
        Self::of(json::parse(text, EXAMPLE_LINE)?).map_err(Problem::bad_request)
    }

    fn of(fields: DocumentLineJson<'a>) -> Result<Self, String> {
        item::check_key_length(&fields.key.0)?;
        if fields.r#type.is_some_and(|name| name != collection::type_name(CollectionType::Json)) {
            return Err("type: write json for a document".to_owned());
        }
        let expiry = item::expiry(fields.expires_at_ms, fields.ttl_ms)?.unwrap_or_default();
        Ok(Self { key: fields.key.0, document: fields.document.get().as_bytes(), expiry })
    }
}

/// Appends an export line up to the document's text.
pub(crate) fn append_start(key: &[u8], expires_at_ms: Option<u64>, now_ms: u64, to: &mut Vec<u8>) {
    to.extend_from_slice(br#"{"key":"#);
    append(&Text::of(key), to);
    collection::append_type_and_expiry(CollectionType::Json, expires_at_ms, now_ms, to);
    to.extend_from_slice(br#","document":"#);
}
