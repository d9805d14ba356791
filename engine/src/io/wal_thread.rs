//! The WAL thread: replays the WAL into the shards at startup, then writes their changes to it.

use std::fmt::Debug;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle, Thread};
use std::time::Duration;

use crossbeam_queue::{ArrayQueue, SegQueue};
use piccolo_core::node::Persistence;
use piccolo_core::shard::{Shard, SharedCounters};
use piccolo_gossip::Roster;
use piccolo_schema::ids::NodeId;
use piccolo_schema::locator::Locator;
use piccolo_schema::time::Moment;
use piccolo_store::allocator::populate_spare_slab;
use piccolo_text::log_limiter::LogLimiter;
use piccolo_wal::message::{DiskFault, DiskStatus, ReplayBatch};
use piccolo_wal::{Block, DiskError, StoredVotes, WalLoader, Writer};

use super::clock::Clock;
use super::data_directory::DataDirectory;
use super::error::NodeError;
use super::fs_directory::FsDirectory;
use super::shared_writer::{FsWriter, SharedWriter};
use super::thread_waker::ThreadWaker;
use super::wal_fsync::{CACHED_CHUNK_BYTES, drop_cached_chunks};

/// Interval between two log lines on the progress of replay.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(2);

/// How long the roster's members of releases before 0.7.0 get to answer gossip's probes. An answer
/// stops the node, and its directory must then still open with the release that wrote it.
const OLD_MEMBERS_WAIT: Duration = Duration::from_secs(2);

/// Maximum number of batches of WAL items that replay reads ahead of a shard.
const READ_AHEAD_BATCHES_MAX: usize = 16;
/// Replay reads no further while the shards have this much to replay, as with a large value.
const READ_AHEAD_BYTES_LIMIT: usize = 4 << 20;

/// How long a shard waits for another thread to write its block, before it goes on without that.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(2);
/// The same in the shard's last turn, after which no reply can be sent.
const LAST_WRITE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the turns that are running get to finish, before the WAL thread blocks in fsyncs.
const RUNNING_TURNS_WAIT: Duration = Duration::from_millis(3);
/// A write is slow if it takes longer than [`WRITE_WAIT_MAX`], and this much for each byte.
const COPY_NANOS_PER_BYTE: u64 = 2;

/// The reactor's handle to the WAL thread.
#[derive(Debug)]
pub(super) struct WalThread {
    /// The roster that was on disk at startup.
    pub(super) roster: Roster,
    pub(super) wal_was_nonempty_at_start: bool,
    /// What the thread stores: the keys too (`--data-dir`), or only the roster (`--members-dir`).
    pub(super) persistence: Persistence,
    /// The directory that the thread writes to.
    pub(super) path: PathBuf,
    /// The queues and flags that are shared with the thread.
    worker: Arc<WalWorker>,
    thread: JoinHandle<Result<(), DiskError>>,
}

/// The state of the WAL thread, shared with its handle.
#[derive(Debug)]
struct WalWorker {
    /// One channel per shard; none if the node keeps no keys on disk.
    channels: Vec<Arc<WalChannel>>,
    /// Bounded by backpressure in the shards, whose writes wait while too much is not on disk.
    blocks_to_write: SegQueue<Block>,
    writer: SharedWriter,
    /// The [size](pending_bytes) of the batches that are queued or being replayed.
    replay_bytes_pending: AtomicUsize,
    shard_counters: Arc<[SharedCounters]>,
    clock: Clock,
    /// The latest roster to write, with its number and its cluster's locator.
    pending_roster: ArrayQueue<(u64, Roster, Locator)>,
    /// The number of the last roster that is on disk.
    written_roster_number: AtomicU64,
    stores_votes: AtomicBool,
    /// The highest [`Shard::excluded_database`]; 0 for none.
    excluded_database: AtomicU8,
    is_replayed: AtomicBool,
    /// Woken once `is_replayed` is set.
    reactor_waker: OnceLock<Arc<ThreadWaker>>,
    should_stop: AtomicBool,
}

