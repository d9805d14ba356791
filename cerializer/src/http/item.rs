//! Parses operations from JSON: the items of a batch, and the lines of an import.

use std::borrow::Cow;

use piccolo_schema::database::Database;
use piccolo_schema::kv::{Condition, Expiry};
use piccolo_schema::limits::KEY_BYTES_MAX;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::json::{self, AtMost, Binary, Str};
use super::long_value::LongValue;
use super::operation::{Action, Operation, Put};
use super::problem::Problem;
use super::ttl::TTL_MS_MAX;
use super::{base64, meta, tag};

/// Maximum operations per batch.
pub(crate) const BATCH_ITEMS_MAX: usize = 1000;

/// A value with more bytes of JSON than this is decoded in chunks.
const CHUNKED_DECODE_THRESHOLD_BYTES: usize = 1 << 20;

/// Parses the operations of a batch. With `has_json_values`, a `put` that names no other encoding
/// stores JSON text.
///
/// # Errors
///
/// Names the first invalid item.
pub(crate) fn batch(
    database: Database,
    text: &[u8],
    has_json_values: bool,
) -> Result<Vec<Operation<'_>>, Problem> {
    if json::is_array(text) {
        return Err(Problem::bad_request(r#"put the array into an object: {"ops":[...]}"#));
    }
    let batch: BatchRequestJson<'_> = json::parse(text, r#"{"ops":[{"op":"get","key":"k"}]}"#)?;
    let mut operations = Vec::with_capacity(batch.ops.0.len());
    for (at, item) in batch.ops.0.into_iter().enumerate() {
        let bad = |why| Problem::bad_request(format!("ops[{at}]: {why}"));
        operations.push(item.into_operation(database, has_json_values).map_err(bad)?);
    }
    Ok(operations)
}

/// Parses an import line into its put. With `keep_existing`, the put applies only if the key is
/// absent.
///
/// # Errors
///
/// The line is not a valid key with a string value.
pub(crate) fn line(
    database: Database,
    text: &[u8],
    keep_existing: bool,
) -> Result<Operation<'_>, Problem> {
    if json::is_array(text) {
        let detail = "this is an array: write one item per line, as jq -c '.[]' does";
        return Err(Problem::bad_request(detail));
    }
    let example = r#"{"key":"k","value":"v"}, one per line (curl -d joins lines, -T does not)"#;
    let line: StringImportLine<'_> = json::parse(text, example)?;
    if line.r#type.is_some_and(|name| name.0 != "string") {
        let detail = "type: write string with a value, json with a document, or hash, list, set or \
                      zset with elements";
        return Err(Problem::bad_request(detail));
    }
    let item = UnvalidatedOperation {
        op: Some(OperationName::Put),
        key: line.key,
        value: line.value,
        encoding: line.encoding,
        content_type: line.content_type,
        content_encoding: line.content_encoding,
        ttl_ms: line.ttl_ms,
        expires_at_ms: line.expires_at_ms,
        by: None,
        version: None,
        if_version: None,
        if_exists: keep_existing.then_some(false),
    };
    item.into_operation(database, false).map_err(Problem::bad_request)
}

pub(super) fn check_key_length(key: &[u8]) -> Result<(), String> {
    let fits = key.len() <= KEY_BYTES_MAX;
    fits.then_some(()).ok_or_else(|| format!("the key exceeds {KEY_BYTES_MAX} bytes"))
}

/// Validates the fields `expires_at_ms` and `ttl_ms`; `None` if neither is given. The absolute time
/// takes precedence, so a key that has expired since its export stays expired.
pub(super) fn expiry(at_ms: Option<i64>, ttl_ms: Option<u64>) -> Result<Option<Expiry>, String> {
    match (at_ms, ttl_ms) {
        // Read as milliseconds, this is in 1970 and would delete the key.
        (Some(1_000_000_000..10_000_000_000), _) => {
            Err("expires_at_ms: these are seconds, write milliseconds".to_owned())
        }
        (Some(at @ 1..), _) => Ok(Some(Expiry::AtMs(at as u64))),
        (Some(_), _) => Err("expires_at_ms: write milliseconds since 1970".to_owned()),
        (None, Some(ms @ 1..=TTL_MS_MAX)) => Ok(Some(Expiry::InMs(ms))),
        (None, Some(_)) => Err(format!("ttl_ms: write 1 to {TTL_MS_MAX}")),
        (None, None) => Ok(None),
    }
}

