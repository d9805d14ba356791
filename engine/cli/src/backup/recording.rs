//! `piccolo backup --follow`, and `piccolo restore --until` and `--list`.
//!
//! A recording is a backup and the `segment`s that continue it. The `recorder` writes one after
//! another. The `timeline` says which times they cover, and `merge` makes a backup of such a time.

mod merge;
pub(super) mod recorder;
pub(super) mod segment;
mod stored_segments;
mod time;
mod timeline;
mod upload;

use std::io::Write;

use clap::Args;

use self::time::Until;
use self::timeline::Timeline;
use super::BackupError;
use super::location::Location;
use super::reader::Reader;
use super::sections::SectionKind;
use crate::import::progress::print_line;

#[derive(Args, Debug, Clone)]
pub(super) struct FollowFlags {
    /// Go on recording all changes until stopped, for `piccolo restore --until`
    #[arg(long)]
    pub(super) follow: bool,
    /// With --follow, how often to take a new full backup
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 6 * 3600,
        requires = "follow",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    full_every: u32,
}

#[derive(Args, Debug, Clone)]
pub(super) struct TimeFlags {
    /// Restore what `backup --follow` has recorded up to a time like 2026-05-04T09:30:00Z, or
    /// `latest`
    #[arg(long, value_name = "TIME")]
    until: Option<Until>,
    /// Only show the backups, recorded times, gaps and flushes of a directory or prefix
    #[arg(long, conflicts_with_all = ["until", "check"])]
    pub(super) list: bool,
}

pub(super) fn list(location: &Location, out: &mut dyn Write) -> Result<(), BackupError> {
    let lines = Timeline::read(location.store("--list")?)?.describe();
    writeln!(out, "{}", lines.join("\n")).unwrap_or_default();
    Ok(())
}

/// Opens the backup at `location`, or makes one of the time that the flags name.
pub(super) fn open(location: &Location, flags: &TimeFlags) -> Result<Reader, BackupError> {
    let Some(until) = flags.until else { return open_full_backup(location) };
    let store = location.store("--until")?;
    let timeline = Timeline::read(store)?;
    let (backup, segments) =
        timeline.locate(until).map_err(|why| BackupError::Invalid(store.path(""), why))?;
    let reader = merge::merge(store, backup, segments)?;
    print_line(&format!("using the state of {}", time::format(reader.manifest.time)));
    if matches!(until, Until::Latest) && timeline.has_backup_after(reader.manifest.time) {
        print_line("warning: there is a later backup, which is restored only without --until");
    }
    Ok(reader)
}

fn open_full_backup(location: &Location) -> Result<Reader, BackupError> {
    let reader = location.open()?;
    if reader.section(SectionKind::Recording).is_some() {
        let why = "has only changes: name its directory or prefix, and add --until";
        return Err(BackupError::Invalid(reader.path().into(), why.into()));
    }
    if let Location::Store(store) = location
        && Timeline::read(store)?.end() > Some(reader.manifest.time)
    {
        print_line("warning: the changes since this backup are restored only with --until latest");
    }
    Ok(reader)
}
