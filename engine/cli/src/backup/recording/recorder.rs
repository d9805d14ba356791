//! Writes one recording after another until it is interrupted.
//!
//! A recording has a thread that reads the cluster and one that stores its files. The previous
//! recording goes on until the next is up to date, so a new full backup leaves no gap.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use piccolo_program::text::escaped;
use piccolo_schema::identity::Identity;
use piccolo_schema::time::UnixMillis;

use super::monitor::Monitor;
use super::queue::Queue;
use super::upload::Uploader;
use crate::backup::catalog::Kind;
use crate::backup::location::create_directory;
use crate::backup::node::{Node, Role};
use crate::backup::store::{Store, file_in_tmpdir};
use crate::backup::take::follow::{Finished, Follower};
use crate::backup::{BackupError, ClusterBackupFlags, catalog, pruning};
use crate::deadline::{Deadline, pause};
use crate::interrupt;
use crate::transfer::progress::print_line;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failed recording doubles, since each one scans the whole cluster.
const RESTART_PAUSE_MIN: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_mins(1);
/// A recording that has run for this long resets that pause.
const STABLE_AFTER: Duration = Duration::from_mins(10);

#[derive(Clone, Copy)]
struct Recorder<'a> {
    store: &'a Store,
    flags: &'a ClusterBackupFlags,
    monitor: &'a Monitor,
    /// All recordings are of the cluster that answers first.
    first_identity: &'a Arc<OnceLock<Identity>>,
}

/// What the threads of a recording share.
#[derive(Default)]
struct Status {
    queue: Mutex<Queue>,
    /// The name of the backup, once the store has caught up with its segments.
    up_to_date: OnceLock<String>,
    /// Also set if the store has failed, so that reading ends.
    is_replaced: AtomicBool,
}

struct Recording<'scope> {
    status: Arc<Status>,
    thread: ScopedJoinHandle<'scope, Result<(), BackupError>>,
}

/// Fails if the first recording does not begin, if another cluster replaces the recorded one, or if
/// a signal comes while the store is down.
pub(in crate::backup) fn run(
    store: &Store,
    flags: &ClusterBackupFlags,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    let monitor = Arc::<Monitor>::default();
    let recorder = Recorder { store, flags, monitor: &monitor, first_identity: &Arc::default() };
    let (node, reporter) = (recorder.node()?, Arc::clone(&monitor));
    // Detached, so that a hanging node delays no exit.
    thread::spawn(move || reporter.report(node));
    let outcome = thread::scope(|scope| {
        scope.spawn(|| monitor.log_lag());
        let outcome = recorder.run(scope, out);
        monitor.stop();
        outcome
    });
    // A volume may not be mounted yet, and a service is not restarted after a usage error.
    outcome.map_err(|error| match error {
        BackupError::Open(path, error) => BackupError::Write(path, error),
        error => error,
    })
}

