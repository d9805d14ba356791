//! The thread of the log: it reads the log into the shards, and from then on writes what they do.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};

use super::clock::{self, Clock};
use super::doorbell::Doorbell;
use super::error::ServeError;
use super::folder::{Folder, explained};
use super::log_line::{LogEnd, LogLine};
use crate::config::Config;
use crate::disk::message::{DiskNews, DiskTrouble};
use crate::disk::node_file::NodeFile;
use crate::disk::reader::Reader;
use crate::disk::writer::{Chain, Writer, segment_bytes};
use crate::disk::{Directory, DiskError, DiskSettings};
use crate::seldom::Seldom;
use crate::shard::Shared;

/// Time between two lines on how far reading is.
const PROGRESS: Duration = Duration::from_secs(2);

/// A data directory that is this node's, and not read yet.
#[derive(Debug)]
pub(super) struct DataDirectory {
    pub(super) settings: DiskSettings,
    pub(super) node: NodeFile,
    pub(super) segment_bytes: u64,
    folder: Folder,
    reader: Reader,
}

impl DataDirectory {
    /// Takes the one that is configured, if any.
    pub(super) fn open(config: &Config) -> Result<Option<Self>, ServeError> {
        let Some(settings) = &config.disk else { return Ok(None) };
        let path = &settings.path;
        let failed = |error| ServeError::Disk { path: path.clone(), error: explained(path, error) };
        Self::take(config, settings).map(Some).map_err(failed)
    }

    fn take(config: &Config, settings: &DiskSettings) -> Result<Self, DiskError> {
        let path = std::path::absolute(&settings.path)?;
        let mut folder = Folder::lock(&path)?;
        if let Some(caveat) = folder.caveat() {
            log::warn!("--data-dir {} {caveat}", path.display());
        }
        let node =
            NodeFile::read_or_create(&mut folder, ClusterId(clock::random_u128()), &config.name)?;
        // The name that a node has unless told follows its address, which may change.
        if node.name != config.name && config.name != config.advertise_peer.to_string() {
            return Err(DiskError::OtherNode(node.name));
        }
        let reader = Reader::open(&mut folder, &node)?.whole()?;
        if reader.bytes() == 0 {
            tell_of_empty_start(&path, &folder.names()?);
        }
        let segment_bytes = segment_bytes(folder.free_bytes()? + reader.bytes());
        Ok(Self {
            settings: DiskSettings { path, sync: settings.sync },
            node,
            segment_bytes,
            folder,
            reader,
        })
    }
}

/// Says that there is no log in a directory with these entries, and what may have been meant.
fn tell_of_empty_start(path: &Path, names: &[String]) {
    log::info!("{} has no log yet: the node begins without keys", path.display());
    for entry in names.iter().map(|name| path.join(name)) {
        let shown = entry.to_string_lossy().escape_debug().to_string();
        if entry.join("node.copy").is_file() {
            log::warn!("{shown} has a log, which is not read: name that as --data-dir");
        } else if entry.extension().is_some_and(|end| end.eq_ignore_ascii_case("rdb")) {
            log::warn!("{shown} is not read: `piccolo import` takes in its keys");
        }
    }
}

/// The thread, as the reactor knows it.
#[derive(Debug)]
pub(super) struct LogThread {
    pub(super) cluster: ClusterId,
    pub(super) path: PathBuf,
    keeper: Arc<Keeper>,
    thread: JoinHandle<Result<(), DiskError>>,
}

/// What the thread works with.
#[derive(Debug)]
struct Keeper {
    lines: Vec<Arc<LogLine>>,
    shared: Arc<[Shared]>,
    clock: Clock,
    is_read: AtomicBool,
    stops: AtomicBool,
}

impl LogThread {
    /// Starts it for the shards of these bells.
    pub(super) fn start(
        directory: DataDirectory,
        me: NodeId,
        bells: &[Arc<Doorbell>],
        shared: Arc<[Shared]>,
        clock: Clock,
    ) -> std::io::Result<Self> {
        let (cluster, path) = (directory.node.cluster, directory.settings.path.clone());
        shared[0].log.bytes_to_read.set(directory.reader.bytes());
        let lines = bells.iter().map(|bell| Arc::new(LogLine::new(bell.clone()))).collect();
        let keeper =
            Arc::new(Keeper { lines, shared, clock, is_read: false.into(), stops: false.into() });
        let own = Arc::clone(&keeper);
        let thread = thread::Builder::new()
            .name("log-write".into())
            .spawn(move || own.run(directory, me))?;
        Ok(Self { cluster, path, keeper, thread })
    }

    pub(super) fn end_for(&self, shard: u16) -> LogEnd {
        LogEnd {
            line: self.keeper.lines[usize::from(shard)].clone(),
            writer: self.thread.thread().clone(),
        }
    }

    /// Whether the shards have all that the log has.
    pub(super) fn is_read(&self) -> bool {
        self.keeper.is_read.load(SeqCst)
    }

    /// Whether the log cannot be read: [`Self::finish`] says why.
    pub(super) fn has_failed(&self) -> bool {
        self.thread.is_finished()
    }

