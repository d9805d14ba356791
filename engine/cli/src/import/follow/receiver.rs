//! One thread for each master of the source. It keeps a replication link open, also across
//! failovers, spools what arrives, and samples the master's offset to measure the lag.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use piccolo_resp::client::ServerError;

use super::link::{Link, LinkError, LinkFlags, Position};
use super::now;
use super::spool::Spool;
use super::topology::SourceShard;
use crate::deadline::{Deadline, pause};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Two hours of lag. Beyond that, the lag is overestimated.
const SAMPLES_MAX: usize = 72_000;
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// A link counts as lost if the master has sent more, and nothing arrives for this long.
const STALL_TIME_MAX: Duration = Duration::from_secs(10);

/// The state of a master at an instant no earlier than `taken_at`.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    pub(super) taken_at: Instant,
    offset: u64,
    /// The keys in the selected databases, including expired ones that are not yet deleted.
    pub(super) key_count: usize,
    pub(super) unix_millis: i64,
}

/// What a master has sent.
pub(super) enum Received {
    /// An RDB file that replaces all of the master's keys, and the offset at which it was taken.
    Snapshot(File, u64),
    Stream(Vec<u8>),
}

/// The handle of a thread, which ends soon after the handle is dropped.
pub(super) struct Receiver(Arc<Mutex<Shared>>);

struct Shared {
    master: Address,
    snapshot: Option<(File, u64)>,
    stream: Spool,
    samples: VecDeque<Sample>,
    /// The end of what this session, or else the previous one, has received.
    position: Option<Position>,
    /// Each replica that a master without a cluster has had.
    replicas: BTreeSet<String>,
    failure: Option<FollowError>,
}

struct Worker {
    shared: Arc<Mutex<Shared>>,
    shard: SourceShard,
    sides: Sides,
    link_flags: LinkFlags,
    has_snapshot: bool,
    /// When to give up; `None` unless the link is down.
    deadline: Option<Deadline>,
}

impl Receiver {
    /// Starts with a snapshot, which must include the previous session's `position`.
    pub(super) fn start(
        shard: SourceShard,
        sides: &Sides,
        link_flags: &LinkFlags,
        position: Option<Position>,
    ) -> Self {
        let (snapshot, stream, samples, replicas, failure) = Default::default();
        let master = shard.master.clone();
        let shared = Shared { master, snapshot, stream, samples, position, replicas, failure };
        let shared = Arc::new(Mutex::new(shared));
        let mut worker = Worker {
            shared: Arc::clone(&shared),
            shard,
            sides: sides.clone(),
            link_flags: link_flags.clone(),
            has_snapshot: false,
            deadline: None,
        };
        thread::spawn(move || {
            let failure = worker.run();
            lock(&worker.shared).failure = Some(failure);
        });
        Self(shared)
    }

    /// Does not wait. An error of the thread comes after all that the thread has received.
    pub(super) fn take(&self) -> Result<Option<Received>, FollowError> {
        let mut shared = lock(&self.0);
        if let Some((file, offset)) = shared.snapshot.take() {
            return Ok(Some(Received::Snapshot(file, offset)));
        }
        match shared.stream.pop().map_err(FollowError::TemporaryFile)? {
            bytes if bytes.is_empty() => shared.failure.take().map_or(Ok(None), Err),
            bytes => Ok(Some(Received::Stream(bytes))),
        }
    }

    /// Removes the samples up to `offset` of the stream that was last taken, and returns the last.
    pub(super) fn take_sample(&self, offset: u64) -> Option<Sample> {
        let mut shared = lock(&self.0);
        if shared.snapshot.is_some() {
            return None;
        }
        let count = shared.samples.partition_point(|sample| sample.offset <= offset);
        shared.samples.drain(..count).next_back()
    }

    pub(super) fn position(&self) -> Option<Position> {
        lock(&self.0).position.clone()
    }

    pub(super) fn replicas(&self) -> BTreeSet<String> {
        lock(&self.0).replicas.clone()
    }

    pub(super) fn master(&self) -> Address {
        lock(&self.0).master.clone()
    }
}

