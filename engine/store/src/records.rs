//! Records: the encoding of writes in replicated changes, in snapshots and in the WAL.
//!
//! A record is a tag followed by these fields. The packed version and the expiry have 8 bytes,
//! lengths and offsets have 4, and all are little-endian. The expiry is present only if flagged.
//!
//! * Put: flags, version, expiry, key length, value length, metadata length (1 byte, only if
//!   flagged), key, value, metadata.
//! * Patch: flags, version, expiry, key length, offset, length of the new bytes, key, new bytes.
//! * Alter: flags, version, expiry, kind (1 byte), key length, length of the operations, key,
//!   operations.
//! * Rename: flags, version, expiry, target database (1 byte), source length, target length,
//!   source, target.
//! * Delete: key length, key.
//! * Clear: nothing.
//!
//! A record for a database other than the first is preceded by a tag and the 1-byte database
//! number.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::{KEY_BYTES_MAX, META_BYTES_MAX, VALUE_BYTES_MAX};
use piccolo_schema::time::UnixMillis;

use super::Entry;
use super::collection::{CollectionType, has_patch_or_range};

const PUT_TAG: u8 = 1;
const DELETE_TAG: u8 = 2;
const CLEAR_TAG: u8 = 3;
const PATCH_TAG: u8 = 4;
/// Precedes a database number, and then a record for that database.
const DATABASE_PREFIX: u8 = 5;
const ALTER_COLLECTION_TAG: u8 = 6;
const RENAME_TAG: u8 = 7;
const EXPIRES_FLAG: u8 = 1;
/// The bit in a put's flags that says that the entry's metadata follows its value.
const META_FLAG: u8 = 2;

/// One replicated write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Record<'a> {
    /// Sets the key to this string.
    Put(Entry<'a>),
    /// Changes part of the existing key's value, or only its expiry.
    Patch(Patch<'a>),
    /// Applies operations to the key's collection, or to an empty one if the key is absent.
    Alter(Alter<'a>),
    /// Moves the existing key's value to another key.
    Rename(Rename<'a>),
    /// Deletes the key.
    Delete(&'a [u8]),
    /// Deletes all keys of the database in this slot.
    Clear,
}

/// A partial write to a long value, which avoids sending the whole value for a few bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Patch<'a> {
    /// The key of the entry.
    pub key: &'a [u8],
    /// The offset of the new bytes. A gap after the end of the old value is filled with zeros.
    pub offset: usize,
    /// The new bytes. They may extend the value.
    pub bytes: &'a [u8],
    /// The new expiry.
    pub expires: Option<UnixMillis>,
    /// The new version.
    pub version: Version,
}

/// An edit of a collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Alter<'a> {
    /// The key of the entry.
    pub key: &'a [u8],
    /// The type of the collection.
    pub kind: CollectionType,
    /// The operations, as recorded by an [`Editor`](super::collection::Editor).
    pub operations: &'a [u8],
    /// The new expiry.
    pub expires: Option<UnixMillis>,
    /// The new version.
    pub version: Version,
}

/// A move of a value, with its metadata, to another key of the same slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Rename<'a> {
    /// The source, in the database of the record.
    pub key: &'a [u8],
    /// The database of the target.
    pub database: Database,
    /// The target key, whose old value is replaced.
    pub target: &'a [u8],
    /// The target's expiry.
    pub expires: Option<UnixMillis>,
    /// The target's version.
    pub version: Version,
}

impl<'a> Record<'a> {
    /// Whether it has an [`ElementPatch`](crate::collection::ElementPatch) or a
    /// [`RangeRemoval`](crate::collection::RangeRemoval).
    pub fn has_patch_or_range(&self) -> bool {
        matches!(self, Self::Alter(it) if has_patch_or_range(it.kind, it.operations))
    }

    /// Whether it edits a [module type](CollectionType::is_module_type).
    pub fn has_module_type(&self) -> bool {
        matches!(self, Self::Alter(it) if it.kind.is_module_type())
    }

    /// The record's key; the source for a rename, and `None` for a clear.
    #[inline]
    pub fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Self::Put(Entry { key, .. })
            | Self::Patch(Patch { key, .. })
            | Self::Alter(Alter { key, .. })
            | Self::Rename(Rename { key, .. })
            | Self::Delete(key) => Some(key),
            Self::Clear => None,
        }
    }

    /// Appends the record to `to`, for this database.
    #[inline]
    pub fn write_in(&self, database: Database, to: &mut Vec<u8>) {
        if database != Database::FIRST {
            to.extend([DATABASE_PREFIX, database.number()]);
        }
        self.write(to);
    }

    /// Appends the record to `to`, for the first database.
    pub fn write(&self, to: &mut Vec<u8>) {
        match self {
            Self::Put(entry) => write_put(entry, to),
            Self::Patch(patch) => write_patch(patch, to),
            Self::Alter(alter) => write_alter(alter, to),
            Self::Rename(rename) => write_rename(rename, to),
            Self::Delete(key) => {
                to.push(DELETE_TAG);
                to.extend((key.len() as u32).to_le_bytes());
                to.extend_from_slice(key);
            }
            Self::Clear => to.push(CLEAR_TAG),
        }
    }
}