    /// Waits until all that the shards have handed over is on disk. They have ended.
    pub(super) fn finish(self) -> Result<(), ServeError> {
        self.keeper.stops.store(true, SeqCst);
        self.thread.thread().unpark();
        // A panic has ended the process already.
        self.thread
            .join()
            .unwrap_or(Ok(()))
            .map_err(|error| ServeError::Disk { path: self.path, error })
    }
}

impl Keeper {
    fn run(&self, mut directory: DataDirectory, me: NodeId) -> Result<(), DiskError> {
        self.read(&mut directory)?;
        if self.stops.load(SeqCst) {
            return Ok(());
        }
        let DataDirectory { settings, node, segment_bytes, folder, reader } = directory;
        let chain = Chain::resume(folder, node, &reader, me)?;
        drop(reader);
        self.is_read.store(true, SeqCst);
        self.write(Writer::new(chain, settings.sync, segment_bytes, self.lines.len() as u16))
    }

    /// Gives every item to every shard, which takes those of its slots, and waits until all have.
    fn read(&self, directory: &mut DataDirectory) -> Result<(), DiskError> {
        let DataDirectory { settings, folder, reader, .. } = directory;
        let (gauges, began) = (&self.shared[0].log, self.clock.now().moment);
        let (mut told, mut lots) = (began, 0);
        while !self.stops.load(SeqCst)
            && let Some(lot) = reader.next_lot(folder)?
        {
            for line in &self.lines {
                self.wait_until(|| line.items.push(lot.clone()).is_ok());
                line.bell.ring();
            }
            lots += 1;
            gauges.bytes_read.set(reader.bytes() - reader.bytes_left());
            let now = self.clock.now().moment;
            if now.since(told) >= PROGRESS {
                told = now;
                log::info!("reading the log: {:.0} %", 100.0 * gauges.read_ratio());
            }
        }
        self.wait_until(|| self.lines.iter().all(|line| line.applied.load(SeqCst) == lots));
        if self.lines.iter().any(|line| line.refused.load(SeqCst)) {
            return Err(DiskError::Senseless);
        }
        if !self.stops.load(SeqCst) {
            let (bytes, seconds) =
                (reader.bytes(), self.clock.now().moment.since(began).as_secs_f64());
            let (path, sync) = (settings.path.display(), settings.sync);
            gauges.bytes_read.set(bytes);
            log::info!("{path}: {bytes} bytes of log are read, in {seconds:.1} s; --sync {sync}");
            if let torn @ 1.. = reader.bytes_left() {
                log::warn!("the log's last {torn} bytes do not count: the node ended amid them");
            }
        }
        Ok(())
    }

    fn wait_until(&self, mut is_done: impl FnMut() -> bool) {
        while !is_done() && !self.stops.load(SeqCst) {
            thread::park();
        }
    }

    fn write(&self, mut writer: Writer<Folder>) -> Result<(), DiskError> {
        let (mut told, mut complained) =
            (vec![DiskNews::default(); self.lines.len()], Seldom::default());
        loop {
            let (stops, now, before) =
                (self.stops.load(SeqCst), self.clock.now(), writer.trouble());
            for line in &self.lines {
                std::iter::from_fn(|| line.blocks.pop()).for_each(|block| writer.push(block));
            }
            if stops {
                return writer.close(now).map_err(DiskError::Unsaved);
            }
            if let Err(error) = writer.work(now, self.data_bytes())
                && complained.may(now.moment)
            {
                log::error!("the log cannot be written: {error}; writes are refused until it can");
            }
            for (shard, (line, told)) in self.lines.iter().zip(&mut told).enumerate() {
                if std::mem::replace(told, writer.news(shard)) != *told {
                    line.news.force_push(*told);
                    line.bell.ring();
                }
            }
            self.publish(&writer, before);
            // Waiting for a sync may have used up a wake-up that was meant for these.
            if self.lines.iter().all(|line| line.blocks.is_empty()) {
                thread::park_timeout(writer.deadline().since(self.clock.now().moment));
            }
        }
    }

    /// Bytes that all entries take, once the slots have begun.
    fn data_bytes(&self) -> Option<u64> {
        let have_begun = self.shared.iter().all(|shared| shared.slots_unrouted.get() == 0);
        have_begun.then(|| self.shared.iter().map(|shared| shared.bytes.get()).sum())
    }

    fn publish(&self, writer: &Writer<Folder>, before: Option<DiskTrouble>) {
        let (gauges, report) = (&self.shared[0].log, &writer.report);
        gauges.bytes.set(report.log_bytes);
        gauges.free_bytes.set(report.free_bytes);
        gauges.change_bytes.set(report.change_bytes);
        gauges.image_bytes.set(report.image_bytes);
        gauges.failures.set(report.failures);
        gauges.rewriting.set(writer.is_rewriting().into());
        match (before, writer.trouble()) {
            (
                None | Some(DiskTrouble::Failed | DiskTrouble::Exhausted),
                Some(DiskTrouble::Full),
            ) => log::warn!(
                "the disk is full: its last {} bytes are needed to rewrite the log; writes are \
                 refused until you free some room, or delete keys",
                report.free_bytes
            ),
            (None, Some(_)) if report.lacks_segments => {
                log::error!("segments were deleted: do not stop the node until it takes writes");
            }
            (Some(_), None) => log::info!("the disk takes writes again"),
            _ => {}
        }
    }
}
