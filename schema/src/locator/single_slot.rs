//! The setting `--single-slot-databases`.

use std::fmt;
use std::str::FromStr;

use super::{NONE, SettingError};
use crate::database::Database;
use crate::ids::Slot;

/// Those of the databases 0 to 15 that are not spread. They share one slot, so that they are one
/// Redis together: `MOVE` and a script's `SELECT` work among them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SingleSlotDatabases {
    /// One bit for each database. Those of 16 to 31 are set, so that a command needs one test.
    bits: u64,
}

impl SingleSlotDatabases {
    /// Databases 0 to 15 are all spread.
    pub const NONE: Self = Self { bits: 0xffff_0000 };

    /// The databases, in order.
    pub fn databases(self) -> impl Iterator<Item = Database> {
        Database::all().take(Database::OF_EACH_KIND).filter(move |it| self.slot_of(*it).is_some())
    }

    #[inline]
    pub(super) fn slot_of(self, database: Database) -> Option<Slot> {
        (self.bits.wrapping_shr(database.number().into()) & 1 != 0)
            .then(|| database.slot().unwrap_or_else(shared_slot))
    }
}

/// The next in the series of [`Database::slot`].
#[inline]
fn shared_slot() -> Slot {
    Slot::of_hash(464)
}

impl Default for SingleSlotDatabases {
    fn default() -> Self {
        Self::NONE
    }
}

impl FromStr for SingleSlotDatabases {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        if text.is_empty() || text == NONE {
            return Ok(Self::NONE);
        }
        text.split(',').try_fold(Self::NONE, |Self { bits }, word| match word.trim().parse() {
            Ok(number @ 0..Database::OF_EACH_KIND) => Ok(Self { bits: bits | 1 << number }),
            Ok(number) if number < 2 * Database::OF_EACH_KIND => {
                Err(SettingError::AlreadySingleSlot(number))
            }
            _ => Err(SettingError::Database(word.to_owned())),
        })
    }
}

impl fmt::Display for SingleSlotDatabases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.databases().map(|it| it.to_string()).collect();
        if numbers.is_empty() { f.write_str(NONE) } else { f.write_str(&numbers.join(",")) }
    }
}
