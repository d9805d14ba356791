//! Writes one recording after another until it is interrupted.
//!
//! A recording has a thread that reads the cluster and one that stores its files. The previous
//! recording goes on until the next is up to date, so a new full backup leaves no gap.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle, Scope, ScopedJoinHandle};
use std::time::Duration;

use piccolo_program::text::escaped;
use piccolo_schema::time::UnixMillis;
use piccolo_wal::cluster_backup::file::Manifest;

use super::stored_segments::StoredSegments;
use super::timeline::Timeline;
use super::upload::upload;
use crate::backup::catalog::Kind;
use crate::backup::location::{Location, create_directory};
use crate::backup::node::{Node, Role};
use crate::backup::store::{Store, file_in_tmpdir};
use crate::backup::take::follow::{Finished, Follower};
use crate::backup::{BackupError, ClusterBackupFlags, catalog, check_interrupt};
use crate::deadline::{Deadline, pause};
use crate::import::progress::print_line;
use crate::interrupt;

/// The temporary files of one recording that wait for the store. Each takes a descriptor.
const QUEUED_FILES_MAX: usize = 300;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed recording doubles, since each one scans the whole cluster.
const RESTART_PAUSE_MIN: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_mins(1);
/// A recording that has run for this long resets that pause.
const STABLE_AFTER: Duration = Duration::from_mins(10);
/// How often the cluster learns the time of the last stored segment, for its metrics.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
struct Recorder<'a> {
    store: &'a Store,
    flags: &'a ClusterBackupFlags,
}

/// What the threads of a recording share.
#[derive(Default)]
struct Status {
    queued_files: AtomicUsize,
    /// The name and time of the backup, once the store has caught up with its segments.
    up_to_date: OnceLock<(String, UnixMillis)>,
    is_replaced: AtomicBool,
}

struct Recording<'scope> {
    status: Arc<Status>,
    thread: ScopedJoinHandle<'scope, Result<(), BackupError>>,
}

