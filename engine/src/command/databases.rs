//! Databases as arguments, and the errors that point to them.

use piccolo_schema::database::Database;

use crate::resp::number;

pub(crate) const SEVERAL_SLOTS: &str = "CROSSSLOT Keys in request don't hash to the same slot: \
     give them one {hashtag}, or use one of the databases 16 to 31, each of which is one slot";

const APART: &str = "CROSSSLOT Each of the databases 16 to 31 lies in a slot of its own: one \
     command or script reaches across the databases 0 to 15 alone";

/// The database that an argument names.
pub(crate) fn named(text: &[u8]) -> Result<Database, &'static str> {
    let number = number::parse_i64(text).ok_or("ERR value is not an integer or out of range")?;
    Database::new(number).ok_or("ERR DB index is out of range")
}

/// The same, if each key has there the slot that it has in another.
pub(super) fn beside(other: Database, text: &[u8]) -> Result<Database, &'static str> {
    Some(named(text)?).filter(|named| named.slot() == other.slot()).ok_or(APART)
}