impl WalThread {
    /// Starts the thread, which replays the WAL and then writes to it. With `--members-dir` it has
    /// no channels to the shards, and writes only rosters.
    pub(super) fn start(
        directory: DataDirectory,
        me: NodeId,
        shard_wakers: &[Arc<ThreadWaker>],
        shard_counters: Arc<[SharedCounters]>,
        clock: Clock,
    ) -> std::io::Result<Self> {
        let (persistence, roster) = (directory.persistence, directory.wal_loader.roster().clone());
        let (path, wal_was_nonempty_at_start) =
            (directory.settings.path.clone(), directory.wal_loader.has_entries());
        let shard_wakers = if persistence == Persistence::Keys { shard_wakers } else { &[] };
        shard_counters[0].wal_writer.replay_total_bytes.set(directory.wal_loader.reader.bytes());
        let channels = shard_wakers
            .iter()
            .map(|shard_waker| Arc::new(WalChannel::new(shard_waker.clone())))
            .collect();
        let worker = Arc::new(WalWorker {
            channels,
            blocks_to_write: SegQueue::new(),
            writer: SharedWriter::default(),
            replay_bytes_pending: 0.into(),
            shard_counters,
            clock,
            pending_roster: ArrayQueue::new(1),
            written_roster_number: 0.into(),
            stores_votes: (directory.wal_loader.stored_votes() != StoredVotes::None).into(),
            excluded_database: 0.into(),
            is_replayed: false.into(),
            reactor_waker: OnceLock::new(),
            should_stop: false.into(),
        });
        let thread_worker = Arc::clone(&worker);
        let thread = thread::Builder::new()
            .name("log-write".into())
            .stack_size(piccolo_script::STACK_BYTES)
            .spawn(move || thread_worker.run(directory, me))?;
        Ok(Self { roster, wal_was_nonempty_at_start, persistence, path, worker, thread })
    }

    /// A shard's end of its channel; `None` if the node keeps no keys on disk.
    pub(super) fn endpoint_for(&self, shard: u16) -> Option<ShardWalChannelEnd> {
        let channel = self.worker.channels.get(usize::from(shard))?.clone();
        Some(ShardWalChannelEnd {
            channel,
            worker: self.worker.clone(),
            wal_thread: self.thread.thread().clone(),
            shard_index: shard.into(),
        })
    }

    /// Hands the roster to the thread, replacing any that it has not taken yet. Does not wait:
    /// `written_roster_number` says when it is on disk.
    pub(super) fn write_roster(&self, number: u64, roster: Roster, locator: Locator) {
        self.worker.pending_roster.force_push((number, roster, locator));
        self.thread.thread().unpark();
    }

    /// The number of the last roster that is on disk.
    pub(super) fn written_roster_number(&self) -> u64 {
        self.worker.written_roster_number.load(SeqCst)
    }

    /// Whether the next instance in the directory resumes this one's replicas.
    pub(super) fn stores_votes(&self) -> bool {
        self.worker.stores_votes.load(SeqCst)
    }

    /// Whether the shards have replayed the whole WAL.
    pub(super) fn is_replayed(&self) -> bool {
        self.worker.is_replayed.load(SeqCst)
    }

    pub(super) fn wake_after_replay(&self, reactor: &Arc<ThreadWaker>) {
        self.worker.reactor_waker.get_or_init(|| reactor.clone());
    }

    /// Whether the thread has exited because the WAL cannot be read: [`Self::finish`] says why.
    pub(super) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }

    /// Stops the thread once all blocks from the shards are on disk, and returns its error, if any,
    /// including that of a failed replay. The shard threads must have exited.
    pub(super) fn finish(self) -> Result<(), NodeError> {
        self.worker.should_stop.store(true, SeqCst);
        self.thread.thread().unpark();
        // A panic would have aborted the process already.
        self.thread
            .join()
            .unwrap_or(Ok(()))
            .map_err(|error| NodeError::from_disk_error(self.persistence, &self.path, error))?;
        match self.worker.excluded_database.load(SeqCst) {
            0 => Ok(()),
            database => Err(NodeError::ExcludedDatabase { path: self.path, database }),
        }
    }
}

/// The queues from the WAL thread to one shard.
#[derive(Debug)]
struct WalChannel {
    shard_waker: Arc<ThreadWaker>,
    /// The batches of WAL items that the shard has to replay at startup. `None` ends a pass.
    replay_batches: ArrayQueue<Option<ReplayBatch>>,
    /// Whether the shard has left slots to another pass over the WAL.
    needs_another_pass: AtomicBool,
    /// Whether the shard has rejected a batch.
    has_replay_failed: AtomicBool,
    /// The latest disk status from the WAL thread, until the shard takes it.
    disk_status: ArrayQueue<DiskStatus>,
    /// The block whose write must wake the shard; 0 for none.
    awaited_block_seq: AtomicU64,
    standby: OnceLock<Arc<dyn Standby>>,
}

