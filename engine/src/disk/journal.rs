//! A shard's end of the log: it gathers changes into blocks, writes images when it is asked to,
//! and knows what is not on disk yet.

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::item::LogItem;
use super::message::{Block, DiskNews, DiskTrouble};
use super::policy::SyncPolicy;
use super::segment::BLOCK_HEAD_BYTES;
use crate::slot_set::SlotSet;
use crate::store::record::Record;
use crate::store::{KeyHasher, SlotTable};

/// Time for which changes are gathered unless somebody waits for them: a process that is killed
/// loses them, and each block costs a thread's waking.
const GATHER: Duration = Duration::from_millis(4);
/// Bytes from which on a block goes at once.
const BLOCK_BYTES_AIM: usize = 256 << 10;
/// Bytes of entries in one piece of an image.
const PIECE_BYTES_AIM: usize = 64 << 10;
/// Bytes of images for each byte of changes, so that a rewrite ends however much is written.
const IMAGE_SHARE: usize = 2;
/// Bytes of images in each [`GATHER`] though nothing changes: some 30 MB a second.
const IDLE_IMAGE_BYTES: usize = 128 << 10;
/// Age of a change that is not on disk from which on writes wait.
const LATE: Duration = Duration::from_secs(2);
/// Time for which they wait for a disk that does nothing, before they are refused.
const PATIENCE: Duration = Duration::from_secs(5);

/// A slot as it stands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotState<'a> {
    pub(crate) slot: Slot,
    pub(crate) era: Era,
    pub(crate) last: Version,
    pub(crate) table: &'a SlotTable,
}

/// A shard's end of the log.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(crate) policy: SyncPolicy,
    hasher: KeyHasher,
    open: Block,
    /// When it goes, once a turn of the shard has seen something in it.
    due: Option<Moment>,
    sealed: VecDeque<Block>,
    /// Blocks that are sealed and not on disk, oldest first.
    unsynced: VecDeque<Unsynced>,
    unsynced_bytes: usize,
    unsynced_bytes_max: usize,
    /// Since when writes wait, and the disk has got no further.
    stalled: Option<Moment>,
    news: DiskNews,
    rewrite: Option<Rewrite>,
    /// Slots whose images the life before has written, of the rewrite that this one goes on with.
    pub(crate) rewritten: SlotSet,
    /// Memory for the records of one piece.
    piece: Vec<u8>,
    now: Now,
}

#[derive(Debug)]
struct Unsynced {
    ticket: u64,
    bytes: usize,
    sealed: Now,
}

/// How far the images of all slots are.
#[derive(Clone, Copy, Debug, Default)]
struct Rewrite {
    /// Among the slots of the shard.
    place: usize,
    /// The slot there, if its image has begun, and where that goes on.
    begun: Option<(Slot, u64)>,
    owed_bytes: usize,
    /// When more is owed though nothing changes.
    due: Moment,
}

impl Journal {
    /// That of a shard whose writes wait once so many bytes are not on disk.
    pub(crate) fn new(
        shard: u16,
        policy: SyncPolicy,
        hasher: KeyHasher,
        unsynced_bytes_max: usize,
    ) -> Self {
        Self {
            policy,
            hasher,
            open: Block::new(shard, 1, 0),
            due: None,
            sealed: VecDeque::new(),
            unsynced: VecDeque::new(),
            unsynced_bytes: 0,
            unsynced_bytes_max,
            stalled: None,
            news: DiskNews::default(),
            rewrite: None,
            rewritten: SlotSet::default(),
            piece: Vec::new(),
            now: Now::default(),
        }
    }

