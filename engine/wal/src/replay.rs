//! WAL replay: rebuilds the slots of one shard, item by item.
//!
//! The WAL may have held far more data than is left at its end. Slots are independent, so a replay
//! that runs out of memory drops some, and rebuilds them in another *pass* over the WAL.

mod own_slots;
mod splitter;

use std::ops::Range;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::lender::Lender;
use piccolo_schema::slot_message::Config;
use piccolo_store::apply::apply_one;
use piccolo_store::records::{self, NotARecord};
use piccolo_store::{KeyHasher, SlotTable, Tables, prefetch, prefetch_slice};

use super::bytes::FieldReader;
use super::item::{WalItem, decode_config};
use super::message::ReplayBatch;
use super::position::SlotPosition;
use own_slots::OwnSlots;
pub use splitter::Splitter;

/// Number of changes whose keys are prefetched together: each is in a different slot, and uncached.
const PREFETCH_CHANGES: usize = 64;
/// How far ahead of decoding a batch is prefetched: another core has written it.
const PREFETCH_DISTANCE_BYTES: usize = 2048;

/// The replay state of one shard's slots.
#[derive(Debug)]
pub struct Replay {
    hasher: KeyHasher,
    own_slots: OwnSlots,
    /// The shard's slots, in ascending order. Each is freed when it is taken, so that the replicas
    /// reuse the memory.
    slots: Vec<Option<Box<ReplayedSlot>>>,
    /// The indexes of the current pass. Lower slots are complete, and higher slots are empty.
    pass_slots: Range<usize>,
    /// The memory of the slots of the current pass.
    pass_bytes: usize,
    /// The memory of the slots of earlier passes.
    completed_bytes: usize,
}

/// The replay state of one slot.
#[derive(Debug, Default)]
#[repr(C)] // A change uses only the first three fields.
pub struct ReplayedSlot {
    /// The slot's entries, once a checkpoint has completed: changes alone do not determine them.
    pub table: Option<Tables>,
    /// The era and last version that the entries reflect.
    pub position: SlotPosition,
    partial_checkpoint: Option<Box<PartialCheckpoint>>,
    /// The config at that position, if it is stored and the replica was active.
    pub config: Option<Config>,
    /// The era and term up to which the node may have voted, as far as they are stored.
    pub era_and_term: (Era, Term),
    /// The parts of a diff that has not completed, and may never complete.
    diff_parts: Vec<Vec<u8>>,
    /// Whether a checkpoint has started in a rewrite that must be resumed.
    checkpoint_began_in_rewrite: bool,
    /// Whether the unfinished WAL rewrite already has a complete checkpoint of this slot.
    pub is_rewritten: bool,
}

/// A checkpoint that has not completed, and may never complete.
#[derive(Debug, Default)]
struct PartialCheckpoint {
    /// The entries that the checkpoint's chunks have delivered so far.
    table: Tables,
    /// The chunks so far cover the keys whose hash is below this; only their changes are applied.
    hash_cursor: u64,
    /// Whether the checkpoint holds a new state of the slot, or only repeats the logged one.
    replaces_state: bool,
    /// A change with a rename was skipped: the next chunk carries its effect on the checkpoint.
    awaits_chunk: bool,
}

/// A [`WalItem::Change`] that waits for its memory to be prefetched.
struct PendingChange<'a> {
    slot_index: usize,
    version: Version,
    records: &'a [u8],
    /// Zero if the first record has no key.
    first_key_hash: u64,
}

impl Replay {
    /// Starts a replay of the slots that `own` selects.
    pub fn new(hasher: KeyHasher, own: impl Fn(Slot) -> bool) -> Self {
        let own_slots = OwnSlots::new(own);
        Self {
            hasher,
            slots: (0..own_slots.count).map(|_| None).collect(),
            pass_slots: 0..own_slots.count,
            own_slots,
            pass_bytes: 0,
            completed_bytes: 0,
        }
    }

