//! The WAL writer: appends blocks, schedules fsyncs, starts rewrites, and retries after disk
//! failures.

mod chain;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use piccolo_gossip::Roster;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::{Moment, Now};

use super::directory::{Directory, is_out_of_space};
use super::message::{Block, DiskFault, DiskStatus};
use super::policy::SyncPolicy;
use super::space::Space;
pub(crate) use chain::SegmentChain;

/// Time between the starts of two fsyncs under `everysec`.
const SYNC_INTERVAL_EVERYSEC: Duration = Duration::from_millis(200);
/// Time between the starts of two fsyncs under `never`, which still fsyncs now and then.
const SYNC_INTERVAL_NEVER: Duration = Duration::from_secs(30);
/// An fsync starts early once the unsynced bytes reach the node's limit divided by this, since
/// blocks stay in memory until they are durable.
const EARLY_SYNC_BYTES_DIVISOR: u64 = 16;
/// Blocks are written in one call up to this total, where copying them costs as much as a call.
const COMBINED_WRITE_BYTES_MAX: u64 = 64 << 10;
/// The most that is preallocated at once. The next fsync has to write all of it.
const PREALLOCATED_BYTES_MAX: u64 = 256 << 10;
/// Preallocation writes each byte twice, which pays only if this many fsyncs fit into it.
const FSYNCS_PER_PREALLOCATION_MIN: u64 = 4;
/// Time between retries after a disk failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time between checks of the free space, unless much is written.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Writes the WAL of a node.
#[derive(Debug)]
pub struct Writer<D> {
    /// The segment files of the WAL.
    chain: SegmentChain<D>,
    /// The roster waiting to be written, with its number.
    queued_roster: Option<(u64, Roster)>,
    /// The number of the last durable roster.
    roster_written: u64,
    /// The strictest policy of any shard. They differ while the policy is being changed.
    policy: SyncPolicy,
    policy_by_shard: Vec<SyncPolicy>,
    /// The target size of a segment: once the open one has reached it, the next is started.
    segment_bytes: u64,
    /// Size of the largest block so far: as much may arrive again before writes can be refused.
    largest_block_bytes: u64,
    /// The largest size of the data since the last rewrite began.
    data_bytes_peak: u64,
    /// Blocks not known to be durable. After a failure they are written again, to a new segment.
    unsynced_blocks: VecDeque<Block>,
    /// How many of `unsynced_blocks` are written.
    written_block_count: usize,
    /// How many of `unsynced_blocks` the running fsync covers.
    syncing_block_count: Option<usize>,
    next_sync_at: Moment,
    /// When an empty block is due, which records that the previous block was durable.
    next_sync_marker_at: Moment,
    /// An fsync of the open segment has failed, so a later one proves nothing.
    has_fsync_failed: bool,
    /// For each shard: the sequence number of its last written block.
    written_block_seq_by_shard: Vec<u64>,
    /// For each shard: the sequence number of its last durable block.
    durable_block_seq_by_shard: Vec<u64>,
    /// The shards whose status has changed since [`Self::next_changed_status`] returned it.
    changed_shards: BTreeSet<usize>,
    /// The number of shards whose terms and configs are not all durable yet; `None` once the `node`
    /// file records that they are.
    shards_without_votes: Option<usize>,
    /// A shard has stopped with replicas that have not caught up since an earlier crash.
    has_incomplete_replicas: bool,
    /// For each shard that requires fsyncs for commits: the block since which it does.
    fsyncs_required_since: Vec<Option<u64>>,
    /// The `node` file may say that all shards do.
    has_recorded_required_fsyncs: bool,
    rewrite: Option<Rewrite>,
    /// A rewrite is due until this many have started.
    requested_rewrite: u64,
    next_space_check_at: Moment,
    /// When to retry after a disk failure.
    retry_at: Option<Moment>,
    /// Why the last attempt to work failed; `None` once one succeeds.
    failure: Option<DiskFault>,
    /// What the metrics and INFO report.
    pub stats: WalStats,
}

