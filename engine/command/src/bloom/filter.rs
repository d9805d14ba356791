//! Tests and adds items. Changes are buffered until the command ends, so that each block is written
//! once, and a command that exceeds a limit changes nothing.

use piccolo_rdb::bloom::Header;
use piccolo_store::collection::{Collection, CollectionType, Editor};

use super::hashing::ItemHash;
use super::layout::{self, ChangedBlocks};
use super::{Bad, sizing};

/// The maximum number of bits that a command tests or sets. The length of the command is no bound,
/// since a filter can have a thousand layers of a thousand hashes.
const PROBES_MAX: usize = if cfg!(test) { 1 << 16 } else { 1 << 26 };

/// A filter during one command.
pub(super) struct Filter<'a> {
    stored: Collection<'a>,
    changes: Changes,
    probes: usize,
}

/// What a command has yet to store.
#[derive(Default)]
pub(super) struct Changes {
    /// It counts the added items already.
    header: Header,
    has_new_layer: bool,
    added_items: u64,
    blocks: ChangedBlocks,
}

impl<'a> Filter<'a> {
    /// A filter that is not stored yet.
    pub(super) fn new(header: Header) -> Self {
        let changes = Changes { header, has_new_layer: true, ..Changes::default() };
        Self { stored: Collection::empty_of_type(CollectionType::Bloom), changes, probes: 0 }
    }

    pub(super) fn open(stored: Collection<'a>, header: Header) -> Self {
        Self { stored, changes: Changes { header, ..Changes::default() }, probes: 0 }
    }

    /// Refuses at once as many items as could not be added: each takes a probe in every layer, and
    /// one for each hash of the last.
    pub(super) fn check_item_count(&self, count: usize) -> Result<(), Bad> {
        let layers = &self.changes.header.layers;
        check_probes(count * (layers.len() + layers.last().map_or(0, |it| it.hashes as usize)))
    }

    pub(super) fn contains(&mut self, item: &[u8]) -> Result<bool, Bad> {
        self.contains_hash(ItemHash::new(item, &self.changes.header))
    }

    /// Adds an item, unless the filter seems to have it. Returns whether it did.
    pub(super) fn add(&mut self, item: &[u8]) -> Result<bool, Bad> {
        let hash = ItemHash::new(item, &self.changes.header);
        if self.contains_hash(hash)? {
            return Ok(false);
        }
        let Changes { header, has_new_layer, added_items, blocks } = &mut self.changes;
        *has_new_layer |= sizing::grow_if_full(header)?;
        let end = header.bitmap_bytes();
        let layer = header.layers.last_mut().expect("a valid header has a layer");
        hash.bits(layer, end - layer.bytes).for_each(|bit| blocks.set_bit(self.stored, bit));
        self.probes += layer.hashes as usize;
        layer.items += 1;
        header.items += 1;
        *added_items += 1;
        Ok(true)
    }

    pub(super) fn changed_bytes(&self) -> usize {
        self.changes.blocks.bytes()
    }

    pub(super) fn into_changes(self) -> Changes {
        self.changes
    }

    fn contains_hash(&mut self, hash: ItemHash) -> Result<bool, Bad> {
        check_probes(self.probes)?;
        let Changes { header, blocks, .. } = &self.changes;
        let mut offset = header.bitmap_bytes();
        // The later layers have most of the items.
        Ok(header.layers.iter().rev().any(|layer| {
            offset -= layer.bytes;
            hash.bits(layer, offset).all(|bit| {
                self.probes += 1;
                blocks.has_bit(self.stored, bit)
            })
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

fn check_probes(count: usize) -> Result<(), Bad> {
    if count > PROBES_MAX { Err(Bad::TooManyProbes) } else { Ok(()) }
}