    /// Applies the next WAL items of this shard's slots, regardless of which shard wrote them.
    ///
    /// # Errors
    ///
    /// An item holds a malformed record.
    pub fn apply_batch(&mut self, batch: &ReplayBatch) -> Result<(), NotARecord> {
        let mut rest = FieldReader(&batch.items);
        let mut changes = Vec::with_capacity(PREFETCH_CHANGES);
        while !rest.0.is_empty() {
            let ahead = rest.0.get(PREFETCH_DISTANCE_BYTES..).unwrap_or_default();
            let bytes_left = rest.0.len();
            let (slot, item) = WalItem::read(&mut rest).ok_or(NotARecord)?;
            prefetch_slice(&ahead[..ahead.len().min(bytes_left - rest.0.len())]);
            let index = self.own_slots.index_of(slot).filter(|it| self.pass_slots.contains(it));
            let Some(slot_index) = index else { continue };
            if let WalItem::Change { version, records } = item {
                prefetch(&self.slots[slot_index]);
                let key = match records::single_put(records) {
                    Some(entry) => Some(entry.key),
                    None => records::first_key(records),
                };
                let first_key_hash = key.map_or(0, |key| self.hasher.hash(key));
                changes.push(PendingChange { slot_index, version, records, first_key_hash });
                if changes.len() == PREFETCH_CHANGES {
                    self.apply_changes(&mut changes)?;
                }
            } else {
                self.apply_changes(&mut changes)?;
                self.apply_item(slot_index, item, batch.of_rewrite)?;
            }
        }
        self.apply_changes(&mut changes)
    }

    /// The memory of all replayed entries.
    pub fn bytes(&self) -> usize {
        self.completed_bytes + self.pass_bytes
    }

    /// The highest database in which a replayed slot has a client's key.
    pub fn last_database(&self) -> Option<Database> {
        let tables = self.slots.iter().flatten().filter_map(|slot| slot.table.as_ref());
        let databases = tables.flat_map(Tables::iter).map(|(database, _)| database);
        databases.filter(|it| *it != Database::SYSTEM).max()
    }

    /// Frees `excess_bytes` by leaving the highest slots to a later pass. So that the passes are
    /// few, this one keeps at least one slot, and may always use `pass_bytes_min`.
    pub fn defer_slots(&mut self, excess_bytes: usize, pass_bytes_min: usize) {
        let pass_bytes_max = self.pass_bytes.saturating_sub(excess_bytes).max(pass_bytes_min);
        while self.pass_bytes > pass_bytes_max && self.pass_slots.len() > 1 {
            self.pass_slots.end -= 1;
            self.pass_bytes -= self.slots[self.pass_slots.end].take().map_or(0, |it| it.bytes());
        }
    }

    /// Call at the end of the WAL. Returns whether deferred slots need the whole WAL again.
    pub fn end_pass(&mut self) -> bool {
        self.completed_bytes += std::mem::take(&mut self.pass_bytes);
        self.pass_slots = self.pass_slots.end..self.slots.len();
        !self.pass_slots.is_empty()
    }

    /// Applies the changes in order, and removes them. That of a plain SET has a fast path.
    fn apply_changes(&mut self, changes: &mut Vec<PendingChange<'_>>) -> Result<(), NotARecord> {
        if changes.len() > 1 {
            self.prefetch(changes);
        }
        for PendingChange { slot_index, version, records, first_key_hash } in changes.drain(..) {
            if let Some(ReplayedSlot {
                table: Some(tables),
                position,
                partial_checkpoint: None,
                ..
            }) = self.slots[slot_index].as_deref_mut()
                && let Some(entry) = records::single_put(records)
            {
                position.last = version;
                let table = tables.select(Database::FIRST);
                self.pass_bytes -= table.bytes();
                table.put(first_key_hash, &entry);
                self.pass_bytes += table.bytes();
            } else {
                self.apply_item(slot_index, WalItem::Change { version, records }, false)?;
            }
        }
        Ok(())
    }

    fn apply_item(
        &mut self,
        slot_index: usize,
        item: WalItem<'_>,
        of_rewrite: bool,
    ) -> Result<(), NotARecord> {
        let slot = self.slots[slot_index].get_or_insert_default();
        self.pass_bytes -= slot.bytes();
        let applied = slot.apply_item(self.hasher, item, of_rewrite);
        self.pass_bytes += slot.bytes();
        applied
    }

