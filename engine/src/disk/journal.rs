//! A shard's end of the log: it gathers changes into blocks, writes images when it is asked to,
//! and knows what is not on disk yet.

mod backoff;
mod images;
mod renames;
mod replacement;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::item::LogItem;
use super::message::{Block, DiskNews, DiskTrouble};
use super::policy::SyncPolicy;
use super::segment::BLOCK_HEAD_BYTES;
use super::stand::{Holdings, Stand};
use super::unsynced::UnsyncedChanges;
use crate::slot_set::SlotSet;
use crate::store::KeyHasher;
use backoff::Backoff;
use images::Rewrite;
use replacement::Replacement;

/// Time for which changes are gathered unless somebody waits for them: a process that is killed
/// loses them, and each block costs a thread's waking.
const GATHER: Duration = Duration::from_millis(4);
/// Bytes from which on a block goes at once.
const BLOCK_BYTES_AIM: usize = 256 << 10;
/// Age of a change that is not on disk from which on writes wait.
const LATE: Duration = Duration::from_secs(2);
/// Time for which they wait for a disk that does nothing, before they are refused.
const PATIENCE: Duration = Duration::from_secs(5);
/// Part of a followed slot's size by which its changes may exceed the bound of unsynced bytes:
/// once one of them is left out, the whole slot has to be written again.
const SLOT_SHARE: usize = 8;