/// The body of a batch request, before its operations are validated.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct BatchRequestJson<'a> {
    #[serde(borrow)]
    ops: AtMost<UnvalidatedOperation<'a>, BATCH_ITEMS_MAX>,
}

/// An import line that holds a string value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct StringImportLine<'a> {
    #[serde(borrow)]
    key: Binary<'a>,
    value: Option<&'a RawValue>,
    r#type: Option<Str<'a>>,
    encoding: Option<ValueEncoding>,
    content_type: Option<Binary<'a>>,
    content_encoding: Option<Binary<'a>>,
    ttl_ms: Option<u64>,
    expires_at_ms: Option<i64>,
    /// An export has versions, but only a node can assign one.
    #[serde(rename = "version")]
    _version: Option<Str<'a>>,
}

/// One batch item. An operation takes out the fields that it uses; any field left is an error.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct UnvalidatedOperation<'a> {
    op: Option<OperationName>,
    #[serde(borrow)]
    key: Binary<'a>,
    #[serde(default, deserialize_with = "json::keep_null")]
    value: Option<&'a RawValue>,
    encoding: Option<ValueEncoding>,
    content_type: Option<Binary<'a>>,
    content_encoding: Option<Binary<'a>>,
    ttl_ms: Option<u64>,
    expires_at_ms: Option<i64>,
    /// The amount that `incr` adds.
    by: Option<i64>,
    /// Never valid: parsed only so that the error can say that the operation takes no `version`.
    version: Option<Str<'a>>,
    if_version: Option<Str<'a>>,
    /// The precondition that the key exists (true), or does not exist (false).
    if_exists: Option<bool>,
}

/// The `op` field of an item.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OperationName {
    Get,
    Put,
    Delete,
    Incr,
    Append,
    Expire,
    Persist,
    Getdel,
}

/// The `encoding` field of an item: how its value is written.
#[derive(Clone, Copy, Deserialize)]
enum ValueEncoding {
    #[serde(rename = "utf-8")]
    Utf8,
    #[serde(rename = "base64")]
    Base64,
    #[serde(rename = "json")]
    Json,
}

