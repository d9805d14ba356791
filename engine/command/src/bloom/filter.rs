//! Tests and adds items. Changes are buffered until the command ends, so that each block is written
//! once, and a command that exceeds a limit changes nothing.

use std::collections::BTreeSet;

use piccolo_rdb::bloom::{HASHES_MAX, Header};
use piccolo_store::collection::{Collection, CollectionType, Editor};

use super::changed_blocks::{BlockSet, ChangedBlocks};
use super::hashing::ItemHash;
use super::layout::{self, BLOCK_BYTES};
use super::{Bad, sizing};

/// The maximum number of bits that a command tests or sets. The length of the command is no bound,
/// since a filter can have a thousand layers of a thousand hashes.
const PROBES_MAX: usize = if cfg!(test) { 1 << 16 } else { 1 << 26 };

/// A layer that has this many of an item's bits probably has the item, so that all are needed.
const PROBES_BEFORE_PREFETCH: usize = 3;

/// A filter during one command.
pub(super) struct Filter<'a> {
    stored: Collection<'a>,
    changes: Changes,
    probes: usize,
}

/// What a command has yet to store.
pub(super) struct Changes {
    /// It counts the added items already.
    header: Header,
    has_new_layer: bool,
    added_items: u64,
    blocks: ChangedBlocks,
}

impl<'a> Filter<'a> {
    /// A filter that is not stored yet.
    pub(super) fn new(header: Header, seed: u64) -> Self {
        let mut filter = Self::open(Collection::empty_of_type(CollectionType::Bloom), header, seed);
        filter.changes.has_new_layer = true;
        filter
    }

    /// `seed` is any number that clients do not know. No result depends on it.
    pub(super) fn open(stored: Collection<'a>, header: Header, seed: u64) -> Self {
        let blocks = ChangedBlocks::new(seed);
        let changes = Changes { header, has_new_layer: false, added_items: 0, blocks };
        Self { stored, changes, probes: 0 }
    }

    /// Refuses at once as many items as could not be added: each takes a probe in every layer, and
    /// one for each hash of the last.
    pub(super) fn check_item_count(&self, count: usize) -> Result<(), Bad> {
        let layers = &self.changes.header.layers;
        check_probes(count * (layers.len() + layers.last().map_or(0, |it| it.hashes as usize)))
    }

    /// Refuses `count` items that would change over `bytes_max` of blocks, without copying any.
    pub(super) fn check_changed_bytes<'i>(
        &self,
        items: impl Iterator<Item = &'i [u8]>,
        count: usize,
        bytes_max: usize,
    ) -> Result<(), Bad> {
        if count * HASHES_MAX as usize * BLOCK_BYTES <= bytes_max
            || changed_bytes_bound(self.changes.header.clone(), count as u64) <= bytes_max as u64
        {
            return Ok(());
        }
        let mut trial = Self::open(self.stored, self.changes.header.clone(), 0);
        let (mut changed, mut seen) = (BlockSet::default(), BTreeSet::new());
        // The trial sets no bits, so a repeated item would count again, and might add a layer.
        for item in items.filter(|item| seen.insert(*item)) {
            // Adding the items reports the other errors.
            let Ok(bits) = trial.count_if_new(item) else { break };
            for bit in bits.into_iter().flatten() {
                changed.add_if(bit, || !self.changes.blocks.has_bit(self.stored, bit));
            }
            if changed.bytes() > bytes_max {
                return Err(Bad::TooManyChangedBlocks);
            }
        }
        Ok(())
    }

    pub(super) fn contains(&mut self, item: &[u8]) -> Result<bool, Bad> {
        self.contains_hash(ItemHash::new(item, &self.changes.header))
    }

    /// Adds an item, unless the filter seems to have it. Returns whether it did.
    pub(super) fn add(&mut self, item: &[u8]) -> Result<bool, Bad> {
        let Some(bits) = self.count_if_new(item)? else { return Ok(false) };
        prefetch_bits(self.stored, bits.clone());
        bits.for_each(|bit| self.changes.blocks.set_bit(self.stored, bit));
        Ok(true)
    }

    pub(super) fn changed_bytes(&self) -> usize {
        self.changes.blocks.bytes()
    }

    pub(super) fn into_changes(self) -> Changes {
        self.changes
    }

    /// Counts an item, unless the filter seems to have it. Returns the bits that are to be set.
    fn count_if_new(
        &mut self,
        item: &[u8],
    ) -> Result<Option<impl Iterator<Item = u64> + Clone + use<>>, Bad> {
        let hash = ItemHash::new(item, &self.changes.header);
        if self.contains_hash(hash)? {
            return Ok(None);
        }
        let Changes { header, has_new_layer, added_items, .. } = &mut self.changes;
        *has_new_layer |= sizing::grow_if_full(header)?;
        let end = header.bitmap_bytes();
        let layer = header.layers.last_mut().expect("a valid header has a layer");
        self.probes += layer.hashes as usize;
        layer.items += 1;
        header.items += 1;
        *added_items += 1;
        Ok(Some(hash.bits(layer, end - layer.bytes)))
    }

    fn contains_hash(&mut self, hash: ItemHash) -> Result<bool, Bad> {
        check_probes(self.probes)?;
        let Changes { header, blocks, .. } = &self.changes;
        let mut offset = header.bitmap_bytes();
        // The later layers have most of the items.
        Ok(header.layers.iter().rev().any(|layer| {
            offset -= layer.bytes;
            let mut bits = hash.bits(layer, offset);
            let mut has_bit = |bit| {
                self.probes += 1;
                blocks.has_bit(self.stored, bit)
            };
            bits.by_ref().take(PROBES_BEFORE_PREFETCH).all(&mut has_bit) && {
                prefetch_bits(self.stored, bits.clone());
                bits.all(has_bit)
            }
        }))
    }
}

impl Changes {
    pub(super) fn write(self, editor: &mut Editor<'_>) {
        if self.has_new_layer {
            layout::write_header(editor, &self.header);
        } else if self.added_items > 0 {
            layout::count_added_items(editor, self.added_items);
        }
        self.blocks.write(editor);
    }
}

/// An upper bound on the size of the blocks that `count` new items change.
fn changed_bytes_bound(mut header: Header, mut count: u64) -> u64 {
    let mut bytes = 0;
    while count > 0 && sizing::grow_if_full(&mut header).is_ok() {
        let layer = header.layers.last_mut().expect("a valid header has a layer");
        let (added, block) = (count.min(layer.capacity - layer.items), BLOCK_BYTES as u64);
        bytes += (added * u64::from(layer.hashes) * block).min(layer.bytes + 2 * block);
        layer.items += added;
        count -= added;
    }
    bytes
}

fn prefetch_bits(stored: Collection<'_>, bits: impl Iterator<Item = u64>) {
    layout::prefetch_blocks(stored, bits.map(|bit| layout::locate(bit / 8).0));
}

fn check_probes(count: usize) -> Result<(), Bad> {
    if count > PROBES_MAX { Err(Bad::TooManyProbes) } else { Ok(()) }
}