/// A WAL rewrite in progress: all slots are checkpointed so that older segments can be deleted.
#[derive(Clone, Copy, Debug)]
struct Rewrite {
    /// The number of the segment that the rewrite began with. Older ones are deleted at its end.
    first_segment: u64,
    /// The number of shards whose checkpoints are not all durable yet.
    shards_left: usize,
    /// Bytes of checkpoints queued for this rewrite so far; an estimate after a restart.
    checkpoint_bytes: u64,
}

/// Statistics and health of the WAL.
#[derive(Clone, Copy, Debug, Default)]
pub struct WalStats {
    /// The total size of all segments, as of the last space check.
    pub wal_bytes: u64,
    pub free_bytes: u64,
    /// Bytes of items other than checkpoints that were queued for writing since the start.
    pub change_bytes: u64,
    /// Bytes of checkpoints that were queued for writing since the start.
    pub checkpoint_bytes: u64,
    /// The number of rewrites that this process has started or resumed.
    pub(crate) rewrite_count: u64,
    /// How many times the writer's work has ended with a disk error.
    pub failure_count: u64,
    /// The free space is reserved for a rewrite and for changes in flight, so writes are refused.
    pub(crate) is_full: bool,
    /// Segments were deleted externally: only memory has all data until the WAL is rewritten.
    pub has_missing_segments: bool,
}

impl<D: Directory> Writer<D> {
    /// Creates a writer that appends to an existing WAL, for this many shards.
    pub(crate) fn new(
        chain: SegmentChain<D>,
        policy: SyncPolicy,
        segment_bytes: u64,
        shards: u16,
    ) -> Self {
        // At least two thirds of the bytes written during a rewrite are checkpoints.
        let rewrite = chain.unfinished_rewrite().map(|(first_segment, bytes)| Rewrite {
            first_segment,
            shards_left: shards.into(),
            checkpoint_bytes: bytes / 3 * 2,
        });
        let stats = WalStats {
            rewrite_count: rewrite.is_some().into(),
            wal_bytes: chain.bytes(),
            ..WalStats::default()
        };
        Self {
            shards_without_votes: (!chain.stores_votes()).then_some(shards.into()),
            has_incomplete_replicas: false,
            fsyncs_required_since: vec![None; shards.into()],
            has_recorded_required_fsyncs: false,
            chain,
            queued_roster: None,
            roster_written: 0,
            largest_block_bytes: 0,
            data_bytes_peak: 0,
            policy,
            policy_by_shard: vec![policy; shards.into()],
            segment_bytes,
            unsynced_blocks: VecDeque::new(),
            written_block_count: 0,
            syncing_block_count: None,
            next_sync_at: Moment(0),
            next_sync_marker_at: Moment::NEVER,
            has_fsync_failed: false,
            written_block_seq_by_shard: vec![0; shards.into()],
            durable_block_seq_by_shard: vec![0; shards.into()],
            changed_shards: (0..shards.into()).filter(|_| rewrite.is_some()).collect(),
            rewrite,
            requested_rewrite: 0,
            next_space_check_at: Moment(0),
            retry_at: None,
            failure: None,
            stats,
        }
    }

    /// Sets the cluster's locator. Call it before the first [`Self::push_roster`], so that the
    /// cluster's id is never on disk without it.
    pub fn set_locator(&mut self, locator: Locator) {
        self.chain.set_locator(locator);
    }

    /// Queues the roster with this number for writing, replacing any queued roster.
    pub fn push_roster(&mut self, number: u64, roster: Roster) {
        self.queued_roster = Some((number, roster));
    }

    /// The number of the last durable roster.
    pub fn roster_written(&self) -> u64 {
        self.roster_written
    }

    /// Whether the next instance in the directory resumes this one's replicas.
    pub fn stores_votes(&self) -> bool {
        self.shards_without_votes.is_none()
    }