impl<'a> UnvalidatedOperation<'a> {
    fn into_operation(
        mut self,
        database: Database,
        has_json_values: bool,
    ) -> Result<Operation<'a>, String> {
        check_key_length(&self.key.0)?;
        let takes_json = has_json_values && matches!(self.op, Some(OperationName::Put));
        let is_json = match self.encoding {
            Some(ValueEncoding::Json) if !takes_json => {
                return Err("encoding: json is only for put in /v1/batch?encoding=json".to_owned());
            }
            Some(ValueEncoding::Json) | None => takes_json,
            Some(_) => false,
        };
        self.value.take_if(|value| !is_json && value.get() == "null");
        let action = match self.op.ok_or("op is missing")? {
            OperationName::Put if is_json => self.take_json_put()?,
            OperationName::Get => Action::Get,
            OperationName::Getdel => Action::GetDelete(self.take_condition()?),
            OperationName::Put
                if let Some(json) = self
                    .value
                    .take_if(|json| json.get().len() > CHUNKED_DECODE_THRESHOLD_BYTES) =>
            {
                let value = LongValue::of(json.get(), self.take_is_base64());
                let value = value.ok_or("value is not a string in the given encoding")?;
                Action::PutLong(value.into(), self.take_put_options()?, self.take_condition()?)
            }
            OperationName::Put => {
                Action::Put(self.value()?, self.take_put_options()?, self.take_condition()?)
            }
            OperationName::Delete => Action::Delete(self.take_condition()?),
            OperationName::Incr => Action::Increment(self.by.take().unwrap_or(1)),
            OperationName::Append => Action::Append(self.value()?),
            OperationName::Persist => Action::Expire(Expiry::Never, self.take_condition()?),
            OperationName::Expire => Action::Expire(
                self.take_expiry()?.ok_or("ttl_ms is missing")?,
                self.take_condition()?,
            ),
        };
        match self.first_unused_field_name() {
            Some(name) => Err(format!("this operation takes no {name}")),
            None => Ok(Operation { database, key: self.key.0, action }),
        }
    }

    /// The value is stored as it was written, so that numbers keep their digits.
    fn take_json_put(&mut self) -> Result<Action<'a>, String> {
        let value = self.value.take().ok_or("value is missing")?.get().as_bytes();
        self.encoding = None;
        self.content_type.get_or_insert(Binary(b"application/json".into()));
        Ok(Action::Put(value.into(), self.take_put_options()?, self.take_condition()?))
    }

    /// Takes the fields `value` and `encoding`, and returns the decoded bytes.
    fn value(&mut self) -> Result<Cow<'a, [u8]>, String> {
        let value = self.value.take().ok_or("value is missing")?;
        let is_string = value.get().starts_with('"');
        let why =
            if is_string { "value has an unpaired surrogate" } else { "value is not a string" };
        let value: Str<'a> = serde_json::from_str(value.get()).or(Err(why))?;
        if !self.take_is_base64() {
            return Ok(value.into_bytes());
        }
        base64::decode(&value.0)
            .map(Cow::Owned)
            .map_err(|why| format!("value is not base64: {why}"))
    }

    fn take_is_base64(&mut self) -> bool {
        matches!(self.encoding.take(), Some(ValueEncoding::Base64))
    }

    /// Takes the fields for expiry, content type and content encoding, and validates them.
    fn take_put_options(&mut self) -> Result<Box<Put>, String> {
        let kind = self.content_type.take().map(|kind| kind.0).unwrap_or_default();
        let encoding = self.content_encoding.take().map(|encoding| encoding.0);
        let meta = meta::join(&kind, encoding.as_deref()).map_err(|error| error.to_string())?;
        Ok(Put { expiry: self.take_expiry()?.unwrap_or_default(), meta }.into())
    }

    fn take_expiry(&mut self) -> Result<Option<Expiry>, String> {
        expiry(self.expires_at_ms.take(), self.ttl_ms.take())
    }

    /// Takes `if_version` or `if_exists` as the precondition: `Always` with neither, an error with
    /// both.
    fn take_condition(&mut self) -> Result<Condition, &'static str> {
        match (self.if_version.take(), self.if_exists.take()) {
            (None, None) => Ok(Condition::Always),
            (None, Some(true)) => Ok(Condition::Present),
            (None, Some(false)) => Ok(Condition::Absent),
            (Some(digits), None) => tag::version(digits.0.as_bytes())
                .map(Condition::Version)
                .ok_or("if_version: write a nonzero version as 16 hex digits"),
            (Some(_), Some(_)) => Err("write if_version or if_exists, not both"),
        }
    }

    /// The first optional field that was given, and that the operation has not taken.
    fn first_unused_field_name(&self) -> Option<&'static str> {
        let fields = [
            ("value", self.value.is_some()),
            ("encoding", self.encoding.is_some()),
            ("content_type", self.content_type.is_some()),
            ("content_encoding", self.content_encoding.is_some()),
            ("ttl_ms", self.ttl_ms.is_some()),
            ("expires_at_ms", self.expires_at_ms.is_some()),
            ("by", self.by.is_some()),
            ("version", self.version.is_some()),
            ("if_version", self.if_version.is_some()),
            ("if_exists", self.if_exists.is_some()),
        ];
        fields.into_iter().find_map(|(name, given)| given.then_some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::envelope::{self, EntryMeta};
    use proptest::prelude::*;

    /// Batches of `get`; a space stands for any white space.
    fn batches_of_reads() -> impl Strategy<Value = String> {
        let (op, key) = (r#" "op" : "get" "#, r#" "key" : "[!#-Z\x7f-\xff]{0,20}" "#);
        let item = format!(r" \{{({op},{key}|{key},{op})\}} ");
        let batch = format!(r#" \{{ "ops" : \[{item}(,{item}){{0,2}}\] \}} "#);
        proptest::string::string_regex(&batch.replace(' ', r"[ \t\r\n]{0,2}")).unwrap()
    }

    #[test]
    fn reads_have_the_limits_of_other_batches() {
        let is_accepted = |items, key_bytes| {
            let item = serde_json::json!({"op": "get", "key": "k".repeat(key_bytes)});
            let text = serde_json::json!({"ops": vec![item; items]}).to_string();
            batch(Database::FIRST, text.as_bytes(), false).is_ok()
        };
        assert!(
            is_accepted(0, 1) && is_accepted(BATCH_ITEMS_MAX, 1) && is_accepted(1, KEY_BYTES_MAX)
        );
        assert!(!is_accepted(BATCH_ITEMS_MAX + 1, 1) && !is_accepted(1, KEY_BYTES_MAX + 1));
    }

    #[test]
    fn a_line_may_name_the_type_string() {
        let of = |text: &'static str| line(Database::FIRST, text.as_bytes(), false);
        let plain = of(r#"{"key":"k","value":"v"}"#).unwrap();
        assert_eq!(of(r#"{"key":"k","value":"v","type":"string"}"#), Ok(plain));
    }

    #[test]
    fn a_bad_line_reports_its_cause_and_no_batch_field() {
        for (text, cause) in [
            (r#"{"key":"u","type":"hash","elements":[["a","b"]],}"#, "trailing comma at column 49"),
            (r#"{"key":"u","type":"set","elements":["a", ]}"#, "trailing comma"),
            (r#"{"key":"u","type":"set","elements":["a"]"#, "EOF while parsing"),
            (r#"{"key":"u","type":"hash","value":"v"}"#, "with elements"),
            (r#"{"key":"k","value":"v","ttl":5}"#, "unknown field `ttl`"),
        ] {
            let message =
                format!("{:?}", line(Database::FIRST, text.as_bytes(), false).unwrap_err());
            assert!(message.contains(cause) && !message.contains("`op`"), "{message}");
        }
    }

    #[test]
    fn the_error_for_a_long_batch_advises_splitting() {
        let ops = vec![serde_json::json!({"op": "delete", "key": "k"}); BATCH_ITEMS_MAX + 1];
        let text = serde_json::json!({ "ops": ops }).to_string();
        let message = format!("{:?}", batch(Database::FIRST, text.as_bytes(), false).unwrap_err());
        assert!(message.contains("more than 1000 items: split the batch"), "{message}");
    }

    proptest! {
        #[test]
        fn reads_are_parsed_with_any_white_space_and_field_order(text in batches_of_reads()) {
            let document: serde_json::Value = serde_json::from_str(&text).unwrap();
            let reads = document["ops"].as_array().unwrap().iter().map(|item| {
                let key = item["key"].as_str().unwrap().as_bytes().into();
                Operation { database: Database::FIRST, key, action: Action::Get }
            });
            prop_assert_eq!(batch(Database::FIRST, text.as_bytes(), false), Ok(reads.collect()));
        }

        #[test]
        fn what_is_exported_is_imported_unchanged(key: Vec<u8>, value: Vec<u8>, meta: Vec<u8>) {
            let entry_meta =
                EntryMeta { version: 1, ttl_ms: Some(0), expires_at_ms: Some(7), meta: &meta };
            let text = envelope::write(&key, &value, &entry_meta);
            let put = Put { expiry: Expiry::AtMs(7), meta: meta.into() };
            let action = Action::Put(value.into(), put.into(), Condition::Always);
            let operation = Operation { database: Database::FIRST, key: key.into(), action };
            prop_assert_eq!(line(Database::FIRST, &text, false), Ok(operation));
        }
    }
}
