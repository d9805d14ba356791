//! Parsing of database numbers, and the error replies that concern databases.

use piccolo_resp::number;
use piccolo_schema::database::Database;
use piccolo_schema::locator::Locator;

/// The error for a command whose keys must share a slot, but do not.
pub const CROSS_SLOT_ERROR: &str = "CROSSSLOT Keys in request don't hash to the same slot: \
     give them the same {hashtag}, or use a single-slot database (16 to 31)";

/// The error for a MOVE, COPY or script's SELECT into or out of a single-slot database.
const CROSS_SLOT_DATABASE_ERROR: &str = "CROSSSLOT Each single-slot database (16 to 31) has its \
     own slot: MOVE, COPY and a script's SELECT work only among databases 0 to 15";

/// The same between two of the databases 0 to 15.
const UNLISTED_DATABASE_ERROR: &str = "CROSSSLOT MOVE, COPY and a script's SELECT need both \
     databases in --single-slot-databases, or neither";

const OUT_OF_RANGE_ERROR: &str = "ERR DB index is out of range";
const ABOVE_LIMIT_ERROR: &str = "ERR DB index is out of range: Piccolo has only the databases 0 to \
     31. Use one of those, and separate keys by prefixes";

/// Parses a database number.
///
/// # Errors
///
/// The error reply for the client.
pub fn parse(text: &[u8]) -> Result<Database, &'static str> {
    let number = number::parse_i64(text).ok_or("ERR value is not an integer or out of range")?;
    Database::new(number).ok_or(OUT_OF_RANGE_ERROR)
}

/// Like [`parse`], but only for the first [`Locator::database_count`] databases.
///
/// # Errors
///
/// The error reply for the client.
pub fn parse_configured(locator: &Locator, text: &[u8]) -> Result<Database, &'static str> {
    let is_configured = || {
        let count = locator.database_count().map_or(0, u8::from);
        usize::from(count) > Database::COUNT && number::parse_i64(text).is_some_and(|it| it > 0)
    };
    let database =
        parse(text).map_err(|it| if is_configured() { ABOVE_LIMIT_ERROR } else { it })?;
    match locator.database_count() {
        Some(count) if database.number() >= count.get() => Err(OUT_OF_RANGE_ERROR),
        _ => Ok(database),
    }
}

/// Like [`parse_configured`], but fails unless keys map to the same slots there as in `other`.
pub(super) fn parse_in_same_slot(
    locator: &Locator,
    other: Database,
    text: &[u8],
) -> Result<Database, &'static str> {
    let database = parse_configured(locator, text)?;
    if locator.database_slot(database) == locator.database_slot(other) {
        Ok(database)
    } else if database.is_cache() && other.is_cache() {
        Err(UNLISTED_DATABASE_ERROR)
    } else {
        Err(CROSS_SLOT_DATABASE_ERROR)
    }
}
