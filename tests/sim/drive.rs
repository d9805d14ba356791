//! The simulated disk of each host, and the WAL writer thread of each process.

use std::ops::RangeInclusive;
use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_core::shard::{Shard, SharedCounters, WalConfig};
use piccolo_core::stats::durations::Durations;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use piccolo_wal::simulated::Disk;
use piccolo_wal::{
    Directory, DiskSettings, DiskStatus, StoredVotes, SyncPolicy, WalLoader, Writer,
};
use rand::RngExt;

use crate::cluster::{Host, Instance};
use crate::trace::Traced;
use crate::user_files::UserFiles;
use crate::world::World;

/// Small enough that WAL rewrites happen although there are few keys.
///
/// The checkpoints of all empty slots must fit in three segments, or one rewrite follows another.
const SEGMENT_BYTES: u64 = if Slot::COUNT > 256 { 320 << 10 } else { 16 << 10 };

/// The most bytes per shard that may be not yet durable.
const UNSYNCED_BYTES_MAX: u64 = 64 << 10;

/// The default of [`Drive::work_micros`].
const WORK_MICROS: RangeInclusive<u64> = 100..=4000;

/// An fsync time that outlasts every simulation.
pub const HANGING: Duration = Duration::from_hours(24);

/// The data directory of a host.
#[derive(Debug)]
pub struct Drive {
    /// The disk that holds it.
    pub disk: Disk,
    /// What the node persists there.
    pub persistence: Persistence,
    /// The fsync policy.
    pub sync: SyncPolicy,
    /// The disk is stalled: no I/O completes before this time.
    pub stalled_until: Moment,
    /// The next replay changes the first byte of each occurrence of this text, as bad memory could.
    pub damaged_text: Option<&'static [u8]>,
    /// Replaces the small segments and the low limit of unsynced bytes in the next process. Each
    /// segment costs three blocking fsyncs, which would dominate on a slow disk.
    pub segment_bytes: Option<u64>,
    /// What the WAL thread and the disk take for a batch of work.
    pub work_micros: RangeInclusive<u64>,
    /// How fast the disk writes; 0 for no limit.
    pub bytes_per_second: u64,
    /// How likely a turn ends before its WAL write does, although the disk is not stalled.
    pub slow_write_probability: f64,
    /// What each fsync takes in addition to the usual time.
    fsync_time: Duration,
    is_failing: bool,
    pub(crate) user_files: UserFiles,
}

impl Drive {
    /// Makes every fsync fail, of the WAL and of the users, or work again.
    pub fn set_failing(&mut self, is_failing: bool) {
        self.is_failing = is_failing;
        self.disk.set_failing(is_failing);
    }

    /// Puts a `users` file there for the next process.
    pub fn put_users_file(&mut self, bytes: &[u8]) {
        self.user_files.table = Some(bytes.to_vec());
    }

    fn is_writable(&self) -> bool {
        let has_space = self.disk.clone().free_bytes().is_ok_and(|bytes| bytes > 0);
        self.fsync_time < HANGING && !self.is_failing && has_space
    }

    pub(crate) fn opening(&self) -> WalLoader<Disk> {
        WalLoader::new(self.disk.clone(), "node").expect("a directory opens")
    }

    /// What the shards of a new process need to use the WAL, if it has their keys.
    pub(crate) fn wal_for(&self, shards: u16) -> Option<WalConfig> {
        let mut loader = (self.persistence == Persistence::Keys).then(|| self.opening())?;
        loader.segment_bytes = self.segment_bytes.unwrap_or(UNSYNCED_BYTES_MAX * u64::from(shards));
        Some(WalConfig::of(DiskSettings { path: "simulated".into(), sync: self.sync }, &loader))
    }
}