impl WalChannel {
    fn new(shard_waker: Arc<ThreadWaker>) -> Self {
        Self {
            shard_waker,
            replay_batches: ArrayQueue::new(READ_AHEAD_BATCHES_MAX),
            needs_another_pass: AtomicBool::new(false),
            has_replay_failed: AtomicBool::new(false),
            disk_status: ArrayQueue::new(1),
            awaited_block_seq: AtomicU64::new(0),
            standby: OnceLock::new(),
        }
    }
}

/// The shard's end of a [`WalChannel`].
#[derive(Clone, Debug)]
pub(super) struct ShardWalChannelEnd {
    channel: Arc<WalChannel>,
    worker: Arc<WalWorker>,
    /// A handle to unpark the WAL thread.
    wal_thread: Thread,
    shard_index: usize,
}

impl ShardWalChannelEnd {
    /// Whether both queues to the shard are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.channel.replay_batches.is_empty() && self.channel.disk_status.is_empty()
    }

    /// Passes replayed items and the disk status to the shard. Replays only one batch per turn, so
    /// that clients still get replies during replay.
    pub(super) fn deliver_replay_and_disk_status(&self, shard: &mut Shard) {
        if let Some(batch) = self.channel.replay_batches.pop() {
            let bytes = pending_bytes(batch.as_ref());
            if let Some(items) = batch {
                self.channel.has_replay_failed.fetch_or(shard.replay(&items).is_err(), SeqCst);
                shard.limit_replay_memory();
            } else {
                self.channel.needs_another_pass.store(shard.end_replay_pass(), SeqCst);
                let excluded = shard.excluded_database().unwrap_or(0);
                self.worker.excluded_database.fetch_max(excluded, SeqCst);
            }
            self.worker.replay_bytes_pending.fetch_sub(bytes, SeqCst);
            self.wal_thread.unpark();
        }
        if let Some(disk_status) = self.channel.disk_status.pop() {
            shard.on_disk_status(disk_status);
        }
    }

    /// Sets what the WAL thread runs while this shard's thread is blocked in a write.
    pub(super) fn set_standby(&self, standby: Arc<dyn Standby>) {
        self.channel.standby.get_or_init(|| standby);
    }

    /// Queues a shard's sealed blocks for the writer. Returns whether there were any.
    #[inline]
    pub(super) fn queue_blocks(&self, shard: &mut Shard, is_last_turn: bool) -> bool {
        let mut has_any = false;
        while let Some(block) = shard.take_block(is_last_turn) {
            self.worker.blocks_to_write.push(block);
            has_any = true;
        }
        has_any
    }

    /// Call after a turn. Queues its blocks, and returns the writer if this thread should
    /// [append](Self::append) them. It may first wait briefly for another thread that has it.
    pub(super) fn begin_write(&self, shard: &mut Shard, is_last_turn: bool) -> Option<FsWriter> {
        let has_blocks = self.queue_blocks(shard, is_last_turn);
        let is_behind = self.channel.awaited_block_seq.load(SeqCst) != 0;
        let Some(block_seq) = shard.awaited_block_seq().filter(|_| has_blocks || !is_behind) else {
            if has_blocks {
                self.wal_thread.unpark();
            }
            return None;
        };
        let timeout = match (is_last_turn, is_behind) {
            (true, _) => LAST_WRITE_WAIT_MAX,
            (false, true) => Duration::ZERO,
            (false, false) => WRITE_WAIT_MAX,
        };
        self.worker.writer.borrow(
            (self.shard_index, &self.wal_thread),
            (self.worker.clock, timeout),
            || self.written_block_seq() >= block_seq,
        )
    }

    /// Appends the queued blocks of all shards, and gives the writer back. This may block.
    pub(super) fn append(&self, mut writer: FsWriter) {
        let (needs_work, was_slow) = self.worker.append(&mut writer);
        self.worker.writer.give_back(writer, was_slow == Some(true));
        if needs_work {
            self.wal_thread.unpark();
        }
    }

    /// Ends the shard's turn, and has the shard woken if the kernel lacks some of its blocks.
    pub(super) fn finish_turn(&self, shard: &mut Shard) {
        let written = self.written_block_seq();
        shard.finish_turn(written);
        let awaited = shard.awaited_block_seq().map_or(0, |_| written + 1);
        if self.channel.awaited_block_seq.swap(awaited, SeqCst) != awaited && awaited != 0 {
            self.wal_thread.unpark();
        }
    }

    fn written_block_seq(&self) -> u64 {
        self.worker.shard_counters[self.shard_index].written_block_seq().get()
    }
}