    /// Queues a block for writing, and counts its bytes. An urgent block makes an fsync due at
    /// once.
    pub fn push(&mut self, block: Block) {
        if block.is_urgent {
            self.next_sync_at = Moment(0);
        }
        if let Some(policy) = block.policy {
            self.set_policy(block.shard.into(), policy);
        }
        self.has_incomplete_replicas |= block.has_incomplete_replicas;
        if let Some(is_required) = block.requires_fsyncs {
            self.fsyncs_required_since[usize::from(block.shard)] =
                is_required.then_some(block.block_seq);
        }
        self.stats.checkpoint_bytes += block.checkpoint_bytes as u64;
        self.stats.change_bytes += (block.item_bytes - block.checkpoint_bytes) as u64;
        if let Some(rewrite) = &mut self.rewrite {
            rewrite.checkpoint_bytes += block.checkpoint_bytes as u64;
        }
        self.largest_block_bytes = self.largest_block_bytes.max(block.item_bytes as u64);
        self.unsynced_blocks.push_back(block);
    }

    fn set_policy(&mut self, shard: usize, policy: SyncPolicy) {
        if std::mem::replace(&mut self.policy_by_shard[shard], policy) == policy {
            return;
        }
        // The `node` file must not go on saying that a crash forgets nothing.
        self.has_recorded_required_fsyncs |=
            self.policy == SyncPolicy::Always && self.stores_votes();
        self.policy = [SyncPolicy::Always, SyncPolicy::EverySecond]
            .into_iter()
            .find(|it| self.policy_by_shard.contains(it))
            .unwrap_or(SyncPolicy::Never);
    }

    /// Appends the queued blocks, as far as that needs no fsync. Returns whether [`Self::work`] is
    /// due before its deadline: for an fsync, or for the other blocks. It meets any error again.
    pub fn append(&mut self, now: Moment) -> bool {
        self.append_below(now, self.segment_bytes)
    }

    /// As [`Self::append`], also to a segment that is already full, since the next one takes
    /// several fsyncs to begin.
    pub fn append_before_fsyncs(&mut self, now: Moment) {
        self.append_below(now, self.segment_bytes + self.segment_bytes / EARLY_SYNC_BYTES_DIVISOR);
    }

    fn append_below(&mut self, now: Moment, segment_bytes: u64) -> bool {
        let queued = || self.unsynced_blocks.range(self.written_block_count..);
        // These change the `node` file, which must be durable first.
        if queued().any(|it| it.requires_fsyncs.is_some()) {
            return true;
        }
        if queued().any(|block| block.item_bytes > 0) {
            self.next_sync_marker_at = now + SYNC_INTERVAL_EVERYSEC;
        }
        while self.written_block_count < self.unsynced_blocks.len() {
            let has_room =
                self.chain.open_segment_bytes().is_some_and(|bytes| bytes < segment_bytes);
            if !has_room || self.write_next_blocks().is_err() {
                return true;
            }
        }
        self.policy == SyncPolicy::Always
            || !self.is_syncing() && (self.is_sync_early() || self.next_sync_at <= now)
    }

    /// The bytes that have been written, and are not durable yet.
    pub fn unsynced_bytes(&self) -> u64 {
        self.chain.unsynced_bytes()
    }

    /// For each shard: the sequence number of the last block that the kernel has been given.
    pub fn written_block_seqs(&self) -> &[u64] {
        &self.written_block_seq_by_shard
    }

    /// The status to send to a shard.
    pub fn status(&self, shard: usize) -> DiskStatus {
        DiskStatus {
            synced: self.durable_block_seq_by_shard[shard],
            rewrites: self.stats.rewrite_count,
            fault: self.fault(),
        }
    }

    /// A shard whose status has changed, and that status. Each starts as the default.
    pub fn next_changed_status(&mut self) -> Option<(usize, DiskStatus)> {
        self.changed_shards.pop_first().map(|shard| (shard, self.status(shard)))
    }