/// Fails if the first recording does not begin, or if a signal comes while the store is down.
pub(in crate::backup) fn run(
    store: &Store,
    flags: &ClusterBackupFlags,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    if let Store::Directory(path) = store {
        create_directory(path).map_err(|error| BackupError::Open(path.clone(), error))?;
    }
    let recorder = Recorder { store, flags };
    thread::scope(|scope| {
        let mut current = Some(recorder.begin(scope)?);
        let (mut pruner, mut restart_pause) = (None::<ScopedJoinHandle<'_, ()>>, RESTART_PAUSE_MIN);
        while let Some(recording) = current.take() {
            let (name, time) = recording.status.up_to_date.wait().clone();
            let path = escaped(&store.path(&name).to_string_lossy());
            writeln!(out, "recording the changes since {path}")
                .and(out.flush())
                .unwrap_or_default();
            if let Some(keep) = flags.keep
                && pruner.as_ref().is_none_or(ScopedJoinHandle::is_finished)
            {
                let prune = move || warn(recorder.prune(keep, &name, time), "old backups stay");
                pruner = Some(scope.spawn(prune));
            }
            let stable_at = Deadline::after(STABLE_AFTER);
            wait(recorder.period(), || recording.thread.is_finished());
            if stable_at.remaining().is_none() {
                restart_pause = RESTART_PAUSE_MIN;
            }
            current = recorder.replace(scope, recording, &mut restart_pause)?;
        }
        Ok(())
    })
}

impl<'a> Recorder<'a> {
    fn period(self) -> Duration {
        Duration::from_secs(self.flags.recording.full_every.into())
    }

    fn node(self) -> Result<Node, BackupError> {
        let address = self.flags.from.as_deref().unwrap_or_default();
        Node::from_flags(Role::Source, address, &self.flags.connection)
    }

    /// Starts a recording, and waits until it is up to date.
    fn begin<'scope>(
        self,
        scope: &'scope Scope<'scope, 'a>,
    ) -> Result<Recording<'scope>, BackupError> {
        let status = Arc::<Status>::default();
        let shared = Arc::clone(&status);
        let recording = Recording { status, thread: scope.spawn(move || self.record(&shared)) };
        wait(Duration::MAX, || recording.is_up_to_date() || recording.thread.is_finished());
        if recording.is_up_to_date() {
            return Ok(recording);
        }
        recording.end().and(Err(BackupError::Interrupted))
    }

    /// Tries to begin the next recording, and then ends the `old` one. `None` after a signal.
    fn replace<'scope>(
        self,
        scope: &'scope Scope<'scope, 'a>,
        old: Recording<'scope>,
        restart_pause: &mut Duration,
    ) -> Result<Option<Recording<'scope>>, BackupError> {
        let mut old = Some(old);
        while !interrupt::is_requested() {
            let failure = match old.take_if(|it| it.thread.is_finished()) {
                Some(failed) => failed.end(),
                None => match self.begin(scope) {
                    Ok(new) => {
                        warn(old.map_or(Ok(()), Recording::end), "there may be a gap");
                        return Ok(Some(new));
                    }
                    Err(error) => Err(error),
                },
            };
            warn(failure, "starting again with a full backup");
            wait(*restart_pause, || false);
            *restart_pause = RESTART_PAUSE_MAX.min(2 * *restart_pause);
        }
        old.map_or(Ok(()), Recording::end).map(|()| None)
    }

    fn record(self, status: &Status) -> Result<(), BackupError> {
        // A store that is down should not cost the cluster a scan.
        self.store.list(&catalog::new_name(UnixMillis(0), Kind::Recorded))?;
        let (sender, receiver) = mpsc::sync_channel(QUEUED_FILES_MAX);
        thread::scope(|scope| {
            let reader = scope.spawn(move || self.read_files(&sender, status));
            let stored = self.store_files(receiver, status);
            stored.and(reader.join().expect("the reader does not panic"))
        })
    }

    /// While the queue is full, nothing is read. If the shards drop their streams meanwhile, the
    /// next segment has their slots whole.
    fn read_files(self, queue: &SyncSender<Finished>, status: &Status) -> Result<(), BackupError> {
        let (mut node, (file, path)) = (self.node()?, file_in_tmpdir()?);
        let mut follower = Follower::start(&mut node, file, &path, self.flags.allow_deferred_ttls)?;
        while !status.is_replaced.load(Ordering::SeqCst) {
            let finished = follower.finish_file(file_in_tmpdir()?.0)?;
            status.queued_files.fetch_add(1, Ordering::SeqCst);
            if queue.send(finished).is_err() {
                break;
            }
        }
        Ok(())
    }

    fn store_files(self, queue: Receiver<Finished>, status: &Status) -> Result<(), BackupError> {
        let (mut backup, mut next_report) = (None, Deadline::after(Duration::ZERO));
        let (mut node, mut stored) = (self.node()?, StoredSegments::default());
        // The check has a detached thread, so that a slow listing delays no upload or restart.
        let mut check = None::<JoinHandle<Result<(), BackupError>>>;
        for finished in queue {
            let is_last = status.queued_files.fetch_sub(1, Ordering::SeqCst) == 1;
            match finished {
                Finished::Backup(file, manifest) => {
                    backup = Some(self.store_backup(file, manifest)?);
                }
                Finished::Segment(file, segment) => {
                    let backup = backup.as_ref().expect("the backup comes first");
                    self.store_segment(&segment.name(&backup.0), &file, status)?;
                    if let Some(done) = check.take_if(|it| it.is_finished()) {
                        done.join().expect("the check does not panic")?;
                    }
                    if stored.add(segment) && check.is_none() {
                        let (store, name) = (self.store.clone(), backup.0.clone());
                        check = Some(thread::spawn(move || check_files(&store, &name, stored)));
                    }
                    if is_last && next_report.remaining().is_none() {
                        status.up_to_date.get_or_init(|| backup.clone());
                        warn(node.record_time(segment.to), "the metrics show an older backup");
                        next_report = Deadline::after(REPORT_INTERVAL);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the name and time of the backup, once it is stored and verified.
    fn store_backup(
        self,
        mut file: File,
        manifest: Manifest,
    ) -> Result<(String, UnixMillis), BackupError> {
        let (manifest, path) =
            Location::Store(self.store.clone()).save(Kind::Recorded, move |mut copy, path| {
                let copied = file.rewind().and_then(|()| io::copy(&mut file, &mut copy));
                copied.map(|_| manifest).map_err(|error| BackupError::Write(path.into(), error))
            })?;
        Ok((path.file_name().unwrap_or_default().to_string_lossy().into(), manifest.time))
    }

    /// Outlasts an outage of the store, since all later segments depend on this one.
    fn store_segment(self, name: &str, file: &File, status: &Status) -> Result<(), BackupError> {
        let mut has_failed = false;
        while let Err(error) = upload(self.store, name, file) {
            if interrupt::is_requested() || status.is_replaced.load(Ordering::SeqCst) {
                return Err(error.and("the last changes are not stored"));
            }
            if !std::mem::replace(&mut has_failed, true) {
                warn(Err(error), "retrying");
            }
            wait(STORE_RETRY_INTERVAL, || false);
        }
        if has_failed {
            print_line("the store works again");
        }
        Ok(())
    }

    /// Deletes old recordings, given the newest backup. The last `keep - 1` periods always stay,
    /// or a few restarts would delete all history.
    fn prune(self, keep: NonZeroUsize, name: &str, time: UnixMillis) -> Result<(), BackupError> {
        let kept_millis = (self.period().as_millis() as u64).saturating_mul(keep.get() as u64 - 1);
        let start = UnixMillis(time.0.saturating_sub(kept_millis));
        let backups = catalog::list_kind(self.store, Kind::Recorded)?;
        let recent = backups.iter().filter(|it| it.time > start).count();
        let keep = keep.max(NonZeroUsize::MIN.saturating_add(recent));
        catalog::prune(self.store, &backups, keep, &self.store.path(name))?;
        let timeline = Timeline::read(self.store)?;
        timeline
            .orphans()
            .try_for_each(|it| check_interrupt().and_then(|()| self.store.delete(&it)))
    }
}

impl Recording<'_> {
    fn is_up_to_date(&self) -> bool {
        self.status.up_to_date.get().is_some()
    }

    /// Waits until its queued files are stored.
    fn end(self) -> Result<(), BackupError> {
        self.status.is_replaced.store(true, Ordering::SeqCst);
        match self.thread.join().expect("a recording does not panic") {
            Err(BackupError::Interrupted) => Ok(()),
            outcome => outcome,
        }
    }
}

/// Fails if a file of the recording has been deleted, since no later time could be restored.
fn check_files(store: &Store, backup: &str, stored: StoredSegments) -> Result<(), BackupError> {
    match store.list(backup) {
        Ok(objects) if !stored.are_all_in(&objects, backup) => {
            let why = "or a file with its changes has been deleted (does a lifecycle rule or \
                       another recorder delete files there?)";
            return Err(BackupError::Invalid(store.path(backup), why.into()));
        }
        listed => warn(listed.map(drop), "deleted files would go unnoticed"),
    }
    Ok(())
}

/// Also ends at a signal.
fn wait(timeout: Duration, is_done: impl Fn() -> bool) {
    let deadline = Deadline::after(timeout);
    while deadline.remaining().is_some() && !is_done() && !interrupt::is_requested() {
        pause(POLL_INTERVAL);
    }
}

fn warn(outcome: Result<(), BackupError>, consequence: &str) {
    match outcome {
        Ok(()) | Err(BackupError::Interrupted) => {}
        Err(error) => print_line(&format!("warning: {error}; {consequence}")),
    }
}