/// Runs a shard on the WAL thread.
pub(super) trait Standby: Debug + Send + Sync {
    /// Returns once the shard's own thread has finished its write.
    fn run_shard(&self);
}

impl WalWorker {
    /// The thread's body: replays the WAL if keys are persisted, sets `is_replayed`, and writes
    /// until it is told to stop.
    fn run(&self, mut directory: DataDirectory, me: NodeId) -> Result<(), DiskError> {
        let began = self.clock.now().moment;
        if directory.persistence == Persistence::Keys {
            self.replay(&mut directory)?;
        }
        if directory.wal_loader.roster().old_members().next().is_some() {
            self.sleep_until(began + OLD_MEMBERS_WAIT);
        }
        if self.should_stop.load(SeqCst) || self.excluded_database.load(SeqCst) > 0 {
            return Ok(());
        }
        let writer = directory.wal_loader.into_writer(
            me,
            directory.settings.sync,
            self.channels.len() as u16,
        )?;
        self.is_replayed.store(true, SeqCst);
        if let Some(waker) = self.reactor_waker.get() {
            waker.wake();
        }
        self.run_write_loop(Box::new(writer))
    }

    /// Returns early if told to stop.
    fn sleep_until(&self, deadline: Moment) {
        while !self.should_stop.load(SeqCst) && self.clock.now().moment < deadline {
            thread::park_timeout(deadline.since(self.clock.now().moment));
        }
    }

    /// Sends each shard the items of its slots, and waits for all shards.
    /// Fails if the WAL is unreadable or a shard rejects an item. Returns early if told to stop.
    fn replay(&self, directory: &mut DataDirectory) -> Result<(), DiskError> {
        let DataDirectory { settings, wal_loader, .. } = directory;
        let (gauges, began) = (&self.shard_counters[0].wal_writer, self.clock.now().moment);
        // If there is a second pass, more may follow, and they profit from the page cache.
        let mut evictor = Some(PageCacheEvictor { directory: &settings.path, chunks_left: 0 });
        while self.replay_pass(wal_loader, evictor.take())? && !self.should_stop.load(SeqCst) {
            tracing::info!("reading the WAL again, for the slots that exceeded the memory limit");
            wal_loader.rewind()?;
        }
        if !self.should_stop.load(SeqCst) {
            let (bytes, seconds) =
                (wal_loader.reader.bytes(), self.clock.now().moment.since(began).as_secs_f64());
            let (path, sync) = (settings.path.display(), settings.sync);
            gauges.replayed_bytes.set(bytes);
            tracing::info!(
                "{path}: replayed {bytes} bytes of WAL in {seconds:.1} s; --sync {sync}"
            );
            if let torn @ 1.. = wal_loader.reader.torn_bytes() {
                tracing::warn!(
                    "ignored the last {torn} bytes of the WAL: the node stopped while writing them"
                );
            }
        }
        Ok(())
    }

    /// Reads the WAL once. Returns whether a shard needs another pass.
    fn replay_pass(
        &self,
        wal_loader: &mut WalLoader<FsDirectory>,
        mut evictor: Option<PageCacheEvictor<'_>>,
    ) -> Result<bool, DiskError> {
        let gauges = &self.shard_counters[0].wal_writer;
        let wal_time = &self.shard_counters[0].clock().wal_unix_millis;
        let mut last_logged = self.clock.now().moment;
        let mut splitter = Shard::replay_splitter(self.channels.len() as u16);
        while !self.should_stop.load(SeqCst)
            && let Some((shard, batch)) = wal_loader.next_shard_batch(&mut splitter)?
        {
            self.send_to_shard(&self.channels[shard], Some(&batch));
            drop(batch);
            if let Some(evictor) = &mut evictor {
                evictor.evict_read_pages(wal_loader);
            }
            self.wait_until(|| self.replay_bytes_pending.load(SeqCst) < READ_AHEAD_BYTES_LIMIT);
            wal_time.set(wal_loader.reader.last_block_time().0);
            gauges.replayed_bytes.set(wal_loader.reader.bytes() - wal_loader.reader.bytes_left());
            let now = self.clock.now().moment;
            if now.since(last_logged) >= PROGRESS_LOG_INTERVAL {
                last_logged = now;
                tracing::info!(
                    "replaying the WAL: {:.0} %",
                    100.0 * gauges.replay_progress_ratio()
                );
            }
        }
        wal_time.set(wal_loader.reader.last_block_time().0);
        self.channels.iter().for_each(|channel| self.send_to_shard(channel, None));
        self.wait_until(|| self.replay_bytes_pending.load(SeqCst) == 0);
        if self.channels.iter().any(|channel| channel.has_replay_failed.load(SeqCst)) {
            return Err(DiskError::Senseless);
        }
        Ok(self.channels.iter().any(|channel| channel.needs_another_pass.load(SeqCst)))
    }