/// A shard's end of the log.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(crate) policy: SyncPolicy,
    pub(crate) hasher: KeyHasher,
    open: Block,
    /// When it goes, once a turn of the shard has seen something in it.
    due: Option<Moment>,
    sealed: VecDeque<Block>,
    /// Blocks that are sealed and not on disk, oldest first.
    unsynced: VecDeque<Unsynced>,
    unsynced_bytes: usize,
    unsynced_bytes_max: usize,
    /// Bytes of the longest of those blocks.
    longest_bytes: usize,
    /// Since when writes wait, and the disk has got no further.
    stalled: Option<Moment>,
    news: DiskNews,
    rewrite: Option<Rewrite>,
    pub(crate) awaited: UnsyncedChanges,
    /// Slots whose changes are left out, since the disk did not keep up with their leaders or a
    /// large snapshot has come: the log has them as they once were, until a new image ends. And
    /// since when there are any.
    lapsed: SlotSet,
    lapsed_since: UnixMillis,
    /// Those of them that are too large for an image in one turn.
    replacements: BTreeMap<Slot, Replacement>,
    backoff: Backoff,
    /// Slots that have an image within the present rewrite already.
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
            longest_bytes: 0,
            stalled: None,
            news: DiskNews::default(),
            rewrite: None,
            rewritten: SlotSet::default(),
            awaited: UnsyncedChanges::default(),
            lapsed: SlotSet::default(),
            lapsed_since: UnixMillis(0),
            replacements: BTreeMap::new(),
            backoff: Backoff::default(),
            piece: Vec::new(),
            now: Now::default(),
        }
    }

    /// Notes a change.
    #[inline]
    pub(crate) fn change(&mut self, slot: Slot, version: Version, records: &[u8]) {
        if self.has_lapsed(slot) {
            self.change_replacement(slot, records);
        } else {
            LogItem::Change { version, records }.write(slot, &mut self.open.bytes);
            self.note(slot, version, records.len());
        }
    }

    /// Notes that a slot has come into another era or term.
    pub(crate) fn advance(&mut self, slot: Slot, stand: Stand) {
        self.resume(slot, stand);
        self.note(slot, stand.last, 0);
    }

    /// The same for a slot that goes on with what the log has: nobody need wait for that.
    pub(crate) fn resume(&mut self, slot: Slot, stand: Stand) {
        if !self.has_lapsed(slot) {
            LogItem::Stands(stand).write(slot, &mut self.open.bytes);
        }
    }

    /// So many bytes have brought a slot to this version.
    #[inline]
    fn note(&mut self, slot: Slot, version: Version, bytes: usize) {
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.keep_up_with(bytes);
        }
        if self.policy == SyncPolicy::Always && !self.has_lapsed(slot) {
            self.awaited.push(self.open.ticket, slot, version);
        }
        self.make_room();
    }

    /// The disk does not keep up with a slot of this size: its changes are left out from now on.
    pub(crate) fn lapse(&mut self, slot: Slot, slot_bytes: usize) {
        self.leave_out(slot);
        self.postpone_replacement(slot, slot_bytes);
    }

    fn leave_out(&mut self, slot: Slot) {
        self.lapsed_since = self.saved_until();
        self.lapsed.insert(slot);
    }

    #[inline]
    pub(crate) fn has_lapsed(&self, slot: Slot) -> bool {
        self.has_lapses() && self.lapsed.contains(slot)
    }

    #[inline]
    pub(crate) fn has_lapses(&self) -> bool {
        !self.lapsed.is_empty()
    }

    /// Under `always`: up to where a slot is known to be on disk, unless all of it is.
    #[inline]
    pub(crate) fn synced_until(&self, slot: Slot) -> Option<Version> {
        if self.policy != SyncPolicy::Always {
            return None;
        }
        if self.has_lapsed(slot) { Some(Version::ZERO) } else { self.awaited.synced_until(slot) }
    }

    /// Has all that was noted so far synced without delay. Returns the ticket with which it is.
    pub(crate) fn urge(&mut self) -> u64 {
        self.open.is_urgent |= self.policy != SyncPolicy::Always;
        self.ticket()
    }

    /// Of the last block that has anything.
    pub(crate) fn ticket(&self) -> u64 {
        self.open.ticket - u64::from(!self.has_items())
    }

    /// Whether the blocks up to this ticket are on disk.
    pub(crate) fn has_synced(&self, ticket: u64) -> bool {
        ticket <= self.news.synced
    }

    /// Writes images that are due, and seals the block if it is time.
    #[inline]
    pub(crate) fn end_turn(&mut self, now: Now, holdings: &impl Holdings) {
        self.now = now;
        if self.may_catch_up() {
            self.catch_up(holdings);
        }
        if self.rewrite.is_some() {
            self.write_images(holdings);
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

    #[inline]
    fn has_items(&self) -> bool {
        self.open.bytes.len() > BLOCK_HEAD_BYTES || self.open.is_urgent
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
        self.longest_bytes = self.longest_bytes.max(bytes);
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
        self.longest_bytes = self.unsynced.iter().map(|block| block.bytes).max().unwrap_or(0);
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

    pub(crate) fn unsynced_bytes(&self) -> usize {
        self.unsynced_bytes
    }

    /// Whether more is not on disk than may be.
    #[inline]
    pub(crate) fn is_overfull(&self) -> bool {
        self.unsynced_bytes > self.unsynced_bytes_max
    }

    /// Whether a change of a followed slot of this size is still taken. One long block is no sign
    /// of a slow disk, so the longest block does not count.
    pub(crate) fn has_room_for(&self, slot_bytes: usize) -> bool {
        let excess = self.unsynced_bytes.saturating_sub(self.unsynced_bytes_max);
        excess <= self.longest_bytes + slot_bytes / SLOT_SHARE
    }

    /// Whether the disk takes what comes.
    #[inline]
    pub(crate) fn keeps_up(&self) -> bool {
        !self.is_overfull() && self.trouble().is_none()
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
        if self.has_lapses() {
            return self.lapsed_since;
        }
        self.unsynced.front().map_or(self.now, |block| block.sealed).wall
    }

    /// When the next turn is wanted.
    pub(crate) fn deadline(&self) -> Moment {
        let lapses = if self.may_catch_up() { self.catch_up_due() } else { Moment::NEVER };
        let rewrite = self.rewrite.map_or(Moment::NEVER, |it| it.deadline(self.now.moment));
        lapses.min(rewrite).min(self.due.unwrap_or(Moment::NEVER))
    }
}