/// What the thread of a log would hold.
#[derive(Debug)]
pub(crate) struct WalThread {
    pub(crate) writer: Writer<Disk>,
    /// When it next has work.
    pub(crate) at: Moment,
    /// The disk status last sent to each shard that uses the WAL.
    sent_status: Vec<DiskStatus>,
    /// When the latest background fsync began.
    sync_began: Moment,
    blocked: Option<Blocked>,
    /// The bytes for which the thread has waited by [`Drive::bytes_per_second`].
    written_bytes: u64,
    fsync_durations: Durations,
}

/// The WAL thread waits for slow writes and fsyncs. No other thread sees their results yet.
#[derive(Clone, Copy, Debug)]
struct Blocked {
    since: Moment,
    fsyncs: u32,
    write_time: Duration,
    /// The earlier result of [`WalThread::stored`].
    stored: (u64, bool),
}

impl WalThread {
    /// As the reactor knows them: the last durable roster, and whether votes are stored.
    pub(crate) fn stored(&self) -> (u64, bool) {
        let latest = (self.writer.roster_written(), self.writer.stores_votes());
        self.blocked.map_or(latest, |blocked| blocked.stored)
    }
}

impl Instance {
    /// Reads the directory of its host, and writes to it from now on.
    pub(crate) fn open(&mut self, drive: &Drive, now: Moment) {
        let mut opening = drive.opening();
        if opening.stored_votes() != StoredVotes::None {
            self.node.on_votes_stored(self.clock(now).moment);
        }
        self.node.resume(opening.roster(), opening.has_entries(), self.clock(now).moment);
        let mut splitter = Shard::replay_splitter(self.shards.len() as u16);
        let logged =
            if drive.persistence == Persistence::Keys { &mut self.shards[..] } else { &mut [] };
        while let Some((shard, mut lot)) =
            opening.next_shard_batch(&mut splitter).expect("a log is whole")
        {
            if let Some(text) = drive.damaged_text {
                let is_damaged = |at: usize| lot.items[at..].starts_with(text);
                lot.items = (0..)
                    .zip(&lot.items)
                    .map(|(at, byte)| byte ^ u8::from(is_damaged(at)))
                    .collect();
            }
            if let Some(shard_thread) = logged.get_mut(shard) {
                shard_thread.shard.replay(&lot).expect("a log makes sense");
            }
        }
        self.shared[0].clock().wal_unix_millis.set(opening.reader.last_block_time().0);
        opening.segment_bytes = drive.segment_bytes.unwrap_or(SEGMENT_BYTES);
        let writer = opening.into_writer(self.node.me(), drive.sync, logged.len() as u16);
        let sent_status = vec![DiskStatus::default(); logged.len()];
        let writer = writer.expect("a disk syncs");
        drive.disk.take_syncs();
        self.wal = Some(WalThread {
            writer,
            at: now,
            sent_status,
            sync_began: now,
            blocked: None,
            written_bytes: 0,
            fsync_durations: Durations::default(),
        });
    }

    /// Passes a shard's sealed blocks, or `all` its blocks, to the WAL writer. Returns whether
    /// there were any.
    fn submit_blocks(&mut self, shard: usize, all: bool) -> bool {
        let Some(wal) = &mut self.wal else { return false };
        let mut any = false;
        while let Some(block) = self.shards[shard].shard.take_block(all) {
            wal.writer.push(block);
            any = true;
        }
        any
    }
}

impl Host {
    /// Flushes and closes the WAL, as in a graceful shutdown.
    pub(crate) fn close_wal(&mut self, now: Moment) {
        let (Some(instance), Some(drive)) = (&mut self.instance, &self.drive) else { return };
        for shard in 0..instance.shards.len() {
            instance.submit_blocks(shard, true);
        }
        if let Some(wal) = instance.wal.take().filter(|_| drive.fsync_time < HANGING) {
            let result = wal.writer.close(instance.clock(now));
            assert!(result.is_ok() || !drive.is_writable(), "the WAL does not close: {result:?}");
        }
    }

