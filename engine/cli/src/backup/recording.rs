//! `piccolo backup --follow`, and `piccolo restore --until` and `--list`.
//!
//! A recording is a backup and the `segment`s that continue it. The `recorder` writes one after
//! another: segments pass through a `queue` to the `upload`, and the `monitor` reports lag and
//! gaps. The `timeline` says which times the files cover, and `merge` makes a backup of one.

mod idle;
mod merge;
mod monitor;
mod queue;
pub(super) mod recorder;
pub(super) mod segment;
pub(super) mod segment_file;
pub(super) mod time;
pub(super) mod timeline;
mod upload;

use std::io::Write;

use clap::Args;

use self::time::Until;
use self::timeline::Timeline;
use super::catalog::Kind;
use super::location::Location;
use super::reader::Reader;
use super::sections::SectionKind;
use super::store::Store;
use super::{BackupError, choice, histories};
use crate::transfer::progress::print_line;

#[derive(Args, Debug, Clone)]
pub(super) struct FollowFlags {
    /// Go on recording all changes until stopped, for `piccolo restore --until`
    #[arg(long)]
    pub(super) follow: bool,
    /// With --follow, how often to take a new full backup: seconds, or a time like 6h
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 6 * 3600,
        requires = "follow",
        value_parser = time::parse_seconds
    )]
    full_every: u32,
}

#[derive(Args, Debug, Clone)]
pub(super) struct TimeFlags {
    /// Restore what `backup --follow` has recorded up to a time like 2026-05-04T09:30:00Z, or
    /// `latest`
    #[arg(long, value_name = "TIME")]
    pub(super) until: Option<Until>,
    /// Only show the backups, recorded times, gaps and flushes of a directory or prefix
    #[arg(long, conflicts_with_all = ["until", "check"])]
    pub(super) list: bool,
}

pub(super) fn list(location: &Location, out: &mut dyn Write) -> Result<(), BackupError> {
    let store = location.store("--list")?;
    let timeline = Timeline::read(store)?;
    let backups = timeline.backups.iter();
    let mut ends = histories::last_of_each(store, &timeline, backups, choice::HISTORIES_READ_MAX)?;
    let mut earlier = ends.split_off(ends.len().min(1));
    histories::remove_superseded(ends.first().and_then(|it| it.summary), &mut earlier);
    let ends = ends.iter().chain(&earlier).filter(|_| !earlier.is_empty());
    let lines = timeline.describe(
        ends.map(|it| (it.end, format!("LAST      {}, in {}", it.contents(), it.files()))),
    );
    writeln!(out, "{}", lines.join("\n")).unwrap_or_default();
    Ok(())
}

/// Opens the backup at `location`, or makes one of the time `until`.
pub(super) fn open(
    location: &Location,
    until: Option<Until>,
    wants_cluster_state: bool,
) -> Result<Reader, BackupError> {
    let Some(until) = until else { return open_full_backup(location) };
    let store = location.store("--until")?;
    let timeline = Timeline::read(store)?;
    let (backup, time) =
        timeline.locate(until).map_err(|why| BackupError::Invalid(store.path(""), why))?;
    match until {
        Until::Latest => choice::check_latest(store, &timeline, backup)?,
        Until::Time(time) => choice::check_time(store, &timeline, time)?,
    }
    let reader = merge::merge(store, backup, timeline.linked(backup), time, wants_cluster_state)?;
    print_line(&format!("using the state of {}", time::format(reader.manifest.time)));
    if matches!(until, Until::Latest) && timeline.backups.iter().any(|it| it.time > time) {
        print_line("warning: there is a later backup, which is restored only without --until");
    }
    Ok(reader)
}

/// Opens the latest full backup, without any recorded changes.
pub(super) fn open_latest_backup(store: &Store) -> Result<Reader, BackupError> {
    let timeline = Timeline::read(store)?;
    let latest = timeline.backups.last().ok_or_else(|| BackupError::NoBackup(store.path("")))?;
    choice::check_latest(store, &timeline, latest)?;
    if timeline.end() > Some(latest.time) {
        print_line("warning: the changes since this backup are restored only with --until latest");
    }
    latest.open(store)
}

fn open_full_backup(location: &Location) -> Result<Reader, BackupError> {
    let reader = location.open()?;
    if reader.section(SectionKind::Recording).is_some() {
        let why = "has only changes: name its directory or prefix, and add --until";
        return Err(BackupError::Invalid(reader.path().into(), why.into()));
    }
    let is_named = !matches!(location, Location::Store(_));
    if is_named && reader.path().to_string_lossy().ends_with(Kind::Recorded.suffix()) {
        print_line(
            "warning: this backup begins a recording: to restore its changes too, name its \
             directory or prefix, and add --until",
        );
    }
    Ok(reader)
}
