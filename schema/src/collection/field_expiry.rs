//! Writing a chunk of a hash whose fields expire.

use std::collections::BTreeMap;

use super::Chunk;

impl Chunk<'_> {
    /// As [`Self::write`]. For a hash, `expiries` has the expiry of each field as Unix time in
    /// milliseconds, if it has one. [`Self::has_earlier_chunks`] finds no field that has expired.
    pub fn write_with_field_expiry(
        &self,
        strings: &[impl AsRef<[u8]>],
        expiries: &[Option<u64>],
        mut send: impl FnMut(&[&[u8]]),
    ) {
        let mut fields_by_expiry = BTreeMap::<u64, Vec<&[u8]>>::new();
        for (field, expiry) in strings.iter().step_by(2).zip(expiries) {
            if let Some(at) = expiry {
                fields_by_expiry.entry(*at).or_default().push(field.as_ref());
            }
        }
        self.write(strings, |words| {
            if words == [b"EXEC"] {
                for (at, fields) in &fields_by_expiry {
                    let (at, count) = (at.to_string(), fields.len().to_string());
                    let head =
                        [b"HPEXPIREAT", self.key, at.as_bytes(), b"FIELDS", count.as_bytes()];
                    send(&[&head[..], fields].concat());
                }
            }
            send(words);
        });
    }
}