    fn send_to_shard(&self, channel: &WalChannel, batch: Option<&ReplayBatch>) {
        self.replay_bytes_pending.fetch_add(pending_bytes(batch), SeqCst);
        self.wait_until(|| channel.replay_batches.push(batch.cloned()).is_ok());
        channel.shard_waker.wake();
    }

    /// Waits until `is_done`, or until told to stop. Meanwhile prepares memory for the shards.
    fn wait_until(&self, mut is_done: impl FnMut() -> bool) {
        while !is_done() && !self.should_stop.load(SeqCst) {
            if !populate_spare_slab() {
                thread::park();
            }
        }
    }

    /// Appends the queued blocks, as far as that needs no fsync. Returns whether the WAL thread has
    /// work, and if anything was written, whether that was slow.
    fn append(&self, writer: &mut FsWriter) -> (bool, Option<bool>) {
        while let Some(block) = self.blocks_to_write.pop() {
            writer.push(block);
        }
        let (began, bytes_before) = (self.clock.now().moment, writer.unsynced_bytes());
        let needs_work = writer.append(began);
        let bytes = writer.unsynced_bytes() - bytes_before;
        let took = self.clock.now().moment.since(began);
        self.publish_written_blocks(writer);
        let is_slow = took > WRITE_WAIT_MAX + Duration::from_nanos(bytes * COPY_NANOS_PER_BYTE);
        (needs_work, (bytes > 0).then_some(is_slow))
    }

    /// Makes the shards delay the writes that only this disk can commit, and appends those that
    /// have already run. A change that stayed unwritten would also delay the reads of its slot.
    #[expect(clippy::disallowed_methods, reason = "a long turn must not delay the WAL any further")]
    fn prepare_for_fsyncs(&self, writer: &mut Writer<FsDirectory>) {
        self.shard_counters[0].publish_blocked_wal_writer(true);
        thread::sleep(RUNNING_TURNS_WAIT);
        while let Some(block) = self.blocks_to_write.pop() {
            writer.push(block);
        }
        writer.append_before_fsyncs(self.clock.now().moment);
        self.publish_written_blocks(writer);
        self.writer.on_written();
    }

    /// Also wakes the shards that have gone on without their blocks.
    fn publish_written_blocks(&self, writer: &Writer<FsDirectory>) {
        for (shard, &written) in writer.written_block_seqs().iter().enumerate() {
            let gauge = self.shard_counters[shard].written_block_seq();
            if gauge.get() != written {
                gauge.set(written);
            }
            let channel = &self.channels[shard];
            if (1..=written).contains(&channel.awaited_block_seq.load(SeqCst)) {
                channel.disk_status.force_push(writer.status(shard));
                channel.shard_waker.wake();
            }
        }
    }