    /// Notes a change. Returns the ticket of the block with which it is on disk.
    #[inline]
    pub(crate) fn change(&mut self, slot: Slot, version: Version, records: &[u8]) -> u64 {
        LogItem::Change { version, records }.write(slot, &mut self.open.bytes);
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.owed_bytes += IMAGE_SHARE * records.len();
        }
        let ticket = self.open.ticket;
        self.make_room();
        ticket
    }

    /// Notes that a slot holds this, whatever it held. Returns a ticket as for a change.
    #[cold]
    pub(crate) fn replace(&mut self, state: &SlotState<'_>) -> u64 {
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.begun.take_if(|(slot, _)| *slot == state.slot);
        }
        LogItem::ImageBegins { replaces: true }.write(state.slot, &mut self.open.bytes);
        let mut cursor = Some(0);
        while let Some(from) = cursor {
            cursor = self.write_piece(state, from).0;
        }
        self.open.ticket
    }

    /// Writes the next piece of an image, and behind the last one its end. Returns where it goes
    /// on, and the bytes written.
    fn write_piece(&mut self, state: &SlotState<'_>, from: u64) -> (Option<u64>, usize) {
        self.make_room();
        let SlotState { slot, era, last, table } = *state;
        let (before, records) = (self.open.bytes.len(), &mut self.piece);
        let next = table.walk(&self.hasher, from, |_, entry| {
            Record::Put(entry).write(records);
            records.len() < PIECE_BYTES_AIM
        });
        if !records.is_empty() {
            LogItem::Piece { cursor: next.unwrap_or(u64::MAX), records }
                .write(slot, &mut self.open.bytes);
        }
        if next.is_none() {
            LogItem::ImageEnds { era, last }.write(slot, &mut self.open.bytes);
        }
        records.clear();
        records.shrink_to(2 * PIECE_BYTES_AIM);
        let bytes = self.open.bytes.len() - before;
        self.open.image_bytes += bytes;
        (next, bytes)
    }

    /// Goes on with a rewrite, and seals the block if it is time. `state` tells the slot at each
    /// place, and `None` behind the last.
    #[inline]
    pub(crate) fn end_turn<'a>(
        &mut self,
        now: Now,
        state: impl Fn(usize) -> Option<SlotState<'a>>,
    ) {
        self.now = now;
        if self.rewrite.is_some() {
            self.write_images(state);
        }
        if self.has_items() {
            let due = *self.due.get_or_insert(now.moment + GATHER);
            if self.policy == SyncPolicy::Always
                || due <= now.moment
                || self.open.bytes.len() >= BLOCK_BYTES_AIM
            {
                self.seal();
            }
        }
    }

    fn write_images<'a>(&mut self, state: impl Fn(usize) -> Option<SlotState<'a>>) {
        let Some(mut rewrite) = self.rewrite.take() else { return };
        if rewrite.due <= self.now.moment {
            rewrite.due = self.now.moment + GATHER;
            if self.unsynced_bytes < self.unsynced_bytes_max / 2 {
                rewrite.owed_bytes = rewrite.owed_bytes.max(IDLE_IMAGE_BYTES);
            }
        }
        let mut written = 0;
        while rewrite.owed_bytes >= PIECE_BYTES_AIM && written < BLOCK_BYTES_AIM {
            let Some(state) = state(rewrite.place) else {
                self.open.ends_rewrite = true;
                return self.seal();
            };
            if self.rewritten.contains(state.slot) {
                self.rewritten.remove(state.slot);
                rewrite.place += 1;
                continue;
            }
            if rewrite.begun.is_none() {
                LogItem::ImageBegins { replaces: false }.write(state.slot, &mut self.open.bytes);
            }
            let (next, bytes) = self.write_piece(&state, rewrite.begun.map_or(0, |(_, at)| at));
            rewrite.begun = next.map(|cursor| (state.slot, cursor));
            rewrite.place += usize::from(next.is_none());
            rewrite.owed_bytes = rewrite.owed_bytes.saturating_sub(bytes);
            written += bytes;
        }
        self.rewrite = Some(rewrite);
    }

    #[inline]
    fn has_items(&self) -> bool {
        self.open.bytes.len() > BLOCK_HEAD_BYTES
    }

    #[inline]
    fn make_room(&mut self) {
        if self.open.bytes.len() >= BLOCK_BYTES_AIM {
            self.seal();
        }
    }

    /// Has what is gathered go at once.
    pub(crate) fn flush(&mut self) {
        if self.has_items() {
            self.seal();
        }
    }

    fn seal(&mut self) {
        let Block { shard, ticket, .. } = self.open;
        let bytes = self.open.bytes.len();
        let next = Block::new(shard, ticket + 1, bytes.min(BLOCK_BYTES_AIM) / 8 * 9);
        let block = std::mem::replace(&mut self.open, next);
        let (item_bytes, wall) = (bytes - BLOCK_HEAD_BYTES, self.now.wall);
        self.sealed.push_back(Block { item_bytes, wall, ..block });
        self.unsynced.push_back(Unsynced { ticket, bytes, sealed: self.now });
        self.unsynced_bytes += bytes;
        self.due = None;
    }

    /// The next block for the writer.
    #[inline]
    pub(crate) fn take_block(&mut self) -> Option<Block> {
        self.sealed.pop_front()
    }

    /// Takes in how far the disk is. Returns the ticket of the last block that is on it.
    pub(crate) fn hear(&mut self, news: DiskNews) -> u64 {
        while let Some(block) = self.unsynced.pop_front_if(|block| block.ticket <= news.synced) {
            self.unsynced_bytes -= block.bytes;
            self.stalled = None;
        }
        if news.rewrites != self.news.rewrites {
            self.rewrite = Some(Rewrite::default());
        }
        self.news = news;
        news.synced
    }

    /// Looks at how far the disk is behind. Returns whether writes have to wait for it.
    #[inline]
    pub(crate) fn begin_turn(&mut self, now: Now) -> bool {
        self.now = now;
        let is_late = self.policy != SyncPolicy::Never && self.lag() >= LATE;
        let is_behind = is_late || self.is_overfull();
        self.stalled = is_behind.then(|| self.stalled.unwrap_or(now.moment));
        is_behind && matches!(self.trouble(), None | Some(DiskTrouble::Full))
    }

    /// Whether more is not on disk than may be.
    #[inline]
    pub(crate) fn is_overfull(&self) -> bool {
        self.unsynced_bytes > self.unsynced_bytes_max
    }

    /// Why writes are refused, if they are.
    #[inline]
    pub(crate) fn trouble(&self) -> Option<DiskTrouble> {
        let is_stuck = self.stalled.is_some_and(|since| self.now.moment.since(since) >= PATIENCE);
        match self.news.trouble {
            None | Some(DiskTrouble::Full) if is_stuck => Some(DiskTrouble::Late),
            told => told,
        }
    }

    /// Whether the disk is so far behind that writes wait, or are refused.
    pub(crate) fn is_behind(&self) -> bool {
        self.stalled.is_some()
    }

    /// Whether the shard will have a turn in time for what is added to its block meanwhile.
    #[inline]
    pub(crate) fn is_gathering(&self) -> bool {
        self.due.is_some()
    }

    /// Age of the oldest block that is not on disk.
    pub(crate) fn lag(&self) -> Duration {
        self.unsynced
            .front()
            .map_or(Duration::ZERO, |block| self.now.moment.since(block.sealed.moment))
    }

    /// The time up to which everything is on disk.
    pub(crate) fn saved_until(&self) -> UnixMillis {
        self.unsynced.front().map_or(self.now, |block| block.sealed).wall
    }

    /// When the next turn is wanted.
    pub(crate) fn deadline(&self) -> Moment {
        let images = match self.rewrite {
            Some(rewrite) if rewrite.owed_bytes >= PIECE_BYTES_AIM => self.now.moment,
            Some(rewrite) => rewrite.due,
            None => Moment::NEVER,
        };
        images.min(self.due.unwrap_or(Moment::NEVER))
    }
}
