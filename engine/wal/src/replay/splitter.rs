//! Divides the items of a WAL among the shards, so that no shard decodes another's items.

use std::collections::VecDeque;

use piccolo_schema::ids::Slot;

use crate::bytes::FieldReader;
use crate::item::WalItem;
use crate::message::ReplayBatch;
use crate::reader::BATCH_BYTES;

/// The least size of a batch that is worth waking a shard for.
const BATCH_BYTES_MIN: usize = 32 << 10;

/// Collects each shard's items into batches, during one pass over the WAL. The number of shards may
/// differ from that which wrote the WAL.
#[derive(Debug)]
pub struct Splitter {
    shard_by_slot: Box<[u16]>,
    /// The items of each shard's next batch.
    open_batches: Vec<Vec<u8>>,
    /// Whether those items belong to an unfinished rewrite.
    of_rewrite: bool,
    batch_bytes_target: usize,
    /// The complete batches, each with its shard.
    pub(crate) batches: VecDeque<(usize, ReplayBatch)>,
    /// The WAL has ended, and all batches are complete.
    pub(crate) is_finished: bool,
}

impl Splitter {
    /// `shard_of` returns the owner of a slot, which is below `shards`.
    pub fn new(shards: u16, shard_of: impl Fn(Slot) -> u16) -> Self {
        Self {
            shard_by_slot: Slot::all().map(shard_of).collect(),
            open_batches: vec![Vec::new(); shards.into()],
            of_rewrite: false,
            batch_bytes_target: (BATCH_BYTES / usize::from(shards)).max(BATCH_BYTES_MIN),
            batches: VecDeque::new(),
            is_finished: false,
        }
    }

    /// Adds the next block. A malformed item goes to the first shard, which rejects it.
    pub(crate) fn push_block(&mut self, mut items: &[u8], of_rewrite: bool) {
        if of_rewrite != self.of_rewrite {
            self.complete_all_batches();
            self.of_rewrite = of_rewrite;
        }
        if self.open_batches.len() == 1 {
            return self.append(0, items);
        }
        while !items.is_empty() {
            let mut rest = FieldReader(items);
            let Some((slot, _)) = WalItem::read(&mut rest) else {
                self.append(0, items);
                return self.complete_batch(0);
            };
            let item = &items[..items.len() - rest.0.len()];
            self.append(self.shard_by_slot[slot.index()].into(), item);
            items = rest.0;
        }
    }

    /// Call at the end of the WAL.
    pub(crate) fn finish(&mut self) {
        self.complete_all_batches();
        self.is_finished = true;
    }

    fn append(&mut self, shard: usize, items: &[u8]) {
        if self.open_batches[shard].len() + items.len() > self.batch_bytes_target {
            self.complete_batch(shard);
        }
        let batch = &mut self.open_batches[shard];
        if batch.is_empty() {
            batch.reserve_exact(self.batch_bytes_target.max(items.len()));
        }
        batch.extend_from_slice(items);
        // A large item must not wait here, or each shard could have one.
        if batch.len() >= self.batch_bytes_target {
            self.complete_batch(shard);
        }
    }

    fn complete_all_batches(&mut self) {
        (0..self.open_batches.len()).for_each(|shard| self.complete_batch(shard));
    }

    fn complete_batch(&mut self, shard: usize) {
        let (items, of_rewrite) = (std::mem::take(&mut self.open_batches[shard]), self.of_rewrite);
        if !items.is_empty() {
            self.batches.push_back((shard, ReplayBatch { items: items.into(), of_rewrite }));
        }
    }
}