    /// Prefetches into the CPU cache each change's slot, and the bucket and entry of its first key.
    fn prefetch(&self, changes: &[PendingChange<'_>]) {
        let slot_of = |change: &PendingChange<'_>| self.slots[change.slot_index].as_deref();
        for slot in changes.iter().filter_map(slot_of) {
            prefetch(&slot.table);
            prefetch(&slot.position);
            prefetch(&slot.partial_checkpoint);
        }
        let mut hashes = Vec::with_capacity(changes.len());
        hashes.extend(changes.iter().filter_map(|change| {
            Some((&slot_of(change)?.table.as_ref()?.selected, change.first_key_hash))
        }));
        SlotTable::prefetch_all(&hashes);
    }

    /// Removes and returns the replayed state of a slot.
    pub fn take(&mut self, slot: Slot) -> ReplayedSlot {
        let index = self.own_slots.index_of(slot);
        index.and_then(|index| Some(*self.slots[index].take()?)).unwrap_or_default()
    }
}

impl ReplayedSlot {
    fn bytes(&self) -> usize {
        self.table.as_ref().map_or(0, Tables::bytes)
            + self.partial_checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.table.bytes())
    }

    /// Applies one item. A change goes to the loaded table, or else to the partial checkpoint; a
    /// checkpoint replaces the table only at its end. `of_rewrite`: it is in an unfinished rewrite.
    fn apply_item(
        &mut self,
        hasher: KeyHasher,
        item: WalItem<'_>,
        of_rewrite: bool,
    ) -> Result<(), NotARecord> {
        match item {
            WalItem::Change { version, records } => {
                self.position.last = version;
                self.apply_change(hasher, records)?;
            }
            // A checkpoint that only repeats a loaded slot is skipped: no slot is in memory twice.
            WalItem::CheckpointBegin { replaces_state } => {
                self.partial_checkpoint = (replaces_state || self.table.is_none()).then(|| {
                    Box::new(PartialCheckpoint { replaces_state, ..PartialCheckpoint::default() })
                });
                self.checkpoint_began_in_rewrite = of_rewrite;
            }
            WalItem::Chunk { cursor, records } => {
                if let Some(checkpoint) = &mut self.partial_checkpoint {
                    apply_records_below_hash(&mut checkpoint.table, hasher, records, None)?;
                    (checkpoint.hash_cursor, checkpoint.awaits_chunk) = (cursor, false);
                }
            }
            WalItem::DiffPart { is_first, records } => {
                if is_first {
                    self.diff_parts.clear();
                }
                self.diff_parts.extend(self.table.is_some().then(|| records.to_vec()));
            }
            // Without a table, a checkpoint that began after the diff follows.
            WalItem::DiffEnd(position) => {
                (self.position, self.partial_checkpoint) = (position, None);
                if let Some(table) = &mut self.table {
                    for part in self.diff_parts.drain(..) {
                        apply_records_below_hash(table, hasher, &part, None)?;
                    }
                }
            }
            WalItem::Position(position) => self.position = position,
            WalItem::Term(era, term) => self.era_and_term = (era, term),
            WalItem::Config([]) => self.config = None,
            WalItem::Config(config) => self.config = Some(decode_config(config).ok_or(NotARecord)?),
            WalItem::Dropped => *self = Self { era_and_term: self.era_and_term, ..Self::default() },
            WalItem::CheckpointEnd(position) => {
                self.position = position;
                self.is_rewritten = self.checkpoint_began_in_rewrite;
                if let Some(checkpoint) = self.partial_checkpoint.take() {
                    self.table = Some(checkpoint.table);
                }
            }
        }
        Ok(())
    }

    fn apply_change(&mut self, hasher: KeyHasher, records: &[u8]) -> Result<(), NotARecord> {
        // A change item within a replacing checkpoint, or in place of an expected chunk, means that
        // the checkpoint was abandoned.
        self.partial_checkpoint
            .take_if(|checkpoint| checkpoint.replaces_state || checkpoint.awaits_chunk);
        if let Some(table) = &mut self.table {
            apply_records_below_hash(table, hasher, records, None)?;
        } else if let Some(checkpoint) = &mut self.partial_checkpoint {
            checkpoint.awaits_chunk = records::has_rename(records);
            if !checkpoint.awaits_chunk {
                let below = Some(checkpoint.hash_cursor);
                apply_records_below_hash(&mut checkpoint.table, hasher, records, below)?;
            }
        }
        Ok(())
    }
}

/// Applies records. If `below` is given, skips keys whose hash is not below it.
fn apply_records_below_hash(
    table: &mut Tables,
    hasher: KeyHasher,
    mut records: &[u8],
    below: Option<u64>,
) -> Result<(), NotARecord> {
    while let Some((database, record)) = records::take_next(&mut records)? {
        if below.zip(record.key()).is_none_or(|(cursor, key)| hasher.hash(key) < cursor) {
            apply_one(table, hasher, database, &record, &Lender::default())?;
        }
    }
    Ok(())
}
