//! Pieces: the records of one slot, as a shard sends them and a backup file stores them.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_store::records::{NotARecord, Record};

/// The origin of a piece's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PieceKind {
    /// The slot's earlier pieces are void. In place of records, it identifies the cluster and era.
    Start = 1,
    /// A chunk of the scan.
    Chunk = 2,
    /// A change to keys that the scan has passed.
    Change = 3,
}

/// Whole records of one slot. Applied in order, a slot's pieces give its entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Piece<'a> {
    /// The origin of the records.
    pub kind: PieceKind,
    /// Their slot.
    pub slot: Slot,
    /// The encoded records, none of which is for the system database.
    pub records: &'a [u8],
}

impl<'a> Piece<'a> {
    /// The bytes that precede the records.
    pub fn header(&self) -> [u8; 7] {
        let mut header = [self.kind as u8; 7];
        header[1..3].copy_from_slice(&self.slot.number().to_le_bytes());
        header[3..].copy_from_slice(&(self.records.len() as u32).to_le_bytes());
        header
    }

    /// Takes the next piece off `bytes`; `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// Its header is invalid.
    pub fn take_next(bytes: &mut &'a [u8]) -> Result<Option<Self>, NotARecord> {
        let Some((&[kind, low, high, length @ ..], rest)) = bytes.split_first_chunk::<7>() else {
            return Ok(None);
        };
        let kinds = [PieceKind::Start, PieceKind::Chunk, PieceKind::Change];
        let kind = kinds.into_iter().find(|it| *it as u8 == kind).ok_or(NotARecord)?;
        let slot = Slot::new(u16::from_le_bytes([low, high])).ok_or(NotARecord)?;
        Ok(rest.split_at_checked(u32::from_le_bytes(length) as usize).map(|(records, rest)| {
            *bytes = rest;
            Self { kind, slot, records }
        }))
    }
}

/// Whether a record changes nothing but clients' keys that `locator` puts in `slot`.
pub fn is_in_slot(locator: &Locator, slot: Slot, database: Database, record: &Record<'_>) -> bool {
    has_only_keys(database, record, |database, key| locator.slot(database, key) == slot)
}

/// As [`is_in_slot`], for a cluster whose locator is unknown.
pub fn may_be_in_slot(slot: Slot, database: Database, record: &Record<'_>) -> bool {
    has_only_keys(database, record, |database, key| Locator::is_possible_slot(database, key, slot))
}

fn has_only_keys(
    database: Database,
    record: &Record<'_>,
    fits: impl Fn(Database, &[u8]) -> bool,
) -> bool {
    let is_inside = |database: Database, key: Option<&[u8]>| {
        database != Database::SYSTEM && key.is_none_or(|key| fits(database, key))
    };
    is_inside(database, record.key())
        && !matches!(record, Record::Rename(it) if !is_inside(it.database, Some(it.target)))
}