    /// Writes the shards' blocks and the rosters, and sends each shard its disk status, until told
    /// to stop. Write errors are logged and retried; only a failure of the final flush is returned.
    fn run_write_loop(&self, mut writer: FsWriter) -> Result<(), DiskError> {
        let (mut is_slow, mut error_limiter) = (false, LogLimiter::default());
        loop {
            let (should_stop, previous_fault) = (self.should_stop.load(SeqCst), writer.fault());
            is_slow = self.append(&mut writer).1.unwrap_or(is_slow);
            self.writer.on_written();
            let now = self.clock.now();
            if let Some((number, roster, locator)) = self.pending_roster.pop() {
                writer.set_locator(locator);
                writer.push_roster(number, roster);
            }
            if should_stop {
                return writer.close(now).map_err(DiskError::Unsaved);
            }
            writer.request_rewrite(self.shard_counters[0].saving.requested_rewrite.get());
            let mut has_blocked = false;
            let result = writer.work_with(
                now,
                || SharedCounters::checkpoint_bytes(&self.shard_counters),
                &mut |writer| {
                    has_blocked = true;
                    self.prepare_for_fsyncs(writer);
                },
            );
            if has_blocked {
                self.shard_counters[0].publish_blocked_wal_writer(false);
            }
            if let Err(error) = result
                && error_limiter.allow(now.moment)
            {
                tracing::error!(
                    "cannot write the WAL: {error}; writes are refused until a retry succeeds"
                );
            }
            self.publish_written_blocks(&writer);
            while let Some((shard, status)) = writer.next_changed_status() {
                self.channels[shard].disk_status.force_push(status);
                self.channels[shard].shard_waker.wake();
            }
            self.publish_gauges_and_log_faults(&writer, previous_fault);
            let timeout = writer.deadline().since(self.clock.now().moment);
            // Waiting for an fsync may have consumed an unpark that was meant for new blocks.
            let is_idle = !has_blocked && self.blocks_to_write.is_empty();
            let timeout = if is_idle { timeout } else { Duration::ZERO };
            writer = self.writer.lend((writer, &mut is_slow), timeout, |shard| {
                if let Some(standby) = self.channels[shard].standby.get() {
                    standby.run_shard();
                }
            });
        }
    }

    /// Publishes the WAL gauges and the number of the last roster on disk. Logs when the disk fills
    /// up, segments go missing, or writes work again.
    fn publish_gauges_and_log_faults(
        &self,
        writer: &Writer<FsDirectory>,
        previous_fault: Option<DiskFault>,
    ) {
        let (gauges, report) = (&self.shard_counters[0].wal_writer, &writer.stats);
        gauges.size_on_disk_bytes.set(report.wal_bytes);
        self.shard_counters[0].publish_disk_free_bytes(report.free_bytes);
        gauges.change_bytes_written.set(report.change_bytes);
        gauges.checkpoint_bytes_written.set(report.checkpoint_bytes);
        gauges.fsync_durations.publish(&writer.directory().fsync_durations);
        self.written_roster_number.store(writer.roster_written(), SeqCst);
        self.stores_votes.store(writer.stores_votes(), SeqCst);
        gauges.write_and_fsync_failures.set(report.failure_count);
        self.shard_counters[0].saving.finished_rewrites.set(writer.finished_rewrites());
        gauges.is_rewriting_wal.set(writer.is_rewriting().into());
        match (previous_fault, writer.fault()) {
            (None | Some(DiskFault::Failed | DiskFault::Exhausted), Some(DiskFault::Full)) => {
                tracing::warn!(
                    "the disk is full: its last {} bytes are reserved for a WAL rewrite; writes \
                     are refused until you free some space or delete keys",
                    report.free_bytes
                );
            }
            (None, Some(_)) if report.has_missing_segments => {
                tracing::error!(
                    "WAL segments were deleted: do not stop the node until it accepts writes again"
                );
            }
            (Some(_), None) => tracing::info!("the disk accepts writes again"),
            _ => {}
        }
    }
}

/// Drops what replay has read from the page cache, so that the kernel reuses a few pages. In a
/// virtual machine, the first use of a page can take much longer than reading it.
struct PageCacheEvictor<'a> {
    directory: &'a Path,
    /// How much of the WAL was unread at the last call.
    chunks_left: u64,
}

impl PageCacheEvictor<'_> {
    fn evict_read_pages(&mut self, wal_loader: &WalLoader<FsDirectory>) {
        let chunks_left = wal_loader.reader.bytes_left() / CACHED_CHUNK_BYTES;
        if std::mem::replace(&mut self.chunks_left, chunks_left) != chunks_left
            && let Some((name, read_bytes)) = wal_loader.reader.position()
            && let Ok(file) = File::open(self.directory.join(name))
        {
            drop_cached_chunks(&file, read_bytes);
        }
    }
}

/// The size of a batch. The end of a pass counts as one byte, so that it is awaited too.
fn pending_bytes(batch: Option<&ReplayBatch>) -> usize {
    batch.map_or(1, |batch| batch.items.len())
}