fn write_put(entry: &Entry<'_>, to: &mut Vec<u8>) {
    debug_assert!(entry.meta.len() <= META_BYTES_MAX, "the metadata is too long");
    debug_assert!(!entry.is_collection, "a collection cannot be written as a string record");
    let meta = if entry.meta.is_empty() { 0 } else { META_FLAG };
    write_header([PUT_TAG, meta], entry.version, entry.expires, to);
    to.extend((entry.key.len() as u32).to_le_bytes());
    to.extend((entry.value.len() as u32).to_le_bytes());
    if meta != 0 {
        to.push(entry.meta.len() as u8);
    }
    to.extend_from_slice(entry.key);
    to.extend_from_slice(entry.value);
    to.extend_from_slice(entry.meta);
}

fn write_patch(patch: &Patch<'_>, to: &mut Vec<u8>) {
    write_header([PATCH_TAG, 0], patch.version, patch.expires, to);
    for number in [patch.key.len(), patch.offset, patch.bytes.len()] {
        to.extend((number as u32).to_le_bytes());
    }
    to.extend_from_slice(patch.key);
    to.extend_from_slice(patch.bytes);
}

#[inline(never)]
fn write_alter(alter: &Alter<'_>, to: &mut Vec<u8>) {
    write_header([ALTER_COLLECTION_TAG, 0], alter.version, alter.expires, to);
    to.push(alter.kind as u8);
    to.extend((alter.key.len() as u32).to_le_bytes());
    to.extend((alter.operations.len() as u32).to_le_bytes());
    to.extend_from_slice(alter.key);
    to.extend_from_slice(alter.operations);
}

#[inline(never)]
fn write_rename(rename: &Rename<'_>, to: &mut Vec<u8>) {
    write_header([RENAME_TAG, 0], rename.version, rename.expires, to);
    to.push(rename.database.number());
    to.extend((rename.key.len() as u32).to_le_bytes());
    to.extend((rename.target.len() as u32).to_le_bytes());
    to.extend_from_slice(rename.key);
    to.extend_from_slice(rename.target);
}

/// Appends the start of a record: its tag, flags, version and, if there is one, expiry.
#[inline]
fn write_header(
    [tag, flags]: [u8; 2],
    version: Version,
    expires: Option<UnixMillis>,
    to: &mut Vec<u8>,
) {
    to.extend([tag, flags | if expires.is_some() { EXPIRES_FLAG } else { 0 }]);
    to.extend(version.packed().to_le_bytes());
    if let Some(UnixMillis(at)) = expires {
        to.extend(at.to_le_bytes());
    }
}

/// The bytes are not a complete, valid record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not a record")]
pub struct NotARecord;

/// Takes the next record off `bytes`, with its database; `None` at the end.
///
/// # Errors
///
/// The bytes do not start with a whole record.
#[inline]
pub fn take_next<'a>(bytes: &mut &'a [u8]) -> Result<Option<(Database, Record<'a>)>, NotARecord> {
    let (database, rest) = match *bytes {
        [] => return Ok(None),
        [DATABASE_PREFIX, number, rest @ ..] => {
            (Database::of_node(*number).ok_or(NotARecord)?, rest)
        }
        all => (Database::FIRST, all),
    };
    let (record, rest) = read(rest)?.ok_or(NotARecord)?;
    *bytes = rest;
    Ok(Some((database, record)))
}

/// The offset at which to split records so that the first part has at most `bytes_max` bytes or is
/// a single record. `None` if no split is needed. Also `None` if there is only one record, or a
/// malformed one comes first.
pub fn split_offset(records: &[u8], bytes_max: usize) -> Option<usize> {
    let (mut rest, mut start) = (records, 0);
    if records.len() <= bytes_max {
        return None;
    }
    loop {
        take_next(&mut rest).ok()??;
        let end = records.len() - rest.len();
        if start > 0 && end > bytes_max {
            return Some(start);
        }
        start = end;
    }
}

/// Whether any of the records that can be read is a [`Record::Rename`].
pub fn has_rename(mut records: &[u8]) -> bool {
    std::iter::from_fn(|| take_next(&mut records).ok()?)
        .any(|(_, record)| matches!(record, Record::Rename(_)))
}

/// Whether any of them renames a hidden key, which is in the system database.
pub fn has_rename_of_hidden_key(mut records: &[u8]) -> bool {
    std::iter::from_fn(|| take_next(&mut records).ok()?)
        .any(|it| matches!(it, (Database::SYSTEM, Record::Rename(_))))
}