    /// Does the work of the thread that stores the users.
    pub(crate) fn store_users(&mut self) {
        if let (Some(instance), Some(drive)) = (&self.instance, &mut self.drive)
            && drive.is_writable()
        {
            drive.user_files.store(instance.shared[0].users());
        }
    }
}

impl World {
    /// Gives a host an empty data directory, replacing any previous one.
    pub fn give_drive(&mut self, host: usize, persistence: Persistence, sync: SyncPolicy) {
        let disk = Disk::new(self.time.rng.random());
        self.hosts[host].drive = Some(Drive {
            disk,
            persistence,
            sync,
            stalled_until: Moment(0),
            damaged_text: None,
            segment_bytes: None,
            work_micros: WORK_MICROS,
            bytes_per_second: 0,
            slow_write_probability: 0.0,
            fsync_time: Duration::ZERO,
            is_failing: false,
            user_files: UserFiles::default(),
        });
    }

    /// Makes each fsync of a host take this much longer, also one that has begun. Writes still
    /// reach the page cache at once. Zero ends the fault.
    pub fn set_fsync_time(&mut self, host: usize, fsync_time: Duration) {
        self.drive(host).fsync_time = fsync_time;
        if self.hosts[host].instance.is_some() {
            self.wake_wal(host);
        }
    }

    /// The data directory of a host, which must have one.
    pub fn drive(&mut self, host: usize) -> &mut Drive {
        self.hosts[host].drive.as_mut().expect("this host has a directory")
    }

    /// Kills the process of a host, and loses a random part of the data that was not yet durable.
    pub fn cut_power(&mut self, host: usize) {
        self.kill(host);
        self.drive(host).disk.cut_power();
    }

    /// Writes the blocks of a shard's turn, unless the disk is slow, and finishes the turn.
    pub(crate) fn write_wal(&mut self, host: usize, shard: usize) {
        // The blocks of borrowed siblings come first.
        let instance = self.instance(host);
        let order = (0..instance.shards.len()).filter(|it| *it != shard).chain([shard]);
        let has_blocks = order.fold(false, |any, it| instance.submit_blocks(it, false) | any);
        let awaited = instance.shards[shard].shard.awaited_block_seq();
        if has_blocks {
            self.trace.record(|| Traced::WalBlock { host });
            if awaited.is_none() || !self.append_blocks(host) {
                self.wake_wal(host);
            }
        }
        let instance = self.instance(host);
        let written = instance.shared[shard].written_block_seq().get();
        instance.shards[shard].shard.finish_turn(written);
    }

    /// Does the write of a shard's thread. Returns false if the WAL thread has to wake up.
    fn append_blocks(&mut self, host: usize) -> bool {
        let (now, probability) = (self.time.now, self.drive(host).slow_write_probability);
        if now < self.drive(host).stalled_until
            || probability > 0.0 && self.time.chance(probability)
        {
            return false;
        }
        let instance = self.instance(host);
        let clock = instance.clock(now);
        let Some(wal) = instance.wal.as_mut().filter(|wal| wal.blocked.is_none()) else {
            return false;
        };
        let needs_work = wal.writer.append(clock.moment);
        let deadline = wal.writer.deadline();
        let due = instance.world_time(deadline).max(now);
        instance.wal.iter_mut().for_each(|wal| wal.at = wal.at.min(due));
        self.publish_written_blocks(host);
        !needs_work
    }

    /// Also wakes the shards that have gone on without their blocks.
    fn publish_written_blocks(&mut self, host: usize) {
        let instance = self.instance(host);
        let Some(wal) = &instance.wal else { return };
        let mut woken = Vec::new();
        for (shard, &written) in wal.writer.written_block_seqs().iter().enumerate() {
            let gauge = instance.shared[shard].written_block_seq();
            if gauge.get() < written && instance.shards[shard].shard.awaited_block_seq().is_some() {
                woken.push(shard);
            }
            gauge.set(written);
        }
        let id = instance.id;
        for shard in woken {
            self.schedule_turn(id, shard);
        }
    }

