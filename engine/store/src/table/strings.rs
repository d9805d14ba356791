//! Moves a string from one key to another, without copying a long one.

use piccolo_schema::ids::Version;
use piccolo_schema::long_value::StoredValue;
use piccolo_schema::time::UnixMillis;

use super::{GROWING_BYTES_MIN, SlotTable};
use crate::content::{Content, Meta, Value};
use crate::out_of_line::OutOfLine;

/// The value and the metadata of an entry.
pub(crate) struct SharedString {
    value: StoredValue,
    meta: Vec<u8>,
}

impl SlotTable {
    /// The string under `key`, expired or not, if there is one.
    pub(crate) fn share_string(&self, hash: u64, key: &[u8]) -> Option<SharedString> {
        let handle = self.parts.part(hash).handle(hash, key)?;
        let entry = Some(handle.entry()).filter(|entry| !entry.is_collection)?;
        let value = match handle.out_of_line() {
            Some(OutOfLine::String(stored)) => stored.clone(),
            _ => entry.value.to_vec().into(),
        };
        Some(SharedString { value, meta: entry.meta.to_vec() })
    }

    /// Stores a string under `key`, replacing any value.
    pub(crate) fn put_string(
        &mut self,
        hash: u64,
        key: &[u8],
        string: SharedString,
        expires: Option<UnixMillis>,
        version: Version,
    ) {
        let value = match string.value.value().len() {
            ..GROWING_BYTES_MIN => Value::Copy(string.value.value()),
            _ => Value::Growing(Box::new(string.value)),
        };
        self.write(hash, key, Content { expires, version, meta: Meta::Set(&string.meta), value });
    }
}