/// The key of the first record, for prefetching.
#[inline]
pub fn first_key(mut bytes: &[u8]) -> Option<&[u8]> {
    take_next(&mut bytes).ok()??.1.key()
}

/// The entry, if the bytes are exactly one [`Record::Put`] in the first database, as from a SET.
#[expect(clippy::inline_always, reason = "copying the result takes longer than decoding it")]
#[inline(always)]
pub fn single_put(bytes: &[u8]) -> Option<Entry<'_>> {
    match read_put(bytes.strip_prefix(&[PUT_TAG])?) {
        Ok((Record::Put(entry), [])) => Some(entry),
        _ => None,
    }
}

/// Decodes a record of the first database and returns it with the remaining bytes; `None` at the
/// end.
///
/// # Errors
///
/// The bytes do not start with a whole record.
pub fn read(bytes: &[u8]) -> Result<Option<(Record<'_>, &[u8])>, NotARecord> {
    let Some((tag, rest)) = bytes.split_first() else { return Ok(None) };
    let (record, rest) = match *tag {
        PUT_TAG => read_put(rest)?,
        DELETE_TAG => {
            let (length, rest) = take_u32(rest)?;
            let (key, rest) = split_off_bytes(rest, length)?;
            (Record::Delete(key), rest)
        }
        CLEAR_TAG => (Record::Clear, rest),
        PATCH_TAG => read_patch(rest)?,
        ALTER_COLLECTION_TAG => read_alter(rest)?,
        RENAME_TAG => read_rename(rest)?,
        _ => return Err(NotARecord),
    };
    Ok(Some((record, rest)))
}

/// The flags, version and expiry with which most records start, and the remaining bytes.
type RecordHeader<'a> = (u8, Version, Option<UnixMillis>, &'a [u8]);

#[inline]
fn read_header(bytes: &[u8]) -> Result<RecordHeader<'_>, NotARecord> {
    let (flags, rest) = bytes.split_first().ok_or(NotARecord)?;
    let (version, mut rest) = take_u64(rest)?;
    let mut expires = None;
    if flags & EXPIRES_FLAG != 0 {
        let (at, after) = take_u64(rest)?;
        (expires, rest) = (Some(UnixMillis(at)), after);
    }
    Ok((*flags, Version::unpacked(version), expires, rest))
}

/// Decodes a patch whose tag is already consumed. Returns it with the remaining bytes.
fn read_patch(bytes: &[u8]) -> Result<(Record<'_>, &[u8]), NotARecord> {
    let (_, version, expires, rest) = read_header(bytes)?;
    let (key_length, rest) = take_u32(rest)?;
    let (offset, rest) = take_u32(rest)?;
    let (length, rest) = take_u32(rest)?;
    let end = offset as usize + length as usize;
    if key_length as usize > KEY_BYTES_MAX || end > VALUE_BYTES_MAX {
        return Err(NotARecord);
    }
    let (key, rest) = split_off_bytes(rest, key_length)?;
    let (bytes, rest) = split_off_bytes(rest, length)?;
    let offset = offset as usize;
    Ok((Record::Patch(Patch { key, offset, bytes, expires, version }), rest))
}

/// Decodes a collection edit, after its tag. Returns it with the remaining bytes.
fn read_alter(bytes: &[u8]) -> Result<(Record<'_>, &[u8]), NotARecord> {
    let (flags, version, expires, rest) = read_header(bytes)?;
    let (kind, rest) = rest.split_first().ok_or(NotARecord)?;
    let kind = CollectionType::of_number(*kind).ok_or(NotARecord)?;
    let (key_length, rest) = take_u32(rest)?;
    let (length, rest) = take_u32(rest)?;
    if flags & !EXPIRES_FLAG != 0 || key_length as usize > KEY_BYTES_MAX {
        return Err(NotARecord);
    }
    let (key, rest) = split_off_bytes(rest, key_length)?;
    let (operations, rest) = split_off_bytes(rest, length)?;
    Ok((Record::Alter(Alter { key, kind, operations, expires, version }), rest))
}

/// Decodes a rename whose tag is already consumed. Returns it with the remaining bytes.
#[cold]
fn read_rename(bytes: &[u8]) -> Result<(Record<'_>, &[u8]), NotARecord> {
    let (flags, version, expires, rest) = read_header(bytes)?;
    let (number, rest) = rest.split_first().ok_or(NotARecord)?;
    let database = Database::of_node(*number).ok_or(NotARecord)?;
    let (key_length, rest) = take_u32(rest)?;
    let (target_length, rest) = take_u32(rest)?;
    if flags & !EXPIRES_FLAG != 0 || key_length.max(target_length) as usize > KEY_BYTES_MAX {
        return Err(NotARecord);
    }
    let (key, rest) = split_off_bytes(rest, key_length)?;
    let (target, rest) = split_off_bytes(rest, target_length)?;
    Ok((Record::Rename(Rename { key, database, target, expires, version }), rest))
}

