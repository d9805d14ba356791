//! Refuses to choose a backup in a store if the user may mean another.

use piccolo_schema::time::UnixMillis;

use super::BackupError;
use super::catalog::Entry;
use super::histories::{self, Candidate, Source, Summary};
use super::recording::time;
use super::recording::timeline::Timeline;
use super::store::Store;
use crate::transfer::progress::print_line;

/// Before release 0.5.0, each backup had an id of its own, and a store may have thousands.
pub(super) const HISTORIES_READ_MAX: usize = 64;

/// Fails unless `latest` is clearly the one to restore. Warns of any lesser doubt.
pub(super) fn check_latest(
    store: &Store,
    timeline: &Timeline,
    latest: &Entry,
) -> Result<(), BackupError> {
    let read = |backup| Candidate::read(store, timeline, backup);
    let is_future = |backup: &Entry| time::is_future(timeline.end_of(backup));
    if is_future(latest)
        && let Some(past) = timeline.backups.iter().rfind(|it| !is_future(it))
    {
        let why = format!("{} is dated in the future (check the clocks)", latest.name);
        let files = format!("{}*", latest.name);
        return Err(refusal(store, &why, [latest, past].into_iter().map(read), &files));
    }
    let others = timeline.backups.iter().filter(|it| it.history != latest.history);
    let mut others = histories::last_of_each(store, timeline, others, HISTORIES_READ_MAX)?;
    let Some(latest) = others.first().map(|_| read(latest)) else { return Ok(()) };
    histories::remove_superseded(latest.summary, &mut others);
    let why = if others.iter().any(|it| it.is_of_another_cluster_than(&latest)) {
        "its backups are of different clusters"
    } else if others.iter().any(|it| suggests_loss(it.summary, latest.summary)) {
        "the cluster may have lost most of its keys"
    } else {
        for other in others {
            let other = other.describe();
            print_line(&format!("warning: if the cluster has lost data, choose {other}"));
        }
        return Ok(());
    };
    let files = "the other candidates' files, which --list names";
    Err(refusal(store, why, [latest].into_iter().chain(others), files))
}

/// Fails if the recordings that cover a time are of different clusters.
pub(super) fn check_time(
    store: &Store,
    timeline: &Timeline,
    time: UnixMillis,
) -> Result<(), BackupError> {
    let covering: Vec<_> = timeline.covering(time).collect();
    if covering.iter().all(|it| it.history == covering[0].history) {
        return Ok(());
    }
    let all = histories::last_of_each(store, timeline, covering.into_iter(), HISTORIES_READ_MAX)?;
    if !all.iter().any(|it| it.is_of_another_cluster_than(&all[0])) {
        return Ok(());
    }
    let all: Vec<_> = all.iter().map(|it| format!("{} ({})", it.files(), it.contents())).collect();
    let why = "has recordings of different clusters at that time: keep there only one";
    Err(BackupError::Invalid(store.path(""), format!("{why} of {}", all.join(" and "))))
}

fn suggests_loss(earlier: Option<Summary>, latest: Option<Summary>) -> bool {
    let Some(latest) = latest else { return true };
    // Nothing says that the history changed between two old backups, and queues do shrink.
    let factor = if latest.source == Source::Unknown { 100 } else { 2 };
    let limit = latest.key_count.saturating_mul(factor);
    limit == 0 || earlier.is_some_and(|it| it.key_count > limit)
}

fn refusal<'a>(
    store: &Store,
    why: &str,
    candidates: impl Iterator<Item = Candidate<'a>>,
    unneeded_files: &str,
) -> BackupError {
    let choices = candidates.map(|it| it.describe()).collect::<Vec<_>>().join(" or ");
    let why = format!(
        "has no clear latest backup, since {why}: choose {choices}, or if you do not need them, \
         delete {unneeded_files}"
    );
    BackupError::Invalid(store.path(""), why)
}