impl<'a> Recorder<'a> {
    fn run<'scope>(
        self,
        scope: &'scope Scope<'scope, 'a>,
        out: &mut dyn Write,
    ) -> Result<(), BackupError> {
        if let Store::Directory(path) = self.store {
            create_directory(path).map_err(|error| BackupError::Open(path.clone(), error))?;
        }
        let mut current = Some(self.begin(scope)?);
        let (mut pruner, mut restart_pause) = (None::<ScopedJoinHandle<'_, ()>>, RESTART_PAUSE_MIN);
        while let Some(recording) = current.take() {
            let path = self.store.path(recording.status.up_to_date.wait());
            writeln!(out, "recording the changes since {}", escaped(&path.to_string_lossy()))
                .and(out.flush())
                .unwrap_or_default();
            if let Some(keep) = self.flags.keep
                && pruner.as_ref().is_none_or(ScopedJoinHandle::is_finished)
            {
                let prune = move || pruning::prune(self.store, &path, keep, self.period());
                pruner = Some(scope.spawn(move || warn(prune().map(drop), "old backups stay")));
            }
            let stable_at = Deadline::after(STABLE_AFTER);
            wait(self.period(), || recording.thread.is_finished());
            if stable_at.remaining().is_none() {
                restart_pause = RESTART_PAUSE_MIN;
            }
            current = self.replace(scope, recording, &mut restart_pause)?;
        }
        Ok(())
    }

    fn period(self) -> Duration {
        Duration::from_secs(self.flags.recording.full_every.into())
    }

    fn node(self) -> Result<Node, BackupError> {
        let address = self.flags.from.as_deref().unwrap_or_default();
        let node = Node::from_flags(Role::Source, address, &self.flags.connection)?;
        Ok(node.waiting_for_start().sharing_identity(self.first_identity))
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
            if failure.as_ref().is_err_and(BackupError::is_cluster_replaced) {
                warn(old.map_or(Ok(()), Recording::end), "there may be a gap");
                return failure.map(|()| None);
            }
            warn(failure, "starting again with a full backup");
            wait(*restart_pause, || false);
            *restart_pause = RESTART_PAUSE_MAX.min(2 * *restart_pause);
        }
        old.map_or(Ok(()), Recording::end).map(|()| None)
    }

    fn record(self, status: &Status) -> Result<(), BackupError> {
        // A store that is down should not cost the cluster a scan.
        self.store.list(&catalog::name(UnixMillis(0), 0, Kind::Recorded))?;
        thread::scope(|scope| {
            let reader = scope.spawn(|| self.read_files(status));
            let stored = self.store_files(status, || reader.is_finished());
            status.is_replaced.store(true, Ordering::SeqCst);
            stored.and(reader.join().expect("the reader does not panic"))
        })
    }

    /// While the queue is full, nothing is read. If the shards drop their streams meanwhile, the
    /// next segment has their slots whole.
    fn read_files(self, status: &Status) -> Result<(), BackupError> {
        let (mut node, (file, path)) = (self.node()?, file_in_tmpdir()?);
        let mut follower = Follower::start(&mut node, file, &path, self.flags.allow_deferred_ttls)?;
        let is_replaced = || status.is_replaced.load(Ordering::SeqCst);
        while !is_replaced() {
            let finished = follower.finish_file(file_in_tmpdir()?.0)?;
            self.monitor.on_cut(follower.time());
            status.queue().push(finished).map_err(|it| BackupError::Write(path.clone(), it))?;
            wait(Duration::MAX, || !status.queue().is_full() || is_replaced());
        }
        Ok(())
    }

    fn store_files(self, status: &Status, is_read: impl Fn() -> bool) -> Result<(), BackupError> {
        let mut uploader = None;
        loop {
            let (is_read, next) = (is_read(), status.queue().pop());
            match next {
                None if is_read => break,
                None => pause(POLL_INTERVAL),
                Some(Finished::Backup(file)) => {
                    let started =
                        Uploader::start(self.store, self.monitor, &status.is_replaced, &file);
                    uploader = Some(started?);
                }
                Some(Finished::Segment(file, segment)) => {
                    let uploader = uploader.as_mut().expect("the backup comes first");
                    let has_caught_up = status.queue().is_short();
                    uploader.add(&file, segment)?;
                    if has_caught_up {
                        status.up_to_date.get_or_init(|| uploader.backup.clone());
                    }
                }
            }
        }
        uploader.map_or(Ok(()), |mut it| it.end_idle_period())
    }
}

impl Status {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no thread panics")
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

/// Also ends at a signal.
pub(super) fn wait(timeout: Duration, is_done: impl Fn() -> bool) {
    let deadline = Deadline::after(timeout);
    while deadline.remaining().is_some() && !is_done() && !interrupt::is_requested() {
        pause(POLL_INTERVAL);
    }
}

pub(super) fn warn(outcome: Result<(), BackupError>, consequence: &str) {
    match outcome {
        Ok(()) | Err(BackupError::Interrupted) => {}
        Err(error) => print_line(&format!("warning: {error}; {consequence}")),
    }
}