impl Worker {
    fn run(&mut self) -> FollowError {
        loop {
            let why = match self.replicate() {
                Err(LinkError::Fatal(error)) => return error,
                Err(LinkError::Lost(why)) if !self.is_stopped() => why,
                _ => return FollowError::Interrupted,
            };
            let (master, seconds) = (self.shard.master.to_string(), self.sides.timeout.as_secs());
            let deadline = self.deadline.get_or_insert_with(|| {
                print_line(&format!("waiting up to {seconds} s for {master}: {why}"));
                Deadline::after(self.sides.timeout)
            });
            if deadline.remaining().is_none() {
                return ImportError::GaveUp(master, why, seconds).into();
            }
            pause(RECONNECT_INTERVAL);
            self.shard.find_master();
        }
    }

    fn is_stopped(&self) -> bool {
        Arc::strong_count(&self.shared) == 1
    }

    /// Runs one link until it fails or the handle is dropped.
    fn replicate(&mut self) -> Result<(), LinkError> {
        self.check(&mut self.shard.connect())?;
        lock(&self.shared).master = self.shard.master.clone();
        let copied = lock(&self.shared).position.clone();
        let mut link = Link::connect(&self.shard.master, &self.link_flags, copied.as_ref())?;
        let (position, snapshot) =
            link.synchronize(copied.as_ref().filter(|_| self.has_snapshot), || self.is_stopped())?;
        self.begin_stream(position, snapshot);
        let mut control = self.shard.connect();
        let mut stall = Deadline::after(STALL_TIME_MAX);
        while !self.is_stopped() {
            link.acknowledge()?;
            let is_behind = self.sample(&mut control)?;
            if self.receive(&mut link)? || !is_behind {
                (stall, self.deadline) = (Deadline::after(STALL_TIME_MAX), None);
            } else if stall.remaining().is_none() {
                return Err(LinkError::Lost("its writes do not arrive".into()));
            }
        }
        Ok(())
    }

    fn begin_stream(&mut self, position: Position, snapshot: Option<File>) {
        if self.has_snapshot {
            let kind = if snapshot.is_some() { "full" } else { "partial" };
            print_line(&format!("reconnected to {} with a {kind} resync", self.shard.master));
        }
        let mut shared = lock(&self.shared);
        shared.samples.clear();
        if let Some(file) = snapshot {
            (shared.snapshot, shared.stream) = (Some((file, position.offset)), Spool::default());
            self.deadline = None;
        }
        (shared.position, self.has_snapshot) = (Some(position), true);
    }

    /// Spools the stream until the next sample is due. Returns whether anything has arrived.
    fn receive(&mut self, link: &mut Link) -> Result<bool, LinkError> {
        let (mut has_received, end) = (false, Deadline::after(SAMPLE_INTERVAL));
        while end.remaining().is_some() {
            let bytes = link.poll()?;
            let mut shared = lock(&self.shared);
            shared.stream.push(bytes).map_err(LinkError::disk)?;
            shared.position.as_mut().expect("the stream has begun").offset += bytes.len() as u64;
            has_received |= !bytes.is_empty();
        }
        Ok(has_received)
    }

    /// Returns whether the master has sent more than has arrived.
    fn sample(&mut self, control: &mut RetryingConnection) -> Result<bool, LinkError> {
        let taken_at = now();
        let info = match self.check(control) {
            // Dropping the link during a slow script would risk a full resync.
            Err(LinkError::Lost(why)) if ServerError::of(&why) == ServerError::Busy => {
                return Ok(false);
            }
            outcome => outcome?,
        };
        let position = lock(&self.shared).position.clone().expect("the stream has begun");
        let offset = info
            .offset_in(&position.replication_id)
            .ok_or_else(|| LinkError::Lost("its replication id has changed".into()))?;
        let (key_count, unix_millis) = (self.key_count(&info), info.unix_millis().unwrap_or(0));
        let samples = &mut lock(&self.shared).samples;
        samples.truncate(SAMPLES_MAX - 1);
        samples.push_back(Sample { taken_at, offset, key_count, unix_millis });
        Ok(offset > position.offset)
    }

    /// Returns the master's `INFO` if it can still be followed, and records its replicas.
    fn check(&mut self, master: &mut RetryingConnection) -> Result<Info, LinkError> {
        let info = self.shard.check(master)?;
        self.sides.check_no_database_is_skipped(&info)?;
        if !info.is_cluster() {
            lock(&self.shared).replicas.extend(info.replicas());
        }
        Ok(info)
    }

    fn key_count(&self, info: &Info) -> usize {
        let (counts, databases) = (info.key_counts_by_database(), self.sides.databases());
        counts.filter_map(|(number, keys)| databases.target_of(number).map(|_| keys)).sum()
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