    /// Why writes are refused, if they are.
    pub fn fault(&self) -> Option<DiskFault> {
        let lack = self.stats.has_missing_segments.then_some(DiskFault::Failed);
        self.failure.or(lack).or(self.stats.is_full.then_some(DiskFault::Full))
    }

    /// The directory that holds the WAL.
    pub fn directory(&self) -> &D {
        &self.chain.directory
    }

    /// Whether a background fsync is in progress.
    pub fn is_syncing(&self) -> bool {
        self.syncing_block_count.is_some()
    }

    /// Whether a WAL rewrite is in progress.
    pub fn is_rewriting(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Has rewrite `number`, counted from 1, start as soon as the disk has space for it. Does
    /// nothing if that rewrite has started.
    pub fn request_rewrite(&mut self, number: u64) {
        self.requested_rewrite = number;
    }

    /// The number of rewrites that this process has finished.
    pub fn finished_rewrites(&self) -> u64 {
        self.stats.rewrite_count - u64::from(self.is_rewriting())
    }

    /// When the writer next has work, even if no block arrives and no fsync completes.
    pub fn deadline(&self) -> Moment {
        let waits = self.written_block_count > 0 && self.syncing_block_count.is_none();
        self.retry_at.unwrap_or(if waits {
            self.next_sync_at.min(self.next_space_check_at)
        } else {
            self.next_space_check_at
        })
    }

    /// Does the writes, fsyncs and checks that are due. After a failure it abandons the open
    /// segment, and does nothing until the retry is due. `data_bytes` is the size of all entries,
    /// if known.
    ///
    /// # Errors
    ///
    /// A disk operation failed. It is retried later.
    pub fn work(&mut self, now: Now, data_bytes: Option<u64>) -> io::Result<()> {
        self.work_with(now, || data_bytes, &mut |_| {})
    }

    /// As [`Self::work`], but calls `data_bytes` only if a check of the free space is due.
    /// Calls `before_fsyncs` before a series of blocking fsyncs, during which nothing is appended.
    ///
    /// # Errors
    ///
    /// A disk operation failed. It is retried later.
    pub fn work_with(
        &mut self,
        now: Now,
        data_bytes: impl FnOnce() -> Option<u64>,
        before_fsyncs: &mut dyn FnMut(&mut Self),
    ) -> io::Result<()> {
        if self.retry_at.is_some_and(|due| now.moment < due) {
            return Ok(());
        }
        let common_status = (self.stats.rewrite_count, self.fault());
        let result = self.try_work(now, data_bytes, before_fsyncs);
        self.retry_at = result.is_err().then(|| now.moment + RETRY_INTERVAL);
        self.failure = result.as_ref().err().map(|error| {
            if is_out_of_space(error) { DiskFault::Exhausted } else { DiskFault::Failed }
        });
        if result.is_err() {
            self.stats.failure_count += 1;
            self.abandon_segment();
        }
        if common_status != (self.stats.rewrite_count, self.fault()) {
            self.changed_shards.extend(0..self.durable_block_seq_by_shard.len());
        }
        result
    }

    /// Writes the queued roster and blocks, fsyncs as the policy demands, deletes the segments that
    /// a finished rewrite replaces, and checks the free space. Stops at the first error.
    fn try_work(
        &mut self,
        now: Now,
        data_bytes: impl FnOnce() -> Option<u64>,
        before_fsyncs: &mut dyn FnMut(&mut Self),
    ) -> io::Result<()> {
        if self.queued_roster.is_some() {
            before_fsyncs(self);
        }
        self.write_roster()?;
        if !self.has_wal() {
            self.next_space_check_at = now.moment + SPACE_CHECK_INTERVAL;
            self.stats.free_bytes = self.chain.directory.free_bytes()?;
            return Ok(());
        }
        self.end_sync(false)?;
        self.record_required_fsyncs()?;
        if self
            .unsynced_blocks
            .iter()
            .skip(self.written_block_count)
            .any(|block| block.item_bytes > 0)
        {
            self.next_sync_marker_at = now.moment + SYNC_INTERVAL_EVERYSEC;
        } else if self.unsynced_blocks.is_empty() && self.next_sync_marker_at <= now.moment {
            self.push_sync_marker(now);
        }
        self.write_queued_blocks(before_fsyncs)?;
        self.preallocate_for_awaited_fsync()?;
        if self.policy == SyncPolicy::Always || self.retry_at.is_some() {
            self.sync()?;
        } else if self.written_block_count > 0
            && self.syncing_block_count.is_none()
            && (self.is_sync_early() || self.next_sync_at <= now.moment)
        {
            self.chain.begin_sync()?;
            self.syncing_block_count = Some(self.written_block_count);
            let pause = if self.policy == SyncPolicy::Never {
                SYNC_INTERVAL_NEVER
            } else {
                SYNC_INTERVAL_EVERYSEC
            };
            self.next_sync_at = now.moment + pause;
        }
        if self.shards_without_votes == Some(0) {
            self.chain.record_stored_votes(self.policy.votes_after_crash())?;
            self.shards_without_votes = None;
        }
        if let Some(rewrite) = self.rewrite.filter(|rewrite| rewrite.shards_left == 0) {
            self.announce_fsyncs(before_fsyncs)?;
            self.chain.delete_segments_before(rewrite.first_segment)?;
            (self.rewrite, self.next_space_check_at) = (None, now.moment);
        }
        let grown = self.chain.bytes().saturating_sub(self.stats.wal_bytes);
        if self.next_space_check_at <= now.moment
            || grown >= self.segment_bytes / EARLY_SYNC_BYTES_DIVISOR
        {
            self.next_space_check_at = now.moment + SPACE_CHECK_INTERVAL;
            match data_bytes() {
                Some(data) => self.check_space(data, before_fsyncs)?,
                None => self.stats.free_bytes = self.chain.directory.free_bytes()?,
            }
        }
        Ok(())
    }

    fn announce_fsyncs(&mut self, before_fsyncs: &mut dyn FnMut(&mut Self)) -> io::Result<()> {
        let block_count = self.unsynced_blocks.len();
        before_fsyncs(self);
        if self.unsynced_blocks.len() > block_count {
            self.record_required_fsyncs()
        } else {
            Ok(())
        }
    }

    fn is_sync_early(&self) -> bool {
        self.chain.unsynced_bytes() >= self.segment_bytes / EARLY_SYNC_BYTES_DIVISOR
    }

    /// Records whether a crash can forget acknowledged changes. It runs before blocks are written,
    /// so the end of such a period is on disk before a shard learns that its block is durable.
    fn record_required_fsyncs(&mut self) -> io::Result<()> {
        let mut shards = self.fsyncs_required_since.iter().zip(&self.durable_block_seq_by_shard);
        let are_required = self.stores_votes()
            && shards.all(|(since, durable)| since.is_some_and(|it| it <= *durable));
        if are_required != self.has_recorded_required_fsyncs {
            // A write that fails may still have reached the disk.
            self.has_recorded_required_fsyncs = true;
            let policy = if are_required { SyncPolicy::Always } else { self.policy };
            self.chain.record_stored_votes(policy.votes_after_crash())?;
            self.has_recorded_required_fsyncs = are_required;
        }
        Ok(())
    }

    /// Writes and fsyncs the queued roster, if there is one, and records its number as durable.
    fn write_roster(&mut self) -> io::Result<()> {
        if let Some((number, roster)) = &self.queued_roster {
            self.chain.write_roster(roster)?;
            (self.roster_written, self.queued_roster) = (*number, None);
        }
        Ok(())
    }

    /// Whether blocks can be written: the node has a cluster id and persists its keys.
    fn has_wal(&self) -> bool {
        self.chain.has_cluster() && !self.durable_block_seq_by_shard.is_empty()
    }

    /// Makes everything durable, for a node that is stopping.
    ///
    /// # Errors
    ///
    /// Some data could not be made durable.
    pub fn close(mut self, now: Now) -> io::Result<()> {
        self.write_roster()?;
        if !self.has_wal() {
            return Ok(());
        }
        if !self.unsynced_blocks.is_empty() || self.next_sync_marker_at != Moment::NEVER {
            self.write_queued_blocks(&mut |_| {})?;
            self.sync()?;
            self.push_sync_marker(now);
            self.write_queued_blocks(&mut |_| {})?;
            self.sync()?;
        }
        // The WAL is valid without the seal, for which a full disk may have no space.
        drop(self.chain.record_wal_end(!self.has_incomplete_replicas));
        self.chain
            .has_all_segments()?
            .then_some(())
            .ok_or(io::Error::other("WAL segments were deleted"))
    }

    /// Queues an empty block, whose header will record which earlier blocks are durable.
    fn push_sync_marker(&mut self, now: Now) {
        self.unsynced_blocks.push_back(Block { wall_time: now.wall, ..Block::new(0, 0, 0) });
        self.next_sync_marker_at = Moment::NEVER;
    }

    /// Appends the blocks that are not written yet. Starts a segment if none is open, or, after a
    /// blocking fsync, if the open one is full.
    fn write_queued_blocks(&mut self, before_fsyncs: &mut dyn FnMut(&mut Self)) -> io::Result<()> {
        if self.chain.open_segment_bytes().is_none() {
            self.chain.begin_segment()?;
        }
        while self.written_block_count < self.unsynced_blocks.len() {
            if self.chain.open_segment_bytes() >= Some(self.segment_bytes) {
                self.announce_fsyncs(before_fsyncs)?;
                self.sync()?;
                self.chain.begin_segment()?;
            }
            if self.written_block_count < self.unsynced_blocks.len() {
                self.write_next_blocks()?;
            }
        }
        Ok(())
    }

    fn write_next_blocks(&mut self) -> io::Result<()> {
        let blocks =
            self.written_block_count..self.written_block_count + self.blocks_in_next_write();
        self.chain.append(self.unsynced_blocks.range_mut(blocks.clone()))?;
        self.written_block_count = blocks.end;
        for block in self.unsynced_blocks.range(blocks) {
            let written = &mut self.written_block_seq_by_shard[usize::from(block.shard)];
            *written = block.block_seq.max(*written);
        }
        Ok(())
    }

    /// One block, or as many small ones as fit into one write and into the open segment.
    fn blocks_in_next_write(&self) -> usize {
        let room = self.segment_bytes.saturating_sub(self.chain.open_segment_bytes().unwrap_or(0));
        let mut bytes = 0;
        let fitting = self.unsynced_blocks.range(self.written_block_count..).take_while(|block| {
            bytes += block.bytes.len() as u64;
            bytes <= room.min(COMBINED_WRITE_BYTES_MAX)
        });
        fitting.count().max(1)
    }

    /// Preallocates the open segment if a caller waits for a small fsync. Only a durable voter
    /// does.
    fn preallocate_for_awaited_fsync(&mut self) -> io::Result<()> {
        let bytes = PREALLOCATED_BYTES_MAX.min(self.segment_bytes / EARLY_SYNC_BYTES_DIVISOR);
        let is_awaited = self.policy == SyncPolicy::Always || self.next_sync_at == Moment(0);
        let is_small =
            (1..=bytes / FSYNCS_PER_PREALLOCATION_MIN).contains(&self.chain.unsynced_bytes());
        if is_awaited && is_small && self.stores_votes() && self.fault().is_none() {
            self.chain.preallocate(bytes)?;
        }
        Ok(())
    }

    /// Blocks until everything written is durable.
    fn sync(&mut self) -> io::Result<()> {
        // The kernel reports a write error only once, possibly to the other of two concurrent
        // fsyncs.
        self.end_sync(true)?;
        if self.written_block_count > 0 {
            self.chain.sync().inspect_err(|_| self.has_fsync_failed = true)?;
            self.mark_synced(self.written_block_count);
        }
        Ok(())
    }

    /// If the background fsync has ended, marks the blocks that it covered as durable. With `wait`,
    /// blocks until it ends.
    fn end_sync(&mut self, wait: bool) -> io::Result<()> {
        if let Some(count) = self.syncing_block_count
            && let Some(result) = self.chain.directory.end_sync(wait)
        {
            self.syncing_block_count = None;
            result.inspect_err(|_| self.has_fsync_failed = true)?;
            self.mark_synced(count);
        }
        Ok(())
    }

    /// Drops the oldest `count` blocks as durable, and advances their shards' durable sequence
    /// numbers and the rewrite.
    fn mark_synced(&mut self, count: usize) {
        self.written_block_count -= count;
        for block in self.unsynced_blocks.drain(..count) {
            self.chain.on_block_synced(&block);
            let synced = &mut self.durable_block_seq_by_shard[usize::from(block.shard)];
            if block.block_seq > *synced {
                *synced = block.block_seq;
                self.changed_shards.insert(block.shard.into());
            }
            if let Some(shards) = &mut self.shards_without_votes {
                *shards -= usize::from(block.completes_votes);
            }
            if let Some(rewrite) = &mut self.rewrite {
                rewrite.shards_left -= usize::from(block.ends_rewrite);
            }
        }
    }

    /// Gives up the open segment, so that all unsynced blocks are written again to a new one. A
    /// failed fsync is never retried on the same file: the kernel may have dropped the dirty pages
    /// and then report success.
    fn abandon_segment(&mut self) {
        // Whatever the result, blocks that are not known to be durable are written again.
        drop(self.end_sync(true));
        if !self.has_fsync_failed {
            // The segment is cut to its durable length, which must include the answered writes.
            drop(self.sync());
        }
        self.chain.abandon_segment();
        (self.written_block_count, self.has_fsync_failed) = (0, false);
    }

    /// Refreshes the size statistics and the flags for a full disk and missing segments. Starts a
    /// rewrite if none is running and the space policy, a request or a missing segment needs one.
    fn check_space(
        &mut self,
        data_bytes: u64,
        before_fsyncs: &mut dyn FnMut(&mut Self),
    ) -> io::Result<()> {
        let (wal_bytes, free_bytes) = (self.chain.bytes(), self.chain.directory.free_bytes()?);
        let change_bytes_max = self.largest_block_bytes.min(data_bytes);
        self.data_bytes_peak = self.data_bytes_peak.max(data_bytes);
        let space = Space {
            segment_bytes: self.segment_bytes,
            change_bytes_max,
            wal_bytes,
            free_bytes,
            data_bytes,
            data_bytes_peak: self.data_bytes_peak,
        };
        (self.stats.wal_bytes, self.stats.free_bytes) = (wal_bytes, free_bytes);
        self.stats.is_full =
            space.is_full(self.rewrite.map_or(0, |rewrite| rewrite.checkpoint_bytes));
        self.stats.has_missing_segments = !self.chain.has_all_segments()?;
        let is_due = self.stats.has_missing_segments
            || space.wants_rewrite(self.chain.segment_count())
            || self.stats.rewrite_count < self.requested_rewrite && !self.stats.is_full;
        if self.rewrite.is_none() && is_due {
            self.announce_fsyncs(before_fsyncs)?;
            self.sync()?;
            let (first_segment, shards_left) =
                (self.chain.begin_rewrite()?, self.durable_block_seq_by_shard.len());
            self.rewrite = Some(Rewrite { first_segment, shards_left, checkpoint_bytes: 0 });
            self.stats.rewrite_count += 1;
            self.data_bytes_peak = data_bytes;
        }
        Ok(())
    }
}
