//! Copies the files of one recording into the store, and notices when the store loses one.

use std::fs::File;
use std::io::{self, Seek};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use piccolo_schema::time::UnixMillis;

use super::idle::{IdlePeriod, Replacement};
use super::monitor::Monitor;
use super::recorder::{wait, warn};
use super::segment::Segment;
use super::timeline::Timeline;
use crate::backup::catalog::{self, Kind};
use crate::backup::new_file::NewFile;
use crate::backup::origin::Origin;
use crate::backup::store::Store;
use crate::backup::{BackupError, location};
use crate::interrupt;
use crate::transfer::progress::print_line;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const UPLOADS_BETWEEN_CHECKS_MIN: usize = 5;
/// A check lists all of a recording's files, so a longer recording is checked less often.
const LISTED_NAMES_PER_UPLOAD: usize = 100;

pub(super) struct Uploader<'a> {
    store: &'a Store,
    monitor: &'a Monitor,
    is_replaced: &'a AtomicBool,
    /// The name of the recording's backup.
    pub(super) backup: String,
    idle: IdlePeriod,
    /// The end of the last file that will not be replaced.
    settled_until: UnixMillis,
    upload_count: usize,
    next_check_at_count: usize,
    /// Detached, so that a slow listing delays no upload or restart.
    check: Option<JoinHandle<Result<(), BackupError>>>,
}

impl<'a> Uploader<'a> {
    /// Verifies and stores the backup that begins a recording.
    pub(super) fn start(
        store: &'a Store,
        monitor: &'a Monitor,
        is_replaced: &'a AtomicBool,
        file: &File,
    ) -> Result<Self, BackupError> {
        let reader = location::verify(file, "the new backup in TMPDIR".as_ref())?;
        let (time, origin) = (reader.manifest.time, Origin::of(&reader).unwrap_or_default());
        let backup = catalog::name(time, origin.history, Kind::Recorded);
        drop(reader);
        match store {
            Store::S3(s3) => s3.upload(&backup, file, &s3.path(&backup))?,
            Store::Directory(_) => upload(store, &backup, Some(file))?,
        }
        monitor.on_backup(time, origin.cluster);
        Ok(Self {
            store,
            monitor,
            is_replaced,
            backup,
            idle: IdlePeriod::default(),
            settled_until: time,
            upload_count: 0,
            next_check_at_count: UPLOADS_BETWEEN_CHECKS_MIN,
            check: None,
        })
    }

    pub(super) fn add(&mut self, file: &File, segment: Segment) -> Result<(), BackupError> {
        if segment.has_changes() {
            self.end_idle_period()?;
            self.store_segment(segment, Some(file))?;
            self.settled_until = segment.to;
        } else if let Some(replacement) = self.idle.extend(segment) {
            self.replace(&replacement)?;
        }
        // Even if an idle file is not due, the store has the cluster's current state.
        self.monitor.on_segment(segment);
        self.check_files()
    }

    pub(super) fn end_idle_period(&mut self) -> Result<(), BackupError> {
        self.idle.end().map_or(Ok(()), |it| self.replace(&it))
    }

    fn replace(&mut self, replacement: &Replacement) -> Result<(), BackupError> {
        self.store_segment(replacement.new, None)?;
        let Some(old) = replacement.old else { return Ok(()) };
        let deleted = self.store.delete(&old.name(&self.backup));
        if !std::mem::replace(&mut self.idle.leaves_files, deleted.is_err()) {
            warn(deleted, "times without changes are stored less often");
        }
        Ok(())
    }

    /// Outlasts an outage of the store, since all later segments depend on this one.
    fn store_segment(&mut self, segment: Segment, file: Option<&File>) -> Result<(), BackupError> {
        let mut has_failed = false;
        while let Err(error) = upload(self.store, &segment.name(&self.backup), file) {
            if interrupt::is_requested() || self.is_replaced.load(Ordering::SeqCst) {
                return Err(error.and("the last changes are not stored"));
            }
            if !std::mem::replace(&mut has_failed, true) {
                warn(Err(error), "retrying");
            }
            wait(RETRY_INTERVAL, || false);
        }
        if has_failed {
            print_line("the store works again");
        }
        self.upload_count += 1;
        Ok(())
    }

    /// Returns the outcome of the last check, and starts the next if it is due.
    fn check_files(&mut self) -> Result<(), BackupError> {
        if let Some(done) = self.check.take_if(|it| it.is_finished()) {
            done.join().expect("the check does not panic")?;
        }
        if self.upload_count >= self.next_check_at_count && self.check.is_none() {
            let interval =
                UPLOADS_BETWEEN_CHECKS_MIN.max(self.upload_count / LISTED_NAMES_PER_UPLOAD);
            self.next_check_at_count = self.upload_count + interval;
            let (store, backup, end) =
                (self.store.clone(), self.backup.clone(), self.settled_until);
            self.check = Some(thread::spawn(move || check_files(&store, &backup, end)));
        }
        Ok(())
    }
}

/// Fails if a file of the recording has been deleted, since no later time could be restored.
fn check_files(store: &Store, backup: &str, end: UnixMillis) -> Result<(), BackupError> {
    match store.list(backup).map(Timeline::new) {
        Ok(timeline) if timeline.backups.iter().all(|it| timeline.end_of(it) < end) => {
            let why = "or a file with its changes has been deleted (does a lifecycle rule or \
                       another recorder delete files there?)";
            return Err(BackupError::Invalid(store.path(backup), why.into()));
        }
        listed => warn(listed.map(drop), "deleted files would go unnoticed"),
    }
    Ok(())
}

/// Without a `file`, the object is empty.
fn upload(store: &Store, name: &str, file: Option<&File>) -> Result<(), BackupError> {
    if let Store::S3(s3) = store {
        return s3.put(name, file);
    }
    let path = store.path(name);
    let mut new = NewFile::create(&path)?;
    let copy = |mut file: &File| file.rewind().and_then(|()| io::copy(&mut file, &mut new.file));
    let copied = file.map_or(Ok(0), copy);
    copied.and_then(|_| new.persist()).map_err(|error| BackupError::Write(path.clone(), error))
}
