//! `--keep`: deletes old backups and recordings.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use super::BackupError;
use super::catalog::{Entry, Kind};
use super::histories::{self, Candidate};
use super::recording::time;
use super::recording::timeline::Timeline;
use super::store::Store;
use crate::transfer::progress::print_line;

/// Deletes backups of the same kind as the verified backup `new`, so that `keep` remain up to it.
/// Later ones neither count nor are deleted: another process may still be verifying them.
///
/// The last `keep - 1` periods always stay, or a few restarts of a recorder would delete all
/// earlier times. Returns the number of deleted backups.
pub(super) fn prune(
    store: &Store,
    new: &Path,
    keep: NonZeroUsize,
    period: Duration,
) -> Result<usize, BackupError> {
    let timeline = Timeline::read(store)?;
    let Some(new) = timeline.backups.iter().find(|it| new.ends_with(&it.name)) else {
        return Ok(0);
    };
    let same_kind = timeline.backups.iter().filter(|it| it.kind == new.kind);
    let (older, later): (Vec<_>, Vec<_>) = same_kind.partition(|it| it.name < new.name);
    if let Some(last) = later.last().filter(|it| it.time > new.time && time::is_future(it.time)) {
        let advice = "check the nodes' clocks, and delete it yourself";
        print_line(&format!("warning: {} is dated in the future: {advice}", last.name));
    }
    let kept_millis = (period.as_millis() as u64).saturating_mul(keep.get() as u64 - 1);
    let start = new.time.0.saturating_sub(kept_millis);
    let recent = older.iter().chain([&new]).filter(|it| it.time.0 > start).count();
    let mut expired = older[..older.len().saturating_sub(recent.max(keep.get() - 1))].to_vec();
    if expired.iter().any(|it| it.history != new.history) {
        let others = older.iter().copied().filter(|it| it.history != new.history);
        let mut needed = histories::last_of_each(store, &timeline, others, usize::MAX)?;
        let latest = Candidate::read(store, &timeline, new).summary;
        histories::remove_superseded(latest, &mut needed);
        expired.retain(|backup| !is_needed(backup, &needed));
    }
    let names: Vec<_> = expired.iter().map(|it| it.name.as_str()).collect();
    store.delete_all(&names)?;
    if new.kind == Kind::Recorded {
        store.delete_all(&timeline.orphans(&names, &new.name))?;
    }
    Ok(names.len())
}

/// Warns if it is.
fn is_needed(backup: &Entry, needed: &[Candidate<'_>]) -> bool {
    let Some(candidate) = needed.iter().find(|it| it.backup.name == backup.name) else {
        return false;
    };
    print_line(&format!(
        "warning: keeping {} ({}), since later backups may lack its data: delete {} once you do \
         not need it",
        backup.name,
        candidate.contents(),
        candidate.files(),
    ));
    true
}