/// Decodes a put whose tag is already consumed. Returns it with the remaining bytes.
#[expect(clippy::inline_always, reason = "copying the result takes longer than decoding it")]
#[inline(always)]
fn read_put(bytes: &[u8]) -> Result<(Record<'_>, &[u8]), NotARecord> {
    let (flags, version, expires, rest) = read_header(bytes)?;
    let (key_length, rest) = take_u32(rest)?;
    let (value_length, mut rest) = take_u32(rest)?;
    let mut meta_length = 0;
    if flags & META_FLAG != 0 {
        (meta_length, rest) =
            rest.split_first().map(|(length, rest)| (*length, rest)).ok_or(NotARecord)?;
    }
    if key_length as usize > KEY_BYTES_MAX || value_length as usize > VALUE_BYTES_MAX {
        return Err(NotARecord);
    }
    let (key, rest) = split_off_bytes(rest, key_length)?;
    let (value, rest) = split_off_bytes(rest, value_length)?;
    let (meta, rest) = split_off_bytes(rest, u32::from(meta_length))?;
    Ok((Record::Put(Entry { key, value, is_collection: false, meta, expires, version }), rest))
}

#[inline]
fn split_off_bytes(bytes: &[u8], length: u32) -> Result<(&[u8], &[u8]), NotARecord> {
    bytes.split_at_checked(length as usize).ok_or(NotARecord)
}

#[inline]
fn take_u32(bytes: &[u8]) -> Result<(u32, &[u8]), NotARecord> {
    let (head, rest) = bytes.split_first_chunk().ok_or(NotARecord)?;
    Ok((u32::from_le_bytes(*head), rest))
}

#[inline]
fn take_u64(bytes: &[u8]) -> Result<(u64, &[u8]), NotARecord> {
    let (head, rest) = bytes.split_first_chunk().ok_or(NotARecord)?;
    Ok((u64::from_le_bytes(*head), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_record_reads_as_it_was_written(
            key: Vec<u8>, value: Vec<u8>, expires: Option<u64>, after: Vec<u8>,
            meta in proptest::collection::vec(any::<u8>(), 0..=META_BYTES_MAX),
        ) {
            let version = Version::unpacked(77 << 40 | 5);
            let expires = expires.map(UnixMillis);
            let entry = Entry { meta: &meta, expires, ..Entry::new(&key, &value, version) };
            let patch = Patch { key: &key, offset: 70_000, bytes: &value, expires, version };
            let database = Database::of_node(16).unwrap();
            let rename = Rename { key: &key, database, target: &value, expires, version };
            let records = [
                Record::Put(entry),
                Record::Patch(patch),
                Record::Rename(rename),
                Record::Delete(&key),
                Record::Clear,
            ];
            for record in records {
                let mut bytes = Vec::new();
                record.write(&mut bytes);
                let whole = bytes.len();
                bytes.extend(&after);
                prop_assert_eq!(read(&bytes), Ok(Some((record, &after[..]))));
                prop_assert_eq!(read(&bytes[..whole - 1]).is_ok_and(|r| r.is_some()), false);
            }
        }

        #[test]
        fn a_record_with_an_oversized_key_is_refused(more in 1_usize..100) {
            let key = vec![b'k'; KEY_BYTES_MAX + more];
            let version = Version::ZERO;
            let entry = Entry::new(&key, b"", version);
            let mut bytes = Vec::new();
            Record::Put(entry).write(&mut bytes);
            prop_assert_eq!(read(&bytes), Err(NotARecord));
            let database = Database::FIRST;
            bytes.clear();
            Record::Rename(Rename { key: b"k", database, target: &key, expires: None, version })
                .write(&mut bytes);
            prop_assert_eq!(read(&bytes), Err(NotARecord));
        }

        /// A record without metadata has the same encoding as in releases that know no metadata.
        #[test]
        fn only_records_with_metadata_pay_for_it(key: Vec<u8>, value: Vec<u8>, meta: [u8; 9]) {
            let version = Version::ZERO;
            let bytes = |meta| {
                let entry = Entry { meta, ..Entry::new(&key, &value, version) };
                let mut bytes = Vec::new();
                Record::Put(entry).write(&mut bytes);
                bytes.len()
            };
            prop_assert_eq!(bytes(&[]), 18 + key.len() + value.len());
            prop_assert_eq!(bytes(&meta), bytes(&[]) + 1 + meta.len());
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes: Vec<u8>) {
            let mut rest = &bytes[..];
            while let Ok(Some((_, after))) = read(rest) {
                prop_assert!(after.len() < rest.len());
                rest = after;
            }
        }
    }
}