    pub(crate) fn wake_wal(&mut self, host: usize) {
        let at = self.time.now + self.random_work_time(host);
        if let Some(wal) = &mut self.instance(host).wal {
            wal.at = wal.at.min(at);
        }
    }

    fn random_work_time(&mut self, host: usize) -> Duration {
        let drive = self.hosts[host].drive.as_ref();
        self.time.random_micros(drive.map_or(WORK_MICROS, |it| it.work_micros.clone()))
    }

    /// Runs one iteration of the WAL thread.
    pub(crate) fn run_wal_thread(&mut self, host: usize) {
        let (now, pause) = (self.time.now, self.random_work_time(host));
        let (disk, fsync_time) = (self.drive(host).disk.clone(), self.drive(host).fsync_time);
        let rate = self.drive(host).bytes_per_second;
        let instance = self.instance(host);
        let (id, clock, Some(mut wal)) = (instance.id, instance.clock(now), instance.wal.take())
        else {
            return;
        };
        let was_blocked = wal.blocked.is_some();
        let blocked = wal.blocked.take().unwrap_or_else(|| {
            let (stored, was_syncing) = (wal.stored(), wal.writer.is_syncing());
            let is_stuck = now < wal.sync_began + fsync_time;
            disk.set_stuck(is_stuck);
            // The writer retries after an error, and the shards learn of it from the disk status.
            drop(wal.writer.work(clock, SharedCounters::checkpoint_bytes(&instance.shared)));
            let (fsyncs, has_begun_sync) = disk.take_syncs();
            if was_syncing && !is_stuck && (has_begun_sync || !wal.writer.is_syncing()) {
                wal.fsync_durations.add(now.since(wal.sync_began).as_micros() as u64, 1);
            }
            if has_begun_sync {
                wal.sync_began = now;
            }
            let total = wal.writer.stats.change_bytes + wal.writer.stats.checkpoint_bytes;
            let bytes = total - std::mem::replace(&mut wal.written_bytes, total);
            let write_time =
                Duration::from_micros((bytes * 1_000_000).checked_div(rate).unwrap_or(0));
            Blocked { since: now, fsyncs, write_time, stored }
        });
        let blocked_until = blocked.since + blocked.write_time + fsync_time * blocked.fsyncs;
        if now < blocked_until {
            (wal.at, wal.blocked) = (blocked_until, Some(blocked));
            instance.wal = Some(wal);
            return;
        }
        for _ in 0..blocked.fsyncs {
            let took = now.since(blocked.since + blocked.write_time) / blocked.fsyncs + pause;
            wal.fsync_durations.add(took.as_micros() as u64, 1);
        }
        instance.shared[0].wal_writer.fsync_durations.publish(&wal.fsync_durations);
        wal.at = instance.world_time(wal.writer.deadline()).max(now + pause);
        // A simulated fsync ends at each poll with probability 1/2. A real one wakes the thread.
        if wal.writer.is_syncing() {
            wal.at = wal.at.min(wal.sync_began + fsync_time).max(now + pause);
        }
        // Blocks may have arrived meanwhile.
        if was_blocked {
            (wal.at, wal.sync_began) = (now + pause, now);
        }
        instance.shared[0].publish_disk_free_bytes(wal.writer.stats.free_bytes);
        for (index, sent_status) in wal.sent_status.iter_mut().enumerate() {
            if wal.writer.status(index).synced > sent_status.synced {
                self.trace.record(|| Traced::Fsync { host });
            }
            if std::mem::replace(sent_status, wal.writer.status(index)) != *sent_status {
                let shard = &mut self.instance(host).shards[index].shard;
                shard.set_now(clock);
                shard.on_disk_status(*sent_status);
                self.schedule_turn(id, index);
            }
        }
        self.instance(host).wal = Some(wal);
        self.publish_written_blocks(host);
    }
}
